//! Moves superseded segment files out of the log. A file is superseded if compaction has merged its
//! offsets into an earlier segment. Such files are left over when a directory is copied over an
//! older copy of itself.
//!
//! Invariant: a file counts as superseded only if the earlier segment's valid batches cover all of
//! the file's offsets. Those batches must also end exactly where a later segment begins.

use std::io;

use kuorum_protocol::Offset;

use super::Recoverer;
use crate::disk::dir::Dir;
use crate::segment::list::remove_files;
use crate::segment::scan::{Scan, Step};
use crate::segment::{DAMAGED, LOG, Segment, file_name};

impl<D: Dir> Recoverer<'_, D> {
    /// Moves out of the log each segment in `bases` whose offsets an earlier segment also holds.
    /// Returns the base offsets of the remaining segments.
    pub(super) fn drop_superseded(&mut self, bases: &[Offset]) -> io::Result<Vec<Offset>> {
        let (mut kept, mut rest) = (Vec::new(), bases);
        while let [base, later @ ..] = rest
            && later.len() >= 2
        {
            let segment = Segment::open(self.dir, *base, self.now)?;
            let (superseded, later) = later.split_at(count(&segment, later)?);
            for other in superseded {
                let name = file_name(*other, LOG);
                tracing::warn!(
                    dir = self.dir.path(),
                    name,
                    "a superseded segment is set aside"
                );
                self.dir.rename(&name, &file_name(*other, DAMAGED))?;
                remove_files(self.dir, *other)?;
                self.names_dirty = true;
            }
            kept.push(*base);
            rest = later;
        }
        kept.extend(rest);
        Ok(kept)
    }
}

/// Returns how many of the following segments are entirely covered by the offsets of `segment`.
/// `later` holds the base offsets of the following segments.
fn count<D: Dir>(segment: &Segment<D>, later: &[Offset]) -> io::Result<usize> {
    // Nearly every segment ends where the next segment begins. Reading only the batch headers after
    // the last index entry is enough to confirm that.
    let indexed = segment.offsets.last().map_or(0, |entry| entry.position);
    let mut scan = Scan::new(&*segment.log, indexed, segment.allocated);
    let mut claimed = segment.base;
    while let Step::Batch(header) = scan.next_header()? {
        claimed = header.view().next_offset();
    }
    let Ok(count @ 1..) = later.binary_search(&claimed) else {
        return Ok(0);
    };
    let mut scan = Scan::uncached(&*segment.log, segment.allocated);
    let mut reached = segment.base;
    loop {
        match scan.next_batch()? {
            Step::Batch(batch) if batch.base_offset() == reached => reached = batch.next_offset(),
            Step::End if reached == claimed => return Ok(count),
            _ => return Ok(0),
        }
    }
}
