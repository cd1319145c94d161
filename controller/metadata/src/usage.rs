//! Replica sizes and disk space, as the brokers last reported them. These figures are not in the
//! metadata log, so they may be older than the metadata image that they are used with.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use crate::image::MetadataImage;
pub use crate::rpc::internal::{DiskUsage, UsageReport};

/// The reports of all brokers that answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The disk space of each broker that answered, or `None` if its file system does not report
    /// it.
    pub brokers: BTreeMap<BrokerId, Option<DiskUsage>>,
    /// The brokers that have an offline log directory.
    pub degraded: BTreeSet<BrokerId>,
    pub replicas: BTreeMap<(TopicId, PartitionIndex), Vec<ReplicaUsage>>,
}

/// The size of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaUsage {
    pub broker: BrokerId,
    pub bytes: u64,
    /// Whether the replica was in sync when it was measured. If not, it was still catching up, so
    /// its final size will be larger.
    pub in_sync: bool,
}

impl Usage {
    /// Adds one broker's report of its replica sizes and disk space. `image` must be from before
    /// the report was requested. A later image could show a replica as in sync although it was
    /// still catching up when it was measured, and its partial size would be taken for the
    /// partition's full size.
    pub fn add(&mut self, image: &MetadataImage, broker: BrokerId, report: UsageReport) {
        self.brokers.insert(broker, report.disk);
        self.degraded.extend(report.some_offline.then_some(broker));
        for (topic_id, partitions) in report.replicas {
            for (index, bytes) in partitions {
                let Some(partition) = image.partition(topic_id, index) else {
                    continue;
                };
                let replicas = self.replicas.entry((topic_id, index)).or_default();
                replicas.push(ReplicaUsage {
                    broker,
                    bytes,
                    in_sync: partition.isr.contains(&broker),
                });
            }
        }
    }

    /// Returns the sizes of a partition's replicas.
    pub fn of(&self, topic_id: TopicId, index: PartitionIndex) -> PartitionUsage<'_> {
        PartitionUsage(
            self.replicas
                .get(&(topic_id, index))
                .map_or(&[], Vec::as_slice),
        )
    }
}

/// The sizes of those replicas of a partition that were reported.
#[derive(Clone, Copy, Debug)]
pub struct PartitionUsage<'a>(pub &'a [ReplicaUsage]);

impl PartitionUsage<'_> {
    /// The size that a new replica will reach: that of the largest replica that was in sync.
    pub fn size(self) -> Option<u64> {
        let in_sync = self.0.iter().filter(|replica| replica.in_sync);
        in_sync.map(|replica| replica.bytes).max()
    }

    /// The total number of bytes that `brokers` still had to copy for their replicas of this
    /// partition to catch up, as of their last size reports. `None` if the partition's full size is
    /// unknown.
    pub fn missing(self, brokers: &[BrokerId]) -> Option<u64> {
        let size = self.size()?;
        let missing = |broker: &BrokerId| match self.0.iter().find(|it| it.broker == *broker) {
            Some(replica) if replica.in_sync => 0,
            Some(replica) => size.saturating_sub(replica.bytes),
            None => size,
        };
        Some(brokers.iter().map(missing).fold(0, u64::saturating_add))
    }
}
