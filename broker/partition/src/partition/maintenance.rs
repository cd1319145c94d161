//! Replica maintenance: flushes, checkpoints, retention, compaction, timeouts and disk failures.
//!
//! Invariant: a disk failure is permanent. From the step that detects it, nothing is appended,
//! acknowledged or read.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{Monotonic, Now, Offset, Timestamp};
use kuorum_replication::Durability;
use kuorum_replication::leader::{Leader, LogEnds, Step};
use kuorum_storage::{
    Compacted, Compaction, Deletion, Dir, DirtyBytes, FileJob, FlushJob, Horizon, HorizonScan,
    LogError, RecoveryPoint, Rewriting, Split, SplitTail, StorageFailure, TimeCheck,
};

use super::produce::outcome;
use super::{Effects, Partition, ProduceError, Role};

/// The offsets of one replica that are saved in its log directory's checkpoint files, from which
/// the broker reads them when it next starts.
#[derive(Clone, Copy, Debug)]
pub struct Checkpoint {
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub cleaned: Offset,
    pub recovery_point: Offset,
    /// The new recovery point, if the log prepared one.
    pub prepared: Option<RecoveryPoint>,
}

/// How long retention waits to learn which records have failed in share groups. Without a limit,
/// an outage of the share coordinators would fill the disks.
const MAX_HOLD_WAIT: Duration = Duration::from_secs(5 * 60);

/// The state that keeps retention from deleting failed share group records before they are
/// dead-lettered. See [`Partition::hold_retention`].
#[derive(Debug, Default)]
pub(super) struct RetentionHold {
    from: Option<Offset>,
    wanted: Option<Offset>,
    /// When this broker began waiting to learn which records have failed in share groups. `None` if
    /// it is not waiting.
    unknown_since: Option<Monotonic>,
}

