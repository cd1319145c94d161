//! Verifies that a producer may begin a transaction in this partition (KIP-890).
//!
//! Invariant: a transaction begins only if its coordinator knows of it, since it would otherwise
//! hang. A verification is valid for one append, in the leader epoch in which it started, and only
//! if no marker arrived in between.

use std::collections::BTreeMap;

use kuorum_protocol::record::{BatchMut, BatchView, TransactionEnd};
use kuorum_protocol::{Now, ProducerEpoch, ProducerId, Sequence, Timestamp};
use kuorum_storage::producer_state::SequenceCheck;
use kuorum_storage::{AppendError, Dir};

use super::{Appended, Effects, Partition, ProduceError};

/// The maximum number of producers whose transaction this partition is verifying with the
/// transaction coordinator at one time. A producer that is evicted at this limit must be verified
/// again.
const MAX_PENDING: usize = 10_000;

/// Identifies one check with the transaction coordinator that a producer's transaction includes
/// this partition (KIP-890). It is issued before the check and presented again when the batch is
/// appended, like Kafka's `VerificationGuard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(u64);

/// The producers for which this leader has begun to verify a transaction with the transaction
/// coordinator, and that have not appended a batch since.
#[derive(Debug, Default)]
pub(super) struct Verifications {
    pending: BTreeMap<ProducerId, Pending>,
    issued: u64,
}

#[derive(Debug)]
struct Pending {
    guard: VerificationGuard,
    epoch: ProducerEpoch,
    /// The lowest sequence number among this producer's batches that await verification or were
    /// rejected. A batch with a higher one must not be appended first, or the producer's records
    /// would be reordered (KAFKA-14920).
    first: Sequence,
    at: Timestamp,
}

impl Verifications {
    fn begin(&mut self, batch: &BatchView<'_>, first: Sequence, now: Now) -> VerificationGuard {
        let epoch = batch.producer_epoch();
        if self.pending.len() >= MAX_PENDING {
            let oldest = self.pending.iter().min_by_key(|(_, pending)| pending.at);
            let oldest = oldest.map(|(id, _)| *id);
            oldest.map(|id| self.pending.remove(&id));
        }
        self.issued += 1;
        let guard = VerificationGuard(self.issued);
        let pending = self.pending.entry(batch.producer_id()).or_insert(Pending {
            guard,
            epoch,
            first,
            at: now.wall,
        });
        if pending.epoch < epoch {
            (pending.guard, pending.epoch, pending.first) = (guard, epoch, first);
        }
        pending.first = pending.first.min(first);
        pending.at = now.wall;
        pending.guard
    }

    fn check(&self, batch: &BatchView<'_>, guard: VerificationGuard) -> Result<(), AppendError> {
        let pending = self.pending.get(&batch.producer_id());
        let Some(pending) = pending.filter(|pending| pending.guard == guard) else {
            return Err(AppendError::InvalidTransactionState);
        };
        let (expected, found) = (pending.first, batch.base_sequence());
        match found > expected {
            true => Err(AppendError::OutOfOrderSequence { expected, found }),
            false => Ok(()),
        }
    }

    /// Invalidates all transaction verifications when the leader epoch changes. A
    /// `VerificationGuard` value is never reused, so one that was issued earlier cannot match a
    /// later verification.
    pub(super) fn forget_all(&mut self) {
        self.pending.clear();
    }

    /// Invalidates the pending verification of a transaction that has ended.
    pub(super) fn end(&mut self, end: &TransactionEnd) {
        let pending = self.pending.get(&end.producer_id);
        if pending.is_some_and(|pending| end.ends(end.producer_id, pending.epoch)) {
            self.forget(end.producer_id);
        }
    }

    /// Invalidates a producer's pending verification, for example after it has appended.
    pub(super) fn forget(&mut self, id: ProducerId) {
        self.pending.remove(&id);
    }

    /// Drops the pending transaction verifications that have been idle for `expiration_ms`.
    pub(super) fn expire(&mut self, now: Now, expiration_ms: i64) {
        self.pending
            .retain(|_, pending| now.wall.millis_since(pending.at) < expiration_ms);
    }
}

