//! Compares the time index and the leader epoch file with the batches that they point to. Neither
//! has a checksum, and recovery relies on them for the batches that it skips.

use std::io;

use kuorum_protocol::Offset;

use super::Recoverer;
use crate::disk::dir::Dir;
use crate::segment::scan::BatchHeader;
use crate::segment::{Segment, SegmentError, TIME_INDEX, file_name};

impl<D: Dir> Recoverer<'_, D> {
    /// Returns `first`, the batch at which the scan of `segment` would start, or `None` if the time
    /// index is wrong and the whole segment must be scanned.
    pub(super) fn check_time_index(
        &mut self,
        segment: &Segment<D>,
        first: Option<BatchHeader>,
    ) -> io::Result<Option<BatchHeader>> {
        match first {
            Some(batch)
                if segment.has_wrong_time_entry(batch.view().base_offset())?
                    || segment.lacks_time_entries(&batch)? =>
            {
                // After a crash, an index may be out of date on a healthy disk.
                if self.known.clean {
                    self.recovery
                        .rebuilt
                        .push(file_name(segment.base, TIME_INDEX));
                }
                Ok(None)
            }
            first => Ok(first),
        }
    }

    /// Returns whether the batches on both sides of each epoch's start have the expected epochs,
    /// after repairing a single batch if that explains a difference.
    pub(super) fn epochs_match(&mut self, list: &[Segment<D>]) -> io::Result<bool> {
        if self.epochs_lost || !self.has_wrong_boundary(list)? {
            return Ok(true);
        }
        let bases: Vec<Offset> = list.iter().map(|segment| segment.base).collect();
        Ok(self.repair_batch(&bases)? && !self.has_wrong_boundary(list)?)
    }

    fn has_wrong_boundary(&self, list: &[Segment<D>]) -> io::Result<bool> {
        let starts = self.epochs.entries().iter().map(|entry| entry.start);
        let starts = starts.filter(|start| *start > self.claims.start);
        for offset in starts.flat_map(|start| [start.plus(-1), start]) {
            let index = list.partition_point(|segment| segment.next <= offset);
            let Some(segment) = list.get(index) else {
                continue;
            };
            let batch = match segment.find(offset) {
                Ok(Some(batch)) if batch.view().base_offset() <= offset => batch,
                Err(SegmentError::Io(error)) => return Err(error),
                _ => continue,
            };
            let recorded = self.epochs.epoch_at(offset);
            // A damaged batch may only seem to hold `offset`, so it says nothing about the epochs.
            if recorded.is_some_and(|epoch| epoch != batch.view().leader_epoch())
                && batch.is_intact(&*segment.log)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
