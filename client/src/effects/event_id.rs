//! Event ids, which identify an event for deduplication.
//!
//! Invariant: an id is set once, where the event originates, and stays the same on every retry. An
//! offset or a timestamp cannot serve as the id, because it can change when the event is sent
//! again.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;
use uuid::Uuid;

use crate::consumer::{ConsumerRecord, TopicPartition};
use crate::producer::ProducerRecord;

/// The maximum length of an event id in bytes.
const MAX_LEN: usize = 255;

/// The id of an event: 1 to 255 bytes of text without control characters. Records carry it as the
/// value of the `event-id` header, so clients in any language can set it.
///
/// ```
/// use kuorum_client::{EventId, ProducerRecord};
/// let id = EventId::new("order-7-paid")?;
/// let record = ProducerRecord::new("payments", r#"{"amount": 50000}"#).with_event_id(&id);
/// # assert_eq!(record.headers, [("event-id".to_owned(), Some("order-7-paid".into()))]);
/// # Ok::<(), kuorum_client::EventIdError>(())
/// ```
///
/// Offsets and receive times change when an event is resent, so they cannot be converted to an id:
///
/// ```compile_fail,E0277
/// # use kuorum_client::{ConsumerRecord, EventId};
/// fn by_offset(record: &ConsumerRecord) -> EventId {
///     record.offset.into()
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId(Arc<str>);

/// A missing or invalid event id.
///
/// ```
/// # use kuorum_client::*;
/// let record = ConsumerRecord::new("payments", 0, 7, "50000");
/// assert!(matches!(EventId::of(&record), Err(EventIdError::Missing { offset: 7, .. })));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EventIdError {
    /// The record has no `event-id` header.
    #[error("record {offset} of {partition} has no header event-id: the producer must set it")]
    Missing {
        /// The record's partition.
        partition: TopicPartition,
        /// The record's offset.
        offset: i64,
    },
    /// The id is empty, too long, or not plain text.
    #[error("an event id is 1 to 255 bytes of text without control characters, not {0:?}")]
    Invalid(String),
}

impl EventId {
    /// The name of the header.
    pub const HEADER: &'static str = "event-id";

    /// Creates an id from the event's natural identifier, such as an order or payment number.
    ///
    /// # Errors
    /// If the text is empty, longer than 255 bytes or has control characters.
    pub fn new(text: impl AsRef<str>) -> Result<Self, EventIdError> {
        let text = text.as_ref();
        if text.is_empty() || text.len() > MAX_LEN || text.contains(char::is_control) {
            return Err(EventIdError::Invalid(text.chars().take(40).collect()));
        }
        Ok(Self(text.into()))
    }

    /// Creates a random id, for events without a natural identifier. Create it before the first
    /// attempt and reuse it for retries.
    pub fn random() -> Self {
        Uuid::new_v4().into()
    }

    /// Reads the id from a record's headers. If the header is repeated, the last one wins, as in
    /// Kafka.
    ///
    /// # Errors
    /// If the record has no id, or an invalid one.
    pub fn of(record: &ConsumerRecord) -> Result<Self, EventIdError> {
        let mut headers = record.headers.iter().rev();
        let Some((_, value)) = headers.find(|(name, _)| name == Self::HEADER) else {
            return Err(EventIdError::Missing {
                partition: TopicPartition::new(Arc::clone(&record.topic), record.partition),
                offset: record.offset,
            });
        };
        let value = value.as_deref().unwrap_or_default();
        match std::str::from_utf8(value) {
            Ok(text) => Self::new(text),
            Err(_) => Self::new(String::from_utf8_lossy(value))
                .and_then(|id| Err(EventIdError::Invalid(id.to_string()))),
        }
    }

    /// Returns the id as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<Uuid> for EventId {
    fn from(id: Uuid) -> Self {
        Self(id.to_string().into())
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl ProducerRecord {
    /// Sets the event id, replacing any existing one. Use the same id when resending the event.
    #[must_use]
    pub fn with_event_id(mut self, id: &EventId) -> Self {
        self.headers.retain(|(name, _)| name != EventId::HEADER);
        let text = Bytes::copy_from_slice(id.as_str().as_bytes());
        self.headers.push((EventId::HEADER.to_owned(), Some(text)));
        self
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::LeaderEpoch;

    use super::*;

    fn received(headers: &[(&str, Option<&[u8]>)]) -> ConsumerRecord {
        let headers = headers.iter();
        let bytes = |value: &[u8]| Bytes::copy_from_slice(value);
        ConsumerRecord {
            topic: "payments".into(),
            topic_id: kuorum_protocol::TopicId::ZERO,
            partition: 0,
            offset: 7,
            timestamp: 0,
            leader_epoch: LeaderEpoch(0),
            key: None,
            value: None,
            headers: headers
                .map(|(name, value)| ((*name).to_owned(), value.map(bytes)))
                .collect(),
        }
    }

    #[test]
    fn a_records_id_is_read_as_any_client_writes_it() {
        let long = [b'a'; 256];
        type Headers<'a> = &'a [(&'a str, Option<&'a [u8]>)];
        let rows: [(Headers<'_>, Option<&str>); 9] = [
            (&[("event-id", Some(b"order-7"))], Some("order-7")),
            (
                &[("event-id", Some(b"a")), ("event-id", Some(b"b"))],
                Some("b"),
            ),
            (&[("event-id", Some(&long[1..]))], Some(&"a".repeat(255))),
            (&[], None),
            (&[("Event-Id", Some(b"a"))], None),
            (&[("event-id", None)], None),
            (&[("event-id", Some(&long))], None),
            (&[("event-id", Some(b"a\nb"))], None),
            (&[("event-id", Some(b"\xff"))], None),
        ];
        for (headers, expected) in rows {
            let found = EventId::of(&received(headers));
            assert_eq!(
                found.as_ref().ok().map(EventId::as_str),
                expected,
                "{headers:?}"
            );
        }
        let missing = EventId::of(&received(&[])).unwrap_err().to_string();
        assert!(missing.starts_with("record 7 of payments-0 has no header event-id"));
    }
}
