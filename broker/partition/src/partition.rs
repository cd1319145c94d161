//! One replica of one partition: applies the replication state machine's decisions to the log.
//!
//! The code is synchronous and runs under a single lock. Callers pass in the time and carry out the
//! resulting effects.
//!
//! Invariant: epochs are checked under the same `&mut` borrow as the append. A produce request that
//! is waiting for replication ("parked") fails when the leader epoch in which its batch was
//! appended ends.

mod acknowledged_alone;
mod archive;
mod closing;
mod effects;
mod error;
mod following;
mod growth;
mod history;
mod hold;
mod loading;
mod maintenance;
mod mirror;
mod produce;
mod read;
mod refill;
mod rejoin;
mod remote_read;
mod repair;
mod salvager;
mod space;
mod status;
mod streaming;
#[cfg(test)]
mod tests;
mod transactions;
mod verification;

use std::sync::Arc;

use kuorum_metadata::archive::{PendingRestore, RestoredLog};
use kuorum_metadata::mirror::MirrorRejoin;
use kuorum_protocol::{
    BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionEpoch, PartitionIndex, TopicId,
};
use kuorum_replication::follower::{LogView, TruncationAction};
use kuorum_replication::history::Source;
use kuorum_replication::isr::Replicas;
use kuorum_replication::mirror::{Mirror, MirrorMode, Rejoin};
use kuorum_replication::{Assignment, Follower, IsrReply, Leader, ReplicationSettings, Waiters};
use kuorum_storage::salvage::SalvageOutcome;
use kuorum_storage::{Dir, EpochEntry, Log, LogConfig, StorageFailure};

use archive::ArchiveState;
pub use archive::{ArchiveHold, LocalDeletion, PlannedUpload};
pub use effects::{Effects, ProduceToken, Truncation};
pub use error::{LeaderHint, ProduceError, ReadError};
pub use following::Fetched;
pub use growth::Growth;
use growth::GrowthCounter;
pub use loading::{Load, LoadError};
pub use maintenance::Checkpoint;
pub use mirror::{Opened, SourceFetched};
pub use produce::{Appended, ProducerHistory};
pub use read::{FoundOffset, Isolation, OffsetQuery, PlannedRead, ReadOutcome, ReadSpec, Reader};
pub use refill::Refill;
pub use remote_read::RemotePart;
use salvager::SalvageReason;
pub use salvager::{LACKS_COMMITTED, REPLACED_BY_MIRROR, SalvagePolicy, Salvager, Stopwatch};
pub use status::{FollowerStatus, ReplicaStats, Status};
pub use verification::VerificationGuard;
use verification::Verifications;

/// Identifies a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The topic's name.
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    /// The broker that holds this replica.
    pub me: BrokerId,
}

