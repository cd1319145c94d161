//! Restores a whole cluster from a restore point, onto empty brokers.
//!
//! Invariant: the new quorum knows neither the original's brokers nor its quorum. A rehearsal
//! therefore contacts no node of production, and a broker with the original's logs cannot join.

use std::collections::BTreeMap;

use kuorum_metadata::config_def::File;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::record::{ConfigResource, MetadataRecord, PartitionRecord, Recovery};
use kuorum_metadata::restore::RESTORED_POINT;
use kuorum_metadata::rpc::inventory::Inventory;
use kuorum_protocol::{BrokerId, ProducerId, Timestamp};

use super::{BrokerPlan, Choices, PRODUCER_ID_JUMP, Plan, TopicPlan, broker_blockers};
use crate::Random;
use crate::placement::Placer;
use crate::restore::{ArchivedTopic, SourcePoint, next_epoch};

/// Producer ids also jump by this many for each millisecond since the restore point, so that a
/// second restore of one point does not reuse the ids of the first.
const PRODUCER_IDS_PER_MS: i64 = 1_000;
const WARNINGS: [&str; 4] = [
    "replicas go to the brokers that are listed: check that all have started",
    "what was written after the restore point is missing, and its offsets are used again. Restart \
     the clients",
    "users, passwords, ACLs and settings are as they were then: revoked ones return, and newer \
     ones are gone. Correct them before you confirm",
    "defaults now come from the new nodes' files: compare them with the original's",
];

/// Returns the metadata with which [`super::begin`] founds the restored cluster. `file` is the new
/// controller's config file. The old replica lists stay until [`super::finish`] replaces them.
pub fn metadata(
    point: &SourcePoint,
    archived: &[ArchivedTopic],
    locations: &BTreeMap<String, String>,
    file: &File,
    now: Timestamp,
) -> MetadataImage {
    let source = &point.image;
    let mut records = source.to_records();
    records.retain(is_inherited);
    let defaults = defaults(source, file);
    let epoch = next_epoch(source.topics().map(|it| &**it));
    let archived = BTreeMap::from_iter(archived.iter().map(|it| (it.id, it)));
    for topic in source.topics() {
        for (index, partition) in &topic.partitions {
            records.push(MetadataRecord::Partition(PartitionRecord {
                leader_epoch: epoch,
                ..PartitionRecord::of(topic.id, *index, partition.target_replicas())
            }));
        }
        let excluded = ArchivedTopic {
            id: topic.id,
            ..ArchivedTopic::default()
        };
        let archived = archived.get(&topic.id).copied().unwrap_or(&excluded);
        let mut restore = archived.describe(point, now);
        if restore.ranges.is_empty() && topic.name != TRANSACTION_STATE {
            let note = "was excluded from the archive, so it starts empty, and its groups at 0";
            restore.notes.push(note.to_owned());
            let letters =
                source.effective_topic_value(&topic.name, "errors.deadletterqueue.group.enable");
            if letters.as_deref() == Some("true") {
                let note = "has lost its dead letters, and share groups do not deliver their \
                            records again unless their offsets are reset";
                restore.notes.push(note.to_owned());
            }
        }
        for (name, value) in archived.settings(point, &topic.name, &defaults, &mut restore) {
            records.push(config(
                ConfigResource::Topic(topic.name.clone()),
                &name,
                &value,
            ));
        }
        archived.write_records(point, &topic.name, restore, &mut records);
    }
    for (prefix, url) in locations {
        let (prefix, url) = (prefix.clone(), Some(url.clone()));
        records.push(MetadataRecord::ArchiveLocation { prefix, url });
    }
    records.push(MetadataRecord::quorum_setting(
        RESTORED_POINT,
        point.id.clone(),
    ));
    MetadataImage::from_records(source.offset(), &records)
}

