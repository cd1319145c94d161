//! What a restarted broker reports about the replicas that may be older copies.

use std::collections::BTreeMap;

use kuorum_protocol::{LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// The replicas that kept their place in the ISR or the ELR across a restart, and have neither led
/// nor caught up since. Each has its log's end as of a partition epoch.
pub type UnverifiedLogs = BTreeMap<TopicId, Vec<(PartitionIndex, PartitionEpoch, LogEnd)>>;

/// The leader epoch of a log's last record, if it has records, and its end offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd(pub Option<LeaderEpoch>, pub Offset);

impl LogEnd {
    /// Whether this log is more complete than `other`. A later epoch beats a higher offset, but a
    /// log that retention has emptied can only be compared by its offset.
    #[must_use]
    pub fn is_after(self, other: Self) -> bool {
        match (self.0, other.0) {
            (Some(own), Some(others)) if own != others => own > others,
            _ => self.1 > other.1,
        }
    }
}
