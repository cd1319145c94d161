//! Recovery of leader epochs from the epoch file and from the batches, whose epoch field the CRC
//! does not cover.
//!
//! Invariant: a batch's epoch is only rewritten if exactly one single-bit flip explains the
//! mismatch. Otherwise the file is considered wrong and is rebuilt from the batches.

use std::io;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Offset};

use super::{Damage, Recoverer};
use crate::checkpoint::leader_epochs::{EpochEntry, epoch_before_bit_flip};
use crate::disk::dir::{Dir, DirFile};
use crate::segment::holes::{Boundary, Hole, next_valid};
use crate::segment::scan::{BatchHeader, Scan, Step};
use crate::segment::{LOG, Segment, file_name};

/// The position of the leader epoch field within a batch.
const LEADER_EPOCH_AT: u64 = 12;

impl<D: Dir> Recoverer<'_, D> {
    /// Scans all segments with [`walk_all`](Self::walk_all). If the scan stops at a batch with an
    /// unexpected leader epoch, tries to repair that batch. Scans a second time if the repair
    /// succeeded or there is no usable epoch file.
    pub(super) fn walk_and_repair(
        &mut self,
        bases: &[Offset],
    ) -> io::Result<Option<Vec<Segment<D>>>> {
        self.searched_for_flip = false;
        let list = self.walk_all(bases)?;
        if list.is_some() || !self.repair_batch(bases)? && !self.epochs_lost {
            return Ok(list);
        }
        self.epochs = self.epochs_on_file.clone();
        self.walk_all(bases)
    }

    /// Tries to repair one batch's epoch, and returns whether it did. No checksum covers the
    /// batch's epoch or the epoch file, so either could be wrong.
    ///
    /// Each batch's epoch is compared with the file or, if the file does not cover the batch, with
    /// the neighbouring batches. A batch is repaired only if the log has several batches, no other
    /// batch disagrees, and one flipped bit explains the difference. In all other cases the file is
    /// presumed wrong.
    pub(super) fn repair_batch(&mut self, bases: &[Offset]) -> io::Result<bool> {
        self.searched_for_flip = true;
        let mut odd = Vec::new();
        let mut judge = |least, (segment, batch): (Offset, BatchHeader), next| {
            let possible = match (self.epoch_on_file(&batch.view()), next) {
                (Some(recorded), _) => recorded..=recorded,
                (None, Some(next)) if least <= next => least..=next,
                // The neighbouring batches cannot show whether this batch's epoch is wrong. Either
                // there is no next batch, or the next batch's epoch is itself out of order and so
                // more likely to be the corrupt one.
                (None, _) => return,
            };
            if !possible.contains(&batch.view().leader_epoch()) && odd.len() < 2 {
                odd.push((segment, batch, possible));
            }
        };
        let (mut count, mut least) = (0, LeaderEpoch(0));
        let mut before: Option<(Offset, BatchHeader)> = None;
        for (at, segment) in bases.iter().enumerate() {
            let file = self.dir.open(&file_name(*segment, LOG))?;
            for_each_header(&file, *segment, bases.get(at + 1).copied(), |header| {
                count += 1;
                let next = header.view().leader_epoch();
                if let Some(before) = before.replace((*segment, header)) {
                    let epoch = before.1.view().leader_epoch();
                    judge(least, before, Some(next));
                    least = epoch;
                }
            })?;
        }
        if let Some(last) = before {
            judge(least, last, None);
        }
        let [(segment, batch, possible)] = &odd[..] else {
            return Ok(false);
        };
        let written_in = epoch_before_bit_flip(batch.view().leader_epoch(), possible.clone());
        let Some(epoch) = written_in.filter(|_| count > 1) else {
            return Ok(false);
        };
        let file = self.dir.open(&file_name(*segment, LOG))?;
        // Damage to the batch's offsets would explain the difference too.
        if !batch.is_intact(&file)? {
            return Ok(false);
        }
        write_epoch(self.dir, &file, batch, epoch)?;
        Ok(true)
    }

    /// Adds the leader epochs that begin in holes. If one may be missing, reports corruption so that
    /// the replica is not elected: it would tell followers to truncate that epoch's records.
    pub(super) fn learn_epochs_in_holes(&mut self, list: &[Segment<D>]) -> io::Result<()> {
        for segment in list {
            for hole in &segment.holes {
                let (at, end) = (hole.start.offset, hole.end.offset);
                let next = list.get(list.partition_point(|it| it.next <= end));
                let is_followed = next.is_some_and(|it| it.hole_at(end).is_none());
                let stored = hole.epoch(&*segment.log)?;
                if end > self.claims.start && !self.learn_epochs_in(hole, stored, is_followed) {
                    let adjacent = self.unknown_epochs.pop_if(|it| it.end == at);
                    self.unknown_epochs
                        .push(adjacent.map_or(at, |it| it.start)..end);
                    let reason = format!("a leader epoch may begin in the damage at offset {at}");
                    self.recovery
                        .corruption
                        .get_or_insert(Damage { at, reason });
                }
            }
        }
        Ok(())
    }

    /// Returns whether all epochs in `hole` are now known. `stored` is its [`Hole::epoch`], and
    /// `is_followed` says whether a valid batch comes next.
    fn learn_epochs_in(
        &mut self,
        hole: &Hole,
        stored: Option<LeaderEpoch>,
        is_followed: bool,
    ) -> bool {
        let (start, end) = (hole.start.offset, hole.end.offset);
        let on_file_to = match (self.epochs_lost, self.known.clean) {
            (true, _) => start,
            (false, true) => end,
            (false, false) => self.claims.recovery_point.clamp(start, end),
        };
        if on_file_to > start {
            let on_file = self.epochs_on_file.within(start, on_file_to);
            self.epochs = self.epochs.merged(on_file.entries());
        }
        if on_file_to == end {
            return true;
        }
        let before = self
            .epochs
            .epoch_at(on_file_to.plus(-1))
            .unwrap_or(LeaderEpoch(0));
        let after = self.epochs.epoch_at(end).filter(|_| is_followed);
        let later = self.epochs.entries().iter().find(|it| it.start >= end);
        let most = after.or(later.map(|it| it.epoch));
        let stored = stored.filter(|it| *it >= before && most.is_none_or(|most| *it <= most));
        let Some(epoch) = stored.or(after.filter(|it| *it == before)) else {
            return false;
        };
        self.epochs = self.epochs.merged(&[EpochEntry {
            epoch,
            start: on_file_to,
        }]);
        true
    }

    /// Returns a batch's epoch according to the epoch file, if the file covers the batch.
    pub(super) fn epoch_on_file(&self, batch: &BatchView<'_>) -> Option<LeaderEpoch> {
        let is_covered = self.known.clean || batch.next_offset() <= self.claims.recovery_point;
        let recorded = self.epochs_on_file.epoch_of(batch);
        recorded.filter(|_| is_covered)
    }

    /// Returns whether the leader epochs cover the log's first record, or there is none.
    pub(super) fn epochs_cover(&self, list: &[Segment<D>], log_start: Offset) -> io::Result<bool> {
        let has_records = list.last().is_some_and(|last| last.next > log_start);
        let Some(first) = list.first().filter(|_| has_records && !self.epochs_lost) else {
            return Ok(true);
        };
        let Step::Batch(header) = Scan::new(&*first.log, 0, first.size).next_header()? else {
            return Ok(true);
        };
        let batch = header.view();
        let recorded = self.epochs.epoch_at(batch.base_offset().max(log_start));
        Ok(recorded.is_some() || batch.leader_epoch() < LeaderEpoch(0))
    }
}

