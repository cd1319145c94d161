//! The scheduler, which assigns records to workers and decides what happens after a failure. Does
//! no I/O: the caller passes in the time, randomness and results.
//!
//! Invariant: each key maps to one worker, and a worker runs one job at a time.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, Monotonic, Now};
use kuorum_transport::Backoff;

use super::partition::{Failure, Key, Letter, Partition, SavedState};
use crate::consumer::TopicPartition;
use crate::partitioner::{murmur2, place};

/// The maximum number of keys per partition whose records are diverted to the dead-letter topic.
/// That many failing keys suggest an outage rather than bad records, so once the limit is reached,
/// failed records of other keys keep being retried instead.
const MAX_DIVERTED_KEYS: usize = 10_000;

/// What happens to a record that has run out of attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExhaustedAction {
    /// The processor stops with an error that identifies the record.
    GiveUp,
    SetAside,
    /// The record is dead-lettered. Later records with the same key are dead-lettered too, until
    /// all dead letters of that key have been replayed.
    SetAsideWithKey,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) workers: u16,
    /// A partition with this many unfinished records is paused.
    pub(super) queue: usize,
    /// A partition is paused once it has been read this many offsets beyond its oldest unfinished
    /// record.
    pub(super) ahead: i64,
    /// Whether the whole partition waits for a record that failed, or only its key.
    pub(super) stops_partition: bool,
    pub(super) first_wait: Duration,
    pub(super) longest_wait: Duration,
    /// The maximum number of attempts, or `None` for no limit.
    pub(super) tries: Option<u32>,
    pub(super) exhausted_action: ExhaustedAction,
}

/// Identifies one attempt to process a record (a job). The worker passes it back together with the
/// outcome.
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
    /// The record's retry state, if it has failed before.
    pub(super) failure: Option<Failure>,
    pub(super) record: T,
}

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Done,
    /// The record was written to the dead-letter topic at this offset.
    SetAside(i64),
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    TryAgain(Failure),
    /// The record failed and has run out of attempts.
    GiveUp(Failure),
    /// The record's partition was removed or reassigned while the record was being processed, so
    /// the outcome is ignored.
    Gone,
}

#[derive(Debug)]
pub(super) struct Plan<T> {
    rules: Rules,
    partitions: BTreeMap<TopicPartition, Partition<T>>,
    /// For each worker, the partition of the last record that it was given, so that partitions are
    /// served in round-robin order.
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

    /// Adds a partition, replacing any previous state for it.
    pub(super) fn assign(&mut self, at: TopicPartition, known: SavedState) {
        self.generation += 1;
        let workers = usize::from(self.rules.workers);
        let stops = self.rules.stops_partition;
        let partition = Partition::new(self.generation, workers, stops, known);
        self.partitions.insert(at, partition);
    }

    /// Returns the offset to fetch from after the consumer's position has moved back to `offset`.
    /// This is the lower of `offset` and the offset of the oldest unfinished record. Unfinished
    /// records are fetched again because the log may have changed.
    pub(super) fn back_to(&self, at: &TopicPartition, offset: i64) -> i64 {
        let frontier = self.partitions.get(at).and_then(Partition::frontier);
        frontier.map_or(offset, |frontier| frontier.min(offset))
    }

    /// Removes a partition. The outcomes of its in-progress jobs are ignored.
    pub(super) fn remove(&mut self, at: &TopicPartition) {
        self.partitions.remove(at);
    }

    /// Queues a partition's next record. Returns `false` if its offset was already passed, which
    /// means that the consumer's position has moved backwards. See [`back_to`](Self::back_to).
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

    /// Notes that a partition will yield no more records before `offset`.
    pub(super) fn read_to(&mut self, at: &TopicPartition, offset: i64) {
        if let Some(partition) = self.partitions.get_mut(at) {
            partition.read_to(offset);
        }
    }

    /// Returns whether the scheduler has no state for a partition yet.
    pub(super) fn is_new(&self, at: &TopicPartition) -> bool {
        !self.partitions.contains_key(at)
    }

    /// Returns whether all records are finished.
    pub(super) fn is_done(&self) -> bool {
        let mut partitions = self.partitions.values();
        partitions.all(|partition| partition.len() == 0)
    }

    /// Returns whether a partition has room for more records.
    pub(super) fn takes(&self, at: &TopicPartition) -> bool {
        let partition = self.partitions.get(at);
        partition.is_some_and(|partition| !self.is_full(partition))
    }

    fn is_full(&self, partition: &Partition<T>) -> bool {
        partition.len() >= self.rules.queue || partition.ahead() >= self.rules.ahead
    }

