//! Reads PKCS12 stores, and keys that are encrypted with PKCS12's key derivation.

use p12_keystore::error::Error;
use p12_keystore::{Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::PrivateKeyDer;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{Encode, Length};

use super::{Contents, SEQUENCE, WRONG_KEY_PASSWORD};

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY_BAG: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

/// Parses a PKCS12 store. Returns every certificate in it, even those without Java's "trusted"
/// attribute, because trust stores written by OpenSSL lack that attribute.
pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Contents, String> {
    let archive =
        Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or("")).map_err(|error| match error {
            Error::MacError(_) if password.is_none() => {
                "the PKCS12 store needs a password".to_owned()
            }
            Error::MacError(_) => {
                "the password is wrong, or the PKCS12 store is damaged".to_owned()
            }
            error => format!("it cannot be read as PKCS12: {error}"),
        })?;
    let certificates = archive
        .certs
        .iter()
        .map(|bag| bag.cert.as_der().to_vec().into());
    Ok(Contents {
        certificates: certificates.collect(),
        keys: archive.keys.iter().map(|bag| Ok(key(bag))).collect(),
    })
}

fn key(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())
}

/// Decrypts a PKCS#8 key that uses PBE-SHA1-3DES, which Kafka's documentation recommends. Returns
/// `None` for other schemes. The PKCS12 library can decrypt only whole stores, so this function
/// first wraps the key in a store.
pub(super) fn decrypt_key(
    der: &[u8],
    password: &str,
) -> Option<Result<PrivateKeyDer<'static>, String>> {
    const OCTET_STRING: u8 = 0x04;
    const EXPLICIT: u8 = 0xa0;
    const VERSION_3: [u8; 3] = [0x02, 1, 3];
    let wrap = |tag: u8, value: &[u8]| {
        let length = Length::try_from(value.len()).ok()?.to_der().ok()?;
        Some([&[tag][..], &length, value].concat())
    };
    let typed = |oid: ObjectIdentifier, value: &[u8]| {
        wrap(
            SEQUENCE,
            &[oid.to_der().ok()?, wrap(EXPLICIT, value)?].concat(),
        )
    };
    let list = |item: &[u8]| typed(DATA, &wrap(OCTET_STRING, &wrap(SEQUENCE, item)?)?);
    let safes = list(&list(&typed(SHROUDED_KEY_BAG, der)?)?)?;
    let store = wrap(SEQUENCE, &[&VERSION_3[..], &safes].concat())?;
    let decrypted = match Pkcs12Archive::from_pkcs12(&store, password) {
        Ok(archive) => archive.keys.first().map(key),
        Err(Error::UnsupportedEncryptionScheme) => return None,
        Err(_) => None,
    };
    Some(decrypted.ok_or_else(|| WRONG_KEY_PASSWORD.to_owned()))
}
