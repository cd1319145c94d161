//! Detects when a disk hangs and when it recovers.
//!
//! This module does no I/O and reads no clock. The caller checks each disk periodically, and
//! durations are measured by counting those checks. A process that was paused as a whole therefore
//! does not mistake its disks for hung.

use std::collections::HashMap;
use std::time::Duration;

/// The interval between checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A disk operation that is still in flight in this many consecutive checks has taken at least 2.5
/// s, and counts as hung. A sync of one or two seconds is merely slow.
const CHECKS_PER_OPERATION: u32 = 11;

/// The whole disk counts as hung once this many periodic checks (5 s) have found hung operations on
/// it.
const CHECKS_UNTIL_HUNG: u32 = 20;

/// The hang detector for one log directory's disk.
#[derive(Debug, Default)]
pub struct DiskWatch {
    /// For each disk operation in progress, by its id, the number of periodic checks that have
    /// found it still running.
    seen: HashMap<u64, u32>,
    completed: u64,
    /// For how many periodic checks the disk has had operations that are taking too long.
    hung_checks: u32,
    hangs: bool,
}

impl DiskWatch {
    /// Runs one periodic check of the disk, and returns whether it is hung. `under_way` has the ids
    /// of the disk operations in flight, and `completed` is the number that have completed so far.
    pub fn check(&mut self, under_way: &[u64], completed: u64) -> bool {
        let hung = |seen: &u32| *seen >= CHECKS_PER_OPERATION;
        let ended = |number: &u64| !under_way.contains(number);
        let late = self
            .seen
            .iter()
            .filter(|(number, seen)| ended(number) && hung(seen));
        let late = late.count() as u64;
        let in_time = (completed - self.completed).saturating_sub(late);
        self.completed = completed;
        let seen = |number: &u64| (*number, self.seen.get(number).map_or(1, |seen| seen + 1));
        self.seen = under_way.iter().map(seen).collect();
        let oldest = self.seen.values().copied().max().unwrap_or(0);
        if hung(&oldest) {
            self.hung_checks = self.hung_checks.max(CHECKS_PER_OPERATION - 1) + 1;
        } else if in_time > 0 {
            self.hung_checks = 0;
        } else if self.hung_checks > 0 && !under_way.is_empty() {
            // A disk operation was recently found to be hung, and no operation has completed at
            // normal speed since. Count the disk as hanging in this check too, because the
            // operation that is now in flight may hang too.
            self.hung_checks += 1;
        } else {
            // The disk is idle, or no operation has hung recently. Gradually reduce the count of
            // checks that found the disk hanging.
            self.hung_checks = self.hung_checks.saturating_sub(1);
        }
        self.hangs = match self.hangs {
            // A hung disk counts as healthy again only after an operation completes in time. Being
            // idle is not enough.
            true => in_time == 0 || hung(&oldest),
            false => self.hung_checks >= CHECKS_UNTIL_HUNG,
        };
        self.hangs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates back-to-back syncs that each last for the duration `each`. Returns the
    /// milliseconds until the disk counts as hung, or `None` if it does not within `looks` checks.
    fn hangs_after(each: Duration, looks: u32) -> Option<u128> {
        let mut watch = DiskWatch::default();
        (1..=looks).find_map(|check| {
            let now = CHECK_INTERVAL * check;
            let done = now.as_millis() / each.as_millis();
            let hangs = watch.check(&[done as u64 + 1], done as u64);
            hangs.then_some(now.as_millis())
        })
    }

    #[test]
    fn slow_disks_do_not_hang() {
        let rows = [
            (20, None),
            (700, None),
            (2_000, None),
            (2_400, None),
            (3_000, Some(5_000)),
            (60_000, Some(5_000)),
        ];
        for (each, after) in rows {
            let found = hangs_after(Duration::from_millis(each), 1_000);
            assert_eq!(found, after, "syncs of {each} ms");
        }
    }

    #[test]
    fn one_long_sync_among_others_is_forgiven() {
        let mut watch = DiskWatch::default();
        for check in 0..200 {
            // There is always one sync in flight that takes four seconds (16 checks), but other
            // operations keep completing, so the disk must not count as hung.
            assert!(!watch.check(&[1_000 + check / 16], check * 5), "{check}");
        }
    }

    #[test]
    fn a_disk_is_back_when_it_has_answered() {
        let mut watch = DiskWatch::default();
        assert!((0..100).any(|_| watch.check(&[1, 2], 0)));
        assert!(watch.check(&[2], 1), "one came late, one is still missing");
        assert!(watch.check(&[], 2), "both came late");
        assert!(watch.check(&[], 2), "nobody asks it");
        assert!(watch.check(&[3], 2), "it is asked");
        assert!(!watch.check(&[], 3), "it answers");
        assert!(!watch.check(&[4], 3));
    }

    #[test]
    fn after_a_stop_of_the_process_nothing_hangs() {
        let mut watch = DiskWatch::default();
        assert!(!watch.check(&[1], 0));
        // Time is measured in checks. However long the process pauses between two checks, an
        // operation that spans the pause must not make the disk count as hung.
        assert!(!watch.check(&[1], 0));
        assert!(!watch.check(&[], 1));
    }
}
