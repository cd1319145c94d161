//! What a running broker reports about its replicas, disks and links in every heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use super::unverified::UnverifiedLogs;
use crate::image::PartitionImage;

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
    /// The leaders from which this broker has recently been fetching as fast as it could.
    pub saturated: BTreeSet<BrokerId>,
    pub disks: BTreeMap<DirectoryId, DiskCondition>,
    /// How promptly the disk of each log directory syncs. Failed directories are omitted, and
    /// brokers of older releases report no directories.
    pub syncs: BTreeMap<DirectoryId, SyncStatus>,
    pub unverified: UnverifiedLogs,
    /// Whether the broker can neither open files nor accept connections.
    pub lacks_descriptors: bool,
    /// The broker's estimate of the round trip to the active controller, or 0 if it has none.
    pub round_trip_ms: u16,
}

/// How promptly a log directory's disk completes its operations. The variants are ordered from best
/// to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SyncStatus {
    /// A sync has just completed in time, and no operation was late recently.
    InTime,
    /// The disk has had no recent sync, so its speed is unknown.
    Idle,
    /// An operation is late, or recently was.
    Late,
    /// All operations have been late for several seconds.
    Hung,
}

/// What the active controller has concluded about a hung disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HangVerdict {
    /// None of the cluster's other disks syncs in time either. The hung log directory stays in use,
    /// because switching to other disks would not help.
    Shared,
    /// Some partition needs the hung log directory, so the directory stays online. A replica in
    /// that directory gives up its leadership or ISR membership only if another replica can take
    /// its place.
    Needed,
    /// No partition needs the hung log directory, so the directory goes offline until it recovers.
    Dispensable,
}

/// What a heartbeat's response says about the cluster's disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskOrders {
    /// Whether the broker should sync its idle disks, so that the controller can compare a slow
    /// disk with them.
    pub probe: bool,
    /// The controller's verdict on each hung log directory in the cluster. A directory that has no
    /// verdict yet is omitted.
    pub hung: BTreeMap<DirectoryId, HangVerdict>,
}

impl DiskOrders {
    /// Returns the partition's replicas whose log directory is hung but stays online because some
    /// partition needs it. See [`HangVerdict::Needed`].
    pub fn hung_replicas(&self, partition: &PartitionImage) -> BTreeSet<BrokerId> {
        let is_hung = |replica: &BrokerId| {
            let directory = partition.directory(*replica);
            directory.and_then(|directory| self.hung.get(&directory)) == Some(&HangVerdict::Needed)
        };
        partition.replicas.iter().copied().filter(is_hung).collect()
    }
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
