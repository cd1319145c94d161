//! Reads Java's JKS format: a count, that many entries, and a SHA-1 checksum keyed by the password.
//!
//! Invariant: counts and lengths are checked against the input before anything is allocated.

use bytes::Buf;
use kuorum_security::{Secret, SecretBytes};
use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::{Any, Decode};

use super::{Contents, WRONG_KEY_PASSWORD};

const DIGEST_SIZE: usize = 20;
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

/// Java's JKS format hashes this fixed text, along with the password and the store's contents, to
/// compute the store's checksum.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";

/// Parses a JKS store. As in Java, its checksum is verified only if a password is given.
pub(super) fn parse(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Contents, String> {
    const DAMAGED: &str = "the JKS store is truncated or damaged";
    let (body, checksum) = bytes.split_last_chunk::<DIGEST_SIZE>().ok_or(DAMAGED)?;
    let contents = entries(body, key_password).ok_or(DAMAGED)?;
    if let Some(password) = password
        && sha1(&[utf16(password).expose(), CHECKSUM_SALT, body]).as_ref() != checksum
    {
        return Err("the password is wrong, or the JKS store is damaged".to_owned());
    }
    Ok(contents)
}

fn entries(mut input: &[u8], key_password: Option<&str>) -> Option<Contents> {
    let input = &mut input;
    let (_magic, version) = (input.try_get_u32().ok()?, input.try_get_u32().ok()?);
    let mut contents = Contents::default();
    for _ in 0..input.try_get_u32().ok()? {
        let kind = input.try_get_u32().ok()?;
        let (_alias, _created) = (string(input)?, input.try_get_u64().ok()?);
        let certificates = match kind {
            KEY_ENTRY => {
                let key = decrypt(blob(input)?, key_password.unwrap_or(""));
                contents
                    .keys
                    .push(key.ok_or_else(|| WRONG_KEY_PASSWORD.to_owned()));
                input.try_get_u32().ok()?
            }
            CERTIFICATE_ENTRY => 1,
            _ => return None,
        };
        for _ in 0..certificates {
            if version > 1 {
                let _certificate_type = string(input)?;
            }
            contents
                .certificates
                .push(CertificateDer::from(blob(input)?.to_vec()));
        }
    }
    Some(contents)
}

fn string<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::from(input.try_get_u16().ok()?);
    input.split_off(..length)
}

fn blob<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = input.try_get_u32().ok()? as usize;
    input.split_off(..length)
}

/// Decrypts a private key from a JKS store. The stored form is a salt, the encrypted key and a
/// checksum. The key is encrypted by XOR with a sequence of SHA-1 digests. The first digest is
/// computed from the password and the salt, and each later digest from the password and the
/// previous digest. Returns `None` if the data is malformed or the password is wrong.
fn decrypt(der: &[u8], password: &str) -> Option<PrivateKeyDer<'static>> {
    let [_algorithm, data] = <[Any; 2]>::try_from(Vec::<Any>::from_der(der).ok()?).ok()?;
    let (salt, rest) = data.value().split_first_chunk::<DIGEST_SIZE>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<DIGEST_SIZE>()?;
    let password = utf16(password);
    let mut mask = sha1(&[password.expose(), salt]);
    let mut key = Vec::with_capacity(encrypted.len());
    for chunk in encrypted.chunks(DIGEST_SIZE) {
        key.extend(
            chunk
                .iter()
                .zip(mask.as_ref())
                .map(|(byte, mask)| byte ^ mask),
        );
        mask = sha1(&[password.expose(), mask.as_ref()]);
    }
    let is_intact = sha1(&[password.expose(), &key]).as_ref() == checksum;
    is_intact.then(|| PrivateKeyDer::Pkcs8(key.into()))
}

fn utf16(password: &str) -> SecretBytes {
    Secret::new(password.encode_utf16().flat_map(u16::to_be_bytes).collect())
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts {
        context.update(part);
    }
    context.finish()
}
