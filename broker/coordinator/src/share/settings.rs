//! A share group's effective settings: its own configs over the broker's defaults.

use std::time::Duration;

/// The settings of one share group. They can change while it runs, except for `ordering`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`
    pub session_timeout: Duration,
    /// `share.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// `group.share.max.size`
    pub max_size: usize,
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`
    pub max_record_locks: usize,
    /// `share.renew.acknowledge.enable`
    pub renew_enabled: bool,
    /// `share.auto.offset.reset`
    pub offset_reset: OffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// `share.retry.backoff.ms`
    pub retry_backoff: Duration,
    /// `share.retry.backoff.max.ms`
    pub retry_backoff_max: Duration,
    /// `share.ordering`
    pub ordering: Ordering,
    /// `share.ordering.on.failure`
    pub on_failure: OnFailure,
    /// `share.ordering.window.records`
    pub window_records: usize,
    /// `errors.deadletterqueue.topic.name`
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`
    pub dead_letter_copy: bool,
}

/// Where a group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

/// Which records of a partition may be in flight together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ordering {
    None,
    /// Only the oldest unfinished record of each key.
    Key,
}

/// What an ordered group does with a record that is rejected or reaches the delivery limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// The failed record blocks the later records with its key until an operator retries or skips
    /// it. If it failed because workers released it, it is also redelivered after each backoff.
    Block,
    /// The later records with the same key are delivered. If the group has a dead-letter topic, the
    /// failed record is written there first.
    Skip,
}

impl ShareSettings {
    /// Whether a failed record blocks the later records with the same key.
    pub fn blocks(&self) -> bool {
        self.ordering == Ordering::Key && self.on_failure == OnFailure::Block
    }
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            max_size: 200,
            lock_duration: Duration::from_secs(30),
            delivery_limit: 5,
            max_record_locks: 2000,
            renew_enabled: true,
            offset_reset: OffsetReset::Latest,
            read_committed: false,
            retry_backoff: Duration::ZERO,
            retry_backoff_max: Duration::from_secs(60),
            ordering: Ordering::None,
            on_failure: OnFailure::Block,
            window_records: 20_000,
            dead_letter_topic: None,
            dead_letter_copy: false,
        }
    }
}