/// One replica of one partition.
#[derive(Debug)]
pub struct Partition<D: Dir, T = ProduceToken> {
    identity: Identity,
    log: Log<D>,
    terms: ReplicationSettings,
    role: Role,
    /// The newest assignment (the partition's leader, epochs and replicas) that was applied from
    /// the cluster metadata. Older assignments are ignored.
    known: Assignment,
    /// Whether this replica has been given the partition's leader and replicas from the cluster
    /// metadata since the broker started.
    assigned: bool,
    high_watermark: Offset,
    growth: GrowthCounter,
    /// The offset after the last record that this process acknowledged with `acks=1` as leader.
    acknowledged_alone: Offset,
    /// The produce requests that are waiting for the high watermark to advance.
    waiters: Waiters<Offset, T>,
    /// Produce requests that were rejected for a gap in their sequence numbers, and whose error
    /// response is delayed. A deposed leader may see a gap only because it lacks the earlier
    /// batches, so the controllers must first confirm that this replica still leads. The replica
    /// asks for confirmation by sending an ISR proposal. Each request is keyed by the number of the
    /// proposal that it waits for.
    held_errors: Waiters<u64, T>,
    /// Pending transaction verifications in the current leader epoch.
    verifications: Verifications,
    closure: closing::Closure,
    retention_hold: maintenance::RetentionHold,
    /// The counter that tags a follower's requests, so that stale responses can be ignored. Like
    /// `next_proposal`, which numbers ISR proposals, it is kept across role changes so that no
    /// value repeats within this process.
    generation: u64,
    next_proposal: u64,
    /// The last high watermark received from the leader. `None` until the first fetch response in
    /// this role.
    leaders_high_watermark: Option<Offset>,
    /// The time since which the log has had unflushed records, for `flush.ms`.
    dirty_since: Option<Monotonic>,
    /// The last frame of the journal whose commit was requested.
    requested_frame: Option<u64>,
    /// The recovery point that this process last wrote to the checkpoint file. `None` if it has not
    /// written one yet.
    checkpointed: Option<Offset>,
    /// Copies records aside ("salvages" them) before an unclean election truncates them, so that an
    /// operator can recover them. `None` disables this.
    salvager: Option<Salvager<D>>,
    salvage_policy: SalvagePolicy,
    /// The latest leader epoch in which this replica's log was known to match the leader's, because
    /// it either was the leader or completed the divergence check as a follower. Only epochs since
    /// the broker started count.
    reconciled_epoch: Option<LeaderEpoch>,
    /// The leader that this replica was following when its log was last empty. `None` if the
    /// replica has not followed a leader with an empty log since the broker started.
    copied_from: Option<Source>,
    /// The log's offsets as they were just before a disk failure. They are saved here because a log
    /// that failed during a truncation can no longer report its offsets reliably.
    offsets_before_failure: Option<LogView>,
    /// `None` in a cluster without an archive.
    archive: Option<Box<ArchiveState>>,
    /// Set while the replica neither leads nor fetches, because it loads from the archive.
    loading: bool,
    /// Set if the partition was created by a restore.
    restored: Option<RestoredLog>,
    pending_restore: Option<Arc<PendingRestore>>,
    mirror_mode: MirrorMode,
    /// The state of the copy in the latest leader epoch in which this replica led a mirror.
    mirror: Option<Box<Mirror>>,
    /// The latest step of resuming, recopying or failing back that the metadata has shown.
    rejoin: Option<Box<MirrorRejoin>>,
    /// Set while the leader compares the log with the source instead of copying.
    comparison: Option<Box<Rejoin>>,
}

#[derive(Debug)]
enum Role {
    Leader(Box<Leader>),
    Follower(Follower),
    /// The partition has no leader, no assignment has been applied yet, or this replica must load
    /// from the archive before it leads.
    Leaderless,
    /// The disk failed. This state is permanent.
    Failed(StorageFailure),
}

impl<D: Dir, T> Partition<D, T> {
    /// Creates a replica from an opened log. It serves no requests until [`Self::apply`] assigns a
    /// role. The checkpointed high watermark is a lower bound.
    #[must_use]
    pub fn new(
        identity: Identity,
        log: Log<D>,
        terms: ReplicationSettings,
        checkpointed_high_watermark: Offset,
    ) -> Self {
        let high_watermark = checkpointed_high_watermark
            .min(log.end_offset())
            .max(log.start_offset());
        Self {
            identity,
            log,
            terms,
            role: Role::Leaderless,
            known: Assignment {
                leader_epoch: LeaderEpoch::UNKNOWN,
                partition_epoch: PartitionEpoch(-1),
                ..Assignment::default()
            },
            assigned: false,
            high_watermark,
            growth: GrowthCounter::default(),
            acknowledged_alone: Offset::ZERO,
            waiters: Waiters::default(),
            held_errors: Waiters::default(),
            verifications: Verifications::default(),
            closure: closing::Closure::default(),
            retention_hold: maintenance::RetentionHold::default(),
            generation: 0,
            next_proposal: 1,
            leaders_high_watermark: None,
            dirty_since: None,
            requested_frame: None,
            checkpointed: None,
            salvager: None,
            salvage_policy: SalvagePolicy::default(),
            reconciled_epoch: None,
            copied_from: None,
            offsets_before_failure: None,
            archive: None,
            loading: false,
            restored: None,
            pending_restore: None,
            mirror_mode: MirrorMode::Off,
            mirror: None,
            rejoin: None,
            comparison: None,
        }
    }

