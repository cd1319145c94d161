//! Verifies a transaction's first batch in each partition with its coordinator (KIP-890).
//!
//! Invariant: the coordinator is called once for all partitions of a request, and never under a
//! partition lock.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_coordinator::transaction::{Partitions, Producer};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::BatchView;

use super::{ADDS_PARTITIONS, KNOWS_ABORTABLE, Progress, Refusal, State, Terms};
use crate::context::Context;
use crate::handlers::transaction::is_verified;
use crate::partition::Question;
use crate::replica_manager::Hosted;
use crate::transactions::verifier::Wish;

/// A batch that begins a transaction in its partition.
pub(super) struct Unverified {
    pub(super) records: Bytes,
    pub(super) question: Question,
    pub(super) producer: Producer,
    pub(super) topic: Arc<str>,
}

/// Returns the verification that a batch needs, if any, and its producer.
pub(super) fn to_verify(
    cx: &Context,
    hosted: &Arc<Hosted>,
    records: &Bytes,
    terms: Terms,
) -> Option<(Question, Producer)> {
    let batch = BatchView::parse(records).ok()?;
    if !batch.is_transactional() || !batch.crc_is_valid() {
        return None;
    }
    let (has_own_epoch, now) = (terms.version >= ADDS_PARTITIONS, cx.clock.now());
    let question = cx.replicas.with(hosted, |partition, _| {
        let question = partition.to_verify(&batch, has_own_epoch, now);
        question.or_else(|| partition.to_verify_before_refusal(&batch))
    });
    let producer = Producer {
        id: batch.producer_id(),
        epoch: batch.producer_epoch(),
    };
    Some((question?, producer))
}

/// Maps a coordinator's error to the one for this Produce version.
pub(super) fn told(error: ErrorCode, terms: Terms) -> ErrorCode {
    match error {
        // Producers know how to handle INVALID_PRODUCER_EPOCH.
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable => {
            match terms.version >= KNOWS_ABORTABLE {
                true => ErrorCode::TransactionAbortable,
                false => ErrorCode::InvalidTxnState,
            }
        }
        ErrorCode::ConcurrentTransactions if terms.version >= ADDS_PARTITIONS => error,
        // All clients retry NOT_ENOUGH_REPLICAS without looking for another leader.
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::RequestTimedOut => ErrorCode::NotEnoughReplicas,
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
            *state = State::Done(Err(Refusal::NoTransactionalId));
        }
    }

    pub(super) fn is_to_verify(&self) -> bool {
        self.states()
            .any(|state| matches!(state, State::ToVerify(_)))
    }

    /// Asks the coordinator about every partition that the transaction begins to write to.
    pub(super) async fn verify(&mut self, cx: &Context, id: &str, terms: Terms) {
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
        let wish = match terms.version >= ADDS_PARTITIONS {
            true => Wish::Add,
            false => Wish::Verify,
        };
        let verdicts = match wish == Wish::Verify && !is_verified(cx) {
            true => None,
            false => Some(cx.verifier.ask(id, producer, partitions, wish).await),
        };
        for (index, state) in self
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            let State::ToVerify(batch) = state else {
                continue;
            };
            let place = (batch.topic.to_string(), *index);
            let verdict = match &verdicts {
                _ if batch.producer != producer => Err(ErrorCode::InvalidProducerIdMapping),
                None => Ok(()),
                Some(verdicts) => verdicts
                    .get(&place)
                    .copied()
                    .unwrap_or(Err(ErrorCode::CoordinatorNotAvailable)),
            };
            let records = std::mem::take(&mut batch.records);
            *state = match verdict {
                Ok(()) => State::ToDo(records, Some(batch.question)),
                Err(error) => State::Done(Err(Refusal::Unverified(told(error, terms)))),
            };
        }
    }
}
