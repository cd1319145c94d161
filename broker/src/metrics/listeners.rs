//! Each listener's open connections and their limit, for metrics and for the controllers' health
//! check.

use kuorum_metadata::rpc::internal::ListenerReport;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::connection_limit::ConnectionLimit;

/// The listeners that accept connections.
#[derive(Debug, Default)]
pub struct Listeners {
    limits: Mutex<Vec<(&'static str, ConnectionLimit)>>,
    open_gauges: Family<[(&'static str, String); 1], Gauge>,
    limit_gauges: Family<[(&'static str, &'static str); 2], Gauge>,
}

impl Listeners {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "kuorum_broker_connections",
            "Open connections of a listener",
            self.open_gauges.clone(),
        );
        registry.register(
            "kuorum_broker_connections_limit",
            "How many connections a listener serves at once; further clients wait",
            self.limit_gauges.clone(),
        );
    }

    /// Records that a listener has started accepting connections.
    pub(crate) fn opened(&self, name: &'static str, limit: ConnectionLimit) {
        self.limits.lock().push((name, limit));
        self.connections(name).set(0);
        self.limit_gauges
            .get_or_create(&[("listener", name), ("set_by", limit.set_by)])
            .set(i64::try_from(limit.max).unwrap_or(i64::MAX));
    }

    /// The number of a listener's open connections.
    pub(crate) fn connections(&self, name: &str) -> Gauge {
        let labels = [("listener", name.to_owned())];
        self.open_gauges.get_or_create(&labels).clone()
    }

    pub(crate) fn report(&self) -> Vec<ListenerReport> {
        let report = |&(name, limit): &(&'static str, ConnectionLimit)| ListenerReport {
            name: name.to_owned(),
            connections: self.connections(name).get().try_into().unwrap_or(0),
            limit: limit.max as u64,
            advice: limit.advice.to_owned(),
        };
        self.limits.lock().iter().map(report).collect()
    }
}
