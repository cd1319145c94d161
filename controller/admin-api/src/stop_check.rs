//! Whether a node may stop now.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::HealthReason;

/// Whether one node may stop now. A broker and a controller with the same id count as one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopCheck {
    pub id: i32,
    /// The roles that were checked.
    pub roles: Vec<NodeRole>,
    /// The host at which the other nodes reach this one.
    pub host: String,
    /// True exactly if there are no obstacles. It holds only while no other node stops.
    pub safe: bool,
    /// What a stop would break. The codes are `TOO_FEW_IN_SYNC` and `TOO_FEW_CONTROLLERS_UP`, which
    /// pass when other nodes catch up, and `TOO_FEW_REPLICAS` and `TOO_FEW_VOTERS`, which do not.
    pub obstacles: Vec<HealthReason>,
    /// Whether the node is running, its replicas are in sync and its controller has applied the log.
    pub caught_up: bool,
    /// Whether the node is the active controller.
    pub active_controller: bool,
    /// The broker's epoch, which changes when it restarts.
    pub broker_epoch: Option<i64>,
    /// When the controller started, by its own clock; `null` if it does not say or does not respond.
    pub controller_started_at_ms: Option<i64>,
}

impl StopCheck {
    /// The obstacle of partitions that need every one of their replicas.
    pub const TOO_FEW_REPLICAS: &str = "TOO_FEW_REPLICAS";
    /// The obstacle of a quorum that needs every one of its voters.
    pub const TOO_FEW_VOTERS: &str = "TOO_FEW_VOTERS";

    /// Whether an obstacle remains even when every node is up and in sync.
    #[must_use]
    pub fn is_lasting(obstacle: &HealthReason) -> bool {
        [Self::TOO_FEW_REPLICAS, Self::TOO_FEW_VOTERS].contains(&obstacle.code.as_str())
    }
}

/// The checks of all nodes, by id.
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
    /// Check only this role, for a broker and a controller that share an id but not a process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub role: Option<NodeRole>,
}
