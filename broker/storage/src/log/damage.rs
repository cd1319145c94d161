//! What a log knows about its damage, and the checks that find it.
//!
//! Code that reads bad bytes only marks the offset as *suspect*. A scan of the whole segment,
//! called a *survey*, then finds the exact ranges, which [`repair`](super::repair) fetches from
//! other replicas.
//!
//! Invariant: a damaged log is not compacted. Retention stops at the damage, unless the damage is
//! an unreadable block or the disk is full.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{Offset, Timestamp};

use super::Log;
use super::producers::Producers;
use super::read_plan::PlannedSegment;
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::compaction::Source;
use crate::disk::dir::{Dir, DirFile};
use crate::error::{LogError, ReadError, is_removed};
use crate::recovery::{segment_of, write_epoch};
use crate::segment::aborted_index::IndexExtent;
use crate::segment::holes::{Hole, visit_all, visit_valid};
use crate::segment::scan::Scan;
use crate::segment::times::time_of;
use crate::segment::{LOG, SUSPECT, Segment, SegmentError, file_name};

/// The most offsets that wait for a survey. Further damage is found again afterwards.
pub(super) const MAX_SUSPECTS: usize = 32;

const SURVEY: &str = "examine a damaged segment";

/// A check of part of one segment, from [`Log::plan_verify`].
#[derive(Debug)]
pub struct Verification<D: Dir> {
    dir: D,
    segment: PlannedSegment<D>,
    offsets: Range<Offset>,
    max_bytes: u64,
    /// The segment's highest timestamp, which is too low if its time index has lost entries.
    max_timestamp: Option<Timestamp>,
    epochs: LeaderEpochs,
    pub(super) aborted: Vec<IndexExtent>,
    pub(super) history: u64,
}

/// The result of a [`Verification`], for [`Log::finish_verify`].
#[derive(Debug)]
pub struct Verified {
    /// The bytes that were checked.
    pub bytes: u64,
    offsets: Range<Offset>,
    next: Result<Offset, SegmentError>,
    history: u64,
}

