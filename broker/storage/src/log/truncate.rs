//! Truncating and resetting a log, and salvaging the records beforehand.
//!
//! Invariant: a truncation is durable when it returns. An interrupted one leaves a prefix of the
//! log, and no checkpoint claims that more than this prefix is flushed.

use std::io;
use std::ops::Range;

use kuorum_protocol::{Offset, PartitionIndex, TopicId};

use super::Log;
use super::deleted::{DeletedFiles, keep_linked};
use super::producers::{Producers, remove_snapshots};
use crate::checkpoint::{compacted, write_atomically};
use crate::disk::dir::{Dir, DirFile};
use crate::error::LogError;
use crate::producer_state::ProducerStates;
use crate::salvage::{self, Bounds, Cause, Item, SalvageOutcome, Source};
use crate::segment::extent::header_at;
use crate::segment::scan::{BatchHeader, Scan, Step};
use crate::segment::{SNAPSHOT, Segment, SegmentError, file_name};

impl<D: Dir> Log<D> {
    /// Durably truncates the log to `end` and reloads the producer state. Returns the new log end,
    /// which is below `end` if a batch straddles it, or if the log would end in an unknown leader
    /// epoch. An `end` at or below the log start empties the log.
    ///
    /// # Errors
    /// `Corrupt` if the truncation point cannot be found, or `Storage`.
    pub fn truncate_to(&mut self, end: Offset) -> Result<Offset, LogError> {
        self.usable()?;
        let last = end.min(self.end_offset()).plus(-1);
        let unknown = self.unknown_epochs().iter().find(|it| it.contains(&last));
        let end = unknown.map_or(end, |it| it.start);
        if end >= self.end_offset() {
            self.epochs.truncate_from_end(end);
            return Ok(self.end_offset());
        }
        self.finish_jobs()?;
        if end <= self.start.at {
            self.reset_to(end)?;
            return Ok(end);
        }
        self.survey_before_cut(end)?;
        let boundary = self.boundary(end);
        let end = boundary.map_err(|error| self.fail_segment("truncate", error))?;
        if end <= self.start.at {
            // `end` was rounded down to a batch boundary, which is at or below the log start. No
            // record remains, so empty the log.
            let start = self.start.at;
            self.reset_to(start)?;
            return Ok(start);
        }
        self.history += 1;
        let cut = self.cut(end);
        cut.map_err(|error| self.fail_halfway("truncate", error))?;
        // A mirror takes this time as proof of how much it has copied.
        let newest = self.segments.iter().rev().find_map(|it| it.max_timestamp);
        self.latest = newest.map(|(time, _)| time);
        Ok(self.end_offset())
    }

    /// Truncates all records. Unlike [`Self::truncate_to`], keeps the state of the producers whose
    /// batches are below the log start, provided that a segment begins there.
    ///
    /// # Errors
    /// `Storage`.
    pub fn truncate_to_start(&mut self) -> Result<Offset, LogError> {
        self.finish_jobs()?;
        let start = self.start.at;
        if self.segments.first().base != start || self.end_offset() == start {
            return self.truncate_to(start);
        }
        self.history += 1;
        let cut = self.cut(start);
        cut.map_err(|error| self.fail_halfway("truncate", error))?;
        self.latest = None;
        Ok(start)
    }

    /// Salvages the records that are about to be truncated, which means saving a durable copy of
    /// them. The copy starts with the batch that contains `from`, or at the log start if that is
    /// higher. The log is not modified.
    ///
    /// Returns one outcome per saved range of records: none if there is nothing to truncate, and
    /// several if a size limit left a gap. A failure to copy is reported as an outcome rather than
    /// as an error, because it must not block the truncation.
    ///
    /// # Errors
    /// `Corrupt` if the truncation point cannot be found, or `Storage` if the log's own data cannot
    /// be synced.
    pub fn salvage(
        &mut self,
        from: Offset,
        cause: &Cause<'_>,
        into: &D,
        bounds: Bounds<'_>,
    ) -> Result<Vec<SalvageOutcome>, LogError> {
        self.finish_jobs()?;
        let end = self.end_offset();
        if from >= end || self.start.at >= end {
            return Ok(Vec::new());
        }
        self.survey_before_cut(from.max(self.start.at))?;
        let boundary = self.boundary(from.max(self.start.at));
        let first = boundary
            .map_err(|error| self.fail_segment("salvage records", error))?
            .max(self.start.at);
        // Segments are saved by hard-linking them, which does not make their contents durable. Sync
        // their unflushed data first, so that the saved records survive a power loss.
        let released = self.release_journal();
        let mut unflushed = self.segments.from(first.max(self.flushed.end)).iter();
        let synced = released.and_then(|()| unflushed.try_for_each(|it| it.log.sync_data()));
        synced.map_err(|cause| self.fail("salvage records", cause))?;
        let into = into.without_space_wait();
        let source = Source {
            dir: &self.dir,
            segments: self.segments.from(first),
            epochs: self.epochs.known(),
            first,
            end,
            may_copy: true,
            omits_idempotent: false,
        };
        Ok(salvage::salvage(&source, cause, &into, bounds))
    }

