//! Holds (delays) a leader's `acks=1` writes while its leadership may change. See
//! [`kuorum_replication::hold`].
//!
//! Invariant: checking for a hold, appending the write and recording its end offset all happen
//! under one lock. So no write can slip in after a hold has begun, and the proposed next leaders
//! have every acknowledged record.

use kuorum_metadata::rpc::hold::Successors;
use kuorum_protocol::{BrokerId, Monotonic, Offset};
use kuorum_replication::Leader;
use kuorum_replication::hold::Holds;
use kuorum_storage::Dir;

use super::{Partition, ProduceError};

impl<D: Dir, T> Partition<D, T> {
    /// Checks that an `acks=1` write may be appended now, rather than delayed for a possible change
    /// of leader. Call this after [`Self::admit`].
    ///
    /// # Errors
    /// `Held`.
    pub fn check_not_held(&self, holds: &Holds, now: Monotonic) -> Result<(), ProduceError> {
        let key = (self.identity.topic_id, self.identity.index);
        match holds.held_since(key, now) {
            // With a single replica there is no need to delay the write, because no other replica
            // can become the leader.
            Some(since) if self.known.replicas.len() > 1 => Err(ProduceError::Held { since }),
            _ => Ok(()),
        }
    }

    /// Returns the replicas that can become leader without losing any acknowledged `acks=1` write.
    /// The result includes the latest leader epoch that this replica has seen.
    #[must_use]
    pub fn successors(&self) -> Successors {
        let me = self.identity.me;
        // If this replica is not acting as leader, followers cannot fetch from it and waiting for
        // them is pointless. So every replica then counts as a possible next leader.
        let has_all = |replica: BrokerId| {
            (self.leader()).is_none_or(|leader| self.has_reached_handover(leader, replica))
        };
        let replicas = self.known.replicas.iter().copied();
        Successors {
            leader_epoch: self.known.leader_epoch,
            replicas: replicas.filter(|id| *id != me && has_all(*id)).collect(),
        }
    }

    /// Whether `replica` can become leader without losing the records below `handover_offset`.
    ///
    /// Once the high watermark has reached that offset, the result is `true` for every replica.
    /// This is safe because a clean election only chooses a replica that has all committed records.
    #[cfg_attr(feature = "mutations", without(HandoverIgnoresBacklog => true))]
    fn has_reached_handover(&self, leader: &Leader, replica: BrokerId) -> bool {
        let (mut followers, offset) = (leader.followers(), self.handover_offset(leader));
        leader.high_watermark() >= offset
            || followers.any(|(id, progress)| id == replica && progress.log_end() >= Some(offset))
    }

    /// Returns the log end offset that a follower must reach to take over without losing `acks=1`
    /// writes. The offset covers the writes that this leader has acknowledged. It also covers all
    /// records from before this leader's election, because an earlier leader may have acknowledged
    /// them.
    #[cfg_attr(feature = "mutations", without(
        HandoverIgnoresEarlierLeaders => self.acknowledged_alone.min(self.log.end_offset())
    ))]
    fn handover_offset(&self, leader: &Leader) -> Offset {
        let own = self.acknowledged_alone.min(self.log.end_offset());
        own.max(leader.epoch_start())
    }
}
