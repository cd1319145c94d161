//! A latency histogram of atomic counters. The one in `prometheus_client` takes a lock for every
//! observation, which all requests would share.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::metrics::{MetricType, TypedMetric};

const BUCKETS: usize = 14;

/// The buckets' upper bounds in seconds: from 100 µs to 53 s, and infinity.
static BOUNDS: LazyLock<Vec<f64>> = LazyLock::new(|| {
    let finite = exponential_buckets(0.0001, 3.0, BUCKETS as u16 - 1);
    finite.chain([f64::INFINITY]).collect()
});

/// A histogram of seconds. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    counts: Arc<[AtomicU64; BUCKETS]>,
    sum: Counter<f64>,
}

impl Histogram {
    /// Records one duration.
    pub fn observe(&self, seconds: f64) {
        let bucket = BOUNDS.partition_point(|bound| *bound < seconds);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.inc_by(seconds);
    }
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let counts = self.counts.iter().map(|it| it.load(Ordering::Relaxed));
        let buckets: Vec<(f64, u64)> = BOUNDS.iter().copied().zip(counts).collect();
        // Derived from the buckets, so that it agrees with them while other threads observe.
        let count = buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(self.sum.get(), count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::metrics::histogram::Histogram as Reference;
    use prometheus_client::registry::{Metric, Registry};

    use super::*;

    fn scrape(metric: impl Metric) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register("latency", "Latency", metric);
        encode(&mut text, &registry).expect("encoded");
        text
    }

    #[test]
    fn a_scrape_is_the_same_as_with_the_librarys_histogram() {
        let ours = Histogram::default();
        let reference = Reference::new(exponential_buckets(0.0001, 3.0, 13));
        for seconds in [0.0, 0.0001, 0.000_11, 0.5, 0.5, BOUNDS[12], 1e6] {
            ours.observe(seconds);
            reference.observe(seconds);
        }
        assert_eq!(scrape(ours), scrape(reference));
    }
}
