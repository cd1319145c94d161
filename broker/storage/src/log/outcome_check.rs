//! Compares the aborted transaction index with the markers that a scrub reads. Recovery cannot check
//! a large log's index that has no checksum, because it was written below `kuorum.version` 4.
//!
//! Invariant: a transaction is compared only if every batch from one of its records up to its marker
//! was read.

use std::collections::BTreeMap;

use kuorum_protocol::record::{BatchView, EndMarker};
use kuorum_protocol::{Offset, ProducerId};

use super::{Log, Verification, Verified};
use crate::disk::dir::Dir;
use crate::error::LogError;
use crate::segment::aborted_index::{IndexExtent, aborted_between};

/// The state of the comparison between consecutive [`Verification`]s of one log.
#[derive(Debug, Default)]
pub struct OutcomeCheck {
    history: u64,
    next: Offset,
    /// The first offset that was read of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The lowest offset whose outcome the index has wrong.
    wrong_from: Option<Offset>,
}

impl OutcomeCheck {
    /// Runs `plan` without the log's lock. Call [`Log::finish_outcome_check`] afterwards.
    pub fn run<D: Dir>(&mut self, plan: &Verification<D>) -> Verified {
        if std::mem::replace(&mut self.history, plan.history) != plan.history {
            self.open.clear();
        }
        plan.run(|batch| self.visit(batch, &plan.aborted))
    }

    fn visit(&mut self, batch: &BatchView<'_>, index: &[IndexExtent]) {
        let (id, offset) = (batch.producer_id(), batch.base_offset());
        let follows = std::mem::replace(&mut self.next, batch.next_offset()) == offset;
        // Skipped offsets and empty batches may stand for markers.
        if !follows || batch.record_count() == 0 {
            self.open.clear();
        }
        if !batch.is_control() {
            if batch.is_transactional() && batch.record_count() > 0 {
                self.open.entry(id).or_insert(offset);
            }
        } else if let Some((first, marker)) = self.open.remove(&id).zip(EndMarker::of(batch)) {
            let listed = aborted_between(index, first, offset);
            let mut listed = listed.iter().filter(|it| it.producer_id == id);
            let is_right = match marker.committed {
                true => listed.next().is_none(),
                false => listed.any(|it| it.first <= first && it.marker == offset),
            };
            if !is_right {
                self.wrong_from = Some(self.wrong_from.map_or(first, |it| it.min(first)));
            }
        }
    }
}

impl<D: Dir> Log<D> {
    /// Has a repair rebuild the index if `check` found it wrong, unless the log has changed since.
    ///
    /// # Errors
    /// `Storage`.
    pub fn finish_outcome_check(&mut self, check: &mut OutcomeCheck) -> Result<(), LogError> {
        self.usable()?;
        match check.wrong_from.take() {
            Some(offset) if check.history == self.history => {
                tracing::error!(dir = self.dir.path(), %offset, "a .txnindex file is wrong and will be rebuilt");
                self.distrust_state(offset.max(self.segments.first().base))
            }
            _ => Ok(()),
        }
    }
}
