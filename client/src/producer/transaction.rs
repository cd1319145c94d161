//! Transactions: what a producer writes to any partitions, and how far a group has read, counts all
//! or not at all.
//! Law: one transaction at a time, and none is left open: whatever is dropped without a commit is
//! aborted.

mod coordinators;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::Monotonic;
use kuorum_transport::{Clock, Dialing, Instant, SystemNetwork};

pub(super) use self::coordinators::Coordinators;
pub(super) use self::state::{Answer, Step, Transactions};
use self::state::{News, Offsets, Outlook, Settings, given_up};
use super::core::{Done, Drained};
use super::{Delivery, Producer, ProducerRecord, Shared, State, Token};
use crate::cluster::{Cluster, TransactionVersion};
use crate::config::{ConfigError, ProducerConfig};
use crate::consumer::TopicPartition;
use crate::error::{ProduceError, TransactionError};
use crate::group::GroupMetadata;
use crate::partitioner::{DefaultPartitioner, Partitioner};

/// Writes records in transactions. It needs a `transactional.id`: another one for each instance of
/// an application, and the same one after a restart.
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
/// Consumers with `isolation.level=read_committed` see what was committed and nothing else.
///
/// [`TransactionError`] says what to do when something goes wrong: after `Abortable` the same
/// producer can do the work again in a new transaction; after `Fatal` another producer can, made by
/// [`new`](Self::new); after `Unknown` ask for the [`outcome`](Self::outcome) first.
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
}

impl TransactionalProducer {
    /// Takes the `transactional.id` over: what an earlier producer has left open is aborted, and
    /// what it still sends counts for nothing.
    ///
    /// # Errors
    /// If the settings contradict each other, the cluster refuses, or nobody answers within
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

    /// The same over another network than the machine's, by another clock, with another way to
    /// choose partitions for keys.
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

    /// Begins a transaction. Waits until the one before has ended, `max.block.ms` at most.
    ///
    /// # Errors
    /// If the producer can do nothing more, nobody answers in time, or a commit ended as
    /// [`TransactionError::Unknown`] and its [`outcome`](Self::outcome) was not asked for.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        let shared = &self.producer.shared;
        let begun = shared.wait_until(shared.last_moment(), |state| {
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

    /// How the last transaction ended that was to be committed: `Ok` if it counts. To be asked
    /// after [`TransactionError::Unknown`], and when a call of [`commit`](Transaction::commit) was
    /// given up half-way. Waits for `max.block.ms` at most.
    ///
    /// # Errors
    /// If it does not count, or that is still not known.
    pub async fn outcome(&mut self) -> Result<(), TransactionError> {
        self.producer.shared.outcome().await
    }

    /// What is known of the cluster.
    pub fn cluster(&self) -> &Cluster {
        self.producer.cluster()
    }

    /// Waits up to `timeout` until the last transaction has ended. `true` if it has: else its
    /// coordinator aborts it after `transaction.timeout.ms`, unless a producer with the same id
    /// comes first.
    pub async fn close(self, timeout: Duration) -> bool {
        let shared = &self.producer.shared;
        let deadline = Instant::now() + timeout;
        let ready = shared.wait_for(deadline, |transactions| transactions.is_ready());
        ready.await.is_some()
    }
}

/// What counts all or not at all. Dropping it aborts it.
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
    /// Takes a record, as [`Producer::send`] does. Its outcome need not be waited for:
    /// [`commit`](Self::commit) does it.
    ///
    /// # Errors
    /// If the record was not taken. Then the transaction can only be aborted, so that a part of it
    /// never counts for the whole.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, TransactionError> {
        let sent = self.producer.send(record).await;
        sent.map_err(|error| self.producer.shared.give_up(&error))
    }

