//! Detects when a disk hangs and when it recovers, and decides how its directory is used meanwhile.
//!
//! This module does no I/O and reads no clock. The caller checks each disk periodically, and
//! durations are measured by counting those checks. A process that was paused as a whole therefore
//! does not mistake its disks for hung.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_metadata::rpc::condition::{HangVerdict, SyncStatus};

/// The interval between checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A disk operation that is still in flight in this many consecutive checks has taken at least 2.5
/// s, and counts as hung. A sync of one or two seconds is merely slow.
const CHECKS_PER_OPERATION: u32 = 11;

/// The whole disk counts as hung once this many periodic checks (5 s) have found hung operations on
/// it.
const CHECKS_UNTIL_HUNG: u32 = 20;

/// After a sync completes, the disk counts as working for this many checks (3 s). This must be
/// shorter than the time needed to detect a hang. If storage that several disks share stalls, they
/// then all stop counting as working before the first one counts as hung.
const CHECKS_IN_TIME: u32 = 12;

/// After a very slow operation, a disk keeps the status `Late` for twice the operation's duration,
/// but for at most this many checks (30 s). When shared storage recovers, this gives the other
/// disks time to complete their own slow operations.
const MAX_LATE_CHECKS: u32 = 120;

/// A disk is probed with a directory sync only after this many checks in which no sync has
/// completed promptly.
const CHECKS_UNTIL_PROBE: u32 = 4;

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
    /// The number of periodic checks since a sync last completed promptly, or `None` if none ever
    /// has.
    since_in_time: Option<u32>,
    /// For how many more periodic checks the disk's status stays `SyncStatus::Late`.
    late_checks: u32,
}

/// How a log directory is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    #[default]
    Normal,
    /// The disk is hung. Only the replicas that are still in the ISR are served, and neither
    /// metadata changes nor background work wait for the disk.
    Restricted,
    /// The disk is hung, nothing on it is served, and heartbeats report it as offline.
    Offline,
}

impl Usage {
    /// Returns how the directory must be used, given its disk's status and the controller's verdict
    /// on the disk.
    #[must_use]
    pub fn next(
        self,
        status: SyncStatus,
        verdict: Option<HangVerdict>,
        is_listed_online: bool,
    ) -> Self {
        match (status, verdict) {
            // An offline directory may return to service only after the cluster metadata has
            // recorded it as offline. Until then, the controllers may not have started new leader
            // epochs for its partitions.
            _ if self == Self::Offline && is_listed_online => self,
            (SyncStatus::Hung, Some(HangVerdict::Dispensable)) => Self::Offline,
            (SyncStatus::Hung, Some(HangVerdict::Needed) | None) => self.max(Self::Restricted),
            _ => Self::Normal,
        }
    }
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
        self.since_in_time = match in_time {
            0 => self.since_in_time.map(|checks| checks.saturating_add(1)),
            _ => Some(0),
        };
        self.late_checks = self.late_checks.saturating_sub(1);
        if hung(&oldest) {
            self.late_checks =
                (self.late_checks).max(oldest.saturating_mul(2).min(MAX_LATE_CHECKS));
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

    /// Returns how promptly the disk completes syncs, according to the periodic checks so far.
    pub fn status(&self) -> SyncStatus {
        if self.hangs {
            SyncStatus::Hung
        } else if self.late_checks > 0 {
            SyncStatus::Late
        } else if self.has_synced_within(CHECKS_IN_TIME) {
            SyncStatus::InTime
        } else {
            SyncStatus::Idle
        }
    }

    /// Whether the disk should be probed by syncing its directory.
    ///
    /// Such a sync can be fast even while writes hang, and would then hide the hang. So a disk is
    /// not probed while it has operations in flight, or while its status is `Late`.
    pub fn needs_probe(&self) -> bool {
        self.seen.is_empty()
            && self.status() != SyncStatus::Late
            && !self.has_synced_within(CHECKS_UNTIL_PROBE)
    }

    fn has_synced_within(&self, checks: u32) -> bool {
        self.since_in_time.is_some_and(|since| since < checks)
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
    fn only_a_recent_sync_without_late_ones_shows_that_a_disk_works() {
        // Each character stands for one second.
        // - `seconds` says what the disk does: it completes syncs (`s`), is idle (`.`), or is still
        //   running one operation (`-`).
        // - `expected` is the disk's status: `InTime` (`T`), `Idle` (`.`), `Late` (`L`) or `Hung`
        //   (`H`).
        for (seconds, expected) in [
            ("..s....", "..TTT.."),
            ("s--ss", "TTTTT"),
            ("s---sssssss", "TTTLLLLLLTT"),
            ("s------..ssssssssss", "TTTLLHHHHLLLLLLLLLT"),
        ] {
            let (mut watch, mut completed, mut was_waiting) = (DiskWatch::default(), 0, false);
            let statuses = seconds.chars().map(|second| {
                for _ in 0..4 {
                    let is_waiting = second == '-';
                    let ended = std::mem::replace(&mut was_waiting, is_waiting) && !is_waiting;
                    completed += u64::from(second == 's' || ended);
                    watch.check(if is_waiting { &[1] } else { &[] }, completed);
                }
                match watch.status() {
                    SyncStatus::InTime => 'T',
                    SyncStatus::Idle => '.',
                    SyncStatus::Late => 'L',
                    SyncStatus::Hung => 'H',
                }
            });
            assert_eq!(String::from_iter(statuses), expected, "{seconds}");
        }
    }

    #[test]
    fn a_hung_directory_goes_offline_only_if_it_is_dispensable() {
        use HangVerdict::{Dispensable, Needed, Shared};
        use SyncStatus::{Hung, Late};
        use Usage::{Normal, Offline, Restricted};
        for row @ (before, status, verdict, is_listed_online, after) in [
            (Normal, Late, Some(Dispensable), true, Normal),
            (Normal, Hung, None, true, Restricted),
            (Restricted, Hung, Some(Shared), true, Normal),
            (Restricted, Hung, Some(Needed), true, Restricted),
            (Restricted, Hung, Some(Dispensable), true, Offline),
            (Restricted, Late, Some(Needed), true, Normal),
            (Offline, Hung, None, false, Offline),
            (Offline, Hung, Some(Shared), false, Normal),
            (Offline, Late, None, true, Offline),
            (Offline, Late, None, false, Normal),
        ] {
            assert_eq!(
                before.next(status, verdict, is_listed_online),
                after,
                "{row:?}"
            );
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

    /// A slow disk must not be probed with a directory sync. The probe could complete quickly
    /// between two slow operations, and the disk would then never count as hung.
    #[test]
    fn only_an_idle_disk_that_is_not_late_is_probed() {
        // A step is `(operation, checks)`: the disk operation with this id keeps running for this
        // many periodic checks. `None` means that the disk is idle. The `bool` in each row says
        // whether the disk should be probed after the row's steps.
        type Step = (Option<u64>, u32);
        let rows: [(&[Step], bool); 5] = [
            (&[(None, 4)], true),
            (&[(Some(1), 4)], false),
            (&[(Some(1), 12), (Some(2), 1)], false),
            (&[(Some(1), 12), (None, 1)], false),
            (&[(Some(1), 25), (None, 1)], true),
        ];
        for (steps, expected) in rows {
            let mut watch = DiskWatch::default();
            for (operation, checks) in steps {
                for _ in 0..*checks {
                    watch.check(operation.as_slice(), 0);
                }
            }
            assert_eq!(watch.needs_probe(), expected, "{steps:?}");
        }
    }
}
