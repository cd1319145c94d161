//! A seeded simulation in which records fail, partitions move, processes crash and logs are
//! truncated. Each key must keep its order, nothing may be committed before it is done, and
//! everything must finish eventually.

use std::collections::{BTreeSet, HashMap};

use kuorum_transport::Clock;

use super::tests::{first, rules};
use super::*;

const PARTITIONS: usize = 3;
const WORKERS: usize = 3;
const RECORDS: i64 = 40;

/// A bug to inject into the processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    /// Commits the records that were read, even if they are unfinished.
    CommitsUndone,
    /// Commits up to the last finished record, even if earlier ones are unfinished.
    SkipsHoles,
    /// Requeues a failed record behind the later ones.
    RetriesLast,
    /// Forgets, when a partition is assigned, which keys are being diverted to the dead-letter
    /// topic.
    ForgetsLetters,
}

/// The simulation's own model of one partition: its records, and which of them were processed,
/// dead-lettered and committed. The scheduler under test is checked against it.
#[derive(Debug, Default)]
struct Log {
    keys: Vec<Key>,
    /// The offsets that were ever processed or dead-lettered.
    done: BTreeSet<i64>,
    /// The offsets finished during the partition's current assignment, which began at offset
    /// `start`.
    fresh: BTreeSet<i64>,
    start: i64,
    position: i64,
    committed: i64,
    letters: Vec<(Key, i64)>,
    replayed: usize,
}

impl Log {
    fn outstanding(&self) -> HashMap<Key, Letter> {
        let letters = self.letters.iter().enumerate().skip(self.replayed);
        let letters = letters.map(|(place, (key, offset))| {
            let place = place as i64;
            let (epoch, offset) = first(*offset);
            let letter = Letter {
                epoch,
                offset,
                place,
            };
            (key.clone(), letter)
        });
        letters.collect()
    }

    fn finish(&mut self, offset: i64) {
        self.done.insert(offset);
        self.fresh.insert(offset);
    }
}

struct World {
    rules: Rules,
    mutation: Option<Mutation>,
    clock: Clock,
    now: Now,
    plan: Plan<()>,
    logs: Vec<Log>,
    working: Vec<Option<Job<()>>>,
    /// How many out of every ten records fail, on average.
    failures: u64,
}

type Checked = Result<(), &'static str>;

fn at(partition: usize) -> TopicPartition {
    TopicPartition::new("t", partition as i32)
}

impl World {
    fn new(rules: Rules, mutation: Option<Mutation>, seed: u64) -> Self {
        let clock = Clock::seeded(seed);
        let key = || match clock.random_below(5) {
            0 => None,
            key => Some(vec![key as u8].into()),
        };
        let log = || Log {
            keys: (0..RECORDS).map(|_| key()).collect(),
            ..Log::default()
        };
        let logs = (0..PARTITIONS).map(|_| log()).collect();
        let mut world = Self {
            rules,
            mutation,
            now: Now::default(),
            plan: Plan::new(rules),
            logs,
            working: (0..WORKERS).map(|_| None).collect(),
            failures: 3,
            clock,
        };
        (0..PARTITIONS).for_each(|partition| world.assign(partition, 0));
        world
    }

    fn chance(&self, of: u64) -> bool {
        self.clock.random_below(of) == 0
    }

    fn assign(&mut self, partition: usize, start: i64) {
        let log = &mut self.logs[partition];
        log.fresh.clear();
        log.start = start;
        log.position = start;
        let mut known = SavedState::default();
        if self.mutation != Some(Mutation::ForgetsLetters) {
            known.aside = log.outstanding();
        }
        self.plan.assign(at(partition), known);
    }

    /// Cancels the running jobs of a lost partition. A job that was writing a dead letter may, at
    /// random, still complete that write.
    fn cancel(&mut self, partition: usize) {
        for worker in 0..WORKERS {
            let is_of_it = |job: &mut Job<()>| job.ticket.at == at(partition);
            if let Some(job) = self.working[worker].take_if(is_of_it)
                && job.task != Task::Handle
                && self.chance(2)
            {
                self.write_letter(partition, job.ticket.offset);
            }
        }
    }

