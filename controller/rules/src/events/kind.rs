//! Event kinds and their details.
//!
//! Invariant: the meaning of a published kind name never changes.

use std::collections::BTreeMap;

use kuorum_metadata::acl::AclBinding;
use kuorum_metadata::mirror::SwitchKind;
use kuorum_metadata::quota::{QuotaEntity, QuotaKey, QuotaValue};
use kuorum_metadata::record::{ConfigResource, DeletionReason};
use kuorum_protocol::{
    BrokerEpoch, BrokerId, ControllerEpoch, DirectoryId, IncarnationId, LeaderEpoch, Offset,
    PartitionEpoch, ProducerEpoch, ProducerId, Timestamp,
};
use kuorum_security::ScramMechanism;
use serde::{Deserialize, Serialize};

/// The kind of an event, with its details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", content = "details", rename_all = "snake_case")]
pub enum EventKind {
    /// Another controller became active.
    ControllerChanged {
        controller_id: u64,
        controller_epoch: ControllerEpoch,
        previous_controller_id: Option<u64>,
    },
    /// A feature's level was finalized.
    FeatureFinalized {
        name: String,
        level: i16,
        previous_level: i16,
    },
    /// A broker registered.
    BrokerRegistered {
        broker_epoch: BrokerEpoch,
        incarnation_id: IncarnationId,
        /// The broker epoch of this broker's previous registration, if it was registered before.
        previous_broker_epoch: Option<BrokerEpoch>,
        version: String,
    },
    /// A broker was unregistered.
    BrokerUnregistered { broker_epoch: BrokerEpoch },
    /// A broker was fenced. It loses all leaderships and leaves the ISRs of live leaders.
    BrokerFenced { broker_epoch: BrokerEpoch },
    /// A broker may lead again.
    BrokerUnfenced { broker_epoch: BrokerEpoch },
    /// A broker hands over its leaderships before it stops.
    ControlledShutdownStarted { broker_epoch: BrokerEpoch },
    /// An operator started draining leadership from a broker.
    DrainStarted,
    /// Draining ended, so the broker may lead again.
    DrainEnded,
    /// An operator asked for all replicas to be moved off the broker.
    DecommissionStarted,
    /// The broker's decommission was cancelled, so it keeps its remaining replicas and can get new
    /// ones.
    DecommissionCancelled,
    /// A broker registered with another `broker.rack` than before.
    BrokerRackChanged {
        rack: Option<String>,
        previous_rack: Option<String>,
        /// Whether the broker counts for no rack in `min.insync.racks` until an operator confirms
        /// the change.
        unconfirmed: bool,
    },
    /// An operator confirmed that a broker has moved from `former_rack` to `rack`.
    BrokerRackConfirmed { rack: String, former_rack: String },
    /// Log directories of a broker have failed.
    LogDirectoriesOffline {
        broker_epoch: BrokerEpoch,
        offline: Vec<DirectoryId>,
        online: Vec<DirectoryId>,
    },
    /// A topic was created.
    TopicCreated {
        partitions: usize,
        replication_factor: usize,
        configs: BTreeMap<String, String>,
    },
    /// A topic was deleted.
    TopicDeleted { partitions: usize },
    /// A topic got more partitions.
    PartitionsAdded {
        partitions: usize,
        previous_partitions: usize,
    },
    /// A configuration value was set, or removed.
    ConfigChanged {
        resource: ConfigResource,
        name: String,
        value: Option<String>,
        previous_value: Option<String>,
    },
    /// A partition got another leader, or lost the one it had.
    LeaderChanged {
        leader: Option<BrokerId>,
        previous_leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        previous_leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        /// Whether the new leader may lack acknowledged records.
        unclean: bool,
    },
    /// A replica that may lack acknowledged records was elected, because no replica with all
    /// committed records was available. This event comes right after the election's
    /// `leader_changed` event.
    UncleanElection {
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
        /// The ISR before the election. Records that only these replicas have are lost, unless a
        /// replica returns and saves them for replay (salvage) before it truncates its log.
        lost_isr: Vec<BrokerId>,
        lost_elr: Vec<BrokerId>,
    },
    /// An uncleanly elected leader finished recovering its log.
    LeaderRecovered { leader_epoch: LeaderEpoch },
    /// Replicas left the ISR.
    IsrShrunk(IsrChange),
    /// Replicas joined the ISR.
    IsrExpanded(IsrChange),
    /// Some replicas left the ISR and others joined it.
    IsrChanged(IsrChange),
    /// The set of eligible leader replicas (ELR) changed (KIP-966).
    ElrChanged {
        elr: Vec<BrokerId>,
        previous_elr: Vec<BrokerId>,
    },
    /// The partition commits records without `rack`, because an operator has given the rack up.
    RackWaived { rack: String },
    /// The partition no longer waives `rack`, so `min.insync.racks` applies in full again.
    RackWaiverEnded { rack: String },
    /// Replicas begin to move.
    ReassignmentStarted {
        replicas: Vec<BrokerId>,
        adding: Vec<BrokerId>,
        removing: Vec<BrokerId>,
    },
    /// Replicas have moved.
    ReassignmentCompleted {
        replicas: Vec<BrokerId>,
        previous_replicas: Vec<BrokerId>,
    },
    /// A reassignment was cancelled.
    ReassignmentCancelled {
        replicas: Vec<BrokerId>,
        previous_replicas: Vec<BrokerId>,
    },
    /// A follower truncated its log. See [`kuorum_metadata::record::BrokerEventKind::ReplicaTruncated`].
    ReplicaTruncated {
        from: Offset,
        to: Offset,
        records: i64,
        epoch: Option<LeaderEpoch>,
        leader_epoch: LeaderEpoch,
        unclean: bool,
        /// The time of the truncation, by the broker's clock.
        happened_at_ms: Timestamp,
    },
    /// A follower was too far behind, so it discarded its whole log and resumed replicating at the
    /// leader's log start offset. See [`kuorum_metadata::record::BrokerEventKind::ReplicaRestarted`].
    ReplicaRestarted {
        from: Offset,
        to: Offset,
        leader_epoch: LeaderEpoch,
        /// When the follower discarded its log and started again at a new offset, by the broker's
        /// clock.
        happened_at_ms: Timestamp,
    },
    /// A replica saved a copy of the records that it had to truncate after an unclean election, so
    /// that they can be replayed. See [`kuorum_metadata::record::BrokerEventKind::SalvageSetAside`].
    SalvageSetAside {
        item: String,
        first_offset: Offset,
        end_offset: Offset,
        bytes: u64,
        complete: bool,
        /// The time at which the records were salvaged, by the broker's clock.
        happened_at_ms: Timestamp,
    },
    /// A replica failed to save a copy of the records that it had to truncate after an unclean
    /// election. See [`kuorum_metadata::record::BrokerEventKind::SalvageFailed`].
    SalvageFailed {
        /// The time of the failure, by the broker's clock.
        happened_at_ms: Timestamp,
    },
    /// A broker deleted its saved copy of records that were truncated after an unclean election.
    /// See [`kuorum_metadata::record::BrokerEventKind::SalvageDeleted`].
    SalvageDeleted {
        item: String,
        records: Option<u64>,
        /// The time of the deletion, by the broker's clock.
        happened_at_ms: Timestamp,
    },
    /// Retention deleted records of a partition. See [`kuorum_metadata::record::DeletedRecords`].
    RecordsDeleted {
        first_offset: Offset,
        end_offset: Offset,
        bytes: u64,
        reason: DeletionReason,
        /// The largest timestamp among the deleted records, if any had one.
        newest_timestamp_ms: Option<Timestamp>,
        /// The time of the deletion, by the broker's clock.
        happened_at_ms: Timestamp,
    },
    /// A consumer group rebalanced and began a new generation. See
    /// [`kuorum_metadata::record::GroupRebalance`].
    GroupRebalanced {
        group: String,
        generation: i32,
        members: usize,
        /// The time of the rebalance, by the clock of the broker that coordinates the group.
        happened_at_ms: Timestamp,
    },
    /// Records were deleted before a share group had finished them.
    ShareRecordsExpired {
        group: String,
        records: u64,
        /// When the partition's leader noticed it, by its clock.
        happened_at_ms: Timestamp,
    },
    /// The coordinator aborted a transaction because its producer did not end it within the
    /// transaction timeout. See [`kuorum_metadata::record::FencedProducer`].
    TransactionTimedOut {
        transactional_id: String,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        timeout_ms: i32,
        /// The time of the abort, by the transaction coordinator's clock.
        happened_at_ms: Timestamp,
    },
    /// A transactional producer was fenced because another producer took over its transactional id.
    /// See [`kuorum_metadata::record::FencedProducer`].
    ProducerFenced {
        transactional_id: String,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        /// The time at which the producer was fenced, by the transaction coordinator's clock.
        happened_at_ms: Timestamp,
    },
    /// Records that were saved from truncation after an unclean election are being replayed into a
    /// topic. `item` is the id of the saved data.
    SalvageReplayStarted { item: String },
    /// A replay of records that were saved from truncation after an unclean election has finished.
    /// Each was written to the topic exactly once.
    SalvageReplayed { item: String, records: u64 },
    /// An ACL was created.
    AclCreated(AclBinding),
    /// An ACL was deleted.
    AclDeleted(AclBinding),
    /// A user's SCRAM credential was created or replaced.
    ScramCredentialSet {
        user: String,
        mechanism: ScramMechanism,
        iterations: u32,
    },
    /// A user's SCRAM credential was deleted.
    ScramCredentialDeleted {
        user: String,
        mechanism: ScramMechanism,
    },
    /// A quota was set or removed.
    QuotaChanged {
        entity: QuotaEntity,
        key: QuotaKey,
        value: Option<QuotaValue>,
        previous_value: Option<QuotaValue>,
    },
    /// A mirror was created.
    MirrorCreated {
        mirror: String,
        source_cluster_id: String,
    },
    /// A mirror was changed. `changes` names the settings, or is `paused`, `resumed` or `ended`.
    MirrorChanged {
        mirror: String,
        changes: Vec<String>,
    },
    /// A mirror was deleted.
    MirrorDeleted { mirror: String },
    /// A mirrored topic was promoted or failed over.
    MirrorTopicSwitched { mirror: String, kind: SwitchKind },
    /// A mirrored partition stopped copying.
    MirrorPartitionStopped { mirror: String, reason: String },
    /// A partition was opened for writing after a promotion or failover.
    MirrorPartitionOpened {
        mirror: String,
        /// The offset after the last one that came from the source.
        end_offset: Offset,
        aborted_transactions: usize,
    },
    /// A note that an operator added to the event history. See [`kuorum_metadata::record::Annotation`].
    Annotation {
        text: String,
        controller: Option<u64>,
        happened_at_ms: Timestamp,
    },
    /// Events were dropped, because one metadata log entry produced more events than the 65,535 ids
    /// available per entry. `missing` is the number dropped.
    Gap { missing: usize },
}