impl<D: Dir, T> Partition<D, T> {
    /// Called before asking the transaction coordinator to verify a batch that begins a transaction
    /// in this partition. Returns the guard to pass to [`Self::append_verified`] afterwards, or
    /// `None` if the batch needs no verification or will be rejected anyway. `has_own_epoch` is
    /// true if the producer gets a new epoch for each transaction. The transaction's first batch
    /// must then have sequence number 0, unless it continues a sequence that the log knows: a client
    /// that ends transactions with an older EndTxn keeps its epoch.
    pub fn to_verify(
        &mut self,
        batch: &BatchView<'_>,
        has_own_epoch: bool,
        now: Now,
    ) -> Option<VerificationGuard> {
        if !self.is_leader() || !self.begins_transaction(batch) {
            return None;
        }
        let first = match has_own_epoch && !self.knows_sequence_of(batch.producer_id()) {
            true => Sequence(0),
            false => batch.base_sequence(),
        };
        Some(self.verifications.begin(batch, first, now))
    }

    /// Returns a verification guard if the log would reject this batch, and the batch's producer
    /// has no open transaction here. The guard makes the caller ask the transaction coordinator
    /// before rejecting the batch, as Kafka does. A fenced producer then gets a fencing error
    /// instead of a sequence error. The returned guard is a placeholder that never permits an
    /// append.
    ///
    /// Returns `None` for a batch that reuses a sequence number. That batch may be a delayed
    /// duplicate, and asking the coordinator about it could begin a transaction.
    pub fn to_verify_before_refusal(&self, batch: &BatchView<'_>) -> Option<VerificationGuard> {
        let is_refused = (self.local_producers().check(batch))
            .is_err_and(|error| !matches!(error, AppendError::ReusedSequence { .. }));
        (self.is_leader() && self.is_outside_transaction(batch) && is_refused)
            .then_some(VerificationGuard(0))
    }

    /// Whether the log knows the last sequence of a producer. Otherwise it accepts any.
    pub fn knows_sequence_of(&self, id: ProducerId) -> bool {
        let producer = self.local_producers().get(id);
        producer.is_some_and(|it| it.last_sequence().is_some())
    }

    /// As [`Self::append`], for a batch whose transaction is known to its coordinator.
    ///
    /// # Errors
    /// As `append`; `InvalidTransactionState` if the transaction has ended since.
    pub fn append_verified(
        &mut self,
        batch: &mut [u8],
        guard: Option<VerificationGuard>,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<Appended, ProduceError> {
        self.check_not_mirrored()?;
        self.check_not_closed()?;
        let mut begins = None;
        if let Ok(patched) = BatchMut::parse(batch)
            && self.begins_transaction(&patched.view())
        {
            let unknown = AppendError::InvalidTransactionState;
            let guard = guard.ok_or(ProduceError::Refused(unknown))?;
            let checked = self.verifications.check(&patched.view(), guard);
            checked.map_err(ProduceError::Refused)?;
            begins = Some(patched.view().producer_id());
        }
        let is_first = self.has_only_copies();
        let appended = self.append_with(now, fx, |log, epoch| match is_first {
            true => log.append_after_copies(batch, epoch, now),
            false => log.append_as_leader(batch, epoch, now),
        })?;
        if let Some(id) = begins {
            self.verifications.forget(id);
        }
        Ok(appended)
    }

    /// Whether a batch is the first of its transaction in this partition, and not a duplicate.
    fn begins_transaction(&self, batch: &BatchView<'_>) -> bool {
        self.is_outside_transaction(batch)
            && matches!(self.local_producers().check(batch), Ok(SequenceCheck::New))
    }

    /// Whether a batch is transactional, and its producer has no open transaction here.
    fn is_outside_transaction(&self, batch: &BatchView<'_>) -> bool {
        // Batches without a sequence number are transactional offset commits. They are excluded,
        // because the group coordinator verifies them itself.
        if !batch.is_transactional()
            || batch.is_control()
            || batch.base_sequence() == Sequence::NONE
        {
            return false;
        }
        let known = self.local_producers().get(batch.producer_id());
        !known.is_some_and(|known| {
            known.open_transaction.is_some() && known.epoch == batch.producer_epoch()
        })
    }
}

#[cfg(test)]
mod tests;
