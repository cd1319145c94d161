//! Builds what a handshake needs from the contents of the key store, trust store and revocation
//! lists.

use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kuorum_security::{ClientAuth, KeyStore, Secret, Source, TlsOptions};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};

use super::certificate::Certificate;
use super::error::{TlsError, date};
use super::files::Files;
use super::formats;
use super::provider::with_versions;

static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Server,
    Client,
}

pub(super) struct Loaded {
    pub(super) identity: Option<Identity>,
    /// The rustls server configuration. Present only if these stores belong to a listener.
    pub(super) server_config: Option<Arc<ServerConfig>>,
    /// The verifier of server certificates. Present only if these stores belong to a client that
    /// has verification turned on.
    pub(super) server_verifier: Option<Arc<WebPkiServerVerifier>>,
    pub(super) earliest_expiry: Option<Duration>,
}

pub(super) struct Identity {
    pub(super) key: Arc<CertifiedKey>,
    /// This side's certificate, followed by its issuers.
    pub(super) chain: Vec<Certificate>,
    pub(super) file_name: String,
}

pub(super) fn exposed(password: Option<&Secret>) -> Option<&str> {
    password.map(|password| password.expose().as_str())
}

pub(super) fn load(
    files: &Files,
    options: &TlsOptions,
    side: Side,
    provider: &Arc<CryptoProvider>,
) -> Result<Loaded, TlsError> {
    let identity = load_identity(files, options, provider)?;
    let trusted = load_trusted(files, options)?;
    let crls = match &files.crl {
        Some(file) => formats::parse_crls(file.bytes.expose())
            .map_err(|why| TlsError::new(&file.name, why))?,
        None => Vec::new(),
    };
    let (mut server_config, mut server_verifier) = (None, None);
    if side == Side::Server {
        server_config = Some(build_server_config(
            identity.as_ref(),
            &trusted,
            crls,
            options,
            provider,
        )?);
    } else if options.verify_certificate {
        let trusted = if trusted.is_empty() {
            &*SYSTEM_ROOTS
        } else {
            &trusted
        };
        let builder =
            WebPkiServerVerifier::builder_with_provider(roots(trusted)?, Arc::clone(provider));
        let verifier = builder
            .with_crls(crls)
            .allow_unknown_revocation_status()
            .build();
        server_verifier = Some(verifier.map_err(invalid_crl)?);
    }
    let earliest_expiry = identity.as_ref().and_then(|identity| {
        // Of the certificates in the trust store, only the root that issued this side's certificate
        // chain counts toward the expiry time. Trust stores often also hold unrelated certificate
        // authorities that have expired.
        let top = identity.chain.last()?;
        let roots = trusted.iter().flat_map(|der| Certificate::parse(der));
        let root = roots
            .filter(|root| top.is_issued_by(root))
            .map(|root| root.expiry())
            .max();
        let expiry = identity
            .chain
            .iter()
            .map(Certificate::expiry)
            .chain(root)
            .min()?;
        if UNIX_EPOCH + expiry < SystemTime::now() {
            tracing::warn!(
                "{}: the certificate or its issuer expired at {}",
                identity.file_name,
                date(expiry)
            );
        }
        Some(expiry)
    });
    Ok(Loaded {
        identity,
        server_config,
        server_verifier,
        earliest_expiry,
    })
}

