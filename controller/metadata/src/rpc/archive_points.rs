//! The requests with which the active controller takes a restore point on the brokers.
//!
//! Each response is a `Result` whose error is a clause that names the cause.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use kuorum_protocol::{ControllerEpoch, LeaderEpoch, Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use crate::archive::{RemoteLog, TailRange};

/// Takes a [`PointRequest`], and responds with a [`StepReply`].
pub const PATH_POINT: &str = "/internal/v1/archive/point";
/// Takes a [`CloseRequest`], and responds with whether its stage is complete on this broker.
pub const PATH_CLOSE: &str = "/internal/v1/archive/close";
/// The maximum size of a request or response. It is enough for several hundred thousand partitions.
pub const MAX_BODY_BYTES: usize = 256 * 1024 * 1024;

/// Identifies an attempt to take a point. A later attempt replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AttemptId {
    pub controller_epoch: ControllerEpoch,
    pub number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointRequest {
    pub attempt: AttemptId,
    pub step: Step,
}

/// The steps of an attempt, in order. Every broker finishes one before any starts the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Record where the logs start, and check that commits complete. `excluded` names the topics
    /// that are not archived.
    Begin {
        metadata_offset: i64,
        excluded: BTreeSet<String>,
    },
    /// Delay commits for at most `limit`, and wait for the markers of earlier ones.
    Pause { limit: Duration },
    /// Record the high watermarks of the partitions that hold groups' offsets.
    CutOffsets,
    /// Record the high watermarks of all other partitions.
    CutRecords,
    /// End the pause.
    Resume,
    /// Asks the broker's transaction coordinators whether any transaction has written to `topics`.
    /// This step of taking a restore point is sent only if partitions of `topics` are offline.
    /// Needs `kuorum.version` 5.
    CheckUnused { topics: BTreeSet<String> },
    /// Start uploading the records that the archive lacks.
    Upload {
        metadata_offset: i64,
        partitions: Vec<WantedPartition>,
    },
    /// Wait for the upload.
    Poll,
    /// Abandon the attempt, after any step.
    Cancel,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepReply {
    Done,
    /// The partitions of `__transaction_state` whose coordinators were paused until now.
    Resumed(Vec<(PartitionIndex, LeaderEpoch)>),
    /// The reply to `CheckUnused`. Lists the partitions of `__transaction_state` whose coordinators
    /// know of no transaction that wrote to the requested topics.
    Unused(Vec<(PartitionIndex, LeaderEpoch)>),
    Uploading,
    /// The wanted partitions, except those of topics that have been deleted.
    Uploaded(Vec<UploadedPartition>),
}

/// A partition that the point needs from its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedPartition {
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    /// The leader epoch after the pause. A cut from another epoch may be a deposed leader's.
    pub leader_epoch: LeaderEpoch,
    /// The offsets that the tails of the previous point hold.
    pub uploaded: Range<Offset>,
    /// Where a new tail starts, if it is to replace small ones.
    pub merge_from: Option<Offset>,
}

/// A partition as it was at the cut.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadedPartition {
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    pub start: Offset,
    pub end: Offset,
    /// The chunks, if they hold anything from `start` on.
    pub remote: Option<RemoteLog>,
    /// The records that are neither in a chunk nor in an earlier tail.
    pub tail: Option<TailRange>,
    /// The partition refused produces, and had nothing unreplicated or undecided.
    pub is_final: bool,
}

impl UploadedPartition {
    /// Returns the first offset that must be in a tail.
    pub fn archived_end(&self) -> Offset {
        self.remote.as_ref().map_or(self.start, |it| it.end)
    }

    /// Returns the offsets for the new tail.
    pub fn missing(&self, wanted: &WantedPartition) -> Range<Offset> {
        let (archived, uploaded) = (self.archived_end(), &wanted.uploaded);
        if !uploaded.contains(&archived) || uploaded.end > self.end {
            return archived..self.end;
        }
        let merged = wanted.merge_from.filter(|_| uploaded.end < self.end);
        merged.unwrap_or(uploaded.end).max(archived)..self.end
    }
}

/// Ends the transactions in topics before their last point. The effect expires on its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseRequest {
    pub topics: Vec<TopicId>,
    pub stage: CloseStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CloseStage {
    /// Refuse to add the topics to further transactions. Complete once the open ones have ended.
    Drain,
    /// Abort those transactions. Complete once the topics are closed and all records are stable.
    Close,
    /// Accept transactions again.
    Reopen,
}
