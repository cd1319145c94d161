//! Recovers a cluster whose controller quorum is lost, from old metadata that may be outdated or
//! absent.
//!
//! [`begin`] builds the first metadata image of a new quorum. While that image has a [`Recovery`],
//! all brokers stay fenced and do not modify their partition logs. [`plan`] compares the image with
//! those logs, and [`finish`] writes the resulting changes to the metadata and lets the brokers
//! serve.
//!
//! Invariant: the old metadata alone is never a reason to remove a replica or to elect a leader. A
//! topic that the recovery leaves out of the metadata is not marked as deleted, so brokers keep its
//! logs. Epochs, producer ids and offsets are not reused.

mod partitions;
pub mod point;
mod remote_logs;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use kuorum_metadata::Refusal;
use kuorum_metadata::command::Command;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::log_state::LogState;
use kuorum_metadata::record::{
    MetadataRecord, QUORUM_PREDECESSORS, RECOVERY_EPOCH, Recovery, RecoverySource, UserCredential,
};
use kuorum_metadata::rpc::inventory::{Inventory, StrayReport};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{
    BrokerEpoch, BrokerId, ControllerEpoch, LeaderEpoch, ProducerId, QuorumId, TopicId,
};

pub use partitions::PartitionPlan;
pub use topics::{Action, TopicPlan};

use super::Decision;
use super::features::{self, ControllerFeatures};
use super::restore::EPOCH_JUMP;

const PRODUCER_ID_JUMP: i64 = 1 << 32;
const OFFSET_JUMP: i64 = 1 << 30;
/// If a log has a leader epoch above this value, the epoch is treated as corrupt. A batch's
/// checksum does not cover the leader epoch, so it cannot detect such corruption.
const MAX_EPOCH: i64 = 1 << 30;
const NEW_DISK: &str = "has a new or empty disk";

/// Builds the first metadata image of the new quorum `quorum_id` from the old metadata in `source`,
/// which is empty if only the brokers' logs are left. The SCRAM credentials in `users` are added to
/// those in `source`.
pub fn begin(
    source: &MetadataImage,
    recovery: Recovery,
    quorum_id: QuorumId,
    controller_id: u64,
    users: &[UserCredential],
) -> MetadataImage {
    let mut records = source.to_records();
    if recovery.source == RecoverySource::Controller {
        // Drop the topic deletions from the restored metadata, so that brokers do not delete those
        // topics' logs. The last entries of a surviving controller's log may never have been
        // committed, so a deletion may never have taken effect. If brokers still have such a topic,
        // the recovery adds it back.
        records.retain(|record| {
            !matches!(
                record,
                MetadataRecord::RemoveTopic { .. } | MetadataRecord::TopicClosure { .. }
            )
        });
    }
    records.iter_mut().for_each(revoke_roles);
    // Use this release's feature levels, not those in the restored metadata. The levels may have
    // been raised after that metadata was saved, and a recovery requires this release on every node
    // anyway.
    records.extend(features::initial_levels(&ControllerFeatures::new()));
    records.extend(features::keep_balancer_off(source, &records));
    records.extend(users.iter().cloned().map(MetadataRecord::ScramCredential));
    let predecessors = source.quorum_predecessors().into_iter();
    records.extend([
        MetadataRecord::ControllerEpoch {
            epoch: ControllerEpoch(source.controller_epoch().0.saturating_add(EPOCH_JUMP)),
            controller_id,
        },
        MetadataRecord::quorum_id(quorum_id),
        predecessors_record(&predecessors.chain(source.quorum_id()).collect()),
        MetadataRecord::Recovery {
            pending: Some(recovery),
        },
    ]);
    MetadataImage::from_records(source.offset().saturating_add(OFFSET_JUMP), &records)
}

/// Edits a record of the restored metadata so that brokers cannot serve before the recovery has
/// finished. For example, it removes a partition's leader and ISR.
fn revoke_roles(record: &mut MetadataRecord) {
    match record {
        MetadataRecord::RegisterBroker(broker) => {
            broker.fenced = true;
            broker.in_controlled_shutdown = false;
        }
        MetadataRecord::Partition(partition) => {
            partition.leader = None;
            partition.isr.clear();
            partition.elr.clear();
            // If the partition was being reassigned, keep only its target replicas. The recovery
            // plan later adds back every replica that still has a log.
            let removing = std::mem::take(&mut partition.removing_replicas);
            partition
                .directories
                .resize(partition.replicas.len(), Default::default());
            let replicas = partition.replicas.iter().zip(&partition.directories);
            let targets = replicas.filter(|(id, _)| !removing.contains(id));
            (partition.replicas, partition.directories) = targets.unzip();
            partition.adding_replicas.clear();
            partition.original_replicas.clear();
        }
        MetadataRecord::SalvageReplay { stopped, .. } => *stopped = true,
        MetadataRecord::MirrorLink(link) => link.paused = link.ended.is_none(),
        _ => {}
    }
}