    /// Like [`Self::salvage`], but saves only the batches in `offsets` that have no producer id.
    /// Returns no outcome if every batch has a producer id.
    ///
    /// # Errors
    /// `Storage`.
    pub fn salvage_non_idempotent(
        &mut self,
        offsets: Range<Offset>,
        cause: &Cause<'_>,
        into: &D,
        bounds: Bounds<'_>,
    ) -> Result<Vec<SalvageOutcome>, LogError> {
        self.finish_jobs()?;
        let (from, end) = (offsets.start.max(self.start.at), offsets.end);
        let first = match self.first_non_idempotent(from) {
            Ok(Some(first)) if first.max(from) < end => first.max(self.start.at),
            Ok(_) => return Ok(Vec::new()),
            Err(cause) => return Ok(vec![SalvageOutcome::Failed(cause)]),
        };
        let source = Source {
            dir: &self.dir,
            segments: self.segments.from(first),
            epochs: self.epochs.known(),
            first,
            end: end.min(self.end_offset()),
            may_copy: true,
            omits_idempotent: true,
        };
        Ok(salvage::salvage(&source, cause, into, bounds))
    }

    /// Returns the base offset of the first batch without a producer id, starting at the batch that
    /// contains `from`.
    fn first_non_idempotent(&self, from: Offset) -> io::Result<Option<Offset>> {
        for segment in self.segments.from(from) {
            let Some(begin) = salvage::find_batch(segment, from)? else {
                continue;
            };
            let mut scan = Scan::new(&*segment.log, begin.position, segment.size);
            loop {
                match scan.next_header()? {
                    Step::Batch(header) if salvage::is_idempotent(&header.view()) => {}
                    Step::Batch(header) => return Ok(Some(header.view().base_offset())),
                    Step::Bad(why) => return Err(io::Error::new(io::ErrorKind::InvalidData, why)),
                    Step::End => break,
                }
            }
        }
        Ok(None)
    }

    /// Deletes the unneeded copies of this log's records from the salvage directory `dir`, and
    /// returns them. Records are copied there just before they are truncated. If the process exited
    /// between the copy and the truncation, the log still has all the records, so the copy is
    /// unneeded. They are copied again when the truncation does happen. Called after the log is
    /// opened.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub fn remove_redundant_salvage(
        &self,
        dir: &D,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> io::Result<Vec<Item>> {
        let mut removed = Vec::new();
        for item in salvage::of_partition(dir, topic_id, partition)? {
            let epochs = self.leader_epochs();
            let is_in_log = self.start_offset() <= item.first_offset
                && self.end_offset() >= item.end_offset
                && epochs.within(item.first_offset, item.end_offset) == item.epochs;
            // Compare the first batch too. After a restore from disk snapshots, the same leader
            // epoch can have been used twice, for different records.
            if is_in_log && self.has_first_batch_of(dir, &item)? {
                salvage::remove(dir, &item.id())?;
                removed.push(item);
            }
        }
        Ok(removed)
    }

    fn has_first_batch_of(&self, dir: &D, item: &Item) -> io::Result<bool> {
        let Some(part) = item.parts.first() else {
            return Ok(false);
        };
        let file = dir.subdirectory(&item.id().to_string()).open(&part.name)?;
        let saved = header_at(&file, 0, part.bytes)?;
        let own = self.find(item.first_offset).ok().flatten();
        let both = saved.zip(own);
        Ok(both.is_some_and(|(saved, (_, own))| saved.view().crc() == own.view().crc()))
    }

    /// Returns the batch that contains `offset`, or the next one if none does.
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

    /// Returns the base offset of the batch that contains `offset`.
    fn boundary(&self, offset: Offset) -> Result<Offset, SegmentError> {
        if self.segments.from(offset)[0].hole_at(offset).is_some() {
            return Ok(offset);
        }
        let found = self.find(offset)?;
        Ok(found.map_or(offset, |(_, header)| {
            header.view().base_offset().min(offset)
        }))
    }

