//! Decides what to do about a hung disk, by comparing it with the disks of the other replicas.
//!
//! Invariant: a replica on a hung disk loses its leadership or ISR membership only if another ISR
//! member's disk is known to sync in time. The speed of an idle disk is unknown, so while any disk
//! is slow, the controller asks the brokers to sync their idle disks as a test.

use std::collections::BTreeMap;

use kuorum_metadata::MinIsr;
use kuorum_metadata::image::{MetadataImage, PartitionImage};
use kuorum_metadata::rpc::condition::{DiskOrders, HangVerdict, SyncStatus};
use kuorum_protocol::{BrokerId, DirectoryId};

type Statuses = BTreeMap<DirectoryId, SyncStatus>;

/// The sync status of each broker's disks, and the controller's verdict on each hung disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Hangs {
    statuses: BTreeMap<BrokerId, Statuses>,
    verdicts: BTreeMap<(BrokerId, DirectoryId), HangVerdict>,
}

impl Hangs {
    /// Records the disk `statuses` from a heartbeat of `sender`, and forgets the brokers for which
    /// `is_current` is false. Returns whether the result of [`Self::yields`] may have changed.
    pub(super) fn heard(
        &mut self,
        image: &MetadataImage,
        sender: BrokerId,
        statuses: &Statuses,
        is_current: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let before = self.statuses.insert(sender, statuses.clone());
        self.statuses.retain(|broker, _| is_current(*broker));
        let earlier = self.verdicts.clone();
        (self.verdicts).retain(|(broker, _), _| *broker != sender && is_current(*broker));
        for (directory, status) in statuses {
            if *status == SyncStatus::Hung
                && let Some(verdict) = self.judge(image, sender, *directory)
            {
                self.verdicts.insert((sender, *directory), verdict);
            }
        }
        self.verdicts != earlier || (!earlier.is_empty() && before.as_ref() != Some(statuses))
    }

    /// Decides what to do about a hung directory. Returns `None` if the decision must wait, because
    /// it is not yet known whether the other disks sync in time.
    #[cfg_attr(feature = "mutations", without(
        HungDiskAlwaysYields => Some(HangVerdict::Dispensable)
    ))]
    fn judge(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        directory: DirectoryId,
    ) -> Option<HangVerdict> {
        // If any broker runs an older release, take the hung directory offline. A leader of an
        // older release keeps waiting for a follower with a hung disk until the follower's
        // directory goes offline.
        let is_older =
            |(id, statuses): (&BrokerId, &Statuses)| statuses.is_empty() && image.is_active(*id);
        if self.statuses.iter().any(is_older) {
            return Some(HangVerdict::Dispensable);
        }
        let others = || {
            let all = self.statuses.values().flatten();
            all.filter_map(|(other, status)| (*other != directory).then_some(*status))
        };
        if others().any(|status| status == SyncStatus::InTime) {
            return Some(match self.is_needed(image, broker, directory) {
                true => HangVerdict::Needed,
                false => HangVerdict::Dispensable,
            });
        }
        let all_have_reported =
            (image.brokers()).all(|other| other.fenced || self.statuses.contains_key(&other.id));
        let is_shared = all_have_reported && others().all(|status| status >= SyncStatus::Late);
        is_shared.then_some(HangVerdict::Shared)
    }

    /// Whether taking `directory` offline would leave some partition with too few ISR members whose
    /// disks sync in time.
    fn is_needed(&self, image: &MetadataImage, broker: BrokerId, directory: DirectoryId) -> bool {
        image.partitions().any(|(topic, _, partition)| {
            partition.isr.contains(&broker)
                && partition.directory(broker) == Some(directory)
                && !MinIsr::of(image, &topic.name, partition)
                    .is_met_by(&self.members_in_time(image, partition))
        })
    }

    fn members_in_time(&self, image: &MetadataImage, partition: &PartitionImage) -> Vec<BrokerId> {
        let is_in_time = |member: &&BrokerId| {
            let directory = partition.directory(**member);
            let status =
                directory.and_then(|directory| self.statuses.get(*member)?.get(&directory));
            image.is_active(**member) && status == Some(&SyncStatus::InTime)
        };
        partition.isr.iter().filter(is_in_time).copied().collect()
    }

    /// Whether `replica` should give up its leadership because its disk is hung. This applies if
    /// the hung directory stays online, and another ISR member has a disk that syncs in time.
    pub(super) fn yields(
        &self,
        image: &MetadataImage,
        partition: &PartitionImage,
        replica: BrokerId,
    ) -> bool {
        let directory = partition.directory(replica);
        let verdict = directory.and_then(|directory| self.verdicts.get(&(replica, directory)));
        verdict == Some(&HangVerdict::Needed) && !self.members_in_time(image, partition).is_empty()
    }

    /// Returns the brokers with a hung disk whose replicas may have to [give up their
    /// leadership](Self::yields).
    pub(super) fn yielding(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let verdicts = self.verdicts.iter();
        verdicts.filter_map(|((broker, _), verdict)| {
            (*verdict == HangVerdict::Needed).then_some(*broker)
        })
    }

    /// Whether `broker` reports `directory` as hung, whatever the verdict.
    pub(super) fn is_hung(&self, broker: BrokerId, directory: DirectoryId) -> bool {
        let statuses = self.statuses.get(&broker);
        statuses.and_then(|statuses| statuses.get(&directory)) == Some(&SyncStatus::Hung)
    }

    /// Whether `directory` is hung, but the controller has decided to keep it online.
    pub(super) fn is_endured(&self, broker: BrokerId, directory: DirectoryId) -> bool {
        let verdict = self.verdicts.get(&(broker, directory));
        verdict.is_some_and(|verdict| *verdict != HangVerdict::Dispensable)
    }

    pub(super) fn orders(&self) -> DiskOrders {
        let mut statuses = self.statuses.values().flat_map(Statuses::values);
        let verdicts = self.verdicts.iter();
        DiskOrders {
            probe: statuses.any(|status| *status >= SyncStatus::Late),
            hung: verdicts
                .map(|((_, directory), verdict)| (*directory, *verdict))
                .collect(),
        }
    }
}
