//! What the metadata records about the archive, the object store that holds old records and restore
//! points.
//!
//! Invariant: the metadata is the only authority on what the archive holds of a partition, so no
//! election or loss of a local file shortens its history.

use std::time::Duration;

use kuorum_protocol::crc::crc32c;
use kuorum_protocol::{LeaderEpoch, Offset, QuorumId, Timestamp};
use serde::{Deserialize, Serialize};

/// Returns the start of the keys under which a quorum writes.
pub fn prefix(cluster_id: &str, quorum_id: QuorumId) -> String {
    format!("{cluster_id}/{quorum_id}")
}

/// Returns the [`prefix`] of the quorum that wrote an object.
pub fn prefix_of(key: &str) -> Option<&str> {
    let (end, _) = key.match_indices('/').nth(1)?;
    Some(&key[..end])
}

/// An immutable object, and what a reader checks it against.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectRef {
    /// The path below the archive's URL. It starts with a [`prefix`].
    pub key: String,
    pub size: u64,
    pub crc: u32,
}

/// The archived part of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RemoteLog {
    /// The number of commits so far. Advancing `start` alone does not count.
    pub version: u64,
    /// The first retained offset. It may pass `end`, because retention does not wait for uploads.
    pub start: Offset,
    /// The offset after the last archived record.
    pub end: Offset,
    /// The leader epoch of the batch before `end`.
    pub last_epoch: Option<LeaderEpoch>,
    pub manifest: Option<ObjectRef>,
    pub bytes: u64,
    /// Whether replicas may lack archived records. If so, `start` is the partition's log start.
    pub tiered: bool,
    /// By the leader's clock.
    pub committed_at: Timestamp,
    /// Whether the topic had `remote.storage.enable` while the log was tiered. A restored log is
    /// tiered without it, and `remote.log.delete.on.disable` must not delete its records.
    pub remote_storage: bool,
    /// When all chunks were last written anew.
    pub replaced_at: Option<Timestamp>,
    pub summary: Option<ChunkSummary>,
}

/// Lets retention decide whether a chunk has expired without reading the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChunkSummary {
    /// The offset after the first chunk.
    pub first_end: Offset,
    pub first_bytes: u64,
    /// The highest timestamp in the first chunk.
    pub first_newest: Timestamp,
    /// The highest timestamp in all chunks.
    pub newest: Timestamp,
}

impl RemoteLog {
    /// Whether the archive may hold the only copy of some records.
    pub fn has_remote_records(&self) -> bool {
        self.tiered && self.start < self.end
    }

    /// Returns the contents of a replica's copy: JSON, followed by its CRC-32C.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).expect("a remote log serializes to JSON");
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// Reads a replica's copy, unless it is damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (json, crc) = bytes.split_last_chunk()?;
        let is_intact = crc32c(json) == u32::from_be_bytes(*crc);
        serde_json::from_slice(json).ok().filter(|_| is_intact)
    }
}

/// Whole batches of one partition within a tail, the object that a broker uploads for a restore
/// point.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TailRange {
    pub key: String,
    pub position: u64,
    pub size: u64,
    pub crc: u32,
    pub start: Offset,
    pub end: Offset,
}

/// What a restored partition's leader must load before it serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PendingRestore {
    pub start: Offset,
    pub end: Offset,
    /// The batches after the archived end, in offset order.
    pub tails: Vec<TailRange>,
}

/// Where a partition's restored records end. It outlives the [`PendingRestore`], because the old
/// producers are forgotten only before the first new write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredLog {
    /// The leader epoch in which the restore began. Every restored record has a lower one.
    pub since: LeaderEpoch,
    pub end: Offset,
}

/// A topic's archive settings. They apply only if the cluster has an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicArchive {
    /// Whether the topic's records are uploaded.
    pub enabled: bool,
    pub compacted: bool,
    /// Whether local retention applies.
    pub tiering: bool,
    /// `remote.log.copy.disable`.
    pub copy_disabled: bool,
    /// `remote.log.delete.on.disable`.
    pub delete_on_disable: bool,
    /// `None` for no limit.
    pub local_retention_ms: Option<i64>,
    /// `None` for no limit.
    pub local_retention_bytes: Option<i64>,
    pub chunk_bytes: u64,
    pub chunk_age: Duration,
}
