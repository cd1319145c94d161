//! Learns from other replicas which leader epochs begin in a damaged range.
//!
//! Invariant: no batch is copied until then, as only epochs show whether a source has diverged.

use std::ops::Range;

use kuorum_protocol::Offset;

use super::peer::Holdings;
use super::{Progress, RepairError, Result};
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::disk::dir::Dir;
use crate::log::Log;

impl<D: Dir> Log<D> {
    /// Resolves one of the [unknown ranges](Self::unknown_epochs) with the epochs of `others`.
    pub(super) fn resolve_epochs(
        &mut self,
        progress: Progress,
        others: &[&Holdings],
        all_answered: bool,
    ) -> Result<()> {
        self.finish_jobs()?;
        let own = Holdings::of(self, progress);
        for range in &own.unknown_epochs {
            // A follower need not guess: its leader has the next batch, or makes it truncate.
            let may_guess = all_answered && range.end <= progress.may_give_up_to;
            let epochs = proven(range, &own, others)
                .or_else(|| may_guess.then(|| most_recent(range, &own, others)));
            if let Some(epochs) = epochs {
                self.epochs.resolve(range, &epochs);
                return Ok(self.epochs.write(&self.dir)?);
            }
        }
        Err(RepairError::NoSource)
    }
}

/// Returns the epochs in `range` of a replica that has the same epoch right after it, and so the
/// same history. Returns no epochs for offsets that every such replica has deleted.
fn proven(range: &Range<Offset>, own: &Holdings, others: &[&Holdings]) -> Option<LeaderEpochs> {
    let after = own.epochs.epoch_at(range.end);
    let after = after.filter(|_| range.end < own.offsets.end)?;
    let overlaps = |it: &Range<Offset>| it.start <= range.end && range.start < it.end;
    let source = others
        .iter()
        .filter(|it| !it.unknown_epochs.iter().any(overlaps))
        .filter(|it| it.epochs.epoch_at(range.end) == Some(after) || it.offsets.start > range.end)
        .min_by_key(|it| it.offsets.start)?;
    Some(source.epochs.within(range.start, range.end))
}

/// Returns the most recent history of `range` that fits between the batches around it.
fn most_recent(range: &Range<Offset>, own: &Holdings, others: &[&Holdings]) -> LeaderEpochs {
    let before = |it: &Holdings| it.epochs.epoch_at(range.start.plus(-1));
    others
        .iter()
        .filter(|it| it.has_any(range) && (before(own).is_none() || before(own) == before(it)))
        .map(|it| it.epochs.within(range.start, range.end.min(it.offsets.end)))
        .filter(|it| it.latest() <= own.epochs.epoch_at(range.end))
        .max_by_key(LeaderEpochs::latest)
        .unwrap_or_default()
}
