//! Types for the balancer, which moves partition replicas between brokers automatically, and for
//! the decommissioning of brokers.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The values of the cluster setting `balancer.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BalancerMode {
    /// Moves replicas only off brokers that are being decommissioned, and orders replicas by
    /// `leader.preferred.racks`.
    Off,
    /// Like `off`, and also replaces the replicas of brokers and log directories that stay offline.
    /// When a rack returns, spreads the replaced replicas over the racks again.
    Heal,
    /// Like `heal`, and also balances disk usage, rack placement, replica counts and preferred
    /// leaders.
    Balance,
}

/// The query of `GET /balancer`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BalancerQuery {
    /// Preview what the balancer would do in this mode, without changing anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub mode: Option<BalancerMode>,
}

/// The balancer's running and planned replica moves, and anything that blocks them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Balancer {
    /// The configured `balancer.mode`, even if the request previews another mode.
    pub mode: BalancerMode,
    /// How long a broker must be offline before its replicas are recreated on other brokers, in
    /// milliseconds.
    pub replace_after_ms: u64,
    /// The replication throttle for the balancer's moves, in bytes per second per broker. A
    /// replication throttle that an operator has set takes precedence.
    pub throttle: i64,
    /// The running moves, followed by the moves that will start next.
    pub moves: Vec<BalancerMove>,
    /// How many more replica moves are waiting to start, beyond those listed in `moves`. The true
    /// number may be higher.
    pub queued: usize,
    pub blockers: Vec<BalancerBlocker>,
    pub brokers: Vec<BalancerBroker>,
    /// True if the caller's ACLs may hide some moves and partition names from this response.
    /// Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A reassignment of one partition by the balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerMove {
    pub topic: String,
    pub partition: i32,
    /// The reason for the move: `decommission`, `heal` (replacing a lost replica), `preferred_racks`
    /// (ordering the replicas by `leader.preferred.racks`), or the balancing of `disk`, `rack`,
    /// `replicas` or `leaders`.
    pub goal: String,
    /// `running` or `planned`.
    pub state: String,
    /// The target replicas, preferred leader first.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// The size of one replica, as measured up to ten seconds ago.
    pub size_bytes: Option<u64>,
    /// The bytes that the new replicas still had to copy, as measured up to ten seconds ago.
    pub bytes_remaining: Option<u64>,
}

/// A condition that prevents the balancer from moving some replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerBlocker {
    /// The kind of obstacle, such as `WAITING`, `NO_BROKER`, `NO_ROOM`, `TOO_FEW_RACKS` or
    /// `MOVE_STALLED`.
    pub code: String,
    /// The broker whose replicas cannot be moved; `null` if the obstacle applies to all brokers.
    pub broker: Option<i32>,
    /// The number of partitions that cannot be moved; 0 if the obstacle is not specific to any
    /// partitions.
    pub partitions: usize,
    /// A sample of the blocked partitions, as `topic-index`.
    pub sample: Vec<String>,
    /// The cause, and what to do about it.
    pub message: String,
}

/// A broker as the balancer sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerBroker {
    pub id: i32,
    /// `serving`, `draining`, `out` (offline, but may still return), `lost` (offline for at least
    /// `balancer.replace.after.ms`) or `decommissioning`.
    pub state: String,
    /// How long the broker has been offline, in milliseconds. The timer restarts when the active
    /// controller changes, and pauses while a third or more of the brokers are offline.
    pub out_ms: Option<u64>,
    pub replicas: usize,
    /// The used space on the file systems that hold the broker's log directories, in bytes; `null`
    /// if the broker did not report it.
    pub used_bytes: Option<u64>,
    pub available_bytes: Option<u64>,
}

/// The progress of a broker's decommission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Decommission {
    pub broker: i32,
    pub state: DecommissionState,
    /// Whether the broker is fenced. A fenced broker can be unregistered once it has no replicas.
    pub stopped: bool,
    /// The number of replicas that the broker still has.
    pub replicas: usize,
    /// The total size of the broker's remaining replicas, in bytes. Replicas of unknown size are
    /// not counted.
    pub bytes: u64,
    /// The running and planned moves that take a replica off this broker.
    pub moves: Vec<BalancerMove>,
    pub blockers: Vec<BalancerBlocker>,
    /// True if the caller's ACLs may hide some moves and partition names from this response.
    /// Omitted otherwise.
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
