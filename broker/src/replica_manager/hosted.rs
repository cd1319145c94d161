//! A partition that has its log on this broker, and the hands that carry out what it asks for.
//! Law: a partition decides under its own lock; what follows (flush, propose, complete, wake) is
//! done after the lock has ended.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kuorum_metadata::control::reassignment;
use kuorum_metadata::record::{BrokerEventKind, ConfigResource, FencedProducer, GroupRebalance};
use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId};
use kuorum_replication::IsrReply;
use kuorum_storage::{AnyDir, FlushHandle, Flushable, Pulse, StorageFailure};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout_at};
use tracing::{error, info, warn};

use super::Key;
use crate::alter_partition::IsrProposals;
use crate::cluster::Membership;
use crate::disk_threads::{DiskThreads, spare_a_worker};
use crate::event_reporter::EventReports;
use crate::metrics::Metrics;
use crate::metrics::traffic::Traffic;
use crate::parked_fetch::ParkedFetch;
use crate::partition::{Effects, Figures, Partition, Truncation};
use crate::salvage::Salvage;
use crate::throttle::{RateLimit, Throttle};

/// Longer than an append takes, and shorter than the wait for a disk.
const A_MOMENT: Duration = Duration::from_millis(2);

/// A partition that has its log on this broker.
#[derive(Debug)]
pub struct Hosted {
    /// The topic's name.
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    /// The directory its log lies in.
    pub directory: DirectoryId,
    pub(super) state: Mutex<Partition<AnyDir>>,
    /// Fetches that wait for a change, each with this partition's place in it.
    pub(super) parked: Mutex<Vec<(Weak<ParkedFetch>, usize)>>,
    /// Deletions that wait for the other replicas.
    pub(super) deletions: Notify,
    /// Whom to wake when the follower has something new to ask.
    pub(super) fetcher: Mutex<Option<Arc<Notify>>>,
    pub(super) flush: OnceLock<FlushHandle>,
    pub(super) background_flush: OnceLock<FlushHandle>,
    /// Held while a flush runs: it writes by name, so it must end before the name means another
    /// log.
    pub(super) flushing: Mutex<()>,
    /// The partition is being deleted: what its files say no longer matters.
    pub(super) removed: AtomicBool,
    /// [`Partition::is_at_rest`], to be read without the lock.
    pub(super) at_rest: AtomicBool,
    /// Whether serving its replicas that are not in sync is throttled.
    pub(super) served_throttled: AtomicBool,
    /// Whether this replica is not in sync, and fetching it is throttled.
    pub(super) fetched_throttled: AtomicBool,
    /// Whether a reassignment is bringing this replica here.
    pub(super) arriving: AtomicBool,
    /// What clients write to and read from the topic here.
    pub traffic: Arc<Traffic>,
    /// Whether it has just been made and may be wanted in another directory: it does not fetch yet.
    pub(super) awaits_wish: AtomicBool,
    /// Those of its directory.
    pub(super) disk_threads: Arc<DiskThreads>,
    pub(super) pulse: Arc<Pulse>,
    pub(super) hands: Arc<Hands>,
}

/// What carrying out effects takes.
#[derive(Debug)]
pub(super) struct Hands {
    pub(super) clock: Clock,
    pub(super) membership: Arc<Membership>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) proposals: Arc<IsrProposals>,
    pub(super) throttle: Throttle,
    pub(super) reports: Arc<EventReports>,
    pub(super) salvage: Arc<Salvage>,
    pub(super) failures: mpsc::UnboundedSender<(DirectoryId, StorageFailure)>,
}

impl Hosted {
    /// The limit on serving follower `broker` now, if there is one for it: a replica that is in
    /// sync has none.
    pub(crate) fn serving_limit(self: &Arc<Self>, broker: BrokerId) -> Option<&RateLimit> {
        if !self.served_throttled.load(Ordering::Relaxed) {
            return None;
        }
        let in_sync = self.with(|partition, _| {
            partition
                .leader()
                .is_some_and(|leader| leader.isr().maximal().contains(&broker))
        });
        (!in_sync).then_some(&self.hands.throttle.leader)
    }

