//! Checks of whether a node can be stopped safely.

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
    /// `TOO_FEW_CONTROLLERS_UP` clear once other nodes catch up. `TOO_FEW_REPLICAS` and
    /// `TOO_FEW_VOTERS` remain even when every node is up and in sync. `OTHER_BROKER_REFUSES_LOGINS`
    /// clears with that broker's first login.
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
    /// An obstacle code. The node is unsafe to stop because the controller quorum needs all of its
    /// voters for a majority.
    pub const TOO_FEW_VOTERS: &str = "TOO_FEW_VOTERS";

    /// Whether this reason not to stop a node still applies when every node is up and in sync, so
    /// that waiting will not clear it.
    #[must_use]
    pub fn is_lasting(obstacle: &HealthReason) -> bool {
        [Self::TOO_FEW_REPLICAS, Self::TOO_FEW_VOTERS].contains(&obstacle.code.as_str())
    }
}

/// For each node, whether it can be stopped safely now. Sorted by node id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopChecks {
    pub items: Vec<StopCheck>,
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
