//! Transactions, which commit records in any partitions and a group's consumed offsets atomically.
//!
//! Invariant: a producer has at most one open transaction, and a transaction that is dropped
//! without a commit is aborted.

mod coordinators;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::Monotonic;
use kuorum_transport::{Clock, Dialing, Instant, SystemNetwork};

pub(super) use self::coordinators::Coordinators;
use self::state::{BatchState, Effect, Offsets, Settings, aborted_error};
pub(super) use self::state::{CoordinatorResponse, Step, Transactions};
use super::core::{Done, Drained};
use super::{Delivery, Producer, ProducerRecord, Shared, State, Token};
use crate::cluster::{Cluster, TransactionVersion};
use crate::config::{ConfigError, ProducerConfig};
use crate::consumer::TopicPartition;
use crate::error::{ClientError, ProduceError, TransactionError};
use crate::group::GroupMetadata;
use crate::partitioner::{DefaultPartitioner, Partitioner};

/// A producer that writes records in transactions. It needs a `transactional.id` that is unique per
/// application instance and stable across restarts.
///
/// ```no_run
/// # async fn example() -> Result<(), kuorum_client::TransactionError> {
/// use kuorum_client::{ProducerConfig, ProducerRecord, TransactionalProducer};
///
/// let config = ProducerConfig::new("localhost:9092")?.with("transactional.id", "transfers-1")?;
/// let mut producer = TransactionalProducer::new(config).await?;
///
/// let transfer = producer.begin().await?;
/// transfer.send(ProducerRecord::new("withdrawals", "budi 500000")).await?;
/// transfer.send(ProducerRecord::new("deposits", "joko 500000")).await?;
/// transfer.commit().await?; // both, or none
/// # Ok(())
/// # }
/// ```
///
/// Consumers with `isolation.level=read_committed` see only the records of committed transactions.
///
/// [`TransactionError`] tells how to recover. After `Abortable`, redo the work in a new
/// transaction. After `Fatal`, create another producer with [`new`](Self::new) first. After
/// `Unknown`, call [`outcome`](Self::outcome) before anything else.
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
}

impl TransactionalProducer {
    /// Creates a producer and takes over the `transactional.id`. Any earlier producer with that id
    /// is fenced, and its open transaction is aborted.
    ///
    /// # Errors
    /// If the settings conflict, or the coordinator returns an error or does not respond within
    /// `max.block.ms`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub async fn new(config: ProducerConfig) -> Result<Self, TransactionError> {
        Self::over(
            Arc::new(SystemNetwork),
            Clock::system(),
            config,
            Box::new(DefaultPartitioner),
        )
        .await
    }

    /// Like `new`, but with a custom network, clock and partitioner.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub async fn over(
        network: Arc<dyn Dialing>,
        clock: Clock,
        config: ProducerConfig,
        partitioner: Box<dyn Partitioner>,
    ) -> Result<Self, TransactionError> {
        let Some(id) = config.own.transactional_id.clone() else {
            let why = "a TransactionalProducer needs a transactional.id";
            return Err(ConfigError::Conflict(why).into());
        };
        let transactions = Transactions::new(Settings {
            id,
            timeout: config.own.transaction_timeout,
            request_timeout: config.client.request_timeout,
            retry_backoff: config.client.retry_backoff,
            retry_backoff_max: config.client.retry_backoff_max,
        });
        let producer = Producer::start(network, clock, config, partitioner, Some(transactions))?;
        producer.shared.ready().await?;
        Ok(Self { producer })
    }

    /// Begins a transaction, waiting up to `max.block.ms` for the previous one to end.
    ///
    /// # Errors
    /// If the producer has failed fatally, the coordinator does not respond in time, or the last
    /// commit returned [`TransactionError::Unknown`] and its [`outcome`](Self::outcome) has not
    /// been retrieved.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        let shared = &self.producer.shared;
        let begun = shared.wait_until(shared.block_deadline(), |state| {
            let version = shared.cluster.transaction_version();
            let begun = state.begin(version).transpose();
            if begun.is_none() {
                shared.wake.notify_one();
            }
            begun
        });
        begun.await.unwrap_or_else(|| Err(shared.unavailable()))?;
        Ok(Transaction {
            producer: &self.producer,
        })
    }

    /// Waits up to `max.block.ms` for the result of the last commit, and returns `Ok` if it
    /// succeeded. Call this after [`TransactionError::Unknown`], or after cancelling a call to
    /// [`commit`](Transaction::commit).
    ///
    /// # Errors
    /// If the transaction did not commit, or its outcome is still unknown.
    pub async fn outcome(&mut self) -> Result<(), TransactionError> {
        self.producer.shared.outcome().await
    }

    /// Returns the handle to the cluster's metadata and connections.
    pub fn cluster(&self) -> &Cluster {
        self.producer.cluster()
    }

    /// Waits up to `timeout` for the last transaction to end. Returns `false` on timeout, or if the
    /// producer failed fatally before it could end that transaction. The coordinator then aborts it
    /// after `transaction.timeout.ms`, or earlier if a producer with the same id starts.
    pub async fn close(self, timeout: Duration) -> bool {
        let shared = &self.producer.shared;
        let deadline = Instant::now() + timeout;
        let ready = shared.wait_for(deadline, |transactions| transactions.is_ready());
        match ready.await {
            Some(Ok(())) => true,
            Some(Err(_)) => {
                let state = shared.state.lock();
                !state
                    .transactions
                    .as_ref()
                    .is_some_and(Transactions::is_begun)
            }
            None => false,
        }
    }
}

