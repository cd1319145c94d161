//! The settings that all cases use, and the settings that a case changes in one node's properties
//! file.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::{ConfigKey, KeyDefault, Kind, file_keys, topic_keys};
use kuorum_protocol::BrokerId;

/// The lines that all files have.
const COMMON: &[(&str, &str)] = &[
    ("min.insync.replicas", "2"),
    ("default.replication.factor", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
    // The workload writes records that the default retention would delete.
    ("log.retention.hours", "-1"),
    // Few and small logs, so that a few records produce every kind of file.
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("log.segment.bytes", "1024"),
    ("offsets.topic.segment.bytes", "1024"),
    ("transaction.state.log.segment.bytes", "2048"),
    ("log.journal.bytes", "262144"),
    ("log.index.interval.bytes", "128"),
    ("metadata.log.max.records.between.snapshots", "20"),
    // Periodic work runs often enough to happen within a case.
    ("replica.lag.time.max.ms", "6000"),
    ("replica.high.watermark.checkpoint.interval.ms", "1000"),
    ("log.retention.check.interval.ms", "2000"),
    ("offsets.retention.check.interval.ms", "2000"),
    ("log.scrub.interval.ms", "4000"),
    ("log.cleaner.backoff.ms", "3000"),
    ("log.cleaner.dedupe.buffer.size", "65536"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// A key affects retention or durability if its name contains one of these.
const WORDS: &[&str] = &[
    "retention",
    "expiration",
    "cleanup.policy",
    "compaction.lag",
    "delete.delay",
    "durability",
    "flush",
    "insync",
    "min.isr",
    "replication.factor",
    "unclean",
];

/// As milliseconds or bytes, this keeps everything that the workload writes.
const LARGE: &str = "2000000000";

/// Returns the lines that the cases add to every node's properties file.
pub(super) fn common() -> impl Iterator<Item = (&'static str, String)> {
    COMMON
        .iter()
        .map(|(key, value)| (*key, (*value).to_owned()))
}

/// The values in force, by key.
pub(super) type Values = BTreeMap<&'static str, Option<String>>;

/// Returns every setting of the cluster. A default for topics appears under the topic's key only.
pub(super) fn in_force(image: &MetadataImage, topic: &str) -> Values {
    let mut values = image.describe_broker(BrokerId(1), &BTreeMap::new());
    let defaults: Vec<_> = topic_keys().flat_map(|key| key.synonyms).collect();
    values.retain(|value| defaults.iter().all(|it| it.name != value.key.name));
    values.extend(image.describe_topic(topic));
    values
        .into_iter()
        .map(|it| (it.key.name, it.value))
        .collect()
}

/// A setting that affects retention or durability.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    pub(super) key: &'static ConfigKey,
    /// The value in all files before the fault.
    pub(super) agreed: &'static str,
    /// The value that one file gets by mistake.
    pub(super) different: &'static str,
}

impl Setting {
    /// Selects them from the product's table of settings.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        file_keys()
            .filter(|key| WORDS.iter().any(|word| key.name.contains(word)))
            .filter(|key| key.only_default.is_none() && !key.doc.starts_with("No effect"))
            .filter(|key| !key.name.contains("check.interval"))
            .map(Self::new)
    }

    fn new(key: &'static ConfigKey) -> Self {
        // The brokers have no racks, so a higher value in all files would stop the workload.
        if key.name.ends_with("min.insync.racks") {
            return Self {
                key,
                agreed: "1",
                different: "2",
            };
        }
        let choices = match key.kind {
            Kind::Boolean => &["true", "false"],
            Kind::Choice(choices) | Kind::ListOf(choices) => choices,
            _ => &[],
        };
        let choice = |is_default| {
            let mut choices = choices.iter().copied();
            choices.find(|it| (key.default == KeyDefault::Is(it)) == is_default)
        };
        let common = COMMON.iter().find(|it| it.0 == key.name).map(|it| it.1);
        // A `topic.floor.*` setting is a cluster-wide minimum for topics. Choose a value that the
        // workload's topics satisfy.
        let floor = choices.last().copied().unwrap_or("2");
        let floor = key.name.starts_with("topic.floor.").then_some(floor);
        Self {
            key,
            agreed: common.or(floor).or(choice(true)).unwrap_or(LARGE),
            different: choice(false).unwrap_or("1"),
        }
    }

    /// If the wrong file keeps records that the others delete, returns the topic setting and the
    /// value that keep them too. These are spelled out, so as not to rely on the product's rule.
    pub(super) fn keeping_more(self, is_missing: bool) -> Option<(&'static str, &'static str)> {
        Some(match (self.key.name, is_missing) {
            ("log.retention.ms" | "log.retention.minutes", true) => ("retention.ms", "-1"),
            ("log.retention.bytes", true) => ("retention.bytes", "-1"),
            ("salvage.retention.bytes", true) => ("salvage.retention.bytes", "-1"),
            ("log.cleaner.max.compaction.lag.ms", true) => {
                ("max.compaction.lag.ms", "9223372036854775807")
            }
            // Each of `compact` and `delete` removes records that the other keeps.
            ("log.cleanup.policy", false) => ("cleanup.policy", ""),
            _ => return None,
        })
    }

    /// Whether a file means the same without the line.
    pub(super) fn is_default(self) -> bool {
        self.key.default == KeyDefault::Is(self.agreed)
    }
}
