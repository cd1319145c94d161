//! The leader epochs that a log is told of, and those that it must not know.
//! Law: what cannot be told for certain stays as it is.

use std::sync::Arc;

use kuorum_protocol::{LeaderEpoch, Offset};

use super::Log;
use crate::dir::Dir;
use crate::error::LogError;
use crate::leader_epochs::before_a_flip;
use crate::recovery;

impl<D: Dir> Log<D> {
    /// `epoch` begins at `start`, which is the log's end: on becoming leader, even with no data
    /// (KAFKA-7415). As durable as the first record of that epoch.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.epochs.assign(epoch, start);
    }

    /// Nobody has led in an epoch above `newest`. If this log knows one all the same, a bit of its
    /// last batch has flipped where no checksum covers it, and a restart has learnt the epoch from
    /// it: the batch gets back the epoch that it was written in. If that cannot be told for
    /// certain, nothing changes: a wrong one could hide that histories differ.
    ///
    /// # Errors
    /// `Corrupt` if the batch cannot be found; `Storage`.
    pub fn disown_epochs_above(&mut self, newest: LeaderEpoch) -> Result<(), LogError> {
        let entries = self.epochs.known().entries();
        let known = entries.partition_point(|entry| entry.epoch <= newest);
        let Some(disowned) = entries.get(known).copied() else {
            return Ok(());
        };
        let least = entries[..known]
            .last()
            .map_or(LeaderEpoch(0), |before| before.epoch);
        self.usable()?;
        let found = match self.find(disowned.start) {
            Ok(found) => found.map(|(segment, batch)| (Arc::clone(&segment.log), batch)),
            Err(error) => return Err(self.fail_segment("look for an epoch", error)),
        };
        let mut written_in = None;
        if let Some((file, batch)) = found {
            let is_last = batch.view().next_offset() == self.end_offset();
            written_in = before_a_flip(disowned.epoch, least..=newest).filter(|_| is_last);
            let Some(epoch) = written_in else {
                tracing::error!(
                    dir = self.dir.path(),
                    epoch = disowned.epoch.0,
                    newest = newest.0,
                    "this log has records of a later leader epoch than the controllers know of. Either their data was replaced by an \
                     older copy, or a bit has flipped here: then stop this process, move this directory away and start it again, and \
                     all of it is fetched anew"
                );
                return Ok(());
            };
            recovery::write_epoch(&self.dir, &*file, &batch, epoch)
                .map_err(|cause| self.fail("mend an epoch", cause))?;
        }
        self.epochs.truncate_from_end(disowned.start);
        if let Some(epoch) = written_in {
            self.epochs.assign(epoch, disowned.start);
        }
        let written = self.epochs.write(&self.dir);
        Ok(written.map_err(|cause| self.fail("write the epochs", cause))?)
    }
}
