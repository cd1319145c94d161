//! Attributes the time of slow Produce requests to phases, so that an operator can tell a slow disk
//! from a slow broker or follower. A request that is not slow costs nothing here.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kuorum_transport::Instant;
use parking_lot::RwLock;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metric_table;

/// A Produce request counts as slow if it takes at least this long, after subtracting the time for
/// its expected network round trips to other brokers.
const SLOW_REQUEST: Duration = Duration::from_millis(50);

/// A flush that takes at least this long is remembered as a possible cause.
const SLOW_FLUSH: Duration = Duration::from_millis(5);
const MAX_FLUSHES: usize = 128;

const PHASES: [&str; 4] = ["verification", "append", "flush", "replication"];
/// The most network round trips that each of the [`PHASES`] needs. Verification needs four: two for
/// the previous transaction's markers, one for the coordinator's log write, and one for the
/// verification request. Replication needs two, because it may wait for the follower's next fetch.
const ROUND_TRIPS: [u32; 4] = [4, 0, 0, 2];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PhaseLabel {
    phase: &'static str,
}

metric_table! {
    struct Families {
        requests: Family<PhaseLabel, Counter> = "kuorum_broker_slow_produce_requests",
            "Produce requests that took 50 ms or more, by their longest phase";
        seconds: Family<PhaseLabel, Counter<f64, AtomicU64>> = "kuorum_broker_slow_produce_seconds",
            "Time that those requests spent in each phase";
    }
}

/// The steps of a Produce request up to its last append.
#[derive(Clone, Copy, Debug)]
pub struct WriteTimes {
    pub began: Instant,
    /// The time spent waiting for the transaction coordinator.
    pub verification: Duration,
    pub appended: Instant,
}

impl WriteTimes {
    /// Starts timing a request.
    pub fn begin() -> Self {
        let now = Instant::now();
        Self {
            began: now,
            verification: Duration::ZERO,
            appended: now,
        }
    }
}

/// The counters of slow Produce requests, and the slow flushes that may explain them.
#[derive(Debug)]
pub struct SlowWrites {
    families: Families,
    flushes: RwLock<VecDeque<Range<Instant>>>,
    /// The round trip to the most distant broker.
    round_trip_us: AtomicU64,
}

impl Default for SlowWrites {
    /// Starts every series at zero, so that the first slow request shows as an increase.
    fn default() -> Self {
        let families = Families::default();
        for phase in PHASES {
            drop(families.requests.get_or_create(&PhaseLabel { phase }));
            drop(families.seconds.get_or_create(&PhaseLabel { phase }));
        }
        Self {
            families,
            flushes: RwLock::default(),
            round_trip_us: AtomicU64::new(0),
        }
    }
}

impl SlowWrites {
    /// Sets the round trip to the most distant broker.
    pub fn set_round_trip(&self, round_trip: Duration) {
        (self.round_trip_us).store(round_trip.as_micros() as u64, Ordering::Relaxed);
    }

    /// Notes that a log was being flushed `during` this time.
    pub fn flushed(&self, during: Range<Instant>) {
        if during.end - during.start >= SLOW_FLUSH {
            let mut flushes = self.flushes.write();
            flushes.truncate(MAX_FLUSHES - 1);
            flushes.push_front(during);
        }
    }

    /// Notes that the response to a Produce request became ready at `ended`.
    pub fn completed(&self, times: WriteTimes, ended: Instant) {
        if ended - times.began < SLOW_REQUEST {
            return;
        }
        let phases = phases(times, ended, &self.flushes.read());
        let round_trip = Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed));
        let delays: [Duration; 4] =
            std::array::from_fn(|it| phases[it].saturating_sub(ROUND_TRIPS[it] * round_trip));
        if delays.iter().sum::<Duration>() < SLOW_REQUEST {
            return;
        }
        for (phase, time) in PHASES.into_iter().zip(phases) {
            let seconds = self.families.seconds.get_or_create(&PhaseLabel { phase });
            seconds.inc_by(time.as_secs_f64());
        }
        if let Some((_, phase)) = delays.into_iter().zip(PHASES).max() {
            let requests = &self.families.requests;
            requests.get_or_create(&PhaseLabel { phase }).inc();
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        self.families.register(registry);
    }
}

/// Splits a request's time into [`PHASES`]. Flushing and replication overlap, so the wait counts as
/// flushing for as long as the longest flush of this broker ran in it. Adding the flushes up would
/// blame a disk that is merely busy for a follower that stalls.
fn phases(times: WriteTimes, ended: Instant, flushes: &VecDeque<Range<Instant>>) -> [Duration; 4] {
    let overlap = |flush: &Range<Instant>| flush.end.min(ended) - flush.start.max(times.appended);
    let flush = flushes.iter().map(overlap).max().unwrap_or_default();
    [
        times.verification,
        (times.appended - times.began).saturating_sub(times.verification),
        flush,
        (ended - times.appended).saturating_sub(flush),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_make_no_request_slow() {
        let began = Instant::now();
        let ms = Duration::from_millis;
        // Columns: the milliseconds spent on verification, the milliseconds until the append ended
        // and until the request ended, and the phase that is blamed (`None` if the request is not
        // slow).
        for row @ (verification, appended, ended, expected) in [
            (0, 1, 300, None),
            (600, 601, 900, None),
            (0, 1, 360, Some("replication")),
            (0, 60, 210, Some("append")),
            (700, 701, 851, Some("verification")),
        ] {
            let writes = SlowWrites::default();
            writes.set_round_trip(ms(150));
            let times = WriteTimes {
                began,
                verification: ms(verification),
                appended: began + ms(appended),
            };
            writes.completed(times, began + ms(ended));
            let requests = &writes.families.requests;
            let mut phases = PHASES.into_iter();
            let counted =
                phases.find(|phase| requests.get_or_create(&PhaseLabel { phase }).get() > 0);
            assert_eq!(counted, expected, "{row:?}");
        }
    }

    #[test]
    fn a_slow_request_is_counted_under_its_longest_phase() {
        // In milliseconds: verification, end of the append, end of the request, and the flushes.
        type Row = (
            u64,
            u64,
            u64,
            &'static [(u64, u64)],
            &'static [&'static str],
        );
        let rows: [Row; 7] = [
            (0, 1, 49, &[(1, 49)], &[]),
            (0, 1, 100, &[(1, 90)], &["flush"]),
            (0, 1, 100, &[], &["replication"]),
            (0, 1, 100, &[(0, 30), (30, 60), (60, 90)], &["replication"]),
            (0, 90, 100, &[(0, 95)], &["append"]),
            (80, 90, 100, &[], &["verification"]),
            (0, 1, 100, &[(100, 900)], &["replication"]),
        ];
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        for row @ (verification, appended, ended, flushes, expected) in rows {
            let writes = SlowWrites::default();
            for (from, to) in flushes {
                writes.flushed(at(*from)..at(*to));
            }
            let times = WriteTimes {
                began,
                verification: Duration::from_millis(verification),
                appended: at(appended),
            };
            writes.completed(times, at(ended));
            let Families { requests, seconds } = &writes.families;
            let is_counted =
                |phase: &&'static str| requests.get_or_create(&PhaseLabel { phase }).get() == 1;
            let counted: Vec<_> = PHASES.into_iter().filter(is_counted).collect();
            assert_eq!(counted, expected, "{row:?}");
            let seconds = PHASES.map(|phase| seconds.get_or_create(&PhaseLabel { phase }).get());
            let total = (seconds.iter().sum::<f64>() * 1e3).round() as u64;
            assert_eq!(total, ended * expected.len() as u64, "{row:?}");
        }
    }
}
