//! The producer, which batches and sends records and reports each one's offset or error.
//!
//! Invariant: with idempotence, the default, the records of a partition are written once each, in
//! the order of the `send` calls.

mod core;
mod delivery;
mod sender;
mod transaction;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::Timestamp;
use kuorum_protocol::record::{BatchBuilder, HEADER_SIZE, Header};
use kuorum_transport::{Clock, Dialing, Instant, SystemNetwork};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;

use self::core::{Core, Done, Key, NewRecord, Settings};
pub use self::delivery::Delivery;
use self::delivery::Token;
use self::transaction::Transactions;
pub use self::transaction::{Transaction, TransactionalProducer};
use crate::cluster::{Cluster, TopicView};
use crate::config::{ConfigError, ProducerConfig};
use crate::error::ProduceError;
use crate::partitioner::{DefaultPartitioner, Partitioner};

/// The bytes charged to `buffer.memory` for each record in addition to its data. They cover the
/// structures that report the record's result to the caller.
const RECORD_BOOKKEEPING: usize = 160;

/// A record to send.
///
/// ```
/// # use kuorum_client::*;
/// let record = ProducerRecord::new("payments", r#"{"amount": 50000}"#).with_key("user_10");
/// let tombstone = ProducerRecord { value: None, ..record };
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerRecord {
    /// The destination topic.
    pub topic: String,
    /// The partition. If `None`, it is derived from the key, or chosen by the producer if there is
    /// no key.
    pub partition: Option<i32>,
    /// The key, which may be empty.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record headers.
    pub headers: Vec<Header>,
    /// The timestamp, in milliseconds since the Unix epoch. `None` means the current time.
    pub timestamp: Option<i64>,
}

impl ProducerRecord {
    /// Creates a record without a key.
    #[inline]
    pub fn new(topic: impl Into<String>, value: impl Into<Bytes>) -> Self {
        Self {
            topic: topic.into(),
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// Sets the key.
    #[must_use]
    #[inline]
    pub fn with_key(self, key: impl Into<Bytes>) -> Self {
        Self {
            key: Some(key.into()),
            ..self
        }
    }

    /// Sets the partition.
    #[must_use]
    #[inline]
    pub fn with_partition(self, partition: i32) -> Self {
        Self {
            partition: Some(partition),
            ..self
        }
    }
}

/// The location and timestamp of an acknowledged record.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(delivery: Delivery) -> Result<(), ordered::BoxError> {
/// let RecordMetadata { topic, partition, offset, .. } = delivery.await?;
/// println!("stored in {topic}-{partition} at offset {offset}");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset; −1 with `acks=0`.
    pub offset: i64,
    /// The record's timestamp in the log, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

/// The partition to which the sticky partitioner currently sends a topic's records that have no key
/// (KIP-794).
#[derive(Clone, Copy, Debug)]
struct Sticky {
    partition: i32,
    bytes: usize,
}

#[derive(Debug)]
struct State {
    core: Core<Token>,
    topics: BTreeMap<Arc<str>, Option<Sticky>>,
    /// The transaction state, for a transactional producer only.
    transactions: Option<Transactions>,
}

#[derive(Debug)]
struct Shared {
    config: ProducerConfig,
    idempotent: bool,
    cluster: Cluster,
    clock: Clock,
    partitioner: Box<dyn Partitioner>,
    state: Mutex<State>,
    memory: Semaphore,
    /// Wakes the sender.
    wake: Notify,
    /// Notifies waiters when records complete or the transaction state changes.
    progress: Notify,
    /// Batches with a `batch_id` up to this value skip `linger.ms`.
    flush: AtomicU64,
    closing: AtomicBool,
}

/// Sends records to the cluster. All methods except `close` take `&self`, so one producer can be
/// shared between tasks.
///
/// Dropping the producer fails all unacknowledged records. Use [`close`](Self::close) to wait for
/// them.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example() -> Result<(), ordered::BoxError> {
/// let producer = Producer::new(ProducerConfig::new("localhost:9092")?)?;
/// let delivery = producer.send(ProducerRecord::new("payments", "50000")).await?;
/// println!("stored at offset {}", delivery.await?.offset);
/// producer.close(std::time::Duration::from_secs(30)).await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Producer {
    shared: Arc<Shared>,
    sender: JoinHandle<()>,
}

impl Producer {
    /// Creates a producer with the Java-compatible default partitioner. It connects lazily.
    ///
    /// # Errors
    /// If the settings conflict, or include a `transactional.id`, which requires a
    /// [`TransactionalProducer`].
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(config: ProducerConfig) -> Result<Self, ConfigError> {
        Self::with_partitioner(config, Box::new(DefaultPartitioner))
    }

    /// Like `new`, but with a custom partitioner.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_partitioner(
        config: ProducerConfig,
        partitioner: Box<dyn Partitioner>,
    ) -> Result<Self, ConfigError> {
        Self::over(
            Arc::new(SystemNetwork),
            Clock::system(),
            config,
            partitioner,
        )
    }

