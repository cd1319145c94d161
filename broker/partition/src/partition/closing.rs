//! Refuses produces while the last restore point before a topic's deletion is taken.

use kuorum_storage::Dir;

use super::{Partition, ProduceError};

/// Whether the topic is closed, according to the metadata at `offset`.
#[derive(Debug, Default)]
pub(super) struct Closure {
    closed: bool,
    offset: i64,
}

impl<D: Dir, T> Partition<D, T> {
    /// Sets whether records are refused, unless metadata after `offset` has said so already.
    /// Markers are always accepted.
    pub fn set_closed(&mut self, closed: bool, offset: i64) {
        if offset >= self.closure.offset {
            self.closure = Closure { closed, offset };
        }
    }

    pub(super) fn check_not_closed(&self) -> Result<(), ProduceError> {
        match self.closure.closed {
            true => Err(ProduceError::Closed),
            false => Ok(()),
        }
    }

    /// Whether this leader refuses records, and has none that are unreplicated or undecided.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.is_leader()
            && self.closure.closed
            && self.last_stable_offset() == self.log.end_offset()
    }
}
