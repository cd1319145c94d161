//! Connects a coordinator shard (the state machine for one partition of an internal topic) to that
//! partition's log, for one leader epoch.
//!
//! Invariant: records are appended while the shard's lock is held, so they are in the log in the
//! order in which the shard produced them. Either an appended record is committed, or this broker
//! stops leading the partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use kuorum_coordinator::transaction::Producer;
use kuorum_coordinator::{EffectsOf, Machine, Write};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::writer::BatchBuilder;
use kuorum_protocol::record::{Codec, TransactionEnd};
use kuorum_protocol::{LeaderEpoch, Now, PartitionIndex, ProducerId, Sequence, TopicId};
use kuorum_replication::acks::Acks;
use kuorum_storage::AnyDir;
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{Coordinated, Token, loader};
use crate::cluster::MetadataCache;
use crate::replicas::hosted::Hosted;
use kuorum_partition::{Appended, Effects, Partition, ProduceError};

/// Maximum number of writes waiting for replication.
const MAX_PENDING_WRITES: usize = 10_000;

/// A timeout so long that it never expires. A coordinator's write must fail only when this broker
/// stops leading the partition.
const NO_TIMEOUT: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A coordinator's write that has been appended to the log and is waiting to be replicated, with
/// the channel that signals when it is committed.
#[derive(Debug)]
pub(super) struct Waiting {
    what: WriteKind,
    committed: oneshot::Receiver<Result<(), ProduceError>>,
}

#[derive(Debug)]
enum WriteKind {
    /// A write by the coordinator state machine. The number identifies the write when the state
    /// machine is told that it has been committed.
    Write(u64),
    /// A transaction marker. The first field holds the producer id and whether the transaction
    /// committed, or `None` if the marker is a duplicate. The sender wakes the caller that waits
    /// for the marker to be replicated.
    End(Option<(ProducerId, bool)>, oneshot::Sender<()>),
}

#[derive(Debug)]
enum State<S> {
    Loading,
    Serving(Box<S>),
    /// Another broker is, or will be, the coordinator.
    Ended,
}

/// The coordinator shard of one partition in one leader epoch.
#[derive(Debug)]
pub(super) struct LedShard<C: Coordinated> {
    hosted: Arc<Hosted>,
    epoch: LeaderEpoch,
    what: Arc<C>,
    clock: Clock,
    metadata: Arc<MetadataCache>,
    state: Mutex<State<C::Shard>>,
    appended: mpsc::Sender<Waiting>,
    /// The producers for which the transaction coordinator is currently being asked whether their
    /// transaction is open. The key is a unique number for each such check. To avoid deadlock,
    /// never lock `state` while holding this lock.
    verifying: Mutex<BTreeMap<u64, Producer>>,
    next_verification: AtomicU64,
    ended: CancellationToken,
}

/// An in-flight check with the transaction coordinator that a transaction is open. A marker that
/// arrives meanwhile ends the transaction and invalidates the result.
#[derive(Debug)]
pub(super) struct Verification<C: Coordinated> {
    shard: Arc<LedShard<C>>,
    number: u64,
}

impl<C: Coordinated> Verification<C> {
    pub fn new(shard: Arc<LedShard<C>>, producer: Producer) -> Self {
        let number = shard.next_verification.fetch_add(1, Ordering::Relaxed);
        shard.verifying.lock().insert(number, producer);
        Self { shard, number }
    }

    /// Returns whether the transaction coordinator's answer is still valid. It is invalid if a
    /// marker has ended the transaction since the check began. Call this while holding the
    /// coordinator state's lock.
    pub fn counts(&self) -> bool {
        self.shard.verifying.lock().contains_key(&self.number)
    }
}

impl<C: Coordinated> Drop for Verification<C> {
    fn drop(&mut self) {
        self.shard.verifying.lock().remove(&self.number);
    }
}

