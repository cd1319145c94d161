//! Measures usage against a quota and computes throttle times, with Kafka's formulas.
//!
//! A quota is an amount per second. It is passed to each call instead of being stored, so a changed
//! quota applies at once, also to the usage that was already recorded.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// The defaults of Kafka's `quota.window.size.seconds` and `quota.window.num`.
pub const WINDOW_MS: i64 = 1_000;
const WINDOWS: i64 = 11;

/// Usage over the last eleven seconds: bytes, request time or connections.
#[derive(Debug, Clone, Default)]
pub struct Rate {
    /// The usage samples, oldest first.
    samples: VecDeque<Sample>,
}

#[derive(Debug, Clone)]
struct Sample {
    start_ms: i64,
    last_ms: i64,
    total: f64,
}

impl Sample {
    fn is_current(&self, now: i64) -> bool {
        now - self.last_ms < WINDOWS * WINDOW_MS
    }
}

impl Rate {
    /// Adds usage and returns how many milliseconds to throttle for.
    pub fn record(&mut self, amount: f64, quota: f64, now: i64) -> i32 {
        match self.samples.back_mut() {
            // The clock has stepped back, so the newest sample starts in the future and would not
            // expire in time. Drop all samples and start again.
            Some(sample) if now < sample.start_ms - WINDOW_MS => {
                self.samples = [Sample {
                    start_ms: now,
                    last_ms: now,
                    total: amount,
                }]
                .into();
            }
            Some(sample) if now - sample.start_ms < WINDOW_MS => {
                sample.total += amount;
                sample.last_ms = now;
            }
            _ => {
                if self.samples.len() > WINDOWS as usize {
                    self.samples.pop_front();
                }
                self.samples.push_back(Sample {
                    start_ms: now,
                    last_ms: now,
                    total: amount,
                });
            }
        }
        self.throttle_ms(quota, now)
    }

    /// Records `amount` as usage, unless the quota is already exceeded. In that case nothing is
    /// recorded and the throttle time is returned.
    ///
    /// Unlike in Kafka, the check considers only earlier usage, not `amount` itself. Including
    /// `amount` could limit a consumer with large fetches to half its quota, and would never let
    /// through a batch larger than ten seconds' worth of quota.
    pub fn try_record(&mut self, amount: f64, quota: f64, now: i64) -> i32 {
        let throttle_ms = self.throttle_ms(quota, now);
        if throttle_ms == 0 {
            self.record(amount, quota, now);
        }
        throttle_ms
    }

    /// Records a request's handling time against the `request_percentage` quota. Returns the
    /// throttle time in milliseconds, which is capped at one sampling window (`WINDOW_MS`).
    pub fn record_request_time(&mut self, nanos: u64, percentage: f64, now: i64) -> i32 {
        self.record(nanos as f64 / 1e7, percentage, now)
            .min(WINDOW_MS as i32)
    }

    /// Counts a new connection against the connection rate quota, and returns the throttle time, at
    /// most `WINDOW_MS`. If the throttle time is positive, the connection is not counted. The
    /// caller must then keep the connection waiting for that long, and close it.
    pub fn record_connection(&mut self, quota: f64, now: i64) -> i32 {
        let throttle_ms = self.record(1.0, quota, now);
        if let Some(sample) = self.samples.back_mut().filter(|_| throttle_ms > 0) {
            sample.total -= 1.0;
        }
        throttle_ms.min(WINDOW_MS as i32)
    }

    /// How long usage must pause for the rate to fall to `quota`.
    pub fn throttle_ms(&self, quota: f64, now: i64) -> i32 {
        let (total, span_ms) = self.measure(now);
        // A quota of zero needs no special case. The division then gives infinity, which the cast
        // turns into the largest integer, or NaN if there was no usage, which the cast turns into
        // 0.
        ((total / quota * 1000.0 - span_ms as f64).round() as i32).max(0)
    }

