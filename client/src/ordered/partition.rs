//! The records of one partition that are not done: which may begin, which wait, and how far
//! everything is done.
//! Law: of a key one record at a time, in the order of the log. The frontier never passes a record
//! that is neither done nor set aside.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use kuorum_protocol::{LeaderEpoch, Monotonic, Timestamp};

/// What is kept in order: the records that have this key. Those of a partition that have none count
/// as one key.
pub(super) type Key = Option<Bytes>;

/// What is known of a record that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) tries: u32,
    /// When it failed first.
    pub(super) since: Timestamp,
    /// When it is tried again.
    pub(super) until: Monotonic,
    /// Why it failed last.
    pub(super) error: String,
}

/// The last record of a key that was set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Letter {
    /// The epoch that wrote it into the partition. One that comes after it has a higher one where
    /// the log was cut.
    pub(super) epoch: LeaderEpoch,
    /// Its offset in the partition.
    pub(super) offset: i64,
    /// Its offset among the dead letters.
    pub(super) place: i64,
}

/// What is known of a partition from before it was assigned.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    pub(super) failures: BTreeMap<i64, Failure>,
    /// The keys whose records are set aside.
    pub(super) aside: HashMap<Key, Letter>,
}

#[derive(Debug)]
struct Record<T> {
    key: Key,
    epoch: LeaderEpoch,
    worker: usize,
    content: T,
}

/// Records that are the first of their key, for one worker.
#[derive(Clone, Debug, Default)]
struct Queue {
    ready: BTreeSet<i64>,
    /// Those that failed, by when they are tried again.
    later: BTreeSet<(Monotonic, i64)>,
}

#[derive(Debug)]
pub(super) struct Partition<T> {
    /// Tells this assignment from earlier ones.
    pub(super) generation: u64,
    /// What the group has, as far as this member knows.
    pub(super) committed: Option<i64>,
    /// The keys whose records are set aside.
    pub(super) aside: HashMap<Key, Letter>,
    /// Whether all later records wait for one that failed, or only those of its key.
    stops: bool,
    records: BTreeMap<i64, Record<T>>,
    keys: HashMap<Key, VecDeque<i64>>,
    queues: Vec<Queue>,
    /// Since when they are being handled.
    working: BTreeMap<i64, Monotonic>,
    failing: BTreeMap<i64, Failure>,
    /// Failures from before, of records that have not come yet.
    remembered: BTreeMap<i64, Failure>,
    /// Everything before it was handed in.
    next: Option<i64>,
    begun: Option<i64>,
}

impl<T> Partition<T> {
    pub(super) fn new(generation: u64, workers: usize, stops: bool, known: Known) -> Self {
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

    /// The next record of the log. `false` if it was handed in before: the log has gone back.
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
            // It was set aside before the partition changed hands.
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
            self.line_up(offset);
        }
        true
    }

    /// Nothing before this offset will come any more, whatever of it the log has hidden.
    pub(super) fn read_to(&mut self, offset: i64) {
        self.next = self.next.max(Some(offset));
    }

    /// A record has become the first of its key.
    fn line_up(&mut self, offset: i64) {
        let queue = &mut self.queues[self.records[&offset].worker];
        match self.failing.get(&offset) {
            Some(failure) => queue.later.insert((failure.until, offset)),
            None => queue.ready.insert(offset),
        };
    }

    /// The record that a worker may begin now. One that is due again goes first.
    pub(super) fn ready(&self, worker: usize, now: Monotonic) -> Option<i64> {
        let queue = &self.queues[worker];
        let due = queue.later.first().filter(|(until, _)| *until <= now);
        due.map(|(_, offset)| *offset).or_else(|| self.fresh(queue))
    }

    /// The next record that has not failed, unless it waits for one that has.
    fn fresh(&self, queue: &Queue) -> Option<i64> {
        let stopped_at = self.failing.keys().next().filter(|_| self.stops);
        let first = queue.ready.first().copied();
        first.filter(|offset| stopped_at.is_none_or(|stop| offset < stop))
    }

    /// When a worker's next record is due again.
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

    /// It is done or set aside: the next one of its key may begin.
    pub(super) fn finish(&mut self, offset: i64) -> Option<(Key, LeaderEpoch)> {
        self.working.remove(&offset);
        self.failing.remove(&offset);
        let Record { key, epoch, .. } = self.records.remove(&offset)?;
        if let Some(of_key) = self.keys.get_mut(&key) {
            of_key.pop_front();
            match of_key.front().copied() {
                Some(next) => self.line_up(next),
                None => drop(self.keys.remove(&key)),
            }
        }
        Some((key, epoch))
    }

    pub(super) fn fail(&mut self, offset: i64, failure: Failure) {
        self.working.remove(&offset);
        self.failing.insert(offset, failure);
        self.line_up(offset);
    }

    /// Begins nothing beyond what has begun: whoever gets the partition next does that. What lies
    /// before is still done, so that little is done twice.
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

    /// Everything before it is done; `None` while nobody knows where the partition begins.
    pub(super) fn frontier(&self) -> Option<i64> {
        let first = self.records.first_key_value();
        first.map(|(offset, _)| *offset).or(self.next)
    }

    /// How many offsets lie between the frontier and what has been handed in.
    pub(super) fn ahead(&self) -> i64 {
        match (self.frontier(), self.next) {
            (Some(frontier), Some(next)) => next - frontier,
            _ => 0,
        }
    }

    /// How many records are not done.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether nothing is being handled, and nothing can be now. What failed is not waited for.
    pub(super) fn is_quiet(&self) -> bool {
        self.working.is_empty() && self.queues.iter().all(|queue| self.fresh(queue).is_none())
    }

    pub(super) fn failure(&self, offset: i64) -> Option<&Failure> {
        self.failing.get(&offset)
    }

    /// The first record that fails.
    pub(super) fn first_failure(&self) -> Option<(i64, &Failure)> {
        let first = self.failing.first_key_value();
        first.map(|(offset, failure)| (*offset, failure))
    }

    /// The record that has been handled for longest, and since when.
    pub(super) fn longest(&self) -> Option<(i64, Monotonic)> {
        let working = self.working.iter();
        working
            .min_by_key(|(_, since)| **since)
            .map(|(offset, since)| (*offset, *since))
    }
}
