//! Real handshakes, with generated certificates.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::UNIX_EPOCH;

use kuorum_security::{ClientAuth, KeyStore, Source, Store, TlsOptions, TlsVersion};
use kuorum_transport::Dialing;
use kuorum_transport::tls::{Acceptor, Connector};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
    date_time_ymd,
};

use super::*;

pub struct Authority {
    pub pem: String,
    pub issuer: Issuer<'static, KeyPair>,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

pub fn inline(text: &str) -> Store {
    Store {
        source: Source::Pem(text.into()),
        password: None,
    }
}

impl Authority {
    pub fn new(name: &str, parent: Option<&Self>) -> Self {
        let (mut params, key) = (params(name), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self {
            pem: certificate.unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    /// Returns a certificate and its key, in PEM.
    pub fn issue(&self, name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> [String; 2] {
        let (mut params, key) = (params(name), KeyPair::generate().unwrap());
        adjust(&mut params);
        [
            params.signed_by(&key, &self.issuer).unwrap().pem(),
            key.serialize_pem(),
        ]
    }

    /// Returns TLS options with a newly issued certificate for `name`. They trust this authority
    /// and require client certificates.
    pub fn options(&self, name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> TlsOptions {
        TlsOptions {
            key_store: Some(KeyStore::Combined(inline(
                &self.issue(name, adjust).concat(),
            ))),
            trust_store: Some(inline(&self.pem)),
            client_auth: ClientAuth::Required,
            ..TlsOptions::default()
        }
    }
}

pub fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

/// Sends one request. Returns the peer as the server saw it, or the client's error.
async fn call(acceptor: &Acceptor, connector: &Connector) -> Result<Peer, String> {
    let server = start(|config| config.tls = Some(acceptor.clone())).await;
    let call = async {
        let connection = connector.dial(&server.address, None, deadline()).await?;
        connection.exchange(script(b'r'), deadline()).await
    };
    if let Err(error) = call.await {
        assert!(error.is_authentication_failure(), "{error}");
        assert!(server.service.state.lock().unwrap().peers.is_empty());
        return Err(error.to_string());
    }
    Ok(server.service.state.lock().unwrap().peers.remove(0))
}

/// Returns the client's subject as the server saw it, `anonymous`, or the first error.
pub async fn connect(server: &TlsOptions, client: &TlsOptions) -> String {
    match (Acceptor::new(server), Connector::new(client)) {
        (Ok(acceptor), Ok(connector)) => match call(&acceptor, &connector).await {
            Ok(peer) => {
                assert!(peer.encrypted);
                peer.subject.as_deref().unwrap_or("anonymous").to_owned()
            }
            Err(error) => error,
        },
        (Err(error), _) | (_, Err(error)) => error.to_string(),
    }
}

#[track_caller]
pub fn assert_contains(text: &str, expected: &str) {
    assert!(
        text.contains(expected),
        "{text:?} should contain {expected:?}"
    );
}

fn expire(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 2, 3);
}

#[tokio::test]
async fn the_service_learns_whose_certificate_was_refused() {
    let ca = Authority::new("ca", None);
    let acceptor = Acceptor::new(&ca.options("node", |_| {})).unwrap();
    let server = start(|config| config.tls = Some(acceptor.clone())).await;
    let (sender, subject) = oneshot::channel();
    server.service.state.lock().unwrap().refused_subject = Some(sender);
    let mut options = ca.options("alice", expire);
    // With TLS 1.2, the client waits for the server's decision.
    options.protocols = vec![TlsVersion::Tls12];
    let connector = Connector::new(&options).unwrap();
    assert!(
        connector
            .dial(&server.address, None, deadline())
            .await
            .is_err()
    );
    assert_eq!(subject.await.unwrap().as_deref(), Some("CN=alice"));
}

#[tokio::test]
async fn client_certificates() {
    let (ca, other) = (Authority::new("ca", None), Authority::new("other", None));
    let alice = ca.options("alice", |_| {}).key_store;
    let stranger = other.options("alice", |_| {}).key_store;
    let expired = ca.options("alice", expire).key_store;
    for (client_auth, key_store, expected) in [
        (ClientAuth::None, &alice, "anonymous"),
        (ClientAuth::Requested, &None, "anonymous"),
        (ClientAuth::Requested, &alice, "CN=alice"),
        (
            ClientAuth::Requested,
            &stranger,
            "does not trust the issuer",
        ),
        (ClientAuth::Required, &alice, "CN=alice"),
        (ClientAuth::Required, &None, "requires a client certificate"),
        (ClientAuth::Required, &expired, "as expired"),
    ] {
        for version in [TlsVersion::Tls12, TlsVersion::Tls13] {
            let server = TlsOptions {
                client_auth,
                protocols: vec![version],
                ..ca.options("node", |_| {})
            };
            let client = TlsOptions {
                key_store: key_store.clone(),
                protocols: Vec::new(),
                ..server.clone()
            };
            assert_contains(&connect(&server, &client).await, expected);
        }
    }
}

#[tokio::test]
async fn server_certificates() {
    let (ca, other) = (Authority::new("ca", None), Authority::new("other", None));
    let rename = |params: &mut CertificateParams| {
        params.subject_alt_names = vec![rcgen::SanType::DnsName("kafka.test".try_into().unwrap())];
    };
    let (renamed, foreign) = (ca.options("node", rename), other.options("node", rename));
    // Each row is (server, whether the client verifies the host name, whether it verifies the
    // certificate, expected result).
    for (server, verify_host_name, verify_certificate, expected) in [
        (
            &renamed,
            true,
            true,
            "not valid for 127.0.0.1; its names are [kafka.test]",
        ),
        (&renamed, false, true, "anonymous"),
        (&foreign, false, true, "has an unknown issuer"),
        (&foreign, true, false, "anonymous"),
        (
            &ca.options("node", expire),
            false,
            true,
            "expired at 2001-02-03T00:00:00Z",
        ),
    ] {
        let server = TlsOptions {
            client_auth: ClientAuth::None,
            ..server.clone()
        };
        let client = TlsOptions {
            verify_host_name,
            verify_certificate,
            ..ca.options("alice", |_| {})
        };
        assert_contains(&connect(&server, &client).await, expected);
    }
}

#[tokio::test]
async fn a_listener_never_trusts_the_system_authorities() {
    let options = Authority::new("ca", None).options("node", |_| {});
    let server = TlsOptions {
        trust_store: None,
        ..options.clone()
    };
    assert_contains(&connect(&server, &options).await, "a trust store is needed");
}

#[tokio::test]
async fn a_chain_works_in_any_order() {
    let root = Authority::new("root", None);
    let intermediate = Authority::new("intermediate", Some(&root));
    let [leaf, key] = intermediate.issue("node", |_| {});
    for (parts, expected) in [
        (vec![&key, &leaf, &intermediate.pem], "CN=node"),
        (vec![&root.pem, &intermediate.pem, &leaf, &key], "CN=node"),
        (vec![&leaf, &key], "missing intermediate"),
    ] {
        let text: String = parts.into_iter().cloned().collect();
        let key_store = Some(KeyStore::Combined(inline(&text)));
        let options = TlsOptions {
            key_store,
            ..root.options("", |_| {})
        };
        assert_contains(&connect(&options, &options).await, expected);
    }
}

#[tokio::test]
async fn protocols_and_cipher_suites() {
    use TlsVersion::{Tls12, Tls13};
    let base = Authority::new("ca", None).options("node", |_| {});
    let options = |protocols: &[TlsVersion], suites: &str| TlsOptions {
        protocols: protocols.to_vec(),
        cipher_suites: suites.split_whitespace().map(str::to_owned).collect(),
        ..base.clone()
    };
    let (cbc, aes) = ("TLS_RSA_WITH_AES_128_CBC_SHA", "TLS_AES_256_GCM_SHA384");
    let chacha = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    for (server, client, expected) in [
        (
            options(&[Tls13], ""),
            options(&[Tls12], ""),
            "ssl.enabled.protocols",
        ),
        (
            options(&[], chacha),
            options(&[], "ECDHE-ECDSA-CHACHA20-POLY1305"),
            "CN=node",
        ),
        (
            options(&[], &format!("{cbc} {aes}")),
            options(&[], ""),
            "CN=node",
        ),
        (
            options(&[], aes),
            options(&[], "TLS_AES_128_GCM_SHA256"),
            "ssl.cipher.suites",
        ),
        (
            options(&[], cbc),
            options(&[], ""),
            "choose from TLS_AES_256_GCM_SHA384",
        ),
        (
            options(&[Tls12], aes),
            options(&[], ""),
            "none of these works",
        ),
    ] {
        assert_contains(&connect(&server, &client).await, expected);
    }
}

#[tokio::test]
async fn a_revoked_certificate_is_rejected() {
    let (ca, directory) = (Authority::new("ca", None), tempfile::tempdir().unwrap());
    let revoked = RevokedCertParams {
        serial_number: 7.into(),
        revocation_time: date_time_ymd(2001, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2001, 1, 1),
        next_update: date_time_ymd(2002, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let path = directory.path().join("crl.pem");
    fs::write(&path, list.signed_by(&ca.issuer).unwrap().pem().unwrap()).unwrap();
    let checking = TlsOptions {
        crl_file: Some(path),
        ..ca.options("node", |_| {})
    };
    let revoked = ca.options("alice", |params| params.serial_number = Some(7.into()));
    assert_eq!(connect(&checking, &checking).await, "CN=node");
    assert_contains(&connect(&checking, &revoked).await, "as revoked");
    assert_contains(&connect(&revoked, &checking).await, "has been revoked");
}

#[test]
fn node_certificate_problems_are_explained() {
    let ca = Authority::new("ca", None);
    let unnamed = ca.options("127.0.0.1", |params| params.subject_alt_names.clear());
    let server_only = ca.options("node", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    });
    let authority = ca.options("node", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
    });
    for (options, expected) in [
        (ca.options("node", |_| {}), "Ok"),
        (
            TlsOptions {
                verify_host_name: false,
                ..unnamed.clone()
            },
            "Ok",
        ),
        (unnamed, "no subject alternative names"),
        (server_only, "does not allow clientAuth"),
        (authority, "Ok"),
    ] {
        let checked = Acceptor::new(&options)
            .unwrap()
            .stores()
            .check_node_certificate();
        assert_contains(&format!("{checked:?}"), expected);
    }
}

#[tokio::test]
async fn stores_reload_through_a_symlink_and_a_bad_pair_keeps_the_old_one() {
    let (ca, directory) = (Authority::new("ca", None), tempfile::tempdir().unwrap());
    let link = directory.path().join("current");
    let publish = |version: &str, certificate: &str, key: &str| {
        let target = directory.path().join(version);
        fs::create_dir(&target).unwrap();
        fs::write(target.join("tls.crt"), certificate).unwrap();
        fs::write(target.join("tls.key"), key).unwrap();
        let _ = fs::remove_file(&link);
        symlink(target, &link).unwrap();
    };
    let [old, old_key] = ca.issue("old", |_| {});
    let [new, new_key] = ca.issue("new", |params| params.not_after = date_time_ymd(2200, 1, 1));
    publish("1", &old, &old_key);
    let key_store = Some(KeyStore::Separate {
        certificate: Source::File(link.join("tls.crt")),
        key: Source::File(link.join("tls.key")),
    });
    let options = TlsOptions {
        key_store,
        ..ca.options("", |_| {})
    };
    let (acceptor, connector) = (
        Acceptor::new(&options).unwrap(),
        Connector::new(&options).unwrap(),
    );
    for (version, key, subject, is_bad) in [
        ("2", &old_key, "CN=old", true),
        ("3", &new_key, "CN=new", false),
    ] {
        publish(version, &new, key);
        for stores in [acceptor.stores(), connector.stores()] {
            stores.reload();
            assert_eq!(stores.subject().unwrap(), subject);
            let error = stores.status().reload_error;
            assert_eq!(
                error.is_some_and(|error| error.contains("does not belong")),
                is_bad
            );
        }
        let peer = call(&acceptor, &connector).await.unwrap();
        assert_eq!(peer.subject.as_deref(), Some(subject));
    }
    let expiry = UNIX_EPOCH + Duration::from_secs(7_258_118_400);
    assert_eq!(acceptor.stores().status().earliest_expiry, Some(expiry));
    assert_eq!(acceptor.stores().names(), ["127.0.0.1"]);
}

#[tokio::test]
async fn a_mismatch_of_plaintext_and_tls_is_named() {
    let options = Authority::new("ca", None).options("node", |_| {});
    let server = start(|config| config.tls = Some(Acceptor::new(&options).unwrap())).await;
    let plaintext = Connection::connect(&server.address, None, deadline())
        .await
        .unwrap();
    let error = plaintext
        .exchange(script(b'r'), deadline())
        .await
        .unwrap_err();
    assert_contains(&error.to_string(), "it speaks TLS; set security.protocol");
    assert!(server.service.begun().is_empty());

    let server = start(|_| {}).await;
    let error = Connector::new(&options)
        .unwrap()
        .dial(&server.address, None, deadline())
        .await
        .unwrap_err();
    assert_contains(&error.to_string(), "it may be a plaintext listener");
}

#[tokio::test]
async fn one_port_sends_file_ranges_in_plaintext_and_over_tls() {
    async fn fetch(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let expected = [b"before", &file_bytes()[..], b"after"].concat().repeat(2);
        send(&mut stream, &[(b'f', 1), (b'f', 2)]).await;
        stream.shutdown().await.unwrap();
        let mut received = Vec::new();
        within(stream.read_to_end(&mut received)).await.unwrap();
        assert!(received == expected);
    }
    let options = Authority::new("ca", None).options("node", |_| {});
    let server = start(|config| {
        config.tls = Some(Acceptor::new(&options).unwrap());
        config.plaintext_allowed = true;
    })
    .await;
    fetch(tcp::connect(&server.address).await.unwrap()).await;
    let stream = tcp::connect(&server.address).await.unwrap();
    fetch(
        Connector::new(&options)
            .unwrap()
            .handshake(&server.address, stream)
            .await
            .unwrap(),
    )
    .await;
    let state = server.service.state.lock().unwrap();
    let peers: Vec<_> = state
        .peers
        .iter()
        .map(|peer| (peer.encrypted, peer.subject.as_deref()))
        .collect();
    assert_eq!(peers, [(false, None), (true, Some("CN=node"))]);
}

#[tokio::test(start_paused = true)]
async fn stalled_handshakes_time_out_and_delay_no_other() {
    let options = Authority::new("ca", None).options("node", |_| {});
    let mut config = ServerConfig::new("CLIENT");
    config.tls = Some(Acceptor::new(&options).unwrap());
    let (pipes, start) = (Pipes::serve(config, Scripted::default()), Instant::now());
    let mut stalled = Vec::new();
    for _ in 0..200 {
        let mut stream = pipes.connect().await;
        stream.write_all(&[0x16, 3, 1]).await.unwrap();
        stalled.push(stream);
    }
    let connector = Connector::new(&options).unwrap();
    let mut stream = connector
        .handshake("127.0.0.1:0", pipes.connect().await)
        .await
        .unwrap();
    send(&mut stream, &[(b'r', 1)]).await;
    assert_eq!(
        (receive(&mut stream, 1).await, start.elapsed().as_secs()),
        (vec![1], 0)
    );
    assert_eq!(
        (
            stalled[0].read(&mut [0]).await.unwrap(),
            start.elapsed().as_secs()
        ),
        (0, 30)
    );
}
