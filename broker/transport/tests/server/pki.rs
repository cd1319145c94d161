//! Which certificates of private authorities are accepted, from servers and from clients.

mod issue;

use kuorum_security::{ClientAuth, KeyStore, TlsOptions, TlsVersion};
use kuorum_transport::tls::{Acceptor, Connector};
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;

use self::issue::{CA, Issued, LEAF, list_pem, request};
use super::tls::{assert_contains, connect, deadline, inline};
use super::*;

const OK: &str = "accepted";
const REVOKED: &str = "has been revoked";
const RSA: &[u8] = include_bytes!("../fixtures/rsa-pkcs1.pem");

fn pem(certificates: &[&Issued]) -> String {
    certificates.iter().map(|issued| issued.pem()).collect()
}

fn key(pem: &[u8]) -> PKey<Private> {
    PKey::private_key_from_pem(pem).unwrap()
}

fn presenting(chain: &[&Issued]) -> TlsOptions {
    TlsOptions {
        key_store: Some(KeyStore::Combined(inline(
            &(chain[0].key_pem() + &pem(chain)),
        ))),
        verify_certificate: false,
        ..TlsOptions::default()
    }
}

fn trusting(trusted: &[&Issued]) -> TlsOptions {
    TlsOptions {
        trust_store: Some(inline(&pem(trusted))),
        client_auth: ClientAuth::Required,
        verify_certificate: true,
        verify_host_name: false,
        ..presenting(&[&request("verifier", LEAF).self_signed()])
    }
}

/// Returns `OK` or the error, for `peer` as a server and as a client.
async fn verdicts(peer: &TlsOptions, verifier: &TlsOptions) -> [String; 2] {
    let as_server = connect(peer, verifier).await.replace("anonymous", OK);
    match connect(verifier, peer).await {
        subject if subject.starts_with("CN=") => [as_server, OK.to_owned()],
        error => [as_server, error],
    }
}

/// Asserts the same verdict in both directions. A rejected client is not told the reason.
async fn check(peer: &TlsOptions, verifier: &TlsOptions, expected: &str, case: &str) {
    let [as_server, as_client] = verdicts(peer, verifier).await;
    assert!(as_server.contains(expected), "{case}: {as_server}");
    assert_eq!(as_client == OK, expected == OK, "{case}: {as_client}");
}

#[tokio::test]
async fn only_authorities_in_the_trust_store_may_issue() {
    const REFUSED: &str = "is in the trust store but is not an authority";
    let root = request("root", CA).self_signed();
    for (extensions, if_self_signed, if_issued) in [
        (CA, OK, OK),
        ("", OK, REFUSED),
        (LEAF, REFUSED, REFUSED),
        ("subjectKeyIdentifier=hash", REFUSED, REFUSED),
        ("keyUsage=keyCertSign", REFUSED, REFUSED),
        ("nsCertType=sslCA", REFUSED, REFUSED),
        (&format!("{CA} keyUsage=cRLSign"), REFUSED, REFUSED),
    ] {
        for (partner, expected) in [
            (request("partner", extensions).self_signed(), if_self_signed),
            (request("partner", extensions).by(&root), if_issued),
        ] {
            let (node, verifier) = (request("node", LEAF).by(&partner), trusting(&[&partner]));
            check(&presenting(&[&partner]), &verifier, OK, extensions).await;
            for chain in [&[&node][..], &[&node, &partner]] {
                check(&presenting(chain), &verifier, expected, extensions).await;
            }
        }
    }
}

