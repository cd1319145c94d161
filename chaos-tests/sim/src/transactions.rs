//! The transaction world: the coordinator's state machine on a simulated partition, partition
//! leaders that verify with it, and producers that follow the protocol.
//!
//! Coordinators change, and the old one learns of it late. Messages are lost or arrive after a
//! retry. Producers pause beyond their timeout, and others take over their transactional ids. After
//! healing, no transaction may be open, and each must have the outcome that its producer was told
//! in all its partitions.

mod partitions;
mod producer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::transaction::{
    self, Add, Markers, Partitions, Producer, RAISES_EPOCHS, Request, Response, Settings, Shard,
    State,
};
use kuorum_protocol::error_code::ErrorCode;

use super::queue::Queue;
use super::random::Random;
use super::runner::{self, Options, Outcome};
use crate::checkers::Violation;
use crate::coordinator::{self, Coordinators, Heard};
use kuorum_checks::seeds::Digest;
use partitions::{Partition, Written};
use producer::{Client, Want};

const TOPIC: &str = "records";
const PARTITIONS: i32 = 4;
const IDS: usize = 3;

/// When faults stop.
const HURT: Duration = Duration::from_secs(60);
/// When producers stop beginning transactions.
const BUSY: Duration = Duration::from_secs(75);
/// The deadline for all transactions to end.
const HEALED: Duration = Duration::from_secs(110);
/// How long a producer waits for an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff before a marker is sent again.
const RETRY: Duration = Duration::from_millis(100);

type Told = Result<Response, ErrorCode>;

/// A scheduled event.
#[derive(Debug)]
enum Event {
    /// A producer takes its next step.
    Step {
        client: usize,
    },
    /// A request reaches a coordinator or a partition leader.
    Arrives {
        question: u64,
        of: usize,
        want: Want,
    },
    /// A partition leader receives the result of verifying a transaction.
    Verified {
        of: PendingVerification,
        verdict: Result<(), ErrorCode>,
    },
    Answered {
        question: u64,
        told: Told,
    },
    /// A request times out.
    GivesUp {
        question: u64,
    },
    Coordinator(coordinator::Event),
    /// A transaction marker reaches a partition.
    Outcome {
        markers: Arc<Markers>,
        partition: i32,
        epoch: u32,
    },
    /// The coordinator learns that a marker was written.
    Taken {
        markers: Arc<Markers>,
        partition: i32,
        epoch: u32,
    },
    /// A fault is injected.
    Breaks,
}

impl From<coordinator::Event> for Event {
    fn from(event: coordinator::Event) -> Self {
        Self::Coordinator(event)
    }
}

/// A write that waits for the coordinator to verify its transaction.
#[derive(Clone, Debug)]
struct PendingVerification {
    question: u64,
    partition: i32,
    written: Written,
    /// How many of the producer's markers the partition had when verification began.
    markers: usize,
}

kuorum_checks::tally! {
    committed: "transactions committed",
    aborted: "aborted",
    fenced: "producers fenced",
    elections: "coordinators",
    completed_again: "transactions completed again by a new coordinator",
}

/// Runs one seed from beginning to end.
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome<Tally> {
    runner::run(seed, options, || World::new(seed, options.trace).play())
}

/// A producer's request in flight.
struct PendingRequest {
    question: u64,
    want: Want,
}

struct World {
    queue: Queue<Event>,
    random: Random,
    clients: Vec<Client>,
    asked: Vec<Option<PendingRequest>>,
    /// When each producer's pause ends.
    paused: Vec<Duration>,
    /// The epoch of the coordinator that each producer asked last.
    known: Vec<u32>,
    coordinators: Coordinators<Shard<u64>>,
    /// The ids whose transaction was complete when the last coordinator was replaced.
    completed: Vec<(String, Producer)>,
    partitions: Vec<Partition>,
    /// Verifications that wait for a coordinator, by request number.
    leaders: BTreeMap<u64, PendingVerification>,
    questions: u64,
    numbers: u64,
    /// Whether each transaction committed, according to its producer's response.
    told: BTreeMap<u64, bool>,
    /// The clients that were given each producer id and epoch.
    holders: BTreeMap<(i64, i16), BTreeSet<usize>>,
    tally: Tally,
    trace: Option<Vec<String>>,
}

impl World {
    fn new(seed: u64, trace: bool) -> Self {
        let mut random = Random::new(seed ^ 0x7472_616e_7361);
        let mut queue = Queue::new();
        let new_shard = |now| Shard::new(Settings::default(), now);
        let coordinators = Coordinators::new(new_shard, &mut queue, &mut random);
        queue.plan(Duration::from_secs(2), Event::Breaks);
        let mut world = Self {
            queue,
            random,
            clients: Vec::new(),
            asked: Vec::new(),
            paused: Vec::new(),
            known: Vec::new(),
            coordinators,
            completed: Vec::new(),
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            leaders: BTreeMap::new(),
            questions: 0,
            numbers: 1,
            told: BTreeMap::new(),
            holders: BTreeMap::new(),
            tally: Tally::default(),
            trace: trace.then(Vec::new),
        };
        for id in 0..IDS {
            world.begin(id, Duration::ZERO);
        }
        world
    }

