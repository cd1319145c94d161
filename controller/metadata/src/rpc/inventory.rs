//! What a broker reports about its disks while the cluster is being recovered.

use kuorum_protocol::{
    DirectoryId, IncarnationId, LeaderEpoch, Offset, PartitionIndex, ProducerId, QuorumId,
    Timestamp, TopicId,
};
use serde::{Deserialize, Serialize};

use crate::archive::RemoteLog;

/// GET → [`Inventory`]. POST takes an array of [`StrayReport`], puts those unused logs back into
/// use, and returns the new [`Inventory`]. Both return 409 unless the broker is waiting for a
/// cluster recovery.
pub const PATH_INVENTORY: &str = "/internal/v1/inventory";

/// Every log on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The process that answered.
    pub incarnation_id: IncarnationId,
    /// The id of the controller quorum that the broker's logs belong to, and the ids of any lost
    /// quorums from which that quorum was recovered.
    pub quorum_ids: Vec<QuorumId>,
    /// Whether one of the broker's log directories could not be read. If so, the broker may have
    /// more partition logs than this response lists.
    pub some_offline: bool,
    pub logs: Vec<LogReport>,
    pub strays: Vec<StrayReport>,
}

/// An open log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub directory: DirectoryId,
    /// The leader epoch of the last record, or `None` if the log has no records.
    pub last_epoch: Option<LeaderEpoch>,
    #[serde(default)]
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub bytes: u64,
    /// The size of the first segment, which retention would delete first.
    pub first_segment_bytes: u64,
    /// The highest timestamp in the first segment.
    pub first_segment_time: Option<Timestamp>,
    /// The timestamp of the most recently appended records.
    pub last_time: Option<Timestamp>,
    pub highest_producer_id: Option<ProducerId>,
    /// Whether the log was found to have lost records when it was opened.
    pub damaged: bool,
    /// Whether the log was an unused (stray) log until this recovery put it back into use.
    pub restored: bool,
    /// What the replica last saved about the archived part of its partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteLog>,
}

/// A stray log: a partition log that its broker no longer uses but has kept on disk. It is not
/// opened until the operator confirms the cluster recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StrayReport {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub directory: DirectoryId,
    /// The name of its directory, which ends in `-stray`.
    pub name: String,
    pub bytes: u64,
}
