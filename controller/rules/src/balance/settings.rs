//! The balancer's cluster-wide settings.

use std::time::Duration;

use kuorum_metadata::image::{KUORUM_VERSION, MetadataImage, OPERATIONS_LEVEL};

pub const MODE: &str = "balancer.mode";
pub const REPLACE_AFTER: &str = "balancer.replace.after.ms";

/// The values of `balancer.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Moves replicas only off brokers that are being decommissioned.
    Off,
    /// Like `Off`, and also replaces the replicas of brokers and log directories that stay offline.
    /// If that crowded a rack, the replicas are spread again once the lost rack is back.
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
