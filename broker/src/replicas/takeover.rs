//! Measures when writes to a replica stop and resume: around the moment that it becomes the leader,
//! and while it leads with too few in-sync replicas.

use kuorum_metadata::rpc::activity::{Refusal, Takeover};
use kuorum_partition::replica_set::Key;
use kuorum_protocol::{LeaderEpoch, PartitionEpoch, Timestamp};

/// How long a gap between two writes says something about the producers' pace.
const GAP_MEMORY_MS: i64 = 10_000;

/// Tracks the times of writes that a leader reports to the controllers.
#[derive(Debug, Default)]
pub(super) struct TakeoverTimer {
    last_write: Option<Timestamp>,
    /// The longest recent time between two writes, and when it ended.
    longest_gap: Option<(i64, Timestamp)>,
    /// `None` if the replica is not the leader.
    current: Option<Takeover>,
}

impl TakeoverTimer {
    /// Called when the replica changes role or appends records. `leads_in` is the leader epoch if
    /// this replica is the leader. Returns the report if it has changed.
    pub(super) fn observe(
        &mut self,
        (topic_id, partition): Key,
        leads_in: Option<LeaderEpoch>,
        appended: bool,
        has_min_isr: bool,
        now: Timestamp,
    ) -> Option<Takeover> {
        let before = self.current;
        self.current = leads_in.map(|leader_epoch| {
            let known = before.filter(|it| it.leader_epoch == leader_epoch);
            known.unwrap_or(Takeover {
                topic_id,
                partition,
                leader_epoch,
                last_write: self.last_write,
                at: now,
                first_write: None,
                write_gap_ms: self.longest_gap.map(|(gap, _)| gap),
                refusal: None,
            })
        });
        if appended {
            self.note_write(now);
            if let Some(current) = &mut self.current {
                current.first_write.get_or_insert(now);
                // A write with `acks=1` does not end the refusal of those with `acks=all`.
                if has_min_isr && let Some(refusal) = &mut current.refusal {
                    refusal.first_write.get_or_insert(now);
                }
            }
        }
        // Leader epoch 0 is no leader change, because the partition had no leader before.
        self.current
            .filter(|it| self.current != before && (it.leader_epoch.0 > 0 || it.refusal.is_some()))
    }

    /// Called when the leader refuses a write for lack of in-sync replicas. Returns the report if
    /// this begins a refusal.
    pub(super) fn refuse(
        &mut self,
        partition_epoch: PartitionEpoch,
        now: Timestamp,
    ) -> Option<Takeover> {
        let current = self.current.as_mut()?;
        if current
            .refusal
            .is_some_and(|it| it.partition_epoch == partition_epoch)
        {
            return None;
        }
        current.refusal = Some(Refusal {
            partition_epoch,
            last_write: self.last_write,
            at: now,
            first_write: None,
        });
        self.current
    }

    fn note_write(&mut self, now: Timestamp) {
        let Some(previous) = self.last_write.replace(now) else {
            return;
        };
        let gap = now.0 - previous.0;
        if self
            .longest_gap
            .is_none_or(|(longest, at)| gap >= longest || now.0 - at.0 > GAP_MEMORY_MS)
        {
            self.longest_gap = Some((gap, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::*;

    const KEY: Key = (TopicId::ZERO, 0);

    #[test]
    fn a_refusal_is_reported_when_it_begins_and_ends() {
        let mut timer = TakeoverTimer::default();
        for (now, refused_in, has_min_isr, expected) in [
            (1, None, true, None),
            (2, Some(1), false, Some((Some(1), 2, None))),
            (3, Some(1), false, None),
            (4, None, false, None),
            (5, None, true, Some((Some(1), 2, Some(5)))),
            (6, None, true, None),
            (7, Some(3), false, Some((Some(6), 7, None))),
        ] {
            let report = match refused_in {
                Some(epoch) => timer.refuse(PartitionEpoch(epoch), Timestamp(now)),
                None => timer.observe(KEY, Some(LeaderEpoch(0)), true, has_min_isr, Timestamp(now)),
            };
            let found = report.map(|report| {
                let it = report.refusal.unwrap();
                (
                    it.last_write.map(|at| at.0),
                    it.at.0,
                    it.first_write.map(|at| at.0),
                )
            });
            assert_eq!(found, expected, "at {now}");
        }
    }

    #[test]
    fn a_takeover_has_the_longest_recent_gap_between_writes() {
        for (writes, expected) in [
            (vec![0], None),
            (vec![0, 5_000, 5_001], Some(5_000)),
            (vec![0, 9_000, 13_000, 17_000, 21_000], Some(4_000)),
        ] {
            let mut timer = TakeoverTimer::default();
            for at in &writes {
                timer.observe(KEY, None, true, false, Timestamp(*at));
            }
            let report = timer.observe(KEY, Some(LeaderEpoch(1)), false, true, Timestamp(22_000));
            assert_eq!(report.unwrap().write_gap_ms, expected, "{writes:?}");
        }
    }

    #[test]
    fn a_takeover_is_reported_when_it_happens_and_at_its_first_write() {
        let mut timer = TakeoverTimer::default();
        for (now, leads_in, appended, expected) in [
            (1, Some(0), true, None),
            (2, None, false, None),
            (3, None, true, None),
            (4, Some(2), false, Some((Some(3), 4, None))),
            (5, Some(2), false, None),
            (6, Some(2), true, Some((Some(3), 4, Some(6)))),
            (7, Some(2), true, None),
            (8, Some(3), false, Some((Some(7), 8, None))),
            (9, None, true, None),
        ] {
            let found = timer.observe(
                (TopicId::ZERO, 0),
                leads_in.map(LeaderEpoch),
                appended,
                true,
                Timestamp(now),
            );
            let found = found.map(|it| {
                (
                    it.last_write.map(|at| at.0),
                    it.at.0,
                    it.first_write.map(|at| at.0),
                )
            });
            assert_eq!(found, expected, "at {now}");
        }
    }
}
