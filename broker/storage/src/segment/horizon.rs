//! Tracks when a segment's tombstones may be removed.
//!
//! That time, the delete horizon, is stored only in the header of each batch. A segment keeps the
//! earliest one among the batches that it appends or that recovery reads. A background scan covers
//! the batches that recovery skipped.

use kuorum_protocol::Timestamp;
use kuorum_protocol::record::{BatchView, for_each_record};

/// The earliest delete horizon of the tombstones in some batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Horizon(Option<Timestamp>);

impl Horizon {
    /// Updates the earliest delete horizon with that of `batch`, if the batch holds a tombstone.
    /// Transaction markers are ignored, because they may have to be kept past their horizon.
    pub(crate) fn note(&mut self, batch: &BatchView<'_>) {
        let horizon = batch.base_timestamp();
        if !batch.has_delete_horizon() || batch.is_control() || self.has_passed(horizon) {
            return;
        }
        // Look for an actual tombstone, because a batch keeps its delete horizon after its
        // tombstones are gone.
        let mut has_tombstone = false;
        let looked = for_each_record(batch, |_, record| has_tombstone |= record.value.is_none());
        if looked.is_ok() && has_tombstone {
            self.0 = Some(horizon);
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.0 = self.0.into_iter().chain(other.0).min();
    }

    pub(crate) fn has_passed(self, now: Timestamp) -> bool {
        self.0.is_some_and(|horizon| horizon <= now)
    }
}
