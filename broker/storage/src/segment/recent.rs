//! A copy of a leader's newest small batches, so that followers and consumers that have caught up
//! are served without a system call.
//!
//! Invariant: the batches are consecutive, and equal to those in the segment's file.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kuorum_protocol::Offset;
use kuorum_protocol::record::BatchView;

use crate::disk::file_range::MIN_RANGE_BYTES;
use crate::segment::extent::Wanted;

/// The most memory that one log uses. Larger reads are cheaper with `sendfile`.
const MAX_LOG_BYTES: usize = MIN_RANGE_BYTES as usize;

/// The most memory that all logs use together.
const MAX_PROCESS_BYTES: usize = 16 * 1024 * 1024;

static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(0);

#[derive(Debug)]
struct Batch {
    base: Offset,
    next: Offset,
    bytes: Bytes,
}

#[derive(Debug, Default)]
pub(crate) struct RecentBatches {
    batches: VecDeque<Batch>,
    bytes: usize,
}

impl RecentBatches {
    /// Adds the batch that was just appended, and drops older ones to stay within the limits.
    pub(crate) fn push(&mut self, batch: &BatchView<'_>) {
        let (base, next, size) = (batch.base_offset(), batch.next_offset(), batch.size());
        // Consumers are not sent a batch with gaps as it is stored.
        let is_complete = batch.record_count() > batch.last_offset_delta();
        if !is_complete || self.batches.back().is_some_and(|last| last.next != base) {
            self.clear();
        }
        while !self.has_room_for(size)
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.bytes.len();
            PROCESS_BYTES.fetch_sub(oldest.bytes.len(), Ordering::Relaxed);
        }
        if is_complete && self.has_room_for(size) {
            self.bytes += size;
            PROCESS_BYTES.fetch_add(size, Ordering::Relaxed);
            let bytes = Bytes::copy_from_slice(batch.as_bytes());
            self.batches.push_back(Batch { base, next, bytes });
        }
    }

    fn has_room_for(&self, size: usize) -> bool {
        self.bytes + size <= MAX_LOG_BYTES
            && PROCESS_BYTES.load(Ordering::Relaxed) + size <= MAX_PROCESS_BYTES
    }

    /// Frees all batches.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns what a read of the file would return, or `None` if the file must be read. `end` is
    /// the offset after the segment's last record.
    pub(crate) fn read(&self, wanted: &Wanted, end: Offset) -> Option<Bytes> {
        if wanted.from < self.batches.front()?.base || self.batches.back()?.next != end {
            return None;
        }
        let first = self.batches.partition_point(|it| it.next <= wanted.from);
        let (mut count, mut size) = (0, 0);
        for batch in self.batches.range(first..) {
            let fits = size + batch.bytes.len() <= wanted.max_bytes;
            if batch.next > wanted.until || !(fits || count == 0 && wanted.at_least_one) {
                break;
            }
            count += 1;
            size += batch.bytes.len();
        }
        if count == 1 {
            return Some(self.batches[first].bytes.clone());
        }
        let mut bytes = Vec::with_capacity(size);
        for batch in self.batches.range(first..first + count) {
            bytes.extend_from_slice(&batch.bytes);
        }
        Some(bytes.into())
    }
}

impl Drop for RecentBatches {
    fn drop(&mut self) {
        PROCESS_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec};
    use kuorum_protocol::{LeaderEpoch, Monotonic, Now, Timestamp};
    use proptest::prelude::*;

    use super::*;
    use crate::{CheckpointedState, Log, LogConfig, SimDir};

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Lead { records: usize, size: usize },
        Follow,
        Truncate(i64),
        Release,
    }

    fn step() -> impl Strategy<Value = Step> {
        let size = prop_oneof![9 => 0..3_000_usize, 1 => 10_000..20_000_usize];
        prop_oneof![
            12 => (1..4_usize, size).prop_map(|(records, size)| Step::Lead { records, size }),
            1 => Just(Step::Follow),
            1 => (1..5_i64).prop_map(Step::Truncate),
            1 => Just(Step::Release),
        ]
    }

    const NOW: Now = Now {
        monotonic: Monotonic(std::time::Duration::ZERO),
        wall: Timestamp(1),
    };

    fn open() -> Log<SimDir> {
        let config = LogConfig {
            segment_bytes: 100_000,
            ..LogConfig::default()
        };
        let opened = Log::open(SimDir::new(1), config, CheckpointedState::default(), NOW);
        opened.unwrap().0
    }

    fn apply(log: &mut Log<SimDir>, step: Step, byte: u8) {
        let batch = |records, size| {
            let mut batch = BatchBuilder::new(Codec::None);
            for _ in 0..records {
                batch.append(Timestamp(1), None, Some(&vec![byte; size]), &[]);
            }
            batch.build().to_vec()
        };
        let (epoch, end) = (LeaderEpoch(0), log.end_offset());
        match step {
            Step::Lead { records, size } => {
                log.append_as_leader(&mut batch(records, size), epoch, NOW)
                    .unwrap();
            }
            Step::Follow => {
                let mut bytes = batch(2, 10);
                let mut fetched = BatchMut::parse(&mut bytes).unwrap();
                fetched.set_base_offset(end);
                fetched.set_leader_epoch(epoch);
                log.append_as_follower(&bytes, epoch, NOW).unwrap();
            }
            Step::Truncate(by) => drop(log.truncate_to(end.plus(-by).max(Offset::ZERO)).unwrap()),
            Step::Release => log.release_recent(),
        }
    }

    #[test]
    fn only_the_newest_small_batches_of_a_leader_are_in_memory() {
        let lead = |size| Step::Lead { records: 1, size };
        let rows: [(&[Step], &[i64]); 6] = [
            (&[lead(10), lead(10)], &[0, 1]),
            (&[lead(15_000), lead(15_000), lead(15_000)], &[1, 2]),
            (&[lead(10), lead(40_000)], &[]),
            (&[lead(10), Step::Follow, lead(10)], &[3]),
            (&[lead(10), lead(10), Step::Truncate(1)], &[]),
            (&[lead(10), Step::Release], &[]),
        ];
        for (steps, expected) in rows {
            let mut log = open();
            steps.iter().for_each(|step| apply(&mut log, *step, 1));
            let end = log.end_offset();
            let in_memory = (0..end.0).filter(|from| {
                let plan = log.plan_read(Offset(*from), end, 1 << 20, true);
                plan.unwrap().unwrap().recent.is_some()
            });
            assert_eq!(in_memory.collect::<Vec<_>>(), expected, "{steps:?}");
        }
    }

    proptest! {
        #[test]
        fn memory_and_file_give_the_same_batches(
            steps in prop::collection::vec((step(), 1..9_i64, 1..9_i64, 0..9_000_usize, any::<bool>()), 1..40),
        ) {
            let mut log = open();
            for (byte, (step, back, count, max_bytes, at_least_one)) in (0..).zip(steps) {
                apply(&mut log, step, byte);
                let from = log.end_offset().plus(-back).max(Offset::ZERO);
                let plan = log.plan_consumer_read(from, from.plus(count), max_bytes, at_least_one);
                if let Some(mut plan) = plan.unwrap()
                    && let Some(from_memory) = plan.recent.take()
                {
                    prop_assert_eq!(from_memory, plan.read().0.unwrap().batches);
                }
            }
        }
    }
}
