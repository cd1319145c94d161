//! Recovery of leader epochs from the epoch file and from the batches, whose epoch field the CRC
//! does not cover.
//!
//! Invariant: a batch's epoch is only rewritten if exactly one single-bit flip explains the
//! mismatch. Otherwise the file is considered wrong and is rebuilt from the batches.

use std::io;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Offset};

use super::Recoverer;
use crate::checkpoint::leader_epochs::epoch_before_bit_flip;
use crate::disk::dir::{Dir, DirFile};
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
        for segment in bases {
            let file = self.dir.open(&file_name(*segment, LOG))?;
            let mut scan = Scan::new(&file, 0, file.len()?);
            while let Step::Batch(header) = scan.next_header()? {
                count += 1;
                let next = header.view().leader_epoch();
                if let Some(before) = before.replace((*segment, header)) {
                    let epoch = before.1.view().leader_epoch();
                    judge(least, before, Some(next));
                    least = epoch;
                }
            }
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
        write_epoch(self.dir, &file, batch, epoch)?;
        Ok(true)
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
