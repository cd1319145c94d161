//! Reading and changing configuration.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A configuration key and its effective value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigEntry {
    pub name: String,
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// The built-in default.
    pub default: Option<String>,
    /// The value that would apply if this topic override or cluster default were removed.
    #[serde(default)]
    pub fallback: Option<String>,
    pub read_only: bool,
    /// A description of the key.
    #[serde(default)]
    pub doc: String,
}

/// Where the value in effect for a configuration key comes from. The sources are listed from the
/// highest precedence to the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConfigSource {
    /// The topic's own override.
    Topic,
    /// The group's own override.
    Group,
    /// A dynamic override for one broker.
    Broker,
    /// A dynamic cluster-wide default.
    ClusterDefault,
    /// The value in the broker's configuration file.
    BrokerFile,
    /// The value in the controllers' configuration file, as recorded in the metadata log.
    ControllerFile,
    /// The built-in default.
    Default,
}

/// A configuration change, such as `{"set":{"retention.ms":"1000"},"unset":["cleanup.policy"]}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigPatch {
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The keys to reset to their defaults.
    #[serde(default)]
    pub unset: BTreeSet<String>,
    /// Validate the change without applying it.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response to a configuration change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigReport {
    /// The values in effect.
    pub items: Vec<ConfigEntry>,
    pub next_page_token: Option<String>,
    /// In a dry run, what the change would delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionPreview>,
}

/// What the next retention check would delete after a configuration change. Replicas count once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetentionPreview {
    /// The number of topics whose retention the change lowers.
    pub topics: usize,
    /// The number of offsets deleted, including transaction markers and gaps left by compaction.
    pub records: u64,
    pub bytes: u64,
    /// The present size of the partitions that were counted.
    pub total_bytes: u64,
    /// The number of partitions that were not counted, because no leader answered for them.
    pub unknown_partitions: usize,
    /// The number of topics in which compaction would begin, or remove records sooner. What
    /// compaction removes is not counted.
    pub compacted_topics: usize,
}
