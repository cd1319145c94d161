//! Explores every order of events for two members, two partitions, one coordinator change and a
//! bounded number of faults. Nothing is random, and each state is visited once.
//!
//! Steps that nobody else can observe are merged: requests and responses arrive at once. Time
//! passes only when nothing else can happen, or as a fault.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::{Effects, Machine, Outcome, Settings, Shard};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Monotonic, Now, Timestamp};

use super::requests::{commits_in, put};
use super::{GROUP, TOPIC};
use crate::checkers::Violation;
use kuorum_checks::checkers::{self, Checker, Run};
use kuorum_checks::history::{Entry, Event as Noted, Membership};
use kuorum_checks::member::{Member, MemberRequest, MemberResponse, Subscription};

const MEMBERS: usize = 2;
const PARTITIONS: i32 = 2;
/// The number of records in each partition.
const RECORDS: i64 = 2;
const SESSION: Duration = Duration::from_secs(6);
const REBALANCE: Duration = Duration::from_secs(8);
/// Longer than a session.
const LONG: Duration = Duration::from_secs(9);
const TICK: Duration = Duration::from_secs(1);
/// The deadline by which the group must have recovered from all faults.
const OVER: Duration = Duration::from_secs(120);

/// A state transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// A member sends its next request. If its positions are committed, it first reads one record
    /// from each of its partitions.
    Asks(usize),
    /// A member sends a heartbeat.
    Beats(usize),
    /// The oldest uncommitted batch is replicated.
    Replicated,
    /// The old coordinator learns that it was replaced.
    Resigns,
    /// Time advances, because only a session or rebalance timeout can make progress.
    Passes,
    /// Another broker becomes coordinator, and keeps this many uncommitted batches.
    FailsOver(usize),
    /// A member sends a request whose response is lost.
    Unheard(usize),
    /// A member dies and is replaced.
    Dies(usize),
    /// A member sends LeaveGroup and is replaced.
    Leaves(usize),
    /// A member pauses for longer than its session timeout.
    Sleeps(usize),
    /// The coordinator pauses for longer than the session timeout.
    Freezes,
}

/// Identifies a member's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Question {
    member: usize,
    round: u32,
}

#[derive(Clone, Debug)]
struct Client {
    member: Member,
    life: u32,
    /// Incremented when a request is abandoned, so that its late response is ignored.
    round: u32,
    /// How many member ids it has requested.
    ids: u32,
    asked: Option<MemberRequest>,
    sent: Duration,
    /// The index of the coordinator that it sends requests to.
    knows: usize,
    sleeps_until: Duration,
}

#[derive(Debug)]
struct Batch {
    number: u64,
    records: Vec<(Bytes, Option<Bytes>)>,
    hash: u64,
}

#[derive(Clone)]
struct State {
    now: Duration,
    /// The original coordinator and its successor.
    coordinators: [Option<Shard<Question>>; 2],
    leader: usize,
    log: Vec<Arc<Batch>>,
    committed: usize,
    /// The number of responses sent.
    answered: usize,
    clients: [Client; MEMBERS],
    /// How many more faults may be injected.
    mishaps: usize,
    history: Vec<Entry>,
}

/// The size of an exploration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Explored {
    pub states: usize,
    pub events: usize,
    /// The number of final states, in which all records are read and committed.
    pub ends: usize,
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} states by {} events, {} ends",
            self.states, self.events, self.ends
        )
    }
}

/// The transition that led to a state, kept to report the path to a violation.
struct Step {
    before: usize,
    event: Event,
}

