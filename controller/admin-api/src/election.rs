//! Manually triggered leader elections.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /elections`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ElectionRequest {
    #[serde(rename = "type")]
    pub kind: ElectionType,
    /// The partitions to elect leaders for. For a preferred election, omit this field to select all
    /// partitions.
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
    /// Elect the first replica in the partition's assignment, if that replica is in sync.
    Preferred,
    /// Elect any live replica, even one that is out of sync. Applies to leaderless partitions of a
    /// single topic.
    Unclean,
}

/// A topic name and partition index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: i32,
}

/// The results of a leader election request, one per partition. The HTTP status is 200 if any
/// partition elected a leader or needed no election.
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
/// the previous leader wrote after it last reported its offsets to the controllers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Loss {
    /// The new leader's log end offset at the election, which is the offset of the next record.
    pub elected_end_offset: Option<i64>,
    /// The log end offset that the previous leader last reported to the controllers.
    pub known_end_offset: Option<i64>,
    /// The high watermark that the previous leader last reported to the controllers. Records below
    /// it were visible to consumers and acknowledged with `acks=all`.
    pub known_high_watermark: Option<i64>,
    /// How long ago the previous leader last reported its offsets to the controllers, in
    /// milliseconds.
    pub known_ms_ago: Option<u64>,
    /// The number of records that the previous leader is known to have had and that the new leader
    /// lacks.
    pub records: Option<i64>,
    /// The number of lost records that were below `known_high_watermark`, and so may have been
    /// acknowledged to producers.
    pub acknowledged: Option<i64>,
    /// A human-readable summary of the loss.
    pub summary: String,
}
