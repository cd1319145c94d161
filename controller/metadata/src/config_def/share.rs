//! A broker's settings for share groups: the defaults and limits of the groups' own settings.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::key::Kind::{Boolean, Text};
use super::key::{ConfigKey, int, long, range};
use super::table::{keys, settings};
use super::values::Values;

/// The share group settings that have a default and limits. Each entry is a suffix `X` from which
/// four setting names are built: `share.X` is the group's own value, `group.share.X` is the
/// default, and `group.share.min.X` and `group.share.max.X` are the limits.
const BOUNDED: [&str; 5] = [
    "heartbeat.interval.ms",
    "session.timeout.ms",
    "record.lock.duration.ms",
    "delivery.count.limit",
    "partition.max.record.locks",
];

pub(super) const BOUNDED_KEYS: &[ConfigKey] = keys! { Broker;
    "group.share.heartbeat.interval.ms", int(1), "5000", "The default of a group's `share.heartbeat.interval.ms`.";
    "group.share.min.heartbeat.interval.ms", int(1), "5000", "The minimum `share.heartbeat.interval.ms`.";
    "group.share.max.heartbeat.interval.ms", int(1), "15000", "The maximum `share.heartbeat.interval.ms`.";
    "group.share.session.timeout.ms", int(1), "45000", "The default of a group's `share.session.timeout.ms`.";
    "group.share.min.session.timeout.ms", int(1), "45000", "The minimum `share.session.timeout.ms`.";
    "group.share.max.session.timeout.ms", int(1), "60000", "The maximum `share.session.timeout.ms`.";
    "group.share.record.lock.duration.ms", range(1000, 3_600_000), "30000",
        "The default of a group's `share.record.lock.duration.ms`.";
    "group.share.min.record.lock.duration.ms", range(1000, 30_000), "15000",
        "The minimum `share.record.lock.duration.ms`.";
    "group.share.max.record.lock.duration.ms", range(30_000, 3_600_000), "60000",
        "The maximum `share.record.lock.duration.ms`.";
    "group.share.delivery.count.limit", range(2, 10), "5", "The default of a group's `share.delivery.count.limit`.";
    "group.share.min.delivery.count.limit", range(2, 5), "2", "The minimum `share.delivery.count.limit`.";
    "group.share.max.delivery.count.limit", range(5, 25), "10", "The maximum `share.delivery.count.limit`.";
    "group.share.partition.max.record.locks", range(100, 10_000), "2000",
        "The default of a group's `share.partition.max.record.locks`.";
    "group.share.min.partition.max.record.locks", range(100, 2000), "100",
        "The minimum `share.partition.max.record.locks`.";
    "group.share.max.partition.max.record.locks", range(2000, 10_000), "4000",
        "The maximum `share.partition.max.record.locks`.";
};

settings! {
    /// A broker's settings for share groups.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ShareConfig: Broker {
        /// The maximum number of members of a share group.
        max_size: usize = "group.share.max.size", range(1, 1000), "200";
        /// The maximum number of share sessions. A member has one session with each broker that it
        /// reads from.
        max_sessions: usize = "group.share.max.share.sessions", int(1), "2000";
        /// How long a write to `__share_group_state` may take.
        write_timeout: Duration = "share.coordinator.write.timeout.ms", int(1), "5000";
        /// How many updates the coordinator writes for a share group's partition before it writes a
        /// new snapshot of that state.
        updates_per_snapshot: u32 = "share.coordinator.snapshot.update.records.per.snapshot", range(0, 500), "500";
        /// The size of the cache that holds decompressed batches for ordered share groups. Kuorum
        /// only.
        ordering_cache_bytes: usize = "share.ordering.cache.bytes", long(0), "67108864";
        /// The memory for tracking the unfinished records of all share groups. Kuorum only.
        memory_max_bytes: usize = "share.memory.max.bytes", long(1), "268435456";
        /// Whether a share group's dead-letter topic is created if it does not exist.
        dead_letter_auto_create: bool = "errors.deadletterqueue.auto.create.topics.enable", Boolean, "false", dynamic();
        /// The prefix that the name of a dead-letter topic must have. It may be empty.
        dead_letter_prefix: String = "errors.deadletterqueue.topic.name.prefix", Text, "dlq.", dynamic();
    }
    computed(values: &mut Values) {
        /// The defaults and limits of group settings, by the group setting's name.
        bounds: BTreeMap<String, Bounds> =
            BOUNDED.iter().map(|it| (format!("share.{it}"), Bounds::read(values, it))).collect();
    }
}

/// What a broker's file says about a numeric group setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub default: u32,
    pub limits: RangeInclusive<u32>,
}

impl Bounds {
    fn read(values: &mut Values, suffix: &str) -> Self {
        let [name, min, max] =
            ["", "min.", "max."].map(|bound| format!("group.share.{bound}{suffix}"));
        let default: u32 = values.get(&name);
        let limits = values.get::<u32>(&min)..=values.get(&max);
        let message = format!("{name} must be between {min} and {max}");
        values.require(limits.contains(&default), &[&name, &min, &max], message);
        Self { default, limits }
    }

    /// Returns the value in force for a group. The group's `own` value is clamped, because the
    /// limits may have changed since that value was set.
    pub fn apply(&self, own: Option<u32>) -> u32 {
        let value = own.unwrap_or(self.default);
        value.max(*self.limits.start()).min(*self.limits.end())
    }
}