    /// Starts a producer with this transactional id, which fences any previous one.
    fn begin(&mut self, id: usize, after: Duration) {
        let version = match id {
            0 => 0,
            _ => RAISES_EPOCHS,
        };
        let client = self.clients.len();
        self.clients.push(Client::new(format!("id {id}"), version));
        self.asked.push(None);
        self.paused.push(Duration::ZERO);
        self.known.push(0);
        self.queue.plan(after, Event::Step { client });
    }

    fn elect(&mut self) {
        let ids = self
            .coordinators
            .current()
            .into_iter()
            .flat_map(Shard::iter);
        self.completed = ids
            .filter(|(_, known)| {
                matches!(known.state, State::CompleteCommit | State::CompleteAbort)
            })
            .map(|(id, known)| (id.to_owned(), known.producer))
            .collect();
        self.coordinators.elect(&mut self.queue, &mut self.random);
    }

    /// Counts the completed transactions that a new coordinator finds still prepared in the log.
    fn count_completed_again(&mut self) {
        let Some(shard) = self.coordinators.current() else {
            return;
        };
        for (id, producer) in self.completed.drain(..) {
            let known = shard.get(&id).filter(|known| known.producer == producer);
            self.tally.completed_again +=
                u64::from(known.is_some_and(|known| known.state.is_prepared()));
        }
    }

    fn is_hurt(&self) -> bool {
        self.queue.elapsed() < HURT
    }

    /// Returns a message's latency, which during faults is occasionally very high.
    fn latency(&mut self) -> Duration {
        let usual = Duration::from_micros(100 + self.random.below(3_000) as u64);
        match self.random.below(100) {
            0 if self.is_hurt() => Duration::from_millis(self.random.below(6_000) as u64),
            _ => usual,
        }
    }

    fn is_lost(&mut self) -> bool {
        self.random.below(100) == 0 && self.is_hurt()
    }

    fn play(mut self) -> Outcome<Tally> {
        while let Some(event) = self.queue.next(HEALED) {
            if let Some(trace) = &mut self.trace
                && !matches!(event, Event::Coordinator(coordinator::Event::Tick))
            {
                let at = self.queue.elapsed().as_secs_f64() * 1e3;
                trace.push(format!("{at:9.1} {event:?}"));
            }
            self.happens(event);
        }
        self.tally.elections = self.coordinators.elections();
        Outcome {
            tally: self.tally,
            digest: self.digest(),
            violation: self.judge(),
            trace: self.trace.unwrap_or_default(),
            ..Outcome::default()
        }
    }

    fn digest(&self) -> u64 {
        let mut digest = Digest::new(self.random.state());
        digest.mix_text(&format!("{:?} {:?}", self.partitions, self.told));
        digest.value()
    }

    fn judge(&self) -> Option<Violation> {
        let mut all: BTreeMap<u64, bool> = BTreeMap::new();
        for (number, partition) in self.partitions.iter().enumerate() {
            for (transaction, fate) in partition.fates() {
                let Some(fate) = fate else {
                    return Some(Violation {
                        checker: "nothing-stays-open",
                        what: format!("transaction {transaction} has no end in partition {number}"),
                    });
                };
                let known = *all.entry(transaction).or_insert(fate);
                let told = self.told.get(&transaction).copied().unwrap_or(known);
                if (known, told) != (fate, fate) {
                    return Some(Violation {
                        checker: "all-or-nothing",
                        what: format!(
                            "transaction {transaction} counts in partition {number}: {fate}; elsewhere: {known}; its \
                             producer was told: {told}"
                        ),
                    });
                }
            }
        }
        if let Some((producer, clients)) = self.holders.iter().find(|(_, all)| all.len() > 1) {
            return Some(Violation {
                checker: "one-producer-per-epoch",
                what: format!("producers {clients:?} were all given {producer:?}"),
            });
        }
        let is_idle = |id: usize| {
            let id = format!("id {id}");
            let mut clients = self.clients.iter();
            !clients.any(|client| client.id == id && !client.is_over)
        };
        let stuck = (0..IDS).find(|id| is_idle(*id)).map(|id| Violation {
            checker: "no-wedge",
            what: format!("nobody has id {id} in the end"),
        });
        let is_stuck = self.asked.iter().position(Option::is_some);
        stuck.or(is_stuck.map(|client| Violation {
            checker: "no-wedge",
            what: format!("producer {client} of {} waits", self.clients[client].id),
        }))
    }

