//! Elections among replicas whose brokers have restarted.
//!
//! A disk that was restored from a snapshot looks intact, so a replica that keeps its place in the
//! ISR or the ELR across a restart is *unverified* until it has led or caught up with a leader.
//!
//! Invariant: an unverified replica leads only if its log is at least as complete as that of another
//! member, if there is no other member, or if none has returned within the wait. Nothing here is
//! persisted, because every heartbeat repeats its broker's unverified replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{MetadataRecord, PartitionChange};
use kuorum_protocol::{BrokerId, Monotonic, PartitionIndex};

use super::election::{self, Elected, ElectionConfig, Eligibility, Policy};
use super::heartbeats::Heartbeats;
use super::unverified::{Key, Report, members};

/// Elects unverified replicas where that is due, and takes them out of the ISRs of live leaders.
/// Ordinary elections must have been held first.
pub(super) fn step(
    image: &MetadataImage,
    soft: &Heartbeats,
    now: Monotonic,
) -> Vec<MetadataRecord> {
    let keys: BTreeSet<Key> = soft.restarted.partitions(image).collect();
    let changes = keys.into_iter().filter_map(|(topic_id, index)| {
        let candidates = Candidates::of(image, soft, image.topic_by_id(topic_id)?, index)?;
        match candidates.partition.leader {
            Some(leader) => candidates.remove_from_isr(leader),
            None if candidates.is_due(soft.replica_wait(), now) => candidates.elect(),
            None => None,
        }
    });
    changes.map(MetadataRecord::PartitionChange).collect()
}

/// One partition's unverified replicas whose brokers are ready to lead.
pub(super) struct Candidates<'a> {
    image: &'a MetadataImage,
    soft: &'a Heartbeats,
    key: Key,
    partition: &'a PartitionImage,
    config: ElectionConfig,
    reports: Vec<(BrokerId, Report)>,
}

impl<'a> Candidates<'a> {
    pub fn of(
        image: &'a MetadataImage,
        soft: &'a Heartbeats,
        topic: &'a TopicImage,
        index: PartitionIndex,
    ) -> Option<Self> {
        let (key, partition) = ((topic.id, index), &**topic.partition(index)?);
        let is_ready = |id: &BrokerId| {
            let of_broker = |id| soft.eligibility(image, id);
            soft.restarted.holds_back(key, partition, *id)
                && election::replica_eligibility(image, partition, *id, of_broker).is_electable()
        };
        let report = |id| Some((id, soft.restarted.report(key, id)?));
        let mut reports: Vec<_> = members(partition)
            .filter(is_ready)
            .filter_map(report)
            .collect();
        // Sort the most suitable replicas first, because the first replica is elected if several
        // have equal logs.
        reports.sort_by_key(|(id, _)| {
            let of_broker = |id| soft.eligibility(image, id);
            election::rank(image, soft, key, partition, *id, of_broker)
        });
        let config = ElectionConfig::of(image, topic, partition);
        Some(Self {
            image,
            soft,
            key,
            partition,
            config,
            reports,
        })
    }

    /// Returns the replicas that were reported in the current partition epoch. Any other may have
    /// caught up since.
    fn current(&self) -> impl Iterator<Item = BrokerId> {
        let epoch = self.partition.partition_epoch;
        let current = self
            .reports
            .iter()
            .filter(move |(_, it)| it.partition_epoch == epoch);
        current.map(|(id, _)| *id)
    }

    fn is_due(&self, wait: Duration, now: Monotonic) -> bool {
        self.config.policy != Policy::Clean
            || self.current().count() > 1
            || self
                .reports
                .iter()
                .any(|(_, it)| now.since(it.since) >= wait)
    }

    /// Elects the most complete log. The others leave the ISR, and are verified by rejoining it.
    pub fn elect(&self) -> Option<PartitionChange> {
        let reports = self.reports.iter();
        let (leader, _) = reports.reduce(|best, it| {
            if it.1.end.is_after(best.1.end) {
                it
            } else {
                best
            }
        })?;
        if self.reports.len() > 1 {
            return self.change(*leader, vec![*leader], "longest log after a restart");
        }
        let mut change = self.change(*leader, vec![*leader], "no other replica has returned")?;
        if self.config.policy == Policy::Clean {
            // This tells the absent replicas to salvage and report whatever they have to truncate.
            let mut absent = self.partition.last_known_elr.clone();
            absent.retain(|id| members(self.partition).all(|member| member != *id));
            absent.extend(members(self.partition).filter(|id| id != leader));
            change.last_known_elr = Some(absent);
        }
        Some(change)
    }

    /// A registration leaves a replica in the ISR if the leader's fate is unknown at the time.
    fn remove_from_isr(&self, leader: BrokerId) -> Option<PartitionChange> {
        let mut isr = self.partition.isr.clone();
        isr.retain(|member| self.current().all(|id| id != *member));
        let is_alive = self.soft.eligibility(self.image, leader) != Eligibility::Suspect;
        (is_alive && isr != self.partition.isr)
            .then(|| self.change(leader, isr, "broker restarted"))?
    }

    fn change(&self, leader: BrokerId, isr: Vec<BrokerId>, cause: &str) -> Option<PartitionChange> {
        let elected = Elected {
            leader: Some(leader),
            elr: election::elr_for_isr(self.partition, &isr, &self.config.min_isr),
            isr,
            unclean: false,
        };
        election::change(self.image, self.key, self.partition, &elected, cause)
    }
}
