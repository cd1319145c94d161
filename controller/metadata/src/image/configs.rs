//! Resolves the effective value of a setting.
//!
//! The order of precedence is the topic's override, the cluster's dynamic default, the value
//! recorded from the nodes' files, and the built-in default. Internal topics never allow
//! unclean elections, whatever is set.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use imbl::OrdMap;
use kuorum_protocol::BrokerId;

use super::MetadataImage;
use crate::config_def::{
    ConfigKey, Durability, Scope, TopicConfig, broker_keys, cluster_key, file_key, group,
    topic_key, topic_keys,
};
use crate::record::ConfigResource;

/// The topic of committed offsets.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topic of transaction state.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// The topic of share groups' positions.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

const UNCLEAN: &str = "unclean.leader.election.enable";

/// Whether a topic belongs to the group, transaction or share coordinator.
pub fn is_internal_topic(name: &str) -> bool {
    matches!(
        name,
        CONSUMER_OFFSETS | TRANSACTION_STATE | SHARE_GROUP_STATE
    )
}

/// Returns the config key that holds the default replication factor for `topic`. The default
/// applies if the request that creates the topic does not specify a replication factor.
pub fn replication_factor_key(topic: &str) -> &'static str {
    match topic {
        CONSUMER_OFFSETS => "offsets.topic.replication.factor",
        TRANSACTION_STATE => "transaction.state.log.replication.factor",
        SHARE_GROUP_STATE => "share.coordinator.state.topic.replication.factor",
        _ => "default.replication.factor",
    }
}

/// Where a config value comes from. Each discriminant is the code of that source in a
/// DescribeConfigs response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// The topic's override.
    Topic = 1,
    /// One broker's dynamic value.
    Broker = 2,
    /// The cluster's dynamic default.
    ClusterDefault = 3,
    /// The value comes from a config file. For a cluster-wide setting, it is the value that the
    /// active controller derived from the files of all nodes.
    File = 4,
    /// The built-in default.
    BuiltIn = 5,
    /// The group's override.
    Group = 8,
}

/// A setting's effective value and its source.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveValue {
    pub key: &'static ConfigKey,
    /// `None` if the setting is unset and falls back to another key.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// Whether the setting can be changed only in a config file.
    pub read_only: bool,
    /// The value of this setting at each level that defines it (such as topic override, cluster
    /// default and built-in default), highest precedence first.
    pub synonyms: Vec<ConfigSynonym>,
}

/// A value of a setting at one level of precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: &'static str,
    pub value: String,
    pub source: ConfigSource,
}

impl MetadataImage {
    /// Returns a topic's configuration, or the cluster's defaults for an unknown topic.
    pub fn effective_topic_config(&self, topic: &str) -> TopicConfig {
        let overrides = self.configs.get(&ConfigResource::Topic(topic.to_owned()));
        let mut config = TopicConfig::from_values(|name| {
            let key = topic_key(name).expect("the typed struct asks for keys of the table");
            self.topic_value(key, overrides)
        });
        config.unclean_leader_election_enable &= !is_internal_topic(topic);
        config.cleanup_policy.compact &= !self.depends_on_archive(topic);
        config
    }

    /// Whether an out-of-sync replica of the topic may be elected.
    pub fn unclean_election_allowed(&self, topic: &str) -> bool {
        let key = topic_key(UNCLEAN).expect("the key is in the table");
        let overrides = self.configs.get(&ConfigResource::Topic(topic.to_owned()));
        !is_internal_topic(topic) && self.topic_value(key, overrides) == "true"
    }

    /// The min.insync.replicas in force for a topic.
    pub fn min_insync_replicas(&self, topic: &str) -> usize {
        let key = topic_key("min.insync.replicas").expect("the key is in the table");
        let overrides = self.configs.get(&ConfigResource::Topic(topic.to_owned()));
        self.topic_value(key, overrides).parse().unwrap_or(1)
    }

