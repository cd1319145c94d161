//! Deleting a topic's records.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /topics/{t}/truncate`. If no offset or time is given, all records are deleted.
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
    /// Deletes the records before these offsets, and none of other partitions. Pass a dry run's
    /// results to delete exactly what it showed. Excludes the other ways to select records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_offsets: Option<Vec<PartitionOffset>>,
    /// Report the effect without deleting anything.
    #[serde(default)]
    pub dry_run: bool,
    /// Repeat the topic's name here to confirm the deletion.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// An offset in one of a topic's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionOffset {
    pub partition: i32,
    #[schema(minimum = 0)]
    pub offset: i64,
}

impl PartitionOffset {
    /// Returns why a request cannot have this list of offsets.
    #[must_use]
    pub fn problem(offsets: &[Self]) -> Option<&'static str> {
        let partitions: BTreeSet<i32> = offsets.iter().map(|it| it.partition).collect();
        if offsets.is_empty() {
            Some("the list of offsets is empty")
        } else if partitions.len() < offsets.len() {
            Some("a partition is listed twice")
        } else {
            offsets
                .iter()
                .any(|it| it.offset < 0)
                .then_some("an offset cannot be negative")
        }
    }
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