    fn happens(&mut self, event: Event) {
        match event {
            Event::Step { client } => self.step(client),
            Event::Arrives { question, of, want } => self.arrives(question, of, want),
            Event::Verified { of, verdict } => self.verified(&of, verdict),
            Event::Answered { question, told } => self.answered(question, told),
            Event::GivesUp { question } => {
                self.answered(question, Err(ErrorCode::NetworkException));
            }
            Event::Coordinator(event) => {
                let heard = self
                    .coordinators
                    .happens(event, &mut self.queue, &mut self.random);
                self.count_completed_again();
                self.hear(heard);
            }
            Event::Outcome {
                markers,
                partition,
                epoch,
            } => self.outcome(markers, partition, epoch),
            Event::Taken {
                markers,
                partition,
                epoch,
            } => {
                let mut heard = Heard::default();
                self.coordinators.act(
                    epoch,
                    |shard, now, fx| {
                        let which = (TOPIC, partition);
                        shard.marked(&markers.id, markers.producer, which, now, fx);
                    },
                    &mut heard,
                    &mut self.queue,
                    &mut self.random,
                );
                self.hear(heard);
            }
            Event::Breaks => self.breaks(),
        }
    }

    fn step(&mut self, client: usize) {
        if self.asked[client].is_some() || self.clients[client].is_over {
            return;
        }
        let now = self.queue.elapsed();
        if self.paused[client] > now {
            let rest = self.paused[client] - now;
            return self.queue.plan(rest, Event::Step { client });
        }
        let begins = now < BUSY;
        let next = self.clients[client].next(begins, &mut self.numbers, &mut self.random);
        let Some(want) = next else {
            return;
        };
        self.questions += 1;
        let question = self.questions;
        self.asked[client] = Some(PendingRequest {
            question,
            want: want.clone(),
        });
        self.queue
            .plan(REQUEST_TIMEOUT, Event::GivesUp { question });
        if !self.is_lost() {
            let latency = self.latency();
            let of = client;
            self.queue
                .plan(latency, Event::Arrives { question, of, want });
        }
    }

    fn arrives(&mut self, question: u64, of: usize, want: Want) {
        let client = &self.clients[of];
        let waits = self.asked[of].as_ref();
        if client.version < RAISES_EPOCHS && waits.is_none_or(|asked| asked.question != question) {
            // Drop the late request. Before transaction version 2, it cannot be told from a request
            // of the next transaction (KAFKA-17754).
            return;
        }
        match want {
            Want::Request(ask) => {
                let id = client.id.clone();
                self.known[of] = self.ask(question, &id, ask, self.known[of]);
            }
            Want::Write(partition, written) => {
                let known = &mut self.partitions[partition as usize];
                let told = match known.takes(&written) {
                    Err(error) => Err(error),
                    Ok(true) => Ok(Response::Added),
                    Ok(false) => {
                        let markers = known.markers(written.producer);
                        return self.verify(PendingVerification {
                            question,
                            partition,
                            written,
                            markers,
                        });
                    }
                };
                self.answer(question, told);
            }
        }
    }

    /// Sends a request to a coordinator, and returns that coordinator's epoch.
    fn ask(&mut self, question: u64, id: &str, ask: Request, known: u32) -> u32 {
        let epoch = self.coordinators.find(known, &mut self.random);
        let mut heard = Heard::default();
        let asked = self.coordinators.act(
            epoch,
            |shard, now, fx| shard.request(id, ask, question, now, fx),
            &mut heard,
            &mut self.queue,
            &mut self.random,
        );
        if asked.is_none() {
            let loads = Err(ErrorCode::CoordinatorLoadInProgress);
            heard.answers.push((question, loads));
        }
        self.hear(heard);
        epoch
    }

    /// Asks the coordinator to verify that the partition is in the transaction, or to add it.
    fn verify(&mut self, of: PendingVerification) {
        let Written { id, producer, .. } = of.written.clone();
        if of.written.adds {
            self.questions += 1;
            let question = self.questions;
            let partitions = Partitions::from([(TOPIC.to_owned(), [of.partition].into())]);
            self.leaders.insert(question, of);
            let add = Request::Add(Add {
                producer,
                partitions,
                version: RAISES_EPOCHS,
            });
            self.ask(question, &id, add, 0);
            return;
        }
        let epoch = self.coordinators.find(0, &mut self.random);
        let partition = of.partition;
        let verdict = self.coordinators.act(
            epoch,
            |shard, _, _| shard.verify(&id, producer, TOPIC, partition),
            &mut Heard::default(),
            &mut self.queue,
            &mut self.random,
        );
        let verdict = verdict.unwrap_or(Err(ErrorCode::CoordinatorLoadInProgress));
        let latency = self.latency();
        self.queue.plan(latency, Event::Verified { of, verdict });
    }

