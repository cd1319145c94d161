//! The brokers' routes for repairing logs, and for reporting their damage.

use std::ops::Range;

use kuorum_protocol::{Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// GET → an array of [`DamageReport`].
pub const PATH_DAMAGE: &str = "/internal/v1/damage";
/// POST: a broker asks another for part of a replica's log, to repair its own.
pub const PATH_REPAIR: &str = "/internal/v1/repair";

/// A replica that is damaged, or has files that were set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageReport {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The lowest offset that awaits a repair.
    pub damaged_at: Option<Offset>,
    /// Why the last attempt at the repair failed.
    pub obstacle: Option<String>,
    pub set_aside: Vec<SetAsideFile>,
}

/// A file with bytes that were removed from a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAsideFile {
    pub path: String,
    /// The offsets that every replica lacked, if the file stands for such a range.
    pub lost: Option<Range<Offset>>,
}
