//! Has OpenSSL build and validate the path from a certificate to one trusted authority.

use std::iter::once;

use openssl::asn1::{Asn1Object, Asn1OctetString, Asn1Time};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::stack::Stack;
use openssl::x509::extension::BasicConstraints;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509Extension, X509Ref, X509StoreContext, X509VerifyResult};
use openssl_sys as codes;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use super::certificate::{Certificate, is_same_name};
use super::error::rejection;
use super::fields;

/// This strength excludes MD5, SHA-1 and RSA below 2048 bits.
pub(super) const MIN_SECURITY_BITS: u32 = 112;

/// OpenSSL's level for `MIN_SECURITY_BITS`.
const SECURITY_LEVEL: i32 = 2;

/// The certificates from the leaf up to, but without, the authority.
type Path<'a> = Vec<&'a Certificate>;

/// A trusted authority in the form in which OpenSSL is given it.
#[derive(Debug)]
pub(super) struct Anchor {
    certificate: X509,
    has_name_constraints: bool,
}

impl Anchor {
    /// For Java, as in RFC 5280, a trust anchor is a name and a key, whereas OpenSSL also enforces
    /// its dates and extensions. OpenSSL therefore gets a copy that never expires and, of all
    /// restrictions, keeps only the name constraints.
    pub(super) fn new(authority: &Certificate) -> Result<Self, ErrorStack> {
        let (original, mut copy) = (&authority.x509, X509::builder()?);
        copy.set_version(2)?;
        copy.set_serial_number(original.serial_number())?;
        copy.set_issuer_name(original.issuer_name())?;
        copy.set_subject_name(original.subject_name())?;
        copy.set_pubkey(&*original.public_key()?)?;
        copy.set_not_before(&*Asn1Time::from_unix(0)?)?;
        copy.set_not_after(&*Asn1Time::from_str("99991231235959Z")?)?;
        copy.append_extension(BasicConstraints::new().ca().build()?)?;
        for id in [fields::SUBJECT_KEY_ID, fields::NAME_CONSTRAINTS] {
            if let Some(value) = fields::extension(&authority.der, id) {
                let id = Asn1Object::from_str(&id.to_string())?;
                let value = Asn1OctetString::new_from_bytes(value)?;
                copy.append_extension(X509Extension::new_from_der(&id, false, &value)?)?;
            }
        }
        // An anchor must have a signature, but it is never verified.
        copy.sign(&*PKey::ec_gen("P-256")?, MessageDigest::sha256())?;
        let constraints = fields::extension(&authority.der, fields::NAME_CONSTRAINTS);
        Ok(Self {
            certificate: copy.build(),
            has_name_constraints: constraints.is_some(),
        })
    }