fn predecessors_record(ids: &BTreeSet<QuorumId>) -> MetadataRecord {
    MetadataRecord::quorum_setting(QUORUM_PREDECESSORS, list(ids))
}

/// Returns an error while a cluster recovery is pending.
pub fn check_not_pending(image: &MetadataImage) -> Result<(), Refusal> {
    match image.recovery() {
        None => Ok(()),
        Some(_) => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "the cluster is being recovered: finish that with `kuorum cluster recover` first",
        )),
    }
}

/// Rejects admin commands while the cluster is being recovered from a lost controller quorum.
/// Changes to configs, ACLs, credentials and quotas are still allowed, so that the operator can
/// correct them before the brokers serve again.
pub fn check_command(image: &MetadataImage, command: &Command) -> Result<(), Refusal> {
    match command {
        Command::AlterConfigs(_)
        | Command::ReplaceConfigs(_)
        | Command::CreateAcls(_)
        | Command::DeleteAcls(_)
        | Command::AlterScramCredentials(_)
        | Command::AlterQuotas(_) => Ok(()),
        _ => check_not_pending(image),
    }
}

/// What the brokers have reported.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub inventories: BTreeMap<BrokerId, Inventory>,
    /// Brokers that have not been restarted since the old controller quorum was lost. They may be
    /// absent from the restored metadata.
    pub not_restarted: Vec<BrokerId>,
}

/// The choices that a cluster recovery leaves to the operator: which of several topics with the
/// same name to keep, and which brokers to proceed without.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// If several topics had the same name, the id of the topic to keep for each such name.
    pub topic_ids: Vec<TopicId>,
    /// The brokers that the recovery should proceed without, even though their logs could not be
    /// listed.
    pub without_brokers: Vec<BrokerId>,
    /// Whether to restore from the archive although objects were missing from it.
    pub allow_missing: bool,
    /// Whether a cluster that is restored from the archive leaves its older records in the archive.
    pub is_rehearsal: bool,
}

/// What finishing the recovery would do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    pub recovery: Recovery,
    pub brokers: Vec<BrokerPlan>,
    pub topics: Vec<TopicPlan>,
    /// The stray logs (unused logs kept on disk) that each broker must put back into use before
    /// leaders can be chosen.
    pub restore: BTreeMap<BrokerId, Vec<StrayReport>>,
    /// The new leader epoch of every partition.
    pub leader_epoch: LeaderEpoch,
    pub next_producer_id: ProducerId,
    pub predecessors: BTreeSet<QuorumId>,
    pub warnings: Vec<String>,
    /// The problems that must be resolved before the plan can be carried out. Each message says how
    /// to fix the problem.
    pub blockers: Vec<String>,
}

/// The state of one broker in a recovery plan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BrokerPlan {
    pub id: BrokerId,
    pub logs: usize,
    pub strays: usize,
    /// Why some or all of the broker's logs could not be listed, or `None` if all were listed.
    pub missing: Option<&'static str>,
}

impl Plan {
    /// Returns a fingerprint of the plan. The operator passes it back as confirmation, which
    /// ensures that the plan carried out is the one that was shown.
    pub fn id(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    }

    /// Returns an error if the plan has any blockers.
    pub fn check(&self) -> Result<(), Refusal> {
        match self.blockers.is_empty() {
            true => Ok(()),
            false => Err(refusal(self.blockers.join("; "))),
        }
    }
}

