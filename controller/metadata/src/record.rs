//! The record types of the metadata log. Names follow KRaft (KIP-631, KIP-858, KIP-966).
//!
//! Invariant: a record holds the outcome that the controller computed, not the request, so applying
//! it needs only the previous metadata image.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use kuorum_protocol::{
    BrokerEpoch, BrokerId, ControllerEpoch, DirectoryId, IncarnationId, LeaderEpoch, Offset,
    PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, QuorumId, Timestamp, TopicId,
};
use kuorum_security::{ScramCredential, ScramMechanism, Secret};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};
use uuid::Uuid;

use crate::acl::AclBinding;
use crate::archive::{PendingRestore, RemoteLog, RestoredLog};
use crate::command::CommandReply;
use crate::mirror::{
    AccessFact, FormerMirror, MirrorEpoch, MirrorGroup, MirrorLink, MirrorOpened, MirrorRejoin,
    MirrorStop, MirrorTopic,
};
use crate::quota::{QuotaEntity, QuotaKey, QuotaValue};
use crate::restore::TopicRestore;

/// The name of the metadata log. No topic may have it.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";
/// The config key under which the quorum's id is stored, as if it were a topic config of
/// [`CLUSTER_METADATA`].
pub const QUORUM_ID: &str = "quorum.id";
/// The config key that lists the ids of the lost quorums from which this quorum was recovered. It
/// is stored in the same way as [`QUORUM_ID`].
pub const QUORUM_PREDECESSORS: &str = "quorum.predecessors";
/// The config key that holds the leader epoch given to every partition when the cluster was last
/// recovered from a lost controller quorum. Like [`QUORUM_ID`], it is stored as a topic config of
/// the metadata log.
pub const RECOVERY_EPOCH: &str = "recovery.leader.epoch";

/// One entry of the metadata log. Its records are applied atomically. If a large batch of records
/// was split into several entries (`kuorum_rules::parts`), all of them are applied atomically
/// together.
///
/// Informational records, which do not change the image, are serialized in a separate `told` field
/// so that older builds can ignore them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "StoredBatch")]
pub struct RecordBatch {
    /// The epoch of the controller that wrote the batch. Batches from deposed controllers are
    /// skipped.
    pub controller_epoch: ControllerEpoch,
    /// When the active controller created this batch, by its own clock, or `NONE` if unknown.
    /// Controller clocks may differ, so a later batch can have an earlier time.
    pub decided_at: Timestamp,
    /// The records, in the order in which they are applied.
    pub records: Vec<MetadataRecord>,
}

/// Leaves out the records, which can hold credentials.
impl fmt::Display for RecordBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, epoch) = (self.records.len(), self.controller_epoch);
        write!(f, "{count} records of controller epoch {epoch}")
    }
}

#[derive(Deserialize)]
struct StoredBatch {
    controller_epoch: ControllerEpoch,
    #[serde(default = "unknown_time")]
    decided_at: Timestamp,
    records: Vec<MetadataRecord>,
    #[serde(default)]
    told: Vec<serde_json::Value>,
}

impl From<StoredBatch> for RecordBatch {
    fn from(written: StoredBatch) -> Self {
        let mut records = written.records;
        let told = written.told.into_iter();
        records.extend(told.filter_map(|record| serde_json::from_value(record).ok()));
        Self {
            controller_epoch: written.controller_epoch,
            decided_at: written.decided_at,
            records,
        }
    }
}

impl Serialize for RecordBatch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (told, records): (Vec<_>, Vec<_>) = self
            .records
            .iter()
            .partition(|record| record.is_informational());
        let mut batch = serializer.serialize_struct("RecordBatch", 4)?;
        batch.serialize_field("controller_epoch", &self.controller_epoch)?;
        batch.serialize_field("decided_at", &self.decided_at)?;
        batch.serialize_field("records", &to_json(&records))?;
        if !told.is_empty() {
            batch.serialize_field("told", &told)?;
        }
        batch.end()
    }
}

/// Encodes records as a JSON array. It is not generic, so that it is compiled here with full
/// optimisation, and not in the controller's crate, which gets less.
pub(crate) fn to_json(records: &[&MetadataRecord]) -> Box<serde_json::value::RawValue> {
    serde_json::value::to_raw_value(records).expect("records serialize to JSON")
}

fn unknown_time() -> Timestamp {
    Timestamp::NONE
}

