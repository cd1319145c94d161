//! Enforces client quotas (KIP-13, KIP-124, KIP-599, KIP-612).
//!
//! A client that exceeds a quota gets its response at once, with a throttle time, and its
//! connection is not read until that time has passed (KIP-219). The pause also delays clients that
//! ignore the throttle time or get no response.
//!
//! Invariant: limits are looked up in the metadata image for each request, and only usage is kept
//! here, so a changed quota applies to the next request.

mod meter;

use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::quota::QuotaKey;
use kuorum_security::quota::{Buckets, Rate};
use kuorum_transport::Instant;
use parking_lot::Mutex;

use crate::metrics::quotas::Throttles;

pub use meter::{Meter, timed};

const MAX_BUCKETS: usize = 100_000;
/// A client's recorded quota usage is dropped once the client has been idle for this long, since
/// all of its usage samples have expired by then.
const IDLE_MS: i64 = 12_000;

/// The recent usage of all clients that have a quota.
#[derive(Debug)]
pub struct Quotas {
    /// The clients' recent usage, with a separate table for each kind of quota, so that a full
    /// table does not affect the others. The keys are hashes of what identifies the client (its
    /// user, client id or IP address), because clients could otherwise use up memory with long
    /// names.
    rates: [Mutex<Buckets<u64, Rate>>; QuotaKey::ALL.len()],
    hasher: RandomState,
    started: Instant,
    max_throttle: Duration,
    metrics: Throttles,
}

/// A quota that applies to a client, and the key under which the client's usage of it is recorded.
#[derive(Clone, Copy, Debug)]
struct Limit {
    key: QuotaKey,
    bucket: u64,
    per_second: f64,
}

impl Quotas {
    /// Creates empty tables of quota usage. Throttle times are capped at `max_throttle`, because
    /// the broker does not read from a throttled connection and so cannot notice a disconnect until
    /// the pause ends.
    pub fn new(max_throttle: Duration, metrics: Throttles) -> Self {
        Self {
            rates: QuotaKey::ALL.map(|_| Mutex::new(Buckets::new(MAX_BUCKETS, IDLE_MS))),
            hasher: RandomState::new(),
            started: Instant::now(),
            max_throttle,
            metrics,
        }
    }

    /// Counts a new connection. If it exceeds the quota, returns how long to hold it before closing.
    pub fn throttle_connection(&self, image: &MetadataImage, address: IpAddr) -> Option<Duration> {
        let per_second = image.quotas().connection_rate(address)?;
        let limit = self.limit(
            QuotaKey::ConnectionCreationRate,
            address.to_canonical(),
            per_second,
        );
        let throttle_ms = self.update(limit, |rate, now| rate.record_connection(per_second, now));
        self.impose(limit.key, throttle_ms)
    }

    fn limit(&self, key: QuotaKey, names: impl Hash, per_second: f64) -> Limit {
        Limit {
            key,
            bucket: self.hasher.hash_one(names),
            per_second,
        }
    }

    fn update(&self, limit: Limit, update: impl FnOnce(&mut Rate, i64) -> i32) -> i32 {
        let mut rates = self.rates[limit.key as usize].lock();
        let now = self.started.elapsed().as_millis() as i64;
        update(rates.get(&limit.bucket, now), now)
    }

    /// Caps a throttle time at the configured maximum, and records it in the metrics. Returns
    /// `None` if it is zero.
    fn impose(&self, key: QuotaKey, throttle_ms: i32) -> Option<Duration> {
        let millis = u64::try_from(throttle_ms).ok().filter(|ms| *ms > 0)?;
        let time = Duration::from_millis(millis).min(self.max_throttle);
        self.metrics.record(key, time);
        Some(time)
    }
}

/// The time until which the broker reads no requests from a throttled connection. All clones share
/// the same value.
#[derive(Clone, Debug, Default)]
pub struct Pause(Arc<Mutex<Option<Instant>>>);

impl Pause {
    /// Returns the end of the latest pause, which may be in the past.
    pub fn until(&self) -> Option<Instant> {
        *self.0.lock()
    }

    fn extend(&self, time: Duration) {
        let mut until = self.0.lock();
        *until = (*until).max(Some(Instant::now() + time));
    }

    fn remaining(&self) -> Duration {
        let remaining = |until: Instant| until.saturating_duration_since(Instant::now());
        self.until().map_or(Duration::ZERO, remaining)
    }
}

#[cfg(test)]
mod tests;
