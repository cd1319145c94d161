//! A model of the partition's log, with only what a share-partition reads of it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kuorum_coordinator::share::partition::{Batch, LogPosition};
use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_storage::LeaderEpochs;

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

/// Where each epoch ends in one leader's log. Unlike `LeaderEpochs`, it forgets nothing.
#[derive(Clone, Default)]
pub(super) struct Lineage(BTreeMap<LeaderEpoch, Offset>);

impl Lineage {
    pub fn contains(&self, record: Record) -> bool {
        self.0
            .get(&record.epoch)
            .is_some_and(|end| record.offset < *end)
    }
}

/// What the leader before the last unclean election still has on its disk.
struct LostTail {
    from: Offset,
    end: Offset,
    batches: Vec<StoredBatch>,
    epochs: LeaderEpochs,
    leader_epoch: LeaderEpoch,
}

#[derive(Clone)]
pub(super) struct Log {
    pub start: Offset,
    pub high_watermark: Offset,
    pub compactions: u32,
    end: Offset,
    batches: Vec<StoredBatch>,
    epochs: LeaderEpochs,
    /// The lineage of every leader so far, indexed by its epoch.
    lineages: Vec<Rc<Lineage>>,
    lost: Option<Rc<LostTail>>,
    key_count: usize,
}

impl Log {
    pub fn new(key_count: usize) -> Self {
        let mut log = Self {
            start: Offset::ZERO,
            high_watermark: Offset::ZERO,
            compactions: 0,
            end: Offset::ZERO,
            batches: Vec::new(),
            epochs: LeaderEpochs::new(),
            lineages: Vec::new(),
            lost: None,
            key_count,
        };
        log.begin_epoch(LeaderEpoch::UNKNOWN, 0);
        log
    }

    pub fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.lineages.len() as i32 - 1)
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

    pub fn elect(&mut self, random: &mut Random) {
        self.begin_epoch(self.epoch(), random.below(4));
    }

    /// Elects a replica that lags, or the leader that the last unclean election replaced.
    pub fn elect_uncleanly(&mut self, random: &mut Random) {
        let former = self
            .lost
            .take()
            .filter(|lost| lost.from >= self.start && random.below(2) == 0);
        let lagging_end = self.boundary(random.below(30));
        let from = former.as_ref().map_or(lagging_end, |lost| lost.from);
        let kept = self.batches.partition_point(|batch| batch.last < from);
        self.lost = Some(Rc::new(LostTail {
            from,
            end: self.end,
            batches: self.batches.split_off(kept),
            epochs: self.epochs.clone(),
            leader_epoch: self.epoch(),
        }));
        match former {
            Some(former) => {
                self.end = former.end;
                self.batches.extend_from_slice(&former.batches);
                self.epochs.clone_from(&former.epochs);
                self.delete_below(self.start);
                self.begin_epoch(former.leader_epoch, 0);
            }
            None => {
                self.end = from;
                self.elect(random);
            }
        }
    }

    pub fn delete_below(&mut self, start: Offset) {
        self.start = start;
        self.epochs.truncate_from_start(start);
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
        let entries = self.epochs.entries().iter();
        let end = self.epochs.end_offset_for(data_epoch, self.end);
        LogPosition {
            leader_epoch: self.epoch(),
            epoch_starts: entries.map(|entry| (entry.epoch, entry.start)).collect(),
            data_epoch_end: end.map_or(self.end, |(_, end)| end),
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

    /// Whether the leader of `epoch` had the record, and no election since has truncated it.
    pub fn is_kept_since(&self, epoch: LeaderEpoch, record: Record) -> bool {
        self.lineages[epoch.0 as usize..]
            .iter()
            .all(|it| it.contains(record))
    }

    pub fn lineage(&self, epoch: LeaderEpoch) -> Rc<Lineage> {
        let known = usize::try_from(epoch.0).map(|at| Rc::clone(&self.lineages[at]));
        known.unwrap_or_default()
    }

    /// Continues the log of the leader of `parent`, with a high watermark `lag` batches behind.
    fn begin_epoch(&mut self, parent: LeaderEpoch, lag: usize) {
        let epoch = self.epoch().next();
        let mut ends = self.lineage(parent).0.clone();
        for end in ends.values_mut() {
            *end = self.end.min(*end);
        }
        ends.insert(epoch, Offset(i64::MAX));
        self.lineages.push(Rc::new(Lineage(ends)));
        self.epochs.assign(epoch, self.end);
        self.high_watermark = self.boundary(lag);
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
