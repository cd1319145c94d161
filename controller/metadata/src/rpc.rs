//! Request and response types of the HTTP RPCs between brokers and controllers.
//!
//! Invariant: every request carries headers that name its cluster, sender and recipient. If one has
//! an unexpected value, the request is rejected before its body is read.

pub mod activity;
pub mod archive;
pub mod archive_check;
pub mod archive_points;
pub mod condition;
pub mod damage;
pub mod health;
pub mod hold;
pub mod inspection;
pub mod internal;
pub mod inventory;
pub mod mirror;
pub mod mirror_sync;
pub mod presence;
pub mod scrub;
pub mod security;
pub mod unverified;

use std::collections::BTreeMap;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{
    BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LeaderEpoch, Offset, PartitionEpoch,
    PartitionIndex, ProducerId, QuorumId, Timestamp, TopicId,
};
use serde::{Deserialize, Serialize};

use crate::log_state::LogStates;
use crate::record::{
    BrokerEventKind, DeletedRecords, FencedProducer, GroupRebalance, LeaderRecoveryState, Listener,
    MetadataRecord,
};
use crate::refusal::Refusal;

mod command_query;

pub use command_query::CommandQuery;

/// The cluster the sender belongs to.
pub const HEADER_CLUSTER_ID: &str = "kuorum-cluster-id";

/// Whether `text` is a valid cluster id: at most 64 letters, digits, `-` and `_`. The restriction
/// exists because the id is written into an HTTP header and into `meta.properties`.
pub fn is_cluster_id(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    !text.is_empty() && text.len() <= 64 && text.bytes().all(is_plain)
}

/// The sender, such as `broker-1` or `controller-2`.
pub const HEADER_FROM: &str = "kuorum-from";
/// The intended recipient, in the same format as the sender.
pub const HEADER_TO: &str = "kuorum-to";
/// The header with the id of the controller quorum that a broker's logs belong to. Controllers of
/// any other quorum reject the request. The header is absent until the broker knows the id.
///
/// The broker sends zero if its logs record no quorum id and do not match the metadata of the
/// quorum that it is contacting. The cluster health check reports such brokers.
pub const HEADER_QUORUM_ID: &str = "kuorum-quorum-id";
/// The RPC version, currently `1`.
pub const HEADER_VERSION: &str = "kuorum-rpc-version";
/// The version this build speaks.
pub const VERSION: &str = "1";

/// POST, `RegisterRequest` → `RegisterReply`.
pub const PATH_REGISTER: &str = "/rpc/v1/brokers/register";
/// POST, `HeartbeatRequest` → `HeartbeatReply`.
pub const PATH_HEARTBEAT: &str = "/rpc/v1/brokers/heartbeat";
/// POST, `SessionRequest` → a streaming body with one newline per second. The controller detects a
/// dead broker when the stream ends.
pub const PATH_SESSION: &str = "/rpc/v1/brokers/session";
/// POST, `SessionRequest` → `()`. A broker announces that it is about to close its session stream
/// on purpose, so that the controller does not take the close for a crash.
pub const PATH_GOODBYE: &str = "/rpc/v1/brokers/goodbye";
/// POST, `AlterPartitionRequest` → `AlterPartitionReply`.
pub const PATH_ALTER_PARTITION: &str = "/rpc/v1/partitions/alter";
/// POST, `AssignDirectoriesRequest` → `()`.
pub const PATH_ASSIGN_DIRECTORIES: &str = "/rpc/v1/partitions/directories";
/// POST, `AllocateProducerIdsRequest` → `AllocateProducerIdsReply`.
pub const PATH_PRODUCER_IDS: &str = "/rpc/v1/producer-ids/allocate";
/// POST, `ReportEventsRequest` → `()`: adds broker events to the event history.
pub const PATH_REPORT_EVENTS: &str = "/rpc/v1/brokers/events";
/// POST, `command::Command` → `command::CommandReply`: forwards a client's admin request to the
/// controller. The query string is a [`CommandQuery`].
pub const PATH_COMMAND: &str = "/rpc/v1/command";
/// POST, `MeteredCommand` → `MeteredReply`. Like [`PATH_COMMAND`], but for a client that has a
/// `controller_mutation_rate` quota. Older controllers lack this path, so no quota can be set until
/// all controllers are upgraded.
pub const PATH_METERED_COMMAND: &str = "/rpc/v1/command/metered";
/// POST, `()` → `QuorumReply`: the quorum as the active controller sees it.
pub const PATH_QUORUM: &str = "/rpc/v1/quorum";
/// POST, `VoterChange` → `()`: changes the voters of the controller quorum. When the response
/// arrives, a controller that is being added may still be catching up as a non-voting learner.
pub const PATH_CHANGE_VOTERS: &str = "/rpc/v1/quorum/voters";
/// GET `?from=OFFSET` → the metadata feed: an endless stream of committed metadata entries, one
/// `FeedLine` per line. Any controller serves it.
pub const PATH_FEED: &str = "/rpc/v1/feed";

