//! Which record is handled next, by which worker, and what becomes of one that fails.
//! Law: pure; time, chance and outcomes are handed in. A key has one worker, and a worker does one
//! thing at a time.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, Monotonic, Now};
use kuorum_transport::Backoff;

use super::partition::{Failure, Key, Known, Letter, Partition};
use crate::consumer::TopicPartition;
use crate::partitioner::{murmur2, place};

/// The keys of a partition that may be set aside with all that comes after. When more fail it is
/// not the records' fault: the others wait.
const MOST_KEYS_ASIDE: usize = 10_000;

/// What becomes of a record that has failed as often as it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastResort {
    /// The processor ends, and says which record it was.
    GiveUp,
    SetAside,
    /// And so are the later ones of its key, until all of them were replayed.
    SetAsideWithKey,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) workers: u16,
    /// A partition that has so many records not done gets no more.
    pub(super) queue: usize,
    /// Nor does one that has come so many offsets ahead of its frontier.
    pub(super) ahead: i64,
    /// Whether the whole partition waits for a record that failed, or only its key.
    pub(super) stops_partition: bool,
    pub(super) first_wait: Duration,
    pub(super) longest_wait: Duration,
    /// `None`: for ever.
    pub(super) tries: Option<u32>,
    pub(super) last_resort: LastResort,
}

/// Belongs to a record that has begun, and comes back with its outcome.
#[derive(Clone, Debug)]
pub(super) struct Ticket {
    pub(super) at: TopicPartition,
    pub(super) offset: i64,
    generation: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Handle,
    SetAside,
}

#[derive(Debug)]
pub(super) struct Job<T> {
    pub(super) ticket: Ticket,
    pub(super) task: Task,
    /// If it has failed before.
    pub(super) failure: Option<Failure>,
    pub(super) record: T,
}

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Done,
    /// It is among the dead letters, at this offset.
    SetAside(i64),
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    TryAgain(Failure),
    /// The same, but it has failed as often as it may.
    GiveUp(Failure),
    /// The partition is not this member's any more.
    Gone,
}

#[derive(Debug)]
pub(super) struct Plan<T> {
    rules: Rules,
    partitions: BTreeMap<TopicPartition, Partition<T>>,
    /// Of which partition each worker has begun a record last.
    turns: Vec<Option<TopicPartition>>,
    generation: u64,
    frozen: bool,
}

impl<T: Clone> Plan<T> {
    pub(super) fn new(rules: Rules) -> Self {
        Self {
            rules,
            partitions: BTreeMap::new(),
            turns: vec![None; usize::from(rules.workers)],
            generation: 0,
            frozen: false,
        }
    }

    /// Forgets all partitions.
    pub(super) fn clear(&mut self) {
        self.partitions.clear();
    }

    /// Takes a partition over, or begins anew with it.
    pub(super) fn assign(&mut self, at: TopicPartition, known: Known) {
        self.generation += 1;
        let workers = usize::from(self.rules.workers);
        let stops = self.rules.stops_partition;
        let partition = Partition::new(self.generation, workers, stops, known);
        self.partitions.insert(at, partition);
    }

    /// Where to begin anew with a partition of which an offset has come again: what is not done is
    /// read again, as it is now.
    pub(super) fn back_to(&self, at: &TopicPartition, offset: i64) -> i64 {
        let frontier = self.partitions.get(at).and_then(Partition::frontier);
        frontier.map_or(offset, |frontier| frontier.min(offset))
    }

    /// It belongs to somebody else. What is under way of it counts no more.
    pub(super) fn remove(&mut self, at: &TopicPartition) {
        self.partitions.remove(at);
    }

    /// The next record of a partition. `false` if the log has [gone back](Self::back_to).
    pub(super) fn arrive(
        &mut self,
        at: &TopicPartition,
        (epoch, offset): (LeaderEpoch, i64),
        key: Key,
        content: T,
    ) -> bool {
        let worker = worker_of(at, &key, self.rules.workers);
        let partition = self.partitions.get_mut(at);
        partition.is_none_or(|partition| partition.arrive(offset, epoch, key, worker, content))
    }

