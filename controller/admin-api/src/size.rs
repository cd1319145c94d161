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

/// Log sizes by topic and by broker. The figures may be up to ten seconds old.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sizes {
    /// The topics for which a broker reported at least one replica, sorted by name.
    pub topics: Vec<TopicSize>,
    /// The total size of all replicas on each broker. Empty unless the caller has DESCRIBE on the
    /// cluster.
    pub brokers: Vec<BrokerSize>,
    /// The disk space of each broker that reports it. Empty unless the caller has DESCRIBE on the
    /// cluster.
    #[serde(default)]
    pub disks: Vec<BrokerDisk>,
    /// Brokers that are fenced or did not respond. Their replicas are not counted.
    pub unreachable_brokers: Vec<i32>,
    /// True if the caller's ACLs may hide some topics from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// The space on the file systems that hold a broker's online log directories, added up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BrokerDisk {
    pub id: i32,
    /// The used disk space, including the files of other programs.
    pub used_bytes: u64,
    pub available_bytes: u64,
}

/// The size of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicSize {
    pub name: String,
    /// The total size of all the topic's replicas, in bytes.
    pub bytes: u64,
    /// The size without replication, in bytes. Only the largest replica of each partition is
    /// counted.
    pub log_bytes: u64,
    pub brokers: Vec<BrokerSize>,
}

/// The number and total size of the replicas that one broker holds, either of one topic or of all
/// topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BrokerSize {
    pub id: i32,
    pub bytes: u64,
    pub replicas: usize,
}
