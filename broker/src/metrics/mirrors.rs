//! The counters of the mirrors for which this broker copies partitions. The controllers report lag.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use super::metric_table;

type MirrorLabel = [(&'static str, String); 1];

metric_table! {
    /// The counters of all mirrors.
    pub struct MirrorFamilies {
        bytes: Family<MirrorLabel, Counter> = "kuorum_broker_mirror_bytes",
            "Bytes fetched from a mirror's source";
        errors: Family<MirrorLabel, Counter> = "kuorum_broker_mirror_errors",
            "Failed attempts to copy a partition from a mirror's source";
    }
}

/// The counters of one mirror.
#[derive(Debug)]
pub struct MirrorCounters {
    pub bytes: Counter,
    pub errors: Counter,
}

impl MirrorFamilies {
    /// Returns the counters of a mirror, which are exported from now on.
    pub fn of(&self, mirror: &str) -> MirrorCounters {
        let label = [("mirror", mirror.to_owned())];
        let bytes = self.bytes.get_or_create(&label).clone();
        let errors = self.errors.get_or_create(&label).clone();
        MirrorCounters { bytes, errors }
    }

    pub(super) fn add_to(&self, registry: &mut prometheus_client::registry::Registry) {
        self.register(registry);
    }
}
