//! Runs the real shard with KIP-848 members, alone and with classic members, through every short
//! sequence of events and through long seeded ones. Responses are lost, members crash, revoke late
//! or never, or change protocol, topics grow, and the coordinator fails over.

use std::collections::BTreeMap;
use std::time::Duration;

use super::clients::{Client, Stages, Style};
use super::world::{GROUP, World, commit};
use crate::{Commit, Kind, State};

/// What can happen next.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A member sends a request and receives the response.
    Beat(usize),
    /// A member sends a request, and the response is lost.
    Unheard(usize),
    /// A member releases its revoked partitions and starts consuming the newly assigned ones.
    Settle(usize),
    /// A member crashes without leaving the group.
    Die(usize),
    /// A member leaves.
    Leave(usize),
    /// A member closes and restarts with this protocol.
    Restart(usize, Style),
    /// Another broker takes over.
    FailOver,
    /// More than a session timeout passes.
    Wait,
    /// A topic has one more partition.
    Grow,
}

pub struct Run {
    pub world: World,
    pub clients: Vec<Client>,
    next_id: u32,
    partitions: i32,
}

impl Run {
    pub fn new(clients: Vec<Client>, partitions: i32) -> Self {
        let mut world = World::new();
        world.topic("t", 1, partitions);
        world.learn();
        Self {
            world,
            clients,
            next_id: 0,
            partitions,
        }
    }

    pub fn step(&mut self, event: Event) {
        match event {
            Event::Beat(n) | Event::Unheard(n) => {
                self.next_id += 1;
                let (unique, is_heard) = (
                    format!("m{}", self.next_id),
                    matches!(event, Event::Beat(_)),
                );
                self.clients[n].step(&mut self.world, unique, is_heard);
            }
            Event::Settle(n) => self.clients[n].settle(),
            Event::Die(n) => {
                let client = &mut self.clients[n];
                let stages = client.stages.take().map(|_| Stages::default());
                *client = Client::new(client.style, client.instance_id.take());
                client.stages = stages;
            }
            Event::Leave(n) => {
                self.clients[n].close(&mut self.world);
                self.step(Event::Die(n));
            }
            Event::Restart(n, style) => {
                self.step(Event::Leave(n));
                self.clients[n].style = style;
            }
            Event::FailOver => self.world.fail_over(),
            Event::Wait => self.world.pass(Duration::from_secs(46)),
            Event::Grow => {
                self.partitions = (self.partitions + 1).min(6);
                self.world.topic("t", 1, self.partitions);
            }
        }
        self.world.learn();
    }

    /// Whether the group would accept a transactional offset commit for `partition` from this
    /// client.
    pub fn may_commit(&self, client: &Client, partition: i32) -> bool {
        let commits = [Commit {
            partition,
            ..commit(0)
        }];
        self.world.shard.groups.get(GROUP).is_some_and(|group| {
            let (who, topics) = (client.committer(), &self.world.topics);
            let members = &group.members;
            members
                .may_commit_in_transaction(&who, &commits, topics)
                .is_ok()
        })
    }

    /// For each partition, the number of members that consume it and whose commits are accepted.
    fn owners(&self) -> BTreeMap<i32, usize> {
        let mut owners = BTreeMap::new();
        for client in &self.clients {
            for partition in &client.owned {
                if self.may_commit(client, *partition) {
                    *owners.entry(*partition).or_default() += 1;
                }
            }
        }
        owners
    }

    fn check(&self, events: &[Event]) {
        let shared = self.owners().into_iter().find(|(_, owners)| *owners > 1);
        assert_eq!(shared, None, "read by two after {events:?}");
    }

    /// Every client takes one step without a fault.
    pub fn round(&mut self, events: &[Event]) {
        for n in 0..self.clients.len() {
            self.step(Event::Beat(n));
            self.step(Event::Settle(n));
            self.check(events);
        }
    }

    /// Whether the group has exactly these clients, uses the right protocol, and consumes every
    /// partition.
    pub fn has_converged(&self) -> bool {
        let is_classic = |client: &Client| client.style != Style::Consumer;
        let kind = match self.clients.iter().all(is_classic) {
            true => Kind::Classic,
            false => Kind::Consumer,
        };
        self.world.shard.groups.get(GROUP).is_some_and(|group| {
            let members = &group.members;
            let is_current = |client: &Client| client.epoch == members.generation();
            (members.kind(), members.state()) == (kind, State::Stable)
                && members.len() == self.clients.len()
                && self.clients.iter().all(is_current)
                && self.owners().len() == self.partitions as usize
        })
    }

    /// Runs all clients without faults, until each partition has exactly one consumer.
    pub fn finish(&mut self, events: &[Event]) {
        for _ in 0..60 {
            self.round(events);
            if self.has_converged() {
                return;
            }
            self.world.pass(Duration::from_secs(5));
        }
        let group = self.world.shard.describe(GROUP);
        panic!("after {events:?}: {group:?} with {:?}", self.clients);
    }

