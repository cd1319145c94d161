//! Finds single fields in a DER certificate or revocation list. The OpenSSL bindings have no
//! accessor for these extensions, and OpenSSL 3.0 takes longer to parse a certificate than to verify
//! a signature.

use x509_cert::der::oid::ObjectIdentifier as Oid;
use x509_cert::der::{AnyRef, Decode, Encode, Tagged};

pub(super) const SUBJECT_KEY_ID: Oid = Oid::new_unwrap("2.5.29.14");
pub(super) const BASIC_CONSTRAINTS: Oid = Oid::new_unwrap("2.5.29.19");
pub(super) const NAME_CONSTRAINTS: Oid = Oid::new_unwrap("2.5.29.30");
pub(super) const POLICIES: Oid = Oid::new_unwrap("2.5.29.32");
pub(super) const AUTHORITY_KEY_ID: Oid = Oid::new_unwrap("2.5.29.35");
pub(super) const NETSCAPE_TYPE: Oid = Oid::new_unwrap("2.16.840.1.113730.1.1");

/// Returns the encoded subject of a certificate.
pub(super) fn subject(der: &[u8]) -> Option<Vec<u8>> {
    // It follows the optional version, the serial number, the algorithm, the issuer and the dates.
    let fields = signed_fields(der)?;
    let has_version = fields.first()?.tag().is_context_specific();
    fields.get(usize::from(has_version) + 4)?.to_der().ok()
}

/// Returns the encoded value of an extension.
pub(super) fn extension(der: &[u8], id: Oid) -> Option<&[u8]> {
    let last = signed_fields(der)?.pop_if(|last| last.tag().is_context_specific())?;
    let extensions = Vec::<Vec<AnyRef<'_>>>::from_der(last.value()).ok()?;
    extensions.iter().find_map(|parts| match parts[..] {
        [name, .., value] if name.value() == id.as_bytes() => Some(value.value()),
        _ => None,
    })
}

fn signed_fields(der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let parts = Vec::<AnyRef<'_>>::from_der(der).ok()?;
    parts.first()?.decode_as().ok()
}
