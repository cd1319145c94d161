//! What operators and the broker's memory limit need to know about a share-partition.

use kuorum_protocol::Offset;

use super::SharePartition;
use super::span::{Span, State};
use super::types::{BlockedRecord, Incidents, Status};

const MAX_LISTED_RECORDS: usize = 100;
/// The size of a record's entries in the key indexes and the set of heads.
const KEY_BYTES: usize = 56;
/// The size of a span with its index entries.
const SPAN_BYTES: usize = size_of::<Span>() + 24;

impl SharePartition {
    /// Summarizes the window, in time proportional to its size.
    pub fn status(&self) -> Status {
        let (start, end) = (self.window.start(), self.window.end());
        let keys = self.window.keys();
        let mut status = Status {
            start_offset: start,
            finished: (end.0 - start.0) as u64,
            ..Status::default()
        };
        for span in self.window.overlapping(start, end) {
            let count = span.count() as u64;
            status.finished -= count;
            match span.state {
                State::Available | State::Blocked(_) => {}
                State::BackingOff(_) => status.backing_off += count,
                State::Acquired(_) => status.acquired += count,
                State::LetterDue(..) => status.letters_due += count,
            }
            if let Some(cause) = self.window.limit().blocking_cause(span) {
                status.blocked += count;
                let room = MAX_LISTED_RECORDS - status.blocked_records.len();
                let listed = (span.first.0..=span.last.0).map(Offset).take(room);
                status
                    .blocked_records
                    .extend(listed.map(|offset| BlockedRecord {
                        offset,
                        delivery_count: span.deliveries,
                        cause,
                        retrying: self.window.limit().is_retrying(span),
                        waiting: keys.successors(offset).count() as u64,
                    }));
            }
        }
        // Any backlog fills the window. That matters only once it leaves members without work.
        if self.room() == 0 && self.window.available_heads().is_empty() {
            status.window_full = keys.largest();
        }
        status
    }

    /// Returns the expired locks and discarded records counted since the last call, and resets the
    /// counts.
    pub fn take_incidents(&mut self) -> Incidents {
        std::mem::take(&mut self.incidents)
    }

    /// Whether the instance can be dropped without losing a lock, a timer, a change or a failure
    /// that health reports.
    pub fn is_idle(&self) -> bool {
        self.writes.ticket() == self.committed()
            && self.next_deadline().is_none()
            && self.window.letters_due().next().is_none()
            && self.window.blocked_from(Offset::ZERO).next().is_none()
    }

    /// Returns the number of ranges and record keys in memory.
    pub fn tracked(&self) -> usize {
        self.window.span_count() + self.window.keys().count()
    }

    /// Estimates the memory in use, for B-tree nodes that are half full.
    pub fn memory_bytes(&self) -> usize {
        let entries =
            self.window.span_count() * SPAN_BYTES + self.window.keys().count() * KEY_BYTES;
        size_of::<Self>() + 2 * entries
    }
}
