//! Assigning leader epochs, and repairing impossible ones.
//!
//! Invariant: an epoch is only repaired if its original value is certain.

use std::ops::Range;
use std::sync::Arc;

use kuorum_protocol::{LeaderEpoch, Offset};

use super::Log;
use crate::checkpoint::leader_epochs::epoch_before_bit_flip;
use crate::disk::dir::Dir;
use crate::error::LogError;
use crate::recovery;

impl<D: Dir> Log<D> {
    /// Returns the damaged ranges that may hide the start of a leader epoch, until a repair asks
    /// the other replicas. [`Self::leader_epochs`] may be too low within them.
    pub fn unknown_epochs(&self) -> &[Range<Offset>] {
        self.epochs.unknown()
    }

    /// Notes that `epoch` starts at `start`, the log end. Called on becoming leader, even without
    /// any data (KAFKA-7415). The entry becomes durable with the epoch's first record.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.epochs.assign(epoch, start);
    }

    /// Removes leader epochs above `newest`, the highest that has ever had a leader.
    ///
    /// Such an epoch appears when a bit flips in the last batch's epoch field, which the CRC does
    /// not cover, and recovery reads it. This restores the batch's original epoch. If the original
    /// is not certain, nothing changes, because a wrong epoch could hide log divergence.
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
        self.finish_jobs()?;
        let found = match self.find(disowned.start) {
            Ok(found) => found.map(|(segment, batch)| (Arc::clone(&segment.log), batch)),
            Err(error) => return Err(self.fail_segment("look up a leader epoch", error)),
        };
        let mut written_in = None;
        if let Some((file, batch)) = found {
            let is_last = batch.view().next_offset() == self.end_offset();
            written_in = epoch_before_bit_flip(disowned.epoch, least..=newest).filter(|_| is_last);
            let Some(epoch) = written_in else {
                tracing::error!(
                    dir = self.dir.path(),
                    epoch = disowned.epoch.0,
                    newest = newest.0,
                    "this log has records of a higher leader epoch than the controllers know. Either \
                     the controllers were restored from an older copy, or this log is corrupt. In the \
                     latter case, stop this broker, move this directory away and restart; the partition \
                     is then replicated again"
                );
                return Ok(());
            };
            recovery::write_epoch(&self.dir, &*file, &batch, epoch)
                .map_err(|cause| self.fail("repair a leader epoch", cause))?;
        }
        self.epochs.truncate_from_end(disowned.start);
        if let Some(epoch) = written_in {
            self.epochs.assign(epoch, disowned.start);
        }
        let written = self.epochs.write(&self.dir);
        Ok(written.map_err(|cause| self.fail("write the leader epoch checkpoint", cause))?)
    }
}
