//! When a disk has stopped answering, and when it answers again.
//! Law: pure. Time is the number of looks: a process that stood still for a while does not take its
//! disks for dead.

use std::collections::HashMap;
use std::time::Duration;

/// Between two looks.
pub const EVERY: Duration = Duration::from_millis(250);

/// An operation that is seen so often takes 2.5 s and more, and hangs; a sync of one or two seconds
/// is only slow.
const LOOKS_OF_ONE: u32 = 11;

/// After so many looks at nothing but that, 5 s, the disk hangs.
const LOOKS: u32 = 20;

/// What is known of one log directory's disk.
#[derive(Debug, Default)]
pub struct DiskWatch {
    /// How often each operation that is under way was seen.
    seen: HashMap<u64, u32>,
    answered: u64,
    /// For how many looks there was nothing but operations that hang.
    silent: u32,
    hangs: bool,
}

impl DiskWatch {
    /// Looks at the operations that are under way, and at how many the disk has answered so far.
    /// Returns whether it hangs.
    pub fn look(&mut self, under_way: &[u64], answered: u64) -> bool {
        let hung = |seen: &u32| *seen >= LOOKS_OF_ONE;
        let ended = |number: &u64| !under_way.contains(number);
        let late = self
            .seen
            .iter()
            .filter(|(number, seen)| ended(number) && hung(seen));
        let late = late.count() as u64;
        let in_time = (answered - self.answered).saturating_sub(late);
        self.answered = answered;
        let seen = |number: &u64| (*number, self.seen.get(number).map_or(1, |seen| seen + 1));
        self.seen = under_way.iter().map(seen).collect();
        let oldest = self.seen.values().copied().max().unwrap_or(0);
        if hung(&oldest) {
            self.silent = self.silent.max(LOOKS_OF_ONE - 1) + 1;
        } else if in_time > 0 {
            self.silent = 0;
        } else if self.silent > 0 && !under_way.is_empty() {
            // The next one may hang as well.
            self.silent += 1;
        } else {
            // Nobody asks it for anything.
            self.silent = self.silent.saturating_sub(1);
        }
        self.hangs = match self.hangs {
            // It is back when it has answered, not when nobody asks.
            true => in_time == 0 || hung(&oldest),
            false => self.silent >= LOOKS,
        };
        self.hangs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk on which one sync follows the other, each as long as that; after how many
    /// milliseconds it is taken to hang.
    fn hangs_after(each: Duration, looks: u32) -> Option<u128> {
        let mut watch = DiskWatch::default();
        (1..=looks).find_map(|look| {
            let now = EVERY * look;
            let done = now.as_millis() / each.as_millis();
            let hangs = watch.look(&[done as u64 + 1], done as u64);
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
        for look in 0..200 {
            // One of a thousand takes four seconds, while others go on.
            assert!(!watch.look(&[1_000 + look / 16], look * 5), "{look}");
        }
    }

    #[test]
    fn a_disk_is_back_when_it_has_answered() {
        let mut watch = DiskWatch::default();
        assert!((0..100).any(|_| watch.look(&[1, 2], 0)));
        assert!(watch.look(&[2], 1), "one came late, one is still missing");
        assert!(watch.look(&[], 2), "both came late");
        assert!(watch.look(&[], 2), "nobody asks it");
        assert!(watch.look(&[3], 2), "it is asked");
        assert!(!watch.look(&[], 3), "it answers");
        assert!(!watch.look(&[4], 3));
    }

    #[test]
    fn after_a_stop_of_the_process_nothing_hangs() {
        let mut watch = DiskWatch::default();
        assert!(!watch.look(&[1], 0));
        // However long it stood still, it was one look.
        assert!(!watch.look(&[1], 0));
        assert!(!watch.look(&[], 1));
    }
}
