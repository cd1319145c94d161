//! Concurrent processing of a consumer group's records that preserves the order of each key, across
//! failures and rebalances.
//!
//! Invariant: an offset is committed only when all records before it are processed or
//! dead-lettered, so the next owner may repeat records but never skips any.

mod feed;
mod letters;
mod memory;
mod notes;
mod partition;
mod plan;
mod retries;
mod status;
mod workers;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use self::feed::Feed;
use self::plan::{ExhaustedAction, Rules};
use self::workers::Shared;
use crate::config::ConfigError;
use crate::consumer::{ConsumerRecord, TopicPartition};
use crate::error::ConsumeError;
use crate::group::GroupConsumer;

pub use self::letters::DeadLetters;
#[cfg(feature = "sled")]
pub use self::retries::SledRetries;
pub use self::retries::{MemoryRetries, RetryStore};
pub use self::status::{FailingRecord, PartitionStatus};

/// Any error returned by a handler or a store.
///
/// ```
/// # use kuorum_client::*;
/// fn amount(value: &[u8]) -> Result<i64, ordered::BoxError> {
///     Ok(str::from_utf8(value)?.parse()?)
/// }
/// ```
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The default number of attempts before a record is dead-lettered.
const TRIES: u32 = 5;

/// What happens when the handler fails for a record. Every policy retries the record with
/// exponential backoff.
///
/// ```
/// # use kuorum_client::*;
/// let builder = OrderedProcessor::builder().on_failure(FailurePolicy::StopAndRetry);
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum FailurePolicy {
    /// Later records of the partition wait until the record succeeds.
    StopAndRetry,
    /// Like `StopAndRetry`, but also saves the record and its attempt count in a store. The count
    /// survives restarts, and the record survives its deletion from the log.
    PausePartition(Arc<dyn RetryStore>),
    /// Later records with the same key wait until the record succeeds. Other keys continue.
    #[default]
    PauseKey,
    /// After [`max_tries`](OrderedProcessorBuilder::max_tries) attempts, the record goes to a
    /// dead-letter topic. Until then, later records with the same key wait.
    DeadLetter(DeadLetters),
}

/// An error that stopped a processor.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example() -> Result<(), ordered::BoxError> {
/// let builder = OrderedProcessor::builder().max_tries(2);
/// let mut processor = builder.process(|_| async { Err("no such account") })?;
/// let ended = processor.handle_all([ConsumerRecord::new("payments", 0, 7, "50000")]).await;
/// assert!(matches!(ended, Err(ProcessError::GaveUp { offset: 7, tries: 2, .. })));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ProcessError {
    /// The consumer failed.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// A record has failed `max_tries` times. Neither it nor any later record of its partition is
    /// committed.
    #[error(
        "offset {offset} of {at} has failed {tries} times: {error}; fix the cause and run again, \
         or set such records aside with FailurePolicy::DeadLetter"
    )]
    GaveUp {
        /// The record's partition.
        at: TopicPartition,
        /// The record's offset.
        offset: i64,
        /// The number of attempts.
        tries: u32,
        /// The error of the last attempt.
        error: String,
    },
}

/// The settings of an [`OrderedProcessor`].
///
/// ```
/// # use kuorum_client::*;
/// # async fn example() -> Result<(), ordered::BoxError> {
/// # async fn book(_: ConsumerRecord) -> std::io::Result<()> { Ok(()) }
/// let processor = OrderedProcessor::builder()
///     .workers(8)
///     .handler_timeout(std::time::Duration::from_secs(10))
///     .process(book)?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct OrderedProcessorBuilder {
    rules: Rules,
    policy: FailurePolicy,
    times: Times,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    handler: Option<Duration>,
    drain: Duration,
    commit: Duration,
}

impl Default for OrderedProcessorBuilder {
    fn default() -> Self {
        Self {
            rules: Rules {
                workers: 16,
                queue: 1_000,
                ahead: 10_000,
                stops_partition: false,
                first_wait: Duration::from_millis(100),
                longest_wait: Duration::from_secs(30),
                tries: None,
                exhausted_action: ExhaustedAction::GiveUp,
            },
            policy: FailurePolicy::default(),
            times: Times {
                handler: None,
                drain: Duration::from_secs(30),
                commit: Duration::from_secs(5),
            },
        }
    }
}

