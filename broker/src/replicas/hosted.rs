//! A replica on this broker together with its lock, and the code that carries out the side effects
//! that the replica requests.
//!
//! Invariant: a replica's state changes only while its lock is held. The resulting side effects,
//! such as flushing, sending ISR proposals, completing produce requests and waking fetches, happen
//! after the lock is released.

use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::record::{BrokerEventKind, ConfigResource, FencedProducer, GroupRebalance};
use kuorum_metadata::{MetadataImage, PartitionImage, throttle};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId};
use kuorum_replication::acks::Acks;
use kuorum_replication::fetch_class::Classifier;
use kuorum_replication::{IsrReply, Leader};
use kuorum_storage::{
    AnyDir, DiskActivity, FlushHandle, Flushable, SpaceGauge, SpaceLevel, StorageFailure,
};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout_at};
use tracing::{error, info, warn};

use crate::cluster::Membership;
use crate::cluster::event_reporter::EventReports;
use crate::metrics::Metrics;
use crate::metrics::traffic::Traffic;
use crate::replicas::alter_partition::IsrProposals;
use crate::replicas::damage::Damage;
use crate::replicas::disk_threads::{DiskThreads, run_briefly_blocking};
use crate::replicas::journal::{Committer, Waiter, record_flush};
use crate::replicas::pacing::Pacing;
use crate::replicas::parked_fetch::{Interest, ParkedFetch, Registrations};
use crate::replicas::salvage::Salvage;
use crate::replicas::takeover::TakeoverTimer;
use crate::replicas::throttle::{RateLimit, Throttle};
use kuorum_partition::replica_set::Key;
use kuorum_partition::{Effects, Partition, ProduceError, ReplicaStats, Truncation};

/// How long `try_with` waits for the partition's lock. An ordinary append finishes within this
/// time, but a thread that is blocked on the disk while holding the lock does not.
const LOCK_TIMEOUT: Duration = Duration::from_millis(2);

/// A partition that has its log on this broker.
#[derive(Debug)]
pub struct Hosted {
    /// The topic's name.
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    /// The log directory that holds its log.
    pub directory: DirectoryId,
    pub(super) state: Mutex<Partition<AnyDir>>,
    /// Fetches waiting for a change.
    pub(super) parked: Mutex<Registrations>,
    /// Wakes DeleteRecords requests that are waiting for the other replicas.
    pub(super) deletions: Notify,
    /// Wakes the fetcher when this follower has a new request to send.
    pub(super) fetcher: Mutex<Option<Arc<Notify>>>,
    pub(super) classifier: Mutex<Classifier>,
    pub(crate) pacing: Pacing,
    pub(super) committer: Arc<Committer>,
    pub(super) flush: OnceLock<FlushHandle>,
    pub(super) background_flush: OnceLock<FlushHandle>,
    /// Held while the log is being flushed. A flush accesses files by path, so the code that
    /// deletes this replica first waits for this lock. Otherwise a running flush could touch the
    /// files of a new log created at the same path.
    pub(super) flushing: Mutex<()>,
    /// Set once the partition is being deleted, after which it is no longer flushed.
    pub(super) removed: AtomicBool,
    /// A copy of [`Partition::is_idle`] that can be read without the lock.
    pub(super) at_rest: AtomicBool,
    /// A copy of [`Partition::is_damaged`] that can be read without the lock.
    pub(super) damaged: AtomicBool,
    pub(super) damage: Mutex<Damage>,
    /// Whether replication from this leader to its out-of-sync followers is throttled.
    pub(super) served_throttled: AtomicBool,
    /// Whether a replication throttle applies to this follower's fetches from its leader. That is
    /// never the case while it is in sync.
    pub(super) fetched_throttled: AtomicBool,
    /// Whether a reassignment is adding this replica.
    pub(super) arriving: AtomicBool,
    /// The topic's client traffic counters on this broker.
    pub traffic: Arc<Traffic>,
    /// Measures how long writes to the partition are interrupted when this replica takes over as
    /// leader. Lock this only while holding the lock on `state`.
    pub(super) takeover: Mutex<TakeoverTimer>,
    /// Whether this newly created follower is delaying its first fetch. An AlterReplicaLogDirs
    /// request may be about to choose another log directory for it.
    pub(super) awaits_dir_request: AtomicBool,
    /// The blocking threads of its log directory.
    pub(super) disk_threads: Arc<DiskThreads>,
    pub(super) pulse: Arc<DiskActivity>,
    /// Whether the replica stays in service while its disk is hung. This is the case if it is still
    /// in the ISR and no hung operation holds its lock.
    pub(super) outlasts_hang: AtomicBool,
    pub(super) sinks: Arc<EffectSinks>,
}

