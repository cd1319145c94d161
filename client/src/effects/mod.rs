//! Effects that happen once, however often their events are delivered.
//! Law: an effect, the id of its event and the event's offset are written in one transaction, or
//! none of them is.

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

/// So long a store may take to begin a transaction, and to end one.
const PATIENCE: Duration = Duration::from_secs(30);

/// When the effect of an event happened.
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
    /// With this call.
    Now,
    /// With an earlier one, so not again.
    Before,
}

/// Keeps effects together with the ids of their events.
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
/// Ids are forgotten after the time that the store was opened with. It must be longer than events
/// may be delivered again: as long as their topic keeps them (`retention.ms`), if somebody may read
/// it all anew.
pub trait DedupStore: Send + Sync {
    /// What an effect writes through. Dropped, it leaves nothing.
    type Transaction: Send;

    /// Opens a transaction in which these events are noted, and says which of them were before.
    fn begin(
        &self,
        events: &[(EventId, Source)],
    ) -> impl Future<Output = Result<(Self::Transaction, Vec<Done>), DedupError>> + Send;

    /// Makes a transaction durable.
    fn commit(
        &self,
        transaction: Self::Transaction,
    ) -> impl Future<Output = Result<(), DedupError>> + Send;

    /// The next offset of each partition that was read as [`Source::InOrder`]: where to begin after
    /// a restart. [`resume`](Self::resume) also checks that the topic is still the same.
    fn positions(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<TopicPartition, i64>, DedupError>> + Send;

    /// Forgets how far a partition is done: its topic was made anew, or has lost its end.
    fn forget_position(
        &self,
        partition: &TopicPartition,
    ) -> impl Future<Output = Result<(), DedupError>> + Send;

    /// The id that was last saved for a topic. By default a store saves none, and
    /// [`resume`](Self::resume) cannot tell that a topic was created again.
    fn topic_id(
        &self,
        _topic: &str,
    ) -> impl Future<Output = Result<Option<TopicId>, DedupError>> + Send {
        async { Ok(None) }
    }

    /// Saves which topic the positions under a name are in.
    fn save_topic_id(
        &self,
        _topic: &str,
        _id: TopicId,
    ) -> impl Future<Output = Result<(), DedupError>> + Send {
        async { Ok(()) }
    }

    /// Assigns all partitions of a topic at their [`positions`](Self::positions), and those
    /// without one at their beginning. If the topic was created again, its positions are forgotten
    /// and [`Consumer::take_resets`] says so. Call it at the start, and after the consumer has
    /// reported a reset that is [`recreated`](crate::PositionReset::recreated).
    ///
    /// # Errors
    /// If the store fails, or the topic is not known before `timeout`. With
    /// `auto.offset.reset=none` also while the store has positions of a deleted topic.
    fn resume(
        &self,
        consumer: &mut Consumer,
        topic: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), DedupError>> + Send {
        resume::resume(self, consumer, topic, timeout)
    }

    /// Has the effect of an event, unless it was had before. `Ok` means that it is durable.
    ///
    /// In a handler or a spawned task, let the effect return a named error type, such as
    /// [`DedupError`]. With `Box<dyn Error>` the compiler cannot prove that the future is `Send`.
    ///
    /// # Errors
    /// If the effect returns one or panics, or the store fails. The event may then be handled
    /// again.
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

    /// The same for many events in one transaction, which costs little more than one event. The
    /// effect gets the places of those in `events` that were not done before; it is not called if
    /// there are none.
    ///
    /// # Errors
    /// As [`once`](Self::once). Then nothing is kept of any of them.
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
    let step = tokio::time::timeout(PATIENCE, step).await;
    step.unwrap_or_else(|late| Err(DedupError::Busy(late.into())))
}

/// What a panic said.
fn words(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without a word").to_owned()
}