/// Whether the restored cluster takes over a record unchanged. The archive's state in the image may
/// be newer than the point's ends, and the settings of topics include those of the old quorum.
fn is_inherited(record: &MetadataRecord) -> bool {
    !matches!(
        record,
        MetadataRecord::RegisterBroker(_)
            | MetadataRecord::BrokerFormerRack { .. }
            | MetadataRecord::ArchiveLocation { .. }
            | MetadataRecord::RemoteLog { .. }
            | MetadataRecord::PendingRestore { .. }
            | MetadataRecord::RestoredLog { .. }
            | MetadataRecord::Config {
                resource: ConfigResource::Topic(_),
                ..
            }
    )
}

/// Returns an image with only the defaults that apply once `file` has replaced the old files.
fn defaults(source: &MetadataImage, file: &File) -> MetadataImage {
    let mut records = Vec::new();
    for (name, value) in file {
        records.push(config(ConfigResource::ControllerFile, name, value));
    }
    let dynamic = source.configs_of(&ConfigResource::ClusterDefault);
    for (name, value) in dynamic.into_iter().flatten() {
        records.push(config(ConfigResource::ClusterDefault, name, value));
    }
    MetadataImage::from_records(0, &records)
}

fn config(resource: ConfigResource, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config {
        resource,
        name: name.to_owned(),
        value: Some(value.to_owned()),
    }
}

/// Places every topic on the brokers that have answered.
pub(super) fn plan(
    image: &MetadataImage,
    recovery: Recovery,
    inventories: &BTreeMap<BrokerId, &Inventory>,
    choices: &Choices,
) -> Plan {
    let brokers = Vec::from_iter(image.brokers().map(|broker| {
        let inventory = inventories.get(&broker.id);
        BrokerPlan {
            id: broker.id,
            logs: inventory.map_or(0, |it| it.logs.len()),
            strays: inventory.map_or(0, |it| it.strays.len()),
            missing: match inventory {
                Some(it) => it.some_offline.then_some("has an offline log directory"),
                None => Some("has not reported its logs"),
            },
        }
    }));
    let mut blockers = broker_blockers(&brokers, choices);
    for BrokerPlan { id, logs, .. } in brokers.iter().filter(|it| it.logs > 0) {
        blockers.push(format!(
            "broker {id} has {logs} log(s), which may be newer than the restore point: move the \
             contents of its log.dirs elsewhere, format them and restart it. To use those logs, \
             recover without --from-archive"
        ));
    }
    let mut usable = Vec::from_iter(inventories.keys().copied());
    usable.retain(|id| !choices.without_brokers.contains(id));
    // A fixed seed, because the plan that is confirmed must equal the one that was shown.
    let mut placer = Placer::empty(image, &usable, &mut Random::new(0));
    let mut topics = Vec::new();
    for topic in image.topics() {
        let (plan, refusal) = TopicPlan::restored(image, topic, &mut placer, usable.len());
        let refusal = refusal.filter(|_| !usable.is_empty());
        blockers.extend(refusal.map(|it| format!("{}: {}", topic.name, it.message)));
        topics.push(plan);
    }
    if usable.is_empty() {
        blockers.push("no broker has answered: format and start the brokers".to_owned());
    }
    if !choices.allow_missing && image.topic_restores().any(|it| !it.missing.is_empty()) {
        blockers.push(
            "objects were missing from the archive: start again from another point, or go on with \
             --allow-missing. What needs them cannot be read until they are put back"
                .to_owned(),
        );
    }
    let mut warnings = WARNINGS.map(str::to_owned).to_vec();
    warnings.extend(super::mirror_warning(image));
    let age = (recovery.as_of).map_or(0, |at| recovery.started_at.0.saturating_sub(at.0).max(0));
    let next = image.producer_ids().map_or(0, |ids| ids.next.0);
    let epochs = image.partitions().map(|(_, _, it)| it.leader_epoch);
    Plan {
        recovery,
        brokers,
        topics,
        restore: BTreeMap::new(),
        leader_epoch: epochs.max().unwrap_or_default(),
        next_producer_id: ProducerId(next + PRODUCER_ID_JUMP + age * PRODUCER_IDS_PER_MS),
        predecessors: (inventories.values().flat_map(|it| &it.quorum_ids).copied()).collect(),
        warnings,
        blockers,
    }
}
