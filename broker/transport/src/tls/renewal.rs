//! Decides which changed TLS files may replace those in use.
//!
//! Invariant: a key store or trust store is refused only for a check that the one in use passes, so
//! an unusual arrangement that works can be renewed. A revocation list that loads always applies.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_security::{MappingRules, Principal, TlsOptions};

use super::certificate::Side;
use super::error::{TlsError, date};
use super::files::Files;
use super::identity::Identity;
use super::load::Loaded;

/// What peers expect of a certificate.
#[derive(Clone, Debug, Default)]
pub struct Purpose {
    /// Peers connect by one of these hosts.
    pub hosts: Vec<String>,
    /// Set if the peers are nodes, to the rules and principals by which they recognise one. Their
    /// trust stores are assumed to be like this node's. Nothing is assumed about those of clients.
    pub nodes: Option<(MappingRules, BTreeSet<Principal>)>,
}

/// The files that are replaced together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Key,
    Trust,
    Revocations,
}

impl Part {
    /// In the order in which they are held back.
    pub(super) const ALL: [Self; 3] = [Self::Key, Self::Trust, Self::Revocations];

    /// Returns options that name only this part's files.
    pub(super) fn of(self, options: &TlsOptions) -> TlsOptions {
        let mut only = TlsOptions::default();
        match self {
            Self::Key => only.key_store.clone_from(&options.key_store),
            Self::Trust => only.trust_store.clone_from(&options.trust_store),
            Self::Revocations => only.crl_file.clone_from(&options.crl_file),
        }
        only
    }

    pub(super) fn copy(self, from: &Files, to: &mut Files) {
        match self {
            Self::Key => to.key_store.clone_from(&from.key_store),
            Self::Trust => {
                to.trust_store.clone_from(&from.trust_store);
                to.is_trust_directory = from.is_trust_directory;
            }
            Self::Revocations => to.crl.clone_from(&from.crl),
        }
    }
}

/// Returns each way to take some of the changes in `wanted`, starting with all of them.
pub(super) fn candidates(in_use: &Files, wanted: &Files) -> Vec<Files> {
    let mut candidates = vec![wanted.clone()];
    for part in Part::ALL {
        for mut files in candidates.clone() {
            part.copy(in_use, &mut files);
            if !candidates.contains(&files) {
                candidates.push(files);
            }
        }
    }
    candidates.retain(|files| files != in_use);
    candidates
}

pub(super) struct Rules<'a> {
    pub purpose: &'a Purpose,
    pub side: Side,
    pub verify_host_name: bool,
    /// The time since the Unix epoch.
    pub now: Duration,
}

impl Rules<'_> {
    /// Checks that connections which work with the old files would work with the new ones.
    pub(super) fn check(
        &self,
        (old_files, old): (&Files, &Loaded),
        (new_files, new): (&Files, &Loaded),
    ) -> Result<(), TlsError> {
        let (Some(current), Some(renewed)) = (&old.identity, &new.identity) else {
            return Ok(());
        };
        let is_renewed = old_files.key_store != new_files.key_store;
        for problems in self
            .problems(current)
            .into_iter()
            .zip(self.problems(renewed))
        {
            if let (None, Some(problem)) = problems {
                let why = format!("the certificate {problem}");
                return Err(TlsError::new(&renewed.file_name, why));
            }
        }
        for role in [Side::Server, Side::Client] {
            if self.purpose.nodes.is_none() || old.accepts(current, role).is_err() {
                continue;
            }
            if is_renewed {
                new.accepts(renewed, role)?;
            }
            // Other nodes may still have certificates like the current one, even if this node's is
            // replaced at the same moment.
            if old_files.trust_store != new_files.trust_store {
                new.accepts(current, role).map_err(|why| {
                    let what = "the new trust store rejects the certificate in use; keep the old \
                                authority in it until every node has a new certificate";
                    TlsError::new(what, why)
                })?;
            }
        }
        Ok(())
    }

    /// Returns the result of each check that needs no trust store.
    fn problems(&self, identity: &Identity) -> [Option<String>; 6] {
        let (own, issuers) = (&identity.chain[0], &identity.chain[1..]);
        let (hosts, nodes) = (&self.purpose.hosts, self.purpose.nodes.as_ref());
        let is_misnamed = self.verify_host_name && !hosts.iter().any(|it| own.is_valid_for(it));
        // Peers use their own copy of the root.
        let mut intermediates = issuers.iter().filter(|it| !it.is_issued_by(it));
        let issuer = intermediates.find_map(|it| self.date_problem(it.start(), it.expiry()));
        [
            self.date_problem(own.start(), own.expiry()),
            issuer.map(|problem| format!("has an issuer that {problem}")),
            nodes.and_then(|_| own.node_problem(self.verify_host_name)),
            own.usage_problem(self.side),
            is_misnamed.then(|| {
                let (hosts, names) = (hosts.join(" or "), own.names().join(", "));
                format!("is not valid for {hosts}; its subject alternative names are [{names}]")
            }),
            nodes.and_then(|(rules, principals)| {
                let subject = own.subject();
                let is_node = rules
                    .apply(&subject)
                    .is_ok_and(|it| principals.contains(&it));
                (!is_node).then(|| format!("is for {subject}, which is not in node.principals"))
            }),
        ]
    }

    fn date_problem(&self, start: Duration, expiry: Duration) -> Option<String> {
        if self.now < start {
            return Some(format!(
                "is not valid before {}, and is used from then on",
                date(start)
            ));
        }
        (expiry < self.now).then(|| format!("expired at {}", date(expiry)))
    }
}