    /// The acks.durability in force for a topic.
    pub fn durability(&self, topic: &str) -> Durability {
        let key = topic_key("acks.durability").expect("the key is in the table");
        let overrides = self.configs.get(&ConfigResource::Topic(topic.to_owned()));
        Durability::from_value(&self.topic_value(key, overrides))
    }

    /// Returns a cluster-wide setting, or `None` if the key is unknown or has no value.
    pub fn cluster_value(&self, name: &str) -> Option<String> {
        let key = cluster_key(name)?;
        let resources = [
            ConfigResource::ClusterDefault,
            ConfigResource::ControllerFile,
        ];
        resources
            .iter()
            .find_map(|resource| self.config_value(resource, key.name))
            .or(key.default_value())
            .map(str::to_owned)
    }

    /// Returns the replication factor of a topic whose creator names none. Unless it is configured,
    /// `__share_group_state` follows `__consumer_offsets`, which suits a single node as well as a
    /// cluster that has grown from one.
    pub fn default_replication_factor(&self, topic: &str) -> i64 {
        let key = replication_factor_key(topic);
        if topic != SHARE_GROUP_STATE || self.cluster_value(key).is_some() {
            return self.cluster_number(key);
        }
        let configured = self.default_replication_factor(CONSUMER_OFFSETS);
        let possible = configured.min(self.brokers().count() as i64);
        let offsets = self.topic(CONSUMER_OFFSETS).and_then(|it| it.partition(0));
        offsets.map_or(configured, |it| {
            possible.max(it.replication_factor() as i64)
        })
    }

