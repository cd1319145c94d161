//! Makes the records durable that no checkpoint shows to have been flushed.

use std::io;

use super::Recoverer;
use crate::disk::dir::Dir;
use crate::disk::rewrite::rewrite;
use crate::segment::{Segment, SegmentError};

impl<D: Dir> Recoverer<'_, D> {
    /// Writes those batches of `segment` again on which the last process's sync may have failed.
    /// The caller syncs the segment first, since only clean pages can be replaced.
    pub(super) fn rewrite_tail(&self, segment: &Segment<D>) -> io::Result<()> {
        if self.known.clean || segment.next <= self.claims.flushed {
            return Ok(());
        }
        let first = match segment.find(self.claims.flushed.max(segment.base)) {
            Err(SegmentError::Io(error)) => return Err(error),
            found => found.ok().flatten(),
        };
        rewrite(&*segment.log, first.map_or(0, |batch| batch.position))
    }
}
