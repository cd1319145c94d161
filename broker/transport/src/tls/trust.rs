//! Decides whether a peer's certificate chain is accepted, by the rules of Java's trust manager.
//!
//! Invariant: every certificate in the trust store is trusted itself, but only the authorities
//! among them are ever given to OpenSSL as issuers.

use std::collections::HashMap;
use std::fmt;
use std::iter::once;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use openssl::x509::{X509Name, X509NameRef};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};

use super::certificate::{Certificate, Side, is_same_name};
use super::error::{TlsError, rejection};
use super::fields;
use super::files::File;
use super::path::Anchor;
use super::revocation::Revocations;

/// How many of the issuers that a peer sends are considered. Java accepts chains of ten.
const MAX_ISSUERS: usize = 10;

/// How many accepted chains are remembered. One takes about 10 KiB.
const MAX_ACCEPTED: usize = 1024;

/// A trust store and its revocation lists. A reload replaces it, and so forgets what it accepted.
pub(super) struct Trust {
    entries: Vec<Entry>,
    revocations: Revocations,
    /// Chains by their leaf, so that a returning peer costs no parsing and no path validation.
    accepted: Mutex<HashMap<Vec<u8>, Accepted>>,
    /// The subject of a trusted certificate that has signed a peer's certificate, but is not a
    /// certificate authority. Only the first such subject is kept.
    pub(super) unusable_issuer: OnceLock<String>,
}

/// A certificate of the trust store. It is parsed on first use, because a store may hold hundreds.
struct Entry {
    der: CertificateDer<'static>,
    subject: X509Name,
    certificate: OnceLock<Option<Certificate>>,
    anchor: OnceLock<Option<Anchor>>,
}

struct Accepted {
    leaf: Certificate,
    sent: Vec<CertificateDer<'static>>,
    role: Side,
    /// The times at which every certificate of the path is valid.
    period: Range<Duration>,
}

impl Entry {
    fn new(der: CertificateDer<'static>) -> Option<Self> {
        Some(Self {
            subject: X509Name::from_der(&fields::subject(&der)?).ok()?,
            der,
            certificate: OnceLock::new(),
            anchor: OnceLock::new(),
        })
    }

    fn certificate(&self) -> Option<&Certificate> {
        self.certificate
            .get_or_init(|| Certificate::parse(&self.der))
            .as_ref()
    }

    fn anchor(&self) -> Option<&Anchor> {
        let authority = || self.certificate().filter(|own| own.is_authority());
        self.anchor
            .get_or_init(|| Anchor::new(authority()?).ok())
            .as_ref()
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").finish_non_exhaustive()
    }
}

