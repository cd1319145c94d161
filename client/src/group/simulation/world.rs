//! The simulated world: the clock, the network, and random events such as member crashes.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::time::Duration;

use kuorum_coordinator::Outcome;
use kuorum_protocol::{ErrorCode, Monotonic, Now, Timestamp};
use kuorum_transport::Clock;

use super::application::Application;
use super::coordinator::Coordinator;
use super::properties::{Checked, Ledger, Property};
use super::{HEARTBEAT, MAX_POLL, Mutation, Protocol, SESSION, TICK, TOPICS};
use crate::consumer::TopicPartition;
use crate::group::membership::{GroupRequest, Ticket};

const MEMBERS: u64 = 4;
const FAULT_PERIOD: Duration = Duration::from_secs(90);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(50);

struct Call {
    member: u64,
    ticket: Ticket,
    group_request: GroupRequest,
    /// When the request reaches the coordinator, or `None` if it has arrived or is lost.
    arrives: Option<Monotonic>,
    /// When the member receives the response, or when its request times out.
    ends: Monotonic,
    outcome: Option<Outcome>,
}

pub(super) struct World {
    protocol: Protocol,
    mutation: Option<Mutation>,
    prints: bool,
    chance: Clock,
    now: Now,
    has_faults: bool,
    coordinator: Coordinator,
    members: BTreeMap<u64, Application>,
    calls: BTreeMap<u64, Call>,
    last_call: u64,
    ledger: Ledger,
}

impl World {
    pub(super) fn new(
        protocol: Protocol,
        mutation: Option<Mutation>,
        seed: u64,
        prints: bool,
    ) -> Self {
        let now = Now {
            monotonic: Monotonic::default(),
            wall: Timestamp(0),
        };
        let is_network_sound = seed.is_multiple_of(4);
        Self {
            protocol,
            mutation,
            prints,
            chance: Clock::seeded(seed),
            now,
            has_faults: !is_network_sound,
            coordinator: Coordinator::new(now),
            members: BTreeMap::new(),
            calls: BTreeMap::new(),
            last_call: 0,
            ledger: Ledger {
                is_network_sound,
                ..Ledger::default()
            },
        }
    }

    pub(super) fn run(mut self) -> Checked {
        while self.now.monotonic.0 < FAULT_PERIOD {
            self.disturb();
            self.pass(self.up_to(HEARTBEAT * 2))?;
        }
        self.has_faults = false;
        // Start a new member only if every existing member is closing. A new member's join triggers
        // a rebalance, which could get a stuck group going again and so hide a bug that the checks
        // below should find.
        if self.members.values().all(|member| member.is_closing) {
            self.start(MEMBERS);
        }
        self.members
            .values_mut()
            .for_each(|member| member.subscribe(&TOPICS));
        self.pass(SETTLE_TIMEOUT)?;
        let before = self.progress();
        self.pass(SESSION)?;
        for ((at, before), (_, after)) in before.into_iter().zip(self.progress()) {
            if !matches!((before, after), (Some(one), Some(two)) if one.0 == two.0 && one.1 < two.1)
            {
                return Err((
                    Property::Settles,
                    format!("{at}: {before:?}, then {after:?}"),
                ));
            }
        }
        Ok(())
    }

    /// Each partition's reader and that reader's position.
    fn progress(&self) -> BTreeMap<TopicPartition, Option<(u64, i64)>> {
        let topics = self.coordinator.topics.0.iter();
        let all =
            topics.flat_map(|(name, count)| (0..*count).map(|at| TopicPartition::new(*name, at)));
        all.map(|at| {
            let tenure = self
                .members
                .values()
                .find_map(|member| member.reading.get(&at));
            (
                at,
                tenure.and_then(|tenure| Some((tenure.number?, tenure.next))),
            )
        })
        .collect()
    }

    fn note(&self, what: Arguments<'_>) {
        if self.prints {
            println!("{:?} {what}", self.now.monotonic.0);
        }
    }

    fn up_to(&self, most: Duration) -> Duration {
        Duration::from_millis(self.chance.random_below(most.as_millis() as u64))
    }

    /// Starts the member `id`. Member 0 is a static member, and all others are dynamic.
    fn start(&mut self, id: u64) {
        let instance = (id == 0).then(|| "static".to_owned());
        let member = Application::new(self.protocol, instance, self.mutation, &self.chance);
        self.members.insert(id, member);
        self.note(format_args!("m{id} starts"));
    }

    fn end(&mut self, id: u64) {
        self.members.remove(&id);
        self.calls.retain(|_, call| call.member != id);
        self.note(format_args!("m{id} ends"));
    }

    fn disturb(&mut self) {
        let now = self.now.monotonic;
        let id = self.chance.random_below(MEMBERS);
        let (stall, cut) = (self.up_to(MAX_POLL + SESSION), self.up_to(SESSION * 2));
        let coin = self.chance.random_below(2) as usize;
        let Some(member) = self.members.get_mut(&id) else {
            return self.start(id);
        };
        match self.chance.random_below(11) {
            _ if member.is_closing => {}
            0 => member.close(now, &mut self.ledger),
            // Only dynamic members change their subscription. A static member's restart causes no
            // rebalance, so the group would not notice if it came back with other topics.
            1 if member.instance.is_none() => member.subscribe(&TOPICS[coin..]),
            2 => self.coordinator.grow(TOPICS[coin]),
            _ if !self.has_faults => {}
            3 => self.end(id),
            4 | 5 => member.next_poll = now + stall,
            6 | 7 => member.cut_off_until = now + cut,
            8 => (member.next_poll, member.cut_off_until) = (now + stall, now + cut),
            _ => {
                self.coordinator.fail_over(coin, self.now);
                self.note(format_args!("the coordinator moves"));
            }
        }
    }

