//! What is cut off a log's end, up to all of it, and set aside before.
//! Law: a cut is durable when it returns. What is left if it is cut short is a beginning of what
//! was here, and no checkpoint calls more of it flushed.

use std::io;

use kuorum_protocol::Offset;

use super::Log;
use super::producers::{Producers, remove_snapshots};
use crate::dir::{Dir, DirFile};
use crate::error::LogError;
use crate::salvage::{self, Aside, Bounds, Cause, Source};
use crate::scan::BatchHeader;
use crate::segment::{Segment, SegmentError};

impl<D: Dir> Log<D> {
    /// Cuts the log back to `end` and loads the producers' state again; durable when it returns.
    /// Answers with the new end, which is lower than `end` if a batch straddles it. An `end` at or
    /// below the start empties the log.
    ///
    /// # Errors
    /// `Corrupt` if the place to cut cannot be found; `Storage`.
    pub fn truncate_to(&mut self, end: Offset) -> Result<Offset, LogError> {
        self.usable()?;
        if end >= self.end_offset() {
            self.epochs.truncate_from_end(end);
            return Ok(self.end_offset());
        }
        if end <= self.start.at {
            self.reset_to(end)?;
            return Ok(end);
        }
        let boundary = self.boundary(end);
        let end = boundary.map_err(|error| self.fail_segment("truncate", error))?;
        if end <= self.start.at {
            // The batch that straddles `end` holds the start too.
            let start = self.start.at;
            self.reset_to(start)?;
            return Ok(start);
        }
        self.history += 1;
        let cut = self.cut(end);
        cut.map_err(|error| self.fail_segment("truncate", error))?;
        Ok(self.end_offset())
    }

    /// Sets aside everything from the batch that holds `from` on, or from the start if `from` lies
    /// below it, before it is cut away: durable when it returns. Nothing comes of it if nothing is
    /// there to be cut; more than one item where a bound left a gap. The log does not change. What
    /// goes wrong with the copy is told in the outcome and is no error: a cut must not fail for it.
    ///
    /// # Errors
    /// `Corrupt` if the place to cut cannot be found; `Storage` if the log's own bytes cannot be
    /// made durable.
    pub fn set_aside(
        &mut self,
        from: Offset,
        cause: &Cause<'_>,
        into: &D,
        bounds: Bounds<'_>,
    ) -> Result<Vec<Aside>, LogError> {
        self.usable()?;
        let end = self.end_offset();
        if from >= end || self.start.at >= end {
            return Ok(Vec::new());
        }
        let boundary = self.boundary(from.max(self.start.at));
        let first = boundary
            .map_err(|error| self.fail_segment("set aside", error))?
            .max(self.start.at);
        // A name may lead to the bytes of another file by the time the power is back; bytes that
        // were synced are there.
        let mut unflushed = self.segments.from(first.max(self.flushed.end)).iter();
        let synced = unflushed.try_for_each(|segment| segment.log.sync_data());
        synced.map_err(|cause| self.fail("set aside", cause))?;
        let source = Source {
            dir: &self.dir,
            segments: self.segments.from(first),
            epochs: self.epochs.known(),
            first,
            end,
            may_copy: true,
        };
        Ok(salvage::set_aside(&source, cause, into, bounds))
    }

    /// The batch that holds `offset`, or the next one if none does.
    pub(super) fn find(
        &self,
        offset: Offset,
    ) -> Result<Option<(&Segment<D>, BatchHeader)>, SegmentError> {
        for segment in self.segments.from(offset) {
            if let Some(header) = segment.find(offset)? {
                return Ok(Some((segment, header)));
            }
        }
        Ok(None)
    }

    /// Where the batch that holds `offset` begins.
    fn boundary(&self, offset: Offset) -> Result<Offset, SegmentError> {
        let found = self.find(offset)?;
        Ok(found.map_or(offset, |(_, header)| {
            header.view().base_offset().min(offset)
        }))
    }

    fn cut(&mut self, end: Offset) -> Result<(), SegmentError> {
        self.flushed.lower_floor(&self.dir, end)?;
        remove_snapshots(&self.dir, |at| at > end)?;
        self.segments.remove_from(&self.dir, end)?;
        if self.segments.is_empty() {
            // The first segment begins at `end` itself.
            let segment = Segment::create(&self.dir, end, self.wall)?;
            self.segments.restart_with(segment);
            self.unsynced.add_names();
        }
        self.dir.sync()?;
        // Files of removed segments need no flush any more, and it does no harm.
        self.segments.active_mut().truncate(&self.dir, end)?;
        let end = self.end_offset();
        self.aborted.truncate(&self.dir, end)?;
        self.flushed.set(end.min(self.flushed.end));
        self.cleaned = self.cleaned.min(end);
        self.epochs.truncate_from_end(end);
        (self.producers, _) = Producers::load(&self.dir, &self.segments, end, self.wall)?;
        Ok(())
    }

    /// Drops everything; the log is empty and begins at `start`. Durable when it returns.
    ///
    /// # Errors
    /// `Storage`.
    pub fn reset_to(&mut self, start: Offset) -> Result<(), LogError> {
        self.usable()?;
        self.history += 1;
        self.try_reset_to(start)
            .map_err(|cause| self.fail("reset", cause))?;
        self.flushed.set(start);
        self.cleaned = self.cleaned.min(start);
        self.epochs.truncate_from_end(Offset(i64::MIN));
        Ok(())
    }

    fn try_reset_to(&mut self, start: Offset) -> io::Result<()> {
        self.settle_raised_start()?;
        let lowest = start.min(self.start.at);
        self.flushed.lower_floor(&self.dir, lowest)?;
        remove_snapshots(&self.dir, |_| true)?;
        self.producers = Producers::default();
        self.restart_at(start, start)
    }

    /// Replaces every segment by an empty one at `base`, in a log that begins at `start`. If it is
    /// cut short, any beginning of what was here may be left, also when the new start lies above:
    /// so first no checkpoint calls it flushed.
    pub(super) fn restart_at(&mut self, base: Offset, start: Offset) -> io::Result<()> {
        self.settle_raised_start()?;
        let lowest = base.min(self.start.at);
        self.flushed.lower_floor(&self.dir, lowest)?;
        self.segments.remove_from(&self.dir, Offset(i64::MIN))?;
        self.unsynced.forget_files();
        // The old names must be gone before a new one can stand among them.
        self.dir.sync()?;
        self.aborted.truncate(&self.dir, Offset(i64::MIN))?;
        self.start.settle(&self.dir, start, self.is_named())?;
        let segment = Segment::create(&self.dir, base, self.wall)?;
        self.segments.restart_with(segment);
        self.unsynced.add_names();
        self.unsynced.sync(&self.dir)
    }
}