/// One change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum MetadataRecord {
    /// Sets the finalized (cluster-wide) level of a feature. The metadata log of a new cluster
    /// starts with such a record for `metadata.version`.
    FeatureLevel { name: String, level: i16 },
    /// Activates a controller and starts its epoch. A batch from a new controller epoch is accepted
    /// only if it contains this record.
    ControllerEpoch {
        epoch: ControllerEpoch,
        controller_id: u64,
    },
    /// The first record of a log entry that holds one part of a large batch. The batch was split
    /// into `count` entries. See `kuorum_rules::parts`. Needs `kuorum.version` 3.
    Part { index: usize, count: usize },
    /// Registers a broker, initially fenced.
    RegisterBroker(RegisterBroker),
    /// Unregisters a broker.
    UnregisterBroker {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
    },
    /// A registered broker is fenced, unfenced, or begins its controlled shutdown.
    BrokerRegistrationChange {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fenced: Option<bool>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        in_controlled_shutdown: Option<bool>,
        /// The broker's online log directories, or `None` if they are unchanged.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        online_directories: Option<Vec<DirectoryId>>,
        /// The human-readable reason for this change of the broker's state. It is shown in the
        /// cluster's event history, like the cause of a [`PartitionChange`].
        #[serde(default, skip_serializing_if = "String::is_empty")]
        cause: String,
    },
    /// Starts or stops draining leadership from a broker. The state persists across broker
    /// restarts.
    BrokerDrain { broker_id: BrokerId, draining: bool },
    /// Starts or cancels a broker's decommission, which persists across its restarts. Needs
    /// `kuorum.version` 3.
    BrokerDecommission {
        broker_id: BrokerId,
        decommissioning: bool,
    },
    /// Stores the rack that a broker had before it registered with another, or with `None` forgets
    /// that rack. It persists across the broker's restarts. Needs `kuorum.version` 6.
    BrokerFormerRack {
        broker_id: BrokerId,
        rack: Option<String>,
    },
    /// A topic is created; its partitions follow in the same batch.
    Topic { name: String, topic_id: TopicId },
    /// Deletes a topic and all its partitions. In a snapshot, this record only preserves the id of
    /// a topic that was deleted earlier.
    RemoveTopic { topic_id: TopicId },
    /// Removes a topic from the metadata without recording a deletion, so that brokers keep its
    /// logs on disk, unused. Only a cluster recovery writes this record.
    ForgetTopic { topic_id: TopicId },
    /// Begins the recovery of a cluster that lost its controller quorum, or with `None` ends it.
    /// Needs `kuorum.version` 3.
    Recovery { pending: Option<Recovery> },
    /// A partition is created.
    Partition(PartitionRecord),
    /// Changes an existing partition, for example its leader or ISR. Fields that the record omits
    /// keep their values.
    PartitionChange(PartitionChange),
    /// A configuration value is set, or with `None` removed.
    Config {
        resource: ConfigResource,
        name: String,
        value: Option<String>,
    },
    /// A block of producer ids was allocated to a broker. The record holds the first id of the next
    /// block.
    ProducerIds {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        next_producer_id: ProducerId,
    },
    /// An event reported by a broker. Its only effect on the image is to advance the sequence
    /// number of the last event seen from that broker, which is used to detect duplicates.
    BrokerEvent(BrokerEvent),
    /// Tracks the replay of a salvaged item (records saved from truncation after an unclean
    /// election) into a topic. It reserves a producer id for this item and target, and is written
    /// again as the replay progresses.
    SalvageReplay {
        /// The id of the salvaged item that is being replayed.
        item: String,
        /// The topic that the salvaged records are written to.
        target: TopicId,
        partition: PartitionIndex,
        producer_id: ProducerId,
        /// The number of salvaged records to replay, as counted when the replay was requested.
        #[serde(default)]
        records: u64,
        /// The offsets and leader epochs of the salvaged records, used to tell whether two brokers
        /// saved the same records.
        #[serde(default)]
        history: SalvageHistory,
        /// The number of records known to have been written to the target topic.
        acknowledged: u64,
        /// Whether the writing of the salvaged records to the target topic was stopped before it
        /// finished. It resumes when the replay is requested again.
        #[serde(default)]
        stopped: bool,
    },
    /// A replay of salvaged records finished. If the same replay is requested again, this result is
    /// returned instead.
    SalvageReplayed {
        item: String,
        target: TopicId,
        /// How many records were replayed.
        records: u64,
        at: Timestamp,
    },
    /// Creates an ACL. Like all ACL, SCRAM and quota records, it needs `kuorum.version` 2.
    Acl(AclBinding),
    /// Deletes an ACL.
    RemoveAcl(AclBinding),
    /// Sets a user's credential for one SCRAM mechanism.
    ScramCredential(UserCredential),
    /// Deletes a user's credential for one SCRAM mechanism.
    RemoveScramCredential {
        user: String,
        mechanism: ScramMechanism,
    },
    /// Sets the random key from which brokers derive the salts that they show for unknown users, so
    /// that a peer cannot tell which users exist. It is written once, after the first credential.
    ScramSaltKey {
        /// The key is serialized as `credential`, because `kuorum dump-log` masks fields of that
        /// name.
        #[serde(rename = "credential", with = "exposed")]
        key: Secret,
    },
    /// Sets a quota, or with `None` removes it.
    ClientQuota {
        entity: QuotaEntity,
        key: QuotaKey,
        value: Option<QuotaValue>,
    },
    /// Creates or changes a mirror. Like all mirror records, it needs `kuorum.version` 3.
    MirrorLink(MirrorLink),
    /// Deletes a mirror. Its topics, which are all open by then, become ordinary topics.
    RemoveMirrorLink { name: String },
    /// Makes a new topic part of a mirror, or records its promotion or failover.
    MirrorTopic(MirrorTopic),
    /// Records a leader epoch of a mirrored partition's source.
    MirrorEpoch(MirrorEpoch),
    /// Moves a group to this cluster, or makes it follow again. Needs `kuorum.version` 4.
    MirrorGroup(MirrorGroup),
    /// A mirror's groups have the offsets that its source had at `as_of`, or later ones. Needs
    /// `kuorum.version` 4.
    MirrorOffsetsCopied { mirror: String, as_of: Timestamp },
    /// Keeps the ends of a topic's copies after its mirror is deleted. It needs `kuorum.version` 4.
    FormerMirror(FormerMirror),
    /// Stops a mirrored partition.
    MirrorStop(MirrorStop),
    /// A step of resuming, recopying or failing back a partition. It needs `kuorum.version` 4.
    MirrorRejoin(MirrorRejoin),
    /// Opens a mirrored partition for producers.
    MirrorOpened(MirrorOpened),
    /// Adds or removes a fact about a mirror's ACLs and quotas. Needs `kuorum.version` 4.
    MirrorAccess {
        mirror: String,
        fact: AccessFact,
        holds: bool,
    },
    /// Sets or forgets the URL of the archived objects under a [prefix](crate::archive::prefix).
    /// Like all archive records, it needs `kuorum.version` 4.
    ArchiveLocation { prefix: String, url: Option<String> },
    /// Sets or forgets what the archive holds of a partition.
    RemoteLog {
        topic_id: TopicId,
        partition: PartitionIndex,
        log: Option<RemoteLog>,
    },
    /// Begins a partition's restore in its current leader epoch, or with `None` ends it.
    PendingRestore {
        topic_id: TopicId,
        partition: PartitionIndex,
        pending: Option<PendingRestore>,
    },
    /// Keeps the epoch and end of the last `PendingRestore` in a snapshot.
    RestoredLog {
        topic_id: TopicId,
        partition: PartitionIndex,
        log: RestoredLog,
    },
    /// Makes a topic refuse produces for the deletion or replacement `holder`, or ends that. A new
    /// controller epoch ends the closures of all topics that still exist.
    TopicClosure {
        topic_id: TopicId,
        holder: u64,
        closed: bool,
    },
    /// Records where a restored topic came from. Needs `kuorum.version` 4.
    TopicRestore(TopicRestore),
    /// Adds an operator's note to the event history. It needs `kuorum.version` 3.
    Annotation(Annotation),
    /// Names the client whose request produced a range of this log entry's records, for the event
    /// history. It does not change the metadata image.
    RequestedBy {
        actor: Actor,
        /// The number of records that the client's request produced, counting only those that
        /// change the metadata image.
        count: usize,
        /// The index in the log entry of the first record that the client's request produced. It is
        /// `None` until [`finish_entry`] sets it.
        first: Option<usize>,
    },
    /// Retention deleted records on a partition's leader. This is only for the event history, and
    /// does not change the metadata image.
    RecordsDeleted {
        broker_id: BrokerId,
        deletion: DeletedRecords,
    },
    /// A consumer group coordinated by this broker started a new generation. This is only for the
    /// event history, and does not change the metadata image.
    GroupRebalanced {
        broker_id: BrokerId,
        rebalance: GroupRebalance,
    },
    /// This broker, as transaction coordinator, fenced a producer. This is only for the event
    /// history, and does not change the metadata image.
    ProducerFenced {
        broker_id: BrokerId,
        fenced: FencedProducer,
    },
    /// Stores the reply to a command that a broker forwarded, so that a retry gets the same reply,
    /// even from the next active controller. It does not change the metadata image.
    CommandDecided {
        request_id: Uuid,
        reply: CommandReply,
    },
}

