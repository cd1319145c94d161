//! Where an event was read, and who remembers how far that is.

use std::sync::Arc;

use crate::consumer::{ConsumerRecord, TopicPartition};

/// Where an event was read, and who remembers how far its partition is done.
///
/// ```
/// # use kuorum_client::*;
/// let record = ConsumerRecord::new("payments", 0, 7, "50000");
/// assert!(matches!(Source::in_order(&record), Source::InOrder { offset: 7, .. }));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// The store does, in the transaction of the effect, and
    /// [`positions`](super::DedupStore::positions) says where to begin after a restart. For records
    /// of a partition that are worked on one after the other.
    InOrder {
        /// The partition.
        partition: TopicPartition,
        /// The record's place in it.
        offset: i64,
    },
    /// The consumer group does, by its committed offsets. Records of a partition may be worked on
    /// at the same time.
    Group,
}

impl Source {
    /// Where a record is, for partitions that are worked off in order.
    pub fn in_order(record: &ConsumerRecord) -> Self {
        Self::InOrder {
            partition: TopicPartition::new(Arc::clone(&record.topic), record.partition),
            offset: record.offset,
        }
    }
}
