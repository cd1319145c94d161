//! The `__kuorum.errors.*` headers, which record a failed record's origin and error.
//!
//! Invariant: the record's own headers stay unchanged and come first.

use kuorum_protocol::TopicId;
use kuorum_protocol::record::Header;

use super::partition::Failure;
use crate::consumer::ConsumerRecord;

const TOPIC: &str = "__kuorum.errors.topic";
const TOPIC_ID: &str = "__kuorum.errors.topic.id";
const TIMESTAMP: &str = "__kuorum.errors.timestamp";
pub(super) const PARTITION: &str = "__kuorum.errors.partition";
pub(super) const EPOCH: &str = "__kuorum.errors.epoch";
pub(super) const OFFSET: &str = "__kuorum.errors.offset";
pub(super) const MESSAGE: &str = "__kuorum.errors.message";
pub(super) const TRIES: &str = "__kuorum.errors.tries";
pub(super) const SINCE: &str = "__kuorum.errors.since";

/// Returns the record's headers followed by the error headers. `failure` is `None` for a record
/// that is dead-lettered only because an earlier record of its key failed.
pub(super) fn annotated(record: &ConsumerRecord, failure: Option<&Failure>) -> Vec<Header> {
    let mut headers = record.headers.clone();
    let mut note = |name: &str, value: String| headers.push((name.to_owned(), Some(value.into())));
    note(TOPIC, record.topic.to_string());
    note(PARTITION, record.partition.to_string());
    note(EPOCH, record.leader_epoch.0.to_string());
    note(OFFSET, record.offset.to_string());
    note(TOPIC_ID, record.topic_id.to_string());
    note(TIMESTAMP, record.timestamp.to_string());
    if let Some(failure) = failure {
        note(MESSAGE, failure.error.clone());
        note(TRIES, failure.tries.to_string());
        note(SINCE, failure.since.0.to_string());
    }
    headers
}

/// Returns whether both ids are known and differ, which means that the topic was recreated.
pub(super) fn is_other_topic(one: TopicId, two: TopicId) -> bool {
    one != two && !one.is_zero() && !two.is_zero()
}

/// The error headers read from a dead letter or a stored record.
#[derive(Debug)]
pub(super) struct ErrorHeaders(Vec<Header>);

impl ErrorHeaders {
    /// Removes the `__kuorum.errors.*` headers from the end of `headers` and returns them. If the
    /// record has several sets of them, because it failed more than once, only the last set is
    /// taken.
    pub(super) fn take(headers: &mut Vec<Header>) -> Self {
        let begin = headers.iter().rposition(|(name, _)| name == TOPIC);
        Self(headers.split_off(begin.unwrap_or(headers.len())))
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(known, _)| known == name)?;
        std::str::from_utf8(value.as_ref()?).ok()
    }

    pub(super) fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }

    /// Returns the source topic's id, or zero if an older release wrote the headers.
    pub(super) fn topic_id(&self) -> TopicId {
        let id = self.text(TOPIC_ID).and_then(|id| id.parse().ok());
        id.map_or(TopicId::ZERO, TopicId)
    }

    /// Returns whether the record originated in this partition.
    pub(super) fn is_from(&self, topic: &str, partition: i32) -> bool {
        self.text(TOPIC) == Some(topic) && self.number(PARTITION) == Some(partition.into())
    }
}