/// Explores every order of events with up to `mishaps` faults. One fault gives millions of states.
///
/// # Errors
/// The first violation, with the events that lead to it.
pub fn explore(mishaps: usize) -> Result<Explored, Violation> {
    let rules: Vec<&Checker> = checkers::of_groups().collect();
    let mut explored = Explored::default();
    let mut seen = HashSet::new();
    let mut steps: Vec<Step> = Vec::new();
    let mut open = vec![(usize::MAX, State::new(mishaps))];
    while let Some((step, state)) = open.pop() {
        let same = state.fingerprint();
        let mut is_end = true;
        for event in state.events() {
            let waits = is_end && !state.is_settled();
            if event == Event::Passes && !waits {
                continue;
            }
            let mut next = state.clone();
            if !next.happens(event) {
                continue;
            }
            let found = next.fingerprint();
            if found == same {
                continue;
            }
            is_end = false;
            explored.events += 1;
            let wrong = next.wrong(&state, &rules);
            let is_new = seen.insert(found);
            if !is_new && wrong.is_none() {
                continue;
            }
            steps.push(Step {
                before: step,
                event,
            });
            if let Some((checker, what)) = wrong {
                let what = format!("{what}, after {:?}", told(&steps));
                return Err(Violation { checker, what });
            }
            open.push((steps.len() - 1, next));
        }
        explored.states += 1;
        explored.ends += usize::from(is_end);
    }
    Ok(explored)
}

/// The events that lead to the last step.
fn told(steps: &[Step]) -> Vec<Event> {
    let mut events = Vec::new();
    let mut next = steps.last();
    while let Some(step) = next {
        events.push(step.event);
        next = steps.get(step.before);
    }
    events.reverse();
    events
}

impl State {
    fn new(mishaps: usize) -> Self {
        let mut state = Self {
            now: Duration::ZERO,
            coordinators: [None, None],
            leader: 0,
            log: Vec::new(),
            committed: 0,
            answered: 0,
            clients: std::array::from_fn(|number| new_client(number, 0, 0, 0)),
            mishaps,
            history: Vec::new(),
        };
        state.coordinators[0] = Some(state.load());
        state.note(Noted::Group {
            group: GROUP.into(),
            happened: Membership::Subscribes {
                topic: TOPIC.into(),
                session_timeout: SESSION.as_secs_f64() * 1e3,
                rebalance_timeout: REBALANCE.as_secs_f64() * 1e3,
            },
        });
        for number in 0..MEMBERS {
            state.tell(number);
        }
        state
    }

    fn clock(&self) -> Now {
        Now {
            monotonic: Monotonic(Duration::from_secs(1_000) + self.now),
            wall: Timestamp(1_750_000_000_000 + self.now.as_millis() as i64),
        }
    }

    fn load(&self) -> Shard<Question> {
        let settings = Settings {
            initial_rebalance_delay: Duration::ZERO,
            ..Settings::default()
        };
        let now = self.clock();
        let mut shard = Shard::new(settings, now);
        for (key, value) in self.log.iter().flat_map(|batch| &batch.records) {
            let replayed = shard.replay(key, value.as_ref(), now);
            replayed.expect("what a shard has written can be read");
        }
        shard.loaded(now, &mut Effects::default());
        shard
    }

    /// Returns the candidate events. Some may turn out to have no effect.
    fn events(&self) -> Vec<Event> {
        if self.history.len() == 1 + MEMBERS && self.clients.iter().all(|one| one.ids == 0) {
            // The members are symmetric, so member 0 can always go first.
            return vec![Event::Asks(0)];
        }
        let mut events: Vec<Event> = (0..MEMBERS).map(Event::Asks).collect();
        events.extend((0..MEMBERS).map(Event::Beats));
        // `Passes` must follow the other ordinary events: it applies only if none of them does.
        events.extend([Event::Replicated, Event::Resigns, Event::Passes]);
        if self.leader == 0 {
            let pending = self.log.len() - self.committed;
            events.extend((0..=pending).map(Event::FailsOver));
        }
        if self.mishaps > 0 {
            for member in 0..MEMBERS {
                events.extend([
                    Event::Unheard(member),
                    Event::Dies(member),
                    Event::Leaves(member),
                    Event::Sleeps(member),
                ]);
            }
            events.push(Event::Freezes);
        }
        events
    }

    /// Whether all records are read and all their commits acknowledged.
    fn is_settled(&self) -> bool {
        let reads = self.clients.iter().flat_map(|client| client.member.reads());
        let read = reads.flatten().filter(|(_, until)| **until == RECORDS);
        self.committed == self.log.len()
            && read.count() == PARTITIONS as usize
            && self
                .clients
                .iter()
                .all(|client| client.member.is_committed() && client.sleeps_until <= self.now)
    }

