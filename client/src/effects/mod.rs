//! Deduplication stores, which make an event take effect once however often it is delivered. The
//! effect is whatever the application writes to the store's database when it processes the event.
//!
//! Invariant: the effect, the event's id and the event's offset are written atomically in one
//! transaction.

mod deduplicated;
mod error;
mod event_id;
#[cfg(any(feature = "postgres", feature = "sled", feature = "sqlite"))]
mod ledger;
#[cfg(feature = "postgres")]
mod postgres;
mod resume;
#[cfg(feature = "sled")]
mod sled;
mod source;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod sql;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_protocol::TopicId;

pub use self::deduplicated::Deduplicated;
pub use self::error::DedupError;
pub use self::event_id::{EventId, EventIdError};
#[cfg(feature = "postgres")]
pub use self::postgres::{PostgresStore, PostgresTransaction};
#[cfg(feature = "sled")]
pub use self::sled::{SledStore, SledTransaction};
pub use self::source::Source;
#[cfg(feature = "sqlite")]
pub use self::sqlite::{SqliteStore, SqliteTransaction};
use crate::consumer::{Consumer, TopicPartition};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Timeout for beginning a store transaction, and for committing one.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// When an event's effect was applied.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(store: SledStore, id: EventId) -> Result<(), ordered::BoxError> {
/// let effect = async |transaction: &mut SledTransaction| transaction.insert("order-7", "paid");
/// assert_eq!(store.once(&id, Source::Group, effect).await?, Done::Now);
/// assert_eq!(store.once(&id, Source::Group, effect).await?, Done::Before);
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    /// This call applied the effect.
    Now,
    /// The event had already been processed by an earlier call, so its effect was not applied
    /// again.
    Before,
}

/// A store that commits effects atomically with the ids of their events.
///
/// ```
/// # use kuorum_client::{ConsumerRecord, DedupError, DedupStore, EventId, Source};
/// # type Error = Box<dyn std::error::Error + Send + Sync>;
/// # async fn book<T>(_: &mut T, _: &ConsumerRecord) -> Result<(), Error> { Ok(()) }
/// async fn handle(store: &impl DedupStore, record: &ConsumerRecord) -> Result<(), Error> {
///     let id = EventId::of(record)?;
///     store.once(&id, Source::Group, async |transaction| book(transaction, record).await).await?;
///     Ok(())
/// }
/// ```
///
/// Ids expire after the retention that the store was opened with. The retention must exceed the
/// period in which events can be redelivered. If the topic may be reread from the beginning, that
/// is its `retention.ms`.
pub trait DedupStore: Send + Sync {
    /// The database transaction in which the application makes its changes for an event. Dropping
    /// it rolls it back.
    type Transaction: Send;

    /// Begins a database transaction and writes the ids of `events` in it, which marks them as
    /// processed once it commits. Returns the transaction and, for each event, whether it had been
    /// processed before.
    fn begin(
        &self,
        events: &[(EventId, Source)],
    ) -> impl Future<Output = Result<(Self::Transaction, Vec<Done>), DedupError>> + Send;

    /// Commits a transaction durably.
    fn commit(
        &self,
        transaction: Self::Transaction,
    ) -> impl Future<Output = Result<(), DedupError>> + Send;

    /// Returns the next offset of each partition read as [`Source::InOrder`], which is where to
    /// start after a restart. [`resume`](Self::resume) also checks that the topic was not
    /// recreated.
    fn positions(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<TopicPartition, i64>, DedupError>> + Send;

    /// Deletes a partition's stored position, for use after its topic was recreated or its log
    /// truncated.
    fn forget_position(
        &self,
        partition: &TopicPartition,
    ) -> impl Future<Output = Result<(), DedupError>> + Send;

    /// Returns the id last saved for a topic. The default implementation saves no ids, so
    /// [`resume`](Self::resume) cannot detect a recreated topic.
    fn topic_id(
        &self,
        _topic: &str,
    ) -> impl Future<Output = Result<Option<TopicId>, DedupError>> + Send {
        async { Ok(None) }
    }

    /// Saves a topic's id under its name. Comparing that id with the current one later shows
    /// whether the stored positions belong to a deleted topic of the same name.
    fn save_topic_id(
        &self,
        _topic: &str,
        _id: TopicId,
    ) -> impl Future<Output = Result<(), DedupError>> + Send {
        async { Ok(()) }
    }

    /// Assigns all partitions of a topic at their stored [`positions`](Self::positions), or at the
    /// beginning if they have none.
    ///
    /// If the topic was recreated, its positions are deleted and [`Consumer::take_resets`] reports
    /// it. Call this at startup, and after the consumer reports a reset with
    /// [`recreated`](crate::PositionReset::recreated) set.
    ///
    /// # Errors
    /// If the store fails, or the topic's metadata is not available within `timeout`. With
    /// `auto.offset.reset=none`, also while the store has positions of a deleted topic.
    fn resume(
        &self,
        consumer: &mut Consumer,
        topic: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), DedupError>> + Send {
        resume::resume(self, consumer, topic, timeout)
    }

    /// Applies an event's effect, unless it was applied before. `Ok` means that the effect is
    /// durable.
    ///
    /// In a handler or a spawned task, let the effect return a named error type, such as
    /// [`DedupError`]. With `Box<dyn Error>` the compiler cannot prove that the future is `Send`.
    ///
    /// # Errors
    /// If the effect returns an error or panics, or the store fails. The event can then be retried.
    #[allow(
        async_fn_in_trait,
        reason = "with a store that is named, the compiler sees whether it is Send"
    )]
    async fn once<E: Into<BoxError>>(
        &self,
        id: &EventId,
        source: Source,
        effect: impl AsyncFnOnce(&mut Self::Transaction) -> Result<(), E>,
    ) -> Result<Done, DedupError> {
        let event = [(id.clone(), source)];
        let effect = async |transaction: &mut Self::Transaction, _| effect(transaction).await;
        Ok(self.once_all(&event, effect).await?[0])
    }

    /// Like `once`, but for many events in one transaction, which costs little more than a single
    /// event. The effect receives the indexes of the new events in `events`, and is not called if
    /// there are none.
    ///
    /// # Errors
    /// As [`once`](Self::once). The transaction fails for all events together.
    #[allow(async_fn_in_trait, reason = "as above")]
    async fn once_all<E: Into<BoxError>>(
        &self,
        events: &[(EventId, Source)],
        effect: impl AsyncFnOnce(&mut Self::Transaction, Vec<usize>) -> Result<(), E>,
    ) -> Result<Vec<Done>, DedupError> {
        let (mut transaction, done) = in_time(self.begin(events)).await?;
        let new: Vec<usize> = (0..done.len())
            .filter(|at| done[*at] == Done::Now)
            .collect();
        if !new.is_empty() {
            let effect = async { effect(&mut transaction, new).await };
            match AssertUnwindSafe(effect).catch_unwind().await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(DedupError::of_effect(error.into())),
                Err(panic) => return Err(DedupError::Panicked(words(&*panic))),
            }
        }
        in_time(self.commit(transaction)).await?;
        Ok(done)
    }
}

async fn in_time<T>(step: impl Future<Output = Result<T, DedupError>>) -> Result<T, DedupError> {
    let step = tokio::time::timeout(STORE_TIMEOUT, step).await;
    step.unwrap_or_else(|late| Err(DedupError::Busy(late.into())))
}

/// Extracts the message from a panic payload.
fn words(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message").to_owned()
}
