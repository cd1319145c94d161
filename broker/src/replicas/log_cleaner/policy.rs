//! Decides how fast the log cleaner works. Does no I/O and reads no clock.
//!
//! The cleaner pauses together with the other background work on its disk. It skips these pauses if
//! compaction has fallen behind.

use std::time::Duration;

/// The cleaner works for at least this long between two pauses, so that a compaction pass finishes
/// even if the clock stands still.
const WORK_STEP: Duration = Duration::from_micros(300);
/// The shortest pause for the rate limit.
const MIN_THROTTLE: Duration = Duration::from_millis(10);
/// Growth of the backlog by this many bytes is not significant.
const BACKLOG_SLACK: u64 = 64 * 1024 * 1024;
/// The cleaner does not yield while a disk with logs to compact is this full.
const FULL_PERCENT: u64 = 90;

/// The logs that wait for compaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// Their dirty bytes.
    pub(super) bytes: u64,
    /// How full the fullest of their disks is.
    pub(super) disk_used_percent: u64,
}

/// What the cleaner has observed, across passes. A pass gives one round to each log that was due at
/// its start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Policy {
    /// The backlog at the start of the latest pass.
    pass_backlog: u64,
    /// The backlog at the start of the latest pass that the cleaner began without losing ground.
    baseline: u64,
    /// Set when the backlog has doubled from the baseline, and cleared when it is back there.
    has_grown: bool,
    is_disk_full: bool,
}

impl Policy {
    /// Notes the backlog at the start of a pass.
    pub(super) fn begin_pass(&mut self, backlog: Backlog) {
        let keeps_up = match self.has_grown {
            true => backlog.bytes <= self.baseline + BACKLOG_SLACK,
            // A backlog that appears after an idle pass, however large, is new work and not growth.
            false => self.pass_backlog == 0 || backlog.bytes <= self.pass_backlog,
        };
        if keeps_up {
            self.baseline = backlog.bytes;
            self.has_grown = false;
        }
        self.pass_backlog = backlog.bytes;
        self.note_backlog(backlog);
    }

    /// Notes the backlog during a pass.
    pub(super) fn note_backlog(&mut self, backlog: Backlog) {
        self.has_grown |= backlog.bytes > 2 * self.baseline + BACKLOG_SLACK;
        self.is_disk_full = backlog.disk_used_percent >= FULL_PERCENT;
    }

    /// Whether compaction is too urgent to yield.
    pub(super) fn is_behind(&self) -> bool {
        self.has_grown || self.is_disk_full
    }
}

/// The cleaner's work since its last pause.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) took: Duration,
    pub(super) bytes: u64,
}

/// A pause of the cleaner, by its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    Yield(Duration),
    /// For `log.cleaner.io.max.bytes.per.second`.
    Throttle(Duration),
}

impl Step {
    /// Returns how much longer this step must take to stay within `bytes_per_second`.
    pub(super) fn ahead(self, bytes_per_second: f64) -> Duration {
        let allowed = Duration::try_from_secs_f64(self.bytes as f64 / bytes_per_second);
        allowed.unwrap_or_default().saturating_sub(self.took)
    }

    /// Returns the pause that is due after this step of compaction, if any. `yielding` is how long
    /// background work on the disk must wait for producers' writes. The limit of `bytes_per_second`
    /// always applies.
    pub(super) fn pause(self, yielding: Option<Duration>, bytes_per_second: f64) -> Option<Pause> {
        let ahead = self.ahead(bytes_per_second);
        if let Some(pause) = yielding.filter(|_| self.took >= WORK_STEP) {
            return Some(match ahead > pause {
                true => Pause::Throttle(ahead),
                false => Pause::Yield(pause),
            });
        }
        (ahead >= MIN_THROTTLE).then_some(Pause::Throttle(ahead))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn the_cleaner_yields_to_writes_unless_it_is_behind() {
        // Each row is `(name, passes, disk_used_percent, yields)`. `passes` has one list for each
        // compaction pass, with the backlog sizes in MiB that the cleaner sees during that pass.
        // `yields` says whether the cleaner still pauses for producers' writes after the last pass.
        type Passes = &'static [&'static [u64]];
        let rows: [(&str, Passes, u64, bool); 11] = [
            ("a large log becomes due",    &[&[0], &[90_000, 90_000]],            50, true),
            ("a steady backlog",           &[&[900, 1_800], &[900, 1_800]],       50, true),
            ("a small backlog triples",    &[&[10], &[20], &[30]],                50, true),
            ("it doubles within a pass",   &[&[1_000, 1_500, 2_100]],             50, false),
            ("it grows from pass to pass", &[&[1_000], &[1_500], &[2_100]],       50, false),
            ("it grows, but not steadily", &[&[900], &[1_500], &[1_400], &[2_100]], 50, true),
            ("it is catching up",          &[&[1_000, 3_000], &[2_000], &[1_500]], 50, false),
            ("it has caught up",           &[&[1_000, 3_000], &[2_000], &[1_000]], 50, true),
            ("new work after catching up", &[&[1_000, 3_000], &[0], &[5_000]],    50, true),
            ("the disk has room",          &[&[1_000]],                           89, true),
            ("the disk is getting full",   &[&[1_000]],                           90, false),
        ];
        for (name, passes, disk_used_percent, yields) in rows {
            let mut policy = Policy::default();
            let backlog = |mib: &u64| Backlog { bytes: mib << 20, disk_used_percent };
            for pass in passes {
                policy.begin_pass(backlog(&pass[0]));
                pass[1..].iter().for_each(|mib| policy.note_backlog(backlog(mib)));
            }
            assert_eq!(!policy.is_behind(), yields, "{name}");
        }
    }

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn a_pause_follows_the_work_and_keeps_the_rate_limit() {
        let micros = Duration::from_micros;
        let (yielding, throttled) = (|n| Some(Pause::Yield(micros(n))), |n| Some(Pause::Throttle(micros(n))));
        // Each row is `(name, yields, took, bytes, limit, pause)`.
        // - `yields` says whether the cleaner must pause for producers' writes.
        // - `took` (in microseconds) and `bytes` describe the work since the last pause.
        // - `limit` is the rate limit in bytes per second.
        // - `pause` is the expected result.
        let rows = [
            ("full speed",             false, 900_000, 1_000, f64::MAX, None),
            ("a step is under way",    true,  299,     1_000, f64::MAX, None),
            ("a step is over",         true,  300,     1_000, f64::MAX, yielding(9_000)),
            ("above the limit",        false, 1_000,   1_000, 2e3,      throttled(499_000)),
            ("barely above it",        false, 495_000, 1_000, 2e3,      None),
            ("the limit is stricter",  true,  1_000,   1_000, 2e3,      throttled(499_000)),
            ("yielding is stricter",   true,  1_000,   1_000, 1e6,      yielding(9_000)),
            ("a limit of 0 is none",   false, 1_000,   1_000, 0.0,      None),
        ];
        for (name, yields, took, bytes, limit, pause) in rows {
            assert_eq!(Step { took: micros(took), bytes }.pause(yields.then_some(micros(9_000)), limit), pause, "{name}");
        }
    }
}
