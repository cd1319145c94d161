//! Members of KIP-848 in every short order of events, and in long orders from seeds: answers are
//! lost, members die, give back late or never, topics grow, the coordinator moves. The real shard
//! is driven.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_protocol::TopicId;

use super::world::{GROUP, World};
use crate::{Heartbeat, Partitions, State};

/// What can happen next.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A member is heard of, and hears the answer.
    Beat(usize),
    /// A member is heard of, and its answer is lost.
    Unheard(usize),
    /// A member stops reading what it has to give back, and begins to read what it was given.
    Settle(usize),
    /// A member dies without a word.
    Die(usize),
    /// A member leaves.
    Leave(usize),
    /// Another broker takes over.
    FailOver,
    /// Longer than a session passes.
    Wait,
    /// A topic has one more partition.
    Grow,
}

#[derive(Clone, Debug, Default)]
struct Client {
    member_id: String,
    epoch: i32,
    /// What it reads.
    owned: Partitions,
    /// What it was told to read.
    told: Partitions,
    /// The last answer did not come: it says everything again.
    unsure: bool,
}

struct Run {
    world: World,
    clients: Vec<Client>,
    next_id: u32,
    partitions: i32,
}

impl Run {
    fn new(clients: usize) -> Self {
        let mut run = Self {
            world: World::new(),
            clients: vec![Client::default(); clients],
            next_id: 0,
            partitions: 2,
        };
        run.world.topic("t", 1, run.partitions);
        run
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Beat(n) => self.beat(n, true),
            Event::Unheard(n) => self.beat(n, false),
            Event::Settle(n) => self.clients[n].owned = self.clients[n].told.clone(),
            Event::Die(n) => self.clients[n] = Client::default(),
            Event::Leave(n) => {
                let client = std::mem::take(&mut self.clients[n]);
                if !client.member_id.is_empty() {
                    let _ = self.world.stand(Heartbeat {
                        member_id: client.member_id,
                        epoch: -1,
                        ..Heartbeat::default()
                    });
                }
            }
            Event::FailOver => self.world.fail_over(),
            Event::Wait => self.world.pass(Duration::from_secs(46)),
            Event::Grow => {
                self.partitions = (self.partitions + 1).min(6);
                self.world.topic("t", 1, self.partitions);
            }
        }
    }

    fn beat(&mut self, n: usize, is_heard: bool) {
        let client = &mut self.clients[n];
        if client.member_id.is_empty() {
            self.next_id += 1;
            client.member_id = format!("m{}", self.next_id);
        }
        let is_full = client.epoch == 0 || client.unsure;
        let answer = self.world.stand(Heartbeat {
            member_id: client.member_id.clone(),
            epoch: client.epoch,
            rebalance_timeout_ms: is_full.then_some(30_000),
            topics: is_full.then(|| vec!["t".to_owned()]),
            owned: Some(client.owned.clone()),
            ..Heartbeat::default()
        });
        client.unsure = !is_heard;
        match answer {
            _ if !is_heard => {}
            Ok(standing) => {
                client.epoch = standing.epoch;
                if let Some(assignment) = standing.assignment {
                    client.told = assignment;
                }
            }
            // It gives everything up and joins again, under the same id.
            Err(_) => {
                *client = Client {
                    member_id: std::mem::take(&mut client.member_id),
                    ..Client::default()
                };
            }
        }
    }

    /// Each partition by the number of those who read it and whose commits are taken.
    fn owners(&self) -> BTreeMap<(TopicId, i32), usize> {
        let mut owners = BTreeMap::new();
        for client in &self.clients {
            let id = Some(client.member_id.as_str());
            let shard = &self.world.shard;
            if client.epoch > 0 && shard.may_fetch_offsets(GROUP, id, client.epoch).is_ok() {
                for (topic, partitions) in &client.owned {
                    for partition in partitions {
                        *owners.entry((*topic, *partition)).or_default() += 1;
                    }
                }
            }
        }
        owners
    }

    fn check(&self, events: &[Event]) {
        let shared = self.owners().into_iter().find(|(_, owners)| *owners > 1);
        assert_eq!(shared, None, "read by two after {events:?}");
    }

    /// Everybody who is there goes on without a fault: in the end each partition is read once.
    fn finish(mut self, events: &[Event]) {
        for _ in 0..12 {
            for n in 0..self.clients.len() {
                self.beat(n, true);
                self.step(Event::Settle(n));
                self.check(events);
            }
            self.world.pass(Duration::from_secs(10));
        }
        let owners = self.owners();
        assert_eq!(owners.len(), self.partitions as usize, "after {events:?}");
        let state = self.world.shard.describe(GROUP).map(|group| group.state);
        assert_eq!(state, Some(State::Stable), "after {events:?}");
    }

    fn of(clients: usize, events: &[Event]) {
        let mut run = Self::new(clients);
        for (place, event) in events.iter().enumerate() {
            run.step(*event);
            run.check(&events[..=place]);
        }
        let replayed = run.world.shard.describe_consumer(GROUP);
        run.world.fail_over();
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
        Run::of(2, &events);
    }
}

#[test]
fn no_long_order_of_events_does_so_either() {
    for seed in 0..1500u64 {
        let mut state = seed;
        let mut random = |below: u64| {
            // SplitMix64
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            (mixed ^ (mixed >> 31)) % below
        };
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
        Run::of(4, &events);
    }
}
