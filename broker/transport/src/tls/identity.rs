//! Chooses this side's private key and certificate chain from the key store.

use std::cmp::Reverse;
use std::sync::Arc;

use kuorum_security::{KeyStore, TlsOptions};
use openssl::pkey::PKey;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SigningKey};

use super::certificate::{Certificate, is_same_name};
use super::error::TlsError;
use super::files::{File, Files, exposed};
use super::formats::{self, Contents};
use super::signatures::load_key;

pub(super) struct Identity {
    pub(super) key: Arc<CertifiedKey>,
    /// This side's certificate, followed by its issuers.
    pub(super) chain: Vec<Certificate>,
    pub(super) file_name: String,
}

/// A private key, and the index of its certificate.
type Pair = (Arc<dyn SigningKey>, usize);

pub(super) fn parse_key_store(file: &File, options: &TlsOptions) -> Result<Contents, TlsError> {
    let password = match &options.key_store {
        Some(KeyStore::Combined(store)) => exposed(store.password.as_ref()),
        _ => None,
    };
    let key_password = exposed(options.key_password.as_ref());
    formats::parse(file.bytes.expose(), password, key_password)
        .map_err(|why| TlsError::new(&file.name, why))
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
    let (mut certificates, mut keys) = (Vec::new(), Vec::new());
    for file in &files.key_store {
        let contents = parse_key_store(file, options)?;
        for der in &contents.certificates {
            let malformed = || TlsError::new(&file.name, "a certificate is malformed");
            certificates.push(Certificate::parse(der).ok_or_else(malformed)?);
        }
        keys = contents.keys;
    }
    if certificates.is_empty() {
        return Err(TlsError::new(
            &certificate_file.name,
            "it contains no certificate",
        ));
    }
    // If several certificates match a key, or could be the issuer of another, the first is chosen.
    let now = UnixTime::now();
    certificates
        .sort_by_key(|certificate| Reverse((certificate.is_valid_at(now), certificate.expiry())));
    let mut problem = "it contains no private key".to_owned();
    let mut pairs = Vec::new();
    for key in keys {
        let pair = key
            .and_then(|key| load_key(&key, provider))
            .and_then(|key| {
                let own = find_certificate(&*key, &certificates).ok_or_else(|| {
                    format!(
                        "the private key does not belong to any certificate in {}; use the key \
                         that the certificate was issued for",
                        certificate_file.name
                    )
                })?;
                Ok((key, own))
            });
        match pair {
            Ok(pair) => pairs.push(pair),
            Err(why) => problem = why,
        }
    }
    let (key, own) =
        choose(pairs, &certificates, now).ok_or_else(|| TlsError::new(&key_file.name, problem))?;
    if key_file.is_world_readable {
        tracing::warn!(
            "{} is readable by every user; restrict it with chmod 600",
            key_file.name
        );
    }
    let chain = order_chain(certificates, own);
    let encoded = chain.iter().map(|certificate| certificate.der.clone());
    Ok(Some(Identity {
        key: Arc::new(CertifiedKey::new(encoded.collect(), key)),
        chain,
        file_name: certificate_file.name.clone(),
    }))
}

fn find_certificate(key: &dyn SigningKey, certificates: &[Certificate]) -> Option<usize> {
    let key = PKey::public_key_from_der(&key.public_key()?).ok()?;
    certificates.iter().position(|certificate| {
        certificate
            .x509
            .public_key()
            .is_ok_and(|own| own.public_eq(&key))
    })
}

/// Chooses the first key with a valid certificate, preferably not an authority's. If the store also
/// holds a renewal of that certificate, the renewal is chosen.
fn choose(pairs: Vec<Pair>, certificates: &[Certificate], now: UnixTime) -> Option<Pair> {
    let first = pairs
        .iter()
        .map(|(_, own)| &certificates[*own])
        .min_by_key(|own| (!own.is_valid_at(now), own.is_authority()))?;
    let renewals = pairs.into_iter().filter(|(_, own)| {
        let own = &certificates[*own];
        // A peer trusts a self-signed certificate individually, so it may not trust its renewal.
        own.der == first.der
            || (is_same_name(own.x509.subject_name(), first.x509.subject_name())
                && is_same_name(own.x509.issuer_name(), first.x509.issuer_name())
                && !own.is_issued_by(own))
    });
    renewals.min_by_key(|(_, own)| *own)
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
