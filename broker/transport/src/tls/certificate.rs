//! Reads the fields of an X.509 certificate. Rustls verifies certificates; this does not.

use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{self, Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};
use x509_cert::{TbsCertificate, Version};

use super::error::{IS_AUTHORITY, VERSION_1};

const KEY_USAGES: [(&str, ObjectIdentifier); 2] = [
    (
        "serverAuth",
        ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1"),
    ),
    (
        "clientAuth",
        ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2"),
    ),
];

#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    fields: TbsCertificate,
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Result<Self, der::Error> {
        let fields = x509_cert::Certificate::from_der(der)?
            .tbs_certificate()
            .clone();
        let der = der.to_vec().into();
        Ok(Self { der, fields })
    }

    /// Returns the end of the validity period, as time since the Unix epoch.
    pub(super) fn expiry(&self) -> Duration {
        self.fields.validity().not_after.to_unix_duration()
    }

    pub(super) fn has_public_key(&self, key: &[u8]) -> bool {
        self.fields
            .subject_public_key_info()
            .to_der()
            .is_ok_and(|own| own == key)
    }

    /// Whether this certificate names `other` as its issuer. The signature is not checked.
    pub(super) fn is_issued_by(&self, other: &Self) -> bool {
        self.fields.issuer() == other.fields.subject()
    }

    /// Returns the subject as Java's `X500Principal.getName` does. ACLs and mapping rules written
    /// for Kafka depend on that exact form.
    pub(super) fn subject(&self) -> String {
        let mut parts = Vec::new();
        for part in self.fields.subject().iter_rdn() {
            parts.push(part.iter().map(attribute).collect::<Vec<_>>().join("+"));
        }
        parts.reverse();
        parts.join(",")
    }

    /// Returns the DNS names and IP addresses among the subject alternative names.
    pub(super) fn names(&self) -> Vec<String> {
        let Ok(Some((_, SubjectAltName(names)))) = self.fields.get_extension() else {
            return Vec::new();
        };
        let text = |name: &GeneralName| match name {
            GeneralName::DnsName(name) => Some(name.to_string()),
            GeneralName::IpAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
                let v6 = <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from);
                v4.or(v6).ok().map(|address| address.to_string())
            }
            _ => None,
        };
        names.iter().filter_map(text).collect()
    }

    /// Returns the reason, if any, why other brokers or controllers would reject this certificate.
    /// It must be valid for both server and client authentication, because nodes connect to each
    /// other in both directions.
    pub(super) fn node_problem(&self, needs_names: bool) -> Option<String> {
        if self.fields.version() != Version::V3 {
            return Some(VERSION_1.to_owned());
        }
        if let Ok(Some((_, BasicConstraints { ca: true, .. }))) = self.fields.get_extension() {
            return Some(IS_AUTHORITY.to_owned());
        }
        if let Ok(Some((_, ExtendedKeyUsage(usages)))) = self.fields.get_extension()
            && let Some((name, _)) = KEY_USAGES.iter().find(|(_, oid)| !usages.contains(oid))
        {
            return Some(format!(
                "does not allow {name}; reissue it with extendedKeyUsage=serverAuth,clientAuth"
            ));
        }
        (needs_names && self.names().is_empty()).then(|| {
            "has no subject alternative names; reissue it with subjectAltName=DNS:HOST, or set \
             ssl.endpoint.identification.algorithm to an empty value"
                .to_owned()
        })
    }
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let oid = attribute.oid.to_string();
    let keyword = match oid.as_str() {
        "2.5.4.3" => Some("CN"),
        "2.5.4.6" => Some("C"),
        "2.5.4.7" => Some("L"),
        "2.5.4.8" => Some("ST"),
        "2.5.4.9" => Some("STREET"),
        "2.5.4.10" => Some("O"),
        "2.5.4.11" => Some("OU"),
        "0.9.2342.19200300.100.1.1" => Some("UID"),
        "0.9.2342.19200300.100.1.25" => Some("DC"),
        _ => None,
    };
    let bytes = attribute.value.value();
    let text = match attribute.value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => {
            str::from_utf8(bytes).ok().map(str::to_owned)
        }
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => match bytes.as_chunks() {
            (pairs, []) => char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes))
                .map(Result::ok)
                .collect(),
            _ => None,
        },
        _ => None,
    };
    if let (Some(keyword), Some(text)) = (keyword, text) {
        return format!("{keyword}={}", escape(&text));
    }
    let encoded = attribute.value.to_der().unwrap_or_default();
    let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{hex}", keyword.unwrap_or(&oid))
}

fn escape(text: &str) -> String {
    const BLANK: [char; 2] = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(BLANK).len()..text.trim_end_matches(BLANK).len();
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