    /// Stops starting new jobs if `frozen` is true, and resumes otherwise. Used while this member
    /// cannot be sure that it still owns its partitions. Returns `true` if the state changed.
    pub(super) fn freeze(&mut self, frozen: bool) -> bool {
        std::mem::replace(&mut self.frozen, frozen) != frozen
    }

    /// Starts the next job for an idle worker, taking partitions in round-robin order.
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
        let is_exhausted = failure.as_ref().is_some_and(|failure| {
            self.rules.exhausted_action != ExhaustedAction::GiveUp
                && self.rules.is_exhausted(failure)
                && partition.aside.len() < MAX_DIVERTED_KEYS
        });
        let generation = partition.generation;
        let (key, record) = partition.begin(offset, now);
        let (key, record) = (key.clone(), record.clone());
        let task = match is_exhausted || partition.aside.contains_key(&key) {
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

    /// Returns when a worker's next retry is due.
    pub(super) fn due(&self, worker: usize) -> Option<Monotonic> {
        let partitions = self.partitions.values();
        partitions
            .filter_map(|partition| partition.due(worker))
            .min()
    }

    /// Returns whether the record identified by `ticket` was started during its partition's current
    /// assignment, rather than an earlier one.
    pub(super) fn is_current(&self, ticket: &Ticket) -> bool {
        let partition = self.partitions.get(&ticket.at);
        partition.is_some_and(|partition| partition.generation == ticket.generation)
    }

    /// Applies a job's outcome. The returned flag says whether the partition's state changed, so
    /// that the workers and the polling loop must be woken.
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
                    && self.rules.exhausted_action == ExhaustedAction::SetAsideWithKey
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
                match self.rules.exhausted_action == ExhaustedAction::GiveUp
                    && self.rules.is_exhausted(&failure)
                {
                    true => Verdict::GiveUp(failure),
                    false => Verdict::TryAgain(failure),
                }
            }
        };
        (verdict, self.stands(&ticket.at) != before)
    }

    /// Returns four flags for a partition: its queue is full, its queue is empty, no record is
    /// running or ready to start, and a record is failing. Waiting tasks must be woken when any of
    /// them changes.
    fn stands(&self, at: &TopicPartition) -> Option<[bool; 4]> {
        let partition = self.partitions.get(at)?;
        Some([
            self.is_full(partition),
            partition.len() == 0,
            partition.is_quiet(),
            partition.first_failure().is_some(),
        ])
    }

    /// Notes that the dead-letter topic has been replayed up to offset `place` for this partition.
    /// Keys that have no dead letters at or after that offset are processed normally again.
    pub(super) fn replayed(&mut self, at: &TopicPartition, place: i64) {
        if let Some(partition) = self.partitions.get_mut(at) {
            partition.aside.retain(|_, letter| letter.place >= place);
        }
    }

    /// Returns the partitions that have keys whose records are being diverted to the dead-letter
    /// topic.
    pub(super) fn with_keys_aside(&self) -> impl Iterator<Item = &TopicPartition> {
        let partitions = self.partitions.iter();
        partitions
            .filter(|(_, partition)| !partition.aside.is_empty())
            .map(|(at, _)| at)
    }

    /// Starts draining a revoked partition: only records up to the highest started offset are
    /// processed.
    pub(super) fn close(&mut self, at: &TopicPartition) {
        if let Some(partition) = self.partitions.get_mut(at) {
            partition.close();
        }
    }

    /// Returns whether no record of a partition is in progress or ready to start.
    pub(super) fn is_quiet(&self, at: &TopicPartition) -> bool {
        let partition = self.partitions.get(at);
        partition.is_none_or(Partition::is_quiet)
    }

    /// Returns the offset to commit for each partition, below which all its records are finished.
    /// Partitions for which that offset is already committed are omitted.
    pub(super) fn to_commit(&self) -> BTreeMap<TopicPartition, i64> {
        let partitions = self.partitions.iter();
        partitions
            .filter_map(|(at, partition)| Some((at, partition.frontier()?, partition.committed)))
            .filter(|(_, frontier, committed)| *committed != Some(*frontier))
            .map(|(at, frontier, _)| (at.clone(), frontier))
            .collect()
    }

    /// Notes that these offsets were committed.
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
    fn is_exhausted(&self, failure: &Failure) -> bool {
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

/// Returns the worker for a key. Records without a key are mapped by partition number.
fn worker_of(at: &TopicPartition, key: &Key, workers: u16) -> usize {
    let hash = key.as_ref().map_or(at.partition, |key| murmur2(key));
    place(hash, i32::from(workers)) as usize
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;