impl<C: Coordinated> LedShard<C> {
    pub fn new(
        hosted: Arc<Hosted>,
        epoch: LeaderEpoch,
        what: Arc<C>,
        clock: Clock,
        metadata: Arc<MetadataCache>,
    ) -> (Arc<Self>, mpsc::Receiver<Waiting>) {
        let (appended, waiting) = mpsc::channel(MAX_PENDING_WRITES);
        let shard = Self {
            hosted,
            epoch,
            what,
            clock,
            metadata,
            state: Mutex::new(State::Loading),
            appended,
            verifying: Mutex::default(),
            next_verification: AtomicU64::new(0),
            ended: CancellationToken::new(),
        };
        (Arc::new(shard), waiting)
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub fn index(&self) -> PartitionIndex {
        self.hosted.index
    }

    pub fn topic_id(&self) -> TopicId {
        self.hosted.topic_id
    }

    /// Runs the coordinator for one partition. It first rebuilds the coordinator's state from the
    /// log. It then reports each write to the state machine as it commits, until this broker stops
    /// leading the partition.
    pub async fn run(self: Arc<Self>, mut appended: mpsc::Receiver<Waiting>) {
        let partition = self.hosted.index;
        let began = self.clock.now().monotonic;
        let loaded = tokio::select! {
            () = self.ended.cancelled() => return,
            loaded = loader::load(&*self.what, &self.hosted, self.epoch, &self.clock) => loaded,
        };
        let Some((mut shard, written_end)) = loaded else {
            return self.end();
        };
        let image = self.metadata.image();
        let is_restored = (image.topic_restore(self.topic_id()))
            .and_then(|it| it.ranges.get(partition as usize))
            .is_some_and(|restored| written_end <= restored.end);
        drop(image);
        let took = self.clock.now().monotonic.since(began);
        let (epoch, count) = (self.epoch.0, shard.len());
        info!(partition, epoch, count, ?took, "coordinates {}", C::NAME);
        {
            let mut state = self.state.lock();
            if matches!(*state, State::Loading) {
                self.prepare(&mut shard, |shard, now, fx| {
                    shard.loaded(now, fx);
                    if is_restored {
                        self.what.restored(shard, now, fx);
                    }
                    // Drop any offsets of topics that no longer exist. They may have been deleted
                    // while this partition had no coordinator to notice.
                    self.what.forget(shard, &BTreeSet::new(), now, fx);
                });
                *state = State::Serving(Box::new(shard));
            }
        }
        loop {
            let next = tokio::select! {
                () = self.ended.cancelled() => return,
                next = appended.recv() => next,
            };
            let Some(Waiting { what, committed }) = next else {
                return;
            };
            let committed = tokio::select! {
                () = self.ended.cancelled() => return,
                committed = committed => committed,
            };
            match committed {
                // NOT_ENOUGH_REPLICAS_AFTER_APPEND counts as success too. It means that the write
                // is committed, although the ISR has shrunk below its minimum size since the
                // append.
                Ok(Ok(()) | Err(ProduceError::NotEnoughReplicasAfterAppend)) => {
                    let _ = self.act(|shard, now, fx| match &what {
                        WriteKind::Write(number) => shard.written(*number, Ok(()), now, fx),
                        WriteKind::End(Some((producer, committed)), _) => {
                            shard.transaction_ended(*producer, *committed);
                        }
                        WriteKind::End(None, _) => {}
                    });
                    if let WriteKind::End(_, token) = what {
                        // Ignore a send error: a transaction coordinator that has stopped waiting
                        // will retry.
                        let _ = token.send(());
                    }
                }
                Ok(Err(_)) | Err(_) => return self.end(),
            }
        }
    }

    /// Stops the shard and fails pending requests, so that their clients find the new coordinator.
    pub fn end(&self) {
        self.ended.cancel();
        let before = std::mem::replace(&mut *self.state.lock(), State::Ended);
        self.verifying.lock().clear();
        if let State::Serving(shard) = before {
            let mut fx = EffectsOf::<C::Shard>::default();
            shard.resign(&mut fx);
            answer(fx.responses);
        }
    }

    /// Runs `act` on the shard, appends its writes and sends its responses.
    ///
    /// # Errors
    /// NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
    pub fn act<R>(
        &self,
        act: impl FnOnce(&mut C::Shard, Now, &mut EffectsOf<C::Shard>) -> R,
    ) -> Result<R, ErrorCode> {
        match &mut *self.state.lock() {
            State::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            State::Ended => Err(ErrorCode::NotCoordinator),
            State::Serving(shard) => Ok(self.prepare(shard, act)),
        }
    }

    /// Waits until the controllers confirm that this broker still leads in the shard's epoch.
    /// Success shows that no newer coordinator had taken over when the caller read the shard's
    /// state.
    ///
    /// # Errors
    /// NOT_COORDINATOR, also if there is no confirmation within `timeout`.
    #[cfg_attr(feature = "mutations", without(CoordinatorUnconfirmed => Ok(())))]
    pub async fn confirm(&self, timeout: Duration) -> Result<(), ErrorCode> {
        let is_only_replica = (self.metadata.image().topic_by_id(self.topic_id()))
            .and_then(|topic| topic.partition(self.index()))
            .is_some_and(|partition| partition.replicas.len() == 1);
        let (now, (token, confirmed)) = (self.clock.now(), oneshot::channel());
        self.hosted.with(|partition, fx| {
            if partition.leader_hint().leader_epoch != self.epoch {
                drop(token);
            } else if is_only_replica {
                fx.completed.push((token, Ok(())));
            } else {
                partition.park_until_confirmed(now, now.monotonic + timeout, token, fx);
            }
        });
        match tokio::time::timeout(timeout, confirmed).await {
            Ok(Ok(Ok(()))) => Ok(()),
            _ => Err(ErrorCode::NotCoordinator),
        }
    }

    /// Gives the shard the latest metadata image, runs `act` on it, and carries out the resulting
    /// writes and responses. The caller must hold the shard's lock, so that the shard never sees an
    /// older image after a newer one.
    fn prepare<R>(
        &self,
        shard: &mut C::Shard,
        act: impl FnOnce(&mut C::Shard, Now, &mut EffectsOf<C::Shard>) -> R,
    ) -> R {
        let now = self.clock.now();
        self.what.set_image(shard, self.metadata.image());
        let mut fx = EffectsOf::<C::Shard>::default();
        let result = act(shard, now, &mut fx);
        while !fx.writes.is_empty() || !fx.responses.is_empty() {
            answer(std::mem::take(&mut fx.responses));
            for write in std::mem::take(&mut fx.writes) {
                if let Err(error) = self.write(&write, now) {
                    shard.written(write.number, Err(error), now, &mut fx);
                }
            }
        }
        for event in fx.events {
            self.what.on_event(event, &self.hosted, self.epoch, now);
        }
        result
    }

    /// Appends a transaction marker. `token` is signalled when the marker is committed, and dropped
    /// if the leadership ends first.
    ///
    /// # Errors
    /// As [`Self::act`], plus any error from appending the marker.
    pub fn end_transaction(
        &self,
        end: &TransactionEnd,
        token: oneshot::Sender<()>,
    ) -> Result<(), ErrorCode> {
        // Hold the lock on the coordinator's state until the marker is appended. The state machine
        // then learns of the marker and of its own writes in the order in which they are in the
        // log.
        let state = self.state.lock();
        match &*state {
            State::Loading => return Err(ErrorCode::CoordinatorLoadInProgress),
            State::Ended => return Err(ErrorCode::NotCoordinator),
            State::Serving(_) => {}
        }
        let now = self.clock.now();
        self.append(now, |partition, fx| {
            let appended = partition.end_transaction(end, now, fx)?;
            let ended = (!appended.duplicate).then_some((end.producer_id, end.committed));
            if ended.is_some() {
                let mut verifying = self.verifying.lock();
                verifying.retain(|_, producer| !end.ends(producer.id, producer.epoch));
            }
            Ok((appended, WriteKind::End(ended, token)))
        })
    }

    /// Writes one batch.
    fn write(&self, write: &Write, now: Now) -> Result<(), ErrorCode> {
        let mut batch = BatchBuilder::new(Codec::None);
        if let Some(producer) = write.producer {
            let (id, epoch) = (producer.id, producer.epoch);
            batch = batch.transactional().producer(id, epoch, Sequence::NONE);
        }
        for (key, value) in &write.records {
            batch.append(now.wall, Some(key), value.as_deref(), &[]);
        }
        let batch = batch.build();
        let mut batch = batch
            .try_into_mut()
            .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        let appended = self.append(now, |partition, fx| {
            let appended = partition.append(&mut batch, now, fx)?;
            Ok((appended, WriteKind::Write(write.number)))
        });
        appended.map_err(as_coordinator)
    }

    /// Calls `append` to write to the partition's log, unless this broker no longer leads the
    /// partition in the leader epoch for which this coordinator state was loaded.
    fn append(
        &self,
        now: Now,
        append: impl FnOnce(
            &mut Partition<AnyDir>,
            &mut Effects,
        ) -> Result<(Appended, WriteKind), ProduceError>,
    ) -> Result<(), ErrorCode> {
        let place = self.appended.try_reserve();
        let place = place.map_err(|_| ErrorCode::RequestTimedOut)?;
        let (told, committed) = oneshot::channel();
        let appended = self.hosted.with(|partition, fx| {
            let hint = partition.leader_hint();
            if !partition.is_leader() || hint.leader_epoch != self.epoch {
                return Err(ProduceError::NotLeader(hint));
            }
            partition.admit(Acks::All)?;
            let (appended, what) = append(partition, fx)?;
            partition.park(appended.until, now.monotonic + NO_TIMEOUT, told, fx);
            Ok(what)
        });
        match appended {
            Ok(what) => {
                place.send(Waiting { what, committed });
                Ok(())
            }
            Err(error) => {
                let code = ErrorCode::from(&error);
                let (topic, partition) = (&self.hosted.topic, self.hosted.index);
                match is_producer_error(code) {
                    true => debug!(%topic, partition, cause = %error, "a producer is refused"),
                    false => {
                        warn!(%topic, partition, cause = %error, "a write for {} failed", C::NAME);
                    }
                }
                Err(code)
            }
        }
    }
}

fn answer<A>(answers: Vec<(Token<A>, Result<A, ErrorCode>)>) {
    for (token, outcome) in answers {
        // Ignore a send error: the client may have disconnected.
        let _ = token.send(outcome);
    }
}

/// Whether the error means that the writer was fenced or its transaction has ended.
fn is_producer_error(error: ErrorCode) -> bool {
    use ErrorCode::{
        InvalidProducerEpoch, InvalidTxnState, TransactionAbortable, TransactionCoordinatorFenced,
    };
    matches!(
        error,
        InvalidProducerEpoch
            | InvalidTxnState
            | TransactionAbortable
            | TransactionCoordinatorFenced
    )
}

/// Maps a failed append to the error returned to the client, as Kafka's coordinator does.
fn as_coordinator(error: ErrorCode) -> ErrorCode {
    match error {
        error if is_producer_error(error) => error,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::LeaderNotAvailable
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        _ => ErrorCode::UnknownServerError,
    }
}