impl MetadataRecord {
    /// Builds the record that stores the quorum's id. It is a config record instead of a new record
    /// type, because older releases also keep configs in their logs and snapshots, so the id
    /// survives a downgrade.
    pub fn quorum_id(id: QuorumId) -> Self {
        Self::quorum_setting(QUORUM_ID, id.to_string())
    }

    /// Builds a config record that stores a property of the quorum, in the same way as the quorum
    /// id is stored.
    pub fn quorum_setting(name: &str, value: String) -> Self {
        Self::Config {
            resource: ConfigResource::Topic(CLUSTER_METADATA.to_owned()),
            name: name.to_owned(),
            value: Some(value),
        }
    }

    /// Whether the record is informational: it does not change the image, so brokers and older
    /// builds can ignore it.
    pub fn is_informational(&self) -> bool {
        matches!(
            self,
            Self::RecordsDeleted { .. }
                | Self::GroupRebalanced { .. }
                | Self::ProducerFenced { .. }
                | Self::CommandDecided { .. }
                | Self::RequestedBy { .. }
        )
    }
}

/// Prepares the concatenated records of several controller operations to be written as one log
/// entry.
///
/// Informational records (those that do not change the image) are moved to the end. Serialization
/// puts them there anyway, and moving them now makes this controller apply the records in the same
/// order as the controllers that deserialize them. A `RequestedBy` record is informational, so the
/// move separates it from the records that it describes. Its `first` field is therefore set
/// beforehand, to the index of the first of those records.
pub fn finish_entry(records: &mut [MetadataRecord]) {
    let mut decided = 0_usize;
    for record in records.iter_mut() {
        decided += usize::from(!record.is_informational());
        if let MetadataRecord::RequestedBy {
            count,
            first: first @ None,
            ..
        } = record
        {
            *first = decided.checked_sub(*count);
        }
    }
    records.sort_by_key(MetadataRecord::is_informational);
}