    /// Nothing before this offset will come any more.
    pub(super) fn read_to(&mut self, at: &TopicPartition, offset: i64) {
        if let Some(partition) = self.partitions.get_mut(at) {
            partition.read_to(offset);
        }
    }

    /// Whether nothing is known of a partition.
    pub(super) fn is_new(&self, at: &TopicPartition) -> bool {
        !self.partitions.contains_key(at)
    }

    /// Whether all records are done.
    pub(super) fn is_done(&self) -> bool {
        let mut partitions = self.partitions.values();
        partitions.all(|partition| partition.len() == 0)
    }

    /// Whether more records of a partition may come.
    pub(super) fn takes(&self, at: &TopicPartition) -> bool {
        let partition = self.partitions.get(at);
        partition.is_some_and(|partition| !self.is_full(partition))
    }

    fn is_full(&self, partition: &Partition<T>) -> bool {
        partition.len() >= self.rules.queue || partition.ahead() >= self.rules.ahead
    }

    /// Nothing begins while others may have the partitions. `true` if that is news.
    pub(super) fn freeze(&mut self, frozen: bool) -> bool {
        std::mem::replace(&mut self.frozen, frozen) != frozen
    }

    /// What an idle worker does now. Partitions have their turns.
    pub(super) fn next(&mut self, worker: usize, now: Monotonic) -> Option<Job<T>> {
        if self.frozen {
            return None;
        }
        let last = self.turns[worker].as_ref();
        let after = last.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.partitions.range((after, Bound::Unbounded));
        let mut turns = later.chain(&self.partitions);
        let (at, offset) = turns.find_map(|(at, partition)| {
            let offset = partition.ready(worker, now)?;
            Some((at.clone(), offset))
        })?;
        let partition = self.partitions.get_mut(&at)?;
        let failure = partition.failure(offset).cloned();
        let is_spent = failure.as_ref().is_some_and(|failure| {
            self.rules.last_resort != LastResort::GiveUp
                && self.rules.is_spent(failure)
                && partition.aside.len() < MOST_KEYS_ASIDE
        });
        let generation = partition.generation;
        let (key, record) = partition.begin(offset, now);
        let (key, record) = (key.clone(), record.clone());
        let task = match is_spent || partition.aside.contains_key(&key) {
            true => Task::SetAside,
            false => Task::Handle,
        };
        self.turns[worker] = Some(at.clone());
        let ticket = Ticket {
            at,
            offset,
            generation,
        };
        Some(Job {
            ticket,
            task,
            failure,
            record,
        })
    }

    /// When a worker that has nothing to do is to ask again, if nothing happens before.
    pub(super) fn due(&self, worker: usize) -> Option<Monotonic> {
        let partitions = self.partitions.values();
        partitions
            .filter_map(|partition| partition.due(worker))
            .min()
    }

    /// Whether a record that has begun still counts.
    pub(super) fn is_current(&self, ticket: &Ticket) -> bool {
        let partition = self.partitions.get(&ticket.at);
        partition.is_some_and(|partition| partition.generation == ticket.generation)
    }

    /// Takes an outcome. Returns also whether others may have waited for it: workers for records
    /// that may begin now, and whoever feeds the partition or gives it back.
    pub(super) fn finished(
        &mut self,
        now: Now,
        random: u64,
        ticket: &Ticket,
        outcome: Outcome,
    ) -> (Verdict, bool) {
        if !self.is_current(ticket) {
            return (Verdict::Gone, false);
        }
        let before = self.stands(&ticket.at);
        let Some(partition) = self.partitions.get_mut(&ticket.at) else {
            return (Verdict::Gone, false);
        };
        let offset = ticket.offset;
        let verdict = match outcome {
            Outcome::Done => {
                partition.finish(offset);
                Verdict::Done
            }
            Outcome::SetAside(place) => {
                if let Some((key, epoch)) = partition.finish(offset)
                    && self.rules.last_resort == LastResort::SetAsideWithKey
                {
                    let letter = Letter {
                        epoch,
                        offset,
                        place,
                    };
                    partition.aside.insert(key, letter);
                }
                Verdict::Done
            }
            Outcome::Failed(error) => {
                let failure = self
                    .rules
                    .next_try(now, random, partition.failure(offset), error);
                partition.fail(offset, failure.clone());
                match self.rules.last_resort == LastResort::GiveUp && self.rules.is_spent(&failure)
                {
                    true => Verdict::GiveUp(failure),
                    false => Verdict::TryAgain(failure),
                }
            }
        };
        (verdict, self.stands(&ticket.at) != before)
    }

