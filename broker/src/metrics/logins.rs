//! Counts logins by listener.

use std::collections::BTreeMap;
use std::time::Duration;

use hashlink::LruCache;
use kuorum_metadata::rpc::internal::{ListenerReport, LoginRefusal, RecentLogins};
use kuorum_transport::Instant;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metric_table;

type ByListener = Family<[(&'static str, String); 1], Counter>;

metric_table! {
    /// The results of authentication.
    struct LoginCounters {
        succeeded: ByListener = "kafka_server_socketservermetrics_successful_authentication",
            "Connections that authenticated with SASL or a certificate";
        failed: ByListener = "kafka_server_socketservermetrics_failed_authentication",
            "Connections that failed the TLS handshake or SASL authentication";
        succeeded_again: ByListener = "kafka_server_socketservermetrics_successful_reauthentication",
            "Successful re-authentications";
        failed_again: ByListener = "kafka_server_socketservermetrics_failed_reauthentication",
            "Failed re-authentications";
        expired: ByListener = "kafka_server_socketservermetrics_expired_connections_killed_count",
            "Connections closed because they sent a request after their session had expired";
    }
}

/// Refusals are reported until this long after the last.
const REFUSALS_REPORTED: Duration = Duration::from_secs(5 * 60);

/// How many users, and how many distinct refusals, a listener remembers.
const MAX_RECENT: usize = 256;

/// The logins on the listeners with TLS or SASL.
#[derive(Debug, Default)]
pub struct Logins {
    counters: LoginCounters,
    listeners: Mutex<BTreeMap<String, ListenerLogins>>,
}

#[derive(Debug)]
struct ListenerLogins {
    /// Unlike the metric, this includes TLS clients without a certificate.
    admitted: u64,
    refused: u64,
    users: LruCache<u32, ()>,
    /// When each last happened.
    refusals: LruCache<LoginRefusal, Instant>,
}

impl Default for ListenerLogins {
    fn default() -> Self {
        Self {
            admitted: 0,
            refused: 0,
            users: LruCache::new(MAX_RECENT),
            refusals: LruCache::new(MAX_RECENT),
        }
    }
}

impl Logins {
    pub(super) fn add_to(&self, registry: &mut Registry) {
        self.counters.register(registry);
    }

    /// Creates a listener's login metrics with the value 0. Prometheus can then see the first
    /// failed login as an increase, and alert on it.
    pub(crate) fn opened(&self, listener: &str) {
        self.listeners
            .lock()
            .entry(listener.to_owned())
            .or_default();
        for family in [
            &self.counters.succeeded,
            &self.counters.failed,
            &self.counters.succeeded_again,
            &self.counters.failed_again,
            &self.counters.expired,
        ] {
            add(family, listener, 0);
        }
    }

    /// Counts a login. `result` has the hash of its user if it succeeded.
    pub(crate) fn count(
        &self,
        listener: &str,
        is_reauthentication: bool,
        result: Result<u32, LoginRefusal>,
    ) {
        let family = match (is_reauthentication, result.is_ok()) {
            (false, true) => &self.counters.succeeded,
            (false, false) => &self.counters.failed,
            (true, true) => &self.counters.succeeded_again,
            (true, false) => &self.counters.failed_again,
        };
        add(family, listener, 1);
        if let Some(logins) = self.listeners.lock().get_mut(listener) {
            match result {
                Ok(user) => {
                    logins.users.insert(user, ());
                }
                Err(refusal) => {
                    logins.refused += 1;
                    logins.refusals.insert(refusal, Instant::now());
                }
            }
        }
    }

    /// Counts a connection that may now send requests.
    pub(crate) fn admitted(&self, listener: &str) {
        if let Some(logins) = self.listeners.lock().get_mut(listener) {
            logins.admitted += 1;
        }
    }

    /// Adds a listener's logins to its report.
    pub(crate) fn complete(&self, report: &mut ListenerReport) {
        let listeners = self.listeners.lock();
        let Some(logins) = listeners.get(&report.name) else {
            return;
        };
        let recent = (logins.refusals.iter()).filter(|(_, at)| at.elapsed() < REFUSALS_REPORTED);
        let refusals = Vec::from_iter(recent.map(|(refusal, _)| *refusal));
        report.logins = Some(logins.admitted);
        report.refused_logins = if refusals.is_empty() {
            0
        } else {
            logins.refused
        };
        report.recent_logins = Some(RecentLogins {
            users: logins.users.iter().map(|(user, ())| *user).collect(),
            refusals,
        });
    }

    pub(crate) fn expired(&self, listener: &str) {
        add(&self.counters.expired, listener, 1);
    }
}

fn add(family: &ByListener, listener: &str, count: u64) {
    let labels = [("listener", listener.to_owned())];
    family.get_or_create(&labels).inc_by(count);
}
