//! Splits closed segments into smaller ones, so that compaction can rewrite them one at a time on a
//! nearly full disk.
//!
//! A segment's last batches (its tail) are copied to a new segment, and then cut off the original.
//! A split therefore needs free space only for one tail.
//!
//! Invariant: at every moment, each batch is durable in at least one file. After a crash, recovery
//! moves the duplicate copy of a tail out of the log.

use std::io;

use kuorum_protocol::Offset;

use super::Log;
use super::compaction::swap_files;
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::compaction::{CompactionError, Output, Pace, Source, discard};
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile};
use crate::error::LogError;
use crate::segment::holes::Boundary;
use crate::segment::scan::{Scan, Step};
use crate::segment::{CLEANED, Segment, SegmentError};

/// A job that splits one segment, created by [`Log::plan_split`]. It runs without the log's lock.
#[derive(Debug)]
pub struct Split<D: Dir> {
    dir: D,
    config: LogConfig,
    epochs: LeaderEpochs,
    history: u64,
    /// The part of the original segment that has not been split off yet.
    source: Source<D>,
    max_bytes: u64,
    /// The points at which the segment must still be cut. `None` until the segment has been
    /// scanned.
    starts: Option<Vec<Boundary>>,
}

/// A copy of a segment's last batches, for [`Log::install_tail`].
#[derive(Debug)]
pub struct SplitTail<D: Dir> {
    segment: Segment<D>,
    source_base: Offset,
    position: u64,
    history: u64,
}

impl<D: Dir> Split<D> {
    /// Returns the base offset of the segment.
    pub fn base(&self) -> Offset {
        self.source.base
    }

    /// Copies the last batches of the segment being split into a new segment (a tail). Returns
    /// `None` if the remaining segment is small enough or is a single batch. The previous tail must
    /// have been passed to `install_tail`.
    ///
    /// # Errors
    /// If the log cannot be read or the write fails. Partial output is removed.
    pub fn next(&mut self, mut pace: impl Pace) -> Result<Option<SplitTail<D>>, CompactionError> {
        if self.starts.is_none() {
            self.starts = Some(self.find_starts()?);
        }
        let Some(start) = self.starts.as_mut().and_then(Vec::pop) else {
            return Ok(None);
        };
        let segment = self.copy_from(start, &mut pace);
        let tail = SplitTail {
            segment: segment.inspect_err(|_| discard(&self.dir, start.offset))?,
            source_base: self.source.base,
            position: start.position,
            history: self.history,
        };
        (self.source.next, self.source.size) = (start.offset, start.position);
        self.history += 1;
        Ok(Some(tail))
    }

    fn find_starts(&self) -> Result<Vec<Boundary>, CompactionError> {
        let mut scan = Scan::new(&*self.source.log, 0, self.source.size);
        let (mut starts, mut begun, mut reached) = (Vec::new(), 0, self.source.base);
        loop {
            let header = match scan.next_header()? {
                Step::End if reached == self.source.next => return Ok(starts),
                Step::Batch(header) if header.view().base_offset() == reached => header,
                _ => return Err(CompactionError::Damaged(reached)),
            };
            if header.position > begun && header.position + header.size - begun > self.max_bytes {
                begun = header.position;
                starts.push(Boundary::new(reached, begun));
            }
            reached = header.view().next_offset();
        }
    }

    fn copy_from(
        &self,
        start: Boundary,
        pace: &mut impl Pace,
    ) -> Result<Segment<D>, CompactionError> {
        let segment = Segment::create_as(&self.dir, start.offset, CLEANED, self.source.written)?;
        let mut output = Output::new(segment, &self.config);
        let mut scan = Scan::uncached(&*self.source.log, self.source.size);
        scan.step_back(start.position);
        let mut reached = start.offset;
        loop {
            let batch = match scan.next_batch()? {
                Step::End if reached == self.source.next => break,
                Step::Batch(batch) if batch.base_offset() == reached => batch,
                _ => return Err(CompactionError::Damaged(reached)),
            };
            reached = batch.next_offset();
            pace.advance(batch.size() as u64)?;
            let epoch = self.epochs.epoch_of(&batch);
            output.push(batch.as_bytes(), epoch.unwrap_or(batch.leader_epoch()))?;
        }
        output.finish()?;
        Ok(output.segment)
    }
}

impl<D: Dir> Log<D> {
    /// Finds the first closed and flushed segment that is larger than `max_bytes` and has its base
    /// offset in `bases`. Returns a job that splits the segment.
    pub fn plan_split(&self, bases: std::ops::Range<Offset>, max_bytes: u64) -> Option<Split<D>> {
        if self.usable().is_err() || self.damaged_at().is_some() {
            return None;
        }
        let mut closed = self.segments.iter().take(self.segments.len() - 1);
        let segment = closed.find(|segment| {
            bases.contains(&segment.base)
                && segment.next <= self.flushed.end
                && segment.size > max_bytes
        })?;
        Some(Split {
            dir: self.dir.clone(),
            config: self.config.clone(),
            epochs: self.epochs.known().clone(),
            history: self.history,
            source: Source::of(segment),
            max_bytes,
            starts: None,
        })
    }

    /// Durably adds `tail` to the log as a new segment, and cuts the same batches off the original
    /// segment. Like a truncation, this method syncs under the log's lock. If the log has changed
    /// since the tail was copied, discards the tail and returns `false`.
    ///
    /// # Errors
    /// `Storage`.
    pub fn install_tail(&mut self, tail: SplitTail<D>) -> Result<bool, LogError> {
        self.finish_jobs()?;
        let is_valid = tail.history == self.history && self.damaged_at().is_none();
        let at = self.segments.position_of(&[tail.source_base]);
        let Some(at) = at.filter(|_| is_valid) else {
            discard(&self.dir, tail.segment.base);
            return Ok(false);
        };
        self.history += 1;
        let installed = self.try_install_tail(at, tail);
        installed.map_err(|error| self.fail_halfway("split a segment", error))?;
        Ok(true)
    }

    fn try_install_tail(&mut self, at: usize, tail: SplitTail<D>) -> Result<(), SegmentError> {
        self.release_journal()?;
        let start = tail.segment.base;
        let head = self.segments.holding_mut(tail.source_base);
        shorten_indexes(head, Boundary::new(start, tail.position))?;
        let segment = swap_files(&self.dir, tail.segment, CLEANED, &[], None)?;
        // Truncate in place. Normally the file is copied first, to protect fetch responses that are
        // still being sent from it. A full disk has no room for that copy.
        head.protected = 0;
        let truncated = head.truncate(&self.dir, start);
        let closed = truncated.and_then(|()| Ok(head.close()?));
        self.segments.replace(at + 1, 0, [segment]);
        closed
    }
}

/// Removes the segment's index entries from `end` on. Those entries refer to batches that move to
/// the next segment, and older releases would treat them as corruption.
fn shorten_indexes<D: Dir>(segment: &mut Segment<D>, end: Boundary) -> io::Result<()> {
    segment.truncate_indexes(end.position, end.offset)?;
    let [_, offsets, times] = segment.files();
    offsets.sync_data()?;
    times.sync_data()
}