impl<D: Dir> Verification<D> {
    /// Reads the batches without the log's lock, and passes the valid ones to `visit`.
    pub fn run(&self, mut visit: impl FnMut(&BatchView<'_>)) -> Verified {
        let mut bytes = 0;
        let next = self.check(|batch| {
            visit(batch);
            bytes += batch.size() as u64;
            bytes >= self.max_bytes
        });
        Verified {
            bytes,
            offsets: self.offsets.clone(),
            next,
            history: self.history,
        }
    }

    fn check(
        &self,
        mut is_last: impl FnMut(&BatchView<'_>) -> bool,
    ) -> Result<Offset, SegmentError> {
        let PlannedSegment { extent, index, .. } = &self.segment;
        // The log's own handle would still read a file that was deleted or replaced.
        let file = self.dir.open(&file_name(extent.base, LOG))?;
        let first = extent.batch_at(&file, &**index, self.offsets.start)?;
        let mut scan = Scan::uncached(&file, extent.size);
        scan.step_back(first.position);
        scan.expect_only(self.max_bytes);
        let (mut is_done, mut wrong) = (false, None);
        let offsets = first.view().base_offset()..self.offsets.end;
        let reached = visit_valid(&mut scan, offsets, |batch| {
            let is_wrong =
                has_wrong_epoch(&self.epochs, batch) || time_of(batch) > self.max_timestamp;
            wrong = is_wrong.then(|| batch.base_offset());
            is_done = wrong.is_some() || is_last(batch);
            Ok(match is_done {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            })
        })?;
        match wrong {
            None if is_done || reached.offset == self.offsets.end => Ok(reached.offset),
            _ => Err(SegmentError::Corrupt(wrong.unwrap_or(reached.offset))),
        }
    }
}

fn has_wrong_epoch(epochs: &LeaderEpochs, batch: &BatchView<'_>) -> bool {
    let known = epochs.epoch_of(batch);
    known.is_some_and(|epoch| epoch != batch.leader_epoch())
}

/// A scan of a whole segment for its holes.
pub(super) struct Survey<D: Dir> {
    dir: D,
    source: Source<D>,
    max_timestamp: Option<Timestamp>,
    epochs: LeaderEpochs,
    history: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Findings {
    holes: Vec<Hole>,
    /// The batches that contradict the log's leader epochs while their neighbours do not. If
    /// several in a row do, the log's epochs may be what is wrong.
    wrong_epochs: Vec<Offset>,
    needs_rewrite: bool,
    has_other_size: bool,
}

impl<D: Dir> Survey<D> {
    pub(super) fn run(&self) -> io::Result<Findings> {
        let mut found = self.scan(&self.source.log)?;
        // A file that was deleted or replaced while open still has its bytes, but not its name.
        found.needs_rewrite |= match self.dir.open(&file_name(self.source.base, LOG)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            named => self.scan(&named?)? != found,
        };
        Ok(found)
    }

    fn scan(&self, file: &D::File) -> io::Result<Findings> {
        let mut scan = Scan::uncached(file, self.source.size);
        let (mut wrong_epochs, mut in_a_row) = (Vec::new(), 0_u64);
        let mut highest = None;
        let holes = visit_all(&mut scan, self.source.base..self.source.next, |batch| {
            highest = highest.max(time_of(batch));
            in_a_row = match has_wrong_epoch(&self.epochs, batch) {
                true => in_a_row + 1,
                false => 0,
            };
            match in_a_row {
                1 => wrong_epochs.push(batch.base_offset()),
                2 => _ = wrong_epochs.pop(),
                _ => {}
            }
        })?;
        Ok(Findings {
            holes,
            wrong_epochs,
            needs_rewrite: scan.position() != self.source.size || highest > self.max_timestamp,
            has_other_size: file.len()? != self.source.size,
        })
    }
}

impl<D: Dir> Log<D> {
    /// Returns the lowest offset at which the log needs a repair. Cheap if it needs none.
    pub fn damaged_at(&self) -> Option<Offset> {
        self.damaged_ranges().first().map(|range| range.start)
    }

    /// Returns the offsets that need a repair, lowest first. Damage that has not been surveyed yet
    /// counts as one offset.
    pub fn damaged_ranges(&self) -> Vec<Range<Offset>> {
        let mut ranges = self.missing();
        let suspects = self.suspects.lock();
        let rewrites = self
            .damaged_segments()
            .filter(|it| it.needs_rewrite || it.may_be_stale);
        let state = self.producers.states.incomplete_from;
        let others = suspects.iter().copied().chain(rewrites.map(|it| it.base));
        for offset in others.chain(state).map(|it| it.max(self.start.at)) {
            if !ranges.iter().any(|range| range.contains(&offset)) {
                ranges.push(offset..offset.plus(1));
            }
        }
        ranges.sort_by_key(|range| range.start);
        ranges
    }

    /// Returns the first damaged offset at which retention must stop and wait for a repair. Damage
    /// from unreadable disk blocks is ignored. The broker may retry such blocks for minutes, and
    /// retention must not wait that long.
    pub(super) fn retention_limit(&self) -> Option<Offset> {
        let is_unreadable = |offset: &Offset| {
            let segment = self.segments.from(*offset).first();
            segment.is_some_and(|segment| segment.log.has_failed_reads())
        };
        let mut starts = self.damaged_ranges().into_iter().map(|range| range.start);
        starts.find(|offset| !is_unreadable(offset))
    }

    pub(super) fn damaged_segments(&self) -> impl Iterator<Item = &Segment<D>> {
        let segments = self.segments.iter().take_while(|_| self.may_have_holes);
        segments.filter(|segment| segment.is_damaged())
    }

    /// Returns the offsets from the log start on that are known to have no valid batch.
    pub(super) fn missing(&self) -> Vec<Range<Offset>> {
        let holes = self.damaged_segments().flat_map(|segment| &segment.holes);
        holes
            .map(|hole| hole.start.offset.max(self.start.at)..hole.end.offset)
            .filter(|range| !range.is_empty())
            .collect()
    }

    /// Notes that the segment with `offset` may be damaged, so that it is surveyed and repaired.
    pub fn suspect(&self, offset: Offset) {
        let segment = self.segments.from(offset).first();
        if segment.is_none_or(|it| offset < it.base || it.hole_at(offset).is_some()) {
            return;
        }
        let mut suspects = self.suspects.lock();
        if suspects.len() < MAX_SUSPECTS && suspects.insert(offset) {
            tracing::error!(dir = self.dir.path(), %offset, "a segment is damaged and will be repaired");
        }
    }

    /// Notes that the producer state and the aborted transaction index may be wrong from `from` on.
    /// A repair rebuilds them from the batches, and requests that need them fail until then.
    ///
    /// # Errors
    /// `Storage`.
    pub fn distrust_state(&mut self, from: Offset) -> Result<(), LogError> {
        self.finish_jobs()?;
        let noted = self.producers.distrust(&self.dir, from);
        Ok(noted.map_err(|cause| self.fail("remove producer snapshots", cause))?)
    }

    /// Rebuilds the producer state and the aborted transaction index, once no batch is missing.
    pub(super) fn rebuild_state(&mut self) -> Result<(), LogError> {
        self.finish_jobs()?;
        self.history += 1;
        let rebuilt = self.try_rebuild_state();
        Ok(rebuilt.map_err(|cause| self.fail("rebuild the producer state", cause))?)
    }

    fn try_rebuild_state(&mut self) -> io::Result<()> {
        let end = self.end_offset();
        (self.producers, _) = Producers::load(&self.dir, &self.segments, end, self.wall)?;
        if let Some(offset) = self.producers.states.incomplete_from {
            self.suspect(offset);
            return Ok(());
        }
        let mut ended = self.producers.states.ended().peekable();
        self.aborted
            .truncate(&self.dir, ended.peek().map_or(end, |first| first.marker))?;
        for aborted in ended.filter(|ended| !ended.committed) {
            if let Some(segment) = segment_of(&self.segments, aborted.marker)? {
                let (file, _) = self.aborted.push(&self.dir, segment, aborted)?;
                self.unsynced.add_again(file);
            }
        }
        self.unsynced.add_names();
        self.unsynced.sync(&self.dir)
    }

    /// Plans a check of about `max_bytes` from offset `from` on, skipping known damage. Does no
    /// I/O. Returns `None` at the log end.
    pub fn plan_verify(&self, from: Offset, max_bytes: u64) -> Option<Verification<D>> {
        self.usable().ok()?;
        let mut from = from.max(self.start.at);
        while let Some(hole) = self.segments.from(from)[0].hole_at(from) {
            from = hole.end.offset;
        }
        let segment = &self.segments.from(from)[0];
        let offsets = from..segment.valid_around(from).end.offset;
        Some(Verification {
            offsets: (!offsets.is_empty()).then_some(offsets)?,
            dir: self.dir.clone(),
            segment: PlannedSegment::new(segment, from).ok()?,
            max_bytes,
            aborted: self.aborted.extents(from, segment.next),
            max_timestamp: segment.max_timestamp.map(|(time, _)| time),
            epochs: self.epochs.known().clone(),
            history: self.history,
        })
    }

    /// Records the damage that a check found, and returns the offset to check next. That is the
    /// same one again if the log has changed meanwhile.
    ///
    /// # Errors
    /// `Storage`.
    pub fn finish_verify(&self, verified: Verified) -> Result<Offset, ReadError> {
        self.usable()?;
        let Range { start, end } = verified.offsets;
        let offset = match verified.next {
            Ok(next) if verified.history == self.history => return Ok(next),
            Ok(_) => return Ok(start),
            Err(_) if !self.is_unchanged(verified.history, start) => return Ok(start),
            Err(SegmentError::Corrupt(offset)) => offset,
            Err(SegmentError::Io(error)) if error.kind() == io::ErrorKind::NotFound => start,
            Err(error) => return Err(self.read_error("verify", start, error)),
        };
        if !self.segments.from(start)[0].needs_rewrite {
            self.suspect(offset);
        }
        // The survey or the rewrite checks the rest of the segment.
        Ok(end)
    }

    /// Whether the log has left the file with `offset` alone since its counter was `history`. A
    /// pending job may have replaced the file already.
    pub(super) fn is_unchanged(&self, history: u64, offset: Offset) -> bool {
        history == self.history && self.job.is_none() && offset >= self.segments.first().base
    }

    /// Plans the survey of the first suspected segment. An active segment is rolled
    /// first, so that the survey can run without the lock.
    pub(super) fn plan_survey(&mut self) -> Result<Option<Survey<D>>, LogError> {
        self.finish_jobs()?;
        let offsets = self.segments.first().base..=self.end_offset();
        self.suspects.get_mut().retain(|it| offsets.contains(it));
        let Some(offset) = self.suspects.get_mut().first().copied() else {
            return Ok(None);
        };
        self.may_have_holes = true;
        let segment = self.segments.holding_mut(offset);
        let reopened = segment.reopen_lost_files(&self.dir);
        let source = Source::of(segment);
        let max_timestamp = segment.max_timestamp.map(|(time, _)| time);
        reopened.map_err(|cause| self.fail(SURVEY, cause))?;
        self.close_segment(source.base)?;
        if source.next == source.base {
            self.suspects.get_mut().remove(&offset);
            return self.plan_survey();
        }
        Ok(Some(Survey {
            dir: self.dir.clone(),
            source,
            max_timestamp,
            epochs: self.epochs.known().clone(),
            history: self.history,
        }))
    }

    /// Rolls the segment at `base` if it is the active one, or creates it again if it is empty.
    pub(super) fn close_segment(&mut self, base: Offset) -> Result<(), LogError> {
        let end = self.end_offset();
        let closed = if base == end {
            self.unsynced.add_names();
            Segment::create(&self.dir, base, self.wall).map(|it| *self.segments.active_mut() = it)
        } else if base == self.segments.active().base {
            // Only the new segment's name tells recovery where a damaged one ends.
            self.roll(end).and_then(|()| self.dir.sync())
        } else {
            Ok(())
        };
        Ok(closed.map_err(|cause| self.fail("roll", cause))?)
    }

    /// Records a survey's findings, unless the log has changed meanwhile.
    pub(super) fn finish_survey(
        &mut self,
        survey: &Survey<D>,
        found: io::Result<Findings>,
    ) -> Result<(), LogError> {
        self.finish_jobs()?;
        let Source { base, next, .. } = survey.source;
        // Discard the result of this scan for damage if the segment has changed or its file was
        // removed meanwhile. The next scan opens the file again.
        if !self.is_unchanged(survey.history, base) || found.as_ref().is_err_and(is_removed) {
            return Ok(());
        }
        let found = found.map_err(|cause| self.fail(SURVEY, cause))?;
        self.may_have_holes = true;
        let segment = self.segments.holding_mut(base);
        segment.holes = found.holes;
        segment.needs_rewrite |= found.needs_rewrite;
        segment.may_be_stale |= found.has_other_size && base < self.cleaned;
        if segment.log.has_failed_reads() && !segment.is_damaged() {
            tracing::info!(dir = self.dir.path(), %base, "a segment can be read again");
            // The error is ignored, because a leftover `SUSPECT` marker file only causes the
            // segment to be rewritten after a restart.
            let _ = self.dir.remove(&file_name(base, SUSPECT));
        }
        let file = Arc::clone(&segment.log);
        for offset in found.wrong_epochs {
            if let Ok(Some((_, batch))) = self.find(offset)
                && let Some(epoch) = survey.epochs.epoch_of(&batch.view())
            {
                write_epoch(&self.dir, &*file, &batch, epoch)
                    .map_err(|cause| self.fail("repair a leader epoch", cause))?;
            }
        }
        let suspects = self.suspects.get_mut();
        suspects.retain(|offset| !(base..next).contains(offset));
        Ok(())
    }

    /// Surveys the segment with `offset` at once if the batch there is damaged, so that a
    /// truncation does not rely on a damaged header.
    pub(super) fn survey_before_cut(&mut self, offset: Offset) -> Result<(), LogError> {
        let read = self.read(offset, self.end_offset(), 1, true);
        while matches!(read, Err(ReadError::Corrupt { .. }))
            && let Some(survey) = self.plan_survey()?
        {
            self.finish_survey(&survey, survey.run())?;
        }
        Ok(())
    }
}