/// An open transaction. Dropping it aborts it.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(mut producer: TransactionalProducer) -> Result<(), ordered::BoxError> {
/// let transaction = producer.begin().await?;
/// transaction.send(ProducerRecord::new("withdrawals", "budi 999")).await?;
/// transaction.abort().await?; // a read_committed consumer never sees the record
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction<'a> {
    producer: &'a Producer,
}

impl Transaction<'_> {
    /// Queues a record, like [`Producer::send`]. Awaiting the `Delivery` is optional, because
    /// [`commit`](Self::commit) waits for all records.
    ///
    /// # Errors
    /// If the record could not be queued. The transaction can then only be aborted, so that it
    /// never commits partially.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, TransactionError> {
        let sent = self.producer.send(record).await;
        sent.map_err(|error| self.producer.shared.give_up(&error))
    }

    /// Adds a group's consumed offsets to the transaction. Each is the offset of the next record to
    /// read in its partition. If the member has lost its partitions, the transaction cannot commit.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     consumer: &mut kuorum_client::GroupConsumer,
    /// #     producer: &mut kuorum_client::TransactionalProducer,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use kuorum_client::ProducerRecord;
    /// let records = consumer.poll(Duration::from_secs(1)).await?;
    /// let transaction = producer.begin().await?;
    /// for record in records {
    ///     let value = record.value.unwrap_or_default();
    ///     transaction.send(ProducerRecord::new("payments-checked", value)).await?;
    /// }
    /// transaction.send_offsets(&consumer.group_metadata(), consumer.positions()).await?;
    /// transaction.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the group's coordinator returns an error or does not respond within `max.block.ms`, or a
    /// consumed topic was recreated. The transaction can then only be aborted.
    pub async fn send_offsets(
        &self,
        group: &GroupMetadata,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<(), TransactionError> {
        let shared = &self.producer.shared;
        if group.is_missing() {
            let why = "the consumer is not a member of its group, so others may own its partitions";
            return Err(shared.give_up(&aborted_error(why)));
        }
        if offsets.is_empty() {
            return Ok(());
        }
        let deadline = shared.block_deadline();
        if let Err(why) = self.check_topic_ids(group, &offsets, deadline).await {
            return Err(shared.give_up(&aborted_error(&why)));
        }
        let mut offsets = Some(Offsets {
            group: group.clone(),
            next: offsets,
        });
        let outcome = shared.wait_for(deadline, |transactions| {
            let outcome = transactions.offsets_outcome()?;
            match offsets.take() {
                Some(offsets) if outcome.is_ok() => {
                    transactions.take_offsets(offsets);
                    shared.wake.notify_one();
                    None
                }
                _ => Some(outcome),
            }
        });
        outcome.await.unwrap_or_else(|| {
            let why = shared.unavailable().to_string();
            Err(shared.give_up(&aborted_error(&why)))
        })
    }

    /// Fails if a consumed topic was recreated. TxnOffsetCommit uses topic names, so a position in
    /// the deleted topic would be committed to the new one.
    async fn check_topic_ids(
        &self,
        group: &GroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
        deadline: Instant,
    ) -> Result<(), String> {
        let known = offsets
            .keys()
            .filter(|at| group.topic_ids.contains_key(&at.topic));
        let mut topics: Vec<String> = known.map(|at| at.topic.to_string()).collect();
        topics.dedup();
        if topics.is_empty() {
            return Ok(());
        }
        let current = self.producer.cluster().current_topic_ids(&topics, deadline);
        for (topic, id) in current.await.map_err(|error| error.to_string())? {
            if group.topic_ids.get(&*topic).is_some_and(|read| *read != id) {
                return Err(format!(
                    "topic {topic} was deleted and created again since it was read"
                ));
            }
        }
        Ok(())
    }

    /// Waits until all records are acknowledged, and then commits. If any record fails, the
    /// transaction is aborted instead. Waits for at most `max.block.ms`.
    ///
    /// # Errors
    /// [`TransactionError`] tells whether the transaction failed or its outcome is unknown.
    pub async fn commit(self) -> Result<(), TransactionError> {
        let shared = &self.producer.shared;
        shared.with(|state| {
            if let Some(transactions) = &mut state.transactions {
                transactions.commit();
            }
        });
        self.producer.start_flush();
        shared.outcome().await
    }

    /// Aborts the transaction and waits up to `max.block.ms` for the coordinator to confirm. After
    /// a timeout, the next [`begin`](TransactionalProducer::begin) waits for the abort to finish.
    ///
    /// # Errors
    /// If the producer has failed fatally, or the coordinator does not respond in time. The
    /// transaction never commits in either case.
    pub async fn abort(self) -> Result<(), TransactionError> {
        let shared = &self.producer.shared;
        shared.abort();
        shared.ready().await
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.producer.shared.abort();
    }
}

