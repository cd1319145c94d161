//! The part of a heartbeat and its reply that decides when a leader holds (delays) `acks=1` writes
//! (docs/adr/0052-a-leader-holds-acks-1-writes.md).

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{BrokerId, ControllerEpoch, LeaderEpoch, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// The controller sends this byte on a broker's session stream to ask for a heartbeat at once.
/// Older brokers take any byte for a keep-alive.
pub const HEARTBEAT_PROMPT: u8 = b'!';

/// Identifies one [`HoldRequest`] among the requests of all controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRequestId {
    pub controller_epoch: ControllerEpoch,
    pub number: u64,
}

/// What the controller asks of a broker in a heartbeat reply. Each request replaces the previous
/// one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRequest {
    pub id: HoldRequestId,
    /// How long after this heartbeat the controller fences a silent broker.
    pub session_ms: u64,
    /// The metadata up to this offset has every election that was decided before this reply.
    pub metadata_offset: i64,
    /// The partitions for which a change of leader is planned.
    pub partitions: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
}

/// What a broker reports in a heartbeat about the partitions whose `acks=1` writes it was asked to
/// hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HoldReport {
    /// The latest request that the broker has received.
    pub request: Option<HoldRequestId>,
    pub partitions: BTreeMap<TopicId, BTreeMap<PartitionIndex, Successors>>,
    /// Set when a controlled shutdown nears its deadline. The controller then elects without
    /// waiting.
    pub is_out_of_time: bool,
}

/// The replicas that can take over a partition whose `acks=1` writes are held, without losing an
/// acknowledged record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successors {
    pub leader_epoch: LeaderEpoch,
    pub replicas: Vec<BrokerId>,
}
