//! Three brokers, one of which leads the group's offsets partition. A batch is either committed or
//! lost for good, and a deposed leader's writes reach nobody.

use std::time::Duration;

use kuorum_coordinator::transaction::Producer;
use kuorum_coordinator::{Effects, Machine, Outcome, Response, Settings, Shard, Write};
use kuorum_protocol::Now;
use kuorum_protocol::error_code::ErrorCode;

use super::requests::{commits, commits_in, put};
use super::{GROUP, ProcessId};
use crate::queue::Queue;
use crate::random::Random;
use kuorum_checks::history::Membership;
use kuorum_checks::member::{MemberRequest, MemberResponse};

const BROKERS: usize = 3;
const TICK: Duration = Duration::from_millis(100);

/// An event at a broker.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The broker starts.
    Starts,
    Tick,
    /// The broker learns of a leader change.
    Learns(Leadership),
    /// The coordinator finishes loading the log.
    Loaded {
        epoch: u32,
        began: Now,
    },
    /// The followers have replicated the log up to `until`.
    Replicated {
        epoch: u32,
        until: usize,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Leadership {
    epoch: u32,
    leader: Option<usize>,
}

/// The coordinator state of a broker that believes it leads.
struct Led {
    epoch: u32,
    /// `None` while it loads.
    shard: Option<Shard<u64>>,
}

#[derive(Default)]
struct Broker {
    life: u32,
    is_up: bool,
    /// When its pause ends.
    paused: Duration,
    /// When its isolation from brokers and controllers ends. Members can still reach it.
    cut: Duration,
    /// When its heartbeats stopped, if it is paused or isolated.
    silent_since: Duration,
    knows: Leadership,
    led: Option<Led>,
}

impl Broker {
    fn is_sound(&self, now: Duration) -> bool {
        self.is_up && self.paused <= now && self.cut <= now
    }
}

struct Batch {
    what: What,
    /// Whether an isolated leader appended it, so that no follower can have it.
    is_alone: bool,
}

enum What {
    Write(Write),
    /// A transaction marker: `true` for commit, `false` for abort.
    End(Producer, bool),
}

pub(super) struct Coordinators {
    brokers: Vec<Broker>,
    /// The leader and epoch according to the controllers.
    agreed: Leadership,
    log: Vec<Batch>,
    /// The number of committed batches.
    committed: usize,
    /// The broker session timeout.
    session: Duration,
    settings: Settings,
}

type Answers = Vec<(u64, MemberResponse)>;
type Plan = Queue<super::Event>;

fn millis(random: &mut Random, from: usize, to: usize) -> Duration {
    Duration::from_millis((from + random.below(to - from)) as u64)
}

impl Coordinators {
    pub(super) fn new(queue: &mut Plan, random: &mut Random) -> Self {
        let this = Self {
            brokers: (0..BROKERS).map(|_| Broker::default()).collect(),
            agreed: Leadership::default(),
            log: Vec::new(),
            committed: 0,
            // With 9 seconds, a leader can pause for longer than its members' sessions and remain
            // leader.
            session: Duration::from_secs([3, 9][random.below(2)]),
            settings: Settings {
                initial_rebalance_delay: Duration::from_millis(500),
                ..Settings::default()
            },
        };
        for broker in 0..BROKERS {
            this.plan(broker, Duration::ZERO, Event::Starts, queue);
        }
        this
    }

    pub(super) fn failovers(&self) -> u64 {
        u64::from(self.agreed.epoch)
    }

    fn place(&self, broker: usize) -> ProcessId {
        let life = self.brokers[broker].life;
        ProcessId { broker, life }
    }

    fn plan(&self, broker: usize, after: Duration, what: Event, queue: &mut Plan) {
        let at = self.place(broker);
        queue.plan(after, super::Event::Broker { at, what });
    }

    pub(super) fn is_up(&self, place: ProcessId) -> bool {
        let broker = &self.brokers[place.broker];
        broker.is_up && broker.life == place.life
    }

    pub(super) fn is_loading(&self, place: ProcessId) -> bool {
        let led = self.brokers[place.broker].led.as_ref();
        led.is_some_and(|led| led.shard.is_none())
    }

    /// Returns how long an event must wait because the broker is paused or isolated.
    pub(super) fn stands_still(
        &self,
        place: ProcessId,
        event: &super::Event,
        now: Duration,
    ) -> Option<Duration> {
        let broker = &self.brokers[place.broker];
        let from_others = match event {
            super::Event::Broker { what, .. } => !matches!(what, Event::Tick | Event::Starts),
            _ => false,
        };
        let until = match from_others {
            true => broker.paused.max(broker.cut),
            false => broker.paused,
        };
        (self.is_up(place) && until > now).then(|| until - now)
    }

    /// Simulates FindCoordinator at a random broker, whose metadata may be stale.
    pub(super) fn find(&self, random: &mut Random, now: Duration) -> Option<ProcessId> {
        let asked = &self.brokers[random.below(BROKERS)];
        if !asked.is_up || asked.paused > now {
            return None;
        }
        asked.knows.leader.map(|leader| self.place(leader))
    }

    /// Elects a new leader if the current one is down or its session has expired.
    pub(super) fn look_after(&mut self, queue: &mut Plan, random: &mut Random) {
        let now = queue.elapsed();
        let is_lost = self.agreed.leader.is_none_or(|leader| {
            let broker = &self.brokers[leader];
            !broker.is_up || !broker.is_sound(now) && now - broker.silent_since >= self.session
        });
        if is_lost {
            self.elect(queue, random);
        }
    }

    /// Elects another broker, if one is available. It keeps a random prefix of the uncommitted
    /// batches.
    fn elect(&mut self, queue: &mut Plan, random: &mut Random) {
        let now = queue.elapsed();
        let others: Vec<usize> = (0..BROKERS)
            .filter(|one| self.agreed.leader != Some(*one) && self.brokers[*one].is_sound(now))
            .collect();
        if others.is_empty() {
            return;
        }
        let leader = others[random.below(others.len())];
        let pending = &self.log[self.committed..];
        let sent = pending.iter().take_while(|batch| !batch.is_alone).count();
        self.log.truncate(self.committed + random.below(sent + 1));
        self.agreed = Leadership {
            epoch: self.agreed.epoch + 1,
            leader: Some(leader),
        };
        for broker in 0..BROKERS {
            let after = match random.below(10) {
                0 if broker != leader => millis(random, 200, 3_000),
                _ => millis(random, 1, 50),
            };
            self.plan(broker, after, Event::Learns(self.agreed), queue);
        }
    }

    /// Handles an event at a broker, and returns the responses to send.
    pub(super) fn happens(
        &mut self,
        at: ProcessId,
        what: Event,
        queue: &mut Plan,
        random: &mut Random,
    ) -> Answers {
        let mut fx = Effects::default();
        let now = queue.now();
        let broker = &mut self.brokers[at.broker];
        if broker.life != at.life {
            return Vec::new();
        }
        match what {
            Event::Starts => {
                broker.is_up = true;
                self.plan(at.broker, TICK, Event::Tick, queue);
                let after = millis(random, 1, 50);
                self.plan(at.broker, after, Event::Learns(self.agreed), queue);
            }
            Event::Tick => {
                if let Some(shard) = broker.led.as_mut().and_then(|led| led.shard.as_mut()) {
                    shard.tick(now, &mut fx);
                }
                self.plan(at.broker, TICK, Event::Tick, queue);
            }
            Event::Learns(leadership) => {
                if leadership.epoch <= broker.knows.epoch {
                    return Vec::new();
                }
                broker.knows = leadership;
                if let Some(shard) = broker.led.take().and_then(|led| led.shard) {
                    shard.resign(&mut fx);
                }
                if leadership.leader == Some(at.broker) {
                    let epoch = leadership.epoch;
                    broker.led = Some(Led { epoch, shard: None });
                    // Loading sometimes outlasts a session, as with a long log or lagging replicas.
                    let after = match random.below(12) {
                        0 => millis(random, 1_000, 9_000),
                        _ => millis(random, 5, 200),
                    };
                    let loaded = Event::Loaded { epoch, began: now };
                    self.plan(at.broker, after, loaded, queue);
                }
            }
            Event::Loaded { epoch, began } => self.loaded(at.broker, epoch, began, now),
            Event::Replicated { epoch, until } => {
                if epoch == self.agreed.epoch && until > self.committed {
                    let shard = broker.led.as_mut().and_then(|led| led.shard.as_mut());
                    if let Some(shard) = shard {
                        for batch in &self.log[self.committed..until] {
                            match &batch.what {
                                What::Write(write) => {
                                    shard.written(write.number, Ok(()), now, &mut fx);
                                }
                                What::End(producer, committed) => {
                                    shard.transaction_ended(producer.id, *committed);
                                }
                            }
                        }
                    }
                    self.committed = until;
                }
            }
        }
        self.carry_out(at.broker, fx, queue, random)
    }

    fn loaded(&mut self, broker: usize, epoch: u32, began: Now, now: Now) {
        let Some(led) = &mut self.brokers[broker].led else {
            return;
        };
        if led.epoch != epoch || self.agreed.epoch != epoch {
            return;
        }
        self.committed = self.log.len();
        let mut shard = Shard::new(self.settings.clone(), began);
        for batch in &self.log {
            match &batch.what {
                What::Write(write) => replay(&mut shard, write, began),
                What::End(producer, committed) => shard.transaction_ended(producer.id, *committed),
            }
        }
        shard.loaded(now, &mut Effects::default());
        led.shard = Some(shard);
    }

    /// Sends a transaction marker to the leader. Returns whether the marker is replicated.
    pub(super) fn end_transaction(
        &mut self,
        producer: Producer,
        committed: bool,
        queue: &mut Plan,
        random: &mut Random,
    ) -> bool {
        let is_it = |batch: &Batch| matches!(batch.what, What::End(ended, _) if ended == producer);
        if let Some(place) = self.log.iter().position(is_it) {
            return place < self.committed;
        }
        let Some(leader) = self.agreed.leader else {
            return false;
        };
        let broker = &self.brokers[leader];
        let led = broker.led.as_ref();
        let leads = led.is_some_and(|led| led.epoch == self.agreed.epoch && led.shard.is_some());
        if leads && broker.is_sound(queue.elapsed()) {
            self.append(leader, What::End(producer, committed), false, queue, random);
        }
        false
    }

    /// Appends a batch and schedules its replication.
    fn append(
        &mut self,
        broker: usize,
        what: What,
        is_alone: bool,
        queue: &mut Plan,
        random: &mut Random,
    ) {
        self.log.push(Batch { what, is_alone });
        let replicated = Event::Replicated {
            epoch: self.agreed.epoch,
            until: self.log.len(),
        };
        let after = match random.below(100) {
            0 => millis(random, 100, 8_000),
            _ => millis(random, 1, 15),
        };
        self.plan(broker, after, replicated, queue);
    }

    /// Handles a member's request, and returns the responses to send.
    pub(super) fn ask(
        &mut self,
        to: ProcessId,
        question: u64,
        ask: MemberRequest,
        producer: Option<Producer>,
        queue: &mut Plan,
        random: &mut Random,
    ) -> Answers {
        let now = queue.now();
        let mut fx = Effects::default();
        let told = |outcome: Outcome| vec![(question, MemberResponse::Outcome(outcome))];
        let shard = match &mut self.brokers[to.broker].led {
            None => return told(Err(ErrorCode::NotCoordinator)),
            Some(Led { shard: None, .. }) => {
                return told(match ask {
                    MemberRequest::Heartbeat(_) => Ok(Response::Done),
                    MemberRequest::Sync(_) => Err(ErrorCode::RebalanceInProgress),
                    _ => Err(ErrorCode::CoordinatorLoadInProgress),
                });
            }
            Some(Led {
                shard: Some(shard), ..
            }) => shard,
        };
        let told = match (ask, producer) {
            (MemberRequest::Commit(who, offsets), Some(producer)) => {
                let commits = commits(offsets);
                shard.commit_in_transaction(GROUP, &who, producer, commits, question, now, &mut fx);
                None
            }
            (ask, _) => put(shard, ask, question, question.to_string(), now, &mut fx),
        };
        let mut answers: Answers = told.map(|told| (question, told)).into_iter().collect();
        answers.extend(self.carry_out(to.broker, fx, queue, random));
        answers
    }

    /// Appends the shard's writes, and returns its responses.
    fn carry_out(
        &mut self,
        broker: usize,
        mut fx: Effects<u64>,
        queue: &mut Plan,
        random: &mut Random,
    ) -> Answers {
        let now = queue.now();
        let mut answers = Vec::new();
        while !fx.writes.is_empty() || !fx.responses.is_empty() {
            let told = std::mem::take(&mut fx.responses).into_iter();
            answers
                .extend(told.map(|(question, outcome)| (question, MemberResponse::from(outcome))));
            for write in std::mem::take(&mut fx.writes) {
                let cut = self.brokers[broker].cut > queue.elapsed();
                let Some(led) = &mut self.brokers[broker].led else {
                    break;
                };
                if led.epoch != self.agreed.epoch {
                    // The write of a deposed leader is never replicated.
                    continue;
                }
                if random.below(400) == 0 {
                    let error = Err(ErrorCode::CoordinatorNotAvailable);
                    if let Some(shard) = &mut led.shard {
                        shard.written(write.number, error, now, &mut fx);
                    }
                    continue;
                }
                self.append(broker, What::Write(write), cut, queue, random);
            }
        }
        answers
    }

    /// Injects a fault that lasts for `long`. Returns its name and the broker.
    pub(super) fn breaks(
        &mut self,
        long: Duration,
        queue: &mut Plan,
        random: &mut Random,
    ) -> (&'static str, usize) {
        let now = queue.elapsed();
        // Usually target the leader.
        let leader = self.agreed.leader.filter(|_| random.below(4) > 0);
        let number = leader.unwrap_or_else(|| random.below(BROKERS));
        let broker = &mut self.brokers[number];
        if !broker.is_sound(now) {
            return ("spared", number);
        }
        broker.silent_since = now;
        match random.below(4) {
            0 => {
                let life = broker.life + 1;
                *broker = Broker {
                    life,
                    ..Broker::default()
                };
                self.plan(number, long, Event::Starts, queue);
                ("down", number)
            }
            1 => {
                broker.paused = now + long;
                ("paused", number)
            }
            2 => {
                broker.cut = now + long;
                ("cut", number)
            }
            _ => {
                self.elect(queue, random);
                ("moved", number)
            }
        }
    }

    /// Returns the offset commits in log order, except those of open or aborted transactions.
    pub(super) fn logged(&self) -> Vec<Membership> {
        let counts = |producer: Producer| {
            let mut log = self.log.iter();
            log.any(|batch| matches!(batch.what, What::End(ended, true) if ended == producer))
        };
        let writes = self.log.iter().filter_map(|batch| match &batch.what {
            What::Write(write) => write.producer.is_none_or(counts).then_some(write),
            What::End(..) => None,
        });
        commits_in(writes.flat_map(|write| &write.records))
    }
}

fn replay(shard: &mut Shard<u64>, write: &Write, now: Now) {
    for (key, value) in &write.records {
        let replayed = match write.producer {
            None => shard.replay(key, value.as_ref(), now),
            Some(producer) => shard.replay_staged(producer.id, key, value.as_ref(), now),
        };
        replayed.expect("what a shard has written can be read");
    }
}
