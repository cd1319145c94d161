//! Tracks the replicas whose logs may be older copies, for the controllers' elections.
//!
//! Invariant: a replica that is in the ISR or the ELR when the process starts is reported until it
//! leads, loses that place, or is admitted to the ISR by a leader.

use std::collections::BTreeMap;

use kuorum_metadata::rpc::unverified::{LogEnd, UnverifiedLogs};
use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, Offset, PartitionEpoch};
use kuorum_storage::{Dir, Log};

use super::{Key, ReplicaSet, Shell};

/// `None` until the replicas have been given their first metadata.
#[derive(Debug, Default)]
pub(super) struct Unverified(Option<BTreeMap<Key, Replica>>);

#[derive(Debug)]
struct Replica {
    was_in_isr: bool,
    partition_epoch: PartitionEpoch,
    end: LogEnd,
}

impl Replica {
    fn new(me: BrokerId, partition: &PartitionImage, end: LogEnd) -> Self {
        Self {
            was_in_isr: partition.isr.contains(&me),
            partition_epoch: partition.partition_epoch,
            end,
        }
    }

    fn stays_unverified(&self, me: BrokerId, partition: &PartitionImage) -> bool {
        let stayed_in_isr = self.was_in_isr && partition.isr.contains(&me);
        partition.leader != Some(me) && (stayed_in_isr || partition.elr.contains(&me))
    }
}

impl Unverified {
    /// Takes the replicas from the first image, and drops those that `image` shows to be verified.
    pub fn update(&mut self, me: BrokerId, image: &MetadataImage) {
        let replicas = self.0.get_or_insert_with(|| {
            let replicated = image
                .partitions()
                .filter(|(_, _, it)| it.replicas.len() > 1);
            let replica = |partition| Replica::new(me, partition, LogEnd::default());
            replicated
                .map(|(topic, index, it)| ((topic.id, index), replica(it)))
                .collect()
        });
        replicas.retain(|key, replica| {
            let partition = image.partition(key.0, key.1);
            partition.is_some_and(|partition| replica.stays_unverified(me, partition))
        });
    }

    /// Notes where a replica's log ends, now that it has acted on `partition`.
    pub fn assigned(&mut self, me: BrokerId, key: Key, partition: &PartitionImage, end: LogEnd) {
        if let Some(replica) = self.0.as_mut().and_then(|replicas| replicas.get_mut(&key)) {
            *replica = Replica::new(me, partition, end);
        }
    }
}

impl<S: Shell> ReplicaSet<S> {
    /// Returns what heartbeats must report. While it is `None`, the broker must stay fenced.
    pub fn unverified(&self) -> Option<UnverifiedLogs> {
        let mut logs = UnverifiedLogs::new();
        for ((topic_id, index), replica) in self.unverified.lock().0.as_ref()? {
            let log = (*index, replica.partition_epoch, replica.end);
            logs.entry(*topic_id).or_default().push(log);
        }
        Some(logs)
    }
}

pub(super) fn end_of<D: Dir>(log: &Log<D>) -> LogEnd {
    if log.failure().is_some() {
        return LogEnd::default();
    }
    let end = log.end_offset();
    LogEnd(log.leader_epochs().epoch_at(Offset(end.0 - 1)), end)
}
