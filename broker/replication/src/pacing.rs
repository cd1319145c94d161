//! Decides when background work may use a disk (docs/adr/0050-background-work-runs-in-periods.md).
//!
//! All such work runs in the first part of each second, and pauses for the rest. Comparing the
//! latency of acknowledged writes in the two parts gives the delay that the work causes. That delay
//! hardly depends on how long the work runs, so the share computed from it does not oscillate.
//!
//! Invariant: work never gets less than [`Share::MIN`] of a second, whatever the clocks say.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use kuorum_protocol::{Monotonic, Now, Timestamp};

/// Periods follow the wall clock, so that all brokers pause at the same time.
const PERIOD_MS: i64 = 1_000;
/// One period in this many is a probe: background work gets its minimum share, so that the latency
/// of undisturbed writes can be measured.
const PROBE_EVERY: i64 = 8;
/// Writes count as undisturbed from this percentage of a period on, if work has paused in time.
const UNDISTURBED_FROM: u8 = 75;
/// The percentage of a period that work in flight gets to finish after its pause has begun.
const DRAIN: u8 = 20;
/// How many percentage points a share can rise in one period. It can fall at once.
const MAX_RISE: u8 = 10;
/// Background work may raise the mean latency of writes by half, or by this much if that is more.
const MIN_ALLOWED_DELAY: Duration = Duration::from_micros(500);
/// A disk without writes for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// Latencies are medians over this many periods, so that one stall changes nothing.
const HISTORY: usize = 3;
/// How long a backlog is observed before its trend is judged.
const TREND_WINDOW: Duration = Duration::from_secs(10);
/// A transfer counts as stalled if a measurement window lasts this long, which happens only if
/// nothing is transferred.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// The shortest time over which a rate is measured. A shorter measurement would depend on how much
/// of it fell into a pause.
const MIN_RATE_WINDOW: Duration = Duration::from_secs(2);

/// The percentage of each period in which background work may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share(u8);

impl Share {
    /// The smallest share. It is below half, so that the median write is not disturbed by
    /// background work.
    pub const MIN: Self = Self(40);
    pub const FULL: Self = Self(100);

    /// Returns the allowed share that is nearest to `percent`.
    #[must_use]
    pub fn new(percent: u8) -> Self {
        Self(percent).clamp(Self::MIN, Self::FULL)
    }

    #[must_use]
    pub fn percent(self) -> u8 {
        self.0
    }

    /// Returns how long work must wait at `now`, if at all.
    #[must_use]
    pub fn pause(self, now: Timestamp) -> Option<Duration> {
        let left = PERIOD_MS - now.0.rem_euclid(PERIOD_MS);
        (phase(now) >= self.0).then(|| Duration::from_millis(left.unsigned_abs()))
    }

    /// Returns the largest share that keeps the mean delay within its limit, given the latency of
    /// writes while work runs and while it pauses.
    fn for_latencies(disturbed: Duration, undisturbed: Duration) -> Self {
        let allowed = MIN_ALLOWED_DELAY.max(undisturbed / 2);
        let delay = disturbed.saturating_sub(undisturbed).max(allowed);
        Self::new((100 * allowed.as_micros() / delay.as_micros()) as u8)
    }
}

impl Default for Share {
    fn default() -> Self {
        Self::FULL
    }
}

fn period(at: Timestamp) -> i64 {
    at.0.div_euclid(PERIOD_MS)
}

/// Returns the percentage of its period that has passed.
fn phase(at: Timestamp) -> u8 {
    (at.0.rem_euclid(PERIOD_MS) * 100 / PERIOD_MS) as u8
}

/// The latency of writes in one part of each period: either while background work runs, or while it
/// pauses.
#[derive(Clone, Debug, Default)]
struct Latency {
    total: Duration,
    writes: u32,
    /// The means of the latest periods that had such writes.
    means: VecDeque<Duration>,
}

impl Latency {
    fn record(&mut self, took: Duration) {
        self.total += took;
        self.writes = self.writes.saturating_add(1);
    }

    /// Ends a period, and returns the median of the means, or zero if there was never a write.
    fn end_period(&mut self) -> Duration {
        if let Some(mean) = self.total.checked_div(self.writes) {
            self.means.truncate(HISTORY - 1);
            self.means.push_front(mean);
        }
        (self.total, self.writes) = Default::default();
        let mut sorted = Vec::from(self.means.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or_default()
    }
}

/// Computes one disk's [`Share`] from the latency of its writes.
#[derive(Clone, Debug, Default)]
pub struct DiskPacer {
    period: i64,
    share: Share,
    last_write: Option<Monotonic>,
    disturbed: Latency,
    undisturbed: Latency,
}

impl DiskPacer {
    /// Records a write that a producer waited for from `began` until `now`.
    pub fn record_write(&mut self, began: Now, now: Now) {
        let has_drained = self.share(now).0 + DRAIN <= UNDISTURBED_FROM;
        self.last_write = Some(now.monotonic);
        let took = now.monotonic.since(began.monotonic);
        if phase(began.wall) < Share::MIN.0 {
            self.disturbed.record(took);
        } else if has_drained
            && phase(began.wall) >= UNDISTURBED_FROM
            && period(began.wall) == self.period
        {
            self.undisturbed.record(took);
        }
    }