impl OrderedProcessorBuilder {
    /// Sets how many records are processed concurrently. The default is 16. Each key maps to one
    /// worker, so keys that share a worker wait for each other.
    #[must_use]
    pub fn workers(mut self, workers: u16) -> Self {
        self.rules.workers = workers;
        self
    }

    /// Sets how many records per partition may be queued or in progress. The default is 1,000. A
    /// partition at the limit is paused while the others continue.
    #[must_use]
    pub fn queue(mut self, records: usize) -> Self {
        self.rules.queue = records;
        self
    }

    /// Sets how many offsets a partition may be read ahead of its oldest unfinished record. The
    /// default is 10,000. This limits reprocessing after a crash.
    #[must_use]
    pub fn run_ahead(mut self, offsets: u32) -> Self {
        self.rules.ahead = i64::from(offsets);
        self
    }

    /// Sets the failure policy. The default is `FailurePolicy::PauseKey`.
    #[must_use]
    pub fn on_failure(mut self, policy: FailurePolicy) -> Self {
        self.policy = policy;
        self
    }

    /// Sets the retry backoff, which starts at `first` and doubles up to `longest`. The defaults
    /// are 100 ms and 30 s.
    #[must_use]
    pub fn retry_backoff(mut self, first: Duration, longest: Duration) -> Self {
        (self.rules.first_wait, self.rules.longest_wait) = (first, longest);
        self
    }

    /// Sets the maximum number of attempts per record. With `FailurePolicy::DeadLetter`, the record
    /// is then dead-lettered, and the default is 5. With other policies, the processor then stops
    /// with [`ProcessError::GaveUp`], and the default is unlimited.
    #[must_use]
    pub fn max_tries(mut self, tries: u32) -> Self {
        self.rules.tries = Some(tries);
        self
    }

    /// Sets a timeout for each handler call. By default there is none. On timeout, the handler is
    /// cancelled at its current await point and the attempt fails. Requests that it has already
    /// sent may still take effect.
    #[must_use]
    pub fn handler_timeout(mut self, timeout: Duration) -> Self {
        self.times.handler = Some(timeout);
        self
    }

    /// Sets how long in-progress records may take when their partition is revoked or the processor
    /// stops. The default is 30 s, and the timeout is capped at half of `max.poll.interval.ms`.
    /// Records that have not finished by then are cancelled, and their offsets are not committed.
    #[must_use]
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.times.drain = timeout;
        self
    }

    /// Sets how often processed offsets are committed. The default is 5 s. They are also committed
    /// when partitions are revoked and when the processor stops.
    #[must_use]
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.times.commit = interval;
        self
    }

    /// Builds a processor that calls `handler` for each record.
    ///
    /// The handler may see a record again after a failure, or after a crash before the commit. A
    /// panic in the handler counts as a failure.
    ///
    /// # Errors
    /// If a setting is out of range.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn process<H, F, E>(mut self, handler: H) -> Result<OrderedProcessor, ConfigError>
    where
        H: Fn(ConsumerRecord) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let rules = &mut self.rules;
        let conflict = |why| Err(ConfigError::Conflict(why));
        if rules.workers == 0 || rules.queue == 0 || rules.ahead == 0 || rules.tries == Some(0) {
            return conflict("workers, queue, run_ahead and max_tries must be at least 1");
        }
        if rules.first_wait.is_zero() || rules.first_wait > rules.longest_wait {
            return conflict(
                "the first wait after a failure must be above 0 and not above the longest",
            );
        }
        rules.stops_partition = matches!(
            self.policy,
            FailurePolicy::StopAndRetry | FailurePolicy::PausePartition(_)
        );
        if let FailurePolicy::DeadLetter(letters) = &self.policy {
            rules.tries.get_or_insert(TRIES);
            rules.exhausted_action = match letters.keeps_order() {
                true => ExhaustedAction::SetAsideWithKey,
                false => ExhaustedAction::SetAside,
            };
        }
        let handler = Box::new(move |record| {
            let handled = handler(record);
            let handled = async move { handled.await.map_err(Into::into) };
            Box::pin(handled) as workers::Handled
        });
        Ok(OrderedProcessor {
            shared: Arc::new(Shared::new(self.rules, self.policy, self.times, handler)),
        })
    }
}