#[tokio::test]
async fn extensions_along_the_path() {
    const POLICY: &str = "certificatePolicies=critical,DER:3006300406022a03";
    // Permits the directory name CN=a.test.
    const DIRECTORY: &str =
        "nameConstraints=critical,DER:3019a0173015a4133011310f300d06035504030c06612e74657374";
    const DOMAIN: &str = "nameConstraints=critical,permitted;DNS:b.test";
    const UNKNOWN: &str = "1.2.3=critical,DER:0500";
    let ca = |more: &str| format!("{CA} {more}");
    let needs_policy = format!("{CA} {POLICY} policyConstraints=requireExplicitPolicy:0");
    for (root, intermediate, leaf, expected) in [
        (CA, CA, "", OK),
        (CA, CA, CA, OK),
        (CA, &ca(POLICY), POLICY, OK),
        (CA, &ca(POLICY), LEAF, OK),
        (CA, &needs_policy, POLICY, OK),
        (CA, &needs_policy, LEAF, "no explicit policy"),
        (CA, &ca(DIRECTORY), LEAF, OK),
        (CA, &ca(&DIRECTORY.replace("612e", "622e")), LEAF, "subtree"),
        (CA, &ca(DOMAIN), "subjectAltName=DNS:x.b.test", OK),
        (CA, &ca(DOMAIN), "subjectAltName=DNS:c.test", "subtree"),
        (CA, &ca(DOMAIN), LEAF, "subtree"),
        (&ca(DOMAIN), CA, "subjectAltName=DNS:c.test", "subtree"),
        (CA, &ca("extendedKeyUsage=codeSigning"), LEAF, OK),
        (CA, &ca("keyUsage=cRLSign"), LEAF, "keyCertSign"),
        (CA, LEAF, LEAF, "CA:TRUE"),
        (CA, "", LEAF, "CA:TRUE"),
        (CA, CA, UNKNOWN, "critical extension"),
        (&ca(UNKNOWN), CA, LEAF, OK),
        ("basicConstraints=CA:TRUE,pathlen:0", CA, LEAF, OK),
    ] {
        let case = format!("{root} / {intermediate} / {leaf}");
        let root = request("root", root).self_signed();
        let intermediate = request("intermediate", intermediate).by(&root);
        let leaf = request("a.test", leaf).by(&intermediate);
        let peer = presenting(&[&leaf, &intermediate, &root]);
        check(&peer, &trusting(&[&root]), expected, &case).await;
    }
}

#[tokio::test]
async fn usages() {
    let root = request("root", CA).self_signed();
    for (extension, as_server, as_client) in [
        ("keyUsage=digitalSignature", OK, OK),
        ("keyUsage=keyAgreement", "digitalSignature", "rejected"),
        ("extendedKeyUsage=serverAuth", OK, "rejected"),
        ("extendedKeyUsage=clientAuth", "allow serverAuth", OK),
        ("extendedKeyUsage=anyExtendedKeyUsage", OK, OK),
        ("extendedKeyUsage=1.2.3", "allow serverAuth", "rejected"),
        ("nsCertType=server", OK, "rejected"),
        ("nsCertType=client", "Netscape type server", OK),
    ] {
        let peer = presenting(&[&request("leaf", extension).by(&root)]);
        let [server, client] = verdicts(&peer, &trusting(&[&root])).await;
        assert_contains(&server, as_server);
        assert_contains(&client, as_client);
    }
}

#[tokio::test]
async fn dates_names_and_algorithms_of_issuers() {
    let weak = PKey::from_rsa(Rsa::generate(1024).unwrap()).unwrap();
    let weak = request("weak", CA).key(weak).self_signed();
    let rsa = request("rsa", CA).key(key(RSA)).self_signed();
    let expired = request("expired", CA).years([2000, 2001]).self_signed();
    let [old, new, other] = [(); 3].map(|()| request("root", CA).self_signed());
    let verifier = trusting(&[&weak, &rsa, &expired, &old, &new]);
    let (leaf, namesake) = (|| request("leaf", ""), || request("root", ""));
    let (md5, sha1) = (MessageDigest::md5(), MessageDigest::sha1());
    for (row, (leaf, expected)) in (1..).zip([
        (leaf().by(&old), OK),
        (leaf().by(&new), OK),
        (leaf().by(&other), "may have been recreated"),
        (leaf().by(&expired), OK),
        (leaf().years([2000, 2001]).by(&new), "expired at 2001"),
        (leaf().years([2199, 2200]).by(&new), "not valid before 2199"),
        (leaf().by(&weak), "at least 2048 bits"),
        (leaf().digest(sha1).by(&rsa), "reissue it with SHA-256"),
        (leaf().digest(md5).by(&rsa), "reissue it with SHA-256"),
        (namesake().by(&new), OK),
        (namesake().years([2000, 2001]).by(&new), "expired at 2001"),
        (namesake().digest(sha1).by(&new), "the peer's certificate"),
        (namesake().self_signed(), "was not signed by"),
    ]) {
        check(&presenting(&[&leaf]), &verifier, expected, &row.to_string()).await;
    }
}

