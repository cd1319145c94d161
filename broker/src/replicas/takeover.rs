//! Measures when writes to a replica stop and resume around the moment that it becomes the leader.

use kuorum_metadata::rpc::activity::Takeover;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::{LeaderEpoch, Timestamp};

/// Tracks three timestamps that a replica reports when it becomes the leader: its last write before
/// the leader change, the change itself, and its first write afterwards.
#[derive(Debug, Default)]
pub(super) struct TakeoverTimer {
    last_write: Option<Timestamp>,
    /// The times of the last write before this replica became the leader, of that leader change,
    /// and of its first write afterwards. `None` if the replica is not the leader, or if the leader
    /// epoch is 0, in which there was no previous leader.
    current: Option<Takeover>,
}

impl TakeoverTimer {
    /// Called when the replica changes role or appends records. `leads_in` is the leader epoch if
    /// this replica is the leader. If one of the three timestamps of the leader change was updated,
    /// returns all three: the last write before the change, the change itself, and the first write
    /// after it.
    pub(super) fn observe(
        &mut self,
        (topic_id, partition): Key,
        leads_in: Option<LeaderEpoch>,
        appended: bool,
        now: Timestamp,
    ) -> Option<Takeover> {
        let before = self.current;
        // Do not measure a leader change for leader epoch 0, because the partition had no leader
        // before.
        self.current = leads_in.filter(|epoch| epoch.0 > 0).map(|leader_epoch| {
            let known = before.filter(|it| it.leader_epoch == leader_epoch);
            known.unwrap_or(Takeover {
                topic_id,
                partition,
                leader_epoch,
                last_write: self.last_write,
                at: now,
                first_write: None,
            })
        });
        if appended {
            self.last_write = Some(now);
            if let Some(current) = &mut self.current {
                current.first_write.get_or_insert(now);
            }
        }
        self.current.filter(|_| self.current != before)
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::*;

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
