//! Per-group configs, with Kafka's names, types and defaults.
//!
//! Limits that depend on a broker's config file are checked by that broker, not here.

use std::sync::LazyLock;

use super::error::ConfigError;
use super::key::{ConfigKey, KeyDefault, Kind, Scope, is, range};
use super::keys::{file_key, nearest};
use super::unused::{ASSIGNED_AT_ONCE, SHARE_GROUPS, STREAMS_GROUPS};

/// Overrides `group.consumer.session.timeout.ms`.
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// The group config key that overrides the broker's `group.consumer.heartbeat.interval.ms` for one
/// group.
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";

const OFFSET_RESET: &str = "share.auto.offset.reset";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

fn key(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, Scope::Group, kind, KeyDefault::Is(default), doc)
}

/// Defines a group config key that falls back to a broker config key. The broker key has the same
/// name, prefixed with `group.`, and also supplies the built-in default. If Kuorum has no such
/// broker key, pass the default as an argument.
macro_rules! inherited {
    ($name:literal, $kind:expr, $doc:expr) => {
        inherited!($name, $kind, broker_default(concat!("group.", $name)), $doc)
    };
    ($name:literal, $kind:expr, $default:expr, $doc:expr) => {
        key($name, $kind, $default, $doc).synonyms(const { &[is(concat!("group.", $name))] })
    };
}

fn broker_default(name: &str) -> &'static str {
    let default = file_key(name).and_then(ConfigKey::default_value);
    default.expect("the broker key exists and has a default")
}

/// The group config keys that DescribeConfigs always lists. Some are accepted only for
/// compatibility and have no effect; their allowed ranges are those of a Kafka broker with default
/// settings.
#[rustfmt::skip]
pub static KEYS: LazyLock<Vec<ConfigKey>> = LazyLock::new(|| vec![
    inherited!("consumer.session.timeout.ms", Kind::Int { min: 1 },
        "How long a KIP-848 member may send no heartbeat before it is removed. Must be between \
         `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms`."),
    inherited!("consumer.heartbeat.interval.ms", Kind::Int { min: 1 },
        "How often KIP-848 members send heartbeats. Must be between \
         `group.consumer.min.heartbeat.interval.ms` and `group.consumer.max.heartbeat.interval.ms`."),
    inherited!("consumer.assignment.interval.ms", range(0, 15_000), ASSIGNED_AT_ONCE),
    key("errors.deadletterqueue.copy.record.enable", Kind::Boolean, "false", SHARE_GROUPS),
    key(DEAD_LETTER_TOPIC, Kind::Text, "", SHARE_GROUPS),
    inherited!("share.assignment.interval.ms", range(0, 15_000), SHARE_GROUPS),
    key(OFFSET_RESET, Kind::Text, "latest", SHARE_GROUPS),
    inherited!("share.delivery.count.limit", range(2, 10), "5", SHARE_GROUPS),
    inherited!("share.heartbeat.interval.ms", range(5000, 15_000), "5000", SHARE_GROUPS),
    key("share.isolation.level", Kind::Choice(&["read_committed", "read_uncommitted"]), "read_uncommitted",
        SHARE_GROUPS),
    inherited!("share.partition.max.record.locks", range(100, 4000), "2000", SHARE_GROUPS),
    inherited!("share.record.lock.duration.ms", range(15_000, 60_000), "30000", SHARE_GROUPS),
    key("share.renew.acknowledge.enable", Kind::Boolean, "true", SHARE_GROUPS),
    inherited!("share.session.timeout.ms", range(45_000, 60_000), "45000", SHARE_GROUPS),
    inherited!("streams.assignment.interval.ms", range(0, 15_000), STREAMS_GROUPS),
    key("streams.assignor.name", Kind::Choice(&["sticky"]), "sticky", STREAMS_GROUPS)
        .synonyms(const { &[is("group.streams.assignors")] }),
    inherited!("streams.heartbeat.interval.ms", range(5000, 15_000), "5000", STREAMS_GROUPS),
    inherited!("streams.initial.rebalance.delay.ms", Kind::Int { min: 0 }, "3000", STREAMS_GROUPS),
    inherited!("streams.num.standby.replicas", range(0, 2), "0", STREAMS_GROUPS),
    inherited!("streams.rack.aware.assignment.tags", Kind::List, "", STREAMS_GROUPS),
    inherited!("streams.session.timeout.ms", range(45_000, 60_000), "45000", STREAMS_GROUPS),
]);

/// The group config keys that Kafka marks as internal. They can be set, but DescribeConfigs lists
/// them only for groups that set them.
#[rustfmt::skip]
pub static INTERNAL_KEYS: LazyLock<Vec<ConfigKey>> = LazyLock::new(|| vec![
    inherited!("consumer.assignor.offload.enable", Kind::Boolean, ASSIGNED_AT_ONCE),
    inherited!("share.assignor.offload.enable", Kind::Boolean, SHARE_GROUPS),
    inherited!("streams.acceptable.recovery.lag", Kind::Long { min: 0 }, "10000", STREAMS_GROUPS),
    inherited!("streams.assignor.offload.enable", Kind::Boolean, STREAMS_GROUPS),
    inherited!("streams.num.warmup.replicas", range(0, 20), "2", STREAMS_GROUPS),
    inherited!("streams.task.offset.interval.ms", Kind::Int { min: 15_000 }, "60000", STREAMS_GROUPS),
]);

/// Returns the definition of a group config key.
pub fn find(name: &str) -> Option<&'static ConfigKey> {
    let mut keys = KEYS.iter().chain(INTERNAL_KEYS.iter());
    keys.find(|key| key.name == name)
}

/// Suggests a group config key for a misspelled name.
pub fn did_you_mean(name: &str) -> Option<&'static str> {
    let name = name.strip_prefix("group.").unwrap_or(name);
    let names = || KEYS.iter().map(|key| key.name);
    let with_prefix = names().find(|known| known.strip_prefix("consumer.") == Some(name));
    with_prefix.or_else(|| nearest(name, names()))
}

/// Checks the extra rules for a group config value, beyond the type and range of its key.
pub(crate) fn check(name: &str, value: &str) -> Result<(), ConfigError> {
    let is_strategy = matches!(value, "earliest" | "latest") || value.starts_with("by_duration:P");
    let rule = match name {
        OFFSET_RESET if !is_strategy => "be earliest, latest or by_duration:PnDTnHnMnS",
        DEAD_LETTER_TOPIC if value.starts_with("__") => "not start with __",
        _ => return Ok(()),
    };
    Err(ConfigError::new(name, format!("{name} must {rule}")))
}
