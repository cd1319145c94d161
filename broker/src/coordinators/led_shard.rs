//! A shard and the partition that it lives in, for as long as one leader epoch lasts.
//! Law: what the shard decides is appended under the same lock, so that the log has it in the order
//! of the decisions. Of what was appended only two things can become: it is committed, or this
//! leadership ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kuorum_coordinator::transaction::Producer;
use kuorum_coordinator::{EffectsOf, Machine, Write};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::writer::BatchBuilder;
use kuorum_protocol::record::{Codec, TransactionEnd};
use kuorum_protocol::{LeaderEpoch, Now, ProducerId, Sequence, TopicId};
use kuorum_replication::acks::Acks;
use kuorum_storage::AnyDir;
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{Coordinated, Token, loader};
use crate::cluster::MetadataCache;
use crate::partition::{Appended, Effects, Partition, ProduceError};
use crate::replica_manager::Hosted;

/// So many writes may wait for replicas at a time.
const MOST_WAITING: usize = 10_000;

/// A write is given up by the end of the leadership and never by time.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// What was appended, and who tells when it is committed.
#[derive(Debug)]
pub(super) struct Waiting {
    what: What,
    committed: oneshot::Receiver<Result<(), ProduceError>>,
}

#[derive(Debug)]
enum What {
    /// The shard's write of that number.
    Write(u64),
    /// The end of a producer's transaction, unless the shard has heard of it, and who waits for it.
    End(Option<(ProducerId, bool)>, oneshot::Sender<()>),
}

#[derive(Debug)]
enum State<S> {
    Loading,
    Serving(Box<S>),
    /// Another broker coordinates this, or will.
    Ended,
}

/// What one partition coordinates in one leader epoch.
#[derive(Debug)]
pub(super) struct LedShard<C: Coordinated> {
    hosted: Arc<Hosted>,
    epoch: LeaderEpoch,
    what: Arc<C>,
    clock: Clock,
    metadata: Arc<MetadataCache>,
    state: Mutex<State<C::Shard>>,
    appended: mpsc::Sender<Waiting>,
    /// Whose transactions are being asked about; locked after the state.
    asked: Mutex<BTreeMap<u64, Producer>>,
    ended: CancellationToken,
}

/// Somebody asks the coordinator of a transaction whether it is open. A marker that comes meanwhile
/// ends that transaction, and what is heard of it counts no more.
#[derive(Debug)]
pub(super) struct Question<C: Coordinated> {
    shard: Arc<LedShard<C>>,
    number: u64,
}

impl<C: Coordinated> Question<C> {
    pub fn new(shard: Arc<LedShard<C>>, producer: Producer) -> Self {
        let mut asked = shard.asked.lock();
        let number = asked.last_key_value().map_or(0, |(last, _)| last + 1);
        asked.insert(number, producer);
        drop(asked);
        Self { shard, number }
    }

    /// Whether the answer counts; to be asked where the shard acts.
    pub fn counts(&self) -> bool {
        self.shard.asked.lock().contains_key(&self.number)
    }
}

