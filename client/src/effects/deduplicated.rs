//! Combines delivery semantics, such as at-least-once, with a store of processed event ids, so that
//! a redelivered event has no second effect.

use super::{BoxError, DedupError, DedupStore, Done, EventId, Source};
use crate::config::{ConfigError, ConsumerConfig, ProducerConfig};
use crate::consumer::ConsumerRecord;
use crate::semantics::DeliverySemantics;

/// Delivery semantics combined with a store that applies each event's effect once. The consumer
/// group tracks the offsets.
///
/// With `ExactlyOnce`, the store commits before the producer's transaction does. If that
/// transaction aborts, the record is delivered again and the store reports [`Done::Before`],
/// although its output records were never committed. So produce the output for every record,
/// whatever the store reports.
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
    /// Adds a store that applies each event's effect once, however often the event is delivered.
    ///
    /// # Errors
    /// For `AtMostOnce`: a store cannot bring back a lost event.
    pub fn with_dedup<S: DedupStore>(self, store: S) -> Result<Deduplicated<S>, ConfigError> {
        match self {
            Self::AtMostOnce => Err(ConfigError::Conflict(
                "at-most-once delivery loses events, which a store cannot recover: \
                 use with_dedup with AtLeastOnce or ExactlyOnce",
            )),
            semantics => Ok(Deduplicated { semantics, store }),
        }
    }
}

impl<S: DedupStore> Deduplicated<S> {
    /// Returns the delivery semantics of the producer and the consumer.
    pub fn semantics(&self) -> DeliverySemantics {
        self.semantics
    }

    /// Returns the store.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// Configures a producer and a consumer for these semantics.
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

    /// Runs the application's `effect` for a record, unless the store has already recorded the
    /// record's [`EventId`] as processed.
    ///
    /// # Errors
    ///
    /// If the record has no valid id, and as [`DedupStore::once`].
    pub async fn once<E: Into<BoxError>>(
        &self,
        record: &ConsumerRecord,
        effect: impl AsyncFnOnce(&mut S::Transaction) -> Result<(), E>,
    ) -> Result<Done, DedupError> {
        let id = EventId::of(record)?;
        self.store.once(&id, Source::Group, effect).await
    }

    /// Like `once`, but for many records in one transaction. The effect receives the indexes of the
    /// new records.
    ///
    /// # Errors
    /// As [`once`](Self::once). The transaction fails for all records together.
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
