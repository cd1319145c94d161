//! Certificate revocation lists.
//!
//! Invariant: a certificate is revoked if any list names its issuer and serial number. OpenSSL's own
//! check would consult one list per issuer, and fail on an expired or missing list.

use std::time::Duration;

use openssl::x509::{CrlStatus, X509Crl, X509NameRef};
use x509_cert::der::Decode;
use x509_cert::ext::pkix::AuthorityKeyIdentifier;

use super::certificate::{Certificate, is_same_name, since_epoch};
use super::error::TlsError;
use super::files::File;
use super::{fields, formats};

#[derive(Default)]
pub(super) struct Revocations(Vec<List>);

struct List {
    crl: X509Crl,
    /// The identifier of the key that signed the list, if the list states it.
    key_id: Option<Vec<u8>>,
    /// False if the issuer is not in the trust store, so that only a peer can supply its key.
    is_verified: bool,
}

impl Revocations {
    /// Parses and verifies the lists. `trusted` returns the trusted certificates with a subject.
    pub(super) fn load<'a>(
        file: &File,
        trusted: impl Fn(&X509NameRef) -> Vec<&'a Certificate>,
    ) -> Result<Self, TlsError> {
        let invalid = |why: String| TlsError::new(&file.name, why);
        let mut lists = Vec::new();
        for (number, der) in (1..).zip(formats::parse_crls(file.bytes.expose()).map_err(invalid)?) {
            let crl = X509Crl::from_der(&der)
                .map_err(|_| invalid(format!("list {number} is malformed")))?;
            let (name, issuers) = (crl.issuer_name(), trusted(crl.issuer_name()));
            let is_verified = issuers.iter().any(|issuer| is_signed_by(&crl, issuer));
            if issuers.is_empty() {
                tracing::warn!(
                    "{}: the issuer of list {number}, {name:?}, is not in the trust store, so the \
                     list is verified only when a peer sends that issuer",
                    file.name
                );
            } else if !is_verified {
                return Err(invalid(format!(
                    "list {number} was not signed by the trusted authority {}; replace the list, \
                     or add the certificate that signed it to the trust store",
                    issuers[0].subject()
                )));
            }
            // The first lookup sorts the list, which should not delay a handshake.
            if let Some(entry) = crl.get_revoked().and_then(|entries| entries.get(0)) {
                crl.get_by_serial(entry.serial_number());
            }
            let key_id = fields::extension(&der, fields::AUTHORITY_KEY_ID)
                .and_then(|value| AuthorityKeyIdentifier::from_der(value).ok()?.key_identifier)
                .map(|id| id.as_bytes().to_vec());
            lists.push(List {
                crl,
                key_id,
                is_verified,
            });
        }
        Ok(Self(lists))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The list's key does not matter: an authority that has changed its key still revokes what it
    /// issued with the previous one.
    pub(super) fn contains(&self, certificate: &Certificate) -> bool {
        let mut statuses = self
            .0
            .iter()
            .map(|list| list.crl.get_by_cert(&certificate.x509));
        statuses.any(|status| matches!(status, CrlStatus::Revoked(_)))
    }

    /// Whether a list claims to be signed by `issuer`, but is not.
    pub(super) fn has_invalid_list(&self, issuer: &Certificate) -> bool {
        self.issued_by(issuer.x509.subject_name()).any(|list| {
            let ids = list.key_id.as_deref().zip(issuer.x509.subject_key_id());
            !list.is_verified
                && ids.is_none_or(|(stated, actual)| stated == actual.as_slice())
                && !is_signed_by(&list.crl, issuer)
        })
    }

    /// Returns the earliest time at which an issuer's newest list expires.
    pub(super) fn expiry(&self) -> Option<Duration> {
        let dates = |List { crl, .. }: &List| {
            (
                since_epoch(crl.last_update()),
                crl.next_update().and_then(since_epoch),
            )
        };
        let newest = |list: &List| self.issued_by(list.crl.issuer_name()).map(dates).max();
        self.0.iter().filter_map(|list| newest(list)?.1).min()
    }

    fn issued_by(&self, name: &X509NameRef) -> impl Iterator<Item = &List> {
        self.0
            .iter()
            .filter(move |list| is_same_name(list.crl.issuer_name(), name))
    }
}

fn is_signed_by(crl: &X509Crl, issuer: &Certificate) -> bool {
    let key = issuer.x509.public_key();
    key.and_then(|key| crl.verify(&key)).unwrap_or(false)
}
