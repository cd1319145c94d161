//! Tracks when a segment's tombstones may be removed.
//!
//! Delete horizons are stored only in the batches. A segment collects them from every batch that it
//! appends or recovers, and a background scan covers the batches that recovery skipped.

use std::io;
use std::sync::Arc;

use kuorum_protocol::record::{BatchView, for_each_record};
use kuorum_protocol::{Offset, Timestamp};

use super::CompactionError;
use crate::dir::Dir;
use crate::scan::{Scan, Step};

/// The earliest delete horizon of the tombstones in some batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Horizon(Option<Timestamp>);

impl Horizon {
    /// Includes a whole batch's horizon. Markers are ignored, because they may be needed beyond
    /// their horizon.
    pub(crate) fn note(&mut self, batch: &BatchView<'_>) {
        let horizon = batch.base_timestamp();
        if !batch.has_delete_horizon() || batch.is_control() || self.has_passed(horizon) {
            return;
        }
        // A batch keeps its horizon after its tombstones are gone.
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

/// A scan for one segment's delete horizon, from
/// [`Log::plan_horizon_scan`](crate::Log::plan_horizon_scan).
#[derive(Debug)]
pub struct HorizonScan<D: Dir> {
    pub(crate) base: Offset,
    pub(crate) size: u64,
    pub(crate) log: Arc<D::File>,
    pub(crate) history: u64,
}

impl<D: Dir> HorizonScan<D> {
    /// Reads the segment without the log's lock. `pace` is called with the number of bytes read,
    /// and can abort by returning an error.
    ///
    /// # Errors
    /// If the segment cannot be read.
    pub fn run(
        &self,
        mut pace: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<Horizon, CompactionError> {
        let mut scan = Scan::uncached(&*self.log, self.size);
        let (mut horizon, mut reached) = (Horizon::default(), self.base);
        loop {
            let batch = match scan.next_batch()? {
                Step::End => return Ok(horizon),
                Step::Bad(_) => return Err(CompactionError::Damaged(reached)),
                Step::Batch(batch) => batch,
            };
            pace(batch.size() as u64)?;
            horizon.note(&batch);
            reached = batch.next_offset();
        }
    }
}
