//! The balancer's cluster-wide settings.

use std::time::Duration;

use kuorum_protocol::BrokerId;

use crate::image::{KUORUM_VERSION, MetadataImage, OPERATIONS_LEVEL};

pub const MODE: &str = "balancer.mode";
pub const REPLACE_AFTER: &str = "balancer.replace.after.ms";
pub const RATE: &str = "balancer.throttled.rate";

/// The values of `balancer.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Moves replicas only off brokers that are being decommissioned.
    Off,
    /// Like `Off`, and also replaces the replicas of brokers and log directories that stay offline.
    Heal,
    /// Like `Heal`, and also balances disk usage, rack placement, replica counts and preferred
    /// leaders.
    Balance,
}

/// The settings that planning depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub mode: Mode,
    pub replace_after: Duration,
}

impl Settings {
    /// Returns the current settings. The mode is `Off` until `kuorum.version` is high enough that
    /// every node can read the balancer's metadata records.
    pub fn of(image: &MetadataImage) -> Self {
        let mode = match image.cluster_value(MODE).as_deref() {
            _ if image.feature(KUORUM_VERSION) < OPERATIONS_LEVEL => Mode::Off,
            Some("heal") => Mode::Heal,
            Some("balance") => Mode::Balance,
            _ => Mode::Off,
        };
        let millis = image.cluster_number(REPLACE_AFTER).unsigned_abs();
        Self {
            mode,
            replace_after: Duration::from_millis(millis),
        }
    }
}

/// Returns a broker's replication throttle. `name` is the leader or the follower rate setting. A
/// rate set by an operator takes precedence. Otherwise, `balancer.throttled.rate` applies while any
/// balancer move is running.
pub fn throttle(image: &MetadataImage, broker: BrokerId, name: &str) -> i64 {
    match image.broker_number(broker, name) {
        i64::MAX if image.balancer_moves().next().is_some() => image.cluster_number(RATE),
        rate => rate,
    }
}
