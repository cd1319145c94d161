//! The HTTP endpoints on a broker that report on its scrub and verify one of its replicas.
//!
//! The compatibility rules of [`super::internal`] apply.

use std::time::Duration;

use kuorum_protocol::{Offset, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

/// GET → [`ScrubReport`].
pub const PATH_SCRUB: &str = "/internal/v1/scrub";
/// POST [`VerifyReplica`] → [`ReplicaDigests`], or 409 if the replica cannot be read.
pub const PATH_VERIFY: &str = "/internal/v1/records/verify";

/// How often the scrub should check every record. Health notes a longer period.
pub const TARGET_PERIOD: Duration = Duration::from_secs(7 * 86_400);

/// The state of a broker's checks of its own files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrubReport {
    /// The share of the current pass that is done, from 0 to 1.
    pub progress: f64,
    /// When the last complete pass ended, in the log directory where that is longest ago.
    pub last_pass: Option<Timestamp>,
    /// The paths of files other than segments that were found damaged and replaced.
    pub rebuilt_files: Vec<String>,
}

/// A request to check a bounded part of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyReplica {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub from: Offset,
    /// Whether to return a digest for each record, and not for each batch.
    pub by_record: bool,
}

/// What a replica holds in the offsets `from..until`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDigests {
    pub from: Offset,
    pub until: Offset,
    /// The replica's last stable offset. Later records are checked, but have no digests.
    pub stable: Offset,
    /// The replica's log end offset.
    pub end: Offset,
    /// The first offset at which the replica knows of damage.
    pub damaged_at: Option<Offset>,
    /// The first offset that was given up because every replica lacked it.
    pub lost_at: Option<Offset>,
    pub digests: Vec<Digest>,
}

/// The digest of a record or a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The record's offset, or the batch's last.
    pub offset: Offset,
    pub checksum: u32,
    pub kind: DigestKind,
}

/// What decides whether compaction may remove a record. The numbers are hashes of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DigestKind {
    Batch,
    Value(u32),
    Tombstone(u32),
    Keyless,
    Marker,
    Aborted,
}