    /// What others may wait for: that it takes more records, that it is done or quiet, that nothing
    /// fails.
    fn stands(&self, at: &TopicPartition) -> Option<[bool; 4]> {
        let partition = self.partitions.get(at)?;
        Some([
            self.is_full(partition),
            partition.len() == 0,
            partition.is_quiet(),
            partition.first_failure().is_some(),
        ])
    }

    /// The dead letters of a partition before this place were replayed: keys that have no others go
    /// on as usual.
    pub(super) fn replayed(&mut self, at: &TopicPartition, place: i64) {
        if let Some(partition) = self.partitions.get_mut(at) {
            partition.aside.retain(|_, letter| letter.place >= place);
        }
    }

    /// The partitions that have keys set aside.
    pub(super) fn with_keys_aside(&self) -> impl Iterator<Item = &TopicPartition> {
        let partitions = self.partitions.iter();
        partitions
            .filter(|(_, partition)| !partition.aside.is_empty())
            .map(|(at, _)| at)
    }

    /// The partition goes to somebody else soon: what has begun is done, and what lies before it.
    pub(super) fn close(&mut self, at: &TopicPartition) {
        if let Some(partition) = self.partitions.get_mut(at) {
            partition.close();
        }
    }

    /// Whether nothing of a partition is being handled or can be now.
    pub(super) fn is_quiet(&self, at: &TopicPartition) -> bool {
        let partition = self.partitions.get(at);
        partition.is_none_or(Partition::is_quiet)
    }

    /// How far partitions are done beyond what is committed.
    pub(super) fn to_commit(&self) -> BTreeMap<TopicPartition, i64> {
        let partitions = self.partitions.iter();
        partitions
            .filter_map(|(at, partition)| Some((at, partition.frontier()?, partition.committed)))
            .filter(|(_, frontier, committed)| *committed != Some(*frontier))
            .map(|(at, frontier, _)| (at.clone(), frontier))
            .collect()
    }

    /// The group has these.
    pub(super) fn committed(&mut self, offsets: BTreeMap<TopicPartition, i64>) {
        for (at, offset) in offsets {
            if let Some(partition) = self.partitions.get_mut(&at) {
                partition.committed = Some(offset);
            }
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (&TopicPartition, &Partition<T>)> {
        self.partitions.iter()
    }
}

impl Rules {
    fn is_spent(&self, failure: &Failure) -> bool {
        self.tries.is_some_and(|tries| failure.tries >= tries)
    }

    fn next_try(&self, now: Now, random: u64, last: Option<&Failure>, error: String) -> Failure {
        let tries = last.map_or(0, |last| last.tries);
        let first = self.first_wait.saturating_mul(1 << tries.min(20));
        let wait = Backoff::new(first, self.longest_wait).next_wait(random);
        Failure {
            tries: tries.saturating_add(1),
            since: last.map_or(now.wall, |last| last.since),
            until: now.monotonic + wait,
            error,
        }
    }
}

/// The worker of a key. Records without one have that of their partition.
fn worker_of(at: &TopicPartition, key: &Key, workers: u16) -> usize {
    let hash = key.as_ref().map_or(at.partition, |key| murmur2(key));
    place(hash, i32::from(workers)) as usize
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;
