//! An X.509 certificate, and Java's rules for what a single certificate may be used for.

use std::cmp::Ordering;
use std::net::IpAddr;
use std::time::Duration;

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::nid::Nid;
use openssl::x509::{X509, X509ExtendedKeyUsage, X509KeyUsage, X509NameRef};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::der::asn1::BitStringRef;
use x509_cert::der::{AnyRef, Decode, Tag, Tagged};

use super::{fields, host_name, subject};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Server,
    Client,
}

#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) x509: X509,
    start: Duration,
    expiry: Duration,
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        // OpenSSL also accepts BER and trailing bytes, in which `fields` would find no extension.
        fields::subject(der)?;
        let x509 = X509::from_der(der).ok()?;
        Some(Self {
            der: der.to_vec().into(),
            start: since_epoch(x509.not_before())?,
            expiry: since_epoch(x509.not_after())?,
            x509,
        })
    }

    /// Returns the start of the validity period, as time since the Unix epoch.
    pub(super) fn start(&self) -> Duration {
        self.start
    }

    /// Returns the end of the validity period, as time since the Unix epoch.
    pub(super) fn expiry(&self) -> Duration {
        self.expiry
    }

    pub(super) fn is_valid_at(&self, time: UnixTime) -> bool {
        (self.start..self.expiry).contains(&Duration::from_secs(time.as_secs()))
    }

    /// Whether `other` signed this certificate, regardless of whether it is an authority.
    pub(super) fn is_issued_by(&self, other: &Self) -> bool {
        is_same_name(self.x509.issuer_name(), other.x509.subject_name())
            && other
                .x509
                .public_key()
                .and_then(|key| self.x509.verify(&key))
                .unwrap_or(false)
    }

    /// Whether this certificate may issue others when it is in the trust store.
    pub(super) fn is_authority(&self) -> bool {
        const VERSION_3: i32 = 2;
        // Earlier versions have no extensions, so a root can be recognized only by its signature.
        if self.x509.version() < VERSION_3 {
            return self.is_issued_by(self);
        }
        let is_ca = fields::extension(&self.der, fields::BASIC_CONSTRAINTS)
            .and_then(|value| Vec::<AnyRef<'_>>::from_der(value).ok()?.first().copied())
            .is_some_and(|flag| flag.tag() == Tag::Boolean && flag.value() != [0]);
        is_ca && self.allows(X509KeyUsage::KEY_CERT_SIGN)
    }

    fn allows(&self, usage: X509KeyUsage) -> bool {
        self.x509
            .key_usage()
            .is_none_or(|usages| usages.contains(usage))
    }

    pub(super) fn subject(&self) -> String {
        subject::format(&self.der).unwrap_or_else(|| format!("{:?}", self.x509.subject_name()))
    }

    /// Returns the DNS names and IP addresses among the subject alternative names or, if there are
    /// none, the common name.
    pub(super) fn names(&self) -> Vec<String> {
        let mut names = self.dns_names();
        names.extend(self.addresses().map(|address| address.to_string()));
        if names.is_empty() {
            names.extend(self.common_name());
        }
        names
    }

    pub(super) fn dns_names(&self) -> Vec<String> {
        let names = self.x509.subject_alt_names().into_iter().flatten();
        names
            .filter_map(|name| name.dnsname().map(str::to_owned))
            .collect()
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let names = self.x509.subject_alt_names().into_iter().flatten();
        names.filter_map(|name| {
            let bytes = name.ipaddress()?;
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            v4.or(v6).ok()
        })
    }

    /// Returns the most specific common name, unless it is an IP address: those never match.
    fn common_name(&self) -> Option<String> {
        let entry = self
            .x509
            .subject_name()
            .entries_by_nid(Nid::COMMONNAME)
            .last()?;
        let name = entry.data().to_string().ok()?;
        name.parse::<IpAddr>().is_err().then_some(name)
    }

    /// Whether this certificate names `host`. The common name counts only if there is no DNS name.
    pub(super) fn is_valid_for(&self, host: &str) -> bool {
        if let Ok(host) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return self
                .addresses()
                .any(|address| address.to_canonical() == host.to_canonical());
        }
        let mut patterns = self.dns_names();
        if patterns.is_empty() {
            patterns.extend(self.common_name());
        }
        patterns
            .iter()
            .any(|pattern| host_name::matches(pattern, host))
    }

    /// Returns the reason, if any, why this certificate's extensions forbid its use by `role`.
    pub(super) fn usage_problem(&self, role: Side) -> Option<String> {
        use X509ExtendedKeyUsage as Usage;
        let (name, sufficient, netscape_bit) = match role {
            Side::Client => ("client", Usage::SSL_CLIENT, 0),
            Side::Server => ("server", Usage::SSL_SERVER | Usage::SGC, 1),
        };
        if !self.allows(X509KeyUsage::DIGITAL_SIGNATURE) {
            return Some(
                "does not allow signatures; reissue it with keyUsage=digitalSignature".to_owned(),
            );
        }
        if let Some(usages) = self.x509.extended_key_usage()
            && !usages.intersects(sufficient | Usage::ANYEKU)
        {
            return Some(format!(
                "does not allow {name}Auth; reissue it with extendedKeyUsage=serverAuth,clientAuth"
            ));
        }
        let types = BitStringRef::from_der(fields::extension(&self.der, fields::NETSCAPE_TYPE)?);
        let is_allowed = types.is_ok_and(|types| types.bits().nth(netscape_bit) == Some(true));
        (!is_allowed)
            .then(|| format!("is not of the Netscape type {name}; reissue it without nsCertType"))
    }

    /// Returns the reason, if any, why other brokers or controllers would reject this certificate.
    /// It must be valid for both server and client authentication, because nodes connect to each
    /// other in both directions.
    pub(super) fn node_problem(&self, needs_names: bool) -> Option<String> {
        let roles = [Side::Server, Side::Client];
        if let Some(problem) = roles.into_iter().find_map(|role| self.usage_problem(role)) {
            return Some(problem);
        }
        (needs_names && self.names().is_empty()).then(|| {
            "has no subject alternative names; reissue it with subjectAltName=DNS:HOST, or set \
             ssl.endpoint.identification.algorithm to an empty value"
                .to_owned()
        })
    }
}

/// Compares names regardless of case, spacing and string encoding.
pub(super) fn is_same_name(one: &X509NameRef, other: &X509NameRef) -> bool {
    one.try_cmp(other).is_ok_and(Ordering::is_eq)
}

/// Returns `None` for a malformed time, and zero for a time before the Unix epoch.
pub(super) fn since_epoch(time: &Asn1TimeRef) -> Option<Duration> {
    let elapsed = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    let seconds = i64::from(elapsed.days) * 86_400 + i64::from(elapsed.secs);
    Some(Duration::from_secs(seconds.try_into().unwrap_or(0)))
}
