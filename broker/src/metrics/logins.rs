//! Counts logins by listener.

use std::collections::BTreeMap;
use std::time::Duration;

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

/// The logins on the listeners with TLS or SASL.
#[derive(Debug, Default)]
pub struct Logins {
    counters: LoginCounters,
    listeners: Mutex<BTreeMap<String, ListenerLogins>>,
}

#[derive(Debug, Default)]
struct ListenerLogins {
    /// Unlike the metric, this includes TLS clients without a certificate.
    admitted: u64,
    refused: u64,
    last_refusal: Option<Instant>,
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

    pub(crate) fn count(&self, listener: &str, is_reauthentication: bool, succeeded: bool) {
        let family = match (is_reauthentication, succeeded) {
            (false, true) => &self.counters.succeeded,
            (false, false) => &self.counters.failed,
            (true, true) => &self.counters.succeeded_again,
            (true, false) => &self.counters.failed_again,
        };
        add(family, listener, 1);
        if !succeeded && let Some(logins) = self.listeners.lock().get_mut(listener) {
            logins.refused += 1;
            logins.last_refusal = Some(Instant::now());
        }
    }

    /// Counts a connection that may now send requests.
    pub(crate) fn admitted(&self, listener: &str) {
        if let Some(logins) = self.listeners.lock().get_mut(listener) {
            logins.admitted += 1;
        }
    }

    /// Returns how many connections were admitted, and how many were refused if that still happens.
    pub(crate) fn since_start(&self, listener: &str) -> Option<(u64, u64)> {
        let listeners = self.listeners.lock();
        let logins = listeners.get(listener)?;
        let is_recent = logins
            .last_refusal
            .is_some_and(|at| at.elapsed() < REFUSALS_REPORTED);
        Some((logins.admitted, if is_recent { logins.refused } else { 0 }))
    }

    pub(crate) fn expired(&self, listener: &str) {
        add(&self.counters.expired, listener, 1);
    }
}

fn add(family: &ByListener, listener: &str, count: u64) {
    let labels = [("listener", listener.to_owned())];
    family.get_or_create(&labels).inc_by(count);
}