impl Trust {
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        lists: Option<&File>,
    ) -> Result<Self, TlsError> {
        let mut trust = Self {
            entries: trusted.into_iter().filter_map(Entry::new).collect(),
            revocations: Revocations::default(),
            accepted: Mutex::default(),
            unusable_issuer: OnceLock::new(),
        };
        if let Some(file) = lists {
            trust.revocations = Revocations::load(file, |name| trust.named(name))?;
        }
        Ok(trust)
    }

    pub(super) fn crl_expiry(&self) -> Option<Duration> {
        self.revocations.expiry()
    }

    pub(super) fn has_authority(&self) -> bool {
        self.entries.iter().any(|entry| entry.anchor().is_some())
    }

    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        let subjects = self.entries.iter().map(|entry| fields::subject(&entry.der));
        subjects.flatten().map(Into::into).collect()
    }

    fn named(&self, name: &X509NameRef) -> Vec<&Certificate> {
        let entries = self
            .entries
            .iter()
            .filter(|entry| is_same_name(&entry.subject, name));
        entries.filter_map(Entry::certificate).collect()
    }

    /// Returns the trusted certificates that signed `certificate`.
    pub(super) fn issuers(&self, certificate: &Certificate) -> Vec<&Certificate> {
        let mut issuers = self.named(certificate.x509.issuer_name());
        issuers.retain(|issuer| certificate.is_issued_by(issuer));
        issuers
    }

    /// Parses a peer's certificate, unless `verify` has already done so.
    pub(super) fn parse(&self, der: &[u8]) -> Result<Certificate, CertificateError> {
        let known = self.accepted().get(der).map(|known| known.leaf.clone());
        known
            .or_else(|| Certificate::parse(der))
            .ok_or(CertificateError::BadEncoding)
    }

    /// Verifies the certificate of a peer in `role`, given the issuers that it `sent`.
    pub(super) fn verify(
        &self,
        der: &[u8],
        sent: &[CertificateDer<'_>],
        role: Side,
        now: UnixTime,
    ) -> Result<Certificate, CertificateError> {
        let sent = &sent[..sent.len().min(MAX_ISSUERS)];
        if let Some(known) = self.accepted().get(der)
            && (known.role, &known.sent[..]) == (role, sent)
            && known.period.contains(&Duration::from_secs(now.as_secs()))
        {
            return Ok(known.leaf.clone());
        }
        let leaf = self.parse(der)?;
        let issuers: Vec<_> = sent
            .iter()
            .filter_map(|der| match self.entry(der) {
                Some(entry) => entry.certificate().cloned(),
                None => Certificate::parse(der),
            })
            .collect();
        let mut period = Duration::ZERO..Duration::MAX;
        if self.entry(der).is_some() {
            // Java checks neither the dates nor the usages of a certificate that is trusted itself.
            self.check_revocation(&[], &leaf, &issuers)?;
        } else {
            for certificate in self.find_path(&leaf, &issuers, now)? {
                period.start = period.start.max(certificate.start());
                period.end = period.end.min(certificate.expiry());
            }
            if let Some(problem) = leaf.usage_problem(role) {
                return Err(rejection(problem));
            }
        }
        self.remember(Accepted {
            leaf: leaf.clone(),
            sent: sent.iter().map(|der| der.clone().into_owned()).collect(),
            role,
            period,
        });
        Ok(leaf)
    }

    fn entry(&self, der: &[u8]) -> Option<&Entry> {
        self.entries.iter().find(|entry| *entry.der == *der)
    }

    /// Tries each trusted certificate that the chain names as an issuer. Given all at once, OpenSSL
    /// would try only the first of several with one name, as there are while an authority is
    /// being replaced.
    fn find_path<'a>(
        &self,
        leaf: &'a Certificate,
        sent: &'a [Certificate],
        now: UnixTime,
    ) -> Result<Vec<&'a Certificate>, CertificateError> {
        let mut problem = None;
        let mut is_issuer_named = false;
        for entry in &self.entries {
            let mut children = once(leaf)
                .chain(sent)
                .filter(|child| is_same_name(child.x509.issuer_name(), &entry.subject))
                .peekable();
            let Some(trusted) = children.peek().and_then(|_| entry.certificate()) else {
                continue;
            };
            is_issuer_named = true;
            let path = match entry.anchor() {
                Some(anchor) => anchor.validate(leaf, sent, now),
                None => Err(rejection(format!(
                    "was issued by {}, which is in the trust store but is not an authority; an \
                     issuer needs CA:TRUE and keyCertSign",
                    trusted.subject()
                ))),
            };
            match path.and_then(|path| self.check_revocation(&path, trusted, sent).map(|()| path)) {
                Ok(path) => return Ok(path),
                // The error of an unrelated certificate with the issuer's name would mislead.
                Err(error) if children.any(|child| child.is_issued_by(trusted)) => {
                    // Do not report the certificate as an unusable issuer if a peer uses it as its
                    // own certificate. It was then trusted to identify that peer, not to issue
                    // certificates.
                    if entry.anchor().is_none() && !self.accepted().contains_key(&*entry.der) {
                        self.unusable_issuer.get_or_init(|| trusted.subject());
                    }
                    problem.get_or_insert(error);
                }
                Err(_) => {}
            }
        }
        Err(problem.unwrap_or(match is_issuer_named {
            true => CertificateError::BadSignature,
            false => CertificateError::UnknownIssuer,
        }))
    }

    /// Checks `path`, the `trusted` certificate at which it ends, and all known issuers above that.
    fn check_revocation(
        &self,
        path: &[&Certificate],
        trusted: &Certificate,
        sent: &[Certificate],
    ) -> Result<(), CertificateError> {
        let lists = &self.revocations;
        if lists.is_empty() {
            return Ok(());
        }
        let ancestors = std::iter::successors(Some(trusted), |child| {
            let issuers = self.issuers(child).into_iter();
            // An issuer may have been reissued with the same key. The peer's version counts only if
            // the trust store has none, because nothing has validated it.
            issuers
                .min_by_key(|issuer| lists.contains(issuer))
                .or_else(|| sent.iter().find(|issuer| child.is_issued_by(issuer)))
                .filter(|issuer| issuer.der != child.der)
        });
        let chain = path.iter().copied().chain(ancestors.take(MAX_ISSUERS));
        for (depth, certificate) in chain.enumerate() {
            if lists.contains(certificate) {
                return Err(CertificateError::Revoked);
            }
            if depth > 0 && lists.has_invalid_list(certificate) {
                return Err(rejection(format!(
                    "cannot be checked, because the revocation list of {:?} has an invalid \
                     signature; replace the list in ssl.crl.location",
                    certificate.subject()
                )));
            }
        }
        Ok(())
    }

    fn remember(&self, chain: Accepted) {
        let mut accepted = self.accepted();
        if accepted.len() >= MAX_ACCEPTED {
            // The map's order is random, so this evicts an arbitrary chain.
            accepted.extract_if(|_, _| true).next();
        }
        accepted.insert(chain.leaf.der.to_vec(), chain);
    }

    fn accepted(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Accepted>> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