    fn of(clients: Vec<Client>, events: &[Event]) {
        let mut run = Self::new(clients, 2);
        for (place, event) in events.iter().enumerate() {
            run.step(*event);
            run.check(&events[..=place]);
        }
        let replayed = run.world.shard.describe_consumer(GROUP);
        run.step(Event::FailOver);
        assert_eq!(
            run.world.shard.describe_consumer(GROUP),
            replayed,
            "{events:?}"
        );
        run.finish(events);
    }
}

#[test]
fn no_short_order_of_events_gives_a_partition_to_two_or_to_nobody() {
    const EVENTS: [Event; 8] = [
        Event::Beat(0),
        Event::Beat(1),
        Event::Unheard(0),
        Event::Settle(0),
        Event::Settle(1),
        Event::Die(0),
        Event::FailOver,
        Event::Wait,
    ];
    const STEPS: u32 = 4;
    for number in 0..EVENTS.len().pow(STEPS) {
        let place = |step| number / EVENTS.len().pow(step) % EVENTS.len();
        let events: Vec<_> = (0..STEPS).map(|step| EVENTS[place(step)]).collect();
        Run::of(vec![Client::default(); 2], &events);
    }
}

#[test]
fn no_long_order_of_events_does_so_either() {
    for seed in 0..1500u64 {
        let mut random = random(seed);
        let events: Vec<_> = (0..60)
            .map(|_| {
                let n = random(4) as usize;
                match random(40) {
                    0..=15 => Event::Beat(n),
                    16..=19 => Event::Unheard(n),
                    20..=33 => Event::Settle(n),
                    34 => Event::Die(n),
                    35 => Event::Leave(n),
                    36 => Event::FailOver,
                    37 => Event::Wait,
                    38 => Event::Grow,
                    _ => Event::Beat(0),
                }
            })
            .collect();
        Run::of(vec![Client::default(); 4], &events);
    }
}

#[test]
fn no_order_of_events_does_so_while_members_change_their_protocol() {
    const STYLES: [Style; 3] = [Style::Consumer, Style::Eager, Style::Cooperative];
    let fails = |seed: &u64| {
        let mut random = random(*seed);
        let clients = (0..3).map(|n| {
            let instance = (random(3) == 0).then(|| format!("i{n}"));
            Client::new(STYLES[random(3) as usize], instance)
        });
        let clients: Vec<_> = clients.collect();
        let events: Vec<_> = (0..150)
            .map(|_| {
                let n = random(3) as usize;
                match random(100) {
                    0..=69 => Event::Beat(n),
                    70..=73 => Event::Unheard(n),
                    74..=90 => Event::Settle(n),
                    91..=95 => Event::Restart(n, STYLES[random(3) as usize]),
                    96 => Event::Die(n),
                    97 => Event::FailOver,
                    98 => Event::Wait,
                    _ => Event::Grow,
                }
            })
            .collect();
        std::panic::catch_unwind(|| Run::of(clients, &events)).is_err()
    };
    let failed: Vec<_> = (0..500).filter(fails).take(10).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}

#[test]
fn members_that_take_partitions_late_never_share_one_and_are_not_fenced() {
    let mut client = Client::default();
    client.stages = Some(Stages::default());
    let mut with_fencing = Vec::new();
    for seed in 0..500u64 {
        let mut random = random(seed);
        let mut run = Run::new(vec![client.clone(); 3], 2);
        let mut events = Vec::new();
        for _ in 0..80 {
            let n = random(3) as usize;
            let event = match random(40) {
                0..=15 => Event::Beat(n),
                16..=20 => Event::Unheard(n),
                21..=34 => Event::Settle(n),
                35 | 36 => Event::Leave(n),
                37 | 38 => Event::FailOver,
                _ => Event::Grow,
            };
            events.push(event);
            run.step(event);
            run.check(&events);
        }
        // The events above may have made a member miss two epochs, and its next heartbeat is then
        // rightly fenced. Run one round first, so that only later fencing counts as a failure.
        run.round(&events);
        let fenced = |run: &Run| -> usize { run.clients.iter().map(|client| client.fenced).sum() };
        let before = fenced(&run);
        run.finish(&events);
        with_fencing.extend((fenced(&run) > before).then_some(seed));
    }
    assert!(with_fencing.is_empty(), "fenced in seeds {with_fencing:?}");
}

#[cfg(feature = "mutations")]
#[test]
#[should_panic(expected = "read by two")]
fn mutation_of_stale_reports_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::StaleReportsRevoke),
        members_that_take_partitions_late_never_share_one_and_are_not_fenced,
    );
}

/// Numbers below a bound, by SplitMix64.
fn random(mut state: u64) -> impl FnMut(u64) -> u64 {
    move |below| {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % below
    }
}