/// A recovery from the loss of the controller quorum whose plan the operator has not confirmed yet.
/// Until it is confirmed, no broker is unfenced or acts on the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Recovery {
    pub source: RecoverySource,
    /// The time as of which the restored metadata was up to date, if known.
    pub as_of: Option<Timestamp>,
    pub started_at: Timestamp,
}

/// The source from which a recovered quorum's metadata was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoverySource {
    Backup,
    /// The metadata was restored from the directory of a surviving controller.
    Controller,
    /// No metadata survived, so it is rebuilt from the brokers' logs alone.
    Brokers,
    /// The metadata and the records come from a restore point. Needs `kuorum.version` 4.
    Archive,
}

/// The client that requested a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The client's principal, such as `User:alice`.
    pub principal: String,
    pub address: IpAddr,
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {}", self.principal, self.address)
    }
}

/// A free-text note that an operator added to the cluster's event history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    pub text: String,
    /// When the thing that the note describes happened, according to the operator.
    pub at: Timestamp,
    pub broker: Option<BrokerId>,
    pub controller: Option<u64>,
    pub topic: Option<String>,
}

/// A user's credential for one SCRAM mechanism.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserCredential {
    pub user: String,
    pub mechanism: ScramMechanism,
    /// Do not rename this field: `kuorum dump-log` masks it by its name.
    #[serde(with = "kuorum_security::credential::stored")]
    pub credential: ScramCredential,
}

