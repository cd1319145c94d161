//! The part of a heartbeat and its reply that decides when a leader holds (delays) `acks=1` writes
//! (docs/adr/0052-a-leader-holds-acks-1-writes.md).

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{BrokerId, ControllerEpoch, LeaderEpoch, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// The controller sends this byte on a broker's session stream to ask for an immediate heartbeat.
/// Older brokers treat every byte as a keep-alive, so they ignore the request.
pub const HEARTBEAT_PROMPT: u8 = b'!';

/// Identifies one [`HoldRequest`] (a request to delay `acks=1` writes), uniquely across all
/// controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRequestId {
    pub controller_epoch: ControllerEpoch,
    pub number: u64,
}

/// The part of a heartbeat reply that tells a broker which partitions' `acks=1` writes to hold
/// (delay) for a planned change of leader. Each request replaces the previous one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRequest {
    pub id: HoldRequestId,
    /// The broker's session timeout. The controller fences the broker if no further heartbeat
    /// arrives within this time.
    pub session_ms: u64,
    /// An offset in the metadata log. The log up to this offset contains every leader election that
    /// was decided before this reply.
    pub metadata_offset: i64,
    /// The partitions for which a change of leader is planned.
    pub partitions: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
}

/// The part of a heartbeat that answers a [`HoldRequest`]. For each partition in which the broker
/// is delaying `acks=1` writes, it lists the followers that have caught up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HoldReport {
    /// The id of the latest `HoldRequest` that the broker has received.
    pub request: Option<HoldRequestId>,
    pub partitions: BTreeMap<TopicId, BTreeMap<PartitionIndex, Successors>>,
    /// Set when the broker's controlled shutdown nears its deadline. The controller then elects new
    /// leaders without waiting for this broker to report which followers have caught up.
    pub is_out_of_time: bool,
}

/// The replicas that can become a partition's leader without losing an acknowledged record, as long
/// as the current leader keeps delaying `acks=1` writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successors {
    pub leader_epoch: LeaderEpoch,
    pub replicas: Vec<BrokerId>,
}
