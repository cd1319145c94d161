//! Describes TLS failures by their cause and, where there is one, their fix.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::{AlertDescription, CertificateError, OtherError};
use x509_cert::der::DateTime;

/// Why TLS cannot be set up from the given options and files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);

impl TlsError {
    /// Creates an error about `subject`, which is a file or a setting.
    pub(super) fn new(subject: impl Display, why: impl Display) -> Self {
        Self(format!("{subject}: {why}"))
    }
}

/// Returns a rejection for which rustls has no variant. `problem` continues "the certificate".
pub(super) fn rejection(problem: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(TlsError(problem.into()))))
}

/// Describes the TLS failure that is `error` or one of its causes, if there is one.
pub fn explain(error: &(dyn Error + 'static)) -> Option<String> {
    find(error).map(describe)
}

/// Whether `error` is an alert with which the peer rejected this side's certificate.
pub(super) fn is_certificate_alert(error: &io::Error) -> bool {
    matches!(find(error), Some(rustls::Error::AlertReceived(alert)) if certificate_alert(*alert).is_some())
}

fn find<'a>(mut error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    loop {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        // `source` on an `io::Error` skips the error that it wraps, so use `get_ref` to reach that
        // error.
        error = match error.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref()?,
            None => error.source()?,
        };
    }
}

fn describe(error: &rustls::Error) -> String {
    const NOTHING_SHARED: &str =
        "compare ssl.enabled.protocols and ssl.cipher.suites on both sides";
    match error {
        rustls::Error::InvalidCertificate(error) => {
            format!("the peer's certificate {}", certificate_problem(error))
        }
        rustls::Error::NoCertificatesPresented => {
            "the peer sent no certificate, but this listener requires one".to_owned()
        }
        rustls::Error::AlertReceived(alert) => match certificate_alert(*alert) {
            Some(why) => format!("the peer {why}"),
            None => format!("the peer sent the TLS alert {alert:?}; {NOTHING_SHARED}"),
        },
        rustls::Error::PeerIncompatible(why) => {
            format!("the peer's TLS options are incompatible ({why:?}); {NOTHING_SHARED}")
        }
        rustls::Error::InvalidMessage(why) => {
            format!("the peer does not speak TLS ({why:?}); it may be a plaintext listener")
        }
        other => other.to_string(),
    }
}

fn certificate_alert(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::CertificateRequired => {
            "requires a client certificate; set ssl.keystore.location"
        }
        AlertDescription::UnknownCA => "does not trust the issuer of our certificate",
        AlertDescription::CertificateExpired => {
            "rejected our certificate as expired or not yet valid"
        }
        AlertDescription::CertificateRevoked => "rejected our certificate as revoked",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "rejected our certificate; its log has the reason",
        _ => return None,
    })
}

pub(super) fn certificate_problem(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => "has an unknown issuer; add its authority to the trust \
            store, or the missing intermediate certificate to the peer's key store"
            .to_owned(),
        CertificateError::BadSignature => {
            "was not signed by the trusted authority of its issuer's \
            name; the authority may have been recreated"
                .to_owned()
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!(
                "expired at {}",
                date(Duration::from_secs(not_after.as_secs()))
            )
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            let start = date(Duration::from_secs(not_before.as_secs()));
            format!("is not valid before {start}; check both clocks")
        }
        CertificateError::Revoked => "has been revoked".to_owned(),
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "is not valid for {}; its names are [{}]. Connect by one of those, \
             reissue it, or set ssl.endpoint.identification.algorithm to an empty value",
            expected.to_str(),
            presented.join(", ")
        ),
        CertificateError::BadEncoding => "is malformed".to_owned(),
        CertificateError::Other(OtherError(problem)) if problem.is::<TlsError>() => {
            problem.to_string()
        }
        other => format!("is invalid: {other}"),
    }
}

/// Formats a time since the Unix epoch as in RFC 3339.
pub(super) fn date(time: Duration) -> String {
    DateTime::from_unix_duration(time).map_or_else(|_| format!("{time:?}"), |date| date.to_string())
}