    fn write_letter(&mut self, partition: usize, offset: i64) -> i64 {
        let log = &mut self.logs[partition];
        log.letters
            .push((log.keys[offset as usize].clone(), offset));
        log.done.insert(offset);
        log.letters.len() as i64 - 1
    }

    fn poll(&mut self, partition: usize) -> Checked {
        let aside = self.logs[partition].outstanding();
        for _ in 0..=self.clock.random_below(5) {
            let log = &mut self.logs[partition];
            let offset = log.position;
            let Some(key) = log.keys.get(offset as usize).cloned() else {
                return Ok(());
            };
            if !self.plan.takes(&at(partition)) {
                return Ok(());
            }
            log.position += 1;
            if aside
                .get(&key)
                .is_some_and(|letter| letter.offset >= offset)
            {
                log.fresh.insert(offset);
            }
            if !self.plan.arrive(&at(partition), first(offset), key, ()) {
                return Err("taken for old");
            }
        }
        Ok(())
    }

    fn begin(&mut self, worker: usize) -> Checked {
        let Some(job) = self.plan.next(worker, self.now.monotonic) else {
            return Ok(());
        };
        let log = &self.logs[job.ticket.at.partition as usize];
        let offset = job.ticket.offset;
        let key = &log.keys[offset as usize];
        let mut before = (log.start..offset).filter(|at| log.keys[*at as usize] == *key);
        if !before.all(|offset| log.fresh.contains(&offset)) {
            return Err("order");
        }
        let keeps_order = self.rules.exhausted_action == ExhaustedAction::SetAsideWithKey;
        if keeps_order && job.task == Task::Handle && log.outstanding().contains_key(key) {
            return Err("a letter is overtaken");
        }
        self.working[worker] = Some(job);
        Ok(())
    }

    fn end(&mut self, job: &Job<()>) {
        let offset = job.ticket.offset;
        let partition = job.ticket.at.partition as usize;
        let fails = self.clock.random_below(10) < self.failures;
        let outcome = match (&job.task, fails) {
            (_, true) if self.mutation == Some(Mutation::RetriesLast) => Outcome::Done,
            (_, true) => Outcome::Failed("by chance".to_owned()),
            (Task::Handle, false) => {
                self.logs[partition].finish(offset);
                Outcome::Done
            }
            (Task::SetAside, false) => {
                let place = self.write_letter(partition, offset);
                self.logs[partition].finish(offset);
                Outcome::SetAside(place)
            }
        };
        let random = self.clock.random();
        self.plan.finished(self.now, random, &job.ticket, outcome);
    }

    fn work(&mut self) -> Checked {
        let worker = self.clock.random_below(WORKERS as u64) as usize;
        match self.working[worker].take() {
            Some(job) => self.end(&job),
            None => self.begin(worker)?,
        }
        Ok(())
    }

    fn commit(&mut self) -> Checked {
        let mut offsets = self.plan.to_commit();
        for (at, offset) in &mut offsets {
            let log = &mut self.logs[at.partition as usize];
            match self.mutation {
                Some(Mutation::CommitsUndone) => *offset = log.position,
                Some(Mutation::SkipsHoles) => *offset = log.done.last().map_or(0, |last| last + 1),
                _ => {}
            }
            if !(0..*offset).all(|offset| log.done.contains(&offset)) {
                return Err("committed before it is done");
            }
            log.committed = *offset;
        }
        self.plan.committed(offsets);
        Ok(())
    }

    /// Revokes the partition and assigns it again.
    fn rebalance(&mut self, partition: usize) -> Checked {
        self.plan.close(&at(partition));
        for _ in 0..self.clock.random_below(20) {
            self.work()?;
        }
        self.commit()?;
        self.plan.remove(&at(partition));
        self.cancel(partition);
        self.assign(partition, self.logs[partition].committed);
        Ok(())
    }

