//! The leader epochs that a restart finds: in their file, and in the batches, whose epoch no
//! checksum covers.
//! Law: a batch is given another epoch only where one flipped bit explains it, and in one way only;
//! else it is the file that is wrong, and is learnt from the batches again.

use std::io;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Offset};

use super::Recoverer;
use crate::dir::{Dir, DirFile};
use crate::leader_epochs::before_a_flip;
use crate::scan::{BatchHeader, Scan, Step};
use crate::segment::{LOG, Segment, file_name};

/// Where in a batch its leader epoch stands.
const LEADER_EPOCH_AT: u64 = 12;

impl<D: Dir> Recoverer<'_, D> {
    /// As [`walk_all`](Self::walk_all), and once more if a batch was at odds with what is known and
    /// either has its epoch back, or there are only batches to believe.
    pub(super) fn walk_and_mend(
        &mut self,
        bases: &[Offset],
    ) -> io::Result<Option<Vec<Segment<D>>>> {
        self.doubted = false;
        let list = self.walk_all(bases)?;
        if list.is_some() || !self.mend_a_batch(bases)? && !self.epochs_lost {
            return Ok(list);
        }
        self.epochs = self.epochs_on_file.clone();
        self.walk_all(bases)
    }

    /// No checksum covers a batch's epoch, nor the file of epochs. If a single one of many batches
    /// is at odds with the file, or where the file does not reach with both its neighbours, and one
    /// flipped bit explains it, it gets its epoch back: `true`. Otherwise it is the file.
    fn mend_a_batch(&mut self, bases: &[Offset]) -> io::Result<bool> {
        self.doubted = true;
        let mut odd = Vec::new();
        let mut judge = |least, (segment, batch): (Offset, BatchHeader), next| {
            let possible = match (self.epoch_on_file(&batch.view()), next) {
                (Some(told), _) => told..=told,
                (None, Some(next)) if least <= next => least..=next,
                // Nothing follows, or that is what is at odds.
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
        let written_in = before_a_flip(batch.view().leader_epoch(), possible.clone());
        let Some(epoch) = written_in.filter(|_| count > 1) else {
            return Ok(false);
        };
        let file = self.dir.open(&file_name(*segment, LOG))?;
        write_epoch(self.dir, &file, batch, epoch)?;
        Ok(true)
    }

    /// The epoch that the file tells of a batch, if it knew it.
    pub(super) fn epoch_on_file(&self, batch: &BatchView<'_>) -> Option<LeaderEpoch> {
        let is_covered = self.known.clean || batch.next_offset() <= self.claims.recovery_point;
        let told = self.epochs_on_file.epoch_of(batch);
        told.filter(|_| is_covered)
    }

    /// Whether the epochs say something of the first record, if there is one.
    pub(super) fn epochs_cover(&self, list: &[Segment<D>], log_start: Offset) -> io::Result<bool> {
        let has_records = list.last().is_some_and(|last| last.next > log_start);
        let Some(first) = list.first().filter(|_| has_records && !self.epochs_lost) else {
            return Ok(true);
        };
        let Step::Batch(header) = Scan::new(&*first.log, 0, first.size).next_header()? else {
            return Ok(true);
        };
        let batch = header.view();
        let told = self.epochs.epoch_at(batch.base_offset().max(log_start));
        Ok(told.is_some() || batch.leader_epoch() < LeaderEpoch(0))
    }
}

/// A bit has flipped in the leader epoch of `batch`, which no checksum covers: what was written is
/// written again.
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
        "the leader epoch of a batch is not what was written, and is written again"
    );
    log.write_at(&epoch.0.to_be_bytes(), batch.position + LEADER_EPOCH_AT)?;
    log.sync_data()
}
