//! A group's committed offsets.
//!
//! Invariant: the commit that comes last in the log wins, whatever the order of the responses. For
//! a commit inside a transaction, the position of its offset record counts, not that of the
//! transaction's commit marker. Compaction keeps the last record of each key, so replaying a
//! compacted log then gives the same result.

use std::collections::BTreeMap;

use kuorum_protocol::{LeaderEpoch, Offset, ProducerId};

use crate::records::CommittedOffset;

/// One partition of an OffsetCommit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub metadata: String,
    /// The retention that the client requested (OffsetCommit v2 to v4), or `None` for the broker's
    /// default.
    pub retention_ms: Option<i64>,
}

/// A group's committed offset for one partition, and the offsets for it that are pending in open
/// transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionOffsets {
    committed: Option<CommittedOffset>,
    /// Each producer's latest offset in an open transaction, in log order.
    staged: Vec<(ProducerId, CommittedOffset)>,
}

impl PartitionOffsets {
    /// Iterates over the committed offset and the offsets that are pending in open transactions.
    pub fn all(&self) -> impl Iterator<Item = &CommittedOffset> {
        let staged = self.staged.iter().map(|(_, value)| value);
        self.committed.iter().chain(staged)
    }

    /// Whether an open transaction has a pending offset for this partition, so that the committed
    /// offset may still change.
    pub fn is_unstable(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Ends a producer's transaction. If it committed, the producer's pending offset becomes the
    /// committed one, and other producers' pending offsets from earlier in the log are dropped.
    fn end(&mut self, producer: ProducerId, committed: bool) {
        let found = self
            .staged
            .iter()
            .position(|(staged, _)| *staged == producer);
        let Some(index) = found else {
            return;
        };
        let (_, value) = self.staged.remove(index);
        if committed {
            self.staged.drain(..index);
            self.committed = Some(value);
        }
    }
}

/// The offsets of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    topics: BTreeMap<String, BTreeMap<i32, PartitionOffsets>>,
}

impl Offsets {
    /// Applies a non-transactional offset record, or a tombstone if `value` is `None`. It
    /// supersedes the partition's pending offsets from open transactions.
    pub fn replay(&mut self, topic: String, partition: i32, value: Option<CommittedOffset>) {
        if value.is_some() {
            *self.partition_mut(topic, partition) = PartitionOffsets {
                committed: value,
                staged: Vec::new(),
            };
        } else if let Some(partitions) = self.topics.get_mut(&topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.topics.remove(&topic);
            }
        }
    }

    /// Stores an offset that `producer` sent inside a transaction. It stays pending, and becomes
    /// the group's committed offset only if that transaction commits.
    pub(crate) fn stage(
        &mut self,
        producer: ProducerId,
        topic: String,
        partition: i32,
        value: CommittedOffset,
    ) {
        let staged = &mut self.partition_mut(topic, partition).staged;
        staged.retain(|(before, _)| *before != producer);
        staged.push((producer, value));
    }

    /// Ends `producer`'s transaction. The offsets that it sent in the transaction become the
    /// group's committed offsets if `committed` is true, and are discarded otherwise.
    pub(crate) fn end(&mut self, producer: ProducerId, committed: bool) {
        self.topics.retain(|_, partitions| {
            partitions.retain(|_, entry| {
                entry.end(producer, committed);
                entry.all().next().is_some()
            });
            !partitions.is_empty()
        });
    }

    fn partition_mut(&mut self, topic: String, partition: i32) -> &mut PartitionOffsets {
        let partitions = self.topics.entry(topic).or_default();
        partitions.entry(partition).or_default()
    }

    /// Returns a partition's committed and pending offsets, if any.
    pub fn partition(&self, topic: &str, partition: i32) -> Option<&PartitionOffsets> {
        self.topics.get(topic)?.get(&partition)
    }

    /// Returns the committed offset of a partition.
    pub fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.partition(topic, partition)?.committed.as_ref()
    }

    /// Whether there are no committed offsets, and none pending in an open transaction.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Iterates over the partitions that have a committed or pending offset.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &PartitionOffsets)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            let topic = topic.as_str();
            partitions
                .iter()
                .map(move |(partition, entry)| (topic, *partition, entry))
        })
    }

    /// Every committed offset, by topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        let partitions = self.partitions();
        partitions.filter_map(|(topic, partition, entry)| {
            Some((topic, partition, entry.committed.as_ref()?))
        })
    }
}