    /// Applies an event, and returns whether it had any effect.
    fn happens(&mut self, event: Event) -> bool {
        match event {
            Event::Asks(number) => return self.asks(number, true),
            Event::Beats(number) => return self.beats(number),
            Event::Replicated => {
                let Some(batch) = self.log.get(self.committed) else {
                    return false;
                };
                let number = batch.number;
                self.committed += 1;
                self.act(self.leader, |shard, now, fx| {
                    shard.written(number, Ok(()), now, fx);
                });
            }
            Event::Resigns => {
                if self.leader == 0 {
                    return false;
                }
                let Some(shard) = self.coordinators[0].take() else {
                    return false;
                };
                let mut fx = Effects::default();
                shard.resign(&mut fx);
                self.answer(0, fx.responses);
            }
            Event::Passes => {
                let (answered, log) = (self.answered, self.log.len());
                while self.now <= OVER && (self.answered, self.log.len()) == (answered, log) {
                    self.pass(TICK);
                    for number in 0..MEMBERS {
                        self.beats(number);
                    }
                    let asks = |number| self.clone().asks(number, true);
                    if self.is_settled() || (0..MEMBERS).any(asks) {
                        break;
                    }
                }
            }
            Event::FailsOver(survive) => {
                self.log.truncate(self.committed + survive);
                self.committed = self.log.len();
                self.leader = 1;
                self.coordinators[1] = Some(self.load());
                self.fault("moved", "broker 1", Duration::ZERO);
            }
            Event::Unheard(number) => {
                if self.clients[number].asked.is_none() && !self.asks(number, false) {
                    return false;
                }
                self.mishap();
                self.gives_up(number);
            }
            Event::Dies(number) => {
                self.mishap();
                let member = Arc::clone(&self.clients[number].member.name);
                self.fault("down", &member, Duration::ZERO);
                self.note(Noted::Group {
                    group: GROUP.into(),
                    happened: Membership::Left { member },
                });
                self.replace(number);
            }
            Event::Leaves(number) => {
                let client = &mut self.clients[number];
                if client.asked.is_some() || client.member.reads().is_none() {
                    return false;
                }
                client.member.leave();
                self.mishap();
                let name = self.clients[number].member.name.to_string();
                self.fault("leaves", &name, Duration::ZERO);
            }
            Event::Sleeps(number) => {
                self.mishap();
                self.clients[number].sleeps_until = self.now + LONG;
                let name = self.clients[number].member.name.to_string();
                self.fault("paused", &name, LONG);
            }
            Event::Freezes => {
                self.mishap();
                let target = format!("broker {}", self.leader + 1);
                self.fault("paused", &target, LONG);
                self.now += LONG;
                self.pass(Duration::ZERO);
            }
        }
        true
    }

    fn mishap(&mut self) {
        self.mishaps -= 1;
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        for which in 0..self.coordinators.len() {
            self.act(which, |shard, now, fx| shard.tick(now, fx));
        }
    }

    fn asks(&mut self, number: usize, is_heard: bool) -> bool {
        let now = self.clock();
        let client = &self.clients[number];
        if client.asked.is_some() || client.sleeps_until > self.now {
            return false;
        }
        if client.member.is_committed() {
            self.read(number);
        }
        let client = &mut self.clients[number];
        let Ok(ask) = client.member.next(now.monotonic) else {
            return false;
        };
        self.puts(number, ask, is_heard);
        true
    }

    fn beats(&mut self, number: usize) -> bool {
        let client = &self.clients[number];
        if client.asked.is_some() || client.sleeps_until > self.now {
            return false;
        }
        let Some(ask) = client.member.heartbeat() else {
            return false;
        };
        self.puts(number, ask, true);
        true
    }

