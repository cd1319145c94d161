//! A leader's part in holding `acks=1` writes: see [`kuorum_replication::hold`].
//!
//! Invariant: a write is checked, appended and noted under one lock. So once a hold has begun, the
//! successors that a leader names have every record that it acknowledged.

use kuorum_metadata::rpc::hold::Successors;
use kuorum_protocol::{BrokerId, Monotonic, Offset};
use kuorum_replication::Leader;
use kuorum_replication::hold::Holds;
use kuorum_storage::Dir;

use super::{Partition, ProduceError};

impl<D: Dir, T> Partition<D, T> {
    /// Checks that an `acks=1` write need not wait. Call this after [`Self::admit`].
    ///
    /// # Errors
    /// `Held`.
    pub fn check_not_held(&self, holds: &Holds, now: Monotonic) -> Result<(), ProduceError> {
        let key = (self.identity.topic_id, self.identity.index);
        match holds.held_since(key, now) {
            // A sole replica has no successor that could lack the write.
            Some(since) if self.known.replicas.len() > 1 => Err(ProduceError::Held { since }),
            _ => Ok(()),
        }
    }

    /// Returns the replicas that have every record that was acknowledged with `acks=1`, as of the
    /// leader epoch that this replica knows.
    #[must_use]
    pub fn successors(&self) -> Successors {
        let me = self.identity.me;
        // A replica that does not act as the leader serves no follower, so the followers cannot
        // catch up, and all of them count as successors.
        let has_all = |replica: BrokerId| {
            (self.leader()).is_none_or(|leader| self.has_reached_handover(leader, replica))
        };
        let replicas = self.known.replicas.iter().copied();
        Successors {
            leader_epoch: self.known.leader_epoch,
            replicas: replicas.filter(|id| *id != me && has_all(*id)).collect(),
        }
    }

    /// Whether `replica` has every record that a successor needs. Once the high watermark has
    /// reached the handover offset, every replica counts, because a replica that lacks records
    /// below the high watermark is never elected cleanly.
    #[cfg_attr(feature = "mutations", without(HandoverIgnoresBacklog => true))]
    fn has_reached_handover(&self, leader: &Leader, replica: BrokerId) -> bool {
        let (mut followers, offset) = (leader.followers(), self.handover_offset(leader));
        leader.high_watermark() >= offset
            || followers.any(|(id, progress)| id == replica && progress.log_end() >= Some(offset))
    }

    /// Returns the offset that a successor must reach. An earlier leader may have acknowledged any
    /// of the records that were in the log when this leader was elected.
    #[cfg_attr(feature = "mutations", without(
        HandoverIgnoresEarlierLeaders => self.acknowledged_alone.min(self.log.end_offset())
    ))]
    fn handover_offset(&self, leader: &Leader) -> Offset {
        let own = self.acknowledged_alone.min(self.log.end_offset());
        own.max(leader.epoch_start())
    }
}