/// GET → a controller's identity, from which brokers read the [`ControllerName`]. This request
/// needs none of the `kuorum-*` headers.
pub const PATH_IDENTITY: &str = "/raft/v1/identity";

/// A controller's id, read from its response to `PATH_IDENTITY`. A broker needs it because every
/// other request must name the receiving controller in a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerName {
    pub controller_id: u64,
}

/// One controller: its id and the `host:port` of its `controller.listener`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerPeer {
    pub id: u64,
    pub address: String,
}

/// The voters of the controller quorum as committed in the metadata log. Brokers learn the
/// controllers' addresses from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterSet {
    pub quorum_id: Option<QuorumId>,
    /// The offset of the metadata log entry that recorded this set of voters. Of two sets from the
    /// same quorum, the one with the higher offset is newer.
    pub offset: i64,
    pub voters: Vec<ControllerPeer>,
}

/// The body of every response: `{"ok": …}` or `{"err": …}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply<T> {
    Ok(T),
    Err(RpcError),
}

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    /// The closest Kafka error code, such as 41 (NOT_CONTROLLER).
    pub code: i16,
    pub message: String,
    /// If the error is NOT_CONTROLLER, the id of the active controller, if known.
    #[serde(default)]
    pub active_controller: Option<u64>,
    /// True if the error is NOT_CONTROLLER because the controller lost leadership after it had
    /// proposed the requested change. The change may then still be committed, despite the error.
    #[serde(default)]
    pub may_be_done: bool,
    /// With NOT_CONTROLLER: the voters, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<Box<VoterSet>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterRequest {
    pub broker_id: BrokerId,
    pub incarnation_id: IncarnationId,
    pub listeners: Vec<Listener>,
    pub http: String,
    pub rack: Option<String>,
    pub directories: Vec<DirectoryId>,
    pub version: String,
    /// The values in the broker's config file that all nodes must agree on. Older brokers omit it.
    #[serde(default)]
    pub file: Option<BTreeMap<String, String>>,
    /// How complete the log of each of the broker's replicas is.
    #[serde(flatten)]
    pub logs: LogStates,
    /// Whether one of the broker's log directories is offline. If so, a replica whose directory is
    /// not listed in this request may be in the offline directory. It therefore counts as
    /// temporarily unreadable rather than as lost.
    #[serde(default)]
    pub some_offline: bool,
    /// The maximum number of replicas that the broker can host. Older brokers omit it and have no
    /// limit.
    #[serde(default)]
    pub replica_limit: Option<u32>,
    /// The highest supported level of each feature. Older brokers omit it.
    #[serde(default)]
    pub features: BTreeMap<String, i16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterReply {
    pub broker_epoch: BrokerEpoch,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The metadata offset the broker has applied.
    pub metadata_offset: i64,
    pub want_fence: bool,
    pub want_shut_down: bool,
    pub offline_directories: Vec<DirectoryId>,
    /// Log directories that the broker earlier reported as offline because their disk had stopped
    /// responding, and whose disk now responds again. Older brokers omit this field.
    #[serde(default)]
    pub online_again: Vec<DirectoryId>,
    /// The broker's `broker.heartbeat.interval.ms`, in milliseconds. Older brokers omit this field.
    #[serde(default)]
    pub interval_ms: Option<u32>,
    /// Older brokers omit this field, and older controllers ignore it.
    #[serde(default)]
    pub condition: condition::Condition,
    /// Reports which followers have caught up, for each partition in which this broker is delaying
    /// `acks=1` writes before a planned change of leader. Brokers of older releases omit this
    /// field, and the controller then changes the leader without waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<hold::HoldReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReply {
    pub fenced: bool,
    pub caught_up: bool,
    /// Whether the controlled shutdown is complete, so the broker may stop.
    pub may_shut_down: bool,
    /// Tells the broker which partitions' `acks=1` writes to delay for a planned change of leader.
    /// Controllers of older releases omit this field, and brokers then delay no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<hold::HoldRequest>,
    /// The controller's instructions about slow and hung disks. Controllers of older releases omit
    /// this field, and the broker then always takes a hung log directory offline.
    #[serde(default)]
    pub disks: Option<condition::DiskOrders>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
}