impl State {
    /// Begins a transaction. Returns `Ok(None)` if the producer is not ready yet.
    fn begin(&mut self, version: TransactionVersion) -> Result<Option<()>, TransactionError> {
        let Some(transactions) = &mut self.transactions else {
            return Ok(None);
        };
        let begun = transactions.begin(version)?;
        if begun {
            self.core.begin(version == TransactionVersion::One);
        }
        Ok(begun.then_some(()))
    }

    /// Fails the transaction and all its pending records if any record in `done` has failed.
    pub(super) fn settle(&mut self, done: &mut Done<Token>) {
        let Some(transactions) = &mut self.transactions else {
            return;
        };
        if let Some(error) = done.iter().find_map(|(_, result)| result.as_ref().err()) {
            transactions.fail(error);
        }
        if let Some(error) = transactions.refusal() {
            self.core.fail_all(&error, done);
        }
    }

    /// Returns the next coordinator request, if one is due.
    pub(super) fn step(&mut self, now: Monotonic, drained: &mut Drained) -> Step {
        let Some(transactions) = &mut self.transactions else {
            return Step::default();
        };
        let batch_state = BatchState {
            to_add: std::mem::take(&mut drained.to_add),
            is_resolved: self.core.is_resolved(u64::MAX),
            is_quiet: self.core.is_quiet(),
        };
        transactions.step(now, batch_state)
    }
}