    /// Returns a cluster-wide setting as a number.
    pub fn cluster_number(&self, name: &str) -> i64 {
        let value = self.cluster_value(name);
        value.and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// Returns the value of a numeric setting for `broker`: its per-broker dynamic override if it
    /// has one, and otherwise the cluster-wide value. See `ConfigKey::is_per_broker`.
    pub fn broker_number(&self, broker: BrokerId, name: &str) -> i64 {
        let own = self.config_value(&ConfigResource::Broker(broker), name);
        own.and_then(|value| value.trim().parse().ok())
            .unwrap_or_else(|| self.cluster_number(name))
    }

    /// Returns the value of a numeric broker setting that can change at runtime: the dynamic
    /// override for `broker`, or else the dynamic cluster default, or else `file`, the value from
    /// the broker's config file.
    pub fn live_number<T: FromStr>(&self, broker: BrokerId, name: &str, file: T) -> T {
        let places = [
            ConfigResource::Broker(broker),
            ConfigResource::ClusterDefault,
        ];
        let live = places
            .iter()
            .find_map(|place| self.config_value(place, name));
        live.and_then(|value| value.parse().ok()).unwrap_or(file)
    }

    /// Returns how long a broker keeps the state that setting `name` expires: as long as its own
    /// `file` says, or longer if another broker's file would keep it longer.
    pub fn longest_retention(&self, name: &str, file: Duration) -> Duration {
        let unit_ms = if name.ends_with(".minutes") {
            60_000
        } else {
            1
        };
        let recorded = self.config_value(&ConfigResource::ControllerFile, name);
        let units: u64 = recorded.and_then(|it| it.parse().ok()).unwrap_or(0);
        file.max(Duration::from_millis(units.saturating_mul(unit_ms)))
    }

    /// Returns the effective value of a topic setting, or `None` if the key is unknown.
    pub fn effective_topic_value(&self, topic: &str, name: &str) -> Option<String> {
        let overrides = self.configs.get(&ConfigResource::Topic(topic.to_owned()));
        Some(self.topic_value(topic_key(name)?, overrides))
    }

    /// Returns a resource's overrides, by key.
    pub fn configs_of(&self, resource: &ConfigResource) -> Option<&OrdMap<String, String>> {
        self.configs.get(resource)
    }

    /// Returns the effective value of every topic setting, ordered by name.
    pub fn describe_topic(&self, topic: &str) -> Vec<EffectiveValue> {
        let overrides = self.configs.get(&ConfigResource::Topic(topic.to_owned()));
        topic_keys()
            // Some tools write back every setting that they have read, so omit those that would be
            // refused.
            .filter(|key| self.allows_setting(key.name))
            .map(|key| {
                let mut synonyms: Vec<ConfigSynonym> = Vec::new();
                if let Some(value) = overrides.and_then(|overrides| overrides.get(key.name)) {
                    synonyms.push(ConfigSynonym {
                        name: key.name,
                        value: value.clone(),
                        source: ConfigSource::Topic,
                    });
                }
                synonyms.extend(self.cluster_synonyms(key));
                let pinned = key.name == UNCLEAN && is_internal_topic(topic);
                if pinned {
                    synonyms.retain(|synonym| synonym.source == ConfigSource::BuiltIn);
                }
                let value = self.topic_value(key, overrides.filter(|_| !pinned));
                let source = synonyms
                    .first()
                    .map_or(ConfigSource::BuiltIn, |synonym| synonym.source);
                EffectiveValue {
                    key,
                    value: Some(if pinned { "false".to_owned() } else { value }),
                    source,
                    read_only: pinned,
                    synonyms,
                }
            })
            .collect()
    }

    /// Returns the effective cluster-wide value of every dynamic setting.
    pub fn describe_cluster(&self) -> Vec<EffectiveValue> {
        broker_keys()
            .filter(|key| key.is_dynamic())
            .map(|key| self.describe_file_key(key, None, None))
            .collect()
    }

    /// Returns the effective value of every broker setting. `file` holds the broker's config file.
    pub fn describe_broker(
        &self,
        broker: BrokerId,
        file: &BTreeMap<String, String>,
    ) -> Vec<EffectiveValue> {
        broker_keys()
            .map(|key| self.describe_file_key(key, Some(broker), file.get(key.name)))
            .collect()
    }

    /// Returns the effective value of every group setting. `file` holds the broker's config file.
    pub fn describe_group(
        &self,
        group: &str,
        broker: BrokerId,
        file: &BTreeMap<String, String>,
    ) -> Vec<EffectiveValue> {
        let resource = ConfigResource::Group(group.to_owned());
        let own = |key: &ConfigKey| self.config_value(&resource, key.name);
        let internal = group::INTERNAL_KEYS.iter().filter(|key| {
            own(key).is_some() || key.synonyms.iter().any(|it| file.contains_key(it.name))
        });
        let describe = |key: &'static ConfigKey| {
            let synonym = |name, value: &str, source| ConfigSynonym {
                name,
                value: value.to_owned(),
                source,
            };
            let mut synonyms =
                Vec::from_iter(own(key).map(|value| synonym(key.name, value, ConfigSource::Group)));
            let inherited = key.synonyms.first().map_or(key.name, |first| first.name);
            match file_key(inherited) {
                Some(row) => {
                    let of_broker = self.describe_file_key(row, Some(broker), file.get(inherited));
                    synonyms.extend(of_broker.synonyms);
                }
                None => {
                    let default = key.default_value().unwrap_or_default();
                    synonyms.push(synonym(inherited, default, ConfigSource::BuiltIn));
                }
            }
            let strongest = synonyms.first();
            EffectiveValue {
                key,
                value: strongest.map(|synonym| synonym.value.clone()),
                source: strongest.map_or(ConfigSource::BuiltIn, |synonym| synonym.source),
                read_only: false,
                synonyms,
            }
        };
        group::KEYS.iter().chain(internal).map(describe).collect()
    }

