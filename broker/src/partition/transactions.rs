//! Transactions as one partition sees them: how far they let a read_committed consumer read, and
//! how a coordinator ends them.
//! Law: a marker is admitted and waited for like a produce with acks=all.

use kuorum_protocol::record::TransactionEnd;
use kuorum_protocol::{Now, Offset};
use kuorum_storage::{Dir, ProducerStates};

use super::{Appended, Effects, Partition, ProduceError, ReadError};

impl<D: Dir, T> Partition<D, T> {
    /// The bound of read_committed: whatever lies before it is decided, and every replica in sync
    /// knows how.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        self.log.last_stable_offset(self.high_watermark)
    }

    /// Ends a producer's transaction here. [`Self::admit`] comes first, and [`Self::park`] after,
    /// under the same lock: also if the marker is here already, because its first answer may have
    /// been lost on the way to the other replicas.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn end_transaction(
        &mut self,
        end: &TransactionEnd,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<Appended, ProduceError> {
        self.verifications.end(end);
        self.append_with(now, fx, |log, epoch| log.end_transaction(end, epoch, now))
    }

    /// Who writes here under a producer id, as far as it is remembered.
    ///
    /// # Errors
    /// `NotLeader`, `Storage`.
    pub fn producers(&self) -> Result<&ProducerStates, ReadError> {
        self.check_leader(None)?;
        Ok(self.log.producers())
    }
}

#[cfg(test)]
mod tests;
