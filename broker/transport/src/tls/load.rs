//! Builds what a handshake needs from the contents of the key store, trust store and revocation
//! lists.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kuorum_security::{ClientAuth, Source, TlsOptions};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;

use super::certificate::{Certificate, Side};
use super::client_verifier::ClientVerifier;
use super::error::{TlsError, certificate_problem, date};
use super::files::{Files, exposed};
pub(super) use super::identity::Identity;
use super::identity::load_identity;
use super::provider::with_versions;
use super::trust::Trust;
use super::{fields, formats, library};

static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

pub(super) struct Loaded {
    pub(super) identity: Option<Identity>,
    /// The rustls server configuration. Present only if these stores belong to a listener.
    pub(super) server_config: Option<Arc<ServerConfig>>,
    /// Absent for a listener without a trust store, and for a client with verification turned off.
    pub(super) trust: Option<Arc<Trust>>,
    pub(super) earliest_expiry: Option<Duration>,
    /// The earliest time at which an issuer's newest revocation list expires.
    pub(super) crl_expiry: Option<Duration>,
}

impl Loaded {
    /// Checks that a peer in `role` that presents `identity` would be accepted now. Host names are
    /// not checked.
    pub(super) fn accepts(&self, identity: &Identity, role: Side) -> Result<(), TlsError> {
        let chain = &identity.key.cert;
        if let Some(trust) = &self.trust
            && let Err(error) = trust.verify(&chain[0], &chain[1..], role, UnixTime::now())
        {
            let why = format!("the certificate {}", certificate_problem(&error));
            return Err(TlsError::new(&identity.file_name, why));
        }
        Ok(())
    }
}

pub(super) fn load(
    files: &Files,
    options: &TlsOptions,
    side: Side,
    provider: &Arc<CryptoProvider>,
) -> Result<Loaded, TlsError> {
    library::initialize()?;
    let identity = load_identity(files, options, provider)?;
    let mut trusted = load_trusted(files, options)?;
    let verifies_peers = match side {
        Side::Server => options.client_auth != ClientAuth::None,
        Side::Client => options.verify_certificate,
    };
    // A listener never trusts the system's authorities: anyone can get a certificate from them.
    if verifies_peers && trusted.is_empty() && side == Side::Client {
        trusted.clone_from(&SYSTEM_ROOTS);
    }
    let has_trust = !trusted.is_empty() && (verifies_peers || side == Side::Server);
    let trust = Arc::new(Trust::new(trusted, files.crl.as_ref())?);
    let server_config = (side == Side::Server)
        .then(|| build_server_config(identity.as_ref(), &trust, options, provider))
        .transpose()?;
    if verifies_peers && !has_trust {
        return Err(TlsError::new(
            "ssl.truststore.location",
            "a trust store is needed to verify the peer's certificate",
        ));
    }
    Ok(Loaded {
        earliest_expiry: identity
            .as_ref()
            .and_then(|identity| earliest_expiry(identity, &trust)),
        crl_expiry: trust.crl_expiry(),
        identity,
        server_config,
        trust: has_trust.then_some(trust),
    })
}

/// Of the trust store, only the issuer of this side's chain counts. Trust stores often also hold
/// unrelated authorities that have expired.
fn earliest_expiry(identity: &Identity, trust: &Trust) -> Option<Duration> {
    let root = trust
        .issuers(identity.chain.last()?)
        .into_iter()
        .map(Certificate::expiry)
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
    trusted.retain(|der| fields::subject(der).is_some());
    if trusted.is_empty() {
        let name = match &store.source {
            Source::File(path) => format!("trust store {}", path.display()),
            Source::Pem(_) => "inline trust store".to_owned(),
        };
        return Err(TlsError::new(name, "it contains no valid certificate"));
    }
    Ok(trusted)
}

fn build_server_config(
    identity: Option<&Identity>,
    trust: &Arc<Trust>,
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
    let verifier = Arc::new(ClientVerifier::new(Arc::clone(trust), options.client_auth));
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
