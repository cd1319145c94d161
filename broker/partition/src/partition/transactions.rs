//! A partition's transaction support: the last stable offset and transaction markers.
//!
//! Invariant: a marker is treated like a produce with `acks=all`. It needs enough in-sync replicas
//! to be appended, and is acknowledged only once it is replicated.

use kuorum_protocol::record::TransactionEnd;
use kuorum_protocol::{Now, Offset};
use kuorum_storage::{Dir, ProducerStates};

use super::{Appended, Effects, Partition, ProduceError, ReadError, Role};

impl<D: Dir, T> Partition<D, T> {
    /// Returns the last stable offset, the limit for `read_committed`. Every transaction before it
    /// has a marker on all in-sync replicas.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        self.log.last_stable_offset(self.high_watermark)
    }

    /// Appends a transaction marker. Call [`Self::admit`] before and [`Self::park`] after, under
    /// the same lock. This also applies to a duplicate marker, because the original may not be
    /// replicated yet.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn end_transaction(
        &mut self,
        end: &TransactionEnd,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<Appended, ProduceError> {
        self.check_not_mirrored()?;
        self.verifications.end(end);
        let is_first = self.has_only_copies();
        self.append_with(now, fx, |log, epoch| match is_first {
            true => log.append_after_copies(&mut end.marker(now.wall).to_vec(), epoch, now),
            false => log.end_transaction(end, epoch, now),
        })
    }

    /// Returns the partition's producer state.
    ///
    /// # Errors
    /// `NotLeader`, `Storage`.
    pub fn producers(&self) -> Result<&ProducerStates, ReadError> {
        self.check_leader(None)?;
        Ok(self.local_producers())
    }

    /// Like [`Self::producers`], but on any replica. A follower's producer state may be behind the
    /// leader's.
    ///
    /// # Errors
    /// `NotLeader` while the partition has no leader, `Storage`.
    pub fn replica_producers(&self) -> Result<&ProducerStates, ReadError> {
        match self.role {
            Role::Follower(_) => Ok(self.local_producers()),
            _ => self.producers(),
        }
    }
}

#[cfg(test)]
mod tests;
