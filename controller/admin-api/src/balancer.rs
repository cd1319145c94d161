//! The balancer, and the decommissioning of brokers.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The values of the cluster setting `balancer.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BalancerMode {
    /// Replicas move only for a decommission.
    Off,
    /// The replicas of lost brokers and log directories are replaced too.
    Heal,
    /// Disks, racks, replica counts and preferred leaders are evened out too.
    Balance,
}

/// The query of `GET /balancer`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BalancerQuery {
    /// Shows what the balancer would do in this mode. Nothing is changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub mode: Option<BalancerMode>,
}

/// What the balancer does, and what holds it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Balancer {
    /// The mode in force, also in a preview of another one.
    pub mode: BalancerMode,
    /// How long a broker must be out before its replicas are replaced.
    pub replace_after_ms: u64,
    /// The bytes per second that a broker sends for moves, unless it has a rate of its own.
    pub throttle: i64,
    /// The running moves, then those that start next.
    pub moves: Vec<BalancerMove>,
    /// At least this many more moves wait for their turn.
    pub queued: usize,
    pub blockers: Vec<BalancerBlocker>,
    pub brokers: Vec<BalancerBroker>,
    /// Whether the caller's ACLs may hide moves and partition names; omitted if they hide none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A move of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerMove {
    pub topic: String,
    pub partition: i32,
    /// `decommission`, `heal`, `disk`, `rack`, `replicas` or `leaders`.
    pub goal: String,
    /// `running` or `planned`.
    pub state: String,
    /// The target replicas, preferred leader first.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// The size of one replica, as measured up to ten seconds ago.
    pub size_bytes: Option<u64>,
    /// The bytes that the added replicas had yet to copy at that time.
    pub bytes_remaining: Option<u64>,
}

/// Something that keeps replicas from moving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerBlocker {
    /// Such as `WAITING`, `NO_BROKER`, `NO_ROOM` or `MOVE_STALLED`.
    pub code: String,
    /// The broker whose replicas are held back; `null` if the blocker concerns all brokers.
    pub broker: Option<i32>,
    /// The number of partitions that are held back, or 0 if it concerns no particular ones.
    pub partitions: usize,
    /// Some of these partitions, as `topic-index`.
    pub sample: Vec<String>,
    /// The cause, and what to do about it.
    pub message: String,
}

/// A broker as the balancer sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerBroker {
    pub id: i32,
    /// `serving`, `draining`, `out`, `lost` or `decommissioning`.
    pub state: String,
    /// How long the broker has been out. Time under an earlier active controller does not count,
    /// nor does time in which a third or more of the brokers were out.
    pub out_ms: Option<u64>,
    pub replicas: usize,
    /// The space on the file systems of the broker's log directories, if it reported that.
    pub used_bytes: Option<u64>,
    pub available_bytes: Option<u64>,
}

/// The progress of a broker's decommission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Decommission {
    pub broker: i32,
    pub state: DecommissionState,
    /// Whether the broker is fenced, so that it can be unregistered once it is empty.
    pub stopped: bool,
    /// The number of replicas that the broker still has.
    pub replicas: usize,
    /// The size of those of them whose size is known.
    pub bytes: u64,
    /// The running and planned moves that take a replica from the broker.
    pub moves: Vec<BalancerMove>,
    pub blockers: Vec<BalancerBlocker>,
    /// Whether the caller's ACLs may hide moves and partition names; omitted if they hide none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// The stages of a decommission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DecommissionState {
    /// The broker is not being decommissioned.
    None,
    Moving,
    /// The broker has no replicas left, and may be switched off.
    Done,
}
