//! Decides which records to salvage (copy aside for an operator to recover) after a leader has
//! acknowledged them with `acks=1`.
//!
//! The end offset of the acknowledged records is kept only in memory. To preserve it across a
//! restart, a shutdown salvages the records that are still uncommitted. The next process reads the
//! end offset from the salvaged copy, and then deletes the copy.

use kuorum_protocol::{BrokerId, Now, Offset};
use kuorum_storage::salvage::{Item, SalvageOutcome};
use kuorum_storage::{Dir, LogError};

use super::salvager::{Loss, SalvageReason};
use super::{Partition, Role};

impl<D: Dir, T> Partition<D, T> {
    /// Returns the range of uncommitted records from `first` on that this replica may have
    /// acknowledged with `acks=1`. A batch does not store its `acks` setting, so the range can also
    /// include records that were written with another setting.
    #[cfg_attr(feature = "mutations", without(AcknowledgedAloneNotSalvaged => None))]
    pub(super) fn loss_of_acknowledged(&self, first: Offset) -> Option<Loss> {
        let (first, end) = (first.max(self.high_watermark), self.acknowledged_alone);
        (first < end).then_some(Loss {
            first,
            unclean_epoch: self.known.leader_epoch,
            why: SalvageReason::AcknowledgedAlone { end },
        })
    }

    /// Tells this replica, which a reassignment is removing, that `successor` is the next leader.
    /// If the successor has fetched every record that this replica acknowledged with `acks=1`,
    /// [`Self::leave_permanently`] need not copy those records aside.
    pub fn set_successor(&mut self, successor: Option<BrokerId>) {
        let has_all = match &self.role {
            Role::Leader(leader) => leader.followers().any(|(id, progress)| {
                Some(id) == successor && progress.log_end() >= Some(self.acknowledged_alone)
            }),
            Role::Follower(follower) => {
                Some(follower.leader()) == successor
                    && Some(follower.leader_epoch()) == self.reconciled_epoch
            }
            _ => false,
        };
        if has_all {
            self.acknowledged_alone = Offset::ZERO;
        }
    }

    /// Copies aside the uncommitted records that this replica acknowledged with `acks=1`, because
    /// it may have to truncate them after the restart. `now` is the time at which the shutdown
    /// began to close logs. The time limit for copying counts from then.
    ///
    /// # Errors
    /// `Storage`.
    pub(crate) fn salvage_before_close(
        &mut self,
        now: Now,
    ) -> Result<Vec<SalvageOutcome>, LogError> {
        let policy = self.salvage_policy;
        let may_be_deposed = self.known.replicas.len() > 1;
        let loss = self.loss_of_acknowledged(Offset::ZERO);
        match (
            &self.salvager,
            loss.filter(|_| policy.enable && may_be_deposed),
        ) {
            (Some(salvager), Some(loss)) if salvager.has_time(now) => {
                salvager.set_aside(&mut self.log, &self.identity, policy, loss, now)
            }
            (Some(_), Some(_)) => Ok(vec![SalvageOutcome::OutOfBounds]),
            _ => Ok(Vec::new()),
        }
    }

    /// After a restart, restores the end offset of the records that were acknowledged with
    /// `acks=1`. The offset is read from `item`, a salvaged copy of records that are still in the
    /// log.
    pub(crate) fn recall_acknowledged_alone(&mut self, item: &Item) {
        if item.is_acknowledged_alone() {
            let end = item.complete.then_some(item.end_offset);
            self.note_acknowledged_alone(end.unwrap_or(self.log.end_offset()));
        }
    }
}
