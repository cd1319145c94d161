//! Reads PKCS12 stores. OpenSSL returns only the first key of a store, so it reads only those that
//! `p12_keystore` cannot: stores in BER, and stores with rare ciphers.

use openssl::pkcs12::Pkcs12;
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::PrivateKeyDer;

use super::Contents;
use crate::tls::library::with_legacy_ciphers;

/// Parses a PKCS12 store. Returns every certificate in it, even those without Java's "trusted"
/// attribute, because trust stores written by OpenSSL lack that attribute.
pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Contents, String> {
    match Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or("")) {
        Ok(Pkcs12Archive { certs, keys, .. }) => {
            let certificates = certs.iter().map(|bag| bag.cert.as_der().to_vec().into());
            let keys = keys.iter().map(|bag| bag.key.as_der().to_vec().into());
            Ok(Contents {
                certificates: certificates.collect(),
                keys: keys.map(PrivateKeyDer::Pkcs8).map(Ok).collect(),
            })
        }
        Err(Error::MacError(_)) if password.is_none() => {
            Err("the PKCS12 store needs a password".to_owned())
        }
        Err(Error::MacError(_)) => {
            Err("the password is wrong, or the PKCS12 store is damaged".to_owned())
        }
        Err(error) => parse_with_openssl(bytes, password.unwrap_or(""))
            .ok_or_else(|| format!("it cannot be read as PKCS12 with this password: {error}")),
    }
}

fn parse_with_openssl(bytes: &[u8], password: &str) -> Option<Contents> {
    // `parse2` panics on such a password.
    if password.contains('\0') {
        return None;
    }
    let store = with_legacy_ciphers(|| Pkcs12::from_der(bytes)?.parse2(password)).ok()?;
    let mut contents = Contents::default();
    for certificate in store.cert.into_iter().chain(store.ca.into_iter().flatten()) {
        contents
            .certificates
            .push(certificate.to_der().ok()?.into());
    }
    if let Some(key) = store.pkey {
        let key = key.private_key_to_pkcs8().ok()?;
        contents.keys.push(Ok(PrivateKeyDer::Pkcs8(key.into())));
    }
    Some(contents)
}