/// The broker-wide components that carry out the side effects that replicas request, such as
/// flushing a log or sending an ISR proposal.
#[derive(Debug)]
pub(super) struct EffectSinks {
    pub(super) clock: Clock,
    pub(super) membership: Arc<Membership>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) proposals: Arc<IsrProposals>,
    pub(super) throttle: Throttle,
    pub(super) reports: Arc<EventReports>,
    pub(super) salvage: Arc<Salvage>,
    /// Notified when a replica is found damaged, or is repaired.
    pub(super) damage_changed: Notify,
    /// The replicas that have asked to load from the archive.
    pub(super) loads: Mutex<BTreeSet<Key>>,
    pub(super) load_requested: Notify,
    pub(super) failures: mpsc::UnboundedSender<(DirectoryId, StorageFailure)>,
}

impl Hosted {
    /// Returns the throttle for serving follower `broker`, if any. In-sync replicas are never
    /// throttled.
    pub(crate) fn serving_limit(self: &Arc<Self>, broker: BrokerId) -> Option<&RateLimit> {
        if !self.served_throttled.load(Ordering::Relaxed) {
            return None;
        }
        let in_sync = self.with(|partition, _| {
            partition
                .leader()
                .is_some_and(|leader| leader.isr().maximal().contains(&broker))
        });
        (!in_sync).then_some(&self.sinks.throttle.leader)
    }

    /// Returns the throttle for fetching this replica, if any.
    pub(crate) fn fetching_limit(&self) -> Option<&RateLimit> {
        let throttled = self.fetched_throttled.load(Ordering::Relaxed);
        throttled.then_some(&self.sinks.throttle.follower)
    }

    /// Updates this replica's throttling and reassignment flags from the image.
    pub(super) fn note_throttle(
        &self,
        image: &MetadataImage,
        partition: &PartitionImage,
        me: BrokerId,
    ) {
        let configs = image.configs_of(&ConfigResource::Topic(self.topic.to_string()));
        let is_named = |list: &str| {
            let list = configs.and_then(|configs| configs.get(list));
            list.is_some_and(|list| throttle::is_listed(list, self.index, me))
        };
        let arriving = partition.adding_replicas.contains(&me);
        let by_balancer = image.balancer_goal(self.topic_id, self.index).is_some();
        let served = by_balancer || is_named(throttle::LEADER_REPLICAS);
        let fetched = !partition.isr.contains(&me)
            && (by_balancer && arriving || is_named(throttle::FOLLOWER_REPLICAS));
        self.served_throttled.store(served, Ordering::Relaxed);
        self.fetched_throttled.store(fetched, Ordering::Relaxed);
        self.arriving.store(arriving, Ordering::Relaxed);
    }

    /// Returns the threads for reads that must wait for the disk.
    pub(crate) fn disk_threads(&self) -> &Arc<DiskThreads> {
        &self.disk_threads
    }

    /// Whether this replica is out of use because its disk is hung. If so, any call into the
    /// partition may block.
    pub fn hangs(&self) -> bool {
        self.pulse.is_hung() && !self.outlasts_hang.load(Ordering::Relaxed)
    }

    /// Returns the tracker of the free space on this replica's disk.
    pub(super) fn space(&self) -> &SpaceGauge {
        self.pulse.space()
    }

