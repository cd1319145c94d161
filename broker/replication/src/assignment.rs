//! The partition metadata and settings that replication needs.
//!
//! Invariant: all fields of an `Assignment` come from the same snapshot of the cluster metadata, so
//! they are consistent with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::MinRacks;
use kuorum_metadata::image::{MetadataImage, PartitionImage};
use kuorum_metadata::record::LeaderRecoveryState;
use kuorum_protocol::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};

/// One partition's state in the metadata image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// `None` if the partition has no leader.
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The replicas in assignment order.
    pub replicas: Vec<BrokerId>,
    /// The replicas that an ongoing reassignment will remove once the new replicas have caught up.
    /// They do not count towards the replication factor, which is the upper bound for the effective
    /// `min.insync.replicas`.
    pub removing: BTreeSet<BrokerId>,
    pub isr: BTreeSet<BrokerId>,
    /// The eligible leader replicas (ELR, KIP-966). They have left the ISR but still have all
    /// committed records, so the controller may elect one as leader.
    pub elr: BTreeSet<BrokerId>,
    /// The replicas that were away when a restarted replica was elected, and have not rejoined.
    pub uncompared: Vec<BrokerId>,
    /// Whether the leader was chosen in an unclean election, and has not yet told the controller
    /// that it has recovered and its log is ready for use (KIP-704).
    pub recovering: bool,
    /// The leader epoch of the last unclean election, if there ever was one.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    /// The registration of each replica's broker. Unregistered brokers are absent.
    pub registrations: BTreeMap<BrokerId, Registration>,
    /// The racks that the ISR must span.
    pub min_racks: MinRacks,
}

impl Assignment {
    /// Extracts the assignment of a partition of `topic` from the image that contains it.
    #[must_use]
    pub fn of(image: &MetadataImage, topic: &str, partition: &PartitionImage) -> Self {
        Self {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.iter().copied().collect(),
            isr: partition.isr.iter().copied().collect(),
            elr: partition.elr.iter().copied().collect(),
            uncompared: partition.last_known_elr.clone(),
            recovering: partition.leader_recovery_state == LeaderRecoveryState::Recovering,
            last_unclean_epoch: partition.last_unclean_epoch,
            registrations: partition
                .replicas
                .iter()
                .filter_map(|id| image.broker(*id))
                .map(|broker| {
                    // A replica whose log directory is offline cannot catch up, so it is marked as
                    // unable to join the ISR. Otherwise the high watermark would wait for it, as it
                    // does for any follower that is about to join.
                    let has_a_disk = partition
                        .directory(broker.id)
                        .is_none_or(|directory| broker.directories.contains(&directory));
                    let registration = Registration {
                        broker_epoch: broker.epoch,
                        may_join: broker.is_active() && has_a_disk,
                    };
                    (broker.id, registration)
                })
                .collect(),
            min_racks: MinRacks::of(image, topic, partition),
        }
    }

    /// Returns the target number of replicas, excluding those being removed.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        let stays = |replica: &&BrokerId| !self.removing.contains(replica);
        self.replicas.iter().filter(stays).count()
    }
}

/// A broker's registration state in the metadata image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The broker epoch of the broker's current registration. It changes when the broker restarts.
    pub broker_epoch: BrokerEpoch,
    /// Whether the replica may join the ISR: its broker is neither fenced nor in controlled
    /// shutdown (KIP-841), and its log directory is online.
    pub may_join: bool,
}

/// The point at which a record counts as stored on a replica (`acks.durability`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// A record counts once it is flushed to disk.
    #[default]
    Flushed,
    /// A record counts once it is in the page cache, where it survives a process crash but not a
    /// power loss.
    PageCache,
}

/// Replication settings. They may change at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationSettings {
    /// `min.insync.replicas`, as configured.
    pub min_insync_replicas: usize,
    pub durability: Durability,
    /// `replica.lag.time.max.ms`: how long a follower stays in sync after it was last caught up.
    pub replica_lag_time_max: Duration,
    /// How long to wait before resending an ISR change that the controller did not answer, or
    /// before proposing a new one after a rejection.
    pub isr_retry_backoff: Duration,
}

impl Default for ReplicationSettings {
    fn default() -> Self {
        Self {
            min_insync_replicas: 1,
            durability: Durability::Flushed,
            replica_lag_time_max: Duration::from_secs(30),
            isr_retry_backoff: Duration::from_millis(100),
        }
    }
}

impl ReplicationSettings {
    /// Returns `min.insync.replicas`, capped at the number of replicas.
    #[must_use]
    pub fn effective_min_isr(&self, replicas: usize) -> usize {
        self.min_insync_replicas.min(replicas)
    }
}