/// A leader asks to change ISRs (KIP-497, KIP-903).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub partitions: Vec<AlterPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR. Each member is paired with the broker epoch that the leader last saw from
    /// it, or −1 if that is unknown.
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
    pub leader_recovery_state: LeaderRecoveryState,
    /// The leader's high watermark. The leader sets this field only if no follower is receiving its
    /// records. The controller may then replace the leader instead of shrinking the ISR.
    ///
    /// Release 0.5.0 sends the field with every proposed ISR change. Earlier releases neither send
    /// nor read it.
    #[serde(default)]
    pub high_watermark: Option<Offset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionReply {
    pub partitions: Vec<AlterPartitionResult>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionResult {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The Kafka error code, 0 on success.
    pub error: i16,
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas (KIP-966): while there are any, the high watermark must not move.
    #[serde(default)]
    pub elr: Vec<BrokerId>,
    pub leader_recovery_state: LeaderRecoveryState,
}

/// Reports the log directories of a broker's replicas (KIP-858).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignDirectoriesRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub assignments: Vec<(TopicId, PartitionIndex, DirectoryId)>,
}

/// How many producer ids a block has.
pub const PRODUCER_ID_BLOCK_SIZE: i32 = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateProducerIdsRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateProducerIdsReply {
    pub first: ProducerId,
    pub count: i32,
}

/// The state of the controller quorum: its voters and observers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReply {
    /// The active controller.
    pub leader: u64,
    /// The Raft term in which the active controller was elected.
    pub term: u64,
    /// The end offset of the committed log.
    pub high_watermark: i64,
    pub voters: Vec<QuorumVoter>,
    pub observers: Vec<QuorumObserver>,
    /// The controllers that are catching up in order to become voters.
    #[serde(default)]
    pub learners: Vec<QuorumVoter>,
    /// Whether a change of the voters is under way.
    #[serde(default)]
    pub changing: bool,
}

/// An operator's request to change the voters of the controller quorum (KIP-853). If it includes a
/// `directory_id`, that must be the id of the affected controller's metadata directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VoterChange {
    Add {
        id: u64,
        address: String,
        directory_id: Option<DirectoryId>,
    },
    Remove {
        id: u64,
        directory_id: Option<DirectoryId>,
    },
    /// Replaces a voter with a controller that has the same id but a new metadata directory. The
    /// address defaults to that of the old voter.
    Replace {
        id: u64,
        address: Option<String>,
    },
    SetAddress {
        id: u64,
        address: String,
    },
}

