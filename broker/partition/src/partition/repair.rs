//! Replication's part in repairing a log: whom to ask, and who may give a range up.
//!
//! Invariant: only the leader gives a range up. The followers copy its empty batches.

use kuorum_metadata::archive::RemoteLog;
use kuorum_protocol::{BrokerId, Now, Offset};
use kuorum_storage::repair::Progress;
use kuorum_storage::{Dir, Log};

use super::{Effects, Partition, Role};

impl<D: Dir, T> Partition<D, T> {
    /// Whether the log needs a repair.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        !matches!(self.role, Role::Failed(_)) && self.log.damaged_at().is_some()
    }

    /// Returns the other replicas, the leader first and then those in sync. Returns `None` until the
    /// metadata has said who they are.
    #[must_use]
    pub fn repair_sources(&self) -> Option<Vec<BrokerId>> {
        let (known, me) = (&self.known, self.identity.me);
        let mut others: Vec<_> = known
            .replicas
            .iter()
            .copied()
            .filter(|id| *id != me)
            .collect();
        others.sort_by_key(|id| (known.leader != Some(*id), !known.isr.contains(id)));
        (self.assigned && known.replicas.contains(&me)).then_some(others)
    }

    /// Returns the archived part of the log, if a repair can use it. A compacted log's cannot be
    /// used, because it may bring back keys whose tombstones this log has already removed.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(RepairIgnoresArchive => None))]
    pub fn archive_for_repair(&self) -> Option<RemoteLog> {
        let damaged_at = self.log.damaged_at()?;
        let is_source = !self.is_compacted() && (self.is_tiered() || self.is_archived());
        let remote = self.remote_log().filter(|_| is_source)?;
        (remote.start.max(damaged_at) < remote.end).then(|| remote.clone())
    }

    /// Runs `act` on the log for a [repair](kuorum_storage::repair). Returns `None` if the replica has
    /// failed.
    pub fn repair<R>(
        &mut self,
        now: Now,
        fx: &mut Effects<T>,
        act: impl FnOnce(&mut Log<D>, Progress) -> R,
    ) -> Option<R> {
        let may_give_up_to = match &self.role {
            Role::Failed(_) => return None,
            // Uncommitted records are better truncated by a new leader. If there can be none, they
            // are given up once no producer could get an acknowledgement for them.
            Role::Leader(it) if it.isr().maximal().len() == 1 && self.waiters.is_empty() => {
                self.log.end_offset()
            }
            Role::Leader(_) => self.high_watermark,
            Role::Follower(_) | Role::Leaderless => Offset::ZERO,
        };
        let progress = Progress {
            high_watermark: self.high_watermark,
            may_give_up_to,
            is_replicated: self.known.replicas.len() > 1,
            now: now.monotonic,
        };
        let (start, was_damaged) = (self.log.start_offset(), self.is_damaged());
        let lacked_epochs = !self.log.unknown_epochs().is_empty();
        let result = act(&mut self.log, progress);
        fx.fetcher_ready |= lacked_epochs && self.log.unknown_epochs().is_empty();
        // The repair may have completed a job that retention had planned.
        fx.role_changed |= self.log.start_offset() > start;
        if let Some(failure) = self.log.failure() {
            self.fail(&failure, fx);
        } else if was_damaged {
            // Rebuilding the producer state can move the last stable offset.
            fx.replicas_changed |= !self.is_damaged();
            self.request_flush(now, fx);
        }
        Some(result)
    }
}
