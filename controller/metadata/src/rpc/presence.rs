//! What every node regularly tells every controller, so that a standby is ready to take over.

use kuorum_protocol::{BrokerEpoch, BrokerId, Timestamp};
use serde::{Deserialize, Serialize};

/// POST, [`PresenceRequest`] → [`ControllerRole`]. Older controllers respond with 404.
pub const PATH_PRESENCE: &str = "/rpc/v1/brokers/presence";
/// POST, no body → the controller's wall time. Older controllers respond with 404.
pub const PATH_TIME: &str = "/rpc/v1/time";
/// A POST to this path on a broker, without a body, returns the broker's [`ExpiryTime`], or `null`
/// while the broker is starting. Brokers of older releases respond with 404.
pub const PATH_EXPIRY_TIME: &str = "/internal/v1/expiry-time";

/// A broker's sign of life to a controller that does not get its heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresenceRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The broker's heartbeat interval, which determines its default session timeout.
    pub interval_ms: u64,
    pub report: NodeReport,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControllerRole {
    Active,
    /// It has just heard from the quorum's leader, so its metadata is current.
    Standby,
    Leaderless,
}

/// Problems with a node's machine and network, for the health report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The controllers that do not answer this node.
    pub unreachable: Vec<u64>,
    /// A name lookup that is slow or has failed.
    pub lookup_problem: Option<String>,
    /// Whether the node's stderr fails or is not read.
    pub log_blocked: bool,
    /// A controller's slowest recent disk write, if that is too slow for its election timeout.
    pub slow_write_ms: Option<u64>,
    /// The fastest of a controller's last few disk writes, unless it has been idle for long.
    pub write_ms: Option<u64>,
    pub clock_skew: ClockSkew,
}

/// The differences between a broker's time and other clocks, in seconds. A positive value means
/// that the other clock is ahead. All fields are empty if the clocks agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockSkew {
    /// The clock of the broker's own machine.
    pub own: Option<i64>,
    /// Controllers' clocks, with their ids.
    pub controllers: Vec<(u64, i64)>,
    /// Set while the broker's expiry clock lags behind its ordinary time. The expiry clock decides
    /// when data expires.
    #[serde(default)]
    pub expiry: Option<ExpirySkew>,
}

/// How far the clock that a broker uses to expire data is behind the broker's ordinary time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpirySkew {
    /// The expiry clock minus the broker's ordinary time, in seconds. The value is negative,
    /// because the expiry clock is behind. [`ClockSkew`] uses the same sign convention.
    pub seconds: i64,
    /// The number of seconds until the broker moves its expiry clock forward to catch up. The
    /// broker schedules that step only after the later time has been confirmed, so this field is
    /// `None` until then.
    pub remaining_seconds: Option<u64>,
}

/// The time that a broker uses to decide which data has expired. A broker that is starting asks the
/// other brokers for this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryTime {
    pub time: Timestamp,
    /// The next scheduled forward step of the clock that the broker uses to expire data. The first
    /// value is the time that the clock will step to. The second value is the number of
    /// milliseconds until the step.
    pub next: Option<(Timestamp, u64)>,
}
