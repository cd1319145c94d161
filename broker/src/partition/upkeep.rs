//! What disk and time do to a replica: flushes, checkpoints, retention, deadlines, and the end.
//! Law: a disk that failed once has failed; from that step on nothing is appended, acknowledged or
//! read.

use std::io;
use std::sync::Arc;

use kuorum_protocol::{Now, Offset};
use kuorum_replication::Durability;
use kuorum_replication::leader::{Leader, LogEnds, Step};
use kuorum_storage::{
    Compacted, Compaction, Deletion, Dir, Dirt, FlushJob, Horizon, HorizonScan, LogError,
    RecoveryPoint, Rewriting, StorageFailure,
};

use super::produce::outcome;
use super::{Effects, Partition, ProduceError, Role};

/// What the checkpoints of a directory are to say of one replica.
#[derive(Clone, Copy, Debug)]
pub struct Checkpoint {
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub cleaned: Offset,
    pub recovery_point: Offset,
    /// What the log has got ready for.
    pub prepared: Option<RecoveryPoint>,
}

impl<D: Dir, T> Partition<D, T> {
    /// What to flush, if anything and if no flush is under way. Run the job without the lock, then
    /// hand it back.
    pub fn begin_flush(&mut self) -> Option<FlushJob<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => self.log.begin_flush(),
        }
    }

    /// A flush has ended. An error is final: the partition is offline.
    pub fn finish_flush(
        &mut self,
        job: FlushJob<D>,
        result: io::Result<()>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        match self.log.finish_flush(job, result) {
            Ok(_) if matches!(self.role, Role::Failed(_)) => {}
            Ok(_) => {
                self.dirty_since = None;
                self.log_changed(now, fx);
                fx.fetcher_ready |= matches!(self.role, Role::Follower(_));
                self.ask_for_flush(now, fx);
            }
            Err(error) => {
                self.log_failed(error, fx);
            }
        }
    }

    /// What the checkpoints are to say of this replica, for which its log gets ready. One that has
    /// not moved since the last time is asked for nothing. Write them, then call
    /// [`Self::finish_checkpoint`] with what was prepared.
    pub fn begin_checkpoint(&mut self, fx: &mut Effects<T>) -> Checkpoint {
        let has_moved = self.checkpointed != Some(self.log_view().flushed_end);
        let prepared = match self.role {
            Role::Failed(_) => None,
            _ if !has_moved => None,
            _ => match self.log.prepare_checkpoint() {
                Ok(point) => Some(point),
                Err(error) => {
                    self.log_failed(error, fx);
                    None
                }
            },
        };
        let flushed_end = self.log.flushed_end();
        let start = self.log.start_offset();
        Checkpoint {
            // Never more than would survive a power cut.
            high_watermark: self.high_watermark.min(flushed_end),
            // A log that ends before its start has lost records. A power cut loses what is only in
            // the page cache, and a replica of such a topic does not count as intact after one,
            // wherever it begins.
            log_start: match self.terms.durability {
                Durability::Flushed => start.min(flushed_end),
                Durability::PageCache => start,
            },
            cleaned: self.log.cleaned(),
            recovery_point: prepared
                .map(|point| point.offset)
                .or(self.checkpointed)
                .unwrap_or(Offset::ZERO),
            prepared,
        }
    }

    /// The checkpoint that says `point` is durable.
    pub fn finish_checkpoint(&mut self, point: RecoveryPoint, fx: &mut Effects<T>) {
        self.checkpointed = Some(point.offset);
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        if let Err(error) = self.log.checkpointed(point) {
            self.log_failed(error, fx);
        }
    }

    /// Deletes what retention no longer keeps, below the high watermark. Returns what that was.
    pub fn delete_expired(&mut self, now: Now, fx: &mut Effects<T>) -> Option<Deletion> {
        if matches!(self.role, Role::Failed(_)) {
            return None;
        }
        let expiration = self.log.config().producer_id_expiration_ms;
        self.verifications.expire(now, expiration);
        let deleted = self.log.delete_expired(now, self.high_watermark);
        deleted.unwrap_or_else(|error| {
            self.log_failed(error, fx);
            None
        })
    }

    /// Rolls the active segment if compaction is due for its records.
    pub fn roll_for_compaction(&mut self, now: Now, fx: &mut Effects<T>) {
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        match self.log.roll_for_compaction(now.wall) {
            // Only flushed segments are compacted.
            Ok(true) => self.ask_for_flush(now, fx),
            Ok(false) => {}
            Err(error) => {
                self.log_failed(error, fx);
            }
        }
    }

    /// The next segment of its log whose tombstones are not known.
    pub fn plan_horizon_scan(&self) -> Option<HorizonScan<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => self.log.plan_horizon_scan(),
        }
    }

    /// Records what a scan has found; `false` if the log has changed too much for that.
    pub fn finish_horizon_scan(&mut self, scan: &HorizonScan<D>, horizon: Horizon) -> bool {
        self.log.finish_horizon_scan(scan, horizon)
    }

    /// What of its log can be compacted, below the last stable offset, if anything is new since the
    /// last time or tombstones have expired.
    pub fn plan_compaction(&self, now: Now) -> Option<Compaction<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => {
                let until = self.last_stable_offset();
                self.log.plan_compaction(until, now.wall)
            }
        }
    }

    /// How much of its log is not compacted, of what could be now; `None` if its topic is not
    /// compacted.
    pub fn dirt(&self, now: Now) -> Option<Dirt> {
        match self.role {
            Role::Failed(_) => None,
            _ => self.log.dirt(self.last_stable_offset(), now.wall),
        }
    }

    /// All of a round is in its place; `false` if the log has been cut since.
    pub fn finish_compaction(&mut self, round: &Rewriting<D>) -> bool {
        self.log.finish_compaction(round)
    }

    /// Puts a compacted segment in its place; `false` if the log has changed too much for that.
    pub fn install_compacted(&mut self, compacted: Compacted<D>, fx: &mut Effects<T>) -> bool {
        if matches!(self.role, Role::Failed(_)) {
            return false;
        }
        let installed = self.log.install_compacted(compacted);
        installed.unwrap_or_else(|error| {
            self.log_failed(error, fx);
            false
        })
    }

    /// Whether [`Self::tick`] has nothing to do before something else happens to this replica.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let awaits_flush = self.dirty_since.is_some() && self.log.config().flush_ms < i64::MAX;
        self.waiters.is_empty()
            && self.refusals.is_empty()
            && !awaits_flush
            && self.leader().is_none_or(Leader::is_at_rest)
    }

    /// Time has passed: ends produces whose deadline has come, looks for followers out of sync,
    /// sends proposals again, and flushes by `flush.ms`.
    pub fn tick(&mut self, now: Now, fx: &mut Effects<T>) {
        let mut late = self.waiters.expire(now.monotonic);
        late.extend(self.refusals.expire(now.monotonic));
        for token in late {
            fx.completed.push((token, Err(ProduceError::TimedOut)));
        }
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.tick(now.monotonic);
            self.after(step, fx);
        }
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        if let Some(since) = self.dirty_since {
            let due = u64::try_from(self.log.config().flush_ms).unwrap_or(0);
            let age = now.monotonic.since(since).as_millis();
            fx.log_dirty |= age >= u128::from(due);
        }
    }

    /// The disk of this replica failed in someone else's hands (another partition of the same
    /// directory): offline.
    pub fn disk_failed(&mut self, failure: &StorageFailure, fx: &mut Effects<T>) {
        self.fail(failure, fx);
    }

    /// Its log is being deleted: whoever still holds it must not write where another log may be
    /// made under the same name.
    pub fn retire(&mut self, fx: &mut Effects<T>) {
        let deleted = StorageFailure {
            what: "use",
            path: format!("{}-{}", self.identity.topic, self.identity.index),
            cause: Arc::new(io::Error::other("the log is being deleted")),
        };
        self.fail(&deleted, fx);
        // Of its disk that says nothing.
        fx.storage_failed = None;
    }

    pub(super) fn ends(&self) -> LogEnds {
        LogEnds {
            log_end: self.log.end_offset(),
            flushed_end: self.log.flushed_end(),
        }
    }

    /// Tells the leader that its log has grown or more of it is flushed.
    pub(super) fn log_changed(&mut self, now: Now, fx: &mut Effects<T>) {
        let ends = self.ends();
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.on_log(ends, now.monotonic);
            self.after(step, fx);
        }
    }

    /// Asks for a flush if something unflushed must not wait: always when only flushed records
    /// count, otherwise by `flush.messages` or the log's own needs now, and by `flush.ms` later.
    pub(super) fn ask_for_flush(&mut self, now: Now, fx: &mut Effects<T>) {
        let LogEnds {
            log_end,
            flushed_end,
        } = self.ends();
        if flushed_end >= log_end {
            return;
        }
        let by_count = log_end.0 - flushed_end.0 >= self.log.config().flush_messages;
        if self.terms.durability == Durability::Flushed || by_count {
            fx.log_dirty = true;
        } else {
            fx.write_behind |= self.log.is_flush_due();
            self.dirty_since.get_or_insert(now.monotonic);
        }
    }

    #[cfg_attr(feature = "mutations", without(AckOutlivesEpoch => after self.release_waiters(fx)))]
    pub(super) fn after(&mut self, step: Step, fx: &mut Effects<T>) {
        if step.proposal.is_some() {
            fx.propose_isr = step.proposal;
        }
        if step.high_watermark_advanced {
            self.follow_leaders_high_watermark(fx);
        }
        self.release_refusals(fx);
    }

    pub(super) fn follow_leaders_high_watermark(&mut self, fx: &mut Effects<T>) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let high_watermark = leader.high_watermark();
        if !self.raises_high_watermark(high_watermark) {
            return;
        }
        assert!(
            high_watermark <= self.log.end_offset(),
            "nobody may read what is not here"
        );
        self.high_watermark = high_watermark;
        self.log.settle_transactions(high_watermark);
        fx.high_watermark_advanced = true;
        self.release_waiters(fx);
    }

    #[cfg_attr(feature = "mutations", without(HighWatermarkFalls => true))]
    fn raises_high_watermark(&self, to: Offset) -> bool {
        to > self.high_watermark
    }

    pub(super) fn release_waiters(&mut self, fx: &mut Effects<T>) {
        for (until, token) in self.waiters.release(self.high_watermark) {
            let result = match &self.role {
                Role::Leader(leader) => leader.completion(until).map_or(Ok(()), outcome),
                _ => Ok(()),
            };
            fx.completed.push((token, result));
        }
    }

    fn release_refusals(&mut self, fx: &mut Effects<T>) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let Some(confirmed) = leader.confirmed() else {
            return;
        };
        for (_, token) in self.refusals.release(confirmed) {
            fx.completed.push((token, Ok(())));
        }
    }

    pub(super) fn log_failed(&mut self, error: LogError, fx: &mut Effects<T>) -> StorageFailure {
        let failure = match error {
            LogError::Storage(failure) => failure,
            other => StorageFailure {
                what: "working on the log",
                path: format!("{}-{}", self.identity.topic, self.identity.index),
                cause: Arc::new(io::Error::other(other.to_string())),
            },
        };
        self.fail(&failure, fx);
        failure
    }

    /// In the same step as the error: nothing is appended, acknowledged or read from here on
    /// (KAFKA-10778). A failure that says nothing about the disk, and left the log as it was, is
    /// one request's.
    pub(super) fn fail(&mut self, failure: &StorageFailure, fx: &mut Effects<T>) {
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        if failure.is_passing() && self.log.failure().is_none() {
            self.last_words = None;
            return;
        }
        self.role = Role::Failed(failure.clone());
        let mut waiting = self.waiters.drain();
        waiting.extend(self.refusals.drain());
        for token in waiting {
            fx.completed
                .push((token, Err(ProduceError::Storage(failure.clone()))));
        }
        fx.storage_failed = Some(failure.clone());
        fx.role_changed = true;
    }
}