    /// Like `with_partitioner`, but with a custom network and clock.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn over(
        network: Arc<dyn Dialing>,
        clock: Clock,
        config: ProducerConfig,
        partitioner: Box<dyn Partitioner>,
    ) -> Result<Self, ConfigError> {
        if config.own.transactional_id.is_some() {
            let why = "transactional.id is for a TransactionalProducer: this one writes outside transactions";
            return Err(ConfigError::Conflict(why));
        }
        Self::start(network, clock, config, partitioner, None)
    }

    fn start(
        network: Arc<dyn Dialing>,
        clock: Clock,
        config: ProducerConfig,
        partitioner: Box<dyn Partitioner>,
        transactions: Option<Transactions>,
    ) -> Result<Self, ConfigError> {
        let idempotence = config.validate()?;
        if let Some(reason) = idempotence.ruled_out_by {
            tracing::warn!(
                reason,
                "the producer is not idempotent: retries may repeat or reorder"
            );
        }
        let own = &config.own;
        let core = Core::new(Settings {
            idempotent: idempotence.enabled,
            transactional: transactions.is_some(),
            max_in_flight: usize::try_from(own.max_in_flight).unwrap_or(1),
            batch_size: own.batch_size,
            linger: own.linger,
            retries: own.retries,
            delivery_timeout: own.delivery_timeout,
            retry_backoff: config.client.retry_backoff,
            retry_backoff_max: config.client.retry_backoff_max,
            max_request_size: own.max_request_size,
            codec: own.compression_type,
        });
        let memory = own.buffer_memory.min(Semaphore::MAX_PERMITS);
        let shared = Arc::new(Shared {
            idempotent: idempotence.enabled,
            cluster: Cluster::over(network, config.client.clone(), true, clock.clone()),
            clock,
            partitioner,
            state: Mutex::new(State {
                core,
                topics: BTreeMap::new(),
                transactions,
            }),
            memory: Semaphore::new(memory),
            wake: Notify::new(),
            progress: Notify::new(),
            flush: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            config,
        });
        let sender = tokio::spawn(sender::run(Arc::clone(&shared)));
        Ok(Self { shared, sender })
    }

    /// Returns the handle to the cluster's metadata and connections.
    pub fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    /// Returns whether idempotence is enabled, so that brokers deduplicate retries.
    pub fn is_idempotent(&self) -> bool {
        self.shared.idempotent
    }

    /// Queues a record and returns a future for its result. Records are queued for their partition
    /// in call order.
    ///
    /// Waits only while the topic's metadata is missing or `buffer.memory` is full, for at most
    /// `max.block.ms`.
    ///
    /// # Errors
    /// If the record could not be queued. In that case it is never sent.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, ProduceError> {
        let shared = &self.shared;
        let own = &shared.config.own;
        // Read the clock only if this call has to wait, because one clock read costs 5% of the time
        // needed to send a small record.
        let begin = LazyLock::new(Instant::now);
        let deadline = || *begin + own.max_block;
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let size = HEADER_SIZE + BatchBuilder::record_size_bound(key, value, &record.headers);
        let limit = own.max_request_size.min(own.buffer_memory);
        if size > limit {
            return Err(ProduceError::RecordTooLarge { size, limit });
        }
        let topic = match self.known_topic(&record) {
            Some(topic) => topic,
            // Boxed so that this rare path does not enlarge the future of every `send`.
            None => Box::pin(shared.cluster.topic(&record.topic, deadline()))
                .await
                .map_err(|error| {
                    ProduceError::rejected(&error, false).unwrap_or_else(|| {
                        ProduceError::NoMetadata {
                            topic: record.topic.clone(),
                            waited: begin.elapsed(),
                            reason: error.to_string(),
                        }
                    })
                })?,
        };
        let held = (size + RECORD_BOOKKEEPING).min(own.buffer_memory);
        let permits = u32::try_from(held).unwrap_or(u32::MAX);
        let memory = match shared.memory.try_acquire_many(permits) {
            Ok(memory) => memory,
            Err(_) => {
                // The buffer is full. Flush the batches that are waiting for `linger.ms`, so that
                // their memory is freed sooner.
                self.start_flush();
                let memory = shared.memory.acquire_many(permits);
                tokio::time::timeout_at(deadline(), memory)
                    .await
                    .map_err(|_| ProduceError::BufferFull(begin.elapsed()))?
                    .map_err(|_| ProduceError::Closed)?
            }
        };

        let timestamp = record
            .timestamp
            .map_or_else(|| shared.clock.wall(), Timestamp);
        let (has_work, delivery) = {
            let mut state = shared.state.lock();
            if shared.closing.load(Ordering::Acquire) {
                return Err(ProduceError::Closed);
            }
            let name = state.intern(&record.topic);
            let partition = shared.partition(&mut state, &name, &topic, &record, size)?;
            if let Some(transactions) = &mut state.transactions {
                transactions.take_record()?;
            }
            let topic_partition = Key {
                topic: name,
                partition,
            };
            let record = NewRecord {
                timestamp,
                key,
                value,
                headers: &record.headers,
            };
            let token =
                |previous: Option<&_>| Token::new(&topic_partition, previous, memory.num_permits());
            let now = || shared.clock.now().monotonic;
            state.core.append(&topic_partition, record, token, now)?
        };
        memory.forget();
        if has_work {
            shared.wake.notify_one();
        }
        Ok(delivery)
    }

    /// Returns the cached topic metadata, if it has enough partitions for this record.
    fn known_topic(&self, record: &ProducerRecord) -> Option<Arc<TopicView>> {
        let topic = self.shared.cluster.known_topic(&record.topic)?;
        let enough = i64::from(record.partition.unwrap_or(0)) < topic.partitions.len() as i64;
        enough.then_some(topic)
    }

    /// Makes all existing batches skip `linger.ms`, and returns an upper bound for their
    /// `batch_id`.
    fn start_flush(&self) -> u64 {
        let up_to = self.shared.state.lock().core.last_batch_id();
        self.shared.flush.fetch_max(up_to, Ordering::AcqRel);
        self.shared.wake.notify_one();
        up_to
    }

    /// Sends all queued records without lingering, and waits until each is acknowledged or has
    /// failed.
    pub async fn flush(&self) {
        let up_to = self.start_flush();
        loop {
            let progress = self.shared.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            if self.shared.state.lock().core.is_resolved(up_to) || self.sender.is_finished() {
                return;
            }
            progress.await;
        }
    }

    /// Stops accepting records and flushes for up to `timeout`. Records still pending then fail
    /// with [`ProduceError::Closed`]. Returns `true` if the flush finished in time.
    pub async fn close(self, timeout: Duration) -> bool {
        self.shared.closing.store(true, Ordering::Release);
        tokio::time::timeout(timeout, self.flush()).await.is_ok()
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.shared.closing.store(true, Ordering::Release);
        self.shared.memory.close();
        self.sender.abort();
        self.shared.fail_all(&ProduceError::Closed);
    }
}

