//! Decides how fast the scrub reads a log directory, and estimates its *period*: the time from one
//! check of a record to the next. Does no I/O and reads no clock.

use std::time::Duration;

use kuorum_metadata::rpc::scrub::TARGET_PERIOD;
use kuorum_protocol::{Monotonic, Timestamp};

/// The rate counts each read as at least this many bytes, so that checking many small logs does not
/// use up a disk's IOPS.
const MIN_READ_BYTES: u64 = 32 * 1024;
/// How far the scrub counts as behind or ahead of its schedule at most. This covers a pause for
/// producers' writes, and allows no long burst after a stall.
const MAX_DRIFT: Duration = Duration::from_secs(2);
/// How long the scrub is observed before the observation counts for its period.
const MIN_OBSERVED: Duration = Duration::from_secs(3_600);

/// `log.scrub.io.max.bytes.per.second`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rate {
    /// An operator has set it, so it is never exceeded.
    Configured(u64),
    /// The default, which is exceeded to reach the target period.
    AtLeast(u64),
}

/// The settings, and the size of a directory's logs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) bytes: u64,
    /// The pause between two passes.
    pub(super) interval: Duration,
    pub(super) rate: Rate,
}

impl Plan {
    /// Returns the rate that reaches the target period with a tenth of the pass to spare. However
    /// long the interval is, a pass gets half of the period.
    fn needed_rate(self) -> u64 {
        let pass = TARGET_PERIOD.saturating_sub(self.interval);
        let seconds = pass.max(TARGET_PERIOD / 2).as_secs() * 9 / 10;
        self.bytes.div_ceil(seconds).max(1)
    }

    fn intended_rate(self) -> u64 {
        match self.rate {
            Rate::Configured(rate) => rate,
            Rate::AtLeast(rate) => rate.max(self.needed_rate()),
        }
    }

    /// Returns how long to pause after a read of `bytes`. `slack` is from [`Schedule::advance`].
    pub(super) fn rest(self, bytes: u64, slack: Duration) -> Duration {
        match self.rate {
            Rate::Configured(rate) => time_for(counted(bytes), rate),
            Rate::AtLeast(rate) => time_for(counted(bytes), rate).min(slack),
        }
    }

    /// Returns the expected period, which is `Duration::MAX` while the scrub is paused.
    pub(super) fn period(self, speed: Speed) -> Duration {
        let rate = self.intended_rate().min(speed.measured.unwrap_or(u64::MAX));
        match self.bytes {
            0 => Duration::ZERO,
            bytes => time_for(bytes, rate).saturating_add(self.interval),
        }
    }
}

/// The deadline of the scrub's next read, which lets the pass end in time. Unlike a fixed pause,
/// a deadline makes up for the time spent on reading and on yielding to writes.
#[derive(Debug)]
pub(super) struct Schedule {
    next_read: Duration,
}

impl Schedule {
    pub(super) fn new(now: Monotonic) -> Self {
        Self { next_read: now.0 }
    }

    /// Counts a read of `bytes` that has just ended, and returns how long the next one can wait.
    pub(super) fn advance(&mut self, plan: Plan, bytes: u64, now: Monotonic) -> Duration {
        let began = (self.next_read).clamp(now.0.saturating_sub(MAX_DRIFT), now.0 + MAX_DRIFT);
        self.next_read = began + time_for(counted(bytes), plan.needed_rate());
        self.next_read.saturating_sub(now.0)
    }
}

/// Measures the rate that the scrub achieves, which a slow or busy disk lowers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Speed {
    /// During a pass, when the measurement began and the bytes since then.
    current: Option<(Monotonic, u64)>,
    /// The intended rate that the measurement belongs to.
    intended: u64,
    /// The latest result, in bytes per second. It outlasts its pass.
    measured: Option<u64>,
}

impl Speed {
    pub(super) fn count(&mut self, bytes: u64, now: Monotonic) {
        self.current.get_or_insert((now, 0)).1 += counted(bytes);
    }

    pub(super) fn end_pass(&mut self) {
        self.current = None;
    }

    /// Updates the result. If the intended rate has changed by a twentieth, measures anew.
    pub(super) fn observe(&mut self, plan: Plan, now: Monotonic) {
        let intended = plan.intended_rate();
        if intended.abs_diff(self.intended) > self.intended / 20 {
            *self = Self {
                current: self.current.map(|_| (now, 0)),
                intended,
                measured: None,
            };
        }
        if let Some((began, bytes)) = self.current
            && now.since(began) >= MIN_OBSERVED
        {
            self.measured = Some(bytes / now.since(began).as_secs());
        }
    }
}

/// Returns for how long no pass has been completed, which the period cannot be less than. A broker
/// that has just started gets time to complete one.
pub(super) fn age(last_pass: Option<Timestamp>, now: Timestamp, uptime: Duration) -> Duration {
    match last_pass.filter(|_| uptime >= MIN_OBSERVED) {
        Some(last) => Duration::from_millis(now.millis_since(last).try_into().unwrap_or(0)),
        None => uptime,
    }
}

