//! Writes a repaired copy of one closed segment without the log's lock, and swaps it in.
//!
//! Invariant: the copy covers the same offsets. What it does not fill stays a hole.

use std::io;
use std::ops::{ControlFlow, Range};

use kuorum_protocol::record::{
    BatchMut, BatchView, Retained, TransactionEnd, batches, filler, is_filler,
};
use kuorum_protocol::{LeaderEpoch, Offset, ProducerEpoch, Timestamp};

use super::deletions::{Deletions, Survivors};
use super::peer::Aborted;
use super::unreadable::Reads;
use super::{RepairError, Replica, Result, locked, run_jobs};
use crate::checkpoint::compacted;
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::compaction::{Output, Source, discard_as};
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile};
use crate::disk::space::SpaceLevel;
use crate::log::Log;
use crate::log::compaction::swap_files;
use crate::log::producers::remove_snapshots;
use crate::segment::holes::{Boundary, Hole, visit_valid};
use crate::segment::scan::Scan;
use crate::segment::{DAMAGED, SUSPECT, Segment, copy_bytes, file_name};

const REPAIR: &str = "repair a segment";
/// The suffix of the copy's files. Recovery removes them like those of an unfinished compaction.
const UNFINISHED: &str = ".repair.cleaned";
/// The most that a copy may take of a full disk's reserve.
const MAX_RESERVE_BYTES: u64 = 1024 * 1024;
/// The most damaged segments that one step considers.
const MAX_PLANS: usize = 1024;

/// A closed segment, and what rewriting it needs from the log.
pub(super) struct Plan<D: Dir> {
    pub(super) source: Source<D>,
    pub(super) is_first: bool,
    pub(super) is_compacted: bool,
    pub(super) may_be_stale: bool,
    pub(super) reads: Reads,
    holes: Vec<Hole>,
    needs_rewrite: bool,
    dir: D,
    config: LogConfig,
    epochs: LeaderEpochs,
    pub(super) log_start: Offset,
    now: Timestamp,
    history: u64,
}

impl<D: Dir> Plan<D> {
    /// Returns the offsets of the holes, from the log start on.
    pub(super) fn missing(&self) -> Vec<Range<Offset>> {
        let holes = self.holes.iter();
        let ranges = holes.map(|hole| hole.start.offset.max(self.log_start)..hole.end.offset);
        ranges.filter(|range| !range.is_empty()).collect()
    }

    /// Makes all of the segment a hole to fill. The log keeps its batches until that has succeeded.
    pub(super) fn distrust_batches(&mut self) {
        let Source {
            base, next, size, ..
        } = self.source;
        let (start, end) = (Boundary::new(base, 0), Boundary::new(next, size));
        (self.holes, self.may_be_stale) = (vec![Hole { start, end }], false);
        // The copy must not end early.
        self.config.segment_bytes = u64::MAX;
    }

    /// Whether a rewrite helps without another replica.
    pub(super) fn has_local_work(&self) -> io::Result<bool> {
        for hole in &self.holes {
            if hole.end.offset <= self.log_start || hole.restore(&*self.source.log)?.is_some() {
                return Ok(true);
            }
        }
        Ok(self.needs_rewrite)
    }

    fn horizon(&self) -> Timestamp {
        Timestamp(self.now.0.saturating_add(self.config.delete_retention_ms))
    }
}

impl<D: Dir> Log<D> {
    pub(super) fn plan_repairs(&mut self) -> Result<Vec<Plan<D>>> {
        if self.segments.active().is_damaged() {
            self.close_segment(self.segments.active().base)?;
        }
        let damaged = self.damaged_segments().take(MAX_PLANS);
        let bases: Vec<_> = damaged.map(|segment| segment.base).collect();
        self.may_have_holes = !bases.is_empty();
        bases.iter().map(|base| self.plan_rewrite(*base)).collect()
    }

    /// Plans a rewrite of the closed segment that contains `offset`.
    pub(super) fn plan_rewrite(&self, offset: Offset) -> Result<Plan<D>> {
        let segment = match self.segments.from(offset) {
            [segment, _, ..] if segment.base <= offset => segment,
            _ => return Err(RepairError::Changed),
        };
        Ok(Plan {
            source: Source::of(segment),
            is_first: segment.base == self.segments.first().base,
            is_compacted: self.config.compact || self.cleaned > self.start.at,
            may_be_stale: segment.may_be_stale,
            reads: self.reads_of(segment),
            holes: segment.holes.clone(),
            needs_rewrite: segment.needs_rewrite,
            dir: self.dir.clone(),
            config: self.config.clone(),
            epochs: self.epochs.known().clone(),
            log_start: self.start.at,
            now: self.wall,
            history: self.history,
        })
    }
}

