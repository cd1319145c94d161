//! The recovery of a cluster whose controller quorum was lost.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to plan the recovery of a cluster that lost its controller quorum. With `confirm`, the
/// plan is carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryRequest {
    /// Resolves name conflicts: where the recovery finds several topics with the same name, list
    /// here the id of the one to keep.
    pub topic_ids: Vec<String>,
    /// The ids of brokers that the recovery should proceed without, although some or all of their
    /// logs could not be listed.
    pub without_brokers: Vec<i32>,
    /// Whether to restore from the archive although objects are missing from it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_missing: bool,
    /// Whether a cluster that is restored from the archive leaves its older records in the archive.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
    /// The `id` of the plan to carry out. If omitted, the plan is only returned and nothing
    /// changes.
    pub confirm: Option<String>,
}

/// The plan for recovering a cluster that lost its controller quorum: how the partition logs on the
/// brokers differ from the restored metadata, and what the recovery does about each difference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPlan {
    /// A fingerprint of this plan. Pass it as `confirm` to carry out the plan.
    pub id: String,
    /// Whether the plan has been carried out.
    pub finished: bool,
    /// The source of the restored metadata: `backup` (a backup file), `controller` (a surviving
    /// controller's directory), `brokers` (the brokers' logs alone) or `archive`.
    pub source: String,
    /// The id of the restore point, if the source is the archive.
    pub point: Option<String>,
    /// The time as of which the restored metadata was up to date, in epoch milliseconds.
    pub as_of: Option<i64>,
    pub brokers: Vec<RecoveryBroker>,
    pub topics: Vec<RecoveryTopic>,
    /// The leader epoch that the recovery assigns to every partition.
    pub leader_epoch: i32,
    pub next_producer_id: i64,
    pub warnings: Vec<String>,
    /// The problems that must be resolved before the recovery plan can be carried out.
    pub blockers: Vec<String>,
}

/// The state of one broker in a recovery plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryBroker {
    pub id: i32,
    pub logs: usize,
    pub strays: usize,
    /// Why some or all of the broker's logs could not be listed; `null` if all were listed.
    pub missing: Option<String>,
}

/// A topic found in the restored metadata or in a broker's logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryTopic {
    pub name: String,
    pub topic_id: String,
    /// What the recovery does with the topic. `keep`: it stays in the metadata. `adopt`: only
    /// brokers have it, and it is added to the metadata. `drop`: it is left out of the metadata,
    /// and its logs stay on disk unused. `delete`: the metadata records its deletion, so its logs
    /// are deleted. `undecided`: several topics had its name, and one must be chosen with
    /// `topic_ids`. `restore`: its records come from the archive. `empty`: the archive lacks its
    /// records, so it starts empty.
    pub action: String,
    /// The values that the topic's most important settings will have after the recovery.
    pub settings: BTreeMap<String, String>,
    pub differences: Vec<String>,
    pub partitions: Vec<RecoveryPartition>,
}

/// The state of a partition after the recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPartition {
    pub partition: i32,
    pub replicas: Vec<i32>,
    /// The replica that will lead. `null` if no log of the partition was found, or if its only logs
    /// are strays (unused logs kept on disk) that have not been read yet.
    pub leader: Option<i32>,
    /// The leader's log end offset.
    pub end_offset: Option<i64>,
    pub differences: Vec<String>,
}
