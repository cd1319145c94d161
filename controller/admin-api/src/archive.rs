//! The archive: its state, its restore points, and the jobs that read all of its objects.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Health;

/// The state of the cluster's archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveStatus {
    /// The active controller's `archive.url`, or null if it has none.
    pub url: Option<String>,
    /// The only path below the URL at which this cluster writes and deletes.
    pub prefix: Option<String>,
    /// Whether all brokers were found to use this store, so that they upload.
    pub ready: bool,
    pub interval_ms: u64,
    pub retention_ms: u64,
    /// The id of the newest restore point.
    pub newest_point: Option<String>,
    pub newest_point_age_ms: Option<u64>,
    /// The size of this cluster's archive. It is `null` until the active controller has written a
    /// restore point and listed the archive's objects.
    #[serde(default)]
    pub size: Option<ArchiveSize>,
    /// The size of the current topics' records in chunks. Newer records are in restore points only.
    pub chunk_bytes: u64,
    /// The partitions that may have records only in the archive.
    pub tiered_partitions: u64,
    /// The archives of the clusters that this one was restored from.
    pub sources: Vec<ArchiveSource>,
    /// The number of restored partitions whose replicas have yet to download older records from the
    /// archive.
    #[serde(default)]
    pub refilling_partitions: u64,
    /// The latest verification, without the texts of its problems.
    pub verification: Option<ArchiveJob>,
    /// The last time that any controller verified a whole restore point of this cluster, at the
    /// archive's current URL.
    #[serde(default)]
    pub last_verified: Option<ArchiveVerified>,
    /// The part of the cluster's health that concerns the archive.
    pub health: Health,
}

/// The total size of this cluster's objects in the archive: archived log data (chunks), restore
/// points, and the newest records that were uploaded for each restore point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveSize {
    pub bytes: u64,
    pub objects: u64,
    /// When the objects were listed, in epoch milliseconds.
    pub at_ms: i64,
}

/// The result of a finished verification of a restore point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveVerified {
    /// The id of the restore point.
    pub point: String,
    /// When the verification finished, in epoch milliseconds.
    pub at_ms: i64,
    pub problem_count: u64,
}

/// An earlier cluster's objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveSource {
    pub prefix: String,
    /// Where the objects are read now.
    pub url: String,
    pub state: ArchiveSourceState,
}

/// Whether the cluster depends on an earlier cluster's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveSourceState {
    /// Topics may have records only there.
    Needed,
    /// The earlier cluster's objects have been copied into this cluster's archive, but no restore
    /// point refers to the copies yet.
    NeededByPoints,
    /// This cluster no longer needs the original objects.
    Unneeded,
}

/// A state of the whole cluster that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestorePoint {
    pub id: String,
    pub taken_at_ms: i64,
    /// `interval`, `requested`, or `deletion` before a topic's deletion.
    pub reason: String,
    /// Whether the point was written by an earlier cluster, from which this cluster was restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherited: bool,
}

/// The body of `POST /archive/verify`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyArchive {
    /// The id of a restore point. Defaults to the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<String>,
    /// The only topic to verify.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// A verification or a copy. It has succeeded if it has finished without problems.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveJob {
    pub id: String,
    /// The restore point that is verified.
    pub point: Option<String>,
    pub finished: bool,
    /// The objects and ranges of objects that are done.
    pub objects: u64,
    pub bytes: u64,
    pub problem_count: u64,
    /// The first hundred problems.
    pub problems: Vec<String>,
}