    /// Returns a random arrival time for a message from or to `member`, or `None` if the message is
    /// lost.
    fn travel(&self, member: u64) -> Option<Monotonic> {
        let now = self.now.monotonic;
        match self.chance.random_below(30) {
            _ if now < self.members[&member].cut_off_until => None,
            0 if self.has_faults => None,
            1..=3 if self.has_faults => Some(now + self.up_to(HEARTBEAT)),
            _ => Some(now + self.up_to(TICK * 2)),
        }
    }

    fn pass(&mut self, time: Duration) -> Checked {
        let until = self.now.monotonic + time;
        while self.now.monotonic < until {
            self.now = self.now + TICK;
            self.deliver();
            for id in 0..=MEMBERS {
                self.poll(id)
                    .map_err(|(broken, how)| (broken, format!("m{id}: {how}")))?;
                self.step(id);
            }
        }
        Ok(())
    }

    fn deliver(&mut self) {
        let now = self.now.monotonic;
        for (number, outcome) in self.coordinator.tick(self.now) {
            let Some(call) = self.calls.get(&number) else {
                continue;
            };
            self.note(format_args!(
                "m{} #{number} is decided: {outcome:?}",
                call.member
            ));
            let back = self.travel(call.member).filter(|back| *back < call.ends);
            let call = self.calls.get_mut(&number).unwrap();
            call.ends = back.unwrap_or(call.ends.min(now + HEARTBEAT));
            call.outcome = back.and(Some(outcome));
        }
        let mut over = Vec::new();
        for (number, call) in &mut self.calls {
            if now >= call.ends {
                over.push(*number);
            } else if call.arrives.take_if(|at| now >= *at).is_some() {
                self.coordinator
                    .receive(*number, &call.group_request, self.now);
            }
        }
        for number in over {
            let call = self.calls.remove(&number).unwrap();
            let how = if call.outcome.is_some() {
                "is answered"
            } else {
                "fails"
            };
            self.note(format_args!("m{} #{number} {how}", call.member));
            let mut answer = self.coordinator.answer(&call.group_request, call.outcome);
            let application = self.members.get_mut(&call.member).unwrap();
            if let Some(mutation) = self.mutation {
                mutation.mutate_response(&mut answer, &*application.member);
            }
            application
                .member
                .on_response(now, self.chance.random(), call.ticket, answer);
            application.wake();
        }
    }

    fn poll(&mut self, id: u64) -> Checked {
        let now = self.now.monotonic;
        let is_due = |member: &&mut Application| now >= member.next_poll && !member.is_closing;
        let Some(application) = self.members.get_mut(&id).filter(is_due) else {
            return Ok(());
        };
        application.next_poll = now + TICK * self.chance.random_below(10) as u32;
        let mut reading = application.reading.iter();
        if let Some((at, _)) = reading.find(|(at, tenure)| self.ledger.is_superseded(at, tenure))
            && let Some(generation) = application.generation()
            && self
                .coordinator
                .would_accept(application.member.member_id(), generation, self.now)
        {
            // The coordinator would accept a transactional offset commit from this member, although
            // another member has taken over the partition. That is a violation. Poll before
            // reporting it: if this member also still reads the partition, that more serious
            // violation is reported instead.
            let how = format!("could commit {at} in generation {generation}");
            application.poll(now, &mut self.ledger)?;
            return Err((Property::ZombiesFenced, how));
        }
        match application.member.refusal() {
            None => {}
            // This static member has restarted, and the session of its previous process has not
            // expired yet. Subscribing again makes it retry the join.
            Some(ErrorCode::UnreleasedInstanceId) => application.subscribe(&TOPICS),
            Some(code) => return Err((Property::Settles, format!("refused: {}", code.name()))),
        }
        application.poll(now, &mut self.ledger)
    }

    fn step(&mut self, id: u64) {
        let now = self.now.monotonic;
        let Some(application) = self
            .members
            .get_mut(&id)
            .filter(|member| now >= member.wake_at)
        else {
            return;
        };
        let step = application.member.step(now);
        application.wake_at = step.wake_at;
        if step.is_over {
            return self.end(id);
        }
        for (ticket, mut group_request) in step.due_requests {
            if let Some(mutation) = self.mutation {
                mutation.mutate_request(&mut group_request, &*self.members[&id].member);
            }
            let arrives = self.travel(id);
            let max_wait = match group_request {
                GroupRequest::Join(_) | GroupRequest::Sync(_) if arrives.is_some() => {
                    MAX_POLL + SESSION
                }
                _ => HEARTBEAT,
            };
            self.last_call += 1;
            self.note(format_args!(
                "m{id} #{} asks {group_request:?}",
                self.last_call
            ));
            let call = Call {
                member: id,
                ticket,
                group_request,
                arrives,
                ends: now + max_wait,
                outcome: None,
            };
            self.calls.insert(self.last_call, call);
        }
    }
}
