//! Converts key stores and trust stores to PEM text, for use by a process that cannot read the files.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kuorum_security::{Secret, TlsOptions};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::error::TlsError;
use super::files::Files;
use super::identity::{load_identity, parse_key_store};
use super::library;
use super::load::load_trusted;
use super::provider::provider;

/// The contents of a key store and a trust store. A store that is not configured is empty.
#[derive(Debug, Default)]
pub struct PemStores {
    /// The certificates of the trust store.
    pub trusted: String,
    /// This side's certificate, followed by its issuers.
    pub chain: String,
    /// The private keys of the key store, not encrypted.
    pub keys: Secret,
}

impl PemStores {
    /// Reads and checks the stores that `options` name, in any supported format. This blocks.
    pub fn read(options: &TlsOptions) -> Result<Self, TlsError> {
        library::initialize()?;
        let files = Files::read(options)?;
        let mut stores = Self {
            trusted: certificates(&load_trusted(&files, options)?),
            ..Self::default()
        };
        let identity = load_identity(&files, options, &*provider(options)?)?;
        if let (Some(identity), Some(file)) = (identity, files.key_store.last()) {
            let contents = parse_key_store(file, options)?;
            stores.chain = certificates(&identity.key.cert);
            stores.keys = Secret::new(contents.keys.iter().flatten().map(private_key).collect());
        }
        Ok(stores)
    }
}

fn certificates(all: &[CertificateDer<'_>]) -> String {
    all.iter().map(|der| block("CERTIFICATE", der)).collect()
}

fn private_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    block(label, key.secret_der())
}

fn block(label: &str, der: &[u8]) -> String {
    let body = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}