/// Processes the records of a [`GroupConsumer`] with concurrent workers, preserving the order of
/// each key.
///
/// ```no_run
/// # async fn transfer(_: &[u8]) -> Result<(), std::io::Error> { Ok(()) }
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use kuorum_client::{ConsumerConfig, FailurePolicy, GroupConsumer, OrderedProcessor};
///
/// let config = ConsumerConfig::new("localhost:9092")?
///     .with("group.id", "billing")?
///     .with("auto.offset.reset", "earliest")?;
/// let mut consumer = GroupConsumer::new(config)?;
/// consumer.subscribe(["payments"])?;
///
/// let mut processor = OrderedProcessor::builder()
///     .workers(32)
///     .on_failure(FailurePolicy::PauseKey)
///     .process(|record| async move { transfer(&record.value.unwrap_or_default()).await })?;
/// let handle = processor.handle();
/// tokio::spawn(async move {
///     tokio::signal::ctrl_c().await.ok();
///     handle.stop();
/// });
/// processor.run(consumer).await?;
/// # Ok(())
/// # }
/// ```
///
/// Records with the same key are processed one at a time, in partition order. A partition's records
/// without a key are treated as one key. Each record is processed at least once.
pub struct OrderedProcessor {
    shared: Arc<Shared>,
}

impl fmt::Debug for OrderedProcessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OrderedProcessor").finish_non_exhaustive()
    }
}

impl OrderedProcessor {
    /// Returns a builder with the default settings.
    pub fn builder() -> OrderedProcessorBuilder {
        OrderedProcessorBuilder::default()
    }

    /// Returns a handle for stopping the processor and reading its status.
    pub fn handle(&self) -> ProcessorHandle {
        ProcessorHandle {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Processes the consumer's records until [`stop`](ProcessorHandle::stop) is called, and then
    /// leaves the group.
    ///
    /// The processor commits offsets itself, regardless of `enable.auto.commit`. If this future is
    /// dropped, no further offsets are committed.
    ///
    /// # Errors
    /// If the consumer fails or a record runs out of attempts. Processed offsets are committed
    /// first.
    pub async fn run(&mut self, consumer: GroupConsumer) -> Result<(), ProcessError> {
        Box::pin(Feed::new(Arc::clone(&self.shared), consumer).run()).await
    }

    /// Processes these records, and returns when all are finished or the processor is stopped. This
    /// needs no broker and is meant for testing handlers and policies. The records of each
    /// partition must be in offset order.
    ///
    /// # Errors
    /// If a record runs out of attempts.
    pub async fn handle_all(
        &mut self,
        records: impl IntoIterator<Item = ConsumerRecord>,
    ) -> Result<(), ProcessError> {
        let _workers = self.shared.start_workers();
        feed::hand_in(&self.shared, records).await
    }
}

/// A handle for stopping an [`OrderedProcessor`] and reading its status. Clones refer to the same
/// processor.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(handle: ProcessorHandle) -> Result<(), ordered::BoxError> {
/// tokio::signal::ctrl_c().await?;
/// handle.stop();
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct ProcessorHandle {
    shared: Arc<Shared>,
}

impl fmt::Debug for ProcessorHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessorHandle").finish_non_exhaustive()
    }
}

impl ProcessorHandle {
    /// Signals the processor to finish its in-progress records, commit and stop.
    pub fn stop(&self) {
        self.shared.end(Ok(()));
    }

    /// Returns the status of each partition being processed.
    pub fn status(&self) -> BTreeMap<TopicPartition, PartitionStatus> {
        status::of(&self.shared)
    }
}

#[cfg(test)]
mod tests;
