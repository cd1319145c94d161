//! Tracks a disk's in-flight operations, so that a watchdog can detect a hung disk.
//!
//! No clock is read. Each operation has a number, and the watchdog considers it stuck if it keeps
//! seeing that number.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::shortage::ShortageWait;
use super::space::SpaceGauge;

/// The maximum number of concurrent disk operations that are tracked. Further ones go untracked,
/// because the oldest are enough to detect a hung disk.
const SLOTS: usize = 64;

/// The in-flight operations of one log directory.
pub struct DiskActivity {
    /// Each slot holds the sequence number of one disk operation in progress, or 0 if it is free.
    slots: [AtomicU64; SLOTS],
    started: AtomicU64,
    /// The number of completed syncs. Unlike a read or write, which the page cache may serve, a
    /// completed sync proves that the disk responds.
    completed_syncs: AtomicU64,
    /// Whether [`Self::simulate_sync`] is running.
    is_simulating: AtomicBool,
    is_hung: AtomicBool,
    space: SpaceGauge,
    pub(super) shortage: ShortageWait,
    /// The total duration and the number of the flushes since `take_flush_time`.
    flushes: Mutex<(Duration, u32)>,
}

impl Default for DiskActivity {
    fn default() -> Self {
        Self {
            slots: [const { AtomicU64::new(0) }; SLOTS],
            started: AtomicU64::new(0),
            completed_syncs: AtomicU64::new(0),
            is_simulating: AtomicBool::new(false),
            is_hung: AtomicBool::new(false),
            space: SpaceGauge::default(),
            shortage: ShortageWait::new(false),
            flushes: Mutex::default(),
        }
    }
}

impl fmt::Debug for DiskActivity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pulse")
            .field("under_way", &self.in_flight())
            .finish_non_exhaustive()
    }
}

/// A guard that frees an operation's slot when it ends, even by a panic.
struct SlotGuard<'a>(&'a AtomicU64);

impl Drop for SlotGuard<'_> {
    fn drop(&mut self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl DiskActivity {
    /// Creates the tracker of a real disk, whose operations sleep while they wait for file
    /// descriptors, memory or space.
    pub(super) fn of_real_disk() -> Self {
        Self {
            shortage: ShortageWait::new(true),
            ..Self::default()
        }
    }

    /// Runs and tracks an operation that the page cache may serve, as it does most writes.
    pub(crate) fn track<R>(&self, operation: impl FnOnce() -> R) -> R {
        let _slot = self.take_slot();
        operation()
    }

    fn take_slot(&self) -> Option<SlotGuard<'_>> {
        let number = self.started.fetch_add(1, Ordering::Relaxed) + 1;
        let first = number as usize % SLOTS;
        let mut slots = self.slots[first..].iter().chain(&self.slots[..first]);
        let slot = slots.find(|slot| {
            let free = slot.compare_exchange(0, number, Ordering::Relaxed, Ordering::Relaxed);
            free.is_ok()
        });
        slot.map(SlotGuard)
    }

    /// Runs and tracks a sync. Its completion shows that the disk itself responds.
    pub(crate) fn track_sync<R>(&self, sync: impl FnOnce() -> R) -> R {
        let result = self.track(sync);
        if !self.is_simulating.load(Ordering::Relaxed) {
            self.completed_syncs.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    /// For simulations, whose disk operations take no time: tracks a sync that lasts until `done`.
    /// No other sync counts as completed meanwhile.
    pub async fn simulate_sync(&self, done: impl Future<Output = ()>) {
        let _slot = self.take_slot();
        self.is_simulating.store(true, Ordering::Relaxed);
        done.await;
        self.is_simulating.store(false, Ordering::Relaxed);
        self.completed_syncs.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the tracker of the disk's free space.
    pub fn space(&self) -> &SpaceGauge {
        &self.space
    }

    /// Notes how long the disk took to flush a log.
    pub fn flushed(&self, took: Duration) {
        let (total, count) = &mut *self.flushes.lock();
        *total += took;
        *count = count.saturating_add(1);
    }

    /// Returns the mean duration of the flushes since the previous call, if there were any.
    pub fn take_flush_time(&self) -> Option<Duration> {
        let (total, count) = std::mem::take(&mut *self.flushes.lock());
        total.checked_div(count)
    }

    /// Returns whether the watchdog considers the disk hung.
    #[must_use]
    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::Relaxed)
    }

    /// Notes whether the watchdog considers the disk hung.
    pub fn set_hung(&self, is_hung: bool) {
        self.is_hung.store(is_hung, Ordering::Relaxed);
    }

    /// Returns the sequence numbers of the disk operations in progress. A number that keeps
    /// appearing indicates a stuck operation.
    #[must_use]
    pub fn in_flight(&self) -> Vec<u64> {
        let numbers = self.slots.iter().map(|slot| slot.load(Ordering::Relaxed));
        numbers.filter(|number| *number > 0).collect()
    }

    /// Returns the number of completed syncs.
    #[must_use]
    pub fn completed_syncs(&self) -> u64 {
        self.completed_syncs.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_under_way_is_seen_until_it_ends() {
        let activity = DiskActivity::default();
        assert!(activity.in_flight().is_empty());
        activity.track(|| {
            assert_eq!(activity.in_flight(), [1]);
            activity.track_sync(|| assert_eq!(activity.in_flight(), [1, 2]));
            assert_eq!(activity.in_flight(), [1]);
        });
        assert!(activity.in_flight().is_empty());
        assert_eq!(activity.completed_syncs(), 1);
    }

    #[test]
    fn more_than_can_be_seen_go_on_all_the_same() {
        fn deeper(activity: &DiskActivity, left: usize) {
            if left > 0 {
                activity.track(|| deeper(activity, left - 1));
            } else {
                assert_eq!(activity.in_flight().len(), SLOTS);
            }
        }
        let activity = DiskActivity::default();
        deeper(&activity, SLOTS + 5);
        assert!(activity.in_flight().is_empty());
    }
}
