//! Manually triggered leader elections.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /elections`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ElectionRequest {
    #[serde(rename = "type")]
    pub kind: ElectionType,
    /// The partitions to elect leaders for. Omit to select all partitions (preferred elections
    /// only).
    #[serde(default)]
    pub partitions: Option<Vec<TopicPartition>>,
    /// For an unclean election, repeat the topic name here to confirm that acknowledged records may
    /// be lost.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// Which leader to elect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ElectionType {
    /// The first replica of the assignment, if it is in sync.
    Preferred,
    /// Any live replica. Applies to leaderless partitions of a single topic.
    Unclean,
}

/// A topic name and partition index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: i32,
}

/// The election results. The status is 200 if any partition elected a leader or needed no election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElectionReport {
    pub items: Vec<ElectionOutcome>,
}

/// The election result for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElectionOutcome {
    pub topic: String,
    pub partition: i32,
    pub elected: bool,
    /// Kafka's name for the error, such as `ELECTION_NOT_NEEDED`, or `null`.
    pub error: Option<String>,
    pub message: Option<String>,
    /// The new leader, if this election changed it.
    #[serde(default)]
    pub leader: Option<i32>,
    #[serde(default)]
    pub leader_epoch: Option<i32>,
    /// The known data loss, after an unclean election.
    #[serde(default)]
    pub loss: Option<Loss>,
}

/// The data loss from an unclean election, as far as the controllers know. Excludes anything that
/// the previous leader wrote after its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Loss {
    /// The new leader's log end offset at the election, which is the offset of the next record.
    pub elected_end_offset: Option<i64>,
    /// The previous leader's log end offset at its last report.
    pub known_end_offset: Option<i64>,
    /// The previous leader's high watermark at its last report. Records below it were visible to
    /// consumers and acknowledged with `acks=all`.
    pub known_high_watermark: Option<i64>,
    /// The age of the previous leader's last report, in milliseconds.
    pub known_ms_ago: Option<u64>,
    /// The number of known records that the new leader lacks.
    pub records: Option<i64>,
    /// The number of lost records that were below the known high watermark.
    pub acknowledged: Option<i64>,
    /// A human-readable summary of the loss.
    pub summary: String,
}