impl State {
    fn intern(&mut self, topic: &str) -> Arc<str> {
        match self.topics.get_key_value(topic) {
            Some((name, _)) => Arc::clone(name),
            None => {
                let name: Arc<str> = topic.into();
                self.topics.insert(Arc::clone(&name), None);
                name
            }
        }
    }
}

impl Shared {
    /// Chooses the partition of a record that takes `size` bytes.
    fn partition(
        &self,
        state: &mut State,
        name: &Arc<str>,
        topic: &TopicView,
        record: &ProducerRecord,
        size: usize,
    ) -> Result<i32, ProduceError> {
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let by_key = || {
            Some(
                self.partitioner
                    .partition(name, record.key.as_ref()?, count),
            )
        };
        if let Some(partition) = record.partition.or_else(by_key) {
            return match (0..count).contains(&partition) {
                true => Ok(partition),
                false => Err(ProduceError::UnknownPartition {
                    topic: record.topic.clone(),
                    partition,
                }),
            };
        }
        let sticky = state
            .topics
            .get_mut(name)
            .expect("the name was just interned");
        let kept = sticky
            .filter(|s| s.partition < count && s.bytes < self.config.own.batch_size)
            .unwrap_or_else(|| Sticky {
                partition: self.any_partition(topic),
                bytes: 0,
            });
        *sticky = Some(Sticky {
            bytes: kept.bytes + size,
            ..kept
        });
        Ok(kept.partition)
    }

    /// Returns a random partition, preferring those that have a leader.
    fn any_partition(&self, topic: &TopicView) -> i32 {
        let any = self.clock.random_below(topic.partitions.len() as u64) as usize;
        let partition = topic.partitions.get(any);
        // Nearly always it has one, and the other partitions need not be listed.
        if partition.is_some_and(|it| it.leader.is_some()) {
            return any as i32;
        }
        let led: Vec<i32> = (0..)
            .zip(&topic.partitions)
            .filter(|(_, partition)| partition.leader.is_some())
            .map(|(index, _)| index)
            .collect();
        match led.len() {
            0 => any as i32,
            count => led[self.clock.random_below(count as u64) as usize],
        }
    }

    /// Releases the memory of completed records and resolves their `Delivery` futures.
    fn complete(&self, done: Done<Token>) {
        if done.is_empty() {
            return;
        }
        // Release the memory in one step, or a blocked `send` would be woken for every record.
        let freed = done.iter().map(|(token, _)| token.memory).sum();
        self.memory.add_permits(freed);
        for (mut token, result) in done {
            token.complete(result);
        }
        self.progress.notify_waiters();
    }

    fn fail_all(&self, error: &ProduceError) {
        let mut done = Vec::new();
        self.state.lock().core.fail_all(error, &mut done);
        self.complete(done);
    }
}
