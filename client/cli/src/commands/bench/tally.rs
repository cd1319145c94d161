//! Schedules the records of a benchmark run and counts their outcomes. All times are relative to
//! the start of the run.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::report::{Percentiles, Produced, ReadBack, Throughput};

/// The size in bytes of the prefix of each value, which holds the run id and the record's sequence
/// number.
pub(super) const STAMP: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    id: u64,
    pub(super) start: Instant,
    pub(super) length: Duration,
    pub(super) rate: Option<u32>,
}

impl Run {
    pub(super) fn new(rate: Option<u32>, length: Duration) -> Self {
        Self {
            id: RandomState::new().hash_one(0),
            start: Instant::now(),
            length,
            rate,
        }
    }

    /// Returns the number of records to send, if the run has a rate.
    pub(super) fn planned(&self) -> Option<u64> {
        Some(self.length.as_secs().saturating_mul(self.rate?.into()))
    }

    pub(super) fn due(&self, number: u64) -> Option<Duration> {
        Some(Duration::from_secs(number) / self.rate?)
    }

    pub(super) fn stamp(&self, number: u64, value: &mut [u8]) {
        value[..8].copy_from_slice(&self.id.to_be_bytes());
        value[8..STAMP].copy_from_slice(&number.to_be_bytes());
    }

    /// Returns a record's sequence number, or `None` if it is not from this run.
    pub(super) fn number(&self, value: &[u8]) -> Option<u64> {
        let number =
            u64::from_be_bytes(*value.strip_prefix(&self.id.to_be_bytes())?.first_chunk()?);
        (number < self.planned()?).then_some(number)
    }
}

/// A set of record sequence numbers, stored as a bitmap.
#[derive(Debug, Default)]
pub(super) struct Numbers(Vec<u64>);

impl Numbers {
    /// Inserts `number`, and returns `true` if it was not in the set yet.
    fn insert(&mut self, number: u64) -> bool {
        let (word, bit) = ((number / 64) as usize, 1 << (number % 64));
        self.0.resize(self.0.len().max(word + 1), 0);
        let is_new = self.0[word] & bit == 0;
        self.0[word] |= bit;
        is_new
    }

    fn count_not_in(&self, other: &Self) -> u64 {
        let pairs = self
            .0
            .iter()
            .zip(other.0.iter().chain(std::iter::repeat(&0)));
        pairs
            .map(|(ours, theirs)| u64::from((ours & !theirs).count_ones()))
            .sum()
    }
}

/// A latency histogram in microseconds, with three significant digits.
#[derive(Debug)]
pub(super) struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        const WEEK: u64 = 7 * 24 * 3_600 * 1_000_000;
        Self(Histogram::new_with_max(WEEK, 3).expect("the bounds are valid"))
    }
}

impl Latencies {
    fn record(&mut self, due: Duration, now: Duration) {
        self.0
            .saturating_record(now.saturating_sub(due).as_micros() as u64);
    }

    pub(super) fn percentiles(&self) -> Option<Percentiles> {
        let at = |quantile| self.0.value_at_quantile(quantile) as f64 / 1e3;
        (!self.0.is_empty()).then(|| Percentiles {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: at(1.0),
        })
    }
}

/// Tracks one partition's longest stall: a period in which a record was scheduled to be sent but
/// none was acknowledged.
#[derive(Clone, Debug, Default)]
pub(super) struct Stall {
    pub(super) longest: Duration,
    pub(super) began: Duration,
    last_acknowledged: Duration,
    /// When this partition's current stall began, or `None` if it is not stalled. A failed record
    /// does not end a stall.
    open_since: Option<Duration>,
}

impl Stall {
    fn outcome(&mut self, due: Duration, now: Duration, acknowledged: bool) {
        let since = *self
            .open_since
            .get_or_insert(due.max(self.last_acknowledged));
        if now.saturating_sub(since) > self.longest {
            (self.longest, self.began) = (now - since, since);
        }
        if acknowledged {
            (self.last_acknowledged, self.open_since) = (now, None);
        }
    }
}

/// The outcomes of the produced records.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) acknowledged: Numbers,
    pub(super) stalls: Vec<Stall>,
    pub(super) unsent: u64,
    pub(super) took: Duration,
    record_size: usize,
    latencies: Latencies,
    failed: u64,
    first_error: Option<String>,
}