pub(super) fn load_identity(
    files: &Files,
    options: &TlsOptions,
    provider: &CryptoProvider,
) -> Result<Option<Identity>, TlsError> {
    let (Some(certificate_file), Some(key_file)) =
        (files.key_store.first(), files.key_store.last())
    else {
        return Ok(None);
    };
    let password = match &options.key_store {
        Some(KeyStore::Combined(store)) => exposed(store.password.as_ref()),
        _ => None,
    };
    let (mut certificates, mut keys) = (Vec::new(), Vec::new());
    for file in &files.key_store {
        let contents = formats::parse(
            file.bytes.expose(),
            password,
            exposed(options.key_password.as_ref()),
        )
        .map_err(|why| TlsError::new(&file.name, why))?;
        for der in &contents.certificates {
            let invalid =
                |error| TlsError::new(&file.name, format!("a certificate is malformed: {error}"));
            certificates.push(Certificate::parse(der).map_err(invalid)?);
        }
        keys = contents.keys;
    }
    if certificates.is_empty() {
        return Err(TlsError::new(
            &certificate_file.name,
            "it contains no certificate",
        ));
    }
    // Sort the certificates by expiry, latest first. If several certificates match the private key,
    // or several could be the issuer of another, the one that expires last is then chosen.
    certificates.sort_by_key(|certificate| std::cmp::Reverse(certificate.expiry()));
    let mut problem = "it contains no private key".to_owned();
    for key in keys {
        let unsupported = |_| {
            "the private key's type is not supported; use RSA of 2048 to 4096 bits, P-256, P-384 or \
             Ed25519 (not P-521 or DSA)"
                .to_owned()
        };
        let key = match key.and_then(|key| {
            provider
                .key_provider
                .load_private_key(key)
                .map_err(unsupported)
        }) {
            Ok(key) => key,
            Err(why) => {
                problem = why;
                continue;
            }
        };
        let is_own = |certificate: &Certificate| {
            key.public_key()
                .is_some_and(|key| certificate.has_public_key(&key))
        };
        let Some(own) = certificates.iter().position(is_own) else {
            problem = format!(
                "the private key does not belong to any certificate in {}; use the key that the \
                 certificate was issued for",
                certificate_file.name
            );
            continue;
        };
        if key_file.is_world_readable {
            tracing::warn!(
                "{} is readable by every user; restrict it with chmod 600",
                key_file.name
            );
        }
        let chain = order_chain(certificates, own);
        // Use `CertifiedKey::new`, because `CertifiedKey::from_der` rejects X.509 version 1
        // certificates, which Java clients accept.
        let key = CertifiedKey::new(
            chain
                .iter()
                .map(|certificate| certificate.der.clone())
                .collect(),
            key,
        );
        return Ok(Some(Identity {
            key: Arc::new(key),
            chain,
            file_name: certificate_file.name.clone(),
        }));
    }
    Err(TlsError::new(&key_file.name, problem))
}

/// Returns the certificate at `own`, followed by its issuers. Unrelated certificates are left out.
fn order_chain(mut certificates: Vec<Certificate>, own: usize) -> Vec<Certificate> {
    let mut chain = vec![certificates.remove(own)];
    while let Some(last) = chain.last().filter(|last| !last.is_issued_by(last))
        && let Some(issuer) = certificates
            .iter()
            .position(|other| last.is_issued_by(other))
    {
        chain.push(certificates.remove(issuer));
    }
    chain
}

/// Returns the trust store's certificates. The result is empty only if there is no trust store.
pub(super) fn load_trusted(
    files: &Files,
    options: &TlsOptions,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let Some(store) = &options.trust_store else {
        return Ok(Vec::new());
    };
    let mut trusted = Vec::new();
    for file in &files.trust_store {
        match formats::parse(file.bytes.expose(), exposed(store.password.as_ref()), None) {
            Ok(contents) => trusted.extend(contents.certificates),
            Err(_) if files.is_trust_directory => {}
            Err(why) => return Err(TlsError::new(&file.name, why)),
        }
    }
    if roots(&trusted).is_err() {
        let name = match &store.source {
            Source::File(path) => format!("trust store {}", path.display()),
            Source::Pem(_) => "inline trust store".to_owned(),
        };
        return Err(TlsError::new(name, "it contains no valid certificate"));
    }
    Ok(trusted)
}

fn roots(trusted: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    if roots.is_empty() {
        return Err(TlsError::new(
            "ssl.truststore.location",
            "a trust store is needed to verify the peer's certificate",
        ));
    }
    Ok(Arc::new(roots))
}

fn invalid_crl(error: impl fmt::Display) -> TlsError {
    TlsError::new(
        "ssl.crl.location",
        format!("{error}; it must be a version 2 list, with a CRL number"),
    )
}

fn build_server_config(
    identity: Option<&Identity>,
    trusted: &[CertificateDer<'static>],
    crls: Vec<CertificateRevocationListDer<'static>>,
    options: &TlsOptions,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let missing = || {
        TlsError::new(
            "ssl.keystore.location",
            "a TLS listener needs a certificate and its key",
        )
    };
    let key = SingleCertAndKey::from(Arc::clone(&identity.ok_or_else(missing)?.key));
    let verifier = if options.client_auth == ClientAuth::None {
        WebPkiClientVerifier::no_client_auth()
    } else {
        // Verify client certificates against the configured trust store only, never the system's:
        // anyone can get a certificate from a public authority.
        let builder =
            WebPkiClientVerifier::builder_with_provider(roots(trusted)?, Arc::clone(provider));
        let mut builder = builder.with_crls(crls).allow_unknown_revocation_status();
        if options.client_auth == ClientAuth::Requested {
            builder = builder.allow_unauthenticated();
        }
        builder.build().map_err(invalid_crl)?
    };
    let mut config = with_versions(
        ServerConfig::builder_with_provider(Arc::clone(provider)),
        options,
    )?
    .with_client_cert_verifier(verifier)
    .with_cert_resolver(Arc::new(key));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