/// Visits the batch headers of the segment that holds `base..top`, also those behind a hole.
fn for_each_header<F: DirFile>(
    file: &F,
    base: Offset,
    top: Option<Offset>,
    mut visit: impl FnMut(BatchHeader),
) -> io::Result<()> {
    let size = file.len()?;
    let mut scan = Scan::new(file, 0, size);
    let mut last = Boundary::new(base, 0);
    loop {
        match scan.next_header()? {
            Step::Batch(header) => {
                last = Boundary::new(header.view().base_offset(), header.position);
                visit(header);
            }
            // The search starts at the last batch, because its length may be what is damaged.
            Step::Bad(_) => match next_valid(file, last, size, top)? {
                Some(next) => scan.step_back(next.position),
                None => return Ok(()),
            },
            Step::End => return Ok(()),
        }
    }
}

/// Durably overwrites the leader epoch of `batch`, to repair a bit flip in this field that the CRC
/// does not cover.
pub(crate) fn write_epoch<D: Dir>(
    dir: &D,
    log: &D::File,
    batch: &BatchHeader,
    epoch: LeaderEpoch,
) -> io::Result<()> {
    tracing::warn!(
        dir = dir.path(),
        offset = batch.view().base_offset().0,
        epoch = epoch.0,
        "repaired the corrupt leader epoch of a batch"
    );
    log.write_at(&epoch.0.to_be_bytes(), batch.position + LEADER_EPOCH_AT)?;
    log.sync_data()
}