/// Removes the copy's files unless they have been given their final names.
struct Unfinished<D: Dir>(D, Offset);

impl<D: Dir> Drop for Unfinished<D> {
    fn drop(&mut self) {
        discard_as(&self.0, self.1, UNFINISHED);
    }
}

pub(super) struct Rewrite<'a, R: Replica> {
    replica: &'a R,
    plan: &'a Plan<R::Dir>,
    output: Output<R::Dir>,
    unfinished: Unfinished<R::Dir>,
    /// The offset up to which the copy is written.
    next: Offset,
    aborted: Aborted,
    survivors: Option<Survivors>,
    copied_epochs: LeaderEpochs,
    /// A replay from a producer snapshot below this offset may miss a transaction marker.
    stale_snapshots: Offset,
    /// Whether the copy ends early. The rest of the last hole then becomes a segment of its own.
    is_full: bool,
    /// The name of the file that keeps the bytes of a damaged range. Set only if the repair has
    /// declared such a range lost.
    set_aside: Option<String>,
}

impl<'a, R: Replica> Rewrite<'a, R> {
    pub(super) fn new(replica: &'a R, plan: &'a Plan<R::Dir>, base: Offset) -> Result<Self> {
        let aborted = Aborted::of(replica, &(base..plan.source.next))?;
        let unfinished = Unfinished(plan.dir.clone(), base);
        let segment = Segment::create_as(&plan.dir, base, UNFINISHED, plan.source.written)?;
        Ok(Self {
            replica,
            plan,
            output: Output::new(segment, &plan.config),
            unfinished,
            next: base,
            aborted,
            survivors: None,
            copied_epochs: LeaderEpochs::new(),
            stale_snapshots: Offset::ZERO,
            is_full: false,
            set_aside: None,
        })
    }