/// Plans a cluster recovery by comparing the restored metadata with the logs that the brokers
/// report.
pub fn plan(image: &MetadataImage, survey: &Survey, choices: &Choices) -> Result<Plan, Refusal> {
    let recovery = image.recovery().ok_or_else(|| {
        refusal(
            "the cluster is not being recovered; a recovery begins with `kuorum-controller \
             recover` (docs/recovery.md)",
        )
    })?;
    // Ignore the log inventory of a broker that has restarted since reporting it, because its logs
    // may have changed.
    let is_current = |id: BrokerId, inventory: &Inventory| {
        let broker = image.broker(id);
        broker.is_some_and(|broker| broker.incarnation_id == inventory.incarnation_id)
    };
    let inventories = survey.inventories.iter().map(|(id, it)| (*id, it));
    let inventories: BTreeMap<BrokerId, &Inventory> =
        inventories.filter(|(id, it)| is_current(*id, it)).collect();
    if recovery.source == RecoverySource::Archive {
        return Ok(point::plan(image, recovery, &inventories, choices));
    }

    let mut predecessors = image.quorum_predecessors();
    let mut warnings = warnings(recovery, &predecessors, &inventories);
    predecessors.extend(inventories.values().flat_map(|it| &it.quorum_ids));
    warnings.extend(mirror_warning(image));
    let brokers = brokers(image, survey, &inventories);
    let missing = brokers.iter().filter(|broker| broker.missing.is_some());
    let missing: Vec<BrokerId> = missing.map(|broker| broker.id).collect();
    let mut blockers = broker_blockers(&brokers, choices);
    if !missing.is_empty() {
        warnings.push(format!(
            "records that only broker {} has will be missing, and the cluster will write others at \
             their offsets. If it returns, it keeps them as salvaged items or stray logs",
            list(&missing)
        ));
    }
    if inventories.is_empty() {
        blockers.push("no broker has reported its logs: start or restart the brokers".to_owned());
    }

    let logs = || inventories.values().flat_map(|it| &it.logs);
    let in_image = image.partitions().map(|(_, _, it)| it.leader_epoch);
    let epoch = logs()
        .filter_map(|log| log.last_epoch)
        .chain(in_image)
        .max();
    let epoch = jump(
        epoch.map(|it| it.0.into()),
        EPOCH_JUMP.into(),
        &predecessors,
    );
    if epoch > MAX_EPOCH {
        let highest = logs().max_by_key(|log| log.last_epoch);
        let name = highest.map(|log| format!("{}-{}", log.topic, log.partition));
        blockers.push(format!(
            "a log of {} ends in an impossible leader epoch: find it with `kuorum dump-log`, move \
             it out of log.dirs and restart its broker",
            name.unwrap_or_default()
        ));
    }
    let producers = logs().filter_map(|log| log.highest_producer_id);
    let producers = producers.chain(image.producer_ids().map(|ids| ids.next));
    // Ignore implausibly high producer ids, since a client can write any id to a log. The
    // controller never allocated them, and continuing above them would leave no ids to allocate.
    let producer = producers.map(|id| id.0).filter(|id| *id < i64::MAX / 2);
    let next_producer_id = jump(producer.max(), PRODUCER_ID_JUMP, &predecessors);

    let mut planned = topics::plan(image, recovery, &inventories, &missing, &choices.topic_ids);
    for broker in brokers.iter().filter(|it| it.missing == Some(NEW_DISK)) {
        let partitions = planned.topics.iter_mut().flat_map(|it| &mut it.partitions);
        partitions.for_each(|partition| partition.exclude_new_disk(broker.id));
    }
    blockers.extend(planned.blockers);
    Ok(Plan {
        recovery,
        brokers,
        topics: planned.topics,
        restore: planned.restore,
        leader_epoch: LeaderEpoch(epoch.min(MAX_EPOCH) as i32),
        next_producer_id: ProducerId(next_producer_id),
        predecessors,
        warnings,
        blockers,
    })
}

/// Returns the epoch or id at which a recovered cluster continues: at least `step` above `highest`,
/// the highest value known to have been used. The result is also at least `step` times the number
/// of earlier, lost quorums (`predecessors`), so that recovering twice from one backup does not
/// reuse a value.
#[cfg_attr(feature = "mutations", without(RecoveryReusesNumbers => highest.unwrap_or(0)))]
fn jump(highest: Option<i64>, step: i64, predecessors: &BTreeSet<QuorumId>) -> i64 {
    (highest.unwrap_or(0) + step).max(step * predecessors.len() as i64)
}

fn brokers(
    image: &MetadataImage,
    survey: &Survey,
    inventories: &BTreeMap<BrokerId, &Inventory>,
) -> Vec<BrokerPlan> {
    let mut ids: BTreeSet<BrokerId> = image.brokers().map(|broker| broker.id).collect();
    ids.extend(&survey.not_restarted);
    let broker = |id| {
        let inventory = inventories.get(&id);
        let missing = match inventory {
            Some(inventory) if inventory.some_offline => Some("has an offline log directory"),
            Some(inventory) => has_new_disk(image, id, inventory).then_some(NEW_DISK),
            None if survey.not_restarted.contains(&id) => Some("has not been restarted"),
            None => Some("has not reported its logs"),
        };
        BrokerPlan {
            id,
            logs: inventory.map_or(0, |it| it.logs.len()),
            strays: inventory.map_or(0, |it| it.strays.len()),
            missing,
        }
    };
    ids.into_iter().map(broker).collect()
}

