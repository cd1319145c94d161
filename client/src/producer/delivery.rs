//! Reports each record's result to the caller of `send`. The results of a batch's records share one
//! allocation.
//!
//! Invariant: every record gets exactly one result. If the producer drops a record's `Token`
//! without setting a result, the record fails with `Closed`.

use std::future::Future;
use std::mem::replace;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::RecordMetadata;
use super::core::{Key, Written};
use crate::error::ProduceError;

/// A future for the result of sending one record. Dropping it does not cancel the send.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(producer: Producer) -> Result<(), ordered::BoxError> {
/// // Send first and wait later, so that records share a batch.
/// let deposit = producer.send(ProducerRecord::new("transactions", "1000000")).await?;
/// let withdrawal = producer.send(ProducerRecord::new("transactions", "-500000")).await?;
/// deposit.await?;
/// withdrawal.await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Delivery {
    receipt: Arc<Receipt>,
    index: usize,
}

/// The producer's handle for setting one record's result, which resolves that record's `Delivery`
/// future.
#[derive(Debug)]
pub(super) struct Token {
    /// `None` once the record is completed.
    delivery: Option<Delivery>,
    /// The record's share of `buffer.memory`.
    pub(super) memory: usize,
}

/// The results of the records that were appended to one batch. If the batch is later split, the
/// results of each part arrive separately.
#[derive(Debug)]
struct Receipt {
    batch_id: Key,
    /// One slot per record, for its result or the waker of the task awaiting it. Slots are created
    /// only when a `Delivery` is first polled or a result is set, so that `send` never takes this
    /// lock.
    slots: Mutex<Vec<Slot>>,
}

#[derive(Debug)]
enum Slot {
    Open(Option<Waker>),
    Written(Written),
    Failed(Box<ProduceError>),
}

impl Token {
    /// Creates the `Token` through which the producer sets a record's result, and the `Delivery`
    /// future on which the caller awaits it. `previous` is the token of the preceding record in the
    /// same batch.
    pub(super) fn new(batch_id: &Key, previous: Option<&Self>, memory: usize) -> (Self, Delivery) {
        let (receipt, index) = match previous.and_then(|it| it.delivery.as_ref()) {
            Some(previous) => (Arc::clone(&previous.receipt), previous.index + 1),
            None => {
                let (batch_id, slots) = (batch_id.clone(), Mutex::default());
                (Arc::new(Receipt { batch_id, slots }), 0)
            }
        };
        let delivery = Some(Delivery {
            receipt: Arc::clone(&receipt),
            index,
        });
        (Self { delivery, memory }, Delivery { receipt, index })
    }

    /// Completes the record, unless it is already complete.
    pub(super) fn complete(&mut self, outcome: Result<Written, ProduceError>) {
        let Some(delivery) = self.delivery.take() else {
            return;
        };
        let known = outcome.map_or_else(|error| Slot::Failed(Box::new(error)), Slot::Written);
        if let Slot::Open(Some(waker)) = delivery.with_slot(|slot| replace(slot, known)) {
            waker.wake();
        }
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        self.complete(Err(ProduceError::Closed));
    }
}

impl Delivery {
    fn with_slot<R>(&self, act: impl FnOnce(&mut Slot) -> R) -> R {
        let mut slots = self.receipt.slots.lock();
        if slots.len() <= self.index {
            slots.resize_with(self.index + 1, || Slot::Open(None));
        }
        act(&mut slots[self.index])
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, ProduceError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let batch_id = &self.receipt.batch_id;
        self.with_slot(|slot| match slot {
            Slot::Open(waker) => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            Slot::Written(written) => Poll::Ready(Ok(RecordMetadata {
                topic: Arc::clone(&batch_id.topic),
                partition: batch_id.partition,
                offset: written.offset,
                timestamp: written.timestamp,
            })),
            Slot::Failed(error) => Poll::Ready(Err((**error).clone())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn records_of_one_batch_get_their_own_outcomes_in_any_order() {
        let batch_id = Key {
            topic: "payments".into(),
            partition: 3,
        };
        let (mut first, written) = Token::new(&batch_id, None, 1);
        let (mut second, refused) = Token::new(&batch_id, Some(&first), 1);
        let (third, dropped) = Token::new(&batch_id, Some(&second), 1);
        let waiting = [written, refused, dropped].map(tokio::spawn);
        tokio::task::yield_now().await;
        drop(third);
        second.complete(Err(ProduceError::InvalidNeighbour));
        let (offset, timestamp) = (7, 9);
        first.complete(Ok(Written { offset, timestamp }));
        drop((first, second));
        let mut outcomes = Vec::new();
        for task in waiting {
            let outcome = task.await.expect("it does not panic");
            outcomes.push(outcome.map(|it| (it.partition, it.offset, it.timestamp)));
        }
        let errors = [ProduceError::InvalidNeighbour, ProduceError::Closed].map(Err);
        assert_eq!(outcomes[0], Ok((3, 7, 9)));
        assert_eq!(outcomes[1..], errors);
    }
}
