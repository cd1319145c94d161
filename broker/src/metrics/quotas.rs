//! Metrics for throttling, labelled by quota type. They have no user or client id labels, because
//! clients could then create any number of series.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use kuorum_metadata::quota::QuotaKey;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct QuotaLabel {
    quota: &'static str,
}

/// How often and for how long clients were throttled. Clones share the counters.
#[derive(Clone, Debug)]
pub struct Throttles {
    requests: Family<QuotaLabel, Counter>,
    seconds: Family<QuotaLabel, Counter<f64, AtomicU64>>,
}

impl Default for Throttles {
    /// Starts every series at zero, so that the first throttling shows as an increase.
    fn default() -> Self {
        let (requests, seconds) = (Family::default(), Family::default());
        let throttles = Self { requests, seconds };
        for key in QuotaKey::ALL {
            throttles.add(key, 0, Duration::ZERO);
        }
        throttles
    }
}

impl Throttles {
    /// Notes that a request or connection exceeded the quota `key` and was throttled for `time`.
    pub fn record(&self, key: QuotaKey, time: Duration) {
        self.add(key, 1, time);
    }

    fn add(&self, key: QuotaKey, requests: u64, time: Duration) {
        let label = QuotaLabel { quota: key.name() };
        self.requests.get_or_create(&label).inc_by(requests);
        self.seconds
            .get_or_create(&label)
            .inc_by(time.as_secs_f64());
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Requests and connections that exceeded a quota";
        registry.register(
            "kuorum_broker_throttled_requests",
            help,
            self.requests.clone(),
        );
        let help = "Throttle time imposed on clients";
        registry.register(
            "kuorum_broker_throttle_time_seconds",
            help,
            self.seconds.clone(),
        );
    }
}