    fn crash(&mut self) {
        self.plan = Plan::new(self.rules);
        for partition in 0..PARTITIONS {
            self.cancel(partition);
            self.assign(partition, self.logs[partition].committed);
        }
    }

    /// Moves the consumer's position back in the simulated log, so that an offset is read again.
    fn go_back(&mut self, partition: usize) -> Checked {
        let log = &mut self.logs[partition];
        let offset = log.position - 1;
        if offset < log.start {
            return Ok(());
        }
        let key = log.keys[offset as usize].clone();
        if self.plan.arrive(&at(partition), first(offset), key, ()) {
            return Err("handed in twice");
        }
        let from = self.plan.back_to(&at(partition), offset);
        self.cancel(partition);
        self.assign(partition, from);
        Ok(())
    }

    fn replay(&mut self, partition: usize) {
        let log = &mut self.logs[partition];
        log.replayed = (log.replayed + 2).min(log.letters.len());
        self.plan.replayed(&at(partition), log.replayed as i64);
    }

    fn step(&mut self) -> Checked {
        let partition = self.clock.random_below(PARTITIONS as u64) as usize;
        match self.clock.random_below(100) {
            0..30 => self.poll(partition)?,
            30..85 => self.work()?,
            85..90 => self.commit()?,
            90..95 => self.now = self.now + Duration::from_millis(200),
            95 => self.rebalance(partition)?,
            96 => self.go_back(partition)?,
            97 if self.chance(3) => self.crash(),
            _ => self.replay(partition),
        }
        Ok(())
    }

    /// Stops all failures and checks that everything finishes.
    fn heal(&mut self) -> Checked {
        self.failures = 0;
        let is_done = |log: &Log| log.done.len() as i64 == RECORDS;
        for _ in 0..2_000 {
            if self.plan.is_done() && self.logs.iter().all(is_done) {
                break;
            }
            (0..PARTITIONS).try_for_each(|partition| self.poll(partition))?;
            self.work()?;
            self.now = self.now + Duration::from_millis(100);
        }
        self.commit()?;
        let mut logs = self.logs.iter();
        match logs.all(|log| log.committed == RECORDS && is_done(log)) {
            true => Ok(()),
            false => Err("skipped or stuck"),
        }
    }
}

fn policies() -> [Rules; 4] {
    let few = Rules {
        workers: WORKERS as u16,
        queue: 8,
        ahead: 15,
        ..rules()
    };
    let letters = Rules {
        tries: Some(2),
        exhausted_action: ExhaustedAction::SetAside,
        ..few
    };
    [
        few,
        Rules {
            stops_partition: true,
            ..few
        },
        letters,
        Rules {
            exhausted_action: ExhaustedAction::SetAsideWithKey,
            ..letters
        },
    ]
}

fn run(rules: Rules, mutation: Option<Mutation>, seed: u64) -> Checked {
    let mut world = World::new(rules, mutation, seed);
    (0..600).try_for_each(|_| world.step())?;
    world.heal()
}

#[test]
fn each_key_keeps_its_order_and_nothing_is_skipped() {
    for rules in policies() {
        for seed in crate::seeds::up_to(300) {
            let replay = crate::seeds::replay(seed);
            assert_eq!(run(rules, None, seed), Ok(()), "{rules:?}; {replay}");
        }
    }
}

#[test]
fn mutations_are_caught() {
    for (mutation, expected) in [
        (Mutation::CommitsUndone, "committed before it is done"),
        (Mutation::SkipsHoles, "committed before it is done"),
        (Mutation::RetriesLast, "order"),
        (Mutation::ForgetsLetters, "a letter is overtaken"),
    ] {
        let [.., with_key] = policies();
        let mut found = (0..50).filter_map(|seed| run(with_key, Some(mutation), seed).err());
        assert!(found.any(|property| property == expected), "{mutation:?}");
    }
}
