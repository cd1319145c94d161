//! Validates batches on their way into or out of the archive.
//!
//! A batch's CRC omits its offset and leader epoch, so those are compared with its predecessor's.
//! Offsets have no gaps, because compaction and mirrors fill those with empty batches.

#[cfg(feature = "mutations")]
use kuorum_mutations::without;
use kuorum_protocol::record::{BatchView, batches};
use kuorum_protocol::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// The first archived offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub epoch: LeaderEpoch,
    pub start: Offset,
}

/// Validates consecutive batches of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validator {
    pub start: Offset,
    /// The offset after the last accepted batch.
    pub end: Offset,
    epoch: Option<LeaderEpoch>,
}

impl Validator {
    pub fn new(start: Offset, epoch: Option<LeaderEpoch>) -> Self {
        Self {
            start,
            end: start,
            epoch,
        }
    }

    /// Accepts all of the batches in `bytes`, or none.
    pub fn accept(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut next = *self;
        for batch in batches(bytes) {
            let batch = batch.map_err(|error| format!("at offset {}, {error}", next.end))?;
            next.check(batch)?;
            next.end = batch.next_offset();
            next.epoch = Some(batch.leader_epoch());
        }
        *self = next;
        Ok(())
    }

    #[cfg_attr(feature = "mutations", without(ArchiveUploadsUnchecked => Ok(())))]
    fn check(&self, batch: BatchView<'_>) -> Result<(), String> {
        let (expected, base, epoch) = (self.end, batch.base_offset(), batch.leader_epoch());
        if !batch.crc_is_valid() {
            return Err(format!("the batch at offset {expected} fails its CRC"));
        }
        // A log start can lie inside a batch, so the first batch may begin earlier.
        let is_next = base == expected || (base < expected && expected == self.start);
        if !is_next || batch.next_offset() <= expected {
            return Err(format!(
                "a batch begins at offset {base} instead of {expected}"
            ));
        }
        match self.epoch {
            Some(last) if epoch < last => Err(format!(
                "the leader epoch falls from {last} to {epoch} at offset {base}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the accepted batches are all those below `end`.
    pub fn check_end(&self, end: Offset) -> Result<(), String> {
        if end != self.end {
            return Err(format!(
                "the batches end at offset {} instead of {end}",
                self.end
            ));
        }
        Ok(())
    }
}