    /// Whether this replica has no room for more records. Internal topics may use the reserve.
    pub(super) fn is_full(&self) -> bool {
        match self.space().level() {
            SpaceLevel::Ample | SpaceLevel::Low => false,
            SpaceLevel::Full => !is_internal_topic(&self.topic),
            SpaceLevel::Exhausted => true,
        }
    }

    /// Returns the topic id and partition index.
    pub fn key(&self) -> Key {
        (self.topic_id, self.index)
    }

    /// Registers a waiting `fetch` to be woken once, at this partition's next change of `interest`
    /// that gives it [enough bytes](ParkedFetch::set_min_bytes), or more than `max_bytes` here.
    /// `place` is this partition's index in the fetch, and tells the fetch which partition changed.
    /// To avoid missed wakeups, register first, then read, then wait.
    pub fn wake_on_change(
        &self,
        fetch: &Arc<ParkedFetch>,
        place: usize,
        interest: Interest,
        max_bytes: usize,
    ) {
        self.parked.lock().insert(fetch, place, interest, max_bytes);
    }

    /// Makes every registered fetch read this partition again.
    pub(super) fn wake_fetches(&self) {
        self.parked.lock().notify(&Effects {
            replicas_changed: true,
            ..Effects::default()
        });
    }

    /// Waits until every live replica has deleted the records before `start`, or until `deadline`.
    /// The leader has already deleted them.
    ///
    /// # Errors
    /// REQUEST_TIMED_OUT: the records are deleted here, and followers delete them at their next
    /// fetch. Also fails if the leadership ends.
    pub async fn deleted_everywhere(
        self: &Arc<Self>,
        start: Offset,
        deadline: Instant,
    ) -> Result<(), ErrorCode> {
        loop {
            let mut advanced = std::pin::pin!(self.deletions.notified());
            // Register before checking, so that no notification is missed.
            advanced.as_mut().enable();
            match self.with(|partition, _| partition.is_deleted_everywhere(start)) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(_) if self.removed.load(Ordering::Acquire) => {
                    return Err(ErrorCode::UnknownTopicOrPartition);
                }
                Err(error) => return Err((&error).into()),
            }
            if timeout_at(deadline, advanced).await.is_err() {
                return Err(ErrorCode::RequestTimedOut);
            }
        }
    }

    /// Returns the replica's metrics, or `None` while its disk is hung.
    pub(crate) fn stats(&self) -> Option<ReplicaStats> {
        (!self.hangs()).then(|| run_briefly_blocking(|| self.state.lock().stats()))
    }

    /// Adds the address of each Fetch request that is waiting on this partition to `fetches`. One
    /// request can wait on many partitions, so a set is used to count it only once.
    pub(crate) fn note_parked(&self, fetches: &mut HashSet<*const ParkedFetch>) {
        let parked = self.parked.lock();
        let waiting = parked.fetches().filter(|fetch| fetch.has_request());
        fetches.extend(waiting.map(|fetch| Arc::as_ptr(&fetch)));
    }

    /// Runs `act` under the partition's lock, then carries out its effects: submits a flush, queues
    /// an ISR proposal, completes waiting produces and wakes waiting fetches.
    ///
    /// Produce and fetch operations never sync the disk while holding this lock. Truncating the
    /// log does, so run that only where blocking is allowed. Retention, DeleteRecords and
    /// compaction use `ReplicaManager::maintain`, which syncs without the lock.
    pub fn with<R>(
        self: &Arc<Self>,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> R {
        let mut effects = Effects::default();
        // Treat taking the lock as possibly blocking, because another thread may hold it during a
        // write that waits for the disk.
        let result = run_briefly_blocking(|| self.step(&mut self.state.lock(), &mut effects, act));
        self.carry_out(effects);
        result
    }

    /// Like `with`, but returns `None` if the lock is busy. For callers that visit many partitions
    /// and must not block on one.
    pub fn try_with<R>(
        self: &Arc<Self>,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> Option<R> {
        let mut effects = Effects::default();
        let result = self.step(
            &mut *self.state.try_lock_for(LOCK_TIMEOUT)?,
            &mut effects,
            act,
        );
        self.carry_out(effects);
        Some(result)
    }

    fn step<R>(
        &self,
        partition: &mut Partition<AnyDir>,
        effects: &mut Effects,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> R {
        let result = act(partition, effects);
        self.after_step(partition, effects);
        result
    }

    /// Does the non-generic work that follows each change to the partition. It is kept out of
    /// [`Self::step`], which is compiled once for each caller.
    fn after_step(&self, partition: &mut Partition<AnyDir>, effects: &mut Effects) {
        partition.count_growth(effects);
        self.at_rest.store(partition.is_idle(), Ordering::Relaxed);
        self.note_damage(partition);
        self.pacing.observe(partition, effects, &self.sinks.clock);
        if effects.appended || effects.role_changed {
            let (clock, leads_in) = (
                &self.sinks.clock,
                partition.leader().map(Leader::leader_epoch),
            );
            let has_min_isr = partition.leader().is_some_and(|it| it.admits(Acks::All));
            let takeover = self.takeover.lock().observe(
                self.key(),
                leads_in,
                effects.appended,
                has_min_isr,
                clock.wall(),
            );
            if let Some(takeover) = takeover {
                self.sinks.metrics.activity.took_over(clock, takeover);
            }
        }
        // A producer whose requests are all waiting sends no other that could be refused.
        if partition.awaits_min_isr() {
            self.note_refusal(partition);
        }
    }

    /// Checks that the partition takes a producer's write now, and reports to the controllers when
    /// it begins to refuse writes for lack of in-sync replicas.
    pub(crate) fn admit(self: &Arc<Self>, acks: Acks) -> Result<(), ProduceError> {
        self.with(|partition, _| {
            let admitted = partition.admit(acks);
            if matches!(admitted, Err(ProduceError::NotEnoughReplicas)) {
                self.note_refusal(partition);
            }
            admitted.and_then(|()| partition.check_space())
        })
    }

    fn note_refusal(&self, partition: &Partition<AnyDir>) {
        let Some(epoch) = partition.leader().map(Leader::partition_epoch) else {
            return;
        };
        let clock = &self.sinks.clock;
        let report = self.takeover.lock().refuse(epoch, clock.wall());
        if let Some(report) = report {
            self.sinks.metrics.activity.took_over(clock, report);
        }
    }

    pub(super) fn note_damage(&self, partition: &Partition<AnyDir>) {
        let (was, is) = (self.is_damaged(), partition.is_damaged());
        if was || is {
            self.damage.lock().at = partition.log().damaged_at().filter(|_| is);
        }
        if was != is {
            // Use `Release`, so that a thread that sees `damaged` also sees the position of the
            // damage.
            self.damaged.store(is, Ordering::Release);
            self.sinks.damage_changed.notify_one();
        }
    }

    /// Whether the log needs a repair.
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// Whether the partition currently needs no timer ticks.
    pub fn is_idle(&self) -> bool {
        self.at_rest.load(Ordering::Relaxed)
    }

    /// Passes the controllers' reply to an ISR proposal to the partition.
    pub fn isr_decided(self: &Arc<Self>, number: u64, reply: IsrReply) {
        let now = self.sinks.clock.now();
        self.with(|partition, effects| partition.isr_decided(number, reply, now, effects));
    }

    /// Counts an accepted ISR change as an expansion or a shrink.
    pub(crate) fn count_isr_change(&self, size: std::cmp::Ordering) {
        match size {
            std::cmp::Ordering::Greater => {
                self.sinks.metrics.isr_expands.inc();
            }
            std::cmp::Ordering::Less => {
                self.sinks.metrics.isr_shrinks.inc();
            }
            std::cmp::Ordering::Equal => {}
        }
    }

    /// Counts an ISR proposal that was rejected or got no response.
    pub(crate) fn count_failed_isr_update(&self) {
        self.sinks.metrics.failed_isr_updates.inc();
    }

    /// Counts a rebalance of a group in this partition of `__consumer_offsets`.
    pub(crate) fn count_rebalance(&self) {
        self.sinks.metrics.rebalances.inc();
    }

    /// Reports a rebalance to the controllers' event history.
    pub(crate) fn report_rebalance(&self, rebalance: GroupRebalance) {
        self.sinks.reports.push_rebalance(rebalance);
    }

    /// Counts a transaction timeout in this partition of `__transaction_state`.
    pub(crate) fn count_transaction_timeout(&self) {
        self.sinks.metrics.transaction_timeouts.inc();
    }

    /// Reports a fenced transactional producer to the controllers' event history.
    pub(crate) fn report_fenced(&self, producer: FencedProducer) {
        self.sinks.reports.push_fenced(producer);
    }

    /// Counts the bytes that this replica fetched from its leader.
    pub(crate) fn count_fetched(&self, bytes: usize) {
        self.sinks.metrics.replication_bytes_in.inc_by(bytes as u64);
        if self.arriving.load(Ordering::Relaxed) {
            let arrived = &self.sinks.metrics.reassignment_bytes_in;
            arrived.inc_by(bytes as u64);
        }
    }

    /// Sets the handle that wakes this follower's fetcher.
    pub(crate) fn set_fetcher(&self, fetcher: Option<Arc<Notify>>) {
        *self.fetcher.lock() = fetcher;
    }

    /// Carries out the effect `journal_frame`, except that the caller must request the commit.
    pub(super) fn await_frame(self: &Arc<Self>, frame: u64) {
        self.committer.wait(frame, Arc::<Self>::downgrade(self));
    }

    /// Flushes the log if it is dirty. Blocks.
    pub(super) fn flush_now(self: &Arc<Self>) {
        let _running = self.flushing.lock();
        if self.removed.load(Ordering::Acquire) {
            return;
        }
        let begun = self.state.lock().begin_flush();
        let Some(job) = begun else {
            return;
        };
        let began = Instant::now();
        let result = job.run();
        record_flush(&self.sinks.metrics, &self.pulse, began, began.elapsed());
        let now = self.sinks.clock.now();
        self.with(|partition, effects| partition.finish_flush(job, result, now, effects));
    }

    /// Flushes a newly created log if necessary, so that it would still exist after a power
    /// failure. Returns whether that is now guaranteed. Blocks on disk I/O.
    pub(super) fn sync_new_log(self: &Arc<Self>) -> bool {
        let lasts = || self.state.lock().log().is_named();
        if !lasts() {
            self.flush_now();
        }
        lasts()
    }

    /// Whether the log has never held a record.
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().log().end_offset() == Offset::ZERO
    }

    fn carry_out(self: &Arc<Self>, effects: Effects) {
        if effects.high_watermark_advanced
            || effects.appended
            || effects.role_changed
            || effects.replicas_changed
        {
            self.parked.lock().notify(&effects);
        }
        let Effects {
            completed,
            propose_isr,
            high_watermark_advanced: _,
            log_dirty,
            journal_frame,
            write_behind,
            appended: _,
            growth: _,
            deletions_advanced,
            fetcher_ready,
            needs_load,
            role_changed,
            replicas_changed: _,
            truncated,
            set_aside,
            mismatch,
            storage_failed,
        } = effects;
        for (token, outcome) in completed {
            // Ignore a send error: the producer may have disconnected.
            drop(token.send(outcome));
        }
        if deletions_advanced || role_changed {
            self.deletions.notify_waiters();
        }
        if let Some(frame) = journal_frame {
            self.await_frame(frame);
            self.committer.request(false);
        }
        if log_dirty && let Some(flush) = self.flush.get() {
            flush.submit();
        }
        if write_behind && let Some(flush) = self.background_flush.get() {
            flush.submit();
        }
        if fetcher_ready && let Some(fetcher) = &*self.fetcher.lock() {
            fetcher.notify_one();
        }
        if needs_load {
            self.sinks.loads.lock().insert(self.key());
            self.sinks.load_requested.notify_one();
        }
        if let Some(proposal) = propose_isr {
            self.sinks.proposals.push(self, proposal);
        }
        if let Some(cut) = &truncated {
            self.sinks
                .salvage
                .was_truncated(self.key(), cut, &set_aside);
        }
        for aside in set_aside {
            self.sinks
                .salvage
                .was_set_aside(self.topic_id, &self.topic, self.index, aside);
        }
        if let Some(cut) = truncated {
            self.report_truncation(&cut);
        }
        if let Some(cause) = mismatch {
            let leader_epoch = self.state.lock().leader_hint().leader_epoch.0;
            let broker_epoch = self.sinks.membership.epoch().map(|epoch| epoch.0);
            warn!(topic = %self.topic, partition = self.index, leader_epoch, broker_epoch, %cause,
                  "fetched records do not continue this log; comparing leader epochs again. This is normal \
                   after a leader change. If it persists, the log is damaged: stop this broker, move the \
                   partition's directory away and restart, and the partition is fetched again");
        }
        if let Some(failure) = storage_failed {
            error!(topic = %self.topic, partition = self.index, directory = %self.directory, cause = %failure,
                   "a partition is offline because its log failed");
            // The receiver is gone only during shutdown.
            drop(self.sinks.failures.send((self.directory, failure)));
        }
    }

    fn report_truncation(&self, cut: &Truncation) {
        let at = self.sinks.clock.now().wall;
        let what = event_of(cut);
        self.sinks.reports.push(self.topic_id, self.index, at, what);
        let leader_epoch = cut.leader_epoch.0;
        let broker_epoch = self.sinks.membership.epoch().map(|epoch| epoch.0);
        let cause = cause_of(cut);
        if cut.to > cut.from {
            info!(topic = %self.topic, partition = self.index, leader_epoch, broker_epoch, from = cut.from.0,
                  to = cut.to.0,
                  cause, "a follower restarts its log at the leader's log start offset");
            return;
        }
        info!(
            topic = %self.topic,
            partition = self.index,
            leader_epoch,
            broker_epoch,
            from = cut.from.0,
            to = cut.to.0,
            records = cut.from.0 - cut.to.0,
            epoch = cut.epoch.map(|epoch| epoch.0),
            unclean = cut.unclean,
            cause,
            "a follower truncated records that its leader does not have"
        );
    }
}

/// Describes the cause of a truncation, for logging.
fn cause_of(cut: &Truncation) -> &'static str {
    match (cut.to > cut.from, cut.unclean) {
        (true, _) => "the log ends before the leader's begins",
        (false, true) => {
            "the records were written before an unclean election, and the new leader does not have them"
        }
        (false, false) if cut.unexplained => {
            "the records were or may have been committed, and there was no unclean election: this \
             broker's disk or the leader's has lost or changed data"
        }
        (false, false) if cut.acknowledged_alone => {
            "the records were never committed, but this broker acknowledged some with acks=1"
        }
        (false, false) => "the records were never committed, and the leader does not have them",
    }
}

/// Converts a truncation to an event for the controllers.
pub(super) fn event_of(cut: &Truncation) -> BrokerEventKind {
    let (from, to, leader_epoch) = (cut.from, cut.to, cut.leader_epoch);
    match to > from {
        true => BrokerEventKind::ReplicaRestarted {
            from,
            to,
            leader_epoch,
        },
        false => BrokerEventKind::ReplicaTruncated {
            from,
            to,
            epoch: cut.epoch,
            leader_epoch,
            unclean: cut.unclean,
        },
    }
}

impl Waiter for Hosted {
    fn journal_committed(self: Arc<Self>) {
        let now = self.sinks.clock.now();
        let told = self.try_with(|partition, effects| partition.journal_committed(now, effects));
        // A partition that stays locked must not delay the others in its frame.
        if let (None, Some(flush)) = (told, self.flush.get()) {
            flush.submit();
        }
    }
}

/// The flusher's reference to a partition. It is weak so that a deleted partition can be dropped.
#[derive(Debug)]
pub(super) struct FlushTarget(pub(super) Weak<Hosted>);

impl Flushable for FlushTarget {
    fn flush(&self) {
        if let Some(hosted) = self.0.upgrade() {
            hosted.flush_now();
        }
    }
}
