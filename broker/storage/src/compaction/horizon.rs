//! Finds a segment's delete horizon (the time at which its tombstones may be removed) by reading
//! its batches. This is needed after a restart, because recovery does not read flushed batches.

use std::sync::Arc;

use kuorum_protocol::Offset;

use super::CompactionError;
use super::pace::{Pace, step_limit};
use crate::disk::dir::Dir;
use crate::segment::horizon::Horizon;
use crate::segment::scan::{Scan, Step};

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
    /// Reads the segment without the log's lock.
    ///
    /// # Errors
    /// If the segment cannot be read.
    pub fn run(&self, mut pace: impl Pace) -> Result<Horizon, CompactionError> {
        let mut scan = Scan::uncached(&*self.log, self.size);
        let (mut horizon, mut reached) = (Horizon::default(), self.base);
        loop {
            scan.limit_reads(step_limit(&pace));
            let batch = match scan.next_batch()? {
                Step::End => return Ok(horizon),
                Step::Batch(batch) if batch.base_offset() == reached => batch,
                _ => return Err(CompactionError::Damaged(reached)),
            };
            pace.advance(batch.size() as u64)?;
            horizon.note(&batch);
            reached = batch.next_offset();
        }
    }
}
