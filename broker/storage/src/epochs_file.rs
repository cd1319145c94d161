//! The leader epochs of one log, and the file that keeps them.
//! Law: a restart believes the file of what lies below the recovery point, and the batches of the
//! rest. So no flush waits for the file, and it is written before a recovery point passes what it
//! lacks.

use std::io;

use kuorum_protocol::{LeaderEpoch, Offset};

use crate::checkpoint::write_atomically;
use crate::dir::Dir;
use crate::leader_epochs::LeaderEpochs;

/// The file's name, which is Kafka's.
pub(crate) const EPOCHS: &str = "leader-epoch-checkpoint";

const EVERYTHING: Offset = Offset(i64::MAX);

#[derive(Debug)]
pub(crate) struct EpochsFile {
    known: LeaderEpochs,
    /// What the file says of records below is true.
    true_below: Offset,
    /// The recovery point that the log was opened with. A damaged log may end below, and grows
    /// under it.
    believed_below: Offset,
}

impl EpochsFile {
    /// `is_written` if the file says just this.
    pub(crate) fn new(known: LeaderEpochs, is_written: bool, recovery_point: Offset) -> Self {
        Self {
            known,
            true_below: if is_written { EVERYTHING } else { Offset::ZERO },
            believed_below: recovery_point,
        }
    }

    pub(crate) fn known(&self) -> &LeaderEpochs {
        &self.known
    }

    /// `epoch` begins at `start`.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.known.assign(epoch, start) {
            self.true_below = self.true_below.min(start);
        }
    }

    /// The log ends at `end`.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        if self.known.truncate_from_end(end) {
            self.true_below = self.true_below.min(end);
        }
    }

    /// The log begins at `start`. What the file says of records before does no harm.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        self.known.truncate_from_start(start);
    }

    /// Writes the file if it lacks anything.
    pub(crate) fn write<D: Dir>(&mut self, dir: &D) -> io::Result<()> {
        self.write_below(dir, EVERYTHING)
    }

    /// The recovery point may move to `end`.
    pub(crate) fn write_below<D: Dir>(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        if self.true_below < end {
            write_atomically(dir, EPOCHS, self.known.to_text().as_bytes())?;
            self.true_below = EVERYTHING;
        }
        Ok(())
    }

    /// Everything below `end` is flushed, and what of it a recovery point of before covers a
    /// restart asks the file about.
    pub(crate) fn flushed<D: Dir>(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        self.write_below(dir, end.min(self.believed_below))
    }
}
