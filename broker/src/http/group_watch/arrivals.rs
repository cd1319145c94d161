//! Remembers each partition's earlier end offsets. They give an upper bound on how long an unread
//! record has been in the log.
//!
//! A record's timestamp cannot show this. Producers set the timestamp, so a record that was stamped
//! hours ago may have just arrived.
//!
//! Invariant: the bound is never below the record's real time in the log, so a lagging group is
//! never hidden.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_partition::replica_set::Key;
use kuorum_protocol::{Monotonic, Offset};

/// How long an observed end offset is kept.
const KEPT: Duration = Duration::from_secs(3600);
/// Old observations of a partition's end offset are thinned out. The allowed gap between two
/// observations is a quarter of their age, or this duration if that is longer.
const MIN_GAP: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The observed high watermarks of each partition, oldest first. Each is paired with the last
    /// time at which it was observed.
    ends: HashMap<Key, Vec<(Monotonic, Offset)>>,
    swept_at: Monotonic,
}

impl Arrivals {
    /// Records that the high watermark of `partition` was `end` at the time `at`.
    pub fn observe(&mut self, partition: Key, end: Offset, at: Monotonic) {
        if at.since(self.swept_at) >= KEPT {
            self.swept_at = at;
            // Forget the partitions that are no longer observed, because their topic was deleted or
            // no group reads it any more.
            (self.ends).retain(|_, ends| ends.last().is_some_and(|last| at.since(last.0) < KEPT));
        }
        let ends = self.ends.entry(partition).or_default();
        if ends.last().is_some_and(|last| last.0 > at) {
            return;
        }
        ends.retain(|&(time, earlier)| earlier < end && at.since(time) < KEPT);
        ends.push((at, end));
        // Thin out the old observations, but always keep the second newest. If a group keeps up,
        // its unread records arrived just after that observation, so the observation gives the most
        // precise limit on their age.
        for middle in (1..ends.len().saturating_sub(2)).rev() {
            let (older, newer) = (ends[middle - 1].0, ends[middle + 1].0);
            if newer.since(older) <= MIN_GAP.max(at.since(newer) / 4) {
                ends.remove(middle);
            }
        }
    }

    /// Returns the time of the latest observation in which the record at `next` had not arrived
    /// yet.
    pub fn absent_at(&self, partition: Key, next: Offset) -> Option<Monotonic> {
        let mut ends = self.ends.get(&partition)?.iter();
        ends.rfind(|(_, end)| *end <= next).map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::*;

    const PARTITION: Key = (TopicId::ZERO, 0);

    fn at(seconds: i64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds.unsigned_abs()))
    }

    #[test]
    fn the_bound_is_close_above_the_real_wait_and_takes_little_memory() {
        // One record arrives each second, so an offset is also its record's time of arrival.
        let (mut arrivals, now) = (Arrivals::default(), 10_000);
        for second in (0..=now).step_by(5) {
            arrivals.observe(PARTITION, Offset(second), at(second));
        }
        for wait in 1..2_500 {
            let absent_at = arrivals.absent_at(PARTITION, Offset(now - wait)).unwrap();
            let bound = at(now).since(absent_at).as_secs().cast_signed();
            assert!(
                wait <= bound && bound <= wait + (wait / 4).max(30),
                "{wait}: {bound}"
            );
        }
        assert_eq!(arrivals.absent_at(PARTITION, Offset(now - 3_600)), None);
        assert!(arrivals.ends[&PARTITION].len() < 50);
    }

    #[test]
    fn idle_truncated_and_deleted_partitions_leave_nothing_behind() {
        let mut arrivals = Arrivals::default();
        for (second, end) in [(1, 5), (2, 9), (3, 7), (4, 7), (3, 8)] {
            arrivals.observe(PARTITION, Offset(end), at(second));
        }
        assert_eq!(
            arrivals.ends[&PARTITION],
            [(at(1), Offset(5)), (at(4), Offset(7))]
        );
        arrivals.observe((TopicId::ZERO, 1), Offset(0), at(4_000));
        assert_eq!(arrivals.ends.len(), 1);
    }
}
