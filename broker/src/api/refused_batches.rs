//! Keeps a producer's later batches from overtaking a batch that was refused on the same
//! connection.
//!
//! Suppose that librdkafka has two batches in flight, and the first is refused. The log has no safe
//! response to the second batch. If the log does not know the producer, it appends the second
//! batch, and librdkafka reports both batches as delivered. If the log reports a sequence gap,
//! librdkafka gets a new epoch for all partitions and writes its unacknowledged batches again.
//!
//! So the broker refuses the later batches too, until the sequence number stops rising. That shows
//! that the producer has gone back to retry its oldest unfinished batch.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{Monotonic, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId};
use kuorum_storage::producer_state::is_after;
use parking_lot::Mutex;

/// Entries remain when a leader moves, so all are dropped at this count.
const MAX_ENTRIES: usize = 100_000;

/// The broker first answers a sequence gap from librdkafka with a retriable error, because the
/// missing batch may still arrive. It allows at least this many retries before it reports the gap.
/// A time limit alone is not enough, because it can run out while the client is paused.
pub const GAP_RETRIES: u8 = 10;
/// The minimum time for which the broker answers a sequence gap from librdkafka with a retriable
/// error, before it reports the gap. A retry count alone is not enough, because a client with a
/// short backoff uses up its retries quickly.
const GAP_TIMEOUT: Duration = Duration::from_secs(7);

/// A partition as the request names it, because the broker may not know its topic yet.
pub type Target<'a> = (&'a str, TopicId, PartitionIndex);

/// Identifies a batch of an idempotent producer.
#[derive(Clone, Copy, Debug)]
pub struct SequencedBatch<'a> {
    target: Target<'a>,
    producer: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl<'a> SequencedBatch<'a> {
    /// Returns `None` if `records` do not begin with such a batch.
    pub fn of(target: Target<'a>, records: &[u8]) -> Option<Self> {
        let batch = BatchView::parse(records).ok()?;
        let (producer, sequence) = (batch.producer_id(), batch.base_sequence());
        (producer != ProducerId::NONE && sequence != Sequence::NONE).then(|| Self {
            target,
            producer,
            epoch: batch.producer_epoch(),
            sequence,
        })
    }

    /// Returns the batch's producer.
    pub fn producer(&self) -> ProducerId {
        self.producer
    }

    /// Whether this batch has sequence 0, and so is the producer's first for the partition in its
    /// epoch.
    pub fn is_first(&self) -> bool {
        self.sequence == Sequence(0)
    }

    /// A hash keeps an entry's size independent of the name that the client sent.
    fn key(&self) -> u64 {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        hasher.hash_one((self.target, self.producer.0, self.epoch.0))
    }
}

/// How a batch relates to the latest refused batch of its producer and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The producer has no refused batch for this partition.
    Unrelated,
    /// The batch is a retry: the producer has gone back to its oldest unfinished batch.
    Retries,
    /// The batch comes after the refused one, which has not been sent again.
    Overtakes,
}

#[derive(Clone, Copy, Debug, Default)]
struct Refusal {
    /// The sequence number of the latest refused batch, if the producer will send that batch again.
    retriable: Option<Sequence>,
    /// Whether a batch was refused with a non-retriable error. The producer will not resend that
    /// batch, so the gap in its sequence numbers is permanent.
    has_rejected: bool,
    /// How many times a sequence gap has been answered with a retriable error.
    gaps: u8,
    first_gap: Option<Monotonic>,
}

/// The latest refused batch of each producer and partition on one connection.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    latest: Mutex<HashMap<u64, Refusal>>,
}

impl RefusedBatches {
    /// Records that `batch` was refused with an error after which its producer retries.
    #[cfg_attr(feature = "mutations", without(RefusedBatchesAreOvertaken => ()))]
    pub fn add(&self, batch: &SequencedBatch<'_>) {
        self.update(batch, |refusal| refusal.retriable = Some(batch.sequence));
    }

    /// Records that `batch` was rejected with an error after which its producer does not retry.
    pub fn reject(&self, batch: &SequencedBatch<'_>) {
        self.update(batch, |refusal| {
            (refusal.retriable, refusal.has_rejected) = (None, true);
        });
    }

    /// Records that `batch` leaves a sequence gap. Returns whether its producer should retry once
    /// more.
    #[cfg_attr(feature = "mutations", without(RefusedBatchesAreOvertaken => false))]
    pub fn defer_gap(&self, batch: &SequencedBatch<'_>, now: Monotonic) -> bool {
        self.update(batch, |refusal| {
            refusal.retriable = Some(batch.sequence);
            refusal.gaps = refusal.gaps.saturating_add(1);
            let is_recent = now < *refusal.first_gap.get_or_insert(now) + GAP_TIMEOUT;
            !refusal.has_rejected && (refusal.gaps <= GAP_RETRIES || is_recent)
        })
    }

