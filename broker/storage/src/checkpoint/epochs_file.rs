//! A log's leader epoch cache and its `leader-epoch-checkpoint` file.
//!
//! Recovery takes the epochs below the recovery point from the file, and reads later epochs from
//! the record batches. A flush therefore does not normally have to wait for the file to be written.
//!
//! Invariant: the file is rewritten before the recovery point advances past an epoch change that is
//! missing from the file. There is no file while some epochs are unknown, so that the next recovery
//! finds them unknown too.

use std::io;
use std::ops::Range;

use kuorum_protocol::{LeaderEpoch, Offset};

use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::checkpoint::write_atomically;
use crate::disk::dir::Dir;

/// The file name, as in Kafka.
pub(crate) const EPOCHS: &str = "leader-epoch-checkpoint";

const EVERYTHING: Offset = Offset(i64::MAX);

#[derive(Debug)]
pub(crate) struct EpochsFile {
    known: LeaderEpochs,
    /// The damaged ranges in which an epoch may begin that `known` lacks or starts too late.
    unknown: Vec<Range<Offset>>,
    /// The leader epoch checkpoint file matches the epochs in memory for all offsets below this
    /// one.
    accurate_below: Offset,
    /// The recovery point that the log was opened with. Recovery trusts the epoch file below this
    /// offset. A damaged log may end below it, so the file must be rewritten before records that
    /// are appended in that range count as flushed.
    trusted_below: Offset,
}

impl EpochsFile {
    /// Creates the state from the leader epochs in `known`. `is_written` says whether the
    /// checkpoint file already holds exactly these epochs.
    pub(crate) fn new(
        known: LeaderEpochs,
        unknown: Vec<Range<Offset>>,
        is_written: bool,
        recovery_point: Offset,
    ) -> Self {
        Self {
            known,
            unknown,
            accurate_below: if is_written { EVERYTHING } else { Offset::ZERO },
            trusted_below: recovery_point,
        }
    }

    pub(crate) fn known(&self) -> &LeaderEpochs {
        &self.known
    }

    pub(crate) fn unknown(&self) -> &[Range<Offset>] {
        &self.unknown
    }

    /// Adds epochs that recovery could not read because they begin in a hole. Returns whether
    /// anything changed.
    pub(crate) fn merge(&mut self, learned: &LeaderEpochs) -> bool {
        let merged = self.known.merged(learned.entries());
        let has_changed = merged != self.known;
        if has_changed {
            self.known = merged;
            self.mark_stale(Offset::ZERO);
        }
        has_changed
    }

    /// Notes that the unknown `range` has the epochs `learned`.
    pub(crate) fn resolve(&mut self, range: &Range<Offset>, learned: &LeaderEpochs) {
        self.merge(learned);
        self.unknown.retain(|it| it != range);
    }

    /// Notes that `epoch` starts at `start`.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.known.assign(epoch, start) {
            self.mark_stale(start);
        }
    }

    /// Removes the epochs that start at or after `end`.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        self.unknown.retain(|it| it.start < end);
        if self.known.truncate_from_end(end) {
            self.mark_stale(end);
        }
    }

    /// Removes the epochs before `start`. Their stale entries in the file are harmless.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        self.known.truncate_from_start(start);
        self.unknown.retain_mut(|it| {
            it.start = it.start.max(start);
            it.start < it.end
        });
    }

    /// Writes the file if it is out of date.
    pub(crate) fn write<D: Dir>(&mut self, dir: &D) -> io::Result<()> {
        self.write_below(dir, EVERYTHING)
    }

    /// Writes the file if it is out of date below `end`, so that the recovery point can move there.
    pub(crate) fn write_below<D: Dir>(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        if self.accurate_below < end && self.unknown.is_empty() {
            write_atomically(dir, EPOCHS, self.known.to_text().as_bytes())?;
            self.accurate_below = EVERYTHING;
        }
        Ok(())
    }

    /// Like [`Self::write_below`], but returns the file's text, so that the caller can write it
    /// without holding the log's lock. Returns `None` if [`Self::flushed`] might write the file
    /// concurrently, because the two writes must not overlap.
    pub(crate) fn begin_write(&mut self, end: Offset) -> Option<String> {
        let is_due = (self.trusted_below..end).contains(&self.accurate_below);
        (is_due && self.unknown.is_empty()).then(|| {
            self.accurate_below = EVERYTHING;
            self.known.to_text()
        })
    }

    /// Notes that the file is out of date from offset `from` on.
    fn mark_stale(&mut self, from: Offset) {
        self.accurate_below = self.accurate_below.min(from);
    }

    /// Called after the log is flushed up to `end`. Recovery trusts the epoch file below the
    /// recovery point that the log was opened with. So if the file is out of date for a flushed
    /// offset below that point, this rewrites the file.
    pub(crate) fn flushed<D: Dir>(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        self.write_below(dir, end.min(self.trusted_below))
    }
}
