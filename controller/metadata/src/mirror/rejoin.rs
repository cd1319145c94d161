//! How a partition that already has a log starts to follow a source: after a stop, or on fail-back.
//!
//! The partition counts as stopped while its leader compares the log with the source and truncates
//! what differs. Each step starts a leader epoch, which fences the work of the step before it.

use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

/// The latest step of a partition's rejoin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRejoin {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The leader epoch that the step started.
    pub leader_epoch: LeaderEpoch,
    pub kind: RejoinKind,
    pub step: RejoinStep,
    /// Whether the two logs differed only in which records they had kept. Groups' offsets then
    /// still point to the same records.
    #[serde(default)]
    pub same_history: bool,
}

/// Which records the operator has allowed to be moved from the log to salvage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejoinKind {
    /// None.
    Resume,
    /// Those from the first difference on, provided that the source has one of the log's records.
    /// Otherwise the two topics may share only their name.
    FailBack,
    /// Those from the first difference on.
    Recopy,
    /// All, without a comparison.
    FromStart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejoinStep {
    /// The leader compares its log with the source.
    Compare,
    /// The leader truncates its log to the prefix as it begins this step's epoch. The leader of any
    /// later epoch compares again.
    Truncate(CommonPrefix),
    /// The log was this prefix, and has followed the source since.
    Joined(CommonPrefix),
}

/// The part of a log that is the source's history too. `end` is 0 if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommonPrefix {
    pub start: Offset,
    pub end: Offset,
    /// The source's leader epoch of the last records.
    pub source_epoch: LeaderEpoch,
    /// When the comparison began.
    pub compared_at: Timestamp,
}
