//! Chooses the replicas and the leader of one recovered partition.
//!
//! Invariant: every broker that has a log stays or becomes a replica, so that no log is deleted.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kuorum_protocol::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TopicId,
};

use super::{EPOCH_JUMP, list};
use crate::image::MetadataImage;
use crate::record::{LeaderRecoveryState, MetadataRecord, PartitionChange, PartitionRecord};
use crate::rpc::inventory::{LogReport, StrayReport};

/// The copies of one partition, at most one per broker.
#[derive(Debug, Default)]
pub(super) struct Copies<'a> {
    pub logs: BTreeMap<BrokerId, &'a LogReport>,
    /// The strays to restore, which are used only if no log of the partition was in use.
    pub strays: BTreeMap<BrokerId, &'a StrayReport>,
}

/// A partition after the recovery.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionPlan {
    pub index: PartitionIndex,
    pub replicas: Vec<BrokerId>,
    directories: Vec<DirectoryId>,
    /// The replicas that are known to have no log.
    unfilled: Vec<BrokerId>,
    /// The only replica in sync, which will lead. With `None`, the partition stays offline until an
    /// unclean election.
    pub leader: Option<BrokerId>,
    /// The end of the leader's log, if it is known.
    pub end_offset: Option<Offset>,
    /// What the operator should know about it.
    pub differences: Vec<String>,
}

/// Plans a partition. `recorded` are its replicas in the old metadata, if it is there. `fallback`
/// are the replicas that it gets if it has neither those nor a log.
pub(super) fn plan(
    index: PartitionIndex,
    recorded: &[BrokerId],
    copies: &Copies<'_>,
    missing: &[BrokerId],
    fallback: &[BrokerId],
) -> PartitionPlan {
    let holders = copies.logs.keys().chain(copies.strays.keys());
    let holders: Vec<BrokerId> = holders.copied().collect();
    let mut replicas = replicas(recorded, &holders, missing);
    if replicas.is_empty() {
        replicas = fallback.to_vec();
    }
    let mut differences = Vec::new();
    if !recorded.is_empty() && replicas != recorded {
        differences.push(format!(
            "its replicas become {}, instead of {}",
            list(&replicas),
            list(recorded)
        ));
    }
    let logs = replicas.iter();
    let logs = logs.filter_map(|id| Some((*id, *copies.logs.get(id)?)));
    let logs: Vec<(BrokerId, &LogReport)> = logs.collect();
    let best = most_complete(&logs).filter(|_| copies.strays.is_empty());
    let leader = match (best, &replicas[..]) {
        (Some((leader, log)), _) => {
            differences.extend(doubts(leader, log, &logs));
            Some(leader)
        }
        (None, _) if !copies.strays.is_empty() => {
            let brokers = list(copies.strays.keys());
            differences.push(format!("is restored from a stray log on broker {brokers}"));
            None
        }
        (None, [only]) if missing.contains(only) => {
            differences.push(format!("no log was found: it waits for broker {only}"));
            Some(*only)
        }
        (None, _) => {
            differences.push("no log was found: it stays offline until an unclean election".into());
            None
        }
    };
    let directory = |id| copies.logs.get(id).map(|log| log.directory);
    let directories = replicas.iter().map(|id| directory(id).unwrap_or_default());
    let has_no_log = |id: &BrokerId| !holders.contains(id) && !missing.contains(id);
    PartitionPlan {
        index,
        directories: directories.collect(),
        unfilled: replicas.iter().copied().filter(has_no_log).collect(),
        replicas,
        leader,
        end_offset: best.map(|(_, log)| log.end_offset),
        differences,
    }
}

/// Returns the brokers that have a log, and as many others of the recorded replicas as it takes to
/// keep the replication factor. Missing brokers come first among those, as they may have a log.
fn replicas(recorded: &[BrokerId], holders: &[BrokerId], missing: &[BrokerId]) -> Vec<BrokerId> {
    let mut others = recorded.to_vec();
    others.retain(|id| !holders.contains(id));
    others.sort_by_key(|id| !missing.contains(id));
    others.truncate(recorded.len().saturating_sub(holders.len()));
    let mut replicas = recorded.to_vec();
    replicas.retain(|id| holders.contains(id) || others.contains(id));
    replicas.extend(holders.iter().filter(|id| !recorded.contains(id)));
    replicas
}

/// Picks the log with the highest last epoch, and among those the longest. Ties go to the first.
///
/// A log that retention has emptied has no epoch. If it ends later than that choice, it wins,
/// because a log starts only at offsets that were committed.
#[cfg_attr(feature = "mutations", without(RecoveryElectsFirstReplica => logs.first().copied()))]
fn most_complete<'a>(logs: &[(BrokerId, &'a LogReport)]) -> Option<(BrokerId, &'a LogReport)> {
    let logs = || logs.iter().copied();
    let newest = logs().min_by_key(|(_, log)| Reverse((log.last_epoch, log.end_offset)))?;
    let emptied = logs().filter(|(_, log)| log.last_epoch.is_none());
    let candidates = [newest].into_iter().chain(emptied);
    candidates.min_by_key(|(_, log)| Reverse(log.end_offset))
}

/// Describes the signs that the leader lacks records.
fn doubts(leader: BrokerId, best: &LogReport, logs: &[(BrokerId, &LogReport)]) -> Vec<String> {
    let mut doubts = Vec::new();
    let ties = |log: &LogReport| !log.damaged && log.end_offset == best.end_offset;
    if best.damaged && !logs.iter().any(|(_, log)| ties(log)) {
        doubts.push(format!(
            "its best log, on broker {leader}, is damaged and may have lost records"
        ));
    }
    for (broker, log) in logs {
        if log.end_offset > best.end_offset {
            doubts.push(format!(
                "broker {broker} has records up to offset {} from an older leader, and broker \
                 {leader} leads with {}: what differs is salvaged",
                log.end_offset, best.end_offset
            ));
        }
    }
    doubts
}

impl PartitionPlan {
    /// Builds the record that creates or changes the partition.
    ///
    /// The election always counts as unclean, since a broker that nobody remembers may return with
    /// more records. Replicas therefore salvage whatever they truncate.
    pub(super) fn record(
        &self,
        image: &MetadataImage,
        topic_id: TopicId,
        epoch: LeaderEpoch,
    ) -> MetadataRecord {
        let isr = Vec::from_iter(self.leader);
        let Some(known) = image.partition(topic_id, self.index) else {
            return MetadataRecord::Partition(PartitionRecord {
                directories: self.directories.clone(),
                isr,
                leader: None,
                leader_epoch: epoch,
                unfilled: self.unfilled.clone(),
                last_unclean_epoch: Some(epoch),
                ..PartitionRecord::of(topic_id, self.index, self.replicas.clone())
            });
        };
        let partition_epoch = PartitionEpoch(known.partition_epoch.0.saturating_add(EPOCH_JUMP));
        MetadataRecord::PartitionChange(PartitionChange {
            leader_epoch: Some(epoch),
            isr: Some(isr),
            replicas: Some(self.replicas.clone()),
            directories: Some(self.directories.clone()),
            leader_recovery_state: Some(LeaderRecoveryState::Recovered),
            last_known_elr: Some(Vec::new()),
            unfilled: Some(self.unfilled.clone()),
            last_unclean_epoch: Some(epoch),
            ..PartitionChange::of(topic_id, self.index, partition_epoch, "cluster recovered")
        })
    }
}