/// Stores a secret as its text.
mod exposed {
    use kuorum_security::Secret;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(secret: &Secret, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(secret.expose())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Secret, D::Error> {
        String::deserialize(from).map(Secret::new)
    }
}

/// A consumer group began a new generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRebalance {
    /// The time of the rebalance, by the broker's clock.
    pub at: Timestamp,
    /// The topic id of `__consumer_offsets`.
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub group: String,
    pub generation: i32,
    /// The number of members in the new generation.
    pub members: usize,
    /// What triggered the rebalance, such as a member that joined, left or timed out.
    pub cause: String,
}

/// A transactional producer was fenced: its open transaction was aborted, or a late request was
/// rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencedProducer {
    /// The time at which the producer was fenced, by the broker's clock.
    pub at: Timestamp,
    /// The topic id of `__transaction_state`.
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub transactional_id: String,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// If the producer was fenced because its transaction timed out, the transaction timeout in
    /// milliseconds.
    pub timeout_ms: Option<i32>,
    /// Why the producer was fenced.
    pub cause: String,
}

/// The records that one retention pass deleted from one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedRecords {
    /// The time of the deletion, by the broker's clock.
    pub at: Timestamp,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub first_offset: Offset,
    /// The offset after the last deleted record.
    pub end_offset: Offset,
    pub bytes: u64,
    pub reason: DeletionReason,
    /// The largest timestamp among the deleted records, if any had one.
    pub newest: Option<Timestamp>,
}

/// Why retention deletes records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeletionReason {
    /// The records are older than `retention.ms`.
    Time,
    /// The log is larger than `retention.bytes`.
    Size,
    /// The records are below the log start offset.
    StartMoved,
}

/// The offsets and leader epochs of a salvaged item (records saved from truncation after an unclean
/// election). An offset and its leader epoch identify a record uniquely, so this tells whether two
/// brokers saved the same records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvageHistory {
    /// The offset after the last salvaged record.
    pub end_offset: Offset,
    /// Each leader epoch with its first offset, in ascending order.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl SalvageHistory {
    /// Whether the two histories have the same leader epochs at every offset that both cover, so
    /// that one set of records is a prefix of the other. Both must start at the same offset.
    #[must_use]
    pub fn agrees_with(&self, other: &Self) -> bool {
        let until = self.end_offset.min(other.end_offset);
        let below = |history: &Self| {
            let epochs = history.epochs.iter().copied();
            epochs
                .filter(|(_, start)| *start < until)
                .collect::<Vec<_>>()
        };
        below(self) == below(other)
    }

    /// Returns the leader epoch of the last salvaged record. If two brokers saved different records
    /// at the same offsets, their last epochs differ.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        let last = self.epochs.last();
        last.map_or(LeaderEpoch::UNKNOWN, |(epoch, _)| *epoch)
    }
}

/// The resource that a config value belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigResource {
    /// One topic's override.
    Topic(String),
    /// The cluster-wide default that can be changed at runtime, as with `kafka-configs
    /// --entity-default`.
    ClusterDefault,
    /// One broker's dynamic value.
    Broker(BrokerId),
    /// The effective settings that come from the nodes' config files. See
    /// `kuorum_rules::config_files`.
    ControllerFile,
    /// One group's override. Needs `kuorum.version` 1.
    Group(String),
}

/// An address of a broker, by listener name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// The listener's name. A client listener may have any name. The inter-broker listener is
    /// always registered as `INTERNAL`.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.
    pub security_protocol: String,
}

/// A broker registration. The broker epoch is the offset at which this record is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBroker {
    pub broker_id: BrokerId,
    pub incarnation_id: IncarnationId,
    /// The broker epoch, set only when this record is part of a snapshot. In the metadata log it is
    /// `None`. There the epoch is the record's own offset, which is not known yet when the record
    /// is built.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_epoch: Option<BrokerEpoch>,
    pub listeners: Vec<Listener>,
    /// The `host:port` at which the broker serves `/livez`, `/readyz` and `/metrics`.
    pub http: String,
    pub rack: Option<String>,
    /// Online log directories.
    pub directories: Vec<DirectoryId>,
    pub fenced: bool,
    pub in_controlled_shutdown: bool,
    /// The broker's software version, for display.
    pub version: String,
    /// The sequence number of the last [`BrokerEvent`] that the broker reported. It is set in
    /// snapshots, and is 0 in a new registration.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub last_report: u64,
    /// The maximum number of partition replicas that the broker can host, or `None` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_limit: Option<u32>,
    /// The highest level of each feature that the broker supports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub features: BTreeMap<String, i16>,
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// An event reported by a broker. Duplicates are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerEvent {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The event's sequence number, which starts at 1 each time the broker starts. The controller
    /// ignores the event as a duplicate unless this is higher than the last number it recorded for
    /// the broker.
    pub number: u64,
    /// The time of the event, by the broker's clock.
    pub at: Timestamp,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub what: BrokerEventKind,
}

