//! Records of a group handled by many workers at once, each key in the order of the log, also when
//! records fail and partitions move.
//! Law: an offset is committed when its record and all before it are done or set aside. Whoever
//! takes over repeats records and skips none.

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
use self::plan::{LastResort, Rules};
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

/// Whatever a handler or a store says that went wrong.
///
/// ```
/// # use kuorum_client::*;
/// fn amount(value: &[u8]) -> Result<i64, ordered::BoxError> {
///     Ok(str::from_utf8(value)?.parse()?)
/// }
/// ```
pub type BoxError = Box<dyn Error + Send + Sync>;

/// How often a record is tried before it becomes a dead letter, if nothing else is said.
const TRIES: u32 = 5;

/// What happens when a record cannot be handled. It is tried again in any case, after a wait that
/// grows.
///
/// ```
/// # use kuorum_client::*;
/// let builder = OrderedProcessor::builder().on_failure(FailurePolicy::StopAndRetry);
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum FailurePolicy {
    /// The later records of its partition wait until it is done.
    StopAndRetry,
    /// The same, and the record is kept in a store with the number of its tries: a process that is
    /// started again goes on counting, and the record is still there when the log has deleted it.
    PausePartition(Arc<dyn RetryStore>),
    /// The later records of its key wait until it is done. All others go on.
    #[default]
    PauseKey,
    /// After [`max_tries`](OrderedProcessorBuilder::max_tries) it goes to another topic. Until then
    /// the later records of its key wait.
    DeadLetter(DeadLetters),
}

/// Why a processor has ended by itself.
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
    /// The consumer cannot go on.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// A record has failed as often as it may. Nothing from it on is committed.
    #[error(
        "offset {offset} of {at} has failed {tries} times: {error}; mend the cause and run again, \
         or set such records aside with FailurePolicy::DeadLetter"
    )]
    GaveUp {
        /// Its partition.
        at: TopicPartition,
        /// Its offset.
        offset: i64,
        /// How often it was tried.
        tries: u32,
        /// How it failed last.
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
                last_resort: LastResort::GiveUp,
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
    /// How many records are handled at once; 16 if nothing is said. A key has one worker, so what
    /// keys wait for is their worker.
    #[must_use]
    pub fn workers(mut self, workers: u16) -> Self {
        self.rules.workers = workers;
        self
    }

    /// How many records of a partition may wait or be under way (1,000). One that has more is not
    /// read on until they are fewer; the others are.
    #[must_use]
    pub fn queue(mut self, records: usize) -> Self {
        self.rules.queue = records;
        self
    }

    /// How many offsets a partition may come ahead of a record that is not done (10,000). So many
    /// are handled again at most when the process dies.
    #[must_use]
    pub fn run_ahead(mut self, offsets: u32) -> Self {
        self.rules.ahead = i64::from(offsets);
        self
    }

    /// What happens when a record cannot be handled: by default its key waits.
    #[must_use]
    pub fn on_failure(mut self, policy: FailurePolicy) -> Self {
        self.policy = policy;
        self
    }

    /// How long a record that failed waits: `first`, twice as long each further time, never longer
    /// than `longest` (100 ms and 30 s).
    #[must_use]
    pub fn retry_backoff(mut self, first: Duration, longest: Duration) -> Self {
        (self.rules.first_wait, self.rules.longest_wait) = (first, longest);
        self
    }

    /// How often a record is tried. Then it becomes a dead letter if the policy says so (after 5
    /// tries, if nothing is said); with the others the processor ends with [`ProcessError::GaveUp`]
    /// (never, if nothing is said).
    #[must_use]
    pub fn max_tries(mut self, tries: u32) -> Self {
        self.rules.tries = Some(tries);
        self
    }

    /// How long a handler may take (for ever). One that takes longer is dropped at the point where
    /// it waits, and its record has failed. What it has sent somewhere may still arrive there.
    #[must_use]
    pub fn handler_timeout(mut self, timeout: Duration) -> Self {
        self.times.handler = Some(timeout);
        self
    }

    /// How long records under way may take when their partition goes or the processor stops (30 s,
    /// and never more than half of `max.poll.interval.ms`). What is not done then is stopped and
    /// not committed.
    #[must_use]
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.times.drain = timeout;
        self
    }

    /// How often is committed what is done (5 s). It is also when partitions go and when the
    /// processor stops.
    #[must_use]
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.times.commit = interval;
        self
    }

    /// A processor with this handler, which is called for each record and may be called again for
    /// the same one: after a failure, and when a process has died before it could commit. A handler
    /// that panics has failed.
    ///
    /// # Errors
    /// If a setting makes no sense.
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
            rules.last_resort = match letters.keeps_order() {
                true => LastResort::SetAsideWithKey,
                false => LastResort::SetAside,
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

/// Handles the records of a [`GroupConsumer`] with many workers, and keeps the order of each key.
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
/// Records with the same key are handled one at a time, in the order of their partition; records
/// without one in the order of their partition too. Each record is handled at least once.
pub struct OrderedProcessor {
    shared: Arc<Shared>,
}

impl fmt::Debug for OrderedProcessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OrderedProcessor").finish_non_exhaustive()
    }
}

impl OrderedProcessor {
    /// Begins with the settings that fit most.
    pub fn builder() -> OrderedProcessorBuilder {
        OrderedProcessorBuilder::default()
    }

    /// For stopping it, and asking how it stands.
    pub fn handle(&self) -> ProcessorHandle {
        ProcessorHandle {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Handles what the consumer's group gives it until [`stop`](ProcessorHandle::stop) is called,
    /// and leaves the group. Offsets are committed here, whatever `enable.auto.commit` says. If
    /// this is dropped half-way, nothing more is committed.
    ///
    /// # Errors
    /// If the consumer cannot go on or a record is given up. What is done is committed first.
    pub async fn run(&mut self, consumer: GroupConsumer) -> Result<(), ProcessError> {
        Box::pin(Feed::new(Arc::clone(&self.shared), consumer).run()).await
    }

    /// Handles these records and returns when all are done, or when it is stopped. Needs no broker:
    /// this is for trying out handlers and policies. Records of a partition must be in order.
    ///
    /// # Errors
    /// If a record is given up.
    pub async fn handle_all(
        &mut self,
        records: impl IntoIterator<Item = ConsumerRecord>,
    ) -> Result<(), ProcessError> {
        let _workers = self.shared.start_workers();
        feed::hand_in(&self.shared, records).await
    }
}

/// For stopping an [`OrderedProcessor`], and asking how it stands. Clones are the same.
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
    /// Has it finish what is under way, commit and end.
    pub fn stop(&self) {
        self.shared.end(Ok(()));
    }

    /// How each partition stands that is being processed.
    pub fn status(&self) -> BTreeMap<TopicPartition, PartitionStatus> {
        status::of(&self.shared)
    }
}

#[cfg(test)]
mod tests;