    fn cut(&mut self, end: Offset) -> Result<(), SegmentError> {
        self.release_journal()?;
        self.flushed.lower_floor(&self.dir, end)?;
        remove_snapshots(&self.dir, |at| at > end)?;
        compacted::forget(&self.dir, end..Offset(i64::MAX))?;
        self.segments.remove_from(&self.dir, end)?;
        if self.segments.is_empty() {
            // The first segment started exactly at `end`, so all segments were removed.
            let segment = Segment::create(&self.dir, end, self.wall)?;
            self.segments.restart_with(segment);
            self.unsynced.add_names();
        }
        self.dir.sync()?;
        // Removed segments may still be queued for a flush, which is harmless.
        self.segments.active_mut().truncate(&self.dir, end)?;
        let end = self.end_offset();
        if self.segments.active().ends_in_hole() {
            // Only the next segment's name tells recovery where the hole ends.
            self.segments
                .push(Segment::create(&self.dir, end, self.wall)?);
            self.dir.sync()?;
        }
        self.aborted.truncate(&self.dir, end)?;
        self.flushed.set(end.min(self.flushed.end));
        self.cleaned = self.cleaned.min(end);
        self.purged = self.purged.min(end);
        self.epochs.truncate_from_end(end);
        (self.producers, _) = Producers::load(&self.dir, &self.segments, end, self.wall)?;
        Ok(())
    }

    /// Durably discards all records, leaving an empty log that starts at `start`.
    ///
    /// # Errors
    /// `Storage`.
    pub fn reset_to(&mut self, start: Offset) -> Result<(), LogError> {
        self.reset_with(start, ProducerStates::new())
    }

    /// Durably empties the log, so that it can be copied anew from offset 0. Its segment files stay
    /// on disk, marked as deleted, until a [purge](Self::begin_purge).
    ///
    /// # Errors
    /// `Storage`.
    pub fn reset_keeping_files(&mut self) -> Result<(), LogError> {
        self.finish_jobs()?;
        self.release_journal()
            .map_err(|cause| self.fail("reset", cause))?;
        for segment in self.segments.iter().filter(|segment| segment.size > 0) {
            keep_linked(&self.dir, segment.base);
        }
        self.deleted = DeletedFiles::Unknown;
        self.reset_to(Offset::ZERO)
    }

    /// Like [`Self::reset_to`], for a log whose earlier batches exist elsewhere and have left the
    /// state `producers`.
    ///
    /// # Errors
    /// `Storage`.
    pub fn reset_with(&mut self, start: Offset, producers: ProducerStates) -> Result<(), LogError> {
        self.finish_jobs()?;
        self.history += 1;
        self.try_reset_to(start, producers)
            .map_err(|cause| self.fail("reset", cause))?;
        self.flushed.set(start);
        self.cleaned = self.cleaned.min(start);
        self.purged = self.purged.min(start);
        self.epochs.truncate_from_end(Offset(i64::MIN));
        Ok(())
    }

    fn try_reset_to(&mut self, start: Offset, states: ProducerStates) -> io::Result<()> {
        self.settle_raised_start()?;
        let lowest = start.min(self.start.at);
        self.flushed.lower_floor(&self.dir, lowest)?;
        remove_snapshots(&self.dir, |_| true)?;
        self.producers = Producers::default();
        if !states.is_empty() {
            // The snapshot must not meet the old batches, and must be durable before the new start.
            self.restart_at(self.start.at, self.start.at)?;
            let name = file_name(start, SNAPSHOT);
            write_atomically(&self.dir, &name, &states.to_snapshot(&[]))?;
            (self.producers.states, self.producers.snapshot_at) = (states, Some(start));
        }
        self.restart_at(start, start)
    }

    /// Replaces all segments with an empty one at `base` and sets the log start to `start`. A crash
    /// midway may leave only the beginning of the old log, which recovery would mistake for the
    /// loss of flushed data. To prevent that, this first lowers the truncation floor: the persisted
    /// offset above which recovery does not expect records to exist, whatever the checkpoints say.
    pub(super) fn restart_at(&mut self, base: Offset, start: Offset) -> io::Result<()> {
        self.release_journal()?;
        self.settle_raised_start()?;
        let lowest = base.min(self.start.at);
        self.flushed.lower_floor(&self.dir, lowest)?;
        compacted::forget(&self.dir, Offset::ZERO..Offset(i64::MAX))?;
        self.segments.remove_from(&self.dir, Offset(i64::MIN))?;
        self.unsynced.forget_files();
        // Make the removal of the old segments durable before creating the new segment, or a crash
        // could leave both the old segments and the new one.
        self.dir.sync()?;
        self.aborted.truncate(&self.dir, Offset(i64::MIN))?;
        self.start.settle(&self.dir, start, self.is_named())?;
        let segment = Segment::create(&self.dir, base, self.wall)?;
        self.segments.restart_with(segment);
        self.unsynced.add_names();
        self.unsynced.sync(&self.dir)
    }
}
