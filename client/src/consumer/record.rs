//! The `ConsumerRecord` and `TopicPartition` types.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::record::Header;
use kuorum_protocol::{LeaderEpoch, TopicId};

/// A topic name and a partition number.
///
/// ```
/// use kuorum_client::TopicPartition;
///
/// assert_eq!(TopicPartition::new("payments", 3).to_string(), "payments-3");
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates a `TopicPartition`.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self {
            topic: topic.into(),
            partition,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A record returned by a consumer.
///
/// ```
/// use kuorum_client::ConsumerRecord;
///
/// let record = ConsumerRecord::new("payments", 0, 17, "500000").with_key("budi");
/// assert_eq!(record.key.unwrap(), "budi");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic.
    pub topic: Arc<str>,
    /// Distinguishes the topic from a deleted one of the same name. Zero if the brokers do not
    /// report topic ids.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// The record's offset in the partition.
    pub offset: i64,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The epoch of the leader that appended the record.
    pub leader_epoch: LeaderEpoch,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record headers.
    pub headers: Vec<Header>,
}

impl ConsumerRecord {
    /// Creates a record without a key, for testing record handlers without a broker.
    pub fn new(
        topic: impl Into<Arc<str>>,
        partition: i32,
        offset: i64,
        value: impl Into<Bytes>,
    ) -> Self {
        Self {
            topic: topic.into(),
            topic_id: TopicId::ZERO,
            partition,
            offset,
            timestamp: 0,
            leader_epoch: LeaderEpoch::UNKNOWN,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        }
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(self, key: impl Into<Bytes>) -> Self {
        Self {
            key: Some(key.into()),
            ..self
        }
    }
}