    fn verified(&mut self, of: &PendingVerification, verdict: Result<(), ErrorCode>) {
        let known = &mut self.partitions[of.partition as usize];
        let told = match verdict {
            Err(error) => Err(error),
            // A marker arrived during verification, and may have ended this transaction. With
            // transaction version 2, the epoch bump would reveal that instead.
            Ok(()) if !of.written.adds && known.markers(of.written.producer) != of.markers => {
                Err(ErrorCode::TransactionAbortable)
            }
            Ok(()) => known.takes(&of.written).map(|is_taken| {
                if !is_taken {
                    known.append(&of.written);
                }
                Response::Added
            }),
        };
        self.answer(of.question, told);
    }

    fn hear(&mut self, heard: Heard<Shard<u64>>) {
        for (question, told) in heard.answers {
            match self.leaders.remove(&question) {
                Some(of) => {
                    let verdict = told.map(drop);
                    let latency = self.latency();
                    self.queue.plan(latency, Event::Verified { of, verdict });
                }
                None => self.answer(question, told),
            }
        }
        for (epoch, event) in heard.events {
            let transaction::Event::Decided(markers) = event else {
                continue;
            };
            let markers = Arc::new(markers);
            for partition in markers.partitions.values().flatten() {
                let outcome = Event::Outcome {
                    markers: Arc::clone(&markers),
                    partition: *partition,
                    epoch,
                };
                let latency = self.latency();
                self.queue.plan(latency, outcome);
            }
        }
    }

    fn outcome(&mut self, markers: Arc<Markers>, partition: i32, epoch: u32) {
        if !self.coordinators.is_led(epoch) {
            return;
        }
        let known = &mut self.partitions[partition as usize];
        // Sometimes the leader is unavailable, or its response is lost.
        let is_there = self.random.below(20) > 0;
        let is_taken = is_there && known.mark(&markers, epoch);
        let (after, event) = match is_taken && self.random.below(20) > 0 {
            true => (
                self.latency(),
                Event::Taken {
                    markers,
                    partition,
                    epoch,
                },
            ),
            false => (
                RETRY,
                Event::Outcome {
                    markers,
                    partition,
                    epoch,
                },
            ),
        };
        self.queue.plan(after, event);
    }

    fn answer(&mut self, question: u64, told: Told) {
        if !self.is_lost() {
            let latency = self.latency();
            self.queue.plan(latency, Event::Answered { question, told });
        }
    }

    fn answered(&mut self, question: u64, told: Told) {
        let waits = |asked: &Option<PendingRequest>| {
            let asked = asked.as_ref();
            asked.is_some_and(|asked| asked.question == question)
        };
        let Some(client) = self.asked.iter().position(waits) else {
            return;
        };
        let now = self.queue.elapsed();
        if self.paused[client] > now {
            let rest = self.paused[client] - now;
            return self.queue.plan(rest, Event::Answered { question, told });
        }
        let Some(asked) = self.asked[client].take() else {
            return;
        };
        let is_refused = told.is_err();
        if let Ok(Response::Producer(given)) = told {
            let holders = self.holders.entry((given.id.0, given.epoch.0));
            holders.or_default().insert(client);
        }
        if let Some((transaction, is_commit)) = self.clients[client].hear(&asked.want, told) {
            self.told.insert(transaction, is_commit);
            let count = match is_commit {
                true => &mut self.tally.committed,
                false => &mut self.tally.aborted,
            };
            *count += 1;
        }
        if self.clients[client].is_over {
            self.tally.fenced += 1;
            self.replace(client);
        }
        let rest = match is_refused {
            true => Duration::from_millis(20),
            false => Duration::from_millis(self.random.below(200) as u64),
        };
        self.queue.plan(rest, Event::Step { client });
    }

    /// Replaces a fenced producer, unless another one already uses its transactional id.
    fn replace(&mut self, over: usize) {
        let id = self.clients[over].id.clone();
        let mut clients = self.clients.iter();
        if clients.any(|client| client.id == id && !client.is_over) {
            return;
        }
        let number = (0..IDS).find(|number| format!("id {number}") == id);
        self.begin(number.unwrap_or(0), Duration::from_millis(500));
    }

    fn breaks(&mut self) {
        if !self.is_hurt() {
            return;
        }
        let next = Duration::from_millis(200 + self.random.below(4_000) as u64);
        self.queue.plan(next, Event::Breaks);
        match self.random.below(3) {
            0 => self.elect(),
            1 => {
                let client = self.random.below(self.clients.len());
                let long = Duration::from_millis(self.random.below(25_000) as u64);
                let until = (self.queue.elapsed() + long).min(HURT);
                self.paused[client] = self.paused[client].max(until);
            }
            _ => {
                let id = self.random.below(IDS);
                self.begin(id, Duration::ZERO);
            }
        }
    }
}