    /// The limit on fetching this replica now, if there is one for it.
    pub(crate) fn fetching_limit(&self) -> Option<&RateLimit> {
        let throttled = self.fetched_throttled.load(Ordering::Relaxed);
        throttled.then_some(&self.hands.throttle.follower)
    }

    /// Takes over from the image whether this replica is throttled.
    pub(super) fn note_throttle(
        &self,
        image: &MetadataImage,
        partition: &PartitionImage,
        me: BrokerId,
    ) {
        let configs = image.configs_of(&ConfigResource::Topic(self.topic.to_string()));
        let is_named = |list: &str| {
            let list = configs.and_then(|configs| configs.get(list));
            list.is_some_and(|list| reassignment::is_listed(list, self.index, me))
        };
        let served = is_named(reassignment::LEADER_REPLICAS);
        let fetched = !partition.isr.contains(&me) && is_named(reassignment::FOLLOWER_REPLICAS);
        self.served_throttled.store(served, Ordering::Relaxed);
        self.fetched_throttled.store(fetched, Ordering::Relaxed);
        let arriving = partition.adding_replicas.contains(&me);
        self.arriving.store(arriving, Ordering::Relaxed);
    }

    /// The threads that read its log where that has to wait for the disk.
    pub(crate) fn disk_threads(&self) -> &Arc<DiskThreads> {
        &self.disk_threads
    }

    /// Whether the disk that its log lies on has stopped answering. Whoever asks this partition for
    /// anything would wait with it.
    pub fn hangs(&self) -> bool {
        self.pulse.hangs()
    }

    /// Which partition it is.
    pub fn key(&self) -> Key {
        (self.topic_id, self.index)
    }

    /// Wakes `fetch`, which knows this partition by `place`, once: at the next change that may
    /// interest it. That is an append, a higher high watermark, a change of leader, of the ISR or
    /// of the log's start. Register first, then read, then wait.
    pub fn wake_on_change(&self, fetch: &Arc<ParkedFetch>, place: usize) {
        let mut parked = self.parked.lock();
        parked.retain(|(known, _)| known.strong_count() > 0);
        let is_known = parked
            .iter()
            .any(|(known, at)| *at == place && known.as_ptr() == Arc::as_ptr(fetch));
        if !is_known {
            parked.push((Arc::downgrade(fetch), place));
        }
    }