    fn puts(&mut self, number: usize, ask: MemberRequest, is_heard: bool) {
        let client = &mut self.clients[number];
        client.asked = Some(ask.clone());
        client.sent = self.now;
        let question = Question {
            member: number,
            round: client.round,
        };
        if !is_heard {
            // Ignore the response.
            client.round += 1;
        }
        if matches!(&ask, MemberRequest::Join(join) if join.member_id.is_empty()) {
            client.ids += 1;
        }
        let unique = format!("{}.{}", client.life, client.ids);
        let which = client.knows;
        let mut told = Some(MemberResponse::Outcome(Err(ErrorCode::NotCoordinator)));
        self.act(which, |shard, now, fx| {
            told = put(shard, ask, question, unique, now, fx);
        });
        if let Some(told) = told {
            self.hears(which, question, told);
        }
    }

    /// Reads one record from each assigned partition.
    fn read(&mut self, number: usize) {
        let member = &self.clients[number].member;
        let name = Arc::clone(&member.name);
        for (partition, offset) in member.reads().cloned().unwrap_or_default() {
            if offset == RECORDS {
                continue;
            }
            let polled = Noted::Polled {
                reader: Arc::clone(&name),
                topic: TOPIC.into(),
                partition,
                offset,
                leader_epoch: 0,
                id: 0,
            };
            // Record only the first read of each record by this member.
            if self.history.iter().all(|entry| entry.event != polled) {
                self.note(polled);
            }
            self.clients[number].member.has_read(partition, offset + 1);
        }
    }

    fn gives_up(&mut self, number: usize) {
        let client = &mut self.clients[number];
        let round = client.round;
        let which = client.knows;
        let question = Question {
            member: number,
            round,
        };
        let lost = MemberResponse::Outcome(Err(ErrorCode::NetworkException));
        self.hears(which, question, lost);
        self.clients[number].round += 1;
    }

    /// Runs `act` on a coordinator, if it exists, and appends its writes.
    fn act(
        &mut self,
        which: usize,
        act: impl FnOnce(&mut Shard<Question>, Now, &mut Effects<Question>),
    ) {
        let now = self.clock();
        let Some(shard) = &mut self.coordinators[which] else {
            return;
        };
        let mut fx = Effects::default();
        act(shard, now, &mut fx);
        // The writes of a deposed coordinator are never replicated.
        if which == self.leader {
            let batches = fx.writes.into_iter().map(|write| {
                Arc::new(Batch {
                    number: write.number,
                    hash: hash(&write.records),
                    records: write.records,
                })
            });
            self.log.extend(batches);
        }
        self.answer(which, fx.responses);
    }

    fn answer(&mut self, which: usize, answers: Vec<(Question, Outcome)>) {
        self.answered += answers.len();
        for (question, outcome) in answers {
            self.hears(which, question, MemberResponse::from(outcome));
        }
    }

    fn hears(&mut self, which: usize, question: Question, told: MemberResponse) {
        let leader = self.leader;
        let client = &mut self.clients[question.member];
        if client.round != question.round {
            return;
        }
        let Some(asked) = client.asked.take() else {
            return;
        };
        let sent = client.sent.as_secs_f64() * 1e3;
        if client.member.hear(&asked, told, which as i32 + 1, sent) {
            client.knows = leader;
        }
        self.tell(question.member);
        if self.clients[question.member].member.has_left() {
            self.replace(question.member);
        }
    }

    fn replace(&mut self, number: usize) {
        let before = &self.clients[number];
        let (life, round) = (before.life + 1, before.round + 1);
        self.clients[number] = new_client(number, life, round, self.leader);
        self.tell(number);
    }

    /// Moves a member's events into the history.
    fn tell(&mut self, number: usize) {
        for happened in std::mem::take(&mut self.clients[number].member.happened) {
            let group = GROUP.into();
            self.note(Noted::Group { group, happened });
        }
    }

    fn note(&mut self, event: Noted) {
        self.note_at(self.now, event);
    }

    fn note_at(&mut self, at: Duration, event: Noted) {
        let at = at.as_secs_f64() * 1e3;
        self.history.push(Entry { at, event });
    }

