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

/// A state that may need attention. A partition can be in several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// It has no leader.
    Offline,
    /// It has a leader, but too few in-sync replicas for `acks=all`.
    UnderMinIsr,
    /// It has a leader, and just enough in-sync replicas for `acks=all`.
    AtMinIsr,
    /// A replica is out of sync.
    UnderReplicated,
    /// Its leader is not its first replica.
    NotPreferred,
    /// Its replicas are being moved.
    Reassigning,
}

/// The leaders and replicas of many partitions, from the metadata alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionMatrix {
    /// The counts over the matching topics, regardless of the `state` filter.
    pub counts: PartitionCounts,
    /// The brokers that are registered or hold one of the replicas.
    pub brokers: Vec<i32>,
    /// Those of them that are fenced or not registered.
    pub offline_brokers: Vec<i32>,
    /// The topics that have a matching partition, by name.
    pub topics: Vec<MatrixTopic>,
    /// Whether the caller's ACLs may hide topics; omitted if they hide none.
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

/// A topic's partitions. `leaders`, `leader_epochs`, `replicas` and `isr` have one element for each
/// element of `partitions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixTopic {
    pub name: String,
    pub internal: bool,
    /// The topic's setting. A partition with fewer replicas than this needs all of them.
    pub min_insync_replicas: usize,
    pub partitions: Vec<i32>,
    pub leaders: Vec<Option<i32>>,
    pub leader_epochs: Vec<i32>,
    /// The first replica is the preferred leader.
    pub replicas: Vec<Vec<i32>>,
    pub isr: Vec<Vec<i32>>,
    /// The numbers of the partitions that are being reassigned.
    pub reassigning: Vec<i32>,
}
