//! The sizes of logs on disk.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Filters for sizes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SizesQuery {
    /// Only topics whose name matches this pattern. `*` matches any characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// Sizes by topic and by broker, up to ten seconds old.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sizes {
    /// The topics of which a replica was reported, by name.
    pub topics: Vec<TopicSize>,
    /// The totals over all topics. Empty unless the caller may describe the cluster.
    pub brokers: Vec<BrokerSize>,
    /// Brokers that are fenced or did not respond. Their replicas are not counted.
    pub unreachable_brokers: Vec<i32>,
    /// Whether the caller's ACLs may hide topics; omitted if they hide none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// The size of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicSize {
    pub name: String,
    /// The sum over all replicas.
    pub bytes: u64,
    /// The sum over the largest replica of each partition.
    pub log_bytes: u64,
    pub brokers: Vec<BrokerSize>,
}

/// The size of some replicas on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BrokerSize {
    pub id: i32,
    pub bytes: u64,
    pub replicas: usize,
}
