//! A producer and a consumer for Kuorum, or for any broker that speaks the Kafka protocol.
//!
//! Invariant: every wait has a deadline and every buffer has a bound. Wherever records may be lost,
//! duplicated or reordered, the types say so.

pub mod cluster;
pub mod config;
pub mod consumer;
mod coordinator;
mod effects;
pub mod error;
mod fetch_session;
mod group;
mod inline;
pub mod ordered;
pub mod partitioner;
pub mod producer;
mod security;
#[cfg(test)]
mod seeds;
mod semantics;

pub use cluster::{Cluster, Link};
pub use config::{
    Acks, AssignmentStrategy, BearerToken, ClientConfig, ConfigError, ConsumerConfig,
    GroupProtocol, IsolationLevel, OffsetReset, ProducerConfig, SecuritySettings,
};
pub use consumer::{Consumer, ConsumerRecord, PositionReset, StartAt, TopicPartition};
pub use effects::{DedupError, DedupStore, Deduplicated, Done, EventId, EventIdError, Source};
#[cfg(feature = "postgres")]
pub use effects::{PostgresStore, PostgresTransaction};
#[cfg(feature = "sled")]
pub use effects::{SledStore, SledTransaction};
#[cfg(feature = "sqlite")]
pub use effects::{SqliteStore, SqliteTransaction};
pub use error::{ClientError, ConsumeError, ProduceError, TransactionError};
pub use fetch_session::FetchSession;
pub use group::{GroupConsumer, GroupMetadata, PartitionChange};
pub use inline::inline_properties;
pub use kuorum_protocol::TopicId;
pub use kuorum_protocol::record::Codec;
pub use ordered::{DeadLetters, FailurePolicy, OrderedProcessor, ProcessError, ProcessorHandle};
pub use partitioner::{DefaultPartitioner, Partitioner, PinnedPartitioner};
pub use producer::{
    Delivery, Producer, ProducerRecord, RecordMetadata, Transaction, TransactionalProducer,
};
pub use semantics::{CommitPoint, DeliverySemantics};
/// The version of sqlx whose connection pools the SQL stores accept.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use sqlx;
