//! Tracks a disk's in-flight operations, so that a watchdog can detect a hung disk.
//!
//! No clock is read. Each operation has a number, and the watchdog considers it stuck if it keeps
//! seeing that number.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The most operations tracked at once. The earliest ones are enough to detect a hung disk.
const PLACES: usize = 64;

/// The in-flight operations of one log directory.
pub struct Pulse {
    /// The number of each in-flight operation, or 0 for a free slot.
    places: [AtomicU64; PLACES],
    begun: AtomicU64,
    /// The number of completed syncs, which the page cache alone cannot serve.
    answered: AtomicU64,
    hangs: AtomicBool,
}

impl Default for Pulse {
    fn default() -> Self {
        Self {
            places: [const { AtomicU64::new(0) }; PLACES],
            begun: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            hangs: AtomicBool::new(false),
        }
    }
}

impl fmt::Debug for Pulse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pulse")
            .field("under_way", &self.under_way())
            .finish_non_exhaustive()
    }
}

/// A guard that frees an operation's slot when it ends, even by a panic.
struct Place<'a>(&'a AtomicU64);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl Pulse {
    /// Runs and tracks an operation that the page cache may serve, as it does most writes.
    pub(crate) fn during<R>(&self, operation: impl FnOnce() -> R) -> R {
        let number = self.begun.fetch_add(1, Ordering::Relaxed) + 1;
        let first = number as usize % PLACES;
        let mut places = self.places[first..].iter().chain(&self.places[..first]);
        let place = places.find(|place| {
            let free = place.compare_exchange(0, number, Ordering::Relaxed, Ordering::Relaxed);
            free.is_ok()
        });
        let _place = place.map(Place);
        operation()
    }

    /// Runs and tracks a sync. Its completion shows that the disk itself responds.
    pub(crate) fn during_sync<R>(&self, sync: impl FnOnce() -> R) -> R {
        let result = self.during(sync);
        self.answered.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Returns whether the watchdog considers the disk hung.
    #[must_use]
    pub fn hangs(&self) -> bool {
        self.hangs.load(Ordering::Relaxed)
    }

    /// Records whether the watchdog considers the disk hung.
    pub fn judge(&self, hangs: bool) {
        self.hangs.store(hangs, Ordering::Relaxed);
    }

    /// Returns the numbers of the in-flight operations.
    #[must_use]
    pub fn under_way(&self) -> Vec<u64> {
        let numbers = self
            .places
            .iter()
            .map(|place| place.load(Ordering::Relaxed));
        numbers.filter(|number| *number > 0).collect()
    }

    /// Returns the number of completed syncs.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_under_way_is_seen_until_it_ends() {
        let pulse = Pulse::default();
        assert!(pulse.under_way().is_empty());
        pulse.during(|| {
            assert_eq!(pulse.under_way(), [1]);
            pulse.during_sync(|| assert_eq!(pulse.under_way(), [1, 2]));
            assert_eq!(pulse.under_way(), [1]);
        });
        assert!(pulse.under_way().is_empty());
        assert_eq!(pulse.answered(), 1);
    }

    #[test]
    fn more_than_can_be_seen_go_on_all_the_same() {
        fn deeper(pulse: &Pulse, left: usize) {
            if left > 0 {
                pulse.during(|| deeper(pulse, left - 1));
            } else {
                assert_eq!(pulse.under_way().len(), PLACES);
            }
        }
        let pulse = Pulse::default();
        deeper(&pulse, PLACES + 5);
        assert!(pulse.under_way().is_empty());
    }
}
