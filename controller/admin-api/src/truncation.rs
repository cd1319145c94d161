//! Deleting a topic's records.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /topics/{t}/truncate`. If neither `before_offset` nor `before_timestamp` is
/// given, all records are deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TruncateTopic {
    /// Only this partition.
    #[serde(default)]
    pub partition: Option<i32>,
    /// Deletes the records before this offset. Use with `partition`.
    #[serde(default)]
    #[schema(minimum = 0)]
    pub before_offset: Option<i64>,
    /// Deletes everything before the first record at or after this time, in epoch milliseconds.
    /// Seconds are also accepted.
    #[serde(default)]
    #[schema(minimum = 0)]
    pub before_timestamp: Option<i64>,
    /// Report the effect without deleting anything.
    #[serde(default)]
    pub dry_run: bool,
    /// Repeat the topic's name here to confirm the deletion.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// The result of a truncation, or of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicTruncated {
    pub topic: String,
    pub dry_run: bool,
    pub items: Vec<PartitionTruncated>,
}

/// The result of deleting records from one partition. It holds either the partition's offsets or
/// the error that prevented the deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionTruncated {
    pub partition: i32,
    /// The log start offset before the truncation.
    pub log_start_offset: Option<i64>,
    pub new_log_start_offset: Option<i64>,
    pub error: Option<String>,
}
