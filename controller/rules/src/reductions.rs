//! Delays a reassignment that leaves only one replica, until that replica's broker has read the
//! whole log to check it for damage.
//!
//! Once the other replicas are gone, damage could no longer be repaired. A newly added replica
//! needs no check, because its records were checked while they were copied. A reassignment that
//! leaves two or more replicas needs no check either, because they can repair each other.

use std::collections::BTreeSet;

use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::election::Eligibility;
use super::heartbeats::Heartbeats;

/// One replica of a partition.
pub type Replica = (TopicId, PartitionIndex, BrokerId);

/// Returns the replicas that must be checked for damage before their reassignments can complete.
pub fn to_check(image: &MetadataImage, soft: &Heartbeats) -> BTreeSet<Replica> {
    let partitions = image.partitions();
    let replicas = partitions.filter_map(|(topic, index, partition)| {
        Some((topic.id, index, last_replica(image, soft, partition)?))
    });
    replicas.collect()
}

/// Whether the partition's reassignment waits until its one remaining replica has been checked for
/// damage.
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

/// Whether a damaged replica of the partition could be repaired by copying records from `replica`.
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
    /// Sets the replicas that were read in full and had no damage. Until `set_checked` is first
    /// called, no reassignment waits for such a check.
    pub fn set_checked(&mut self, replicas: BTreeSet<Replica>) {
        self.checked = Some(replicas);
    }
}