/// The ISR before and after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    pub isr: Vec<BrokerId>,
    pub previous_isr: Vec<BrokerId>,
    pub elr: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
}

impl EventKind {
    /// The names of all event kinds, as they appear in the JSON field `type`.
    pub const NAMES: &[&str] = &[
        "controller_changed",
        "feature_finalized",
        "broker_registered",
        "broker_unregistered",
        "broker_fenced",
        "broker_unfenced",
        "controlled_shutdown_started",
        "drain_started",
        "drain_ended",
        "decommission_started",
        "decommission_cancelled",
        "broker_rack_changed",
        "broker_rack_confirmed",
        "log_directories_offline",
        "topic_created",
        "topic_deleted",
        "partitions_added",
        "config_changed",
        "leader_changed",
        "unclean_election",
        "leader_recovered",
        "isr_shrunk",
        "isr_expanded",
        "isr_changed",
        "elr_changed",
        "rack_waived",
        "rack_waiver_ended",
        "reassignment_started",
        "reassignment_completed",
        "reassignment_cancelled",
        "replica_truncated",
        "replica_restarted",
        "salvage_set_aside",
        "salvage_failed",
        "salvage_deleted",
        "records_deleted",
        "group_rebalanced",
        "share_records_expired",
        "transaction_timed_out",
        "producer_fenced",
        "salvage_replay_started",
        "salvage_replayed",
        "acl_created",
        "acl_deleted",
        "scram_credential_set",
        "scram_credential_deleted",
        "quota_changed",
        "mirror_created",
        "mirror_changed",
        "mirror_deleted",
        "mirror_topic_switched",
        "mirror_partition_stopped",
        "mirror_partition_opened",
        "annotation",
        "gap",
    ];