    /// Leaves out the segment's records that are not among `survivors`.
    pub(super) fn keeping_only(mut self, survivors: Survivors) -> Self {
        self.survivors = Some(survivors);
        self
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Adds another replica's batches for the beginning of `range`, which lies in a hole. Returns
    /// the offset after them.
    pub(super) fn fill(
        &mut self,
        page: &[u8],
        mut range: Range<Offset>,
        deletions: &Deletions,
    ) -> Result<Offset> {
        let plan = self.plan;
        let last_hole = plan.holes.last();
        let last_hole = last_hole.filter(|hole| hole.end.offset == plan.source.next);
        for batch in batches(page) {
            let batch = batch.ok().filter(BatchView::crc_is_valid);
            let batch = batch.ok_or(RepairError::NoSource)?;
            let mut offsets = batch.base_offset()..batch.next_offset();
            if is_filler(&batch) {
                offsets = offsets.start.max(range.start)..offsets.end.min(range.end);
            }
            self.keep_until(offsets.start.min(range.start))?;
            if offsets.start != self.next || offsets.is_empty() || offsets.end > range.end {
                return Err(RepairError::NoSource);
            }
            let fits = self.output.size() + batch.size() as u64 <= plan.config.segment_bytes
                && offsets.end <= self.offset_limit();
            let may_end = last_hole.is_some_and(|hole| hole.start.offset <= self.next);
            if !fits && may_end && self.next > plan.source.base {
                self.is_full = true;
                break;
            }
            let epoch = batch.leader_epoch();
            self.copied_epochs.assign(epoch, range.start);
            match deletions.apply(&batch, plan.horizon()) {
                _ if is_filler(&batch) => self.push_empty(offsets.end, epoch)?,
                retained => self.push(&batch, retained, epoch)?,
            }
            range.start = self.next;
        }
        if deletions.may_lack_markers {
            self.stale_snapshots = self.next;
        }
        Ok(self.next)
    }

    /// Replaces `range`, which ends a hole, with empty batches, and sets the hole's bytes aside.
    /// Returns the part of it that fits into this segment.
    pub(super) fn give_up(&mut self, range: Range<Offset>) -> Result<Range<Offset>> {
        let plan = self.plan;
        self.keep_until(range.start)?;
        self.push_gap(range.end)?;
        let lost = range.start..self.next;
        if let Some(hole) = plan.holes.iter().find(|it| it.end.offset == range.end)
            && !lost.is_empty()
        {
            let name = file_name(lost.start, &file_name(lost.end, DAMAGED));
            let file = plan.dir.without_space_wait().create_file(&name)?;
            copy_bytes(
                &plan.dir,
                &*plan.source.log,
                hole.start.position..hole.end.position,
                &file,
                0,
            )?;
            plan.dir.sync()?;
            // Read the damaged range once more before declaring its batches lost. The disk may have
            // been failing all reads when the damage was found, and the writes above show that it
            // works now.
            let mut scan = Scan::new(&*plan.source.log, hole.start.position, hole.end.position);
            let readable = visit_valid(&mut scan, hole.offsets(), |_| Ok(ControlFlow::Break(())))?;
            if readable.offset > hole.start.offset {
                plan.dir.remove(&name)?;
                locked(self.replica, |log| {
                    log.suspects.get_mut().insert(hole.start.offset)
                })?;
                return Err(RepairError::Changed);
            }
            self.set_aside = Some(name);
        }
        Ok(lost)
    }

    /// Returns the name under which to keep the old segment file, or `None` if the file can go.
    ///
    /// The file is kept if it has unreadable bytes that the repair could not replace with batches.
    /// Copying those bytes elsewhere would not save them, because a failed read returns only
    /// filler.
    #[cfg_attr(feature = "mutations", without(UnreadableFileIsDropped => None))]
    fn name_for_old_file(&self) -> Option<String> {
        let left = self.output.segment.holes.first();
        let name = self.set_aside.clone();
        name.or_else(|| left.map(|hole| file_name(hole.start.offset, DAMAGED)))
            .filter(|_| self.plan.reads == Reads::Failed)
    }

    /// Returns the offset at which the segment's indexes would overflow.
    fn offset_limit(&self) -> Offset {
        self.output.segment.base.plus(i64::from(i32::MAX) + 1)
    }

    /// Copies the segment's own contents up to `end`, which lies in a hole or ends the segment.
    fn keep_until(&mut self, end: Offset) -> Result<()> {
        let Plan { source, holes, .. } = self.plan;
        while self.next < end && !self.is_full {
            let at = holes.partition_point(|hole| hole.end.offset <= self.next);
            match holes.get(at) {
                Some(hole) if hole.start.offset <= self.next => self.keep_hole(hole, end)?,
                hole => {
                    let position = holes[..at].last().map_or(0, |hole| hole.end.position);
                    let last = Boundary::new(source.next, source.size);
                    self.keep_batches(position, hole.map_or(last, |hole| hole.start))?;
                }
            }
        }
        Ok(())
    }

    fn keep_batches(&mut self, position: u64, end: Boundary) -> Result<()> {
        let plan = self.plan;
        let mut scan = Scan::uncached(&*plan.source.log, end.position);
        scan.step_back(position);
        let copied = visit_valid(&mut scan, self.next..end.offset, |batch| {
            self.keep_batch(batch).map(ControlFlow::Continue)
        });
        match copied {
            Ok(_) if self.next == end.offset => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => {
                locked(self.replica, |log| log.suspect(self.next))?;
                Err(RepairError::Changed)
            }
        }
    }

    fn keep_batch(&mut self, batch: &BatchView<'_>) -> io::Result<()> {
        let retained = match &self.survivors {
            Some(survivors) => survivors.apply(batch, self.plan.horizon()),
            None => Retained::Unchanged,
        };
        let epoch = self.plan.epochs.epoch_of(batch);
        self.push(batch, retained, epoch.unwrap_or(batch.leader_epoch()))
    }

    fn keep_hole(&mut self, hole: &Hole, end: Offset) -> Result<()> {
        let (file, end) = (&*self.plan.source.log, end.min(hole.end.offset));
        if end <= self.plan.log_start {
            return self.push_gap(end);
        }
        let is_whole = hole.offsets() == (self.next..end);
        if is_whole
            && let Some(bytes) = hole.restore(file)?
            && let Ok(batch) = BatchView::parse(&bytes)
        {
            // Recovery could not read the batch, so the log may not know that an epoch begins here.
            let (epochs, own) = (&self.plan.epochs, batch.leader_epoch());
            if epochs.epoch_of(&batch) < Some(own) && Some(own) <= epochs.epoch_at(end) {
                self.copied_epochs.assign(own, self.next);
                return Ok(self.push(&batch, Retained::Unchanged, own)?);
            }
            return Ok(self.keep_batch(&batch)?);
        }
        // The bytes stay, to be set aside if the hole is given up. Where it is partly filled they
        // would hide the new batches from the next scan.
        let size = if is_whole { hole.size() } else { 0 };
        self.output.write_run()?;
        let (segment, from) = (&mut self.output.segment, hole.start.position);
        copy_bytes(
            &self.plan.dir,
            file,
            from..from + size,
            &*segment.log,
            segment.size,
        )?;
        segment.skip_to(Boundary::new(end, segment.size + size));
        self.next = end;
        Ok(())
    }

    fn push(
        &mut self,
        batch: &BatchView<'_>,
        kept: Retained,
        epoch: LeaderEpoch,
    ) -> io::Result<()> {
        if self.output.size() > MAX_RESERVE_BYTES && self.plan.dir.space_level() >= SpaceLevel::Full
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.next = batch.next_offset();
        match kept {
            Retained::Unchanged => self.output.push(batch.as_bytes(), epoch),
            Retained::Rewritten(bytes) => self.output.push(&bytes, epoch),
            Retained::Nothing => {
                let empty = filler(batch.base_offset(), self.next, epoch);
                self.output.push(&empty, epoch)
            }
        }
    }

    /// Adds empty batches up to `end`, in the leader epochs that the log has for them.
    fn push_gap(&mut self, end: Offset) -> Result<()> {
        self.is_full = end > self.offset_limit();
        let (epochs, end) = (&self.plan.epochs, end.min(self.offset_limit()));
        while self.next < end {
            let later = epochs.entries().iter().find(|it| it.start > self.next);
            let epoch = epochs.epoch_at(self.next).or(later.map(|it| it.epoch));
            let until = later.map_or(end, |it| it.start.min(end));
            self.push_empty(until, epoch.unwrap_or(LeaderEpoch(0)))?;
        }
        Ok(())
    }

    /// Adds empty batches up to `end`. Abort markers that the log's index lists are written again,
    /// or consumers would also skip their producers' later transactions.
    fn push_empty(&mut self, end: Offset, epoch: LeaderEpoch) -> Result<()> {
        while self.next < end {
            let at = self.aborted.0.partition_point(|it| it.1.end < self.next);
            let abort = self.aborted.0.get(at).map(|it| (it.0, it.1.end));
            let Some((producer_id, _)) = abort.filter(|it| it.1 == self.next) else {
                let until = abort.map_or(end, |it| it.1.min(end));
                self.output.push(&filler(self.next, until, epoch), epoch)?;
                self.next = until;
                continue;
            };
            let known = locked(self.replica, |log| {
                log.producers().get(producer_id).map(|it| it.epoch)
            })?;
            let abort = TransactionEnd {
                producer_id,
                producer_epoch: known.unwrap_or(ProducerEpoch(0)),
                committed: false,
                coordinator_epoch: 0,
                transaction_version: 1,
            };
            let mut marker = abort.marker(self.plan.source.written).to_vec();
            let mut batch = BatchMut::parse(&mut marker).expect("the marker was just encoded");
            batch.set_base_offset(self.next);
            self.output.push(&marker, epoch)?;
            self.next = self.next.plus(1);
        }
        Ok(())
    }

    /// Completes the copy and durably replaces the segment with it.
    pub(super) fn install(mut self) -> Result<()> {
        let Source { base, next, .. } = self.plan.source;
        self.keep_until(next)?;
        self.output.finish()?;
        self.output.segment.may_be_stale = self.plan.may_be_stale;
        let kept = self.name_for_old_file();
        let (copy, stale_snapshots) = (self.output.segment, self.stale_snapshots);
        let unfinished = self.unfinished;
        run_jobs(self.replica)?;
        locked(self.replica, |log| {
            log.finish_jobs()?;
            let position = log.segments.position_of(&[base]);
            let position = position.filter(|_| log.history == self.plan.history);
            let position = position.ok_or(RepairError::Changed)?;
            if log.epochs.merge(&self.copied_epochs) {
                log.epochs.write(&log.dir)?;
            }
            let (old, now) = (log.segments.get(position).files(), log.wall);
            let is_listed = log.config.index_checksums && base < log.cleaned;
            let start = log.start.at;
            let release = log.plan_release(base..=base);
            log.defer(REPAIR, move |dir| {
                release()?;
                for file in old {
                    file.retire();
                }
                remove_snapshots(dir, |at| at < stale_snapshots)?;
                let replaced = (copy.base != base).then_some(base);
                let kept = kept.as_deref().map(|name| (base, name));
                let copy = swap_files(dir, copy, UNFINISHED, replaced.as_slice(), kept)?;
                drop(unfinished);
                if !copy.is_damaged() {
                    // A mark that is left only causes another rewrite after a restart.
                    let _ = dir.remove(&file_name(base, SUSPECT));
                    if is_listed {
                        compacted::add(dir, &copy, start)?;
                    }
                }
                let rest = (copy.next < next).then(|| Segment::missing(dir, copy.next..next, now));
                let segments = [Some(copy), rest.transpose()?].into_iter().flatten();
                Ok(move |log: &mut Log<R::Dir>| {
                    let replaced = log.segments.replace(position, 1, segments);
                    log.history += 1;
                    log.defer_cleanup(REPAIR, move |_| {
                        drop(replaced);
                        Ok(())
                    });
                })
            });
            Ok::<_, RepairError>(())
        })??;
        run_jobs(self.replica)
    }
}
