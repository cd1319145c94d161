//! The consumer group world: the coordinator's state machine on a simulated partition, with members
//! that follow the protocol. It is judged by the same checkers as real processes.
//!
//! Brokers are killed, paused or isolated from each other, leadership moves, and brokers learn of
//! it late. Messages are lost or arrive after a timeout. Members die, pause and leave. After
//! healing, every record must be read and committed. In half the seeds members commit in
//! transactions, and each record must be processed in exactly one committed transaction.

mod coordinators;
pub mod orders;
mod requests;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::transaction::Producer;

use super::queue::Queue;
use super::random::Random;
use super::runner::{self, Options, Outcome};
use crate::checkers::Violation;
use coordinators::Coordinators;
use kuorum_checks::checkers::{self, Run};
use kuorum_checks::history::{Entry, Event as Noted, Membership};
use kuorum_checks::member::{Member, MemberRequest, MemberResponse, Subscription};
use kuorum_checks::seeds::Digest;
use transactions::{Processed, Transactions};

const GROUP: &str = "readers";
const TOPIC: &str = "records";
const MEMBERS: usize = 3;
/// The index of a client that never joins, and occasionally fetches the group's offsets.
const OUTSIDER: usize = MEMBERS;
const PARTITIONS: i32 = 12;
const SESSION: Duration = Duration::from_secs(6);
const REBALANCE: Duration = Duration::from_secs(10);

/// When faults stop.
const HURT: Duration = Duration::from_secs(90);
/// The deadline for reading and committing all records.
const HEALED: Duration = Duration::from_secs(150);
/// The timeout of requests that do not wait for a rebalance.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A scheduled event.
#[derive(Debug)]
enum Event {
    /// A member takes its next step.
    Step { member: usize, life: u32 },
    /// A request reaches a broker, possibly as part of a transaction.
    Arrives {
        to: ProcessId,
        question: u64,
        ask: MemberRequest,
        producer: Option<Producer>,
    },
    /// A response reaches a member.
    Answered { question: u64, told: MemberResponse },
    /// A request times out.
    GivesUp { question: u64 },
    /// An event at a broker.
    Broker {
        at: ProcessId,
        what: coordinators::Event,
    },
    /// The transaction coordinator expires transactions and sends markers.
    Transactions,
    /// The controllers check that the leader is alive.
    Controllers,
    /// A record is written.
    Produce,
    /// A fault is injected.
    Breaks,
}

/// One incarnation of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessId {
    broker: usize,
    life: u32,
}

/// A member and its request in flight.
struct Client {
    member: Member,
    life: u32,
    paused: Duration,
    coordinator: Option<ProcessId>,
    /// The number of its current connection to the coordinator.
    connection: u64,
    /// The producer id and epoch of its next transaction.
    producer: Option<Producer>,
    asked: Option<PendingRequest>,
}

struct PendingRequest {
    /// For a transactional commit: the producer, the processed ranges, and whether the offsets have
    /// been written yet.
    transaction: Option<(Producer, Processed, bool)>,
    question: u64,
    ask: MemberRequest,
    to: ProcessId,
    sent: f64,
}

kuorum_checks::tally! {
    read: "records read",
    commits: "commits",
    generations: "assignments",
    failovers: "coordinators",
    given_up: "members expelled",
    faults: "faults",
}

/// Runs one seed from beginning to end.
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome<Tally> {
    runner::run(seed, options, || World::new(seed, options.trace).play())
}

struct World {
    queue: Queue<Event>,
    random: Random,
    clients: Vec<Client>,
    coordinators: Coordinators,
    /// Set if members commit offsets in transactions.
    transactions: Option<Transactions>,
    questions: u64,
    /// The end offset of each partition.
    ends: BTreeMap<i32, i64>,
    entries: Vec<Entry>,
    tally: Tally,
    trace: Option<Vec<String>>,
}

impl World {
    fn new(seed: u64, trace: bool) -> Self {
        let mut random = Random::new(seed ^ 0x6772_6f75_7073);
        let mut queue = Queue::new();
        let coordinators = Coordinators::new(&mut queue, &mut random);
        queue.plan(Duration::ZERO, Event::Controllers);
        queue.plan(Duration::from_secs(1), Event::Produce);
        queue.plan(Duration::from_secs(8), Event::Breaks);
        let transactions = (random.below(2) == 0).then(Transactions::default);
        if transactions.is_some() {
            queue.plan(Duration::ZERO, Event::Transactions);
        }
        let mut world = Self {
            queue,
            random,
            clients: Vec::new(),
            coordinators,
            transactions,
            questions: 0,
            ends: (0..PARTITIONS).map(|partition| (partition, 0)).collect(),
            entries: Vec::new(),
            tally: Tally::default(),
            trace: trace.then(Vec::new),
        };
        world.note(Noted::Group {
            group: GROUP.into(),
            happened: Membership::Subscribes {
                topic: TOPIC.into(),
                session_timeout: SESSION.as_secs_f64() * 1e3,
                rebalance_timeout: REBALANCE.as_secs_f64() * 1e3,
            },
        });
        for number in 0..=OUTSIDER {
            let client = new_client(number, 0);
            world.clients.push(client);
            world.wake(number, Duration::ZERO);
        }
        world
    }

