//! Chooses the replicas and the leader of one recovered partition.
//!
//! Invariant: every broker that has a log stays or becomes a replica, so that no log is deleted.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::record::{
    LeaderRecoveryState, MetadataRecord, PartitionChange, PartitionRecord,
};
use kuorum_metadata::rpc::inventory::{LogReport, StrayReport};
use kuorum_protocol::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TopicId,
};

use super::{EPOCH_JUMP, list};

const STAYS_OFFLINE: &str = "no log was found: it stays offline until an unclean election";

/// The logs of one partition that were found on the brokers, at most one per broker.
#[derive(Debug, Default)]
pub(super) struct Copies<'a> {
    pub logs: BTreeMap<BrokerId, &'a LogReport>,
    /// The stray logs (unused logs kept on disk) to restore. They are used only if no broker has an
    /// active log of the partition.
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
    /// The replica that will lead after the recovery, as the only member of the ISR. With `None`,
    /// the partition stays offline until an unclean election.
    pub leader: Option<BrokerId>,
    /// The end of the leader's log, if it is known.
    pub end_offset: Option<Offset>,
    /// Notes for the operator about this partition.
    pub differences: Vec<String>,
}

/// Plans the recovery of one partition. `recorded` holds its replicas according to the old
/// metadata, if any. `fallback` holds the replicas to assign if it has neither recorded replicas
/// nor a log.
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
            differences.push(STAYS_OFFLINE.into());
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

/// Returns the partition's replicas after the recovery: the brokers that have its log, plus enough
/// of the replicas `recorded` in the old metadata to keep the replication factor. Among the
/// recorded replicas, it prefers brokers that did not report all their logs (`missing`), because
/// they may have the log too.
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

/// Picks the replica log that is likely to have the most complete data: the one whose last record
/// has the highest leader epoch and, among those, the highest end offset. Ties go to the first in
/// `logs`.
///
/// A log whose records were all deleted by retention has no leader epoch to compare. Such a log is
/// picked if it has the higher end offset. Retention deletes only committed records, so a log that
/// ends earlier must lack some committed records.
#[cfg_attr(feature = "mutations", without(RecoveryElectsFirstReplica => logs.first().copied()))]
fn most_complete<'a>(logs: &[(BrokerId, &'a LogReport)]) -> Option<(BrokerId, &'a LogReport)> {
    let logs = || logs.iter().copied();
    let newest = logs().min_by_key(|(_, log)| Reverse((log.last_epoch, log.end_offset)))?;
    let emptied = logs().filter(|(_, log)| log.last_epoch.is_none());
    let candidates = [newest].into_iter().chain(emptied);
    candidates.min_by_key(|(_, log)| Reverse(log.end_offset))
}

/// Returns warnings for the operator if there are signs that the log of the chosen leader lacks
/// records.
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
    /// Plans a partition that its first replica loads from the archive.
    pub(super) fn restored(index: PartitionIndex, replicas: Vec<BrokerId>, end: Offset) -> Self {
        Self {
            index,
            directories: vec![DirectoryId::ZERO; replicas.len()],
            unfilled: replicas.iter().skip(1).copied().collect(),
            leader: replicas.first().copied(),
            replicas,
            end_offset: Some(end),
            differences: Vec::new(),
        }
    }

    /// Keeps `broker`, which runs on a new disk, from leading this partition with an empty log.
    pub(super) fn exclude_new_disk(&mut self, broker: BrokerId) {
        let mut replicas = self.replicas.iter().zip(&self.directories);
        if replicas.any(|(id, directory)| *id == broker && directory.is_zero()) {
            self.unfilled.push(broker);
            if self.leader.take_if(|leader| *leader == broker).is_some() {
                self.differences = vec![STAYS_OFFLINE.into()];
            }
        }
    }

    /// Builds the record that creates or changes the partition.
    ///
    /// The election always counts as unclean, because a broker that the recovery does not know
    /// about may return with more records. Replicas therefore save a copy of any records that they
    /// truncate.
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
            // The waiver may have ended after the backup, and another rack may be lost by now.
            waived_rack: known.waived_rack.is_some().then_some(None),
            ..PartitionChange::of(topic_id, self.index, partition_epoch, "cluster recovered")
        })
    }
}