#[tokio::test]
async fn key_types() {
    const REFUSED: &str = "type is not supported";
    const NEEDS_1_3: &str = "ssl.enabled.protocols";
    let root = request("root", CA).self_signed();
    let curve = |name| PKey::ec_gen(name).unwrap();
    let weak = PKey::from_rsa(Rsa::generate(1024).unwrap()).unwrap();
    let pss = key(include_bytes!("../fixtures/rsa-pss-sha384.pem"));
    for (key, expected, [as_tls12_server, as_tls12_client]) in [
        (curve("P-384"), OK, [OK; 2]),
        (curve("P-521"), OK, [OK; 2]),
        (PKey::generate_ed25519().unwrap(), OK, [OK; 2]),
        (key(RSA), OK, [OK; 2]),
        (key(include_bytes!("../fixtures/rsa-6144.pem")), OK, [OK; 2]),
        (PKey::generate_ed448().unwrap(), OK, [NEEDS_1_3, OK]),
        (pss, OK, [NEEDS_1_3, "requires a client certificate"]),
        (curve("secp256k1"), REFUSED, [REFUSED; 2]),
        (weak, REFUSED, [REFUSED; 2]),
    ] {
        let case = format!("{key:?} of {} bits", key.bits());
        let peer = presenting(&[&request("leaf", LEAF).key(key).by(&root)]);
        let mut verifier = trusting(&[&root]);
        check(&peer, &verifier, expected, &case).await;
        verifier.protocols = vec![TlsVersion::Tls12];
        let [server, client] = verdicts(&peer, &verifier).await;
        assert!(server.contains(as_tls12_server), "{case}: {server}");
        assert!(client.contains(as_tls12_client), "{case}: {client}");
    }
}

#[tokio::test]
async fn host_names() {
    let root = request("root", CA).self_signed();
    let mut verifier = trusting(&[&root]);
    verifier.verify_host_name = true;
    let connector = Connector::new(&verifier).unwrap();
    for (name, extensions, valid, invalid) in [
        ("a.test", "", "a.test", "b.test"),
        ("*.a.test", "", "x.a.test", "a.test"),
        ("a.test", "subjectAltName=DNS:b.test", "b.test", "a.test"),
        ("a.test", "subjectAltName=IP:127.0.0.1", "a.test", "[::1]"),
        ("127.0.0.1", "subjectAltName=IP:::1", "[::1]", "127.0.0.1"),
        ("a", "subjectAltName=DNS:127.0.0.1,DNS:b", "b", "127.0.0.1"),
    ] {
        let pipes = serve(&presenting(&[&request(name, extensions).by(&root)]));
        for host in [valid, invalid] {
            let result = connector
                .handshake(&format!("{host}:0"), pipes.connect().await)
                .await;
            assert_eq!(result.is_ok(), host == valid, "{name} {extensions} {host}");
        }
    }
}

fn serve(options: &TlsOptions) -> Pipes {
    let mut config = ServerConfig::new("CLIENT");
    config.tls = Some(Acceptor::new(options).unwrap());
    Pipes::serve(config, Scripted::default())
}

async fn exchange(pipes: &Pipes, config: rustls::ClientConfig) -> Result<(), String> {
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect("a.test".try_into().unwrap(), pipes.connect().await)
        .await;
    let (from, to) = tokio::io::split(stream.map_err(|error| error.to_string())?);
    let connection = Connection::over(from, to, None);
    let response = connection.exchange(script(b'r'), deadline()).await;
    response.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_remembered_chain_still_expires() {
    #[derive(Debug)]
    struct Year2160;
    impl TimeProvider for Year2160 {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(Duration::from_secs(
                6_000_000_000,
            )))
        }
    }
    let root = request("root", CA).self_signed();
    let issuer = request("issuer", CA).years([2000, 2150]).by(&root);
    let pipes = serve(&presenting(&[&request("leaf", "").by(&issuer), &issuer]));
    let mut config = Connector::new(&trusting(&[&root])).unwrap().client_config();
    exchange(&pipes, config.clone()).await.unwrap();
    config.time_provider = Arc::new(Year2160);
    assert_contains(&exchange(&pipes, config).await.unwrap_err(), "expired");
}