    /// The groups that have a setting of their own.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.configs.keys().filter_map(|resource| match resource {
            ConfigResource::Group(group) => Some(group.as_str()),
            _ => None,
        })
    }

    /// The groups that have a dead-letter topic.
    pub fn dead_letter_groups(&self) -> impl Iterator<Item = &str> {
        let groups = self.configs.range(ConfigResource::Group(String::new())..);
        groups.filter_map(|(resource, values)| {
            let topic = values.get(group::DEAD_LETTER_TOPIC)?;
            match resource {
                ConfigResource::Group(name) if !topic.is_empty() => Some(name.as_str()),
                _ => None,
            }
        })
    }

    fn describe_file_key(
        &self,
        key: &'static ConfigKey,
        broker: Option<BrokerId>,
        own_file: Option<&String>,
    ) -> EffectiveValue {
        let mut synonyms: Vec<ConfigSynonym> = Vec::new();
        let mut add = |value: Option<&str>, source| {
            synonyms.extend(value.map(|value| ConfigSynonym {
                name: key.name,
                value: value.to_owned(),
                source,
            }));
        };
        if let Some(broker) = broker {
            let resource = ConfigResource::Broker(broker);
            add(self.config_value(&resource, key.name), ConfigSource::Broker);
        }
        if key.is_dynamic() {
            let dynamic = self.config_value(&ConfigResource::ClusterDefault, key.name);
            add(dynamic, ConfigSource::ClusterDefault);
        }
        let recorded = self.config_value(&ConfigResource::ControllerFile, key.name);
        let own_file = own_file.filter(|_| key.scope != Scope::Cluster);
        add(
            recorded.or(own_file.map(String::as_str)),
            ConfigSource::File,
        );
        add(key.default_value(), ConfigSource::BuiltIn);
        let strongest = synonyms.first();
        EffectiveValue {
            key,
            value: strongest.map(|synonym| synonym.value.clone()),
            source: strongest.map_or(ConfigSource::BuiltIn, |synonym| synonym.source),
            read_only: !key.is_dynamic(),
            synonyms,
        }
    }

    /// Returns the cluster-wide settings that a topic setting falls back to, in order of
    /// precedence.
    fn cluster_synonyms(&self, key: &'static ConfigKey) -> Vec<ConfigSynonym> {
        let mut found = Vec::new();
        let places = [
            (ConfigResource::ClusterDefault, ConfigSource::ClusterDefault),
            (ConfigResource::ControllerFile, ConfigSource::File),
        ];
        for (resource, source) in places {
            for synonym in key.synonyms {
                if let Some(value) = self.config_value(&resource, synonym.name) {
                    found.push(ConfigSynonym {
                        name: synonym.name,
                        value: value.to_owned(),
                        source,
                    });
                }
            }
        }
        let built_in = key
            .synonyms
            .iter()
            .filter_map(|synonym| Some((synonym.name, file_key(synonym.name)?.default_value()?)))
            .next()
            .or(key.default_value().map(|value| (key.name, value)));
        found.extend(built_in.map(|(name, value)| ConfigSynonym {
            name,
            value: value.to_owned(),
            source: ConfigSource::BuiltIn,
        }));
        found
    }

    fn topic_value(
        &self,
        key: &'static ConfigKey,
        overrides: Option<&OrdMap<String, String>>,
    ) -> String {
        if let Some(value) = overrides.and_then(|overrides| overrides.get(key.name)) {
            return value.trim().to_owned();
        }
        for resource in [
            ConfigResource::ClusterDefault,
            ConfigResource::ControllerFile,
        ] {
            for synonym in key.synonyms {
                if let Some(value) = self.config_value(&resource, synonym.name) {
                    return in_units_of_the_topic(value, synonym.factor);
                }
            }
        }
        key.default_value().unwrap_or_default().to_owned()
    }

    fn config_value(&self, resource: &ConfigResource, name: &str) -> Option<&str> {
        self.configs.get(resource)?.get(name).map(String::as_str)
    }
}

/// Converts a cluster-wide value to the unit of the topic setting by multiplying it by `factor`,
/// for example from hours to milliseconds. A negative value in such a larger unit means no limit,
/// and becomes -1.
pub fn in_units_of_the_topic(value: &str, factor: i64) -> String {
    let value = value.trim();
    match value.parse::<i64>() {
        Ok(number) if factor != 1 => number.saturating_mul(factor).max(-1).to_string(),
        _ => value.to_owned(),
    }
}