    /// Validates `leaf`, with the help of the other certificates that the peer `sent`.
    pub(super) fn validate<'a>(
        &self,
        leaf: &'a Certificate,
        sent: &'a [Certificate],
        now: UnixTime,
    ) -> Result<Path<'a>, CertificateError> {
        self.run(leaf, sent, now)
            .map_err(|error| rejection(format!("cannot be verified: {error}")))?
    }

    /// Whether this authority signed `leaf` and both have the same subject, such as `CN=localhost`.
    /// Java accepts that. Without key identifiers OpenSSL takes the leaf for self-signed and looks
    /// for no issuer, so the signature is verified here and the leaf is then validated alone.
    fn has_issued_with_own_name(&self, leaf: &Certificate) -> Result<bool, ErrorStack> {
        const DIGESTS: [Nid; 3] = [Nid::SHA256, Nid::SHA384, Nid::SHA512];
        let (name, key) = (
            self.certificate.subject_name(),
            self.certificate.public_key()?,
        );
        let algorithm = leaf.x509.signature_algorithm().object().nid();
        Ok(is_same_name(leaf.x509.subject_name(), name)
            && is_same_name(leaf.x509.issuer_name(), name)
            && !self.has_name_constraints
            && key.security_bits() >= MIN_SECURITY_BITS
            && algorithm
                .signature_algorithms()
                .is_some_and(|parts| DIGESTS.contains(&parts.digest))
            && leaf.x509.verify(&key).unwrap_or(false))
    }

    fn run<'a>(
        &self,
        leaf: &'a Certificate,
        sent: &'a [Certificate],
        now: UnixTime,
    ) -> Result<Result<Path<'a>, CertificateError>, ErrorStack> {
        let mut parameters = X509VerifyParam::new()?;
        parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::TRUSTED_FIRST)?;
        parameters.set_auth_level(SECURITY_LEVEL);
        parameters.set_time(now.as_secs() as _);
        // Where the common name counts as a host name, name constraints must apply to it.
        if leaf.dns_names().is_empty() {
            parameters.set_hostflags(X509CheckFlags::ALWAYS_CHECK_SUBJECT);
        }
        // The bindings cannot name acceptable policies, so where an issuer requires a policy,
        // OpenSSL refuses every leaf. That is right only for a leaf that has none.
        if fields::extension(&leaf.der, fields::POLICIES).is_none() {
            parameters.set_flags(X509VerifyFlags::POLICY_CHECK)?;
        }
        let mut store = X509StoreBuilder::new()?;
        store.set_param(&parameters)?;
        store.add_cert(match self.has_issued_with_own_name(leaf)? {
            true => leaf.x509.clone(),
            false => self.certificate.clone(),
        })?;
        let mut untrusted = Stack::new()?;
        for certificate in sent {
            untrusted.push(certificate.x509.clone())?;
        }
        let find = |x509: &X509Ref| once(leaf).chain(sent).find(|known| known.x509 == *x509);
        X509StoreContext::new()?.init(&store.build(), &leaf.x509, &untrusted, |context| {
            if context.verify_cert()? {
                return Ok(Ok(context
                    .chain()
                    .into_iter()
                    .flatten()
                    .filter_map(find)
                    .collect()));
            }
            // Empty this thread's error queue, so that a later call does not report this failure.
            drop(ErrorStack::get());
            let culprit = context.current_cert().and_then(find);
            Ok(Err(translate(context.error(), culprit, now)))
        })
    }
}

/// `culprit` is the certificate that failed, or `None` for the anchor.
fn translate(
    error: X509VerifyResult,
    culprit: Option<&Certificate>,
    time: UnixTime,
) -> CertificateError {
    let cure = match (error.as_raw(), culprit) {
        (codes::X509_V_ERR_CERT_HAS_EXPIRED, Some(culprit)) => {
            let not_after = UnixTime::since_unix_epoch(culprit.expiry());
            return CertificateError::ExpiredContext { time, not_after };
        }
        (codes::X509_V_ERR_CERT_NOT_YET_VALID, Some(culprit)) => {
            let not_before = UnixTime::since_unix_epoch(culprit.start());
            return CertificateError::NotValidYetContext { time, not_before };
        }
        (
            codes::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
            | codes::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
            | codes::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
            | codes::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN,
            _,
        ) => return CertificateError::UnknownIssuer,
        (codes::X509_V_ERR_CERT_SIGNATURE_FAILURE, _) => return CertificateError::BadSignature,
        (codes::X509_V_ERR_INVALID_CA, _) => "; an issuer needs CA:TRUE and keyCertSign",
        (codes::X509_V_ERR_CA_MD_TOO_WEAK, _) => "; reissue it with SHA-256",
        (codes::X509_V_ERR_EE_KEY_TOO_SMALL | codes::X509_V_ERR_CA_KEY_TOO_SMALL, _) => {
            "; an RSA key needs at least 2048 bits"
        }
        _ => "",
    };
    let name = culprit.map_or_else(|| "the trusted authority".to_owned(), Certificate::subject);
    rejection(format!("is invalid: {error}, at {name:?}{cure}"))
}