fn counted(bytes: u64) -> u64 {
    match bytes {
        0 => 0,
        _ => bytes.max(MIN_READ_BYTES),
    }
}

/// Returns how long `bytes` take at `rate`, which is for ever at a rate of 0.
fn time_for(bytes: u64, rate: u64) -> Duration {
    let micros = (u128::from(bytes) * 1_000_000).checked_div(rate.into());
    let micros = micros.and_then(|micros| u64::try_from(micros).ok());
    micros.map_or(Duration::MAX, Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::Rate::{AtLeast, Configured};
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);
    const TB: u64 = 1_000_000_000_000;
    const DEFAULT: Rate = AtLeast(8 << 20);

    fn plan(bytes: u64, interval_days: u32, rate: Rate) -> Plan {
        Plan {
            bytes,
            interval: DAY * interval_days,
            rate,
        }
    }

    /// Simulates an hour of scrubbing. Each read takes `read_millis`, and the scrub yields to
    /// producers for all but `open_millis` of each second.
    fn scrub(plan: Plan, read_millis: u64, open_millis: u32) -> Speed {
        const READ: u64 = 256 * 1024;
        let mut now = Monotonic(Duration::ZERO);
        let (mut schedule, mut speed) = (Schedule::new(now), Speed::default());
        speed.count(0, now);
        speed.observe(plan, now);
        while now.0 < MIN_OBSERVED {
            if now.0.subsec_millis() >= open_millis {
                now.0 = Duration::from_secs(now.0.as_secs() + 1);
            }
            now.0 += Duration::from_millis(read_millis);
            speed.count(READ, now);
            now.0 += plan.rest(READ, schedule.advance(plan, READ, now));
        }
        speed.observe(plan, now);
        speed
    }

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn the_scrub_aims_at_seven_days_within_a_configured_rate() {
        // Each row is `(name, plan, read_millis, open_millis, MB/s, the period in whole days)`.
        let rows = [
            ("1 TB",                   plan(TB, 1, DEFAULT),                  0,  1_000, 8,  2),
            ("1 TB beside writes",     plan(TB, 1, DEFAULT),                  0,  400,   3,  4),
            ("3 TB beside writes",     plan(3 * TB, 1, DEFAULT),              2,  400,   6,  6),
            ("10 TB",                  plan(10 * TB, 1, DEFAULT),             2,  1_000, 21, 6),
            ("10 TB beside writes",    plan(10 * TB, 1, DEFAULT),             2,  400,   21, 6),
            ("a longer interval",      plan(10 * TB, 3, DEFAULT),             2,  1_000, 32, 6),
            ("an interval too long",   plan(10 * TB, 30, DEFAULT),            2,  1_000, 36, 33),
            ("a slow and busy disk",   plan(10 * TB, 1, DEFAULT),             10, 400,   10, 12),
            ("a configured rate",      plan(10 * TB, 1, Configured(8 << 20)), 0,  1_000, 8,  14),
            ("the same beside writes", plan(10 * TB, 1, Configured(8 << 20)), 0,  400,   3,  34),
        ];
        for (name, plan, read_millis, open_millis, rate, days) in rows {
            let speed = scrub(plan, read_millis, open_millis);
            let found = (speed.measured.unwrap() / 1_000_000, plan.period(speed).as_secs() / 86_400);
            assert_eq!(found, (rate, days), "{name}");
        }
    }

    #[test]
    fn a_measurement_outlasts_its_pass_but_not_a_change_of_the_rate() {
        let slow = plan(10 * TB, 1, Configured(8 << 20));
        let mut speed = scrub(slow, 0, 400);
        speed.end_pass();
        for (plan, days) in [(slow, 34), (plan(10 * TB, 1, DEFAULT), 6)] {
            speed.observe(plan, Monotonic(DAY));
            assert_eq!(plan.period(speed).as_secs() / 86_400, days);
        }
    }

    #[test]
    fn the_rest_follows_a_configured_rate() {
        for (bytes, rate, rest) in [
            (100_000, 1_000_000, Duration::from_millis(100)),
            (100, 1_024_000, Duration::from_millis(32)),
            (0, 1_000, Duration::ZERO),
            (0, 0, Duration::MAX),
        ] {
            let plan = plan(TB, 1, Configured(rate));
            assert_eq!(plan.rest(bytes, Duration::ZERO), rest);
        }
    }

    #[test]
    fn a_missing_pass_counts_once_the_broker_has_run_for_a_while() {
        let (at, minute) = (
            |day: i64| Timestamp(day * 86_400_000),
            Duration::from_secs(60),
        );
        for (last_pass, uptime, expected) in [
            (Some(at(1)), minute, minute),
            (Some(at(1)), DAY, DAY * 9),
            (Some(at(11)), DAY, Duration::ZERO),
            (None, DAY * 8, DAY * 8),
        ] {
            assert_eq!(age(last_pass, at(10), uptime), expected);
        }
    }
}
