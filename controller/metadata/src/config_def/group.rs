//! Per-group configs, with Kafka's names, types and defaults.
//!
//! Limits that depend on a broker's config file are checked by that broker, not here.

use super::{ConfigError, ConfigKey, KeyDefault, Kind, Scope, Synonym};

/// Overrides `group.consumer.session.timeout.ms`.
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// Overrides `group.consumer.heartbeat.interval.ms`.
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";

const OFFSET_RESET: &str = "share.auto.offset.reset";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

const AT_ONCE: &str = "No effect: partitions are assigned with the first heartbeat after a change.";
const SHARE: &str = "No effect: share groups are not served.";
const STREAMS: &str = "No effect: streams groups are not served.";

const fn key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    synonyms: &'static [Synonym],
    doc: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        scope: Scope::Group,
        kind,
        default: KeyDefault::Is(default),
        synonyms,
        only_default: None,
        doc,
    }
}

/// Defines a key that defaults to the broker config of the same name prefixed with `group.`.
macro_rules! inherited {
    ($name:literal, $kind:expr, $default:literal, $doc:expr) => {
        key(
            $name,
            $kind,
            $default,
            &[Synonym {
                name: concat!("group.", $name),
                factor: 1,
            }],
            $doc,
        )
    };
}

const fn range(min: i64, max: i64) -> Kind {
    Kind::Level { min, max, or: None }
}

/// The keys that are always described. Those without effect have Kafka's default limits.
#[rustfmt::skip] // a table reads as a table
pub static KEYS: &[ConfigKey] = &[
    inherited!("consumer.session.timeout.ms", Kind::Int { min: 1 }, "45000",
        "After how long a silent KIP-848 member is removed. From group.consumer.min.session.timeout.ms to group.consumer.max.session.timeout.ms."),
    inherited!("consumer.heartbeat.interval.ms", Kind::Int { min: 1 }, "5000",
        "How often KIP-848 members send heartbeats. From group.consumer.min.heartbeat.interval.ms to group.consumer.max.heartbeat.interval.ms."),
    inherited!("consumer.assignment.interval.ms", range(0, 15_000), "1000", AT_ONCE),
    key("errors.deadletterqueue.copy.record.enable", Kind::Boolean, "false", &[], SHARE),
    key(DEAD_LETTER_TOPIC, Kind::Text, "", &[], SHARE),
    inherited!("share.assignment.interval.ms", range(0, 15_000), "1000", SHARE),
    key(OFFSET_RESET, Kind::Text, "latest", &[], SHARE),
    inherited!("share.delivery.count.limit", range(2, 10), "5", SHARE),
    inherited!("share.heartbeat.interval.ms", range(5000, 15_000), "5000", SHARE),
    key("share.isolation.level", Kind::Choice(&["read_committed", "read_uncommitted"]), "read_uncommitted", &[], SHARE),
    inherited!("share.partition.max.record.locks", range(100, 4000), "2000", SHARE),
    inherited!("share.record.lock.duration.ms", range(15_000, 60_000), "30000", SHARE),
    key("share.renew.acknowledge.enable", Kind::Boolean, "true", &[], SHARE),
    inherited!("share.session.timeout.ms", range(45_000, 60_000), "45000", SHARE),
    inherited!("streams.assignment.interval.ms", range(0, 15_000), "1000", STREAMS),
    key("streams.assignor.name", Kind::Choice(&["sticky"]), "sticky", &[Synonym { name: "group.streams.assignors", factor: 1 }], STREAMS),
    inherited!("streams.heartbeat.interval.ms", range(5000, 15_000), "5000", STREAMS),
    inherited!("streams.initial.rebalance.delay.ms", Kind::Int { min: 0 }, "3000", STREAMS),
    inherited!("streams.num.standby.replicas", range(0, 2), "0", STREAMS),
    inherited!("streams.rack.aware.assignment.tags", Kind::List, "", STREAMS),
    inherited!("streams.session.timeout.ms", range(45_000, 60_000), "45000", STREAMS),
];

/// The keys that Kafka calls internal: accepted, but described only where they are set.
#[rustfmt::skip] // a table reads as a table
pub static INTERNAL_KEYS: &[ConfigKey] = &[
    inherited!("consumer.assignor.offload.enable", Kind::Boolean, "true", AT_ONCE),
    inherited!("share.assignor.offload.enable", Kind::Boolean, "true", SHARE),
    inherited!("streams.acceptable.recovery.lag", Kind::Long { min: 0 }, "10000", STREAMS),
    inherited!("streams.assignor.offload.enable", Kind::Boolean, "true", STREAMS),
    inherited!("streams.num.warmup.replicas", range(0, 20), "2", STREAMS),
    inherited!("streams.task.offset.interval.ms", Kind::Int { min: 15_000 }, "60000", STREAMS),
];

/// Returns the definition of a group config key.
pub fn find(name: &str) -> Option<&'static ConfigKey> {
    let mut keys = KEYS.iter().chain(INTERNAL_KEYS);
    keys.find(|key| key.name == name)
}

/// Suggests a group config key for a misspelled name.
pub fn did_you_mean(name: &str) -> Option<&'static str> {
    let name = name.strip_prefix("group.").unwrap_or(name);
    let names = || KEYS.iter().map(|key| key.name);
    let with_prefix = names().find(|known| known.strip_prefix("consumer.") == Some(name));
    with_prefix.or_else(|| super::nearest(name, names()))
}

/// Checks the rules for a value that its type does not express.
pub(crate) fn check(name: &str, value: &str) -> Result<(), ConfigError> {
    let is_strategy = matches!(value, "earliest" | "latest") || value.starts_with("by_duration:P");
    let rule = match name {
        OFFSET_RESET if !is_strategy => "be earliest, latest or by_duration:PnDTnHnMnS",
        DEAD_LETTER_TOPIC if value.starts_with("__") => "not start with __",
        _ => return Ok(()),
    };
    Err(ConfigError::new(name, format!("{name} must {rule}")))
}
