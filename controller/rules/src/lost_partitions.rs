//! Restores partitions from a restore point after all their replicas have lost their logs.
//!
//! Invariant: only an operator starts this restore, and a partition is never changed if one of its
//! replicas may still have records.

use std::collections::BTreeSet;

use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::log_state::LogState;
use kuorum_metadata::record::{LeaderRecoveryState, MetadataRecord, PartitionChange};
use kuorum_metadata::restore::TopicRestore;
use kuorum_protocol::{BrokerId, Offset, PartitionIndex, Timestamp, TopicId};

use super::{Decision, absent_directory};
use crate::election::manual_unclean_candidate;
use crate::restore::{ArchivedTopic, SourcePoint};

/// The plan of a [`restore`] of lost partitions: what is restored, and the warnings for the
/// operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// For each affected topic, the details of its restore and the indexes of its lost partitions.
    pub topics: Vec<(TopicRestore, BTreeSet<PartitionIndex>)>,
    pub warnings: Vec<String>,
}

/// Whether all of the partition's replicas have lost their logs, and the partition can be restored
/// from a restore point.
pub fn is_restorable(
    image: &MetadataImage,
    topic: &TopicImage,
    partition: &PartitionImage,
) -> bool {
    new_leader(image, partition).is_some()
        && image.archive_url().is_some()
        && image.mirror_topic(topic.id).is_none()
        && (topic.name == TRANSACTION_STATE || image.topic_archive(&topic.name).enabled)
}

/// Returns the replica that would load a partition from the archive, if every replica has lost its
/// log.
fn new_leader(image: &MetadataImage, partition: &PartitionImage) -> Option<BrokerId> {
    manual_unclean_candidate(image, partition).filter(|_| is_lost(partition))
}

fn is_lost(partition: &PartitionImage) -> bool {
    let is_empty = |replica: &BrokerId| partition.log_state(*replica) == LogState::Empty;
    partition.leader.is_none() && partition.replicas.iter().all(is_empty)
}

/// Returns the topics that have a restorable partition.
pub fn topics(image: &MetadataImage) -> BTreeSet<TopicId> {
    let partitions = image.partitions();
    let lost = partitions.filter(|(topic, _, partition)| is_restorable(image, topic, partition));
    lost.map(|(topic, _, _)| topic.id).collect()
}

/// Restores each lost partition that has a copy in `archived`: elects a leader for the partition,
/// and makes that leader load the archived records.
pub fn restore(
    image: &MetadataImage,
    point: &SourcePoint,
    archived: &[ArchivedTopic],
    now: Timestamp,
) -> Decision<Plan> {
    let (mut records, mut plan) = (Vec::new(), Plan::default());
    let mut survivors = BTreeSet::new();
    for topic in image.topics() {
        let saved = archived.iter().find(|saved| saved.id == topic.id);
        let mut restored = BTreeSet::new();
        for (&index, partition) in &topic.partitions {
            let name = format!("{}-{index}", topic.name);
            if !is_lost(partition) {
                survivors.insert(&topic.name);
            } else if new_leader(image, partition).is_none() {
                plan.warnings.push(format!(
                    "{name} is lost too, but none of its brokers can load it yet. Wait for them, \
                     so that all partitions come from one point"
                ));
            } else if !is_restorable(image, topic, partition) {
                // The partition cannot be restored from the archive, so skip it. The health report
                // suggests an unclean election for it.
            } else if topic.name == TRANSACTION_STATE {
                records.extend(election(image, topic.id, index, partition));
            } else if let Some(saved) = saved.and_then(|saved| saved.partitions.get(index as usize))
            {
                let tiered = !point.image.topic_archive(&topic.name).compacted;
                records.extend(election(image, topic.id, index, partition));
                records.extend(saved.records(topic.id, index, tiered));
                restored.insert(index);
                let (end, log) = (saved.pending.end, image.remote_log(topic.id, index));
                plan.warnings
                    .extend(log.filter(|log| log.end > end).map(|log| {
                        format!(
                            "{name} loses offsets {end} to {}, which were archived after the point",
                            log.end
                        )
                    }));
            } else {
                plan.warnings.push(format!(
                    "{name} is not in the restore point, and needs an unclean election"
                ));
            }
        }
        if let Some(saved) = saved.filter(|_| !restored.is_empty()) {
            let mut origin = saved.describe(point, now);
            origin.refills = image.supports_refills();
            for (key, limit) in saved.limits_exceeded(image, &topic.name, &origin) {
                origin.notes.push(format!(
                    "{key}={limit} deletes restored records at once. To keep them, raise it first"
                ));
            }
            for (index, range) in (0..).zip(&mut origin.ranges) {
                if !restored.contains(&index) {
                    *range = Offset::ZERO..Offset::ZERO;
                }
            }
            records.push(MetadataRecord::TopicRestore(origin.clone()));
            plan.topics.push((origin, restored));
        }
    }
    if !survivors.is_empty() && !records.is_empty() {
        let others = survivors.len();
        plan.warnings.push(format!(
            "{others} topic(s) have partitions that survived and are not rewound. A transaction \
             since the point that wrote to both kinds is split, and groups' offsets may not fit \
             the records"
        ));
    }
    Decision {
        records,
        response: plan,
    }
}

fn election(
    image: &MetadataImage,
    topic_id: TopicId,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> Option<MetadataRecord> {
    let (leader, epoch) = (new_leader(image, partition)?, partition.leader_epoch.next());
    let mut unfilled = partition.replicas.clone();
    unfilled.retain(|replica| *replica != leader);
    let (partition_epoch, cause) = (
        partition.partition_epoch.next(),
        "restored from the archive",
    );
    Some(MetadataRecord::PartitionChange(PartitionChange {
        leader: Some(Some(leader)),
        leader_epoch: Some(epoch),
        isr: Some(vec![leader]),
        leader_recovery_state: Some(LeaderRecoveryState::Recovered),
        last_known_elr: Some(Vec::new()),
        directories: absent_directory::after_election(partition),
        unfilled: Some(unfilled),
        last_unclean_epoch: Some(epoch),
        ..PartitionChange::of(topic_id, index, partition_epoch, cause)
    }))
}
