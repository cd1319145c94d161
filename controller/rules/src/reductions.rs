//! Holds up a reassignment that leaves one replica, until its broker has read that replica.
//!
//! Damage that nobody has read yet could not be repaired once the other replicas are gone. A
//! replica that the reassignment adds was checked while it was copied, and two can repair each other.

use std::collections::BTreeSet;

use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::election::Eligibility;
use super::heartbeats::Heartbeats;

/// One replica of a partition.
pub type Replica = (TopicId, PartitionIndex, BrokerId);

/// Returns the replicas that must be read before their reassignments can complete.
pub fn to_check(image: &MetadataImage, soft: &Heartbeats) -> BTreeSet<Replica> {
    let partitions = image.partitions();
    let replicas = partitions.filter_map(|(topic, index, partition)| {
        Some((topic.id, index, last_replica(image, soft, partition)?))
    });
    replicas.collect()
}

/// Whether the partition's reassignment waits for a check.
#[cfg_attr(feature = "mutations", without(LastReplicaUnchecked => false))]
pub(crate) fn awaits_check(
    image: &MetadataImage,
    soft: &Heartbeats,
    (topic_id, index): (TopicId, PartitionIndex),
    partition: &PartitionImage,
) -> bool {
    let both = soft
        .checked
        .as_ref()
        .zip(last_replica(image, soft, partition));
    both.is_some_and(|(checked, last)| !checked.contains(&(topic_id, index, last)))
}

/// Whether a repair could copy from this replica.
pub(crate) fn is_source(
    image: &MetadataImage,
    soft: &Heartbeats,
    partition: &PartitionImage,
    replica: BrokerId,
) -> bool {
    !partition.unfilled.contains(&replica) && soft.eligibility(image, replica) != Eligibility::Out
}

fn last_replica(
    image: &MetadataImage,
    soft: &Heartbeats,
    partition: &PartitionImage,
) -> Option<BrokerId> {
    let mut dropped = partition.removing_replicas.iter();
    if !dropped.any(|replica| is_source(image, soft, partition, *replica)) {
        return None;
    }
    match partition.target_replicas()[..] {
        [last] if !partition.adding_replicas.contains(&last) => Some(last),
        _ => None,
    }
}

impl Heartbeats {
    /// Sets the replicas that were read without damage. Until the first call, none is waited for.
    pub fn set_checked(&mut self, replicas: BTreeSet<Replica>) {
        self.checked = Some(replicas);
    }
}
