//! The unfinished records of one partition, in one queue per key. Also tracks the offset that may
//! be committed, called the frontier: all records below it are finished.
//!
//! Invariant: the records of a key are processed one at a time, in log order. The frontier never
//! passes a record that is neither processed nor dead-lettered.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use kuorum_protocol::{LeaderEpoch, Monotonic, Timestamp};

/// A record key. Records with the same key are processed in order. All of a partition's records
/// without a key are treated as having the same key.
pub(super) type Key = Option<Bytes>;

/// The retry state of a failed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) tries: u32,
    /// The time of the first failure.
    pub(super) since: Timestamp,
    /// The time of the next retry.
    pub(super) until: Monotonic,
    /// The error of the last attempt.
    pub(super) error: String,
}

/// The last dead-lettered record of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Letter {
    /// The record's leader epoch. After a truncation, new records may reuse its offset but have a
    /// higher epoch.
    pub(super) epoch: LeaderEpoch,
    /// The record's offset in the source partition.
    pub(super) offset: i64,
    /// The record's offset in the dead-letter topic.
    pub(super) place: i64,
}

/// The failure state that was saved for a partition before it was assigned to this processor, such
/// as the keys whose records go to the dead-letter topic.
#[derive(Clone, Debug, Default)]
pub(super) struct SavedState {
    pub(super) failures: BTreeMap<i64, Failure>,
    /// The keys whose records currently go to the dead-letter topic, each with its last dead
    /// letter.
    pub(super) aside: HashMap<Key, Letter>,
}

#[derive(Debug)]
struct Record<T> {
    key: Key,
    epoch: LeaderEpoch,
    worker: usize,
    content: T,
}

/// The offsets of the records that one worker may process next. A record is listed only once all
/// earlier records with the same key have finished.
#[derive(Clone, Debug, Default)]
struct Queue {
    ready: BTreeSet<i64>,
    /// Failed records, ordered by retry time.
    later: BTreeSet<(Monotonic, i64)>,
}

#[derive(Debug)]
pub(super) struct Partition<T> {
    /// Distinguishes this assignment of the partition from earlier ones.
    pub(super) generation: u64,
    /// The last offset that this processor is known to have committed.
    pub(super) committed: Option<i64>,
    /// The keys whose records currently go to the dead-letter topic, each with its last dead
    /// letter.
    pub(super) aside: HashMap<Key, Letter>,
    /// Whether a failed record blocks the whole partition rather than only its key.
    stops: bool,
    records: BTreeMap<i64, Record<T>>,
    keys: HashMap<Key, VecDeque<i64>>,
    queues: Vec<Queue>,
    /// The start time of each in-progress record, by offset.
    working: BTreeMap<i64, Monotonic>,
    failing: BTreeMap<i64, Failure>,
    /// The saved retry state, by offset, of records that failed before this partition was assigned
    /// and have not been fetched again yet.
    remembered: BTreeMap<i64, Failure>,
    /// The next offset expected from the consumer. All earlier records have been received, though
    /// not necessarily processed.
    next: Option<i64>,
    begun: Option<i64>,
}

impl<T> Partition<T> {
    pub(super) fn new(generation: u64, workers: usize, stops: bool, known: SavedState) -> Self {
        Self {
            generation,
            committed: None,
            aside: known.aside,
            stops,
            records: BTreeMap::new(),
            keys: HashMap::new(),
            queues: vec![Queue::default(); workers],
            working: BTreeMap::new(),
            failing: BTreeMap::new(),
            remembered: known.failures,
            next: None,
            begun: None,
        }
    }

    /// Queues the next record from the log. Returns `false` if its offset was already passed, which
    /// means that the position has moved backwards.
    pub(super) fn arrive(
        &mut self,
        offset: i64,
        epoch: LeaderEpoch,
        key: Key,
        worker: usize,
        content: T,
    ) -> bool {
        if self.next.is_some_and(|next| offset < next) {
            return false;
        }
        self.next = Some(offset + 1);
        let letter = self.aside.get(&key);
        if letter.is_some_and(|letter| (epoch, offset) <= (letter.epoch, letter.offset)) {
            // Skip this record, because it is already in the dead-letter topic. The partition's
            // previous owner, for example, may have written it there without committing its offset.
            return true;
        }
        self.remembered = self.remembered.split_off(&offset);
        if let Some(failure) = self.remembered.remove(&offset) {
            self.failing.insert(offset, failure);
        }
        let of_key = self.keys.entry(key.clone()).or_default();
        of_key.push_back(offset);
        let is_first = of_key.len() == 1;
        let record = Record {
            key,
            epoch,
            worker,
            content,
        };
        self.records.insert(offset, record);
        if is_first {
            self.make_runnable(offset);
        }
        true
    }

    /// Advances past offsets that yield no records, such as transaction markers or compacted
    /// records.
    pub(super) fn read_to(&mut self, offset: i64) {
        self.next = self.next.max(Some(offset));
    }

