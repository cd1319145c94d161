//! Checks of whether a node, or a whole rack, can be stopped safely.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::HealthReason;

/// Whether one node can be stopped safely now. A broker and a controller with the same id count as
/// one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopCheck {
    pub id: i32,
    /// The roles that were checked.
    pub roles: Vec<NodeRole>,
    /// The host name or IP address that other brokers and controllers use to connect to this node.
    pub host: String,
    /// True if `obstacles` is empty. The answer assumes that no other node stops.
    pub safe: bool,
    /// The reasons why stopping the node is unsafe. The codes `TOO_FEW_IN_SYNC` and
    /// `TOO_FEW_CONTROLLERS_UP` clear once other nodes catch up. `TOO_FEW_REPLICAS`,
    /// `TOO_FEW_RACKS` and `TOO_FEW_VOTERS` remain even when every node is up and in sync.
    /// `OTHER_BROKER_REFUSES_LOGINS` clears with that broker's first login.
    pub obstacles: Vec<HealthReason>,
    /// Whether the node is running and up to date: a broker's replicas are in sync, and a
    /// controller has applied the metadata log.
    pub caught_up: bool,
    /// Whether the node is the active controller.
    pub active_controller: bool,
    /// The broker's epoch, which changes when it restarts.
    pub broker_epoch: Option<i64>,
    /// When the controller started, in epoch milliseconds by its own clock; `null` if it did not
    /// respond or does not report the time.
    pub controller_started_at_ms: Option<i64>,
    /// The broker's listeners with TLS or SASL on which nobody has logged in since the broker
    /// started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused_listeners: Vec<String>,
}

impl StopCheck {
    /// An obstacle code. The node is unsafe to stop because some of its partitions need all of
    /// their replicas to meet `min.insync.replicas`.
    pub const TOO_FEW_REPLICAS: &str = "TOO_FEW_REPLICAS";
    /// An obstacle code. The node is unsafe to stop because the other replicas of some of its
    /// partitions are in too few racks to meet `min.insync.racks`.
    pub const TOO_FEW_RACKS: &str = "TOO_FEW_RACKS";
    /// An obstacle code. The node is unsafe to stop because the controller quorum needs all of its
    /// voters for a majority.
    pub const TOO_FEW_VOTERS: &str = "TOO_FEW_VOTERS";

    /// Whether this reason not to stop a node still applies when every node is up and in sync, so
    /// that waiting will not clear it.
    #[must_use]
    pub fn is_lasting(obstacle: &HealthReason) -> bool {
        [
            Self::TOO_FEW_REPLICAS,
            Self::TOO_FEW_RACKS,
            Self::TOO_FEW_VOTERS,
        ]
        .contains(&obstacle.code.as_str())
    }
}

/// For each node, whether it can be stopped safely now. Sorted by node id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopChecks {
    pub items: Vec<StopCheck>,
}

/// Whether all brokers and controllers of one rack can be stopped together now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RackStopCheck {
    pub rack: String,
    /// The rack's brokers that were checked.
    pub brokers: Vec<i32>,
    /// The rack's voters that were checked.
    pub voters: Vec<u64>,
    /// The voters whose rack is unknown, because they have no `broker.rack` or did not respond. The
    /// check does not rely on them for the quorum's majority.
    pub voters_without_rack: Vec<u64>,
    /// True if `obstacles` is empty. The answer assumes that no node outside the rack stops.
    pub safe: bool,
    /// The reasons why stopping the rack is unsafe, with the same codes as for one node.
    /// `VOTER_RACK_UNKNOWN` means that the quorum's majority depends on voters that have no
    /// `broker.rack`, and so may be in this rack.
    pub obstacles: Vec<HealthReason>,
}

/// A role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    Broker,
    Controller,
}

/// The parameters of a stop check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct StopCheckQuery {
    /// Check only whether the node's broker, or only its controller, can be stopped. Use this if a
    /// broker and a controller have the same id but run as separate processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub role: Option<NodeRole>,
}