    /// Sets the salvager, which saves records before an unclean election truncates them.
    #[must_use]
    pub fn with_salvager(mut self, salvager: Option<Salvager<D>>) -> Self {
        self.salvager = salvager;
        self
    }

    /// Returns the replica's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the log. If the log has failed, only [`Self::log_view`] is reliable.
    #[must_use]
    pub fn log(&self) -> &Log<D> {
        &self.log
    }

    /// Returns the log, for closing or deletion. Call [`Self::go_offline`] first to fail the
    /// waiting produce requests.
    #[must_use]
    pub fn into_log(self) -> Log<D> {
        self.log
    }

    /// Whether this replica leads.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The leader's state, if this replica leads.
    #[must_use]
    pub fn leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// Returns the current leader and epoch, as far as this replica knows.
    #[must_use]
    pub fn leader_hint(&self) -> LeaderHint {
        LeaderHint {
            leader: self.known.leader,
            leader_epoch: self.known.leader_epoch,
        }
    }

    /// Returns the latest leader epoch that this replica has seen, in the metadata or in its log.
    #[must_use]
    pub fn known_end(&self) -> LeaderEpoch {
        let in_the_log = self.log_view().latest_epoch;
        let known = self.known.leader_epoch;
        in_the_log.map_or(known, |latest| latest.max(known))
    }

    /// Returns the high watermark, below which consumers may read.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the start offsets of the leader epochs that have records in this log, oldest first.
    #[must_use]
    pub fn epoch_starts(&self) -> Vec<EpochEntry> {
        self.log.leader_epochs().entries().to_vec()
    }
}

/// Role and configuration changes from the cluster metadata.
impl<D: Dir, T> Partition<D, T> {
    /// Applies an assignment from the metadata image, after a change to the partition or to its
    /// replicas' brokers. Stale assignments are ignored.
    ///
    /// A process that has just started must not call this until the image contains its own
    /// registration. Before that, the image may still show the previous incarnation as leader.
    pub fn apply(&mut self, assignment: &Assignment, now: Now, fx: &mut Effects<T>) {
        if matches!(self.role, Role::Failed(_)) {
            self.known = assignment.clone();
            return;
        }
        if !self.assigned
            && let Err(error) = self.log.disown_epochs_above(assignment.leader_epoch)
        {
            self.known = assignment.clone();
            self.log_failed(error, fx);
            return;
        }
        let newness = (assignment.leader_epoch, assignment.partition_epoch);
        let known = (self.known.leader_epoch, self.known.partition_epoch);
        if self.assigned && newness < known {
            return;
        }
        let same_epoch = self.assigned && assignment.leader_epoch == self.known.leader_epoch;
        // Every replica gets its assignment again when any broker changes, which must not make
        // every fetch read again.
        fx.replicas_changed |= same_epoch && (*assignment != self.known || self.is_restoring());
        match assignment.leader {
            Some(leader) if leader == self.identity.me => match &mut self.role {
                Role::Leader(current) if same_epoch => {
                    let step = current.on_metadata(assignment, now.monotonic);
                    self.known = assignment.clone();
                    fx.deletions_advanced = true;
                    self.after(step, fx);
                }
                _ => self.become_leader(assignment, now, fx),
            },
            _ => self.follow_or_go_offline(assignment, same_epoch, now, fx),
        }
    }

