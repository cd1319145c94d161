//! Restoring a topic from the archive, and the progress of restores.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A request to restore a topic from a restore point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopicRestoreRequest {
    /// The id of a restore point. By default, the newest one that contains the deleted topic.
    pub point: Option<String>,
    /// The name of the restored topic, if it is to differ from the original's.
    #[serde(rename = "as")]
    pub new_name: Option<String>,
    /// The id of the topic that has the name now, to confirm that it is replaced. It must be empty
    /// unless `keep_existing_as` is set.
    pub replace: Option<String>,
    /// The name under which the records of the replaced topic are kept.
    pub keep_existing_as: Option<String>,
    /// Whether to restore the topic although objects are missing from the archive.
    pub allow_missing: bool,
    /// Whether the restore is a rehearsal, in which replicas do not download the older records from
    /// the archive.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
    pub dry_run: bool,
}

/// A request to restore the partitions whose replicas have all lost their logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LostPartitionsRequest {
    /// The id of a restore point. Defaults to the newest.
    pub point: Option<String>,
    /// Whether to go on although objects are missing from the archive.
    pub allow_missing: bool,
    pub dry_run: bool,
}

/// The plan for restoring the partitions whose replicas have all lost their logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostPartitionsPlan {
    /// The id of the restore point.
    pub point: String,
    /// The time of the restore point, in epoch milliseconds.
    pub as_of: i64,
    /// The topics, each with only its lost partitions.
    pub topics: Vec<RestoredTopic>,
    pub warnings: Vec<String>,
}

/// The parameters of a topic's deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeleteTopicQuery {
    /// Whether to refuse the deletion of an archived topic if a final restore point with all of the
    /// topic's records cannot be taken.
    #[serde(default)]
    pub require_point: bool,
}

/// What a restore of a topic does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicRestorePlan {
    /// The topic as it will be restored.
    pub topic: RestoredTopic,
    /// The id of the topic that has the name now, if there is one.
    pub replaces: Option<String>,
}

/// The progress of a restore, and its report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreProgress {
    /// Whether every partition is open, and no groups' offsets are pending.
    pub done: bool,
    pub topics: Vec<RestoredTopic>,
    /// What is delaying the restore.
    pub problems: Vec<String>,
}

/// A topic that is restored from the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoredTopic {
    pub name: String,
    /// The id of the restore point.
    pub point: String,
    /// The time of the restore point, in epoch milliseconds.
    pub as_of: i64,
    pub partitions: Vec<RestoredPartition>,
    /// The number of groups whose offsets have been restored. `null` until then, and if the whole
    /// cluster was restored.
    pub groups: Option<usize>,
    /// How the topic differs from the original.
    pub notes: Vec<String>,
    /// What could not be restored, such as objects that were missing from the archive.
    pub missing: Vec<String>,
}

/// A partition that is restored from the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoredPartition {
    pub partition: i32,
    pub start_offset: i64,
    /// The end in the restore point. Offsets from here on are used again.
    pub end_offset: i64,
    /// Whether the partition serves clients.
    pub open: bool,
}
