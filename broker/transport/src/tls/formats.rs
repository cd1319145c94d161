//! Extracts certificates and keys from PEM, DER, PKCS12 and JKS.
//!
//! Invariant: the content decides the format, because keytool writes PKCS12 to files named `.jks`.
//! Errors never include key material or passwords.

mod jks;
mod pem;
#[cfg(feature = "pkcs12")]
mod pkcs12;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::{Reader, SliceReader};

use super::fields;

/// The first byte of every DER structure used here.
const SEQUENCE: u8 = 0x30;

const WRONG_KEY_PASSWORD: &str = "the private key cannot be decrypted; check ssl.key.password";

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// The store's private keys, with an error message in place of each key that could not be read.
    /// The error is reported only if the key is needed, because a file used as a trust store needs
    /// no keys.
    pub(super) keys: Vec<Result<PrivateKeyDer<'static>, String>>,
}

pub(super) fn parse(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Contents, String> {
    let key_password = key_password.or(password);
    match bytes {
        [] => Err("it is empty".to_owned()),
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, password, key_password),
        [0xce, 0xce, 0xce, 0xce, ..] => Err("JCEKS is not supported; convert it with keytool \
            -importkeystore -deststoretype PKCS12"
            .to_owned()),
        [SEQUENCE, 0x80..=0x84, ..] if fields::subject(bytes).is_some() => Ok(Contents {
            certificates: vec![bytes.to_vec().into()],
            keys: Vec::new(),
        }),
        #[cfg(feature = "pkcs12")]
        [SEQUENCE, 0x80..=0x84, ..] => pkcs12::parse(bytes, password.or(key_password)),
        #[cfg(not(feature = "pkcs12"))]
        [SEQUENCE, 0x80..=0x84, ..] => {
            Err("this build cannot read PKCS12; enable the cargo feature \
            `pkcs12`, or convert the store with openssl pkcs12"
                .to_owned())
        }
        _ => pem::parse(bytes, key_password),
    }
}

/// Splits a file into DER revocation lists. The file may be any concatenation of DER and PEM.
pub(super) fn parse_crls(mut bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let mut lists = Vec::new();
    while !bytes.is_empty() {
        // These two bytes are not valid UTF-8, so they do not occur in the text around PEM blocks.
        let start = bytes
            .windows(2)
            .position(|pair| matches!(pair, [SEQUENCE, 0x81..=0x84]));
        let (text, rest) = bytes.split_at(start.unwrap_or(bytes.len()));
        lists.extend(pem::crls(text)?);
        if rest.is_empty() {
            break;
        }
        let list = SliceReader::new(rest)
            .and_then(|mut reader| reader.tlv_bytes())
            .map_err(|_| "a list is truncated")?;
        lists.push(list.to_vec());
        bytes = &rest[list.len()..];
    }
    if lists.is_empty() {
        return Err("it contains no revocation list".to_owned());
    }
    Ok(lists)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::tls::certificate::Certificate;

    const STORES: [&[u8]; 4] = [
        include_bytes!("../../tests/fixtures/keystore.jks"),
        include_bytes!("../../tests/fixtures/truststore.jks"),
        include_bytes!("../../tests/fixtures/bag-attributes.pem"),
        include_bytes!("../../tests/fixtures/subject-cert.pem"),
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn damaged_stores_neither_panic_nor_amplify(
            store in 0..STORES.len(),
            edits in prop::collection::vec((any::<Index>(), any::<u8>()), 0..4),
            cut in prop::option::weighted(0.2, any::<Index>()),
        ) {
            let mut bytes = STORES[store].to_vec();
            for (at, byte) in edits {
                *at.get_mut(&mut bytes) = byte;
            }
            bytes.truncate(cut.map_or(usize::MAX, |at| at.index(bytes.len())));
            // Pass no store password. That skips the checksum, so the corrupted bytes reach the
            // parser instead of being rejected early.
            let contents = parse(&bytes, None, Some("key-password")).unwrap_or_default();
            let size: usize = contents.certificates.iter().map(|der| der.len()).sum();
            prop_assert!(size <= bytes.len());
            for certificate in contents.certificates.iter().filter_map(|der| Certificate::parse(der)) {
                drop((certificate.subject(), certificate.node_problem(true)));
            }
            if store == 0 && bytes != STORES[0] {
                prop_assert!(parse(&bytes, Some("changeit"), None).is_err());
            }
        }
    }
}
