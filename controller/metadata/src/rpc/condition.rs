//! What a running broker reports about its replicas, disks and links in every heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use super::unverified::UnverifiedLogs;

/// The most damaged replicas that one heartbeat lists, which bounds its size.
pub const MAX_DAMAGED: usize = 10_000;

/// A broker's current condition. Each report replaces the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// The replicas that await repair.
    pub damaged: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
    /// The brokers whose internal listener did not answer this broker's latest request.
    pub unreachable: BTreeSet<BrokerId>,
    pub disks: BTreeMap<DirectoryId, DiskCondition>,
    pub unverified: UnverifiedLogs,
    /// Whether the broker can neither open files nor accept connections.
    pub lacks_descriptors: bool,
}

/// The condition of the disk that holds one of a node's directories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskCondition {
    pub path: String,
    /// Zero if the file system does not report its space.
    pub total_bytes: u64,
    pub available_bytes: u64,
    /// Whether the disk is full or nearly so.
    pub is_low: bool,
    /// Whether no more than the reserve is left.
    pub is_full: bool,
    /// The median duration of recent syncs, or `None` if there were too few.
    pub sync_ms: Option<u64>,
}