    fn fault(&mut self, fault: &str, target: &str, long: Duration) {
        for (at, begins) in [(self.now, true), (self.now + long, false)] {
            let fault = fault.to_owned();
            let target = target.to_owned();
            self.note_at(
                at,
                Noted::Fault {
                    fault,
                    target,
                    begins,
                },
            );
        }
    }

    /// Returns a violation that the step from `before` introduced.
    fn wrong(&self, before: &Self, rules: &[&Checker]) -> Option<(&'static str, String)> {
        if self.now > OVER {
            return Some(("no-wedge", "the group does not come to rest".to_owned()));
        }
        if self.history.len() == before.history.len() && self.committed == before.committed {
            return None;
        }
        let committed = self.log[..self.committed].iter();
        let logged = commits_in(committed.flat_map(|batch| &batch.records));
        let logged = logged.into_iter().map(|happened| Entry {
            at: self.now.as_secs_f64() * 1e3,
            event: Noted::Group {
                group: GROUP.into(),
                happened,
            },
        });
        let entries: Vec<Entry> = self.history.iter().cloned().chain(logged).collect();
        let run = Run {
            entries: &entries,
            allowed: &[],
            repeating: &[],
        };
        rules.iter().find_map(|rule| {
            let wrong = (rule.check)(&run).into_iter().next()?;
            Some((rule.name, wrong))
        })
    }

    /// Returns the part of the history that can affect later checks: recent assignments, the
    /// records read, and since when members have waited. Acknowledged commits are left out, because
    /// they were already found in the committed log.
    fn remembered(&self) -> impl fmt::Debug {
        let mut owners: BTreeSet<(i32, i32, Arc<str>)> = BTreeSet::new();
        let mut read = BTreeSet::new();
        let mut waiting = BTreeMap::new();
        let mut calm_since = 0.0_f64;
        for Entry { at, event } in &self.history {
            match event {
                Noted::Polled {
                    partition, offset, ..
                } => {
                    read.insert((*partition, *offset));
                }
                Noted::Fault { .. } => calm_since = calm_since.max(*at),
                Noted::Group { happened, .. } => match happened {
                    Membership::Joins { member } => {
                        waiting.entry(Arc::clone(member)).or_insert(*at);
                    }
                    Membership::Left { member } => {
                        waiting.remove(member);
                    }
                    Membership::Owns {
                        member,
                        generation,
                        partitions,
                    } => {
                        waiting.remove(member);
                        owners.retain(|(known, ..)| known + 1 >= *generation);
                        for partition in partitions {
                            owners.insert((*generation, *partition, Arc::clone(member)));
                        }
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        let calm_since = (!waiting.is_empty()).then_some(calm_since);
        (owners, read, waiting, calm_since)
    }

    /// Returns a hash that is equal for states with the same possible futures.
    fn fingerprint(&self) -> u64 {
        let log: Vec<u64> = self.log.iter().map(|batch| batch.hash).collect();
        hash(&(
            (self.now, self.leader, self.committed, self.mishaps),
            (self.remembered(), log),
            &self.coordinators,
            &self.clients,
        ))
    }
}

/// Returns the FNV-1a hash of a value's `Debug` output.
fn hash(what: &impl fmt::Debug) -> u64 {
    struct Hash(u64);
    impl fmt::Write for Hash {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            for byte in text.bytes() {
                self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
            Ok(())
        }
    }
    let mut hash = Hash(0xcbf2_9ce4_8422_2325);
    write!(hash, "{what:?}").expect("hashing does not fail");
    hash.0
}

fn new_client(number: usize, life: u32, round: u32, knows: usize) -> Client {
    let subscription = Subscription {
        group: GROUP.into(),
        topic: TOPIC.into(),
        partitions: PARTITIONS,
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        // Heartbeats are sent by `Event::Beats`, not by a timer.
        heartbeat_interval: Duration::from_secs(3600),
        commit_interval: Duration::ZERO,
    };
    Client {
        member: Member::new(&format!("member {}.{life}", number + 1), subscription),
        life,
        round,
        ids: 0,
        asked: None,
        sent: Duration::ZERO,
        knows,
        sleeps_until: Duration::ZERO,
    }
}
