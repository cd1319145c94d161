//! Hosts the group, transaction and share coordinators. Each has one shard for every partition of
//! its internal topic that this broker leads. A shard is the state machine that holds the groups,
//! transactional ids or share-partitions of that partition.
//!
//! Shards do no I/O themselves. This module only connects each one to its partition's log.
//!
//! Invariant: a partition's leader is its coordinator for that leader epoch. A shard from an older
//! epoch cannot append.

pub mod group_configs;
pub mod groups;
mod led_shard;
mod loader;
pub(crate) mod services;
pub mod shares;
mod topics;
pub mod transactions;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::machine::MAX_TICK_INTERVAL;
use kuorum_coordinator::{EffectsOf, Machine, Response};
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, LeaderEpoch, Now, PartitionIndex};
use kuorum_transport::Clock;
use parking_lot::RwLock;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::cluster::MetadataCache;
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;
use led_shard::LedShard;

/// The channel on which the coordinator's state machine sends its response to the waiting request
/// handler.
pub type Token<A = Response> = oneshot::Sender<Result<A, ErrorCode>>;

/// How often the shards' timers are checked.
const TICK: Duration = Duration::from_millis(100);
const _: () = assert!(TICK.as_millis() < MAX_TICK_INTERVAL.as_millis());

/// Returns the error for a transactional write whose verification was interrupted by a transaction
/// marker or a new leader epoch.
///
/// The error is retriable, so that the write is verified again. The transaction may still be open
/// despite the marker, because a new coordinator resends the previous coordinator's markers.
#[cfg_attr(feature = "mutations", without(
    InterruptedVerificationAborts => ErrorCode::TransactionAbortable
))]
pub(crate) fn verification_interrupted() -> ErrorCode {
    ErrorCode::CoordinatorLoadInProgress
}

/// A kind of coordinator, backed by the partitions of one internal topic.
pub trait Coordinated: Debug + Send + Sync + Sized + 'static {
    /// The response to a successful request.
    type Response: Send + 'static;
    /// An event that the coordinator's state machine reports to the rest of the broker, such as a
    /// rebalance or the end of a transaction.
    type Event: Send;
    /// The coordinator state of one partition.
    type Shard: Machine<Token = Token<Self::Response>, Response = Self::Response, Event = Self::Event>
        + Debug
        + Send
        + 'static;

    /// The internal topic that stores the state.
    const TOPIC: &str;
    /// The name used in log messages.
    const NAME: &str;
    /// Whether the shards need [`Machine::tick`].
    const HAS_TIMERS: bool = true;

    /// Creates an empty shard.
    fn shard(&self, now: Now) -> Self::Shard;

    /// Passes the current metadata image to the shard. Called before each operation.
    fn set_image(&self, shard: &mut Self::Shard, image: Arc<MetadataImage>);

    /// Drops the shard's state for the topics in `deleted` and for any others that no longer exist.
    /// It is also called when a mirror has replaced records.
    fn forget(
        &self,
        shard: &mut Self::Shard,
        deleted: &BTreeSet<String>,
        now: Now,
        fx: &mut EffectsOf<Self::Shard>,
    );

    /// Called after loading, if the shard has written nothing since the cluster was restored from
    /// the archive.
    fn restored(&self, _shard: &mut Self::Shard, _now: Now, _fx: &mut EffectsOf<Self::Shard>) {}

    /// Handles an event from the shard of this partition and epoch. Called under the shard's lock.
    fn on_event(&self, event: Self::Event, hosted: &Hosted, epoch: LeaderEpoch, now: Now);
}

/// All shards of one kind of coordinator on this broker.
#[derive(Debug)]
pub struct Coordinators<C: Coordinated> {
    me: BrokerId,
    clock: Clock,
    what: Arc<C>,
    metadata: Arc<MetadataCache>,
    replicas: Arc<ReplicaManager>,
    shards: RwLock<HashMap<PartitionIndex, Arc<LedShard<C>>>>,
}

