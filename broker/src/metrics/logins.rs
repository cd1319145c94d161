//! Counts logins by listener.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use hashlink::LruCache;
use kuorum_metadata::rpc::internal::{ListenerReport, LoginRefusal, RecentLogins, RefusalKind};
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

/// Refused logins stay in the health report for this long after the last one.
const REFUSALS_REPORTED: Duration = Duration::from_secs(5 * 60);

/// How many users, and how many distinct refusals, a listener remembers.
const MAX_RECENT: usize = 256;

/// The minimum number of refused logins that suggests a fault of this broker. Fewer refusals are
/// treated as accidents.
const MIN_SUSPICIOUS: u64 = 5;

/// Counts the logins on the listeners that use TLS or SASL.
#[derive(Debug, Default)]
pub struct Logins {
    counters: LoginCounters,
    listeners: Mutex<BTreeMap<String, ListenerLogins>>,
}

#[derive(Debug)]
struct ListenerLogins {
    /// How many connections were allowed to send requests. Unlike the login metric, this includes
    /// TLS clients without a certificate.
    admitted: u64,
    refused: u64,
    users: LruCache<u32, ()>,
    refusals: LruCache<LoginRefusal, Seen>,
}

/// How many times one kind of login refusal has happened, and the time and address of the latest.
#[derive(Debug)]
struct Seen {
    count: u64,
    at: Instant,
    address: IpAddr,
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
        address: IpAddr,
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
                    let count = logins.refusals.peek(&refusal).map_or(0, |seen| seen.count) + 1;
                    let at = Instant::now();
                    logins.refusals.insert(refusal, Seen { count, at, address });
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
        let recent =
            (logins.refusals.iter()).filter(|(_, seen)| seen.at.elapsed() < REFUSALS_REPORTED);
        let mut recent = Vec::from_iter(recent);
        report.logins = Some(logins.admitted);
        report.refused_logins = if recent.is_empty() { 0 } else { logins.refused };
        if logins.admitted == 0 {
            drop_incidental(&mut recent);
        }
        let refusals = recent.into_iter().map(|(refusal, _)| *refusal).collect();
        report.recent_logins = Some(RecentLogins {
            users: logins.users.iter().map(|(user, ())| *user).collect(),
            refusals,
        });
    }

    pub(crate) fn expired(&self, listener: &str) {
        add(&self.counters.expired, listener, 1);
    }
}

/// Removes the refusals that do not point to a fault of this broker. This is used for a listener
/// that has had no successful login, which would otherwise look broken. For example, a client that
/// keeps retrying an outdated password also aborts a TLS handshake now and then.
fn drop_incidental(refusals: &mut Vec<(&LoginRefusal, &Seen)>) {
    let named = refusals
        .iter()
        .filter(|(refusal, _)| refusal.kind != RefusalKind::Unnamed);
    let named = BTreeSet::from_iter(named.map(|(_, seen)| seen.address));
    refusals.retain(|(refusal, seen)| {
        refusal.kind != RefusalKind::Unnamed || !named.contains(&seen.address)
    });
    let suspicious = refusals
        .iter()
        .filter(|(refusal, _)| refusal.kind != RefusalKind::Outdated);
    if suspicious.map(|(_, seen)| seen.count).sum::<u64>() < MIN_SUSPICIOUS {
        refusals.retain(|(refusal, _)| refusal.kind == RefusalKind::Outdated);
    }
}

fn add(family: &ByListener, listener: &str, count: u64) {
    let labels = [("listener", listener.to_owned())];
    family.get_or_create(&labels).inc_by(count);
}

#[cfg(test)]
mod tests {
    use RefusalKind::{Outdated, Unnamed, User};

    use super::*;

    #[test]
    fn accidents_beside_an_old_password_are_not_reported() {
        // In every row, host 1 is first refused for an outdated password. Then `host` is refused
        // `count` times with the refusal `kind`. `is_reported` says whether the report lists this
        // second refusal.
        for row @ (kind, host, count, is_reported) in [
            (Unnamed, 1, 50, false),
            (Unnamed, 2, 4, false),
            (Unnamed, 2, 5, true),
            (User, 1, 4, false),
            (User, 1, 5, true),
        ] {
            let logins = Logins::default();
            logins.opened("");
            for (kind, host) in [(Outdated, 1)].into_iter().chain(vec![(kind, host); count]) {
                let refusal = LoginRefusal {
                    kind,
                    client: 0,
                    reason: 0,
                };
                logins.count("", IpAddr::from([10, 0, 0, host]), false, Err(refusal));
            }
            let mut report = ListenerReport::default();
            logins.complete(&mut report);
            assert_eq!(report.refused_logins, 1 + count as u64);
            let reported = report.recent_logins.unwrap().refusals.len();
            assert_eq!(reported, 1 + usize::from(is_reported), "{row:?}");
        }
    }
}
