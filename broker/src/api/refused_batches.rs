//! Keeps a producer's batches from overtaking one that was refused on the same connection.
//!
//! A log accepts any sequence from a producer that it does not know. If it refused the first batch
//! in flight and appended the second, librdkafka would report both as delivered. A producer
//! retries from its oldest unfinished batch, so batches are refused until the sequence stops rising.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId};
use parking_lot::Mutex;

/// Entries remain when a leader moves, so all are dropped at this count.
const MAX_ENTRIES: usize = 100_000;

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

    /// A hash keeps an entry's size independent of the name that the client sent.
    fn key(&self) -> u64 {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        hasher.hash_one((self.target, self.producer.0, self.epoch.0))
    }
}

/// The sequence of the latest refused batch of each producer and partition on one connection.
#[derive(Debug, Default)]
pub struct RefusedBatches(Mutex<HashMap<u64, Sequence>>);

impl RefusedBatches {
    /// Records that `batch` was refused with an error after which its producer retries.
    pub fn add(&self, batch: &SequencedBatch<'_>) {
        let mut refused = self.0.lock();
        if refused.len() >= MAX_ENTRIES {
            refused.clear();
        }
        refused.insert(batch.key(), batch.sequence);
    }

    /// Returns whether `batch` must be refused too, and then passed to [`Self::add`]. `log_checks`
    /// says whether the log knows which sequence to expect from a producer.
    pub fn overtakes(
        &self,
        batch: &SequencedBatch<'_>,
        log_checks: impl FnOnce(ProducerId) -> bool,
    ) -> bool {
        let mut refused = self.0.lock();
        if refused.is_empty() {
            return false;
        }
        refused.remove(&batch.key()).is_some_and(|latest| {
            // Sequences wrap from `i32::MAX` to zero.
            let ahead = batch.sequence.0.wrapping_sub(latest.0) & i32::MAX;
            (1..i32::MAX / 2).contains(&ahead) && !log_checks(batch.producer)
        })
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
    fn only_a_later_batch_that_the_log_cannot_check_is_refused() {
        for (case, next, log_checks, overtakes) in [
            ("a later batch", batch(0, 0, 411), false, true),
            ("a known producer", batch(0, 0, 411), true, false),
            ("a new epoch", batch(0, 1, 411), false, false),
            ("another partition", batch(1, 0, 411), false, false),
        ] {
            let refused = RefusedBatches::default();
            refused.add(&batch(0, 0, 410));
            assert_eq!(
                refused.overtakes(&next, |_| log_checks),
                overtakes,
                "{case}"
            );
        }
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
            let overtakes = |sequence| refused.overtakes(&batch(0, 0, sequence), |_| false);
            refused.add(&batch(0, 0, first));
            for sequence in later {
                assert!(overtakes(*sequence), "{case}");
                refused.add(&batch(0, 0, *sequence));
            }
            assert!(!overtakes(retry), "{case}");
            assert!(!later.iter().any(|it| overtakes(*it)), "{case}");
        }
    }
}
