//! A bounded buffer of recent cluster events.
//!
//! Invariant: duplicates are ignored, and the oldest events are evicted first. A reader that asks
//! for the events after a given id therefore gets all of them, or an error if some have been
//! evicted.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Event, EventFilter, EventId};
use crate::snapshot::{self, SnapshotError};

/// Recent events. Cloning copies one pointer per event.
#[derive(Clone, Debug)]
pub struct History {
    events: VecDeque<(Arc<Event>, usize)>,
    bytes: usize,
    /// The id of the last evicted event.
    floor: EventId,
    /// The id of the last event pushed.
    end: EventId,
    /// How many events are kept.
    max_events: usize,
    /// Maximum total size of the events as JSON, in bytes.
    max_bytes: usize,
}

/// Some of the requested events have been evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overrun {
    /// Events up to this one are gone.
    pub floor: EventId,
}

/// The first line of an encoded history.
#[derive(Serialize, Deserialize)]
struct Header {
    floor: EventId,
    end: EventId,
}

impl History {
    /// Creates an empty history with the given limits.
    pub fn new(max_events: usize, max_bytes: usize) -> Self {
        Self {
            events: VecDeque::new(),
            bytes: 0,
            floor: EventId(0),
            end: EventId(0),
            max_events,
            max_bytes,
        }
    }

    /// Appends events in id order, skipping those already pushed.
    pub fn push(&mut self, events: impl IntoIterator<Item = Event>) {
        let mut events = events.into_iter();
        while let Some(event) = events.next() {
            if event.id <= self.end {
                continue;
            }
            self.end = event.id;
            // Computing an event's size requires serializing it, which is slow. Skip that if at
            // least `max_events` more events follow, because they will evict this event before this
            // call returns.
            let bytes = match events.size_hint().0 >= self.max_events {
                true => 0,
                false => line(&event).len(),
            };
            self.keep(Arc::new(event), bytes);
        }
    }

    fn keep(&mut self, event: Arc<Event>, bytes: usize) {
        self.bytes += bytes;
        self.events.push_back((event, bytes));
        while self.events.len() > self.max_events || self.bytes > self.max_bytes {
            let Some((dropped, bytes)) = self.events.pop_front() else {
                break;
            };
            self.bytes -= bytes;
            self.floor = dropped.id;
        }
    }

    /// Returns the events after `id`, oldest first.
    ///
    /// # Errors
    ///
    /// If some of those events have already been evicted from the buffer. The caller can then retry
    /// with the id in [`Overrun::floor`] to get all events that remain.
    pub fn after(
        &self,
        id: EventId,
    ) -> Result<impl DoubleEndedIterator<Item = &Arc<Event>>, Overrun> {
        if id < self.floor {
            return Err(Overrun { floor: self.floor });
        }
        let begin = self.events.partition_point(|(event, _)| event.id <= id);
        Ok(self.events.range(begin..).map(|(event, _)| event))
    }

    /// Returns all retained events, oldest first.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        self.events.iter().map(|(event, _)| event)
    }

    /// Returns up to `limit` matching events after `id`, and the id of the last event scanned.
    ///
    /// # Errors
    /// As [`History::after`].
    pub fn read(
        &self,
        id: EventId,
        filter: &EventFilter,
        limit: usize,
    ) -> Result<(Vec<Arc<Event>>, EventId), Overrun> {
        let mut wanted = Vec::new();
        let mut seen = id;
        for event in self.after(id)? {
            if wanted.len() == limit {
                break;
            }
            seen = event.id;
            if filter.matches(event) {
                wanted.push(Arc::clone(event));
            }
        }
        Ok((wanted, seen))
    }

    /// The id of the last event pushed, or 0 before the first.
    pub fn end(&self) -> EventId {
        self.end
    }

    /// The id of the last evicted event, or 0 if none was evicted.
    pub fn floor(&self) -> EventId {
        self.floor
    }

    /// Returns the number of retained events.
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Whether no events are retained.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Serializes the event history for a metadata snapshot, where it is stored after the image.
    pub fn encode(&self) -> Vec<u8> {
        let mut text = line(&Header {
            floor: self.floor,
            end: self.end,
        });
        for (event, _) in &self.events {
            text.extend(line(event.as_ref()));
        }
        snapshot::seal_history(self.end.offset(), &text)
    }

    /// Decodes the output of [`History::encode`], keeping as many events as the limits allow. Empty
    /// input yields an empty history.
    ///
    /// # Errors
    /// If the bytes are damaged, or a newer version wrote them.
    pub fn decode(
        bytes: &[u8],
        max_events: usize,
        max_bytes: usize,
    ) -> Result<Self, SnapshotError> {
        let mut history = Self::new(max_events, max_bytes);
        if bytes.is_empty() {
            return Ok(history);
        }
        let text = snapshot::open_history(bytes)?;
        let mut lines = text
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty());
        let wrong = |error: serde_json::Error| SnapshotError::NotUnderstood(error.to_string());
        let head: Header =
            serde_json::from_slice(lines.next().unwrap_or_default()).map_err(wrong)?;
        history.floor = head.floor;
        for line in lines {
            // Skip event kinds from newer versions. The checksum has already ruled out corruption.
            let Ok(event) = serde_json::from_slice(line) else {
                continue;
            };
            history.keep(Arc::new(event), line.len() + 1);
        }
        history.end = head.end;
        Ok(history)
    }
}

fn line(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(value).expect("events serialize to JSON");
    bytes.push(b'\n');
    bytes
}