#[tokio::test]
async fn a_remembered_chain_still_needs_its_key() {
    let [leaf, other] = [(); 2].map(|()| request("leaf", LEAF).self_signed());
    let pipes = serve(&trusting(&[&leaf]));
    for version in [TlsVersion::Tls12, TlsVersion::Tls13] {
        for (owner, is_accepted) in [(&leaf, true), (&other, false)] {
            let mut options = presenting(&[&leaf]);
            options.protocols = vec![version];
            let mut config = Connector::new(&options).unwrap().client_config();
            let key = PrivateKeyDer::Pkcs8(owner.key.private_key_to_pkcs8().unwrap().into());
            let key = config.crypto_provider().key_provider.load_private_key(key);
            let key = CertifiedKey::new(vec![leaf.x509.to_der().unwrap().into()], key.unwrap());
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
            assert_eq!(exchange(&pipes, config).await.is_ok(), is_accepted);
        }
    }
}

async fn check_lists(chain: &[&Issued], trusted: &[&Issued], lists: &[u8], expected: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, lists).unwrap();
    let mut verifier = trusting(trusted);
    verifier.crl_file = Some(file.path().to_owned());
    let names: Vec<_> = trusted.iter().map(|one| one.x509.subject_name()).collect();
    let case = format!("trusting {names:?}, expecting {expected}");
    check(&presenting(chain), &verifier, expected, &case).await;
}

#[tokio::test]
async fn revocation_in_every_layout_of_the_trust_store() {
    let root = request("root", CA).self_signed();
    let issuer = request("issuer", CA).by(&root);
    let [leaf, other] = [(); 2].map(|()| request("leaf", LEAF).by(&issuer));
    let impostor = request("issuer", CA).self_signed();
    let unrelated = request("unrelated", CA).self_signed();
    for trusted in [
        &[&root][..],
        &[&issuer],
        &[&leaf],
        &[&root, &issuer],
        &[&leaf, &root],
        &[&leaf, &issuer, &root],
    ] {
        for (list, expected) in [
            (issuer.revoke(&[&other]), OK),
            (root.revoke(&[]), OK),
            (unrelated.revoke(&[&leaf]), OK),
            (issuer.revoke(&[&other, &leaf]), REVOKED),
            (root.revoke(&[&issuer]), REVOKED),
            (impostor.revoke(&[]), "replace the list"),
        ] {
            check_lists(&[&leaf, &issuer], trusted, &list, expected).await;
        }
    }
}

#[tokio::test]
async fn revocation_in_every_layout_of_the_lists() {
    let [root, rekeyed] = [(); 2].map(|()| request("root", CA).self_signed());
    let leaf = request("leaf", LEAF).by(&root);
    let (old, new) = (root.revoke(&[]), root.revoke(&[&leaf]));
    let (old_pem, new_pem) = (list_pem(&old), list_pem(&new));
    for (parts, expected) in [
        ([&old_pem[..], &new_pem], REVOKED),
        ([&new_pem, &old_pem], REVOKED),
        ([&old, &new], REVOKED),
        ([&old, &new_pem], REVOKED),
        ([&old_pem, &new], REVOKED),
        ([&old, &rekeyed.revoke(&[&leaf])], REVOKED),
        ([&rekeyed.revoke(&[]), &old], OK),
        ([&old, &new[..100]], "truncated"),
        ([&old_pem, &new_pem[..100]], "truncated"),
        ([&old, &new[1..]], "damaged"),
        ([&old_pem, &new_pem[1..]], "damaged"),
        ([&old, &leaf.x509.to_der().unwrap()], "list 2 is malformed"),
        ([b"", b""], "no revocation list"),
    ] {
        check_lists(&[&leaf], &[&rekeyed, &root], &parts.concat(), expected).await;
    }
}

#[test]
fn the_valid_key_that_expires_last_is_served() {
    let root = request("root", CA).self_signed();
    let [expired, valid, renewed, future] =
        [[2000, 2001], [2000, 2150], [2000, 2160], [2170, 2180]].map(|years| {
            let name = format!("subjectAltName=DNS:until-{}", years[1]);
            request("node", &name).years(years).by(&root)
        });
    let other = request("other", LEAF).by(&root);
    for (entries, expected) in [
        ([&expired, &valid], "until-2150"),
        ([&valid, &expired], "until-2150"),
        ([&future, &valid], "until-2150"),
        ([&root, &valid], "until-2150"),
        ([&valid, &other], "until-2150"),
        ([&valid, &renewed], "until-2160"),
    ] {
        let text = entries.map(|entry| entry.key_pem() + &entry.pem()).concat();
        let options = TlsOptions {
            key_store: Some(KeyStore::Combined(inline(&text))),
            ..TlsOptions::default()
        };
        assert_eq!(
            Acceptor::new(&options).unwrap().stores().names(),
            [expected]
        );
    }
}
