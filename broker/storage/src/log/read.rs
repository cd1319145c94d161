//! Reading a log by offset and by timestamp.
//!
//! Invariant: corrupt data is reported and never returned.

use std::io;

use bytes::Bytes;
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};

use super::Log;
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::disk::dir::Dir;
use crate::disk::file_range::FileRange;
use crate::error::{ReadError, is_removed};
use crate::log::read_plan::{PlannedSegment, ReadPlan, UnvalidatedRead};
use crate::segment::SegmentError;
use crate::segment::extent::{FoundRecords, Wanted};

impl<D: Dir> Log<D> {
    /// Reads about `max_bytes` of whole batches, starting with the one that contains `from` and
    /// excluding any that extends past `until`. With `at_least_one`, returns the first batch even
    /// if it exceeds `max_bytes`. The result is empty if `from` is the log end or no batch ends by
    /// `until`.
    ///
    /// # Errors
    /// `OutOfRange` below the log start or above the log end, `Corrupt` if the data is damaged, or
    /// `Storage`.
    pub fn read(
        &self,
        from: Offset,
        until: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Bytes, ReadError> {
        match self.plan_read(from, until, max_bytes, at_least_one)? {
            Some(plan) => {
                let read = plan.read().0;
                read.map(|found| found.batches)
                    .map_err(|error| self.read_error("read", from, error))
            }
            None => Ok(Bytes::new()),
        }
    }

    /// Plans a `read` without doing any I/O, so that the caller can release the lock while reading
    /// the disk. Returns `None` if there is nothing to read.
    ///
    /// # Errors
    /// `OutOfRange`, `Storage`.
    pub fn plan_read(
        &self,
        from: Offset,
        until: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Option<ReadPlan<D>>, ReadError> {
        self.plan_wanted(Wanted::new(from, until, max_bytes, at_least_one))
    }

    /// Like [`plan_read`](Self::plan_read), but for a consumer. Omits the empty batches that
    /// compaction leaves and starts at the next record, even in a later segment. If no record is
    /// left below `until`, the result is one empty batch that ends there.
    ///
    /// # Errors
    /// `OutOfRange`, `Storage`.
    pub fn plan_consumer_read(
        &self,
        from: Offset,
        until: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Option<ReadPlan<D>>, ReadError> {
        self.plan_wanted(Wanted::new(from, until, max_bytes, at_least_one).omitting_empty())
    }

    fn plan_wanted(&self, wanted: Wanted) -> Result<Option<ReadPlan<D>>, ReadError> {
        self.usable()?;
        let Wanted { from, until, .. } = wanted;
        let (start, end) = (self.start.at, self.end_offset());
        if from < start || from > end {
            return Err(ReadError::OutOfRange {
                offset: from,
                start,
                end,
            });
        }
        let nothing_fits = wanted.max_bytes == 0 && !wanted.at_least_one;
        if from == end || from >= until || nothing_fits {
            return Ok(None);
        }
        let segments = self
            .segments_for(&wanted)
            .map_err(|cause| self.read_error("read", from, cause.into()))?;
        let active = self.segments.active();
        let recent = active.recent.read(&wanted, active.next);
        Ok(Some(ReadPlan {
            wanted,
            epochs: match recent {
                Some(_) => LeaderEpochs::new(),
                None => self.epochs.known().clone(),
            },
            recent,
            segments,
            history: self.history,
            aborted: Vec::new(),
            allows_file_range: false,
        }))
    }

    /// Frees the copy of the newest batches that a leader keeps in memory. Call this regularly, so
    /// that idle logs leave that memory to busy ones. Bytes written before the previous call are
    /// checked on every read from now on.
    pub fn release_recent(&mut self) {
        if self.usable().is_ok() {
            self.segments.active_mut().age();
        }
    }

    /// Returns the segments that a read may need, starting with the one that contains
    /// `wanted.from`. A consumer's read skips the empty batches that compaction leaves, so it also
    /// gets the following segments, up to the first that is known to hold a record.
    fn segments_for(&self, wanted: &Wanted) -> io::Result<Vec<PlannedSegment<D>>> {
        let mut planned = Vec::new();
        let segments = self.segments.from(wanted.from).iter();
        for segment in segments.take_while(|it| it.next > it.base && it.base < wanted.until) {
            planned.push(PlannedSegment::new(segment, wanted.from)?);
            // If a segment has a maximum timestamp, it holds at least one record, because the empty
            // batches that compaction leaves do not update that timestamp.
            let ends_gap = segment.base >= wanted.from && segment.max_timestamp.is_some();
            if ends_gap || !wanted.omits_empty {
                break;
            }
        }
        Ok(planned)
    }

    /// Validates and returns the result of a planned read. Returns `None` if the log has since been
    /// truncated or compacted, or its start has passed the read. The caller must then plan again.
    ///
    /// # Errors
    /// `Corrupt` if the data is damaged, or `Storage`.
    pub fn finish_read(
        &self,
        plan: &ReadPlan<D>,
        read: UnvalidatedRead,
    ) -> Result<Option<FoundRecords>, ReadError> {
        self.usable()?;
        if plan.history != self.history || plan.wanted.from < self.start.at {
            return Ok(None);
        }
        let read = read
            .0
            .map_err(|error| self.read_error("read", plan.wanted.from, error))?;
        Ok(Some(read))
    }

    /// Returns the number of bytes between the start of `found` and the log end. Call this directly
    /// after `finish_read` has validated `found`. Unlike [`Self::bytes_after`], this method does
    /// not assume that all records have the same size.
    pub fn bytes_from(&self, found: &FoundRecords) -> u64 {
        // A read without a file position came from memory. Only the newest batches are in memory,
        // so the size of the read is close to the distance to the log end.
        let Some((base, position)) = found.location else {
            return found.batches.len() as u64;
        };
        self.bytes_after(base).saturating_sub(position)
    }

    /// Returns the base offset of the last segment, and the position of the log end in its file.
    pub fn end_position(&self) -> (Offset, u64) {
        let last = self.segments.last();
        last.map_or((self.start.at, 0), |segment| (segment.base, segment.size))
    }

    /// Prevents a later truncation from changing the file bytes in `range`, which `finish_read` has
    /// just validated and which may still be in transit on a socket. Truncating into a protected
    /// range requires copying the segment, so use this only for committed records, which are rarely
    /// truncated.
    pub fn protect(&mut self, range: &FileRange) {
        let segment = self.segments.holding_mut(range.next.plus(-1));
        segment.protected = segment.protected.max(range.position + range.size as u64);
    }

    /// Records the damage or disk failure that a read at offset `from` met.
    pub(super) fn read_error(
        &self,
        what: &'static str,
        from: Offset,
        error: SegmentError,
    ) -> ReadError {
        let offset = match error {
            SegmentError::Corrupt(offset) => offset,
            // The log still has the segment, so something else has deleted or replaced its file.
            SegmentError::Io(cause) if is_removed(&cause) => from,
            SegmentError::Io(cause) => return self.fail(what, cause).into(),
        };
        self.suspect(offset);
        ReadError::Corrupt { offset }
    }

    /// Finds the first record between the log start and `until` whose timestamp is at least
    /// `timestamp`.
    ///
    /// # Errors
    /// `Corrupt`, `Storage`.
    pub fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
        until: Offset,
    ) -> Result<Option<(Timestamp, Offset, LeaderEpoch)>, ReadError> {
        self.usable()?;
        let start = self.start.at;
        for segment in self.segments.from(start) {
            let found = segment
                .first_at_or_after(timestamp, start, until)
                .map_err(|error| self.read_error("search by time", segment.base, error))?;
            if let Some((timestamp, offset)) = found {
                return Ok(Some((timestamp, offset, self.epoch_of(offset))));
            }
        }
        Ok(None)
    }

    /// Finds the first record with the highest timestamp below `until`.
    ///
    /// # Errors
    /// `Corrupt`, `Storage`.
    pub fn max_timestamp(
        &self,
        until: Offset,
    ) -> Result<Option<(Timestamp, Offset, LeaderEpoch)>, ReadError> {
        self.usable()?;
        let mut best: Option<(Timestamp, Offset)> = None;
        let start = self.start.at;
        for segment in self.segments.from(start) {
            let found = segment
                .highest(start, until)
                .map_err(|error| self.read_error("search by time", segment.base, error))?;
            if let Some(found) = found
                && best.is_none_or(|best| found.0 > best.0)
            {
                best = Some(found);
            }
        }
        Ok(best.map(|(timestamp, offset)| (timestamp, offset, self.epoch_of(offset))))
    }

    fn epoch_of(&self, offset: Offset) -> LeaderEpoch {
        let epoch = self.epochs.known().epoch_at(offset);
        epoch.unwrap_or(LeaderEpoch::UNKNOWN)
    }
}