    fn at(&self) -> f64 {
        self.queue.elapsed().as_secs_f64() * 1e3
    }

    fn note(&mut self, event: Noted) {
        let at = self.at();
        if let Some(trace) = &mut self.trace
            && !matches!(event, Noted::Polled { .. } | Noted::Assigned { .. })
        {
            trace.push(format!("{at:9.1} {event:?}"));
        }
        self.entries.push(Entry { at, event });
    }

    fn fault(&mut self, fault: &str, target: String, begins: bool) {
        self.tally.faults += u64::from(begins);
        self.note(Noted::Fault {
            fault: fault.to_owned(),
            target,
            begins,
        });
    }

    /// Returns a message's latency, which during faults is occasionally very high.
    fn latency(&mut self, question: u64) -> Duration {
        let usual = 100 + self.random.below(3_000) as u64;
        match self.random.below(200) {
            0 if self.is_hurt() => {
                let long = Duration::from_millis(self.random.below(15_000) as u64);
                self.keeps_waiting("late", question, long);
                long
            }
            _ => Duration::from_micros(usual),
        }
    }

    /// Records a delayed JoinGroup or SyncGroup as a fault, so that checkers excuse the wait.
    fn keeps_waiting(&mut self, fault: &str, question: u64, long: Duration) {
        let Some(member) = self.who_asked(question) else {
            return;
        };
        let client = &self.clients[member];
        let asked = client.asked.as_ref();
        if asked.is_some_and(|asked| {
            matches!(asked.ask, MemberRequest::Join(_) | MemberRequest::Sync(_))
        }) {
            let name = client.member.name.to_string();
            self.fault(fault, name.clone(), true);
            self.later(fault, name, long);
        }
    }

    fn is_hurt(&self) -> bool {
        self.queue.elapsed() < HURT
    }

    fn play(mut self) -> Outcome<Tally> {
        while let Some(event) = self.queue.next(HEALED) {
            self.happens(event);
        }
        let mut violation = self.unfinished();
        for happened in self.coordinators.logged() {
            let group = GROUP.into();
            self.note(Noted::Group { group, happened });
        }
        // The ends of some faults were recorded in advance.
        self.entries.sort_by(|a, b| a.at.total_cmp(&b.at));
        let run = Run {
            entries: &self.entries,
            allowed: &[],
            repeating: &[],
        };
        // Prefer a safety violation, which explains more than a failure to finish.
        let wrong = checkers::of_groups().find_map(|rule| {
            let what = (rule.check)(&run).into_iter().next()?;
            let checker = rule.name;
            Some(Violation { checker, what })
        });
        let twice = self.transactions.take().and_then(|all| all.wrong);
        violation = wrong.or(twice).or(violation);
        self.tally.failovers = self.coordinators.failovers();
        Outcome {
            tally: self.tally,
            digest: self.digest(),
            violation,
            trace: self.trace.unwrap_or_default(),
            ..Outcome::default()
        }
    }

    fn digest(&self) -> u64 {
        let mut digest = Digest::new(self.random.state());
        for entry in &self.entries {
            digest.mix_text(&format!("{entry:?}"));
        }
        digest.value()
    }

    /// Checks that all records are read and committed a minute after the last fault.
    fn unfinished(&self) -> Option<Violation> {
        let mut owned = BTreeMap::new();
        for client in &self.clients {
            let read = client.member.reads().into_iter().flatten();
            owned.extend(read.filter(|_| client.member.is_committed()));
        }
        (owned != self.ends.iter().collect()).then(|| Violation {
            checker: "no-wedge",
            what: format!(
                "a minute after the last fault the members have read and committed {owned:?} of {:?}",
                self.ends
            ),
        })
    }

    fn happens(&mut self, event: Event) {
        // A paused broker handles its events in order when it resumes.
        if let Event::Arrives { to: place, .. } | Event::Broker { at: place, .. } = &event
            && let Some(rest) = self
                .coordinators
                .stands_still(*place, &event, self.queue.elapsed())
        {
            return self.queue.plan(rest, event);
        }
        match event {
            Event::Step { member, life } => self.step(member, life),
            Event::Arrives {
                to,
                question,
                ask,
                producer,
            } => self.arrives(to, question, ask, producer),
            Event::Answered { question, told } => self.answered(question, Some(told)),
            Event::GivesUp { question } => self.answered(question, None),
            Event::Broker { at, what } => {
                let answers =
                    self.coordinators
                        .happens(at, what, &mut self.queue, &mut self.random);
                self.send(answers);
            }
            Event::Transactions => {
                let (queue, random) = (&mut self.queue, &mut self.random);
                let now = queue.elapsed();
                if let Some(transactions) = &mut self.transactions {
                    transactions.tick(now, |producer, committed| {
                        let coordinators = &mut self.coordinators;
                        coordinators.end_transaction(producer, committed, queue, random)
                    });
                }
                queue.plan(Duration::from_millis(20), Event::Transactions);
            }
            Event::Controllers => {
                self.coordinators
                    .look_after(&mut self.queue, &mut self.random);
                self.queue
                    .plan(Duration::from_millis(100), Event::Controllers);
            }
            Event::Produce => self.produce(),
            Event::Breaks => self.breaks(),
        }
    }

