//! Brokers, as seen by the controllers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Broker {
    pub id: i32,
    pub state: BrokerState,
    /// Milliseconds since the controller last heard from the broker. Present only if the broker's
    /// heartbeat is overdue but the broker is still considered alive, which suggests that it has
    /// just failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// Whether an operator has asked to drain the broker of partition leadership. If so, leadership
    /// is moved away from it, whatever its `state`, until `POST /brokers/{id}/undrain` is called.
    #[serde(default)]
    pub draining: bool,
    /// Whether all replicas are being moved off the broker so that it can be removed (`POST
    /// /brokers/{id}/decommission`).
    #[serde(default)]
    pub decommissioning: bool,
    /// The metadata log offset of the broker's registration (KIP-631).
    pub broker_epoch: i64,
    /// Identifies this run of the broker process.
    pub incarnation_id: String,
    pub rack: Option<String>,
    /// The rack that the broker had before it registered with `rack`. While this is present, the
    /// broker counts for no rack in `min.insync.racks`. It is cleared when the broker returns with
    /// its former rack, or by `POST /racks/{rack}/confirm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_rack: Option<String>,
    pub listeners: Vec<ListenerAddress>,
    /// The `host:port` of the broker's health and metrics endpoints.
    pub http: String,
    /// The broker's online log directories.
    pub directories: Vec<String>,
    /// The broker's software version.
    pub version: String,
    /// The number of partitions that the broker leads.
    pub leaders: usize,
    /// The number of replicas assigned to the broker.
    pub replicas: usize,
    /// The maximum number of replicas that the broker can host: half of its open file limit. Absent
    /// if the broker does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_limit: Option<u32>,
    /// The number of the broker's replicas that are in sync.
    pub in_sync: usize,
}

/// The state of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BrokerState {
    /// Registered and serving.
    Active,
    /// Serving as a follower. The broker leads a partition only if no other replica can.
    Draining,
    /// Registered, but missing heartbeats or not caught up yet. The broker leads no partitions.
    Fenced,
    /// Handing over leadership before it stops.
    ShuttingDown,
}

/// An address of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListenerAddress {
    /// `CLIENT` or `INTERNAL`.
    pub name: String,
    pub host: String,
    pub port: u16,
    pub security_protocol: String,
}