impl Shared {
    /// Handles a coordinator's response or a request failure.
    pub(super) fn on_coordinator(&self, response: Result<CoordinatorResponse, ClientError>) {
        let (now, random) = (self.clock.now().monotonic, self.clock.random());
        self.with(|state| {
            let Some(transactions) = &mut state.transactions else {
                return;
            };
            let response = match response {
                Err(ClientError::Authentication(why)) => return transactions.login_rejected(why),
                response => response.map_err(|error| error.to_string()),
            };
            match transactions.on_response(now, random, response) {
                Effect::None => {}
                Effect::Producer(id, epoch) => {
                    tracing::debug!(
                        producer_id = id.0,
                        producer_epoch = epoch.0,
                        "obtained a producer epoch"
                    );
                    state.core.set_producer(id, epoch);
                }
                Effect::Added(partitions) => state.core.added(&partitions),
            }
        });
    }

    /// Applies `change` to the state, completes any records that fail as a result, and notifies
    /// waiters.
    fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut done = Vec::new();
        let changed = {
            let mut state = self.state.lock();
            let changed = change(&mut state);
            state.settle(&mut done);
            changed
        };
        self.complete(done);
        self.progress.notify_waiters();
        changed
    }

    /// Waits until `look` returns `Some`. Returns `None` if the deadline passes first.
    async fn wait_until<T>(
        &self,
        deadline: Instant,
        mut look: impl FnMut(&mut State) -> Option<T>,
    ) -> Option<T> {
        loop {
            let progress = self.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            if let Some(found) = look(&mut self.state.lock()) {
                return Some(found);
            }
            tokio::time::timeout_at(deadline, progress).await.ok()?;
        }
    }

    /// Like `wait_until`, but `look` inspects only the transaction state.
    async fn wait_for<T>(
        &self,
        deadline: Instant,
        mut look: impl FnMut(&mut Transactions) -> Option<T>,
    ) -> Option<T> {
        self.wait_until(deadline, |state| look(state.transactions.as_mut()?))
            .await
    }

    /// Waits until the next transaction could begin.
    async fn ready(&self) -> Result<(), TransactionError> {
        let ready = self.wait_for(self.block_deadline(), |transactions| {
            transactions.is_ready()
        });
        ready.await.unwrap_or_else(|| Err(self.unavailable()))
    }

    /// Aborts the open transaction, if any, in the background.
    fn abort(&self) {
        let is_open =
            self.with(|state| state.transactions.as_mut().is_some_and(Transactions::abort));
        if is_open {
            self.wake.notify_one();
        }
    }

    /// Fails the open transaction because of `error`, and returns the error for the application.
    fn give_up(&self, error: &ProduceError) -> TransactionError {
        self.with(|state| {
            let transactions = state.transactions.as_mut();
            let known = transactions.and_then(|transactions| {
                transactions.fail(error);
                transactions.error()
            });
            known.unwrap_or_else(|| error.clone().into())
        })
    }

    async fn outcome(&self) -> Result<(), TransactionError> {
        let outcome = self.wait_for(self.block_deadline(), Transactions::outcome);
        outcome.await.unwrap_or_else(|| {
            let late = |state: &mut State| Some(state.transactions.as_mut()?.late_outcome());
            Err(self.with(late).unwrap_or_else(|| self.unavailable()))
        })
    }

    fn unavailable(&self) -> TransactionError {
        let state = self.state.lock();
        let last_failure = state.transactions.as_ref().map(Transactions::last_failure);
        TransactionError::Unavailable(last_failure.unwrap_or_default().to_owned())
    }

    /// Returns the deadline for a call that starts now, `max.block.ms` ahead.
    fn block_deadline(&self) -> Instant {
        Instant::now() + self.config.own.max_block
    }
}