    /// Makes a record runnable once it is at the head of its key's queue.
    fn make_runnable(&mut self, offset: i64) {
        let queue = &mut self.queues[self.records[&offset].worker];
        match self.failing.get(&offset) {
            Some(failure) => queue.later.insert((failure.until, offset)),
            None => queue.ready.insert(offset),
        };
    }

    /// Returns the offset of the record that `worker` may start now, if any. A failed record whose
    /// retry is due takes precedence over records that have not been tried yet.
    pub(super) fn ready(&self, worker: usize, now: Monotonic) -> Option<i64> {
        let queue = &self.queues[worker];
        let due = queue.later.first().filter(|(until, _)| *until <= now);
        due.map(|(_, offset)| *offset).or_else(|| self.fresh(queue))
    }

    /// Returns the first record that has not been tried yet, unless a failed record blocks it.
    fn fresh(&self, queue: &Queue) -> Option<i64> {
        let stopped_at = self.failing.keys().next().filter(|_| self.stops);
        let first = queue.ready.first().copied();
        first.filter(|offset| stopped_at.is_none_or(|stop| offset < stop))
    }

    /// Returns when a worker's next retry is due.
    pub(super) fn due(&self, worker: usize) -> Option<Monotonic> {
        self.queues[worker].later.first().map(|(until, _)| *until)
    }

    pub(super) fn begin(&mut self, offset: i64, now: Monotonic) -> (&Key, &T) {
        let record = &self.records[&offset];
        let queue = &mut self.queues[record.worker];
        if !queue.ready.remove(&offset) {
            queue.later.retain(|(_, later)| *later != offset);
        }
        self.working.insert(offset, now);
        self.begun = self.begun.max(Some(offset));
        (&record.key, &record.content)
    }

    /// Removes a processed or dead-lettered record, and makes its key's next record runnable.
    pub(super) fn finish(&mut self, offset: i64) -> Option<(Key, LeaderEpoch)> {
        self.working.remove(&offset);
        self.failing.remove(&offset);
        let Record { key, epoch, .. } = self.records.remove(&offset)?;
        if let Some(of_key) = self.keys.get_mut(&key) {
            of_key.pop_front();
            match of_key.front().copied() {
                Some(next) => self.make_runnable(next),
                None => drop(self.keys.remove(&key)),
            }
        }
        Some((key, epoch))
    }

    pub(super) fn fail(&mut self, offset: i64, failure: Failure) {
        self.working.remove(&offset);
        self.failing.insert(offset, failure);
        self.make_runnable(offset);
    }

    /// Prepares to give up the partition. Queued records above the highest offset whose processing
    /// has started are dropped, and left to the next owner. Queued records below that offset are
    /// still processed. Leaving them unfinished would hold back the committed offset, and the next
    /// owner would repeat later records that are already finished.
    pub(super) fn close(&mut self) {
        let end = self.begun.map_or(i64::MIN, |begun| begun + 1);
        let left = self.records.split_off(&end);
        if let Some((first, _)) = left.first_key_value() {
            self.next = Some(*first);
        }
        self.failing.retain(|offset, _| *offset < end);
        self.keys.retain(|_, of_key| {
            of_key.retain(|offset| *offset < end);
            !of_key.is_empty()
        });
        for queue in &mut self.queues {
            queue.ready.retain(|offset| *offset < end);
            queue.later.retain(|(_, offset)| *offset < end);
        }
    }

    /// Returns the offset below which all records are finished, or `None` until the position is
    /// known.
    pub(super) fn frontier(&self) -> Option<i64> {
        let first = self.records.first_key_value();
        first.map(|(offset, _)| *offset).or(self.next)
    }

    /// Returns how many offsets have been read beyond the oldest unfinished record.
    pub(super) fn ahead(&self) -> i64 {
        match (self.frontier(), self.next) {
            (Some(frontier), Some(next)) => next - frontier,
            _ => 0,
        }
    }

    /// Returns the number of unfinished records.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns whether no record is in progress or ready to start. Pending retries are ignored.
    pub(super) fn is_quiet(&self) -> bool {
        self.working.is_empty() && self.queues.iter().all(|queue| self.fresh(queue).is_none())
    }

    pub(super) fn failure(&self, offset: i64) -> Option<&Failure> {
        self.failing.get(&offset)
    }

    /// Returns the failing record with the lowest offset.
    pub(super) fn first_failure(&self) -> Option<(i64, &Failure)> {
        let first = self.failing.first_key_value();
        first.map(|(offset, failure)| (*offset, failure))
    }

    /// Returns the offset and start time of the longest-running record.
    pub(super) fn longest(&self) -> Option<(i64, Monotonic)> {
        let working = self.working.iter();
        working
            .min_by_key(|(_, since)| **since)
            .map(|(offset, since)| (*offset, *since))
    }
}