impl VoterChange {
    /// Returns the id of the controller that the change is about.
    pub fn id(&self) -> u64 {
        match self {
            Self::Add { id, .. }
            | Self::Remove { id, .. }
            | Self::Replace { id, .. }
            | Self::SetAddress { id, .. } => *id,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumVoter {
    pub id: u64,
    pub directory_id: DirectoryId,
    /// The voter's `controller.listener`, as `host:port`.
    pub address: String,
    /// The voter's log end offset, or −1 if it is unknown.
    pub log_end_offset: i64,
    /// When the voter was last caught up with the leader, or `NONE` if unknown.
    pub caught_up_at: Timestamp,
}

/// A broker that follows the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumObserver {
    pub id: BrokerId,
    /// The broker's position in the metadata log as of its last heartbeat, or −1 before the first.
    pub log_end_offset: i64,
    /// The time of the broker's last contact.
    pub heard_at: Timestamp,
    /// When the observer was last caught up with the leader, or `NONE` if unknown.
    pub caught_up_at: Timestamp,
}

/// Maximum length of a text field in an event, in bytes.
pub const MAX_TEXT_BYTES: usize = 256;

/// The maximum number of events in one report.
pub const MAX_REPORTED_EVENTS: usize = 256;

/// A broker's events, in sequence number order. The broker retries until acknowledged, and the
/// controller ignores duplicates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportEventsRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// At most [`MAX_REPORTED_EVENTS`].
    pub events: Vec<ReportedEvent>,
    /// Reports of records that retention has deleted, at most `MAX_REPORTED_EVENTS` of them. These
    /// reports have no sequence numbers, so if a response is lost and the broker retries, they are
    /// recorded twice. Older controllers ignore this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<DeletedRecords>,
    /// Rebalances of the groups that this broker coordinates. They have no sequence numbers, so a
    /// retried request records them twice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rebalances: Vec<GroupRebalance>,
    /// Transactional producers that this broker fenced. They have no sequence numbers, so a retried
    /// request records them twice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fenced_producers: Vec<FencedProducer>,
}

/// An event that occurred on a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedEvent {
    /// Sequence number, starting at 1 and incremented for each event this process reports.
    pub number: u64,
    /// The time of the event, by the broker's clock.
    pub at: Timestamp,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub what: BrokerEventKind,
}

/// One line of the metadata feed, the stream in which a controller sends the metadata log to a
/// broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FeedLine {
    /// Sent when the entries that the reader asked for are no longer retained. The reader must
    /// replace its metadata with these records, which describe the whole state as of `offset`.
    Snapshot {
        offset: i64,
        records: Vec<MetadataRecord>,
    },
    /// One committed metadata entry. Entries arrive in offset order, with gaps where an entry had
    /// no effect or was internal to Raft.
    Entry {
        offset: i64,
        records: Vec<MetadataRecord>,
    },
    /// There are no new entries, and the log is committed up to `offset`. Sent at least every
    /// second.
    Idle {
        offset: i64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        voters: Option<VoterSet>,
    },
}

impl FeedLine {
    /// Encodes a [`FeedLine::Entry`] and its newline without cloning the records. Informational
    /// records are left out, because brokers do not need them and older ones cannot parse them.
    pub fn encode_entry(offset: i64, records: &[MetadataRecord]) -> String {
        let records = records.iter().filter(|record| !record.is_informational());
        let records = crate::record::to_json(&records.collect::<Vec<_>>());
        let start = format!(r#"{{"entry":{{"offset":{offset},"records":"#);
        [&start, records.get(), "}}\n"].concat()
    }
}

impl RpcError {
    /// Creates an error from a code and a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
            active_controller: None,
            may_be_done: false,
            voters: None,
        }
    }

    /// Creates the NOT_CONTROLLER error returned by a controller that is not active.
    pub fn not_controller(active_controller: Option<u64>) -> Self {
        Self {
            code: ErrorCode::NotController.into(),
            message: "this controller is not the active one".to_owned(),
            active_controller,
            may_be_done: false,
            voters: None,
        }
    }
}

impl From<Refusal> for RpcError {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.code, refusal.message)
    }
}