    pub fn per_second(&self, now: i64) -> f64 {
        let (total, span_ms) = self.measure(now);
        total * 1000.0 / span_ms as f64
    }

    /// Returns how much an idle client may use at once, which is ten seconds' worth of `quota`.
    pub fn max_burst(quota: f64) -> f64 {
        quota * ((WINDOWS - 1) * WINDOW_MS / 1000) as f64
    }

    /// Returns the total usage in the unexpired samples, and the milliseconds that they span. A
    /// short span is padded to at least ten sampling windows, so that a client's first request does
    /// not count as a huge rate.
    fn measure(&self, now: i64) -> (f64, i64) {
        let current = || self.samples.iter().filter(|sample| sample.is_current(now));
        let elapsed = current()
            .next()
            .map_or(0, |oldest| (now - oldest.start_ms).max(0));
        let missing_windows = (WINDOWS - 1 - elapsed / WINDOW_MS).max(0);
        (
            current().map(|sample| sample.total).sum(),
            elapsed + missing_windows * WINDOW_MS,
        )
    }
}

/// The token bucket that enforces `controller_mutation_rate` (KIP-599). It starts full and holds
/// eleven seconds' worth of quota. A request of any size is admitted as long as the number of
/// tokens is not negative, and may make it negative.
#[derive(Debug, Clone, Default)]
pub struct TokenBucket {
    /// How many tokens are missing from a full bucket.
    used: f64,
    updated_ms: i64,
}

impl TokenBucket {
    /// Takes `amount` tokens from the bucket. If the number of tokens is already negative, takes
    /// none and returns the milliseconds until it is back at zero.
    pub fn try_take(&mut self, amount: f64, quota: f64, now: i64) -> Result<(), i32> {
        match self.take(0.0, quota, now) {
            0 => {
                self.used += amount;
                Ok(())
            }
            throttle_ms => Err(throttle_ms),
        }
    }

    /// Takes `amount` tokens even if the number of tokens is already negative, and returns the
    /// throttle time. This is for old request versions, which cannot be rejected with a quota
    /// error.
    pub fn take(&mut self, amount: f64, quota: f64, now: i64) -> i32 {
        let refill = quota * (now - self.updated_ms).max(0) as f64 / 1000.0;
        self.used = (self.used - refill).max(0.0) + amount;
        self.updated_ms = now;
        ((self.used / quota * 1000.0 - (WINDOWS * WINDOW_MS) as f64).round() as i32).max(0)
    }
}

/// A size-limited table of quota usage, with one entry per key, such as a client id. While the
/// table is full, all new keys share a single entry. A client that invents many client ids can thus
/// neither exhaust memory nor evict another client's usage.
#[derive(Debug)]
pub struct Buckets<K, V> {
    entries: HashMap<K, (V, i64)>,
    overflow: V,
    capacity: usize,
    idle_ms: i64,
    swept_ms: i64,
}

impl<K: Hash + Eq + Clone, V: Default> Buckets<K, V> {
    /// Creates a table for up to `capacity` keys. An entry that goes unused for `idle_ms` is
    /// dropped.
    pub fn new(capacity: usize, idle_ms: i64) -> Self {
        Self {
            entries: HashMap::new(),
            overflow: V::default(),
            capacity,
            idle_ms,
            swept_ms: 0,
        }
    }

    pub fn get(&mut self, key: &K, now: i64) -> &mut V {
        if (now - self.swept_ms).abs() >= self.idle_ms / 4 {
            self.entries
                .retain(|_, (_, used_ms)| now - *used_ms < self.idle_ms);
            self.swept_ms = now;
        }
        if self.entries.len() < self.capacity && !self.entries.contains_key(key) {
            self.entries.insert(key.clone(), (V::default(), now));
        }
        match self.entries.get_mut(key) {
            Some((value, used_ms)) => {
                *used_ms = now;
                value
            }
            None => &mut self.overflow,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, (value, _))| (key, value))
    }
}
