//! Decides when background work may use a disk (docs/adr/0050-background-work-runs-in-periods.md).
//!
//! All such work runs in the first part of each second, and pauses for the rest. Comparing the
//! latency of acknowledged writes in the two parts gives the delay that the work causes. That delay
//! hardly depends on how long the work runs, so the work's share of each second, which is computed
//! from the delay, does not oscillate.
//!
//! Invariant: work never gets less than [`Share::MIN`] of a second, whatever the clocks say.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use kuorum_protocol::{Monotonic, Now, Timestamp};

/// The length of a period, in which background work first runs and then pauses. Periods follow the
/// wall clock, so that all brokers pause at the same time.
const PERIOD_MS: i64 = 1_000;
/// In one of every `PROBE_EVERY` periods, background work runs for only the minimum time, so that
/// the latency of undisturbed writes can be measured.
const PROBE_EVERY: i64 = 8;
/// A write counts as undisturbed by background work only if at least this percentage of the period
/// has passed halfway through the write. The halfway point is used because, between distant
/// brokers, that is when the followers write the records to their disks.
const UNDISTURBED_FROM: u8 = 75;
/// The time that background I/O in flight is given to finish once a pause begins, as a percentage
/// of a period.
const DRAIN: u8 = 20;
/// The most that background work's share of the time can rise in one period, in percentage points.
/// The share can fall by any amount.
const MAX_RISE: u8 = 10;
/// Background work may raise the mean latency of writes by half, or by this much if that is more.
const MIN_ALLOWED_DELAY: Duration = Duration::from_micros(500);
/// A disk without writes for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// Latencies are medians over this many periods, so that one stall changes nothing.
const HISTORY: usize = 3;
/// How long a backlog is observed before its trend is judged.
const TREND_WINDOW: Duration = Duration::from_secs(10);
/// A transfer counts as stalled if its rate measurement has been open this long, which happens only
/// if no bytes are transferred.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// The shortest time over which a transfer rate is measured. A shorter measurement would depend on
/// how much of it fell into a pause of background work.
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

    /// Returns how long background work must wait for the next period, or `None` if it may run at
    /// `now`.
    #[must_use]
    pub fn pause(self, now: Timestamp) -> Option<Duration> {
        let left = PERIOD_MS - now.0.rem_euclid(PERIOD_MS);
        (phase(now) >= self.0).then(|| Duration::from_millis(left.unsigned_abs()))
    }

    /// Returns the largest share that keeps the mean delay of writes within its limit. Writes take
    /// `disturbed` while background work runs, and `undisturbed` while it pauses.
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

/// Returns how much of the current pacing period has passed at the time `at`, as a percentage.
fn phase(at: Timestamp) -> u8 {
    (at.0.rem_euclid(PERIOD_MS) * 100 / PERIOD_MS) as u8
}

/// Whether a write ran while background work was paused. `share` is the part of the write's period
/// in which background work was allowed to run.
fn is_undisturbed(began: Timestamp, took: Duration, share: Share) -> bool {
    let midpoint = Timestamp(began.0.saturating_add((took / 2).as_millis() as i64));
    share.0 + DRAIN <= phase(began).min(UNDISTURBED_FROM)
        && period(midpoint) == period(began)
        && phase(midpoint) >= UNDISTURBED_FROM
}

/// The latency of writes in one part of each period: either while background work runs, or while it
/// pauses.
#[derive(Clone, Debug, Default)]
struct Latency {
    total: Duration,
    writes: u32,
    /// The mean write latency in each of the latest periods that recorded a write here, newest
    /// first.
    means: VecDeque<Duration>,
}

impl Latency {
    fn record(&mut self, took: Duration) {
        self.total += took;
        self.writes = self.writes.saturating_add(1);
    }

    /// Ends a period, and returns the median of the recent periods' mean latencies, or zero if
    /// there was never a write.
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
    /// Background work's share of the previous period. It is needed to classify writes that began
    /// in that period and end in the current one.
    previous_share: Share,
    last_write: Option<Monotonic>,
    disturbed: Latency,
    undisturbed: Latency,
}

impl DiskPacer {
    /// Records a write that a producer waited for from `began` until `now`.
    pub fn record_write(&mut self, began: Now, now: Now) {
        let current = self.share(now);
        self.last_write = Some(now.monotonic);
        let share = match self.period - period(began.wall) {
            0 => current,
            1 => self.previous_share,
            _ => Share::FULL,
        };
        let took = now.monotonic.since(began.monotonic);
        if phase(began.wall) < Share::MIN.0 {
            self.disturbed.record(took);
        } else if is_undisturbed(began.wall, took, share) {
            self.undisturbed.record(took);
        }
    }

    #[must_use]
    pub fn has_writes(&self, now: Monotonic) -> bool {
        self.last_write.is_some_and(|at| now.since(at) < IDLE_AFTER)
    }

    /// Returns the percentage of the current period in which background work may run.
    pub fn share(&mut self, now: Now) -> Share {
        // A thread that read the clock just before a period ended must not bring that period back.
        if !(self.period - 1..=self.period).contains(&period(now.wall)) {
            self.previous_share = match period(now.wall) - self.period {
                1 => self.current_share(now.monotonic),
                _ => Share::FULL,
            };
            self.period = period(now.wall);
            let target =
                Share::for_latencies(self.disturbed.end_period(), self.undisturbed.end_period());
            self.share = target.min(Share::new(self.share.0 + MAX_RISE));
        }
        self.current_share(now.monotonic)
    }

    fn current_share(&self, now: Monotonic) -> Share {
        if !self.has_writes(now) {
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
    /// When the current window for measuring progress began, and the bytes that remained then.
    /// `None` until the first transfer.
    window: Option<(Monotonic, u64)>,
    /// The bytes transferred since the current measurement window began.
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
        // An empty response says nothing about progress. The partition may only be waiting for its
        // turn in the fetcher, and `remaining` is then a rough estimate.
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

    /// Whether, in any measurement window, the source grew more than half as fast as the transfer.
    /// Such a transfer is not paused again, because it might never finish.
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
    /// The previous and the current measurement window. Each has its start time, and the bytes by
    /// which the lag has shrunk since then.
    windows: Option<[(Monotonic, i64); 2]>,
}

impl GainRate {
    /// Records that a replica's lag has shrunk by `gained` bytes, as returned by
    /// [`Progress::advance`].
    pub fn record(&mut self, gained: i64, now: Monotonic) {
        let windows = self.windows.get_or_insert([(now, 0); 2]);
        // A tight throttle may allow less than one batch in a measurement window, so a window does
        // not end until the lag has changed.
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

    /// Returns the recent rate at which the replicas' lag shrinks, in bytes per second, or `None`
    /// if it is not known yet.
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
