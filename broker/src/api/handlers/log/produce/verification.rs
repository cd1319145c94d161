//! Verifies a transaction's first batch in each partition with its coordinator (KIP-890).
//!
//! Invariant: the coordinator is called once for all partitions of a request, and never under a
//! partition lock.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_coordinator::transaction::{Partitions, Producer};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::BatchView;

use super::{
    ABORTABLE_ERROR_SINCE, AppendOptions, IMPLICIT_ADD_SINCE, PartitionError, Progress, State,
};
use crate::api::context::{Context, TransactionAccess};
use crate::api::handlers::transaction::is_verified;
use crate::api::refused_batches::SequencedBatch;
use crate::coordinators::transactions::verifier::VerifyMode;
use crate::replicas::hosted::Hosted;
use kuorum_partition::VerificationGuard;

/// A batch that begins a transaction in its partition.
pub(super) struct Unverified {
    pub(super) records: Bytes,
    pub(super) guard: VerificationGuard,
    pub(super) producer: Producer,
    pub(super) topic: Arc<str>,
}

/// If the transaction coordinator must confirm that this partition is in the producer's transaction
/// before the batch is handled, returns a guard for that verification and the producer's id and
/// epoch. Otherwise returns `None`.
pub(super) fn to_verify(
    cx: &Context,
    hosted: &Arc<Hosted>,
    records: &Bytes,
    options: AppendOptions,
) -> Option<(VerificationGuard, Producer)> {
    let batch = BatchView::parse(records).ok()?;
    // Skip control batches and corrupt batches too. Validation will reject them, so they must not
    // cause the partition to be added to a transaction.
    if !batch.is_transactional() || batch.is_control() || !batch.crc_is_valid() {
        return None;
    }
    let (has_own_epoch, now) = (options.version >= IMPLICIT_ADD_SINCE, cx.clock.now());
    let guard = hosted.with(|partition, _| {
        let guard = partition.to_verify(&batch, has_own_epoch, now);
        guard.or_else(|| partition.to_verify_before_refusal(&batch))
    });
    let producer = Producer {
        id: batch.producer_id(),
        epoch: batch.producer_epoch(),
    };
    Some((guard?, producer))
}

/// Converts an error from the transaction coordinator to one that clients of this Produce version
/// handle correctly.
pub(super) fn error_for_version(error: ErrorCode, options: AppendOptions) -> ErrorCode {
    match error {
        // Return INVALID_PRODUCER_EPOCH instead, because that is the error that producers handle in
        // a Produce response.
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable => {
            match options.version >= ABORTABLE_ERROR_SINCE {
                true => ErrorCode::TransactionAbortable,
                false => ErrorCode::InvalidTxnState,
            }
        }
        ErrorCode::ConcurrentTransactions if options.version >= IMPLICIT_ADD_SINCE => error,
        // Report these temporary errors as NOT_ENOUGH_REPLICAS, because every client retries after
        // that error without looking for another leader.
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::RequestTimedOut => ErrorCode::NotEnoughReplicas,
        // The partition leader has found the partition and may write to it. So the three errors
        // below only mean that the transaction coordinator's metadata differs from the leader's for
        // now, and the producer should retry.
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::OperationNotAttempted
        | ErrorCode::PolicyViolation => ErrorCode::NotEnoughReplicas,
        other => other,
    }
}

impl Progress {
    /// Whether any batch is transactional.
    pub(super) fn is_transactional(&self) -> bool {
        self.states().any(|state| match state {
            State::ToDo(records, _) => BatchView::parse(records)
                .is_ok_and(|batch| batch.is_transactional() && !batch.is_control()),
            _ => false,
        })
    }

    /// Fails every partition with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
    pub(super) fn refuse_transaction(&mut self) {
        for (_, state) in self
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            *state = State::Done(Err(PartitionError::NoTransactionalId));
        }
    }

    pub(super) fn is_to_verify(&self) -> bool {
        self.states()
            .any(|state| matches!(state, State::ToVerify(_)))
    }

    /// Asks the transaction coordinator, in one call, to verify (or add to the transaction) each
    /// partition in which this request has the transaction's first batch.
    pub(super) async fn verify(
        &mut self,
        cx: &Context,
        transaction: &TransactionAccess<'_>,
        options: AppendOptions,
    ) {
        let mut producer = None;
        let mut partitions = Partitions::new();
        for (index, state) in self.topics.iter().flat_map(|topic| &topic.partitions) {
            if let State::ToVerify(batch) = state
                && *producer.get_or_insert(batch.producer) == batch.producer
            {
                let topic = partitions.entry(batch.topic.to_string()).or_default();
                topic.insert(*index);
            }
        }
        let Some(producer) = producer else {
            return;
        };
        let mode = match options.version >= IMPLICIT_ADD_SINCE {
            true => VerifyMode::Add,
            false => VerifyMode::Verify,
        };
        let verdicts = match mode == VerifyMode::Verify && !is_verified(cx) {
            true => None,
            false => Some(transaction.verify(producer, partitions, mode).await),
        };
        for topic in &mut self.topics {
            for (index, state) in &mut topic.partitions {
                let State::ToVerify(batch) = state else {
                    continue;
                };
                let run_on = (batch.topic.to_string(), *index);
                let verdict = match &verdicts {
                    _ if batch.producer != producer => Err(ErrorCode::InvalidProducerIdMapping),
                    None => Ok(()),
                    Some(verdicts) => verdicts
                        .get(&run_on)
                        .copied()
                        .unwrap_or(Err(ErrorCode::CoordinatorNotAvailable)),
                };
                let records = std::mem::take(&mut batch.records);
                let sequenced = SequencedBatch::of((&topic.name, topic.id, *index), &records);
                *state = match verdict {
                    Ok(()) => State::ToDo(records, Some(batch.guard)),
                    Err(error) => State::Done(Err(PartitionError::Unverified(error_for_version(
                        error, options,
                    )))),
                };
                state.track_refusal(cx, sequenced);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::Monotonic;

    use super::*;

    #[test]
    fn a_coordinator_that_moves_or_lags_causes_only_retries() {
        for error in [
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::NotCoordinator,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::OperationNotAttempted,
            ErrorCode::PolicyViolation,
        ] {
            for version in [7, 11, 12] {
                let options = AppendOptions {
                    acks: None,
                    version,
                    received: Monotonic::default(),
                    deadline: Monotonic::default(),
                };
                let found = error_for_version(error, options);
                assert_eq!(found, ErrorCode::NotEnoughReplicas, "{error:?}, {version}");
            }
        }
    }
}