impl<C: Coordinated> Drop for Question<C> {
    fn drop(&mut self) {
        self.shard.asked.lock().remove(&self.number);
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
        let (appended, waiting) = mpsc::channel(MOST_WAITING);
        let shard = Self {
            hosted,
            epoch,
            what,
            clock,
            metadata,
            state: Mutex::new(State::Loading),
            appended,
            asked: Mutex::default(),
            ended: CancellationToken::new(),
        };
        (Arc::new(shard), waiting)
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub fn topic_id(&self) -> TopicId {
        self.hosted.topic_id
    }

    /// Loads the shard, then tells the shard which of its writes are committed, until the
    /// leadership ends.
    pub async fn run(self: Arc<Self>, mut appended: mpsc::Receiver<Waiting>) {
        let partition = self.hosted.index;
        let began = self.clock.now().monotonic;
        let loaded = tokio::select! {
            () = self.ended.cancelled() => return,
            loaded = loader::load(&*self.what, &self.hosted, self.epoch, &self.clock) => loaded,
        };
        let Some(mut shard) = loaded else {
            return self.end();
        };
        let took = self.clock.now().monotonic.since(began);
        let (epoch, count) = (self.epoch.0, shard.len());
        info!(partition, epoch, count, ?took, "coordinates {}", C::NAME);
        {
            let mut state = self.state.lock();
            if matches!(*state, State::Loading) {
                self.let_act(&mut shard, |shard, now, fx| {
                    shard.loaded(now, fx);
                    // Topics may have been deleted while nobody looked after this partition.
                    self.what.forget(shard, &BTreeSet::new(), fx);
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
                // With too few replicas left it is as committed as it can be.
                Ok(Ok(()) | Err(ProduceError::NotEnoughReplicasAfterAppend)) => {
                    let _ = self.act(|shard, now, fx| match &what {
                        What::Write(number) => shard.written(*number, Ok(()), now, fx),
                        What::End(Some((producer, committed)), _) => {
                            shard.transaction_ended(*producer, *committed);
                        }
                        What::End(None, _) => {}
                    });
                    if let What::End(_, token) = what {
                        // A coordinator that has given up asks again.
                        let _ = token.send(());
                    }
                }
                Ok(Err(_)) | Err(_) => return self.end(),
            }
        }
    }

    /// Nobody is answered here any more, and who waits is sent to the next coordinator.
    pub fn end(&self) {
        self.ended.cancel();
        let before = std::mem::replace(&mut *self.state.lock(), State::Ended);
        self.asked.lock().clear();
        if let State::Serving(shard) = before {
            let mut fx = EffectsOf::<C::Shard>::default();
            shard.resign(&mut fx);
            answer(fx.answers);
        }
    }

    /// Lets the shard act, appends what it writes and sends its answers.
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
            State::Serving(shard) => Ok(self.let_act(shard, act)),
        }
    }

    /// To be called under the lock, so that nobody's older image follows a newer one.
    fn let_act<R>(
        &self,
        shard: &mut C::Shard,
        act: impl FnOnce(&mut C::Shard, Now, &mut EffectsOf<C::Shard>) -> R,
    ) -> R {
        let now = self.clock.now();
        self.what.learn(shard, self.metadata.image());
        let mut fx = EffectsOf::<C::Shard>::default();
        let result = act(shard, now, &mut fx);
        while !fx.writes.is_empty() || !fx.answers.is_empty() {
            answer(std::mem::take(&mut fx.answers));
            for write in std::mem::take(&mut fx.writes) {
                if let Err(error) = self.write(&write, now) {
                    shard.written(write.number, Err(error), now, &mut fx);
                }
            }
        }
        for event in fx.events {
            self.what.happened(event, &self.hosted, self.epoch, now);
        }
        result
    }

    /// Ends a producer's transaction in this partition. `token` hears when that is committed, and
    /// nothing if this leadership ends before.
    ///
    /// # Errors
    /// As [`Self::act`], and why there is no marker.
    pub fn end_transaction(
        &self,
        end: &TransactionEnd,
        token: oneshot::Sender<()>,
    ) -> Result<(), ErrorCode> {
        // Held until the end, so that the shard hears of it in the order of the log.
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
                let mut asked = self.asked.lock();
                asked.retain(|_, producer| !end.ends(producer.id, producer.epoch));
            }
            Ok((appended, What::End(ended, token)))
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
            Ok((appended, What::Write(write.number)))
        });
        appended.map_err(as_coordinator)
    }

    /// Appends something, unless this broker does not lead in the shard's epoch any more.
    fn append(
        &self,
        now: Now,
        append: impl FnOnce(
            &mut Partition<AnyDir>,
            &mut Effects,
        ) -> Result<(Appended, What), ProduceError>,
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
            partition.park(appended.until, now.monotonic + FOR_EVER, told, fx);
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
                match is_producers_fault(code) {
                    true => debug!(%topic, partition, cause = %error, "a producer is refused"),
                    false => {
                        warn!(%topic, partition, cause = %error, "what {} asked for could not be written", C::NAME);
                    }
                }
                Err(code)
            }
        }
    }
}

fn answer<A>(answers: Vec<(Token<A>, Result<A, ErrorCode>)>) {
    for (token, outcome) in answers {
        // A client that has gone away wants no answer.
        let _ = token.send(outcome);
    }
}

/// Whether somebody writes who has been fenced, or whose transaction is over.
fn is_producers_fault(error: ErrorCode) -> bool {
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

/// What a client is told when the partition of its coordinator refuses a write, as Kafka's
/// coordinator does.
fn as_coordinator(error: ErrorCode) -> ErrorCode {
    match error {
        error if is_producers_fault(error) => error,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        _ => ErrorCode::UnknownServerError,
    }
}