    /// Waits until every replica in service has deleted what lies before `start`, which this leader
    /// has, or until `deadline`.
    ///
    /// # Errors
    /// REQUEST_TIMED_OUT: it is deleted here, and on the others as soon as they are heard. What
    /// ends this leadership.
    pub async fn deleted_everywhere(
        self: &Arc<Self>,
        start: Offset,
        deadline: Instant,
    ) -> Result<(), ErrorCode> {
        loop {
            let mut advanced = std::pin::pin!(self.deletions.notified());
            // From here on nothing is slept through.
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

    /// The replica in numbers, for the metrics; `None` while its disk does not answer.
    pub(crate) fn figures(&self) -> Option<Figures> {
        (!self.hangs()).then(|| spare_a_worker(|| self.state.lock().figures()))
    }

    /// Adds the fetches that wait for a change here; one waits at many partitions.
    pub(crate) fn note_parked(&self, fetches: &mut HashSet<*const ParkedFetch>) {
        let parked = self.parked.lock();
        let alive = parked.iter().filter(|(fetch, _)| fetch.strong_count() > 0);
        fetches.extend(alive.map(|(fetch, _)| fetch.as_ptr()));
    }

    /// Runs `act` under the partition's lock, then carries out the effects it left: submits a
    /// flush, queues an ISR proposal, completes parked produces, wakes parked fetches. What serves
    /// or fetches does no flush under this lock; what cuts a log, deletes of it or moves its start
    /// durably does, and is only called where blocking is allowed.
    pub fn with<R>(
        self: &Arc<Self>,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> R {
        let mut effects = Effects::default();
        // Somebody may hold the lock while he writes, and a write may have to wait for the disk.
        let result = spare_a_worker(|| self.step(&mut self.state.lock(), &mut effects, act));
        self.carry_out(effects);
        result
    }

    /// The same for one who looks at many partitions and waits for none of them: `None` if somebody
    /// is at work on this one.
    pub fn try_with<R>(
        self: &Arc<Self>,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> Option<R> {
        let mut effects = Effects::default();
        let result = self.step(&mut *self.state.try_lock_for(A_MOMENT)?, &mut effects, act);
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
        self.at_rest
            .store(partition.is_at_rest(), Ordering::Relaxed);
        result
    }

    /// Whether the passing of time means nothing to it now.
    pub fn is_at_rest(&self) -> bool {
        self.at_rest.load(Ordering::Relaxed)
    }

    /// Hands the controllers' answer to the partition.
    pub fn isr_decided(self: &Arc<Self>, number: u64, reply: IsrReply) {
        let now = self.hands.clock.now();
        self.with(|partition, effects| partition.isr_decided(number, reply, now, effects));
    }

    /// A change of the ISR was decided as this broker proposed it.
    pub(crate) fn count_isr_change(&self, size: std::cmp::Ordering) {
        match size {
            std::cmp::Ordering::Greater => {
                self.hands.metrics.isr_expands.inc();
            }
            std::cmp::Ordering::Less => {
                self.hands.metrics.isr_shrinks.inc();
            }
            std::cmp::Ordering::Equal => {}
        }
    }

    /// A change of the ISR that this broker proposed was refused, or nobody answered.
    pub(crate) fn count_failed_isr_update(&self) {
        self.hands.metrics.failed_isr_updates.inc();
    }

    /// A consumer group of this partition of `__consumer_offsets` began a new generation.
    pub(crate) fn count_rebalance(&self) {
        self.hands.metrics.rebalances.inc();
    }

    /// Has the controllers remember such a generation.
    pub(crate) fn tell_rebalance(&self, rebalance: GroupRebalance) {
        self.hands.reports.push_rebalance(rebalance);
    }

    /// A transaction of this partition of `__transaction_state` was not ended in time.
    pub(crate) fn count_transaction_timeout(&self) {
        self.hands.metrics.transaction_timeouts.inc();
    }

    /// Has the controllers remember that a transactional producer was cut off.
    pub(crate) fn tell_fenced(&self, producer: FencedProducer) {
        self.hands.reports.push_fenced(producer);
    }

    /// A follower has fetched so many bytes of records.
    pub(crate) fn count_fetched(&self, bytes: usize) {
        self.hands.metrics.replication_bytes_in.inc_by(bytes as u64);
        if self.arriving.load(Ordering::Relaxed) {
            let arrived = &self.hands.metrics.reassignment_bytes_in;
            arrived.inc_by(bytes as u64);
        }
    }

    /// Whoever fetches for this follower is to be woken through `fetcher`.
    pub(crate) fn set_fetcher(&self, fetcher: Option<Arc<Notify>>) {
        *self.fetcher.lock() = fetcher;
    }

    /// Flushes what is dirty. Blocks.
    pub(super) fn flush_now(self: &Arc<Self>) {
        let _running = self.flushing.lock();
        if self.removed.load(Ordering::Acquire) {
            return;
        }
        let begun = self.state.lock().begin_flush();
        let Some(job) = begun else {
            return;
        };
        let began = self.hands.clock.now().monotonic;
        let result = job.run();
        let now = self.hands.clock.now();
        let took = now.monotonic.since(began).as_secs_f64();
        self.hands.metrics.flush_seconds.observe(took);
        self.with(|partition, effects| partition.finish_flush(job, result, now, effects));
    }

    /// Makes the log's being there outlast a power cut, if it does not yet; whether it does now.
    /// Blocks.
    pub(super) fn make_it_last(self: &Arc<Self>) -> bool {
        let lasts = || self.state.lock().log().is_named();
        if !lasts() {
            self.flush_now();
        }
        lasts()
    }

    /// Whether nothing was ever in the log.
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().log().end_offset() == Offset::ZERO
    }

    fn carry_out(self: &Arc<Self>, effects: Effects) {
        let Effects {
            completed,
            propose_isr,
            high_watermark_advanced,
            log_dirty,
            write_behind,
            appended,
            deletions_advanced,
            fetcher_ready,
            role_changed,
            replicas_changed,
            truncated,
            set_aside,
            misfit,
            storage_failed,
        } = effects;
        for (token, outcome) in completed {
            // A producer that has gone away wants no answer.
            drop(token.send(outcome));
        }
        if high_watermark_advanced || appended || role_changed || replicas_changed {
            let parked = std::mem::take(&mut *self.parked.lock());
            for (fetch, place) in parked {
                if let Some(fetch) = fetch.upgrade() {
                    fetch.wake(place);
                }
            }
        }
        if deletions_advanced || role_changed {
            self.deletions.notify_waiters();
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
        if let Some(proposal) = propose_isr {
            self.hands.proposals.push(self, proposal);
        }
        for aside in set_aside {
            self.hands
                .salvage
                .was_set_aside(self.topic_id, &self.topic, self.index, aside);
        }
        if let Some(cut) = truncated {
            self.report_cut(&cut);
        }
        if let Some(cause) = misfit {
            let leader_epoch = self.state.lock().leader_hint().leader_epoch.0;
            let broker_epoch = self.hands.membership.epoch().map(|epoch| epoch.0);
            warn!(topic = %self.topic, partition = self.index, leader_epoch, broker_epoch, %cause,
                  "what a leader sent does not fit this log; comparing histories again. That is normal after a change of leader. If it does not end, a disk has changed something here: stop this \
                    broker, move the partition's directory away and start it again, and all of it is fetched anew");
        }
        if let Some(failure) = storage_failed {
            error!(topic = %self.topic, partition = self.index, directory = %self.directory, cause = %failure,
                   "a partition is offline because its log failed");
            if !failure.is_passing() {
                // Nobody listens only when the broker is going down.
                drop(self.hands.failures.send((self.directory, failure)));
            }
        }
    }

    fn report_cut(&self, cut: &Truncation) {
        let at = self.hands.clock.now().wall;
        let what = event_of(cut);
        self.hands.reports.push(self.topic_id, self.index, at, what);
        let leader_epoch = cut.leader_epoch.0;
        let broker_epoch = self.hands.membership.epoch().map(|epoch| epoch.0);
        let cause = cause_of(cut);
        if cut.to > cut.from {
            info!(topic = %self.topic, partition = self.index, leader_epoch, broker_epoch, from = cut.from.0, to = cut.to.0,
                  cause, "a follower begins anew where its leader's log begins");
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
            "a follower cut off what its leader does not have"
        );
    }
}

/// Why a follower cut its log, for the log.
fn cause_of(cut: &Truncation) -> &'static str {
    match (cut.to > cut.from, cut.unclean) {
        (true, _) => "the log ends before the leader's begins",
        (false, true) => {
            "what is cut was written before an unclean election, whose leader did not have it"
        }
        (false, false) if cut.unexplained => {
            "what is cut was committed, and there was no unclean election: a disk has lost or changed something, here or at the leader"
        }
        (false, false) => "what is cut was never committed, and the leader does not have it",
    }
}

/// What the cluster remembers of a cut.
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

/// What the flusher holds of a partition: no more than a way to find it, so that a deleted one can
/// go.
#[derive(Debug)]
pub(super) struct FlushTarget(pub(super) Weak<Hosted>);

impl Flushable for FlushTarget {
    fn flush(&self) {
        if let Some(hosted) = self.0.upgrade() {
            hosted.flush_now();
        }
    }
}