    fn update<R>(&self, batch: &SequencedBatch<'_>, change: impl FnOnce(&mut Refusal) -> R) -> R {
        let mut refused = self.latest.lock();
        if refused.len() >= MAX_ENTRIES {
            refused.clear();
        }
        change(refused.entry(batch.key()).or_default())
    }

    /// Forgets the refusal for the producer and partition of `batch`. Called when the batch is
    /// accepted, or when its sequence gap is reported to the client.
    pub fn remove(&self, batch: &SequencedBatch<'_>) {
        let mut refused = self.latest.lock();
        if !refused.is_empty() {
            refused.remove(&batch.key());
        }
    }

    /// Compares `batch` with the latest refused batch of the same producer and partition.
    pub fn order(&self, batch: &SequencedBatch<'_>) -> Order {
        let refused = self.latest.lock();
        if refused.is_empty() {
            return Order::Unrelated;
        }
        match refused
            .get(&batch.key())
            .and_then(|latest| latest.retriable)
        {
            None => Order::Unrelated,
            Some(latest) if is_after(batch.sequence, latest) => Order::Overtakes,
            Some(_) => Order::Retries,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(partition: PartitionIndex, epoch: i16, sequence: i32) -> SequencedBatch<'static> {
        SequencedBatch {
            target: ("orders", TopicId::ZERO, partition),
            producer: ProducerId(9),
            epoch: ProducerEpoch(epoch),
            sequence: Sequence(sequence),
        }
    }

    #[test]
    fn only_a_later_batch_of_the_same_epoch_and_partition_overtakes() {
        for (case, next, order) in [
            ("a later batch", batch(0, 0, 411), Order::Overtakes),
            ("the same batch", batch(0, 0, 410), Order::Retries),
            ("an earlier batch", batch(0, 0, 409), Order::Retries),
            ("a new epoch", batch(0, 1, 411), Order::Unrelated),
            ("another partition", batch(1, 0, 411), Order::Unrelated),
        ] {
            let refused = RefusedBatches::default();
            refused.add(&batch(0, 0, 410));
            assert_eq!(refused.order(&next), order, "{case}");
        }
    }

    #[test]
    fn a_gap_is_reported_after_enough_retries_and_time() {
        for (backoff_ms, retries) in [(10, 700), (100, 70), (1_000, 10), (60_000, 10)] {
            let refused = RefusedBatches::default();
            let deferred = (0..1_000).take_while(|attempt| {
                refused.add(&batch(0, 0, 3));
                let now = Monotonic(Duration::from_millis(attempt * backoff_ms));
                refused.defer_gap(&batch(0, 0, 2), now)
            });
            assert_eq!(deferred.count(), retries, "{backoff_ms} ms");
        }
    }

    #[test]
    fn a_gap_behind_a_rejected_batch_is_not_deferred() {
        let (refused, now) = (RefusedBatches::default(), Monotonic::default());
        refused.reject(&batch(0, 0, 1));
        assert_eq!(refused.order(&batch(0, 0, 2)), Order::Unrelated);
        refused.add(&batch(0, 0, 2));
        assert!(!refused.defer_gap(&batch(0, 0, 2), now));
        assert!(refused.defer_gap(&batch(1, 0, 2), now), "another partition");
        refused.remove(&batch(0, 0, 1));
        assert!(refused.defer_gap(&batch(0, 0, 3), now), "after a write");
    }

    #[test]
    fn batches_are_refused_until_the_producer_retries() {
        for (case, first, later, retry) in [
            ("alone", 60, &[][..], 60),
            ("in flight", 60, &[61, 62, 63, 64, 65, 66], 60),
            ("given up", 60, &[62, 63], 62),
            ("wrapped", i32::MAX, &[0, 1], i32::MAX),
        ] {
            let refused = RefusedBatches::default();
            let order = |sequence| refused.order(&batch(0, 0, sequence));
            refused.add(&batch(0, 0, first));
            for sequence in later {
                assert_eq!(order(*sequence), Order::Overtakes, "{case}");
                refused.add(&batch(0, 0, *sequence));
            }
            assert_eq!(order(retry), Order::Retries, "{case}");
            refused.remove(&batch(0, 0, retry));
            for sequence in later {
                assert_eq!(order(*sequence), Order::Unrelated, "{case}");
            }
        }
    }
}