impl<C: Coordinated> Coordinators<C> {
    /// Starts with no shards. [`Self::run`] adds them for the partitions that this broker leads.
    pub fn new(
        me: BrokerId,
        clock: Clock,
        what: C,
        metadata: Arc<MetadataCache>,
        replicas: Arc<ReplicaManager>,
    ) -> Self {
        Self {
            me,
            clock,
            what: Arc::new(what),
            metadata,
            replicas,
            shards: RwLock::default(),
        }
    }

    /// Returns the part that is specific to the group coordinator or the transaction coordinator,
    /// which includes its settings.
    pub fn what(&self) -> &C {
        &self.what
    }

    /// Tracks partition leadership and drives the shards' timers until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut moved = self.metadata.subscribe();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut tasks = JoinSet::new();
        let mut known = self.metadata.image();
        let mut is_settled = self.follow(&mut tasks);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                changed = moved.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    is_settled = self.follow(&mut tasks) & self.forget_deleted(&mut known);
                }
                _ = ticks.tick(), if C::HAS_TIMERS || !is_settled => {
                    self.tick();
                    if !is_settled {
                        is_settled = self.follow(&mut tasks) & self.forget_deleted(&mut known);
                    }
                }
                Some(ended) = tasks.join_next() => {
                    if let Err(error) = ended
                        && error.is_panic()
                    {
                        std::panic::resume_unwind(error.into_panic());
                    }
                }
            }
        }
        for shard in self.all() {
            shard.end();
        }
        self.shards.write().clear();
    }

    fn shard(&self, index: PartitionIndex) -> Option<Arc<LedShard<C>>> {
        self.shards.read().get(&index).cloned()
    }

    fn all(&self) -> Vec<Arc<LedShard<C>>> {
        self.shards.read().values().cloned().collect()
    }

    /// Starts shards for partitions that this broker leads in a new epoch, and stops those it no
    /// longer leads. Returns `false` if a retry is needed, because a log can be created slightly
    /// after its partition appears in the metadata.
    fn follow(&self, tasks: &mut JoinSet<()>) -> bool {
        let image = self.metadata.image();
        let mut led = HashMap::new();
        if let Some(topic) = image.topic(C::TOPIC) {
            for (index, partition) in &topic.partitions {
                if partition.leader == Some(self.me) {
                    led.insert(*index, (topic.id, partition.leader_epoch));
                }
            }
        }
        let is_current = |index: &PartitionIndex, shard: &Arc<LedShard<C>>| {
            led.get(index) == Some(&(shard.topic_id(), shard.epoch()))
        };
        let mut shards = self.shards.write();
        let over: Vec<_> = shards
            .extract_if(|index, shard| !is_current(index, shard))
            .collect();
        let mut is_all = true;
        for (index, (topic_id, epoch)) in led {
            if shards.contains_key(&index) {
                continue;
            }
            let Some(hosted) = self.replicas.get(topic_id, index) else {
                is_all = false;
                continue;
            };
            let (clock, metadata) = (self.clock.clone(), Arc::clone(&self.metadata));
            let what = Arc::clone(&self.what);
            let (shard, appended) = LedShard::new(hosted, epoch, what, clock, metadata);
            shards.insert(index, Arc::clone(&shard));
            tasks.spawn(shard.run(appended));
        }
        drop(shards);
        for (_, shard) in over {
            shard.end();
        }
        is_all
    }

    /// Makes the coordinator drop its state for topics that were deleted or recreated since the
    /// metadata image `known`. Returns `false` if one of its partitions is still loading, so that
    /// the call must be repeated. Topics that were deleted before a partition was loaded are
    /// handled when the loading ends.
    fn forget_deleted(&self, known: &mut Arc<MetadataImage>) -> bool {
        let image = self.metadata.image();
        let gone = image.topics_gone_since(known);
        let reuses_name = (image.topic_restores())
            .any(|it| it.delays_opening() && known.topic_by_id(it.topic_id).is_none());
        if !gone.is_empty() || reuses_name || image.has_replaced_records_since(known) {
            for shard in self.all() {
                let forgot = shard.act(|shard, now, fx| self.what.forget(shard, &gone, now, fx));
                if forgot == Err(ErrorCode::CoordinatorLoadInProgress) {
                    return false;
                }
            }
        }
        *known = image;
        true
    }

    fn tick(&self) {
        for shard in self.all() {
            let _ = shard.act(|shard, now, fx| shard.tick(now, fx));
        }
    }

    /// Returns the partition for a group or transactional id, or `None` if the topic does not
    /// exist.
    pub fn partition_of(image: &MetadataImage, id: &str) -> Option<PartitionIndex> {
        let topic = image.topic(C::TOPIC)?;
        let count = i32::try_from(topic.partitions.len()).ok()?;
        Some(kuorum_coordinator::partition_of(id, count))
    }

    fn shard_of(&self, id: &str) -> Result<Arc<LedShard<C>>, ErrorCode> {
        let image = self.metadata.image();
        let index = Self::partition_of(&image, id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        if let Some(shard) = self.shard(index) {
            return Ok(shard);
        }
        let topic = image.topic(C::TOPIC);
        let leader = topic.and_then(|topic| topic.partition(index)?.leader);
        Err(match leader == Some(self.me) {
            true => ErrorCode::CoordinatorLoadInProgress,
            false => ErrorCode::NotCoordinator,
        })
    }

    /// Runs `act` on the shard of a group or transactional id, without waiting for replication.
    ///
    /// # Errors
    /// NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE.
    pub fn act<R>(
        &self,
        id: &str,
        act: impl FnOnce(&mut C::Shard, Now, &mut EffectsOf<C::Shard>) -> R,
    ) -> Result<R, ErrorCode> {
        self.shard_of(id)?.act(act)
    }

    /// Runs `act` on the state machine that owns the group or transactional id `id`, and waits for
    /// the response that it sends on the channel passed to `act`. `timeout` limits the wait for
    /// replication. A wait for other group members is limited by the state machine's own timers.
    ///
    /// # Errors As [`Self::act`], plus any error that the state machine responds with.
    pub async fn ask(
        &self,
        id: &str,
        timeout: Option<Duration>,
        act: impl FnOnce(&mut C::Shard, Token<C::Response>, Now, &mut EffectsOf<C::Shard>),
    ) -> Result<C::Response, ErrorCode> {
        let (token, answer) = oneshot::channel();
        self.act(id, |shard, now, fx| act(shard, token, now, fx))?;
        let answer = match timeout {
            None => answer.await,
            Some(timeout) => match tokio::time::timeout(timeout, answer).await {
                Ok(answer) => answer,
                Err(_) => return Err(ErrorCode::CoordinatorNotAvailable),
            },
        };
        answer.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// Calls `look` on the coordinator's state (shard) for each partition of its internal topic
    /// that has finished loading. Returns the indexes of those partitions, sorted.
    pub fn for_each_loaded(&self, mut look: impl FnMut(&C::Shard)) -> Vec<PartitionIndex> {
        let shards = self.shards.read().clone();
        let mut looked = Vec::with_capacity(shards.len());
        for (index, shard) in shards {
            if shard.act(|shard, _, _| look(shard)).is_ok() {
                looked.push(index);
            }
        }
        looked.sort_unstable();
        looked
    }

    /// Calls `look` on the coordinator's state (shard) for each partition of its internal topic
    /// that this broker leads.
    ///
    /// # Errors
    ///
    /// COORDINATOR_LOAD_IN_PROGRESS if any of them is still loading.
    pub fn for_each(&self, mut look: impl FnMut(&C::Shard)) -> Result<(), ErrorCode> {
        for shard in self.all() {
            match shard.act(|shard, _, _| look(shard)) {
                Ok(()) | Err(ErrorCode::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
