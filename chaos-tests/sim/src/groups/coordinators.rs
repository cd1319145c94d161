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

/// What happens at a broker.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The process is there again.
    Starts,
    Tick,
    /// It hears who leads.
    Learns(Leadership),
    /// It has read the log.
    Loaded {
        epoch: u32,
        began: Now,
    },
    /// The other replicas have so much of the log.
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

/// The groups of a broker that leads, as far as it knows.
struct Led {
    epoch: u32,
    /// `None` while it loads.
    shard: Option<Shard<u64>>,
}

#[derive(Default)]
struct Broker {
    life: u32,
    is_up: bool,
    /// Until then it stands still.
    paused: Duration,
    /// Until then no other broker and no controller reaches it; members do.
    cut: Duration,
    /// Since when the controllers have not heard of it, if it is paused or cut off.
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
    /// It was appended by a leader whom no replica reached.
    is_alone: bool,
}

enum What {
    Write(Write),
    /// The marker of a transaction, and whether that was committed.
    End(Producer, bool),
}

pub(super) struct Coordinators {
    brokers: Vec<Broker>,
    /// What is agreed on.
    agreed: Leadership,
    log: Vec<Batch>,
    /// So many batches are committed.
    committed: usize,
    /// A broker that is not heard of for so long does not lead.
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
            // With the longer one a leader may stand still for longer than its members' sessions
            // and go on.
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

    /// How long something has to wait because the broker stands still, or does not hear of the
    /// others.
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

    /// Where a member finds the coordinator: some broker tells it, as far as it knows.
    pub(super) fn find(&self, random: &mut Random, now: Duration) -> Option<ProcessId> {
        let asked = &self.brokers[random.below(BROKERS)];
        if !asked.is_up || asked.paused > now {
            return None;
        }
        asked.knows.leader.map(|leader| self.place(leader))
    }

    /// The controllers' look at the leader.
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

    /// Another broker leads, if there is one. What was not committed it may have or not.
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

    /// Something happens at a broker. Returns who is answered.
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
                    // A long log, or replicas that are behind: longer than a session.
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

    /// The marker of a transaction is on its way to whoever leads. Returns whether it is committed.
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

    /// Puts a batch into the log. Its replicas have it later.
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

    /// A member asks, perhaps in a transaction. Returns who is answered.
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

    /// Appends what the shard writes. Returns whom it answers.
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
                    // It ends in the log of a broker that does not know yet that it does not lead.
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

    /// Something breaks for so long. Returns what, and which broker.
    pub(super) fn breaks(
        &mut self,
        long: Duration,
        queue: &mut Plan,
        random: &mut Random,
    ) -> (&'static str, usize) {
        let now = queue.elapsed();
        // Mostly the one that matters.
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

    /// Every commit in the log that counts, in its order.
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