    #[must_use]
    pub fn has_writes(&self, now: Monotonic) -> bool {
        self.last_write.is_some_and(|at| now.since(at) < IDLE_AFTER)
    }

    /// Returns the share of the current period.
    pub fn share(&mut self, now: Now) -> Share {
        // A thread that read the clock just before a period ended must not bring that period back.
        if !(self.period - 1..=self.period).contains(&period(now.wall)) {
            self.period = period(now.wall);
            let target =
                Share::for_latencies(self.disturbed.end_period(), self.undisturbed.end_period());
            self.share = target.min(Share::new(self.share.0 + MAX_RISE));
        }
        if !self.has_writes(now.monotonic) {
            Share::FULL
        } else if self.period % PROBE_EVERY == 0 {
            Share::MIN
        } else {
            self.share
        }
    }
}

/// What a leader tells a follower that is outside the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUp {
    /// The leader's bytes from the fetch offset on. If the response has no records, the number is
    /// only a rough estimate.
    pub remaining_bytes: u64,
    /// The share of time that the leader's disk allows for background work, or `None` if the
    /// follower must not be slowed down at all.
    pub share: Option<Share>,
}

/// The progress of a copy or an upload whose source may still grow.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    remaining: u64,
    /// When the measurement window began, and the bytes that remained then. The first transfer
    /// begins a window.
    window: Option<(Monotonic, u64)>,
    /// The bytes transferred in the window.
    transferred: u64,
    is_behind: bool,
}

impl Progress {
    /// Starts with an estimate of the `remaining` bytes, which the first transfer replaces.
    #[must_use]
    pub fn new(remaining: u64) -> Self {
        Self {
            remaining,
            window: None,
            transferred: 0,
            is_behind: false,
        }
    }

    /// Records that `bytes` of the `remaining` ones were transferred. Returns by how much the
    /// remainder has shrunk since the previous transfer.
    pub fn advance(&mut self, bytes: u64, remaining: u64, now: Monotonic) -> i64 {
        // Ignore an empty response. The partition may only be waiting for its turn in the fetcher,
        // so it is not necessarily falling behind, and `remaining` is only an estimate.
        if bytes == 0 {
            return 0;
        }
        let previous = self.window.map_or(remaining, |_| self.remaining);
        let (began, before) = *self.window.get_or_insert((now, remaining));
        self.remaining = remaining.saturating_sub(bytes);
        self.transferred += bytes;
        if now.since(began) >= TREND_WINDOW {
            self.is_behind |= before.saturating_sub(self.remaining) < self.transferred / 2;
            self.window = Some((now, self.remaining));
            self.transferred = 0;
        }
        previous.cast_signed() - self.remaining.cast_signed()
    }

    /// Whether the source has grown by more than half of the bytes transferred in a window. The
    /// transfer is then no longer paced until it ends, because pacing would make it fall behind
    /// again.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    #[must_use]
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining
    }
}

/// How fast all of a broker's catching-up replicas together reduce their lag, in bytes. Replicas
/// that have finished count too, because the remaining replicas take over their bandwidth.
#[derive(Clone, Copy, Debug, Default)]
pub struct GainRate {
    /// When the previous and the current window began, and the bytes gained since then.
    windows: Option<[(Monotonic, i64); 2]>,
}

impl GainRate {
    /// Records a result of [`Progress::advance`].
    pub fn record(&mut self, gained: i64, now: Monotonic) {
        let windows = self.windows.get_or_insert([(now, 0); 2]);
        // A tight throttle may allow less than one batch in a window, so a window does not end
        // until some bytes have been gained.
        if gained == 0 {
            return;
        }
        let [previous, current] =
            windows.map(|(began, total)| (began, total.saturating_add(gained)));
        *windows = match now.since(current.0) {
            age if age >= STALLED_AFTER => [(now, 0); 2],
            age if age >= TREND_WINDOW => [current, (now, 0)],
            _ => [previous, current],
        };
    }

    /// Returns by how many bytes a second the remainder has lately shrunk, once that is known.
    #[must_use]
    pub fn per_second(&self, now: Monotonic) -> Option<i64> {
        let [(began, gained), current] = self.windows?;
        if now.since(current.0) >= STALLED_AFTER {
            return Some(0);
        }
        let elapsed = now.since(began);
        (elapsed >= MIN_RATE_WINDOW).then(|| (gained as f64 / elapsed.as_secs_f64()) as i64)
    }
}
