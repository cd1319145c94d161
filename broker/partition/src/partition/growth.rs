//! Counts the bytes that become readable in a partition, so that a waiting fetch need not read them
//! to learn whether it has enough.
//!
//! Invariant: a count is never too low, so no fetch waits for bytes that it already has. It is exact
//! for offsets at which the log has recently ended.

use std::collections::VecDeque;

use kuorum_protocol::Offset;
use kuorum_storage::Dir;

use super::{Effects, Partition};

/// The most log ends that a partition remembers. Only an open transaction or a stalled high
/// watermark needs many.
const MAX_ENDS: usize = 1024;

/// The bytes by which one change has moved each offset that limits a reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    pub log_end: usize,
    pub high_watermark: usize,
    pub last_stable_offset: usize,
}

impl Growth {
    /// The count for a move into another segment, or from an unknown position. It makes a waiting
    /// fetch read, which is right because a read stops at the end of a segment.
    pub const UNKNOWN: usize = usize::MAX;
}

/// An offset at which the log has ended, and its place in the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct End {
    offset: Offset,
    segment: Offset,
    position: u64,
}

#[derive(Debug, Default)]
pub(super) struct GrowthCounter {
    /// The log ends since the last one at or below the last stable offset, oldest first.
    ends: VecDeque<End>,
    /// The log's history counter, whose change invalidates the positions.
    history: u64,
    log_end: Offset,
    high_watermark: Offset,
    last_stable_offset: Offset,
}

impl<D: Dir, T> Partition<D, T> {
    /// Sets [`Effects::growth`] to the growth since the previous call. Call it after each change.
    pub fn count_growth(&mut self, fx: &mut Effects<T>) {
        let (offset, history) = (self.log.end_offset(), self.log.history());
        let counter = &self.growth;
        let known = (counter.history, counter.log_end, counter.high_watermark);
        if known == (history, offset, self.high_watermark) && !counter.ends.is_empty() {
            return;
        }
        let (segment, position) = self.log.end_position();
        let end = End {
            offset,
            segment,
            position,
        };
        let last_stable = self.last_stable_offset();
        fx.growth = (self.growth).advance(history, end, self.high_watermark, last_stable);
    }
}

impl GrowthCounter {
    fn advance(
        &mut self,
        history: u64,
        end: End,
        high_watermark: Offset,
        last_stable_offset: Offset,
    ) -> Growth {
        if history != self.history || end.offset < self.log_end {
            self.ends.clear();
        }
        if self.ends.back().is_none_or(|last| last.offset < end.offset) {
            if self.ends.len() == MAX_ENDS {
                let mut keeps = [true, false].into_iter().cycle();
                let newest = self.log_end;
                (self.ends).retain(|end| keeps.next() == Some(true) || end.offset == newest);
            }
            self.ends.push_back(end);
        }
        let growth = Growth {
            log_end: self.bytes_between(self.log_end, end.offset),
            high_watermark: self.bytes_between(self.high_watermark, high_watermark),
            last_stable_offset: self.bytes_between(self.last_stable_offset, last_stable_offset),
        };
        (self.history, self.log_end) = (history, end.offset);
        (self.high_watermark, self.last_stable_offset) = (high_watermark, last_stable_offset);
        let passed = self.count_up_to(last_stable_offset);
        self.ends.drain(..passed.saturating_sub(1));
        if self.ends.len() == 1 {
            // Free what a long transaction needed, but keep room for ordinary writes.
            self.ends.shrink_to(16);
        }
        growth
    }

    /// Returns the bytes between the nearest known log ends that enclose `from..until`.
    fn bytes_between(&self, from: Offset, until: Offset) -> usize {
        if until <= from {
            return 0;
        }
        let before = self.count_up_to(from).checked_sub(1);
        let after = self.ends.get(self.count_up_to(until.plus(-1)));
        match (before.map(|index| self.ends[index]), after) {
            (Some(before), Some(after)) if before.segment == after.segment => {
                let bytes = after.position.checked_sub(before.position);
                bytes.map_or(Growth::UNKNOWN, |bytes| bytes as usize)
            }
            _ => Growth::UNKNOWN,
        }
    }

    /// Returns how many of the known log ends are at or below `offset`.
    fn count_up_to(&self, offset: Offset) -> usize {
        self.ends.partition_point(|end| end.offset <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: usize = Growth::UNKNOWN;

    /// The history counter, the segment, the log end, the high watermark and the last stable offset.
    type State = (u64, i64, i64, i64, i64);

    /// Each record has 10 bytes.
    fn advance(counter: &mut GrowthCounter, state: State) -> [usize; 3] {
        let (history, segment, log_end, high_watermark, last_stable) = state;
        let end = End {
            offset: Offset(log_end),
            segment: Offset(segment),
            position: (log_end - segment) as u64 * 10,
        };
        let growth = counter.advance(history, end, Offset(high_watermark), Offset(last_stable));
        [
            growth.log_end,
            growth.high_watermark,
            growth.last_stable_offset,
        ]
    }

    #[test]
    fn each_offset_counts_the_bytes_that_it_passes() {
        let story: [(&str, State, [usize; 3]); 13] = [
            ("an empty log", (0, 0, 0, 0, 0), [0, 0, 0]),
            ("an append", (0, 0, 2, 0, 0), [20, 0, 0]),
            ("a transaction begins", (0, 0, 5, 2, 2), [30, 20, 20]),
            ("it is replicated", (0, 0, 5, 5, 2), [0, 30, 0]),
            ("it ends", (0, 0, 6, 6, 6), [10, 10, 40]),
            ("several batches at once", (0, 0, 10, 6, 6), [40, 0, 0]),
            ("some of them", (0, 0, 10, 7, 7), [0, 40, 40]),
            ("the others", (0, 0, 10, 10, 10), [0, 40, 40]),
            ("a new segment", (0, 10, 11, 10, 10), [UNKNOWN, 0, 0]),
            (
                "its first record",
                (0, 10, 15, 11, 11),
                [40, UNKNOWN, UNKNOWN],
            ),
            ("a truncation", (1, 10, 13, 11, 11), [0, 0, 0]),
            ("what it left", (1, 10, 14, 13, 13), [10, UNKNOWN, UNKNOWN]),
            ("what followed it", (1, 10, 14, 14, 14), [0, 10, 10]),
        ];
        let mut counter = GrowthCounter::default();
        for (what, state, expected) in story {
            assert_eq!(advance(&mut counter, state), expected, "{what}");
        }
    }

    #[test]
    fn a_long_transaction_takes_bounded_memory_and_is_counted_in_full() {
        let (mut counter, last) = (GrowthCounter::default(), 10 * MAX_ENDS as i64);
        advance(&mut counter, (0, 0, 0, 0, 0));
        for end in 1..=last {
            assert_eq!(advance(&mut counter, (0, 0, end, end, 0)), [10, 10, 0]);
            assert!(counter.ends.len() <= MAX_ENDS);
        }
        let growth = advance(&mut counter, (0, 0, last, last, last));
        assert_eq!(growth, [0, 0, last as usize * 10]);
        assert!(counter.ends.capacity() < 100);
    }
}