impl Written {
    pub(super) fn new(partitions: usize, record_size: usize) -> Self {
        Self {
            stalls: vec![Stall::default(); partitions],
            record_size,
            ..Self::default()
        }
    }

    /// Counts one produced record as acknowledged or failed. Its partition follows from `number`,
    /// because records are assigned round-robin. Calls for one partition must be made in record
    /// order.
    pub(super) fn outcome(
        &mut self,
        number: u64,
        due: Duration,
        now: Duration,
        error: Option<String>,
    ) {
        let partition = number as usize % self.stalls.len();
        self.stalls[partition].outcome(due, now, error.is_none());
        if let Some(error) = error {
            self.failed += 1;
            self.first_error.get_or_insert(error);
        } else {
            self.acknowledged.insert(number);
            self.latencies.record(due, now);
        }
    }

    pub(super) fn summary(&self) -> Produced {
        let records = self.latencies.0.len();
        Produced {
            throughput: Throughput::new(records, records * self.record_size as u64, self.took),
            latency_ms: self.latencies.percentiles(),
            failed: self.failed,
            unsent: self.unsent,
            first_error: self.first_error.clone(),
        }
    }
}

/// The records of a run that were read.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) latencies: Latencies,
    numbers: Numbers,
    duplicates: u64,
}

impl Seen {
    pub(super) fn read(&mut self, run: &Run, value: &[u8], now: Duration) {
        match run.number(value) {
            Some(number) if self.numbers.insert(number) => {
                self.latencies.record(run.due(number).unwrap_or(now), now);
            }
            Some(_) => self.duplicates += 1,
            None => {}
        }
    }

    pub(super) fn compare(&self, acknowledged: &Numbers) -> ReadBack {
        ReadBack {
            records: self.latencies.0.len(),
            missing: acknowledged.count_not_in(&self.numbers),
            duplicates: self.duplicates,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_stall_counts_against_every_record_that_was_due_in_it() {
        let run = Run::new(Some(1_000), ms(2_000));
        let mut written = Written::new(1, 100);
        for number in 0..run.planned().unwrap() {
            let due = run.due(number).unwrap();
            let now = if number < 1_000 {
                due + ms(1)
            } else {
                ms(2_000)
            };
            written.outcome(number, due, now, None);
        }
        let found = written.summary().latency_ms.unwrap();
        let found = [found.p50, found.p90, found.p99, found.max].map(f64::floor);
        assert_eq!(found, [1.0, 800.0, 980.0, 1000.0]);
    }

    #[test]
    fn a_pause_excludes_idle_time_and_outlasts_failures() {
        let rows = [
            ([(0, 2, true), (1_000, 1_005, true)], (1_000, 5)),
            ([(0, 300, true), (1, 400, true)], (0, 300)),
            ([(10, 500, false), (600, 910, true)], (10, 900)),
            ([(0, 1, true), (10, 510, false)], (10, 500)),
        ];
        for (outcomes, (began, longest)) in rows {
            let mut stall = Stall::default();
            for (due, now, acknowledged) in outcomes {
                stall.outcome(ms(due), ms(now), acknowledged);
            }
            assert_eq!(
                (stall.began, stall.longest),
                (ms(began), ms(longest)),
                "{outcomes:?}"
            );
        }
    }

    #[test]
    fn only_acknowledged_records_can_be_missing_and_foreign_ones_do_not_count() {
        let run = Run::new(Some(1_000), ms(1_000));
        let other = Run { id: !run.id, ..run };
        let mut written = Written::new(2, STAMP);
        for number in [0, 1, 2, 500] {
            written.outcome(number, ms(0), ms(1), (number == 2).then(String::new));
        }
        let mut seen = Seen::default();
        seen.read(&run, b"short", ms(1));
        for (writer, number) in [(run, 0), (run, 0), (other, 1), (run, u64::MAX)] {
            let mut value = [0; STAMP];
            writer.stamp(number, &mut value);
            seen.read(&run, &value, ms(1));
        }
        let found = seen.compare(&written.acknowledged);
        assert_eq!((found.records, found.missing, found.duplicates), (1, 2, 1));
    }
}
