//! Checks a segment's time index, which has no checksum, against its batches.
//!
//! Invariant: retention deletes no segment whose age only the time index shows.

use std::io;
use std::sync::Arc;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{Offset, Timestamp};

use super::scan::{BatchHeader, Scan, Step};
use super::{Segment, SegmentError};
use crate::disk::dir::{Dir, DirFile};

/// How far recovery reads past a time index's last entry. Where timestamps stop rising, the rest of
/// a segment has no entry, and reading all of it would slow down every start.
const MAX_UNINDEXED_BYTES: u64 = 256 * 1024;

/// Returns the highest timestamp of a batch's records, if it has any.
pub(crate) fn time_of(batch: &BatchView<'_>) -> Option<Timestamp> {
    batch
        .max_timestamp()
        .known()
        .filter(|_| batch.record_count() > 0)
}

/// A scan for a segment's highest timestamp, which runs without the log's lock.
#[derive(Debug)]
pub struct TimeCheck<D: Dir> {
    pub(crate) base: Offset,
    pub(crate) history: u64,
    size: u64,
    log: Arc<D::File>,
}

impl<D: Dir> TimeCheck<D> {
    pub(crate) fn of(segment: &Segment<D>, history: u64) -> Self {
        Self {
            base: segment.base,
            history,
            size: segment.size,
            log: Arc::clone(&segment.log),
        }
    }

    /// Scans the segment's batches, and stops at the first damaged one. Returns the highest
    /// timestamp found, and the last offset of the batch that has that timestamp.
    ///
    /// # Errors
    /// Any disk error, including a block that cannot be read.
    pub fn run(&self) -> io::Result<Option<(Timestamp, Offset)>> {
        let mut scan = Scan::uncached(&*self.log, self.size);
        let mut highest: Option<(Timestamp, Offset)> = None;
        while let Step::Batch(batch) = scan.next_batch()? {
            let time = time_of(&batch);
            if time > highest.map(|(time, _)| time) {
                highest = time.map(|time| (time, batch.last_offset()));
            }
        }
        match scan.position() < self.size && self.log.has_failed_reads() {
            true => Err(io::Error::other("a block cannot be read")),
            false => Ok(highest),
        }
    }
}

impl<D: Dir> Segment<D> {
    /// Like [`Self::newest`], but not before the last write unless the batches have confirmed it.
    pub(crate) fn confirmed_newest(&self) -> Option<Timestamp> {
        self.newest()
            .max(self.relies_on_time_index.then_some(self.written))
    }

    /// Notes the highest timestamp that a scan of the batches found.
    pub(crate) fn confirm_time(&mut self, highest: Option<(Timestamp, Offset)>) -> io::Result<()> {
        self.relies_on_time_index = false;
        if highest.map(|(time, _)| time) <= self.max_timestamp.map(|(time, _)| time) {
            return Ok(());
        }
        self.max_timestamp = highest;
        // Searches work without the index, and the next start rebuilds it.
        self.times.entries.truncate(0)
    }

    /// Returns an offset before which no record has a timestamp of `wanted` or later.
    pub(super) fn search_start(&self, wanted: Timestamp) -> io::Result<Offset> {
        Ok(match self.times.last_before(wanted)? {
            Some(entry) if !self.contradicts(entry)? => entry.1,
            _ => self.base,
        })
    }

    /// Returns whether a batch contradicts one of the time index's last entries, from which
    /// recovery takes the highest timestamp if it skips the batches before offset `from`.
    pub(crate) fn has_wrong_time_entry(&self, from: Offset) -> io::Result<bool> {
        for entry in self.times.around(from)? {
            if self.contradicts(entry)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the time index ends too early. It must have the highest timestamp up to
    /// `indexed`, a batch in the offset index, because entries are added to both together.
    pub(crate) fn lacks_time_entries(&self, indexed: &BatchHeader) -> io::Result<bool> {
        let last = self.times.last();
        let Some((time, offset)) = last.filter(|it| it.1 < indexed.view().base_offset()) else {
            return Ok(false);
        };
        let from = match self.find(offset) {
            Ok(Some(batch)) => batch.position + batch.size,
            Err(SegmentError::Io(error)) => return Err(error),
            _ => indexed.position,
        };
        for (from, until) in [
            (from, indexed.position.min(from + MAX_UNINDEXED_BYTES)),
            (indexed.position, indexed.position + indexed.size),
        ] {
            let mut scan = Scan::new(&*self.log, from, until);
            while let Step::Batch(batch) = scan.next_batch()? {
                if time_of(&batch) > time.known() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn contradicts(&self, (time, last): (Timestamp, Offset)) -> io::Result<bool> {
        let header = match self.find(last) {
            Ok(Some(header)) if header.view().base_offset() <= last => header,
            Ok(None) => return Ok(true),
            // The segment is at fault, not the index. Reads report that.
            Ok(Some(_)) | Err(SegmentError::Corrupt(_)) => return Ok(false),
            Err(SegmentError::Io(error)) => return Err(error),
        };
        let batch = header.view();
        if (time_of(&batch), batch.last_offset()) == (time.known(), last) {
            return Ok(false);
        }
        let mut scan = Scan::new(&*self.log, header.position, self.size);
        Ok(matches!(scan.next_batch()?, Step::Batch(_)))
    }
}
