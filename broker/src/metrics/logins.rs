//! Counts logins by listener.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metric_table;

type ByListener = Family<[(&'static str, String); 1], Counter>;

metric_table! {
    /// The results of authentication.
    pub struct Logins {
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

impl Logins {
    pub(super) fn add_to(&self, registry: &mut Registry) {
        self.register(registry);
    }

    /// Creates a listener's login metrics with the value 0. Prometheus can then see the first
    /// failed login as an increase, and alert on it.
    pub(crate) fn opened(&self, listener: &str) {
        for family in [
            &self.succeeded,
            &self.failed,
            &self.succeeded_again,
            &self.failed_again,
            &self.expired,
        ] {
            add(family, listener, 0);
        }
    }

    pub(crate) fn count(&self, listener: &str, is_reauthentication: bool, succeeded: bool) {
        let family = match (is_reauthentication, succeeded) {
            (false, true) => &self.succeeded,
            (false, false) => &self.failed,
            (true, true) => &self.succeeded_again,
            (true, false) => &self.failed_again,
        };
        add(family, listener, 1);
    }

    pub(crate) fn expired(&self, listener: &str) {
        add(&self.expired, listener, 1);
    }
}

fn add(family: &ByListener, listener: &str, count: u64) {
    let labels = [("listener", listener.to_owned())];
    family.get_or_create(&labels).inc_by(count);
}