/// The kinds of broker events. Each has a variant of the same name in
/// `kuorum_rules::events::EventKind`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum BrokerEventKind {
    /// A follower truncated records that its leader does not have.
    ReplicaTruncated {
        /// The log end offset before the truncation.
        from: Offset,
        /// The log end offset after the truncation.
        to: Offset,
        /// The latest leader epoch among the truncated records.
        epoch: Option<LeaderEpoch>,
        /// The partition's leader epoch at the time of the truncation, as known to the follower.
        leader_epoch: LeaderEpoch,
        /// Whether committed records may have been truncated, because they were written before the
        /// partition's last unclean election.
        unclean: bool,
    },
    /// A follower that was too far behind discarded its log and restarted at the leader's log start
    /// offset.
    ReplicaRestarted {
        /// The previous log end offset.
        from: Offset,
        /// The new log start offset.
        to: Offset,
        /// The partition's leader epoch at the time when the follower discarded its log, as known
        /// to the follower.
        leader_epoch: LeaderEpoch,
    },
    /// A replica saved a copy of the records that it had to truncate after an unclean election. The
    /// copy is called a salvaged item, and can be replayed later.
    SalvageSetAside {
        /// The id of the saved copy of the truncated records.
        item: String,
        first_offset: Offset,
        /// The offset after the last salvaged record.
        end_offset: Offset,
        /// The size of the saved record batches, in bytes.
        bytes: u64,
        /// Whether all truncated records were saved, and not only some of them.
        complete: bool,
    },
    /// A replica failed to salvage the records it had to truncate after an unclean election. They
    /// may be lost for good.
    SalvageFailed { reason: String },
    /// The log start passed offsets that a share group had not finished.
    ShareRecordsExpired { group: String, records: u64 },
    /// A broker deleted a salvaged item: its saved copy of records that were truncated after an
    /// unclean election.
    SalvageDeleted {
        /// The id of the deleted copy of the truncated records.
        item: String,
        /// The number of records in the deleted copy, if they had been counted.
        records: Option<u64>,
        /// The retention limit or the request that caused the deletion.
        reason: String,
    },
}

/// Whether a leader is still recovering its log after an unclean election (KIP-704).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaderRecoveryState {
    /// No recovery is pending.
    #[default]
    Recovered,
    /// Elected uncleanly; the ISR may not grow yet.
    Recovering,
}

/// A partition at its creation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRecord {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The replicas in assignment order. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The id of the log directory that holds each replica, in the order of `replicas`. An id is
    /// zero until the replica's broker reports the directory.
    pub directories: Vec<DirectoryId>,
    pub isr: Vec<BrokerId>,
    /// `None` if the partition has no leader.
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    #[serde(default)]
    pub leader_recovery_state: LeaderRecoveryState,
    /// Eligible leader replicas (KIP-966).
    #[serde(default)]
    pub elr: Vec<BrokerId>,
    #[serde(default)]
    pub last_known_elr: Vec<BrokerId>,
    /// Replicas whose log started empty (new, or after data loss) and that have not been in sync
    /// since. Unclean elections pick them last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfilled: Vec<BrokerId>,
    /// The leader epoch of the last unclean election.
    #[serde(default)]
    pub last_unclean_epoch: Option<LeaderEpoch>,
    #[serde(default)]
    pub adding_replicas: Vec<BrokerId>,
    #[serde(default)]
    pub removing_replicas: Vec<BrokerId>,
    /// While a reassignment runs: the replicas to go back to if it is cancelled, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub original_replicas: Vec<BrokerId>,
    /// The rack without which the partition may commit records, because an operator has given the
    /// rack up. Needs `kuorum.version` 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waived_rack: Option<String>,
    /// Whether the balancer replaced a replica with one in a more crowded rack, and has not undone
    /// that yet. Needs `kuorum.version` 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread_reduced: bool,
}