/// Whether a broker's directories have never been used, or it lacks a log together with the
/// directory that held it. That such a broker has no log does not show that a topic was deleted.
fn has_new_disk(image: &MetadataImage, id: BrokerId, inventory: &Inventory) -> bool {
    let logs = inventory
        .logs
        .iter()
        .map(|log| (log.topic_id, log.partition));
    let logs: BTreeSet<_> = logs.collect();
    let is_unused =
        inventory.quorum_ids.is_empty() && logs.is_empty() && inventory.strays.is_empty();
    is_unused
        || image.partitions().any(|(topic, index, partition)| {
            let is_awaited = partition.replicas == [id] && partition.awaited_directory().is_some();
            (is_awaited || image.log_state(partition, id) == LogState::Unreadable)
                && !logs.contains(&(topic.id, index))
        })
}

fn broker_blockers(brokers: &[BrokerPlan], choices: &Choices) -> Vec<String> {
    let mut blockers = Vec::new();
    for BrokerPlan { id, missing, .. } in brokers {
        if let Some(why) = missing.filter(|_| !choices.without_brokers.contains(id)) {
            let remedy = match why {
                NEW_DISK => "restart it on its original disk",
                _ => "start or restart it, with this controller's release",
            };
            blockers.push(format!(
                "broker {id} {why}: {remedy}, or go on with --without-broker {id}"
            ));
        }
    }
    for id in &choices.without_brokers {
        if !brokers.iter().any(|broker| broker.id == *id) {
            blockers.push(format!("--without-broker {id} names no known broker"));
        }
    }
    blockers
}

fn mirror_warning(image: &MetadataImage) -> Option<String> {
    let warning = "mirrors are paused and their topics stopped, because they may have been promoted and \
         written to since: fail those topics over, or resume the mirror and then them. A \
         backup lacks the sources' client properties: set them with `kuorum mirrors update`";
    image
        .mirrors()
        .any(|link| link.paused)
        .then(|| warning.to_owned())
}

fn warnings(
    recovery: Recovery,
    predecessors: &BTreeSet<QuorumId>,
    inventories: &BTreeMap<BrokerId, &Inventory>,
) -> Vec<String> {
    let texts: &[&str] = match recovery.source {
        RecoverySource::Brokers => &[
            "nothing records which brokers there were: check that the list is complete",
            "users, ACLs, quotas and settings are lost: create them again",
        ],
        RecoverySource::Backup | RecoverySource::Controller | RecoverySource::Archive => &[
            "brokers that were added since are listed only if they run: check that the list is \
             complete",
            "users, passwords and ACLs are as they were then: revoked ones return, and newer ones \
             are gone. Correct them before you confirm",
            "settings are as they were then: check each cleanup.policy and retention before you \
             confirm",
        ],
    };
    let mut warnings: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
    let unrelated = inventories.iter().filter(|(_, inventory)| {
        let ids = &inventory.quorum_ids;
        !ids.is_empty() && !ids.iter().any(|id| predecessors.contains(id))
    });
    let unrelated: Vec<BrokerId> = unrelated.map(|(id, _)| *id).collect();
    if !predecessors.is_empty() && !unrelated.is_empty() {
        warnings.push(format!(
            "the logs of broker {} were written under another quorum than this metadata: check \
             that you recovered from the right source",
            list(&unrelated)
        ));
    }
    warnings
}

/// Returns the metadata records that carry out the recovery plan and end the cluster recovery. Each
/// broker is then unfenced at its next heartbeat. The plan leaves one replica in each partition's
/// ISR, and that replica is elected leader.
pub fn finish(
    image: &MetadataImage,
    survey: &Survey,
    choices: &Choices,
) -> Result<Decision<Plan>, Refusal> {
    let plan = plan(image, survey, choices)?;
    plan.check()?;
    if !plan.restore.is_empty() {
        return Err(refusal(format!(
            "broker {} has not restored its stray logs; its log says why. Run `kuorum cluster \
             recover` again",
            list(plan.restore.keys())
        )));
    }
    // Write the records for dropped topics first, because a topic that is added from the brokers'
    // logs may take the name of a dropped one.
    let (dropped, others): (Vec<_>, Vec<_>) =
        (plan.topics.iter()).partition(|topic| topic.action == Action::Drop);
    let mut records = Vec::new();
    for topic in dropped.into_iter().chain(others) {
        topic.write_records(image, plan.leader_epoch, &mut records);
    }
    if plan.recovery.source == RecoverySource::Archive && !choices.is_rehearsal {
        records.extend(crate::restore::begin_refills(image));
    }
    records.extend([
        MetadataRecord::ProducerIds {
            broker_id: BrokerId::NONE,
            broker_epoch: BrokerEpoch::UNKNOWN,
            next_producer_id: plan.next_producer_id,
        },
        predecessors_record(&plan.predecessors),
        MetadataRecord::quorum_setting(RECOVERY_EPOCH, plan.leader_epoch.to_string()),
        MetadataRecord::Recovery { pending: None },
    ]);
    Ok(Decision {
        records,
        response: plan,
    })
}

fn refusal(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

/// Formats items as `1,2,3`.
fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(",")
}
