//! Makes certificates and revocation lists, including those that rcgen refuses to make.

use std::sync::atomic::{AtomicU32, Ordering};

use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::sign::Signer;
use openssl::x509::{X509, X509Crl, X509Extension, X509Name};
use x509_cert::der::{Encode, Length};

pub const CA: &str = "basicConstraints=critical,CA:TRUE";
pub const LEAF: &str = "basicConstraints=CA:FALSE";

pub struct Request {
    name: String,
    extensions: String,
    key: PKey<Private>,
    digest: MessageDigest,
    years: [u32; 2],
}

pub struct Issued {
    pub x509: X509,
    pub key: PKey<Private>,
}

/// `extensions` are in OpenSSL's notation, separated by spaces. Without any, the version is 1.
pub fn request(name: &str, extensions: &str) -> Request {
    Request {
        name: name.to_owned(),
        extensions: extensions.to_owned(),
        key: PKey::ec_gen("P-256").unwrap(),
        digest: MessageDigest::sha256(),
        years: [2000, 2200],
    }
}

impl Request {
    pub fn key(self, key: PKey<Private>) -> Self {
        Self { key, ..self }
    }

    pub fn digest(self, digest: MessageDigest) -> Self {
        Self { digest, ..self }
    }

    pub fn years(self, years: [u32; 2]) -> Self {
        Self { years, ..self }
    }

    pub fn by(self, issuer: &Issued) -> Issued {
        self.sign(Some(issuer))
    }

    pub fn self_signed(self) -> Issued {
        self.sign(None)
    }

    fn sign(self, issuer: Option<&Issued>) -> Issued {
        static SERIAL: AtomicU32 = AtomicU32::new(0x100);
        let serial = BigNum::from_u32(SERIAL.fetch_add(1, Ordering::Relaxed)).unwrap();
        let mut name = X509Name::builder().unwrap();
        name.append_entry_by_text("CN", &self.name).unwrap();
        let (name, mut builder) = (name.build(), X509::builder().unwrap());
        let [start, end] = self
            .years
            .map(|year| Asn1Time::from_str_x509(&format!("{year}0101000000Z")).unwrap());
        let parent = issuer.map(|issuer| &*issuer.x509);
        builder
            .set_serial_number(&serial.to_asn1_integer().unwrap())
            .unwrap();
        builder.set_subject_name(&name).unwrap();
        builder
            .set_issuer_name(parent.map_or(&name, |parent| parent.subject_name()))
            .unwrap();
        builder.set_not_before(&start).unwrap();
        builder.set_not_after(&end).unwrap();
        builder.set_pubkey(&self.key).unwrap();
        for extension in self.extensions.split_whitespace() {
            let (name, value) = extension.split_once('=').unwrap();
            let context = builder.x509v3_context(parent, None);
            #[allow(deprecated, reason = "the typed builders lack most extensions")]
            let extension = X509Extension::new(None, Some(&context), name, value).unwrap();
            builder.append_extension(extension).unwrap();
            builder.set_version(2).unwrap();
        }
        let signer = issuer.map_or(&self.key, |issuer| &issuer.key);
        builder.sign(signer, self.digest).unwrap();
        Issued {
            x509: builder.build(),
            key: self.key,
        }
    }
}

impl Issued {
    pub fn pem(&self) -> String {
        String::from_utf8(self.x509.to_pem().unwrap()).unwrap()
    }

    pub fn key_pem(&self) -> String {
        String::from_utf8(self.key.private_key_to_pem_pkcs8().unwrap()).unwrap()
    }

    /// Returns an expired version 1 list, in DER.
    pub fn revoke(&self, revoked: &[&Self]) -> Vec<u8> {
        const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
        const TIME: &[u8] = b"\x17\x0d010101000000Z";
        let entry = |revoked: &&Self| {
            let serial = revoked.x509.serial_number().to_bn().unwrap().to_vec();
            tagged(0x30, &[&tagged(0x02, &[&serial]), TIME])
        };
        let entries = tagged(0x30, &[&revoked.iter().flat_map(entry).collect::<Vec<_>>()]);
        let name = self.x509.subject_name().to_der().unwrap();
        let body = tagged(0x30, &[ECDSA_WITH_SHA256, &name, TIME, TIME, &entries]);
        let mut signer = Signer::new(MessageDigest::sha256(), &self.key).unwrap();
        let signature = tagged(0x03, &[&[0], &signer.sign_oneshot_to_vec(&body).unwrap()]);
        tagged(0x30, &[&body, ECDSA_WITH_SHA256, &signature])
    }
}

pub fn list_pem(der: &[u8]) -> Vec<u8> {
    X509Crl::from_der(der).unwrap().to_pem().unwrap()
}

fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let value = parts.concat();
    let length = Length::try_from(value.len()).unwrap().to_der().unwrap();
    [vec![tag], length, value].concat()
}
