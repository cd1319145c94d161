//! The partitions of all topics in one compact response.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Filters for the partitions of all topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct MatrixQuery {
    /// Only partitions in this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub state: Option<PartitionState>,
    /// Only topics whose name matches this pattern. `*` matches any characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// A partition state that may need attention. A partition can be in several states at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// The partition has no leader.
    Offline,
    /// The partition has a leader, but too few in-sync replicas for `acks=all`.
    UnderMinIsr,
    /// The partition has a leader, and exactly the minimum number of in-sync replicas for
    /// `acks=all`.
    AtMinIsr,
    /// A replica is out of sync, or the partition has no leader.
    UnderReplicated,
    /// The partition is not led by its preferred leader, which is its first replica.
    NotPreferred,
    /// The partition is being reassigned.
    Reassigning,
}

/// The leaders and replicas of many partitions. Built from cluster metadata alone, without querying
/// brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionMatrix {
    /// The number of partitions in each state, across all topics that match the `topic` filter. The
    /// `state` filter does not affect these counts.
    pub counts: PartitionCounts,
    /// The brokers that are registered, or that hold a replica of one of the partitions.
    pub brokers: Vec<i32>,
    /// The members of `brokers` that are fenced or not registered.
    pub offline_brokers: Vec<i32>,
    /// The topics that have a matching partition, sorted by name.
    pub topics: Vec<MatrixTopic>,
    /// True if the caller's ACLs may hide some topics from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// The number of partitions in each state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionCounts {
    pub total: usize,
    pub offline: usize,
    pub under_min_isr: usize,
    pub at_min_isr: usize,
    pub under_replicated: usize,
    pub not_preferred: usize,
    pub reassigning: usize,
}

/// A topic's partitions, as parallel arrays: element `i` of `leaders`, `leader_epochs`, `replicas`
/// and `isr` describes element `i` of `partitions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixTopic {
    pub name: String,
    pub internal: bool,
    /// The topic's `min.insync.replicas`. A partition with fewer replicas than this needs all of
    /// its replicas in sync.
    pub min_insync_replicas: usize,
    pub partitions: Vec<i32>,
    pub leaders: Vec<Option<i32>>,
    pub leader_epochs: Vec<i32>,
    /// The replicas of each partition, with the preferred leader first.
    pub replicas: Vec<Vec<i32>>,
    /// The in-sync replicas of each partition; empty if it has no leader.
    pub isr: Vec<Vec<i32>>,
    /// The indexes of the partitions that are being reassigned.
    pub reassigning: Vec<i32>,
}