    /// Handles an assignment in which another replica leads, or none does.
    #[cfg_attr(feature = "mutations", without(
        DeposedLeaderStays if matches!(self.role, Role::Leader(_)) => {}
    ))]
    fn follow_or_go_offline(
        &mut self,
        assignment: &Assignment,
        same_epoch: bool,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        match assignment.leader {
            Some(leader) if assignment.replicas.contains(&self.identity.me) => {
                if same_epoch && matches!(self.role, Role::Follower(_)) {
                    self.known = assignment.clone();
                } else {
                    self.become_follower(leader, assignment, now, fx);
                }
            }
            _ => self.go_offline(assignment, fx),
        }
    }

    /// Becomes the leader in the epoch of `assignment`, which starts at the log end.
    pub fn become_leader(&mut self, assignment: &Assignment, now: Now, fx: &mut Effects<T>) {
        self.leave_role(assignment, fx);
        if !self.led_by_this_process(assignment.leader_epoch) {
            // The log already contains this leader epoch, so this broker led in it before it
            // restarted, and must not lead in it again. Stay without a role until the controllers
            // start a new epoch, which they do when the restarted broker registers.
            self.role = Role::Leaderless;
            return;
        }
        if self.missing_from_archive().is_some() {
            self.role = Role::Leaderless;
            return self.begin_loading(fx);
        }
        self.begin_rejoin(assignment.leader_epoch, now, fx);
        if !matches!(self.role, Role::Failed(_)) {
            self.begin_epoch(assignment, now, fx);
        }
    }

    /// Starts leading in the leader epoch of `assignment`, which begins at the current log end. The
    /// high watermark starts from the value that this replica already knew.
    #[cfg_attr(feature = "mutations", without(
        LatestBeforeEpochStart => before self.high_watermark = self.log.start_offset()
    ))]
    fn begin_epoch(&mut self, assignment: &Assignment, now: Now, fx: &mut Effects<T>) {
        self.log
            .assign_epoch(assignment.leader_epoch, self.log.end_offset());
        let leader = Leader::new(
            self.identity.me,
            assignment,
            self.terms,
            self.ends(),
            self.high_watermark,
            self.next_proposal,
            now.monotonic,
        );
        self.role = Role::Leader(Box::new(leader));
        self.reconciled_epoch = Some(assignment.leader_epoch);
        self.follow_leaders_high_watermark(fx);
        self.request_flush(now, fx);
        self.begin_mirror(assignment.leader_epoch, now, fx);
    }

    /// Becomes a follower of `leader` in the epoch of `assignment`. It first checks for log
    /// divergence.
    pub fn become_follower(
        &mut self,
        leader: BrokerId,
        assignment: &Assignment,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        self.leave_role(assignment, fx);
        let mut follower = Follower::new(leader, assignment.leader_epoch, self.generation)
            .after_unclean(assignment.last_unclean_epoch);
        if self.reconciled_epoch.is_none() {
            follower = follower.unchecked();
        }
        let me = self.identity.me;
        let counted_on = assignment.isr.contains(&me) || assignment.elr.contains(&me);
        let view = self.log_view();
        let cut = match self.log.unknown_epochs().first() {
            // No batch is valid, so the log cannot be compared with the leader's.
            Some(range) if view.latest_epoch.is_none() => TruncationAction::To(range.start),
            _ => follower.initial_truncation(&view, counted_on),
        };
        self.role = Role::Follower(follower);
        self.cut(cut, now, fx);
        fx.log_dirty |= self.log.flushed_end() < self.log.end_offset();
        fx.fetcher_ready = true;
    }

    /// Drops the replica's role, because the partition has no leader or no longer includes this
    /// replica.
    pub fn go_offline(&mut self, assignment: &Assignment, fx: &mut Effects<T>) {
        self.leave_role(assignment, fx);
        self.role = Role::Leaderless;
        fx.log_dirty |= self.log.flushed_end() < self.log.end_offset();
    }

    /// Handles the controllers' reply to the ISR proposal with this `number`. Also called if no
    /// reply arrived.
    pub fn isr_decided(&mut self, number: u64, reply: IsrReply, now: Now, fx: &mut Effects<T>) {
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.isr_decided(number, reply, now.monotonic);
            // Consumers that wait at a leader that is cut off must be sent elsewhere.
            fx.replicas_changed |= leader.is_isolated();
            self.after(step, fx);
        }
    }

    /// Tells the partition that this broker can reach neither the active controller nor `brokers`.
    /// Does nothing unless this replica is the leader.
    pub fn on_unreachable(&mut self, brokers: &Replicas, now: Now, fx: &mut Effects<T>) {
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.on_unreachable(brokers, now.monotonic);
            fx.replicas_changed |= leader.is_isolated();
            self.after(step, fx);
        }
    }

    /// See [`Leader::on_hung_followers`].
    pub fn on_hung_followers(
        &mut self,
        hung: &Replicas,
        syncs_in_time: bool,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.on_hung_followers(hung, syncs_in_time, now.monotonic);
            self.after(step, fx);
        }
    }

    /// Updates the replication settings.
    pub fn set_settings(&mut self, terms: ReplicationSettings, now: Now, fx: &mut Effects<T>) {
        self.terms = terms;
        if let Role::Leader(leader) = &mut self.role {
            let step = leader.set_settings(terms, now.monotonic);
            self.after(step, fx);
        }
        fx.fetcher_ready |= matches!(self.role, Role::Follower(_));
        // If the topic now acknowledges only flushed records, those that are still only in the page
        // cache must be flushed.
        self.request_flush(now, fx);
    }

    /// Updates the log's settings.
    pub fn set_log_config(&mut self, config: LogConfig) {
        self.log.set_config(config);
    }

    /// Prepares to delete the log after a reassignment has removed this replica. Returns whether
    /// the log may be deleted.
    ///
    /// If the log has not been compared with a leader's log since the last unclean election, it may
    /// hold records that no other replica has. The whole log is then first copied aside for
    /// recovery ("salvaged"). Otherwise the uncommitted records that this replica acknowledged with
    /// `acks=1` are salvaged. Returns `false` if that copy did not complete, or if the replica has
    /// failed.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(
        DeletedWithoutSalvage => !matches!(self.role, Role::Failed(_))
    ))]
    pub fn leave_permanently(
        &mut self,
        last_unclean_epoch: Option<LeaderEpoch>,
        now: Now,
        fx: &mut Effects<T>,
    ) -> bool {
        if matches!(self.role, Role::Failed(_)) {
            return false;
        }
        self.known.last_unclean_epoch =
            last_unclean_epoch.filter(|epoch| self.reconciled_epoch < Some(*epoch));
        let view = self.log_view();
        match self.set_aside(
            view.log_start,
            view.latest_epoch,
            SalvageReason::Leaves,
            now,
            fx,
        ) {
            Ok(()) => fx.set_aside.iter().all(|aside| match aside {
                SalvageOutcome::Kept(item) | SalvageOutcome::AlreadyKept(item) => item.complete,
                SalvageOutcome::OutOfBounds | SalvageOutcome::Failed(_) => false,
            }),
            Err(error) => {
                self.log_failed(error, fx);
                false
            }
        }
    }

    /// Updates the topic's policy for salvage, which copies records aside before an unclean
    /// election truncates them.
    pub fn set_salvage_policy(&mut self, policy: SalvagePolicy) {
        self.salvage_policy = policy;
    }

    /// Leaves the current role, and fails the produce requests from the old leader epoch that are
    /// still waiting for replication.
    fn leave_role(&mut self, assignment: &Assignment, fx: &mut Effects<T>) {
        if let Role::Leader(leader) = &self.role {
            self.next_proposal = leader.next_proposal();
        }
        self.known = assignment.clone();
        self.assigned = true;
        self.loading = false;
        self.leaders_high_watermark = None;
        self.verifications.forget_all();
        self.end_archive_epoch();
        fx.role_changed = true;
        self.fail_waiters(fx);
        for token in self.held_errors.drain() {
            fx.completed
                .push((token, Err(ProduceError::NotLeader(self.leader_hint()))));
        }
    }

    /// Fails all produce requests that are waiting for replication. A request may be acknowledged
    /// only during the leader epoch in which its batch was appended.
    #[cfg_attr(feature = "mutations", without(AckOutlivesEpoch => {}))]
    fn fail_waiters(&mut self, fx: &mut Effects<T>) {
        let hint = self.leader_hint();
        for token in self.waiters.drain() {
            fx.completed
                .push((token, Err(ProduceError::NotLeader(hint))));
        }
    }

    #[cfg_attr(feature = "mutations", without(RestartedLeaderResumes => true))]
    fn led_by_this_process(&self, epoch: LeaderEpoch) -> bool {
        self.log
            .leader_epochs()
            .latest()
            .is_none_or(|latest| latest < epoch)
    }
}