impl PartitionRecord {
    /// Builds the record for a new partition: every replica is in sync, the first replica is the
    /// leader, and no replica's log directory is known yet.
    pub fn of(topic_id: TopicId, partition: PartitionIndex, replicas: Vec<BrokerId>) -> Self {
        Self {
            topic_id,
            partition,
            directories: vec![DirectoryId::ZERO; replicas.len()],
            isr: replicas.clone(),
            leader: replicas.first().copied(),
            replicas,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            leader_recovery_state: LeaderRecoveryState::Recovered,
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            unfilled: Vec::new(),
            last_unclean_epoch: None,
            adding_replicas: Vec::new(),
            removing_replicas: Vec::new(),
            original_replicas: Vec::new(),
            waived_rack: None,
            spread_reduced: false,
        }
    }
}

/// A change to a partition. Every change increments the partition epoch. `leader_epoch` is set only
/// if it increases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The epoch after this change.
    pub partition_epoch: PartitionEpoch,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<LeaderEpoch>,
    /// The new leader. `None` leaves the leader unchanged, and `Some(None)` makes the partition
    /// leaderless.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "nullable")]
    pub leader: Option<Option<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isr: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directories: Option<Vec<DirectoryId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_recovery_state: Option<LeaderRecoveryState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elr: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_known_elr: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfilled: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_unclean_epoch: Option<LeaderEpoch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adding_replicas: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removing_replicas: Option<Vec<BrokerId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original_replicas: Option<Vec<BrokerId>>,
    /// `Some(None)` ends the waiver. See [`PartitionRecord::waived_rack`].
    #[serde(default, skip_serializing_if = "Option::is_none", with = "nullable")]
    pub waived_rack: Option<Option<String>>,
    /// See [`PartitionRecord::spread_reduced`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread_reduced: Option<bool>,
    /// If set, the balancer started this reassignment, for the given reason. A later change to
    /// `adding_replicas` that does not set this field clears the stored reason. Needs
    /// `kuorum.version` 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancer_goal: Option<BalancerGoal>,
    /// The human-readable reason shown in events, such as `broker fenced` or `preferred election`.
    #[serde(default)]
    pub cause: String,
}

impl PartitionChange {
    /// Creates a change that sets only the partition epoch. The caller fills in the other fields.
    pub fn of(
        topic_id: TopicId,
        partition: PartitionIndex,
        partition_epoch: PartitionEpoch,
        cause: impl Into<String>,
    ) -> Self {
        Self {
            topic_id,
            partition,
            partition_epoch,
            leader_epoch: None,
            leader: None,
            isr: None,
            replicas: None,
            directories: None,
            leader_recovery_state: None,
            elr: None,
            last_known_elr: None,
            unfilled: None,
            last_unclean_epoch: None,
            adding_replicas: None,
            removing_replicas: None,
            original_replicas: None,
            waived_rack: None,
            spread_reduced: None,
            balancer_goal: None,
            cause: cause.into(),
        }
    }
}

/// Why the balancer moves a replica, in order of decreasing priority. `Decommission` and `Heal`
/// have equal priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BalancerGoal {
    Decommission,
    Heal,
    /// Needs `kuorum.version` 6.
    PreferredRacks,
    Disk,
    Rack,
    Replicas,
    Leaders,
}

impl BalancerGoal {
    /// Describes the goal for events.
    pub fn purpose(self) -> &'static str {
        match self {
            Self::Decommission => "emptying a decommissioned broker",
            Self::Heal => "replacing a lost replica",
            Self::PreferredRacks => "ordering replicas by leader.preferred.racks",
            Self::Disk => "relieving a full disk",
            Self::Rack => "spreading replicas over racks",
            Self::Replicas => "evening out replica counts",
            Self::Leaders => "evening out preferred leaders",
        }
    }
}

/// Serde helpers for `Option<Option<T>>` fields. An absent JSON field is `None`, and `null` is
/// `Some(None)`. By default, serde would read both as `None`.
mod nullable {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<T: Serialize, S: Serializer>(
        value: &Option<Option<T>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value
            .as_ref()
            .and_then(Option::as_ref)
            .serialize(serializer)
    }

    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Option<T>>, D::Error> {
        Option::deserialize(deserializer).map(Some)
    }
}
