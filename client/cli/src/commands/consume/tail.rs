//! `--offset -N`: finds where the last N records of each partition begin.
//!
//! Transaction markers, aborted records and compacted records also occupy offsets, so subtracting N
//! is not enough. The search reads backwards in doubling windows until it has counted N records.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use kuorum_client::{Consumer, ConsumerConfig, OffsetReset, StartAt, TopicPartition};

use super::{POLL_TIMEOUT, names};
use crate::failure::{Failure, STATUS_HINT};

/// The size of the first search window, in offsets. A smaller window would save nothing, because a
/// round trip costs more than reading this many records.
const FIRST_WINDOW: i64 = 64;

/// The search in one partition.
#[derive(Debug)]
struct Search {
    log_start: i64,
    /// The offsets that are being read.
    window: std::ops::Range<i64>,
    /// How many more records the search must find. Records found in previous windows have
    /// already been subtracted.
    wanted: usize,
    /// The offsets of the latest records read from the offset range that is currently being
    /// searched. At most `wanted` are kept.
    seen: VecDeque<i64>,
}

impl Search {
    fn new(log_start: i64, end: i64, count: u64) -> Self {
        let size = i64::try_from(count).unwrap_or(i64::MAX).max(FIRST_WINDOW);
        let mut search = Self {
            log_start,
            window: end.saturating_sub(size).max(log_start)..end,
            wanted: usize::try_from(count).unwrap_or(usize::MAX),
            seen: VecDeque::new(),
        };
        // If the log has at most `count` offsets, all of it is needed, so skip the search.
        if u64::try_from(end - log_start).unwrap_or(0) <= count {
            search.window = log_start..log_start;
        }
        search
    }

    fn see(&mut self, offset: i64) {
        if self.window.contains(&offset) {
            if self.seen.len() == self.wanted {
                self.seen.pop_front();
            }
            self.seen.push_back(offset);
        }
    }

    /// Finishes searching the current range of offsets. Returns the offset at which to start
    /// consuming, if enough records have been found or the search has reached the start of the log.
    /// Otherwise moves the search to the preceding range.
    fn advance(&mut self) -> Option<i64> {
        let std::ops::Range { start, end } = self.window;
        if self.seen.len() == self.wanted || start <= self.log_start {
            return Some(self.seen.front().copied().unwrap_or(end));
        }
        self.wanted -= std::mem::take(&mut self.seen).len();
        let size = (end - start).saturating_mul(2);
        self.window = start.saturating_sub(size).max(self.log_start)..start;
        None
    }
}

/// Returns the offset at which the last `count` records of each partition begin. `ends` lists the
/// partitions and their end offsets.
pub(super) async fn starts(
    mut config: ConsumerConfig,
    ends: &BTreeMap<TopicPartition, i64>,
    count: u64,
    timeout: Duration,
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    // Use a short `fetch.max.wait.ms`, so that a fetch that is waiting at the end of the log does
    // not delay the fetch for the next, earlier range of offsets.
    config.own.fetch_max_wait = Duration::from_millis(10);
    config.own.auto_offset_reset = OffsetReset::Earliest;
    let mut consumer = Consumer::new(config);
    let partitions: Vec<TopicPartition> = ends.keys().cloned().collect();
    let log_starts = consumer.offsets(&partitions, StartAt::Beginning, timeout);
    let mut searches = BTreeMap::new();
    for (at, log_start) in log_starts.await? {
        let search = Search::new(log_start, ends[&at], count);
        searches.insert(at, search);
    }
    let window_start = |search: &Search| StartAt::Offset(search.window.start);
    consumer.assign(
        searches
            .iter()
            .map(|(at, it)| (at.clone(), window_start(it))),
    );

    let mut found = BTreeMap::new();
    let mut last_progress = Instant::now();
    loop {
        for (at, search) in &mut searches {
            if consumer.position(at)? < Some(search.window.end) {
                continue;
            }
            last_progress = Instant::now();
            match search.advance() {
                Some(start) => {
                    found.insert(at.clone(), start);
                    consumer.pause(at, true)?;
                }
                None => consumer.seek(at, window_start(search))?,
            }
        }
        searches.retain(|at, _| !found.contains_key(at));
        if searches.is_empty() {
            return Ok(found);
        }
        if last_progress.elapsed() > timeout {
            let silent = names(searches.keys());
            let message = format!("the last records of {silent} cannot be read: {STATUS_HINT}");
            return Err(Failure::unreachable(message));
        }
        for record in consumer.poll(POLL_TIMEOUT).await? {
            last_progress = Instant::now();
            let at = TopicPartition::new(record.topic, record.partition);
            if let Some(search) = searches.get_mut(&at) {
                search.see(record.offset);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_records_are_found_whatever_lies_between_them() {
        let dense: Vec<i64> = (0..500).collect();
        // Each row is (log start offset, log end offset, the offsets that hold records).
        let logs: [(i64, i64, &[i64]); 6] = [
            (0, 0, &[]),
            (0, 2, &[0]),
            (0, 500, &dense),
            (0, 9_000, &[]),
            (0, 9_000, &[3, 4, 700, 8_935, 8_936]),
            (690, 9_000, &[700, 701]),
        ];
        for (log_start, end, records) in logs {
            for count in [1, 2, 3, 100, 1 << 63] {
                let mut search = Search::new(log_start, end, count);
                let start = loop {
                    records.iter().for_each(|offset| search.see(*offset));
                    if let Some(start) = search.advance() {
                        break start;
                    }
                };
                let found: Vec<i64> = records.iter().copied().filter(|it| *it >= start).collect();
                let expected = &records[records.len().saturating_sub(count as usize)..];
                assert_eq!(found, expected, "the last {count} of {log_start}..{end}");
                assert!((log_start..=end).contains(&start));
            }
        }
    }
}
