//! A model of the partition's log, with only what a share-partition reads of it.

use std::collections::BTreeSet;
use std::rc::Rc;

use kuorum_coordinator::share::partition::{Batch, LogPosition};
use kuorum_protocol::{LeaderEpoch, Offset};

use crate::random::Random;

pub(super) const MAX_BATCH_RECORDS: usize = 6;

/// A record. Its epoch tells it from the one that takes its offset after a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    pub key: u128,
}

#[derive(Clone)]
struct StoredBatch {
    first: Offset,
    last: Offset,
    epoch: LeaderEpoch,
    /// A marker, or records of an aborted transaction.
    hidden: bool,
    keys: Rc<[(Offset, u128)]>,
}

#[derive(Clone)]
pub(super) struct Log {
    pub start: Offset,
    pub high_watermark: Offset,
    pub compactions: u32,
    end: Offset,
    batches: Vec<StoredBatch>,
    /// Where each earlier epoch ends, indexed by epoch.
    epoch_ends: Vec<Offset>,
    key_count: usize,
}

impl Log {
    pub fn new(key_count: usize) -> Self {
        Self {
            start: Offset::ZERO,
            high_watermark: Offset::ZERO,
            compactions: 0,
            end: Offset::ZERO,
            batches: Vec::new(),
            epoch_ends: Vec::new(),
            key_count,
        }
    }

    pub fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch_ends.len() as i32)
    }

    pub fn append(&mut self, random: &mut Random) {
        let first = self.end;
        self.end = first.plus(1 + random.below(MAX_BATCH_RECORDS) as i64);
        let keys =
            (first.0..self.end.0).map(|at| (Offset(at), random.below(self.key_count) as u128));
        self.batches.push(StoredBatch {
            keys: keys.collect(),
            first,
            last: self.end.plus(-1),
            epoch: self.epoch(),
            hidden: random.below(6) == 0,
        });
    }

    pub fn advance_high_watermark(&mut self) {
        self.high_watermark = self.end;
    }

    /// Starts a leader epoch, with a high watermark that lags.
    pub fn begin_epoch(&mut self, random: &mut Random) {
        self.epoch_ends.push(self.end);
        self.high_watermark = self.boundary(random.below(4));
    }

    pub fn truncate(&mut self, random: &mut Random) {
        let end = self.boundary(random.below(30));
        self.end = end;
        self.batches.retain(|batch| batch.last < end);
        for epoch_end in &mut self.epoch_ends {
            *epoch_end = end.min(*epoch_end);
        }
    }

    /// Removes some of the records whose key has a later one, and some of the emptied batches.
    pub fn compact(&mut self, random: &mut Random) {
        self.compactions += 1;
        let mut seen = BTreeSet::new();
        for batch in self.batches.iter_mut().rev().filter(|batch| !batch.hidden) {
            let keys = batch.keys.iter().copied();
            batch.keys = keys
                .filter(|(_, key)| !seen.contains(key) || random.below(3) > 0)
                .collect();
            seen.extend(batch.keys.iter().map(|(_, key)| *key));
        }
        self.batches
            .retain(|batch| !batch.keys.is_empty() || random.below(2) == 0);
    }

    /// Returns an offset from the log start to the high watermark, which may be inside a batch.
    pub fn any_offset(&self, random: &mut Random) -> Offset {
        let count = (self.high_watermark.0 - self.start.0) as usize;
        self.start.plus(random.below(count + 1) as i64)
    }

    pub fn position(&self, data_epoch: LeaderEpoch) -> LogPosition {
        let starts = std::iter::once(Offset::ZERO).chain(self.epoch_ends.iter().copied());
        LogPosition {
            leader_epoch: self.epoch(),
            epoch_starts: (0..).map(LeaderEpoch).zip(starts).collect(),
            data_epoch_end: self.end_of(data_epoch),
            initial_offset: self.start,
        }
    }

    /// Returns at most `count` batches below the high watermark.
    pub fn read(&self, from: Offset, count: usize) -> Vec<Batch<'_>> {
        let batches = self.batches_from(from).iter().take(count);
        batches
            .filter(|batch| batch.last < self.high_watermark)
            .map(|batch| Batch {
                first: batch.first,
                last: batch.last,
                leader_epoch: batch.epoch,
                deliverable: !batch.hidden && !batch.keys.is_empty(),
                keys: &batch.keys,
            })
            .collect()
    }

    /// Iterates over the records that a worker should get.
    pub fn records(&self, from: Offset) -> impl Iterator<Item = Record> {
        let from = from.max(self.start);
        let batches = self.batches_from(from).iter().filter(|batch| !batch.hidden);
        let records = batches.flat_map(|batch| {
            let epoch = batch.epoch;
            batch
                .keys
                .iter()
                .map(move |&(offset, key)| Record { offset, epoch, key })
        });
        records.skip_while(move |record| record.offset < from)
    }

    pub fn record(&self, offset: Offset) -> Option<Record> {
        self.records(offset)
            .next()
            .filter(|record| record.offset == offset)
    }

    pub fn is_hidden(&self, offset: Offset) -> bool {
        let batch = self.batches_from(offset).first();
        batch.is_some_and(|batch| batch.hidden && batch.first <= offset)
    }

    pub fn is_truncated(&self, record: Record) -> bool {
        record.offset >= self.end_of(record.epoch)
    }

    fn end_of(&self, epoch: LeaderEpoch) -> Offset {
        let index = usize::try_from(epoch.0).ok();
        index
            .and_then(|at| self.epoch_ends.get(at).copied())
            .unwrap_or(self.end)
    }

    fn batches_from(&self, from: Offset) -> &[StoredBatch] {
        &self.batches[self.batches.partition_point(|batch| batch.last < from)..]
    }

    /// Returns the batch boundary at most `back` batches before the end, and not below the start.
    fn boundary(&self, back: usize) -> Offset {
        let firsts = self
            .batches
            .iter()
            .rev()
            .take(back)
            .map(|batch| batch.first);
        firsts
            .filter(|first| *first >= self.start)
            .min()
            .unwrap_or(self.end)
    }
}