    /// Commits with the transaction how far a group has read: for each partition the offset of the
    /// record that is to be read next. If the member has lost its partitions, nothing of the
    /// transaction counts.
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
    /// If the group's coordinator refuses, or does not answer within `max.block.ms`, or a topic
    /// that the member has read was created again. Then the transaction can only be aborted.
    pub async fn send_offsets(
        &self,
        group: &GroupMetadata,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<(), TransactionError> {
        let shared = &self.producer.shared;
        if group.is_missing() {
            let why = "the consumer is no member of its group, and others may have its partitions";
            return Err(shared.give_up(&given_up(why)));
        }
        if offsets.is_empty() {
            return Ok(());
        }
        let deadline = shared.last_moment();
        if let Err(why) = self.check_topic_ids(group, &offsets, deadline).await {
            return Err(shared.give_up(&given_up(&why)));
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
            Err(shared.give_up(&given_up(&why)))
        })
    }

    /// TxnOffsetCommit names topics, so a position in a deleted topic would be committed to its
    /// successor.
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

    /// Waits until every record is delivered, and makes the transaction count. If a record cannot
    /// be delivered, it is aborted. Waits for `max.block.ms` at most.
    ///
    /// # Errors
    /// [`TransactionError`] tells whether the transaction does not count, or that is not known.
    pub async fn commit(self) -> Result<(), TransactionError> {
        let shared = &self.producer.shared;
        shared.with(|state| {
            if let Some(transactions) = &mut state.transactions {
                transactions.commit();
            }
        });
        self.producer.hurry();
        shared.outcome().await
    }

    /// Gives up everything that was sent in it. Waits until the coordinator knows, `max.block.ms`
    /// at most; if it does not hear of it by then, the next [`begin`](TransactionalProducer::begin)
    /// waits for that.
    ///
    /// # Errors
    /// If the producer can do nothing more, or nobody answers in time. In no case does anything of
    /// the transaction count.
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
    /// Begins a transaction. `Ok(None)` if something has to end first.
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

    /// One record that cannot be delivered takes the others of its transaction with it.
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

    /// What to ask of a coordinator now.
    pub(super) fn step(&mut self, now: Monotonic, drained: &mut Drained) -> Step {
        let Some(transactions) = &mut self.transactions else {
            return Step::default();
        };
        let outlook = Outlook {
            to_add: std::mem::take(&mut drained.to_add),
            is_resolved: self.core.is_resolved(u64::MAX),
            is_quiet: self.core.is_quiet(),
        };
        transactions.step(now, outlook)
    }
}

impl Shared {
    /// What a coordinator has answered.
    pub(super) fn on_coordinator(&self, answer: Result<Answer, String>) {
        let (now, random) = (self.clock.now().monotonic, self.clock.random());
        self.with(|state| {
            let Some(transactions) = &mut state.transactions else {
                return;
            };
            match transactions.answered(now, random, answer) {
                News::None => {}
                News::Producer(id, epoch) => {
                    tracing::debug!(
                        producer_id = id.0,
                        producer_epoch = epoch.0,
                        "the transactional producer has its epoch"
                    );
                    state.core.set_producer(id, epoch);
                }
                News::Added(partitions) => state.core.added(&partitions),
            }
        });
    }

    /// Changes the state, and tells everybody whom that concerns.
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

    /// Waits until `look` finds what it looks for; `None` if it does not by then.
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

    /// The same for what the transactions say.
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
        let ready = self.wait_for(self.last_moment(), |transactions| transactions.is_ready());
        ready.await.unwrap_or_else(|| Err(self.unavailable()))
    }

    /// Whatever is open is aborted, in the background.
    fn abort(&self) {
        let is_open =
            self.with(|state| state.transactions.as_mut().is_some_and(Transactions::abort));
        if is_open {
            self.wake.notify_one();
        }
    }

    /// The transaction cannot count: something was refused that belongs to it.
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
        let outcome = self.wait_for(self.last_moment(), Transactions::outcome);
        outcome.await.unwrap_or_else(|| {
            let late = |state: &mut State| Some(state.transactions.as_mut()?.late_outcome());
            Err(self.with(late).unwrap_or_else(|| self.unavailable()))
        })
    }

    fn unavailable(&self) -> TransactionError {
        let state = self.state.lock();
        let trouble = state.transactions.as_ref().map(Transactions::trouble);
        TransactionError::Unavailable(trouble.unwrap_or_default().to_owned())
    }

    /// When a call that begins now returns at the latest.
    fn last_moment(&self) -> Instant {
        Instant::now() + self.config.own.max_block
    }
}
