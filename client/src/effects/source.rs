//! The origin of an event, and whether the store or the consumer group tracks its offset.

use std::sync::Arc;

use crate::consumer::{ConsumerRecord, TopicPartition};

/// Where an event was read, and whether the store or the consumer group tracks its offset.
///
/// ```
/// # use kuorum_client::*;
/// let record = ConsumerRecord::new("payments", 0, 7, "50000");
/// assert!(matches!(Source::in_order(&record), Source::InOrder { offset: 7, .. }));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// The store saves the record's offset in the same transaction as the application's changes,
    /// and [`positions`](super::DedupStore::positions) returns where to start after a restart.
    /// Records of a partition must be processed sequentially.
    InOrder {
        /// The partition.
        partition: TopicPartition,
        /// The record's offset.
        offset: i64,
    },
    /// The consumer group's committed offsets track progress. Records of a partition may be
    /// processed concurrently.
    Group,
}

impl Source {
    /// Returns the `InOrder` source of a record.
    pub fn in_order(record: &ConsumerRecord) -> Self {
        Self::InOrder {
            partition: TopicPartition::new(Arc::clone(&record.topic), record.partition),
            offset: record.offset,
        }
    }
}
