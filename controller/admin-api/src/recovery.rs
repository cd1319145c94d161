//! The recovery of a cluster whose controller quorum was lost.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to plan a recovery or, with `confirm`, to finish it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryRequest {
    /// The topics that keep their name, where several had the same one.
    pub topic_ids: Vec<String>,
    /// The missing brokers that the cluster is recovered without.
    pub without_brokers: Vec<i32>,
    /// The `id` of the plan to carry out. Without it, nothing is changed.
    pub confirm: Option<String>,
}

/// How the brokers' logs differ from the restored metadata, and what the recovery does about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPlan {
    /// A fingerprint of this plan, for `confirm`.
    pub id: String,
    /// Whether the plan has been carried out.
    pub finished: bool,
    /// Where the metadata is from: `backup`, `controller` or `brokers`.
    pub source: String,
    /// When the source was last current, in milliseconds since 1970.
    pub as_of: Option<i64>,
    pub brokers: Vec<RecoveryBroker>,
    pub topics: Vec<RecoveryTopic>,
    /// The leader epoch that every partition continues from.
    pub leader_epoch: i32,
    pub next_producer_id: i64,
    pub warnings: Vec<String>,
    /// What must be resolved before the plan can be confirmed.
    pub blockers: Vec<String>,
}

/// A broker's part in a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryBroker {
    pub id: i32,
    pub logs: usize,
    pub strays: usize,
    /// Why some or all of its logs are unknown, if they are.
    pub missing: Option<String>,
}

/// A topic that the metadata or a broker has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryTopic {
    pub name: String,
    pub topic_id: String,
    /// `keep`, `adopt`, `drop` (any logs become strays), `delete` (its deletion is on record) or
    /// `undecided`.
    pub action: String,
    /// The values that the most important settings will have.
    pub settings: BTreeMap<String, String>,
    pub differences: Vec<String>,
    pub partitions: Vec<RecoveryPartition>,
}

/// A partition as it will be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPartition {
    pub partition: i32,
    pub replicas: Vec<i32>,
    /// Null if no log was found, or if its logs are strays that have not been read yet.
    pub leader: Option<i32>,
    /// The end of the leader's log.
    pub end_offset: Option<i64>,
    pub differences: Vec<String>,
}