impl<D: Dir, T> Partition<D, T> {
    /// Returns a flush job, unless there is nothing to flush or a flush is running. Run the job
    /// without the lock, then pass it to `finish_flush`.
    pub fn begin_flush(&mut self) -> Option<FlushJob<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => self.log.begin_flush(),
        }
    }

    /// Completes a flush. An error takes the partition offline permanently.
    pub fn finish_flush(
        &mut self,
        job: FlushJob<D>,
        result: io::Result<()>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let flushed = self.log.finish_flush(job, result);
        self.on_flushed(flushed, now, fx);
    }

    /// Completes a flush through the journal, which [`Effects::journal_frame`] requested.
    pub fn journal_committed(&mut self, now: Now, fx: &mut Effects<T>) {
        if !matches!(self.role, Role::Failed(_)) {
            let flushed = self.log.journal_committed();
            self.on_flushed(flushed, now, fx);
        }
    }

    fn on_flushed(&mut self, flushed: Result<Offset, LogError>, now: Now, fx: &mut Effects<T>) {
        match flushed {
            Ok(_) if matches!(self.role, Role::Failed(_)) => {}
            Ok(_) => {
                self.dirty_since = None;
                self.log_changed(now, fx);
                fx.fetcher_ready |= matches!(self.role, Role::Follower(_));
                self.request_flush(now, fx);
            }
            Err(error) => {
                self.log_failed(error, fx);
            }
        }
    }

    /// Applies the result of the log's job that has run, and returns the job to run next, without
    /// the lock. The `begin_*` methods below plan such jobs. See
    /// [`Shell::maintain`](crate::replica_set::Shell::maintain).
    pub fn next_job(&mut self, fx: &mut Effects<T>) -> Option<FileJob<D>> {
        if matches!(self.role, Role::Failed(_)) {
            return None;
        }
        let start = self.log.start_offset();
        let next = self.log.next_job();
        // Waiting fetches must learn the new log start, and that they are out of range if below it.
        fx.role_changed |= self.log.start_offset() > start;
        next.unwrap_or_else(|error| {
            self.log_failed(error, fx);
            None
        })
    }

    /// Runs the log's jobs without releasing the lock.
    pub fn finish_jobs(&mut self, fx: &mut Effects<T>) {
        while let Some(job) = self.next_job(fx) {
            job.run();
        }
    }

    /// Plans a job that writes changed leader epochs, which [`Self::begin_checkpoint`] would
    /// otherwise sync under the lock.
    pub fn begin_writing_epochs(&mut self, fx: &mut Effects<T>) {
        if !matches!(self.role, Role::Failed(_))
            && let Err(error) = self.log.begin_writing_epochs()
        {
            self.log_failed(error, fx);
        }
    }

    /// Returns this replica's offsets for the checkpoint files. If the log's flushed end has moved
    /// since the last checkpoint, also prepares a new recovery point, the offset from which the log
    /// is checked after a crash. The caller must write the files, then pass that point to
    /// [`Self::finish_checkpoint`].
    pub fn begin_checkpoint(&mut self, fx: &mut Effects<T>) -> Checkpoint {
        self.log.release_recent();
        let has_moved = self.checkpointed != Some(self.log_view().flushed_end);
        let prepared = match self.role {
            Role::Failed(_) => None,
            _ if !has_moved => None,
            _ => match self.log.begin_checkpoint() {
                Ok(point) => Some(point),
                Err(error) => {
                    self.log_failed(error, fx);
                    None
                }
            },
        };
        let flushed_end = self.log.flushed_end();
        let start = self.log.durable_start();
        Checkpoint {
            // Cap the checkpointed high watermark at the end of the flushed records, because later
            // records would not survive a power failure.
            high_watermark: self.high_watermark.min(flushed_end),
            // At startup, a log that ends before its checkpointed start offset is assumed to have
            // lost data. Avoid that by capping the start offset at the end of the flushed records.
            // No cap is needed if the topic acknowledges writes from the page cache, because such a
            // replica is assumed to have lost data after any power failure.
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

    /// Called once the checkpoint file that contains the recovery point `point` is durable.
    pub fn finish_checkpoint(&mut self, point: RecoveryPoint, fx: &mut Effects<T>) {
        self.checkpointed = Some(point.offset);
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        if let Err(error) = self.log.checkpointed(point) {
            self.log_failed(error, fx);
        }
    }

    /// If a producer snapshot is due, returns the bytes of replay that it would save.
    pub fn snapshot_due(&mut self, now: Now, interval: Duration) -> Option<u64> {
        self.log.snapshot_due(now.monotonic, interval)
    }

    /// Plans a job that writes a producer snapshot.
    pub fn begin_snapshot(&mut self, fx: &mut Effects<T>) {
        if !matches!(self.role, Role::Failed(_))
            && let Err(error) = self.log.begin_snapshot()
        {
            self.log_failed(error, fx);
        }
    }

    /// Like [`Self::begin_delete_expired`] with `is_confirmed` set, but also runs the planned jobs.
    pub fn delete_expired(&mut self, now: Now, fx: &mut Effects<T>) -> Option<Deletion> {
        self.log.check_times(now.wall);
        let deletion = self.begin_delete_expired(now, true, fx);
        self.finish_jobs(fx);
        deletion.filter(|_| self.log.failure().is_none())
    }

    /// Plans the deletion of the expired segments below the high watermark, and returns what will
    /// be deleted.
    ///
    /// `is_confirmed` says that this broker's cluster metadata was current at `now`. Only a leader
    /// with confirmed metadata moves the log start. Any other replica deletes only the segments
    /// that are already below the log start.
    pub fn begin_delete_expired(
        &mut self,
        now: Now,
        is_confirmed: bool,
        fx: &mut Effects<T>,
    ) -> Option<Deletion> {
        if matches!(self.role, Role::Failed(_)) {
            return None;
        }
        let expiration = self.log.config().producer_id_expiration_ms;
        self.verifications.expire(now, expiration);
        self.follow_committed_start();
        let has_waited = |since: &mut Monotonic| now.monotonic.since(*since) >= MAX_HOLD_WAIT;
        self.retention_hold.unknown_since.take_if(has_waited);
        // Retention must not move the log start if something else controls it: the source cluster
        // for a mirrored topic, or the controllers for a tiered topic.
        let moves_start = self.is_leader() && self.has_own_retention() && !self.commits_start();
        let until = match moves_start && is_confirmed {
            true if self.retention_hold.from.is_some() || self.is_retention_hold_unknown() => {
                let expired = self.log.expired(now, self.high_watermark);
                self.limit_retention(
                    expired.map_or(self.log.start_offset(), |(_, deletion)| deletion.end),
                )
            }
            true => self.high_watermark,
            false => self.log.start_offset(),
        };
        let deleted = self.log.begin_delete_expired(now, until);
        deleted.unwrap_or_else(|error| {
            self.log_failed(error, fx);
            None
        })
    }

    /// Keeps retention from deleting the record at `from` and all later records. `from` is the
    /// first record that has failed in a share group and has not been dead-lettered yet.
    ///
    /// If this limit has held retention back since the last call, returns the offset up to which
    /// retention wanted to delete.
    pub fn hold_retention(&mut self, from: Option<Offset>) -> Option<Offset> {
        self.retention_hold.from = from;
        self.retention_hold.wanted.take()
    }

    /// Makes retention keep all records until [`Self::confirm_retention_hold`], because share
    /// groups may have stored failures that this broker has not loaded.
    pub fn await_retention_hold(&mut self, now: Now) {
        self.retention_hold.unknown_since = Some(now.monotonic);
    }

    /// Lets retention resume, because the offset given to [`Self::hold_retention`] now accounts for
    /// the failed records of all share groups.
    pub fn confirm_retention_hold(&mut self) {
        self.retention_hold.unknown_since = None;
    }

    /// Whether retention waits for [`Self::confirm_retention_hold`].
    #[cfg_attr(feature = "mutations", without(ShareRetentionIgnoresStoredState => false))]
    pub fn is_retention_hold_unknown(&self) -> bool {
        self.retention_hold.unknown_since.is_some()
    }

    /// Returns the offset up to which retention may delete, given that the records below `wanted`
    /// have expired. Failed share group records that must still be dead-lettered lower that offset.
    pub fn limit_retention(&mut self, wanted: Offset) -> Offset {
        if self.is_retention_hold_unknown() {
            return wanted.min(self.log_start());
        }
        let Some(from) = self.retention_hold.from.filter(|from| *from < wanted) else {
            return wanted;
        };
        self.retention_hold.wanted = Some(wanted);
        from
    }

    /// See [`kuorum_storage::Log::finish_time_check`].
    pub fn finish_time_check(
        &mut self,
        check: &TimeCheck<D>,
        highest: io::Result<Option<(Timestamp, Offset)>>,
    ) -> bool {
        !matches!(self.role, Role::Failed(_)) && self.log.finish_time_check(check, highest)
    }

    /// Plans the jobs that persist a log start that was raised only in memory.
    pub fn begin_persist_start(&mut self, fx: &mut Effects<T>) {
        let start = self.log.start_offset();
        if !matches!(self.role, Role::Failed(_))
            && self.log.durable_start() < start
            && let Err(error) = self.log.begin_advance_start(start)
        {
            self.log_failed(error, fx);
        }
    }

    /// Starts removing the files of deleted segments. See [`kuorum_storage::Log::begin_purge`].
    ///
    /// Does nothing until this replica has caught up, unless the disk `is_short` of space. The
    /// replica may have emptied its log in order to fetch it again, and these files then hold its
    /// only copy of the old records.
    pub fn begin_purge(&mut self, now: Now, is_short: bool, fx: &mut Effects<T>) {
        if !matches!(self.role, Role::Failed(_))
            && (is_short || self.has_caught_up())
            && let Err(error) = self.log.begin_purge(now.wall, is_short)
        {
            self.log_failed(error, fx);
        }
    }

    /// Rolls the active segment if compaction is due for its records.
    pub fn roll_for_compaction(&mut self, now: Now, fx: &mut Effects<T>) {
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        match self.log.roll_for_compaction(now.wall) {
            // Only flushed segments are compacted.
            Ok(true) => self.request_flush(now, fx),
            Ok(false) => {}
            Err(error) => {
                self.log_failed(error, fx);
            }
        }
    }

    /// Plans a scan of the next segment for which it is not yet known when its tombstones expire.
    /// That time is called the segment's horizon.
    pub fn plan_horizon_scan(&self) -> Option<HorizonScan<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => self.log.plan_horizon_scan(),
        }
    }

    /// Records the earliest time at which a tombstone in the segment expires, as found by `scan`.
    /// Returns `false` if the segment may have changed since the scan was planned, so that the
    /// result is no longer valid.
    pub fn finish_horizon_scan(&mut self, scan: &HorizonScan<D>, horizon: Horizon) -> bool {
        self.log.finish_horizon_scan(scan, horizon)
    }

    /// Plans a compaction below the last stable offset and the archived end, if the log has new
    /// records or expired tombstones.
    pub fn plan_compaction(&self, now: Now) -> Option<Compaction<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => {
                let until = self.compaction_limit();
                self.log.plan_compaction(until, now.wall)
            }
        }
    }

    /// Plans how to split the next compactable segment, at or after `from`, that is larger than
    /// `max_bytes`.
    pub fn plan_split(&self, from: Offset, max_bytes: u64) -> Option<Split<D>> {
        match self.role {
            Role::Failed(_) => None,
            _ => (self.log).plan_split(from..self.compaction_limit(), max_bytes),
        }
    }

    /// See [`kuorum_storage::Log::install_tail`]. Blocks on the disk.
    pub fn install_tail(&mut self, tail: SplitTail<D>, fx: &mut Effects<T>) -> bool {
        if matches!(self.role, Role::Failed(_)) {
            return false;
        }
        self.log.install_tail(tail).unwrap_or_else(|error| {
            self.log_failed(error, fx);
            false
        })
    }

    /// Returns how much of the cleanable log is not compacted yet, or `None` if the topic is not
    /// compacted.
    pub fn dirt(&self, now: Now) -> Option<DirtyBytes> {
        match self.role {
            Role::Failed(_) => None,
            _ => self.log.dirty_bytes(self.compaction_limit(), now.wall),
        }
    }

    /// Completes a compaction round after all its segments are installed. Returns `false` if the
    /// log was truncated meanwhile.
    pub fn finish_compaction(&mut self, round: &Rewriting<D>) -> bool {
        self.log.finish_compaction(round)
    }

    /// Plans the jobs that replace part of the log with the segment that compaction produced from
    /// it. Returns `false` if the replica has failed, or if the log has since changed so that the
    /// new segment is no longer valid.
    pub fn begin_install_compacted(
        &mut self,
        compacted: Compacted<D>,
        fx: &mut Effects<T>,
    ) -> bool {
        if matches!(self.role, Role::Failed(_)) {
            return false;
        }
        let installed = self.log.begin_install_compacted(compacted);
        installed.unwrap_or_else(|error| {
            self.log_failed(error, fx);
            false
        })
    }

    /// Whether [`Self::tick`] can be skipped until the replica's state next changes.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let awaits_flush = self.dirty_since.is_some() && self.log.config().flush_ms < i64::MAX;
        self.waiters.is_empty()
            && self.held_errors.is_empty()
            && !awaits_flush
            && self.leader().is_none_or(Leader::is_idle)
    }

    /// Runs the timers: times out waiting produce requests, checks for lagging followers, retries
    /// ISR proposals, and requests a flush if `flush.ms` has passed.
    pub fn tick(&mut self, now: Now, fx: &mut Effects<T>) {
        let mut late = self.waiters.expire(now.monotonic);
        late.extend(self.held_errors.expire(now.monotonic));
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

    /// Takes the replica offline because a failure was detected elsewhere in its log directory.
    pub fn disk_failed(&mut self, failure: &StorageFailure, fx: &mut Effects<T>) {
        self.fail(failure, fx);
    }

    /// Marks the replica as failed because its log is being deleted. Code that still holds a
    /// reference to the replica then cannot write to the log's directory, whose path a new log may
    /// reuse.
    pub fn retire(&mut self, fx: &mut Effects<T>) {
        let deleted = StorageFailure {
            what: "use",
            path: format!("{}-{}", self.identity.topic, self.identity.index),
            cause: Arc::new(io::Error::other("the log is being deleted")),
        };
        self.log.abandon_job();
        self.fail(&deleted, fx);
        // `fail` reported a storage failure, but the disk is healthy. Clear the report so that the
        // log directory stays online.
        fx.storage_failed = None;
    }

    pub(super) fn ends(&self) -> LogEnds {
        LogEnds {
            log_end: self.log.end_offset(),
            flushed_end: self.log.flushed_end(),
        }
    }

    /// Notifies the leader state that the log end or the flushed end has advanced.
    pub(super) fn log_changed(&mut self, now: Now, fx: &mut Effects<T>) {
        let ends = self.ends();
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.on_log(ends, now.monotonic);
            self.after(step, fx);
        }
    }

    /// Requests a flush if the log has unflushed records that must go to disk. If the topic
    /// acknowledges only flushed records, or `flush.messages` is reached, the flush is requested
    /// immediately. In all other cases, this starts the `flush.ms` timer and requests a background
    /// flush if one is due.
    pub(super) fn request_flush(&mut self, now: Now, fx: &mut Effects<T>) {
        let LogEnds {
            log_end,
            flushed_end,
        } = self.ends();
        if self.log.awaited_frame() > self.requested_frame {
            self.requested_frame = self.log.awaited_frame();
            fx.journal_frame = self.requested_frame;
        }
        if !self.log.needs_direct_flush() {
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
        self.release_held_errors(fx);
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
            "readable offsets must exist in the log"
        );
        self.high_watermark = high_watermark;
        self.log.settle_transactions(high_watermark);
        self.delete_skipped(fx);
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

    fn release_held_errors(&mut self, fx: &mut Effects<T>) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let Some(confirmed) = leader.confirmed() else {
            return;
        };
        for (_, token) in self.held_errors.release(confirmed) {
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

    /// Marks the replica as failed as soon as a storage error occurs, so that nothing more is
    /// appended, acknowledged or read (KAFKA-10778).
    pub(super) fn fail(&mut self, failure: &StorageFailure, fx: &mut Effects<T>) {
        if matches!(self.role, Role::Failed(_)) {
            return;
        }
        self.role = Role::Failed(failure.clone());
        let mut waiting = self.waiters.drain();
        waiting.extend(self.held_errors.drain());
        for token in waiting {
            fx.completed
                .push((token, Err(ProduceError::Storage(failure.clone()))));
        }
        fx.storage_failed = Some(failure.clone());
        fx.role_changed = true;
    }
}