    /// Returns the kind's name, as it appears in the JSON field `type`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::ControllerChanged { .. } => "controller_changed",
            Self::FeatureFinalized { .. } => "feature_finalized",
            Self::BrokerRegistered { .. } => "broker_registered",
            Self::BrokerUnregistered { .. } => "broker_unregistered",
            Self::BrokerFenced { .. } => "broker_fenced",
            Self::BrokerUnfenced { .. } => "broker_unfenced",
            Self::ControlledShutdownStarted { .. } => "controlled_shutdown_started",
            Self::DrainStarted => "drain_started",
            Self::DrainEnded => "drain_ended",
            Self::DecommissionStarted => "decommission_started",
            Self::DecommissionCancelled => "decommission_cancelled",
            Self::BrokerRackChanged { .. } => "broker_rack_changed",
            Self::BrokerRackConfirmed { .. } => "broker_rack_confirmed",
            Self::LogDirectoriesOffline { .. } => "log_directories_offline",
            Self::TopicCreated { .. } => "topic_created",
            Self::TopicDeleted { .. } => "topic_deleted",
            Self::PartitionsAdded { .. } => "partitions_added",
            Self::ConfigChanged { .. } => "config_changed",
            Self::LeaderChanged { .. } => "leader_changed",
            Self::UncleanElection { .. } => "unclean_election",
            Self::LeaderRecovered { .. } => "leader_recovered",
            Self::IsrShrunk(_) => "isr_shrunk",
            Self::IsrExpanded(_) => "isr_expanded",
            Self::IsrChanged(_) => "isr_changed",
            Self::ElrChanged { .. } => "elr_changed",
            Self::RackWaived { .. } => "rack_waived",
            Self::RackWaiverEnded { .. } => "rack_waiver_ended",
            Self::ReassignmentStarted { .. } => "reassignment_started",
            Self::ReassignmentCompleted { .. } => "reassignment_completed",
            Self::ReassignmentCancelled { .. } => "reassignment_cancelled",
            Self::ReplicaTruncated { .. } => "replica_truncated",
            Self::ReplicaRestarted { .. } => "replica_restarted",
            Self::SalvageSetAside { .. } => "salvage_set_aside",
            Self::SalvageFailed { .. } => "salvage_failed",
            Self::SalvageDeleted { .. } => "salvage_deleted",
            Self::RecordsDeleted { .. } => "records_deleted",
            Self::GroupRebalanced { .. } => "group_rebalanced",
            Self::ShareRecordsExpired { .. } => "share_records_expired",
            Self::TransactionTimedOut { .. } => "transaction_timed_out",
            Self::ProducerFenced { .. } => "producer_fenced",
            Self::SalvageReplayStarted { .. } => "salvage_replay_started",
            Self::SalvageReplayed { .. } => "salvage_replayed",
            Self::AclCreated(_) => "acl_created",
            Self::AclDeleted(_) => "acl_deleted",
            Self::ScramCredentialSet { .. } => "scram_credential_set",
            Self::ScramCredentialDeleted { .. } => "scram_credential_deleted",
            Self::QuotaChanged { .. } => "quota_changed",
            Self::MirrorCreated { .. } => "mirror_created",
            Self::MirrorChanged { .. } => "mirror_changed",
            Self::MirrorDeleted { .. } => "mirror_deleted",
            Self::MirrorTopicSwitched { .. } => "mirror_topic_switched",
            Self::MirrorPartitionStopped { .. } => "mirror_partition_stopped",
            Self::MirrorPartitionOpened { .. } => "mirror_partition_opened",
            Self::Annotation { .. } => "annotation",
            Self::Gap { .. } => "gap",
        }
    }

    /// Returns the event's consumer group, if it has one.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        match self {
            Self::GroupRebalanced { group, .. } | Self::ShareRecordsExpired { group, .. } => {
                Some(group)
            }
            _ => None,
        }
    }

    /// Whether the event's details involve `broker`, for example as the old or new leader, or as a
    /// replica that joined or left the ISR. The event's own `broker` field is not considered here.
    pub(super) fn involves(&self, broker: BrokerId) -> bool {
        let differs =
            |one: &[BrokerId], other: &[BrokerId]| one.contains(&broker) != other.contains(&broker);
        match self {
            Self::LeaderChanged {
                leader,
                previous_leader,
                ..
            } => *leader == Some(broker) || *previous_leader == Some(broker),
            Self::UncleanElection {
                leader,
                lost_isr,
                lost_elr,
                ..
            } => *leader == broker || lost_isr.contains(&broker) || lost_elr.contains(&broker),
            Self::IsrShrunk(change) | Self::IsrExpanded(change) | Self::IsrChanged(change) => {
                differs(&change.isr, &change.previous_isr)
            }
            Self::ElrChanged { elr, previous_elr } => differs(elr, previous_elr),
            Self::ReassignmentStarted {
                adding, removing, ..
            } => adding.contains(&broker) || removing.contains(&broker),
            Self::ReassignmentCompleted {
                replicas,
                previous_replicas,
            }
            | Self::ReassignmentCancelled {
                replicas,
                previous_replicas,
            } => differs(replicas, previous_replicas),
            _ => false,
        }
    }
}
