//! Reads PEM as it is found in practice: with any line endings or none, with a byte order mark, in
//! UTF-16, and with text between the blocks.

use std::io::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kuorum_security::Secret;
use openssl::pkey::PKey;
use rustls::pki_types::PrivateKeyDer;
use x509_cert::der::oid::ObjectIdentifier as Oid;
use x509_cert::der::{AnyRef, Decode, Reader, SliceReader, Tag, Tagged};

use super::{Contents, WRONG_KEY_PASSWORD};
use crate::tls::library::with_legacy_ciphers;

const CONVERT: &str = "convert it with openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW";

/// `serverAuth`, `clientAuth` and `anyExtendedKeyUsage`.
const TLS_USES: [Oid; 3] = [
    Oid::new_unwrap("1.3.6.1.5.5.7.3.1"),
    Oid::new_unwrap("1.3.6.1.5.5.7.3.2"),
    Oid::new_unwrap("2.5.29.37.0"),
];

struct Block {
    label: String,
    body: Secret,
}

impl Block {
    fn decode(&self) -> Result<Vec<u8>, String> {
        let body = self.body.expose();
        if body.contains("DEK-Info") {
            return Err(format!(
                "the private key has OpenSSL's legacy encryption (DEK-Info); {CONVERT}"
            ));
        }
        // Remove literal `\n` and `\r` escapes, which stand for line breaks when PEM text is
        // written as a one-line setting.
        let body = Secret::new(body.replace("\\n", "").replace("\\r", ""));
        let digits = body
            .expose()
            .bytes()
            .filter(|byte| !byte.is_ascii_whitespace() && *byte != b'\\');
        let digits = Secret::new(digits.collect::<Vec<u8>>());
        let decoded = BASE64_STANDARD.decode(digits.expose());
        decoded.map_err(|_| format!("a {} block is not valid base64", self.label))
    }
}

/// Keeps only non-zero ASCII bytes. PEM text is all ASCII, so this removes byte order marks and also
/// converts UTF-16 to plain text.
fn ascii(bytes: &[u8]) -> Secret {
    let ascii = bytes.iter().filter(|byte| (1..0x80).contains(*byte));
    Secret::new(ascii.copied().map(char::from).collect())
}

fn blocks(text: &Secret) -> Result<Vec<Block>, String> {
    let block = |text: &str| {
        let (label, rest) = text.split_once("-----")?;
        let is_label = label
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b" #.".contains(&byte));
        let (body, _) = rest
            .split_once("-----END ")
            .filter(|_| is_label && label.len() < 40)?;
        Some(Block {
            label: label.to_owned(),
            body: body.into(),
        })
    };
    let blocks: Option<Vec<Block>> = text
        .expose()
        .split("-----BEGIN ")
        .skip(1)
        .map(block)
        .collect();
    blocks.ok_or_else(|| "a PEM block has no END line; the text may be truncated".to_owned())
}

/// Returns the revocation lists. The remains of a damaged list are an error, because skipping them
/// would admit the certificates that it revokes.
pub(super) fn crls(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    const OBJECT_IDENTIFIER_TAG: char = '\x06';
    let text = ascii(bytes);
    let mut blocks = blocks(&text)?;
    blocks.retain(|block| block.label == "X509 CRL");
    if text.expose().matches("-END X509 CRL").count() > blocks.len()
        || text.expose().contains(OBJECT_IDENTIFIER_TAG)
    {
        return Err("the start of a list is damaged".to_owned());
    }
    blocks.iter().map(Block::decode).collect()
}

pub(super) fn parse(bytes: &[u8], key_password: Option<&str>) -> Result<Contents, String> {
    let blocks = blocks(&ascii(bytes))?;
    if blocks.is_empty() {
        return Err("it is not PEM, PKCS12 or JKS".to_owned());
    }
    let mut contents = Contents::default();
    for block in blocks {
        let der = block.decode();
        let key = match block.label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                contents.certificates.push(der?.into());
                continue;
            }
            "TRUSTED CERTIFICATE" => {
                if let Some(certificate) = der.ok().and_then(|der| trusted_for_tls(&der)) {
                    contents.certificates.push(certificate.into());
                }
                continue;
            }
            "PRIVATE KEY" => der.map(|der| PrivateKeyDer::Pkcs8(der.into())),
            "RSA PRIVATE KEY" => der.map(|der| PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => der.map(|der| PrivateKeyDer::Sec1(der.into())),
            "ENCRYPTED PRIVATE KEY" => der.and_then(|der| decrypt(&der, key_password)),
            _ => continue,
        };
        contents.keys.push(key);
    }
    Ok(contents)
}

/// Removes the trust settings that `openssl x509 -trustout` appends to a certificate. Returns
/// `None` if they reject a use or allow only others than TLS, since bundles in this format also
/// list distrusted authorities.
fn trusted_for_tls(der: &[u8]) -> Option<Vec<u8>> {
    let certificate = SliceReader::new(der).ok()?.tlv_bytes().ok()?;
    let settings = match &der[certificate.len()..] {
        [] => Vec::new(),
        rest => Vec::<AnyRef<'_>>::from_der(rest).ok()?,
    };
    // The allowed uses are a sequence, and the rejected ones have a context-specific tag.
    let is_trusted = settings.into_iter().all(|field| match field.tag() {
        Tag::Sequence => field
            .decode_as::<Vec<Oid>>()
            .is_ok_and(|uses| uses.iter().any(|id| TLS_USES.contains(id))),
        tag => !tag.is_context_specific(),
    });
    is_trusted.then(|| certificate.to_vec())
}

fn decrypt(der: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    let password = password.ok_or("the private key is encrypted; set ssl.key.password")?;
    let fill = |mut buffer: &mut [u8]| Ok(buffer.write(password.as_bytes()).unwrap_or(0));
    let key = with_legacy_ciphers(|| PKey::private_key_from_pkcs8_callback(der, fill))
        .and_then(|key| key.private_key_to_pkcs8())
        .map_err(|_| WRONG_KEY_PASSWORD)?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}
