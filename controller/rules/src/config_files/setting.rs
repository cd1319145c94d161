//! The settings that all config files must agree on, and how their values compare.

use std::cmp::Ordering;

use kuorum_metadata::config_def::{
    BROKER_RETENTION_KEYS, File, Scope, Synonym, file_keys, items, topic_keys,
};
use kuorum_metadata::image::configs::in_units_of_the_topic;

/// What a change of a setting can cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Risk {
    /// A lower value deletes more.
    Retention,
    /// Each item of the list deletes records.
    CleanupPolicy,
    /// A lower value refuses more writes, or lets deletion begin sooner.
    Limit,
    /// A lower value is less durable, and one above the number of brokers refuses new topics.
    ReplicationFactor,
    /// A lower value is less durable, and a higher one refuses more writes.
    MinIsr,
    /// Every value but this one can lose records.
    Unless(&'static str),
    None,
}

impl Risk {
    fn of(name: &str) -> Self {
        match name {
            "retention.ms"
            | "retention.bytes"
            | "delete.retention.ms"
            | "min.compaction.lag.ms"
            | "max.compaction.lag.ms"
            | "file.delete.delay.ms"
            | "archive.retention.ms"
            | "salvage.retention.ms"
            | "salvage.retention.bytes" => Self::Retention,
            _ if BROKER_RETENTION_KEYS.contains(&name) => Self::Retention,
            "cleanup.policy" => Self::CleanupPolicy,
            "max.message.bytes"
            | "message.timestamp.after.max.ms"
            | "message.timestamp.before.max.ms"
            | "min.cleanable.dirty.ratio"
            | "segment.bytes"
            | "segment.index.bytes"
            | "segment.ms"
            | "offsets.topic.segment.bytes"
            | "share.coordinator.state.topic.segment.bytes"
            | "transaction.state.log.segment.bytes" => Self::Limit,
            "default.replication.factor"
            | "offsets.topic.replication.factor"
            | "share.coordinator.state.topic.replication.factor"
            | "transaction.state.log.replication.factor" => Self::ReplicationFactor,
            "min.insync.replicas"
            | "min.insync.racks"
            | "share.coordinator.state.topic.min.isr"
            | "transaction.state.log.min.isr" => Self::MinIsr,
            "acks.durability" => Self::Unless("flushed"),
            "archive.enable" | "salvage.enable" => Self::Unless("true"),
            "unclean.leader.election.enable" | "delete.topic.enable" => Self::Unless("false"),
            _ => Self::None,
        }
    }
}

/// One setting, which a file may state under several keys.
#[derive(Debug)]
pub(super) struct Setting {
    /// The keys in order of precedence, such as `log.retention.ms`, `.minutes` and `.hours`.
    pub keys: Vec<Synonym>,
    risk: Risk,
    default: &'static str,
}

/// What one file says about a setting.
#[derive(Clone, Debug)]
pub(super) struct Value {
    /// The value in the unit of the first key. It is equal for all spellings of one value.
    pub normal: String,
    /// The lines that state the value. There are none if the built-in default applies.
    pub lines: File,
}

impl Setting {
    pub fn all() -> Vec<Self> {
        let of_topics = topic_keys().filter(|key| !key.synonyms.is_empty());
        let mut all: Vec<_> = of_topics.map(|key| (key, key.synonyms.to_vec())).collect();
        for key in file_keys() {
            let name = key.name;
            let is_shared = key.scope == Scope::Cluster || BROKER_RETENTION_KEYS.contains(&name);
            let mut listed = all.iter().flat_map(|(_, keys)| keys);
            if is_shared && !listed.any(|it| it.name == name) {
                all.push((key, vec![Synonym { name, factor: 1 }]));
            }
        }
        let settings = all.into_iter().map(|(key, keys)| Self {
            keys,
            risk: Risk::of(key.name),
            default: key.default_value().unwrap_or_default(),
        });
        settings.collect()
    }

    pub fn name(&self) -> &'static str {
        self.keys[0].name
    }

    /// Whether only brokers read the setting, each from its own file.
    pub fn is_of_brokers(&self) -> bool {
        BROKER_RETENTION_KEYS.contains(&self.name())
    }

    /// Reads the setting through `get`, which returns the value of a key.
    pub fn read<'a>(&self, get: impl Fn(&str) -> Option<&'a String>) -> Value {
        let given = || {
            self.keys
                .iter()
                .filter_map(|key| Some((key, get(key.name)?)))
        };
        let text = given().next().map_or_else(
            || self.default.to_owned(),
            |(key, text)| in_units_of_the_topic(text, key.factor),
        );
        let normal = match self.risk {
            Risk::Retention if text.starts_with('-') => "-1".to_owned(),
            Risk::CleanupPolicy => common_policy(&text, &text),
            _ => text,
        };
        let lines = given().map(|(key, text)| (key.name.to_owned(), text.clone()));
        Value {
            normal,
            lines: lines.collect(),
        }
    }

    /// Returns a value that is stated under the first key.
    pub fn stated(&self, normal: String) -> Value {
        let lines = File::from([(self.name().to_owned(), normal.clone())]);
        Value { normal, lines }
    }

    /// Formats a value as the line that decides it.
    pub fn line(&self, value: &Value) -> String {
        let mut keys = self.keys.iter();
        match keys.find_map(|key| value.lines.get_key_value(key.name)) {
            Some((key, text)) => format!("{key}={text}"),
            None => format!("{}={}", self.name(), value.normal),
        }
    }

    /// Orders two values by how well they protect records.
    pub fn compare_safety(&self, a: &Value, b: &Value) -> Ordering {
        let safety = |value: &Value| match (self.risk, value.normal.as_str()) {
            (Risk::None, _) => 0.0,
            (Risk::Unless(safe), text) => f64::from(text == safe),
            (Risk::Retention, "-1") => f64::INFINITY,
            (_, text) => text.parse().unwrap_or(0.0),
        };
        safety(a).total_cmp(&safety(b))
    }

    /// Returns `value`, changed as needed to keep every record that `other` keeps.
    pub fn keeping(&self, value: Value, other: &Value) -> Value {
        match self.risk {
            Risk::Retention if self.compare_safety(other, &value).is_gt() => other.clone(),
            Risk::CleanupPolicy => match common_policy(&value.normal, &other.normal) {
                common if common == value.normal => value,
                common => self.stated(common),
            },
            _ => value,
        }
    }

    /// Whether a change can neither lose records nor refuse writes, in a cluster of `brokers`.
    pub fn is_harmless(&self, from: &Value, to: &Value, brokers: usize) -> bool {
        let is_as_safe = self.compare_safety(to, from).is_ge();
        match self.risk {
            _ if from.normal == to.normal => true,
            Risk::CleanupPolicy => common_policy(&from.normal, &to.normal) == to.normal,
            Risk::MinIsr => false,
            Risk::ReplicationFactor => {
                is_as_safe && to.normal.parse().is_ok_and(|it: usize| it <= brokers)
            }
            Risk::Retention | Risk::Limit | Risk::Unless(_) | Risk::None => is_as_safe,
        }
    }
}

/// Returns the items that two cleanup policies share, in a fixed order.
fn common_policy(a: &str, b: &str) -> String {
    let is_common = |item: &&str| [a, b].iter().all(|list| items(list).any(|it| it == *item));
    let common: Vec<_> = ["compact", "delete"]
        .into_iter()
        .filter(is_common)
        .collect();
    common.join(",")
}