    fn produce(&mut self) {
        let partition = self.random.below(PARTITIONS as usize) as i32;
        *self.ends.entry(partition).or_default() += 1;
        if self.is_hurt() {
            self.queue.plan(Duration::from_millis(20), Event::Produce);
        }
    }

    fn wake(&mut self, member: usize, after: Duration) {
        let life = self.clients[member].life;
        self.queue.plan(after, Event::Step { member, life });
    }

    fn step(&mut self, number: usize, life: u32) {
        let now = self.queue.now();
        let client = &mut self.clients[number];
        if client.life != life || client.asked.is_some() {
            return;
        }
        if client.paused > self.queue.elapsed() {
            let rest = client.paused - self.queue.elapsed();
            return self.wake(number, rest);
        }
        self.read(number);
        let client = &mut self.clients[number];
        let Some(to) = client.coordinator else {
            client.coordinator = self.coordinators.find(&mut self.random, now.monotonic.0);
            client.connection += 1;
            let wait = Duration::from_millis(if client.coordinator.is_some() { 1 } else { 50 });
            return self.wake(number, wait);
        };
        match client.member.next(now.monotonic) {
            Ok(ask) => self.ask(number, to, ask),
            Err(until) => {
                let wait = until.since(now.monotonic);
                self.wake(
                    number,
                    wait.clamp(Duration::from_millis(1), Duration::from_millis(100)),
                );
            }
        }
    }

    /// Consumes a random number of the available records.
    fn read(&mut self, number: usize) {
        let member = &self.clients[number].member;
        let name = Arc::clone(&member.name);
        let positions = member.reads().cloned().unwrap_or_default();
        for (partition, position) in positions {
            let end = self.ends[&partition];
            let until = end.min(position + self.random.below(20) as i64);
            for offset in position..until {
                self.tally.read += 1;
                self.note(Noted::Polled {
                    reader: Arc::clone(&name),
                    topic: TOPIC.into(),
                    partition,
                    offset,
                    leader_epoch: 0,
                    id: offset as u64 * 100 + partition as u64,
                });
            }
            self.clients[number].member.has_read(partition, until);
        }
    }

    fn breaks(&mut self) {
        if !self.is_hurt() {
            return;
        }
        let next = Duration::from_millis(200 + self.random.below(9_000) as u64);
        self.queue.plan(next, Event::Breaks);
        let rest = HURT.saturating_sub(self.queue.elapsed());
        let long = Duration::from_millis(300 + self.random.below(12_000) as u64).min(rest);
        let number = self.random.below(MEMBERS);
        match self.random.below(8) {
            0 | 1 => self.replace(number, long),
            2 | 3 => {
                let client = &mut self.clients[number];
                client.paused = client.paused.max(self.queue.elapsed() + long);
                let name = client.member.name.to_string();
                self.fault("paused", name.clone(), true);
                self.later("paused", name, long);
            }
            4 => self.clients[number].member.leave(),
            _ => {
                let (fault, broker) =
                    self.coordinators
                        .breaks(long, &mut self.queue, &mut self.random);
                let target = format!("broker {}", broker + 1);
                self.fault(fault, target.clone(), true);
                self.later(fault, target, long);
            }
        }
    }

    /// Records in advance that a fault ends after `after`.
    fn later(&mut self, fault: &str, target: String, after: Duration) {
        let at = self.at() + after.as_secs_f64() * 1e3;
        self.entries.push(Entry {
            at,
            event: Noted::Fault {
                fault: fault.to_owned(),
                target,
                begins: false,
            },
        });
    }

    /// Kills a member without a LeaveGroup, and starts a replacement after `after`.
    fn replace(&mut self, number: usize, after: Duration) {
        let life = self.clients[number].life + 1;
        let member = Arc::clone(&self.clients[number].member.name);
        self.fault("down", member.to_string(), true);
        self.later("down", member.to_string(), after);
        self.note(Noted::Group {
            group: GROUP.into(),
            happened: Membership::Left { member },
        });
        self.clients[number] = new_client(number, life);
        self.wake(number, after);
    }
}

fn new_client(number: usize, life: u32) -> Client {
    let subscription = Subscription {
        group: GROUP.into(),
        topic: TOPIC.into(),
        partitions: PARTITIONS,
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        heartbeat_interval: Duration::from_secs(1),
        commit_interval: Duration::from_millis(500),
    };
    let member = match number {
        OUTSIDER => Member::outsider(&format!("outsider {life}"), subscription),
        _ => Member::new(&format!("member {}.{life}", number + 1), subscription),
    };
    Client {
        member,
        life,
        paused: Duration::ZERO,
        coordinator: None,
        connection: 0,
        producer: None,
        asked: None,
    }
}
