//! Delivery semantics together with a store that skips events it has seen.

use super::{BoxError, DedupError, DedupStore, Done, EventId, Source};
use crate::config::{ConfigError, ConsumerConfig, ProducerConfig};
use crate::consumer::ConsumerRecord;
use crate::semantics::DeliverySemantics;

/// Delivery semantics whose effects in a store happen once. The group keeps the offsets.
///
/// With `ExactlyOnce`, the store commits before the producer's transaction, which may still abort.
/// So send the results for every record, also for one that was [`Done::Before`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use kuorum_client::*;
/// # async fn example(store: SledStore) -> Result<(), Box<dyn std::error::Error>> {
/// let billing = DeliverySemantics::AtLeastOnce.with_dedup(store)?;
/// let config = ConsumerConfig::new("localhost:9092")?.with("group.id", "billing")?;
/// let mut consumer = GroupConsumer::new(billing.semantics().consumer(config))?;
/// consumer.subscribe(["payments"])?;
/// for record in consumer.poll(Duration::from_secs(1)).await? {
///     billing.once(&record, async |transaction| transaction.insert("user_10", "paid")).await?;
/// }
/// consumer.commit(Duration::from_secs(30)).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Deduplicated<S> {
    semantics: DeliverySemantics,
    store: S,
}

impl DeliverySemantics {
    /// Adds a store in which each event has its effect once, however often it is delivered.
    ///
    /// # Errors
    /// For `AtMostOnce`: a store cannot bring back a lost event.
    pub fn with_dedup<S: DedupStore>(self, store: S) -> Result<Deduplicated<S>, ConfigError> {
        match self {
            Self::AtMostOnce => Err(ConfigError::Conflict(
                "at most once loses events, and a store cannot bring them back: \
                 use with_dedup with AtLeastOnce or ExactlyOnce",
            )),
            semantics => Ok(Deduplicated { semantics, store }),
        }
    }
}

impl<S: DedupStore> Deduplicated<S> {
    /// The semantics of the producer and the consumer.
    pub fn semantics(&self) -> DeliverySemantics {
        self.semantics
    }

    /// The store.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// Sets the producer and the consumer.
    ///
    /// # Errors
    /// As [`DeliverySemantics::apply`].
    pub fn apply(
        &self,
        producer: ProducerConfig,
        consumer: ConsumerConfig,
    ) -> Result<(ProducerConfig, ConsumerConfig), ConfigError> {
        self.semantics.apply(producer, consumer)
    }

    /// Runs the effect, unless the store has seen the record's [`EventId`].
    ///
    /// # Errors
    /// If the record has no valid id, and as [`DedupStore::once`].
    pub async fn once<E: Into<BoxError>>(
        &self,
        record: &ConsumerRecord,
        effect: impl AsyncFnOnce(&mut S::Transaction) -> Result<(), E>,
    ) -> Result<Done, DedupError> {
        let id = EventId::of(record)?;
        self.store.once(&id, Source::Group, effect).await
    }

    /// The same for many records in one transaction. The effect gets the indexes of the new ones.
    ///
    /// # Errors
    /// As [`once`](Self::once). Then nothing is kept of any record.
    pub async fn once_all<E: Into<BoxError>>(
        &self,
        records: &[ConsumerRecord],
        effect: impl AsyncFnOnce(&mut S::Transaction, Vec<usize>) -> Result<(), E>,
    ) -> Result<Vec<Done>, DedupError> {
        let mut events = Vec::with_capacity(records.len());
        for record in records {
            events.push((EventId::of(record)?, Source::Group));
        }
        self.store.once_all(&events, effect).await
    }
}
