//! Partitions, with the log offsets that their leaders report.
//!
//! Invariant: data that could not be fetched is `null`, and the response lists the unreachable
//! brokers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A page of partitions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PartitionPage {
    pub items: Vec<Partition>,
    pub next_page_token: Option<String>,
    /// Brokers that did not respond in time.
    pub unreachable_brokers: Vec<i32>,
}

/// The state of one partition, and the ids of the brokers that did not respond when the controller
/// asked them about that partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PartitionDetail {
    #[serde(flatten)]
    pub partition: Partition,
    pub unreachable_brokers: Vec<i32>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Partition {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// The replicas in assignment order; the first is the preferred leader. During a reassignment,
    /// includes the replicas being added and removed.
    pub replicas: Vec<i32>,
    /// Replicas that a running reassignment adds.
    #[serde(default)]
    pub adding_replicas: Vec<i32>,
    /// Replicas that a running reassignment removes when it completes.
    #[serde(default)]
    pub removing_replicas: Vec<i32>,
    /// In-sync replicas. If the partition has no leader: those that were in sync last.
    pub isr: Vec<i32>,
    /// Out-of-sync replicas: assigned, but not in `isr`.
    pub osr: Vec<i32>,
    /// Eligible leader replicas (KIP-966).
    pub elr: Vec<i32>,
    /// If the partition has no leader: the replicas that were eligible to lead but restarted with
    /// records missing. The most recently eligible replica is last.
    #[serde(default)]
    pub last_known_elr: Vec<i32>,
    /// Replicas that started with an empty log, because they are new or lost their data, and have
    /// not been in sync since.
    #[serde(default)]
    pub unfilled: Vec<i32>,
    /// If the partition has no leader: the replica that an unclean election would choose now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_heir: Option<i32>,
    /// The rack without which the partition acknowledges records, because an operator has given the
    /// rack up. The waiver ends when the ISR spans `min.insync.racks` racks again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waived_rack: Option<String>,
    pub log_start_offset: Option<i64>,
    /// Consumers can read below this offset.
    pub high_watermark: Option<i64>,
    /// `read_committed` consumers can read below this offset.
    pub last_stable_offset: Option<i64>,
    /// The leader's log end offset (exclusive).
    pub log_end_offset: Option<i64>,
    /// For a compacted topic: the bytes in the leader's log that are eligible for compaction and
    /// have never been compacted. Excludes the active segment and records newer than
    /// `min.compaction.lag.ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dirty_bytes: Option<u64>,
    /// `dirty_bytes` as a fraction of all bytes eligible for compaction, from 0 to 1. Compaction is
    /// due above `min.cleanable.dirty.ratio`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dirty_ratio: Option<f64>,
    /// True if the partition has no leader. The log offsets in this response are then the last ones
    /// that a leader reported, or `null` if none are known.
    pub stale: bool,
    /// If `stale` is true: how long ago the last leader reported these offsets, in milliseconds.
    /// The offsets do not reflect later writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_ms_ago: Option<u64>,
    pub replica_states: Vec<Replica>,
}

/// One replica of a partition, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    pub broker: i32,
    pub state: ReplicaState,
    /// The replica's log end offset (exclusive).
    pub leo: Option<i64>,
    /// The number of records that the replica is behind the leader.
    pub lag: Option<i64>,
    pub last_fetch_ms_ago: Option<u64>,
    pub caught_up_ms_ago: Option<u64>,
}

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    Leader,
    InSync,
    OutOfSync,
    /// The replica's broker is fenced or not registered.
    Offline,
}
