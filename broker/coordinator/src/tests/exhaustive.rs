//! Runs the real shard through every order of events in a small group: two members, delayed writes
//! and a failover. The invariants are checked after each step.

use std::collections::BTreeSet;
use std::time::Duration;

use super::world::{World, member, sync, who};
use crate::{Join, Response};

/// What can happen next.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The member does what a client would do now: joins, asks for its assignment, or commits.
    Act(usize),
    /// The member crashes without leaving the group.
    Leave(usize),
    /// The broker dies, and another replays the log.
    FailOver,
    /// A session timeout passes.
    Wait,
}

const EVENTS: [Event; 6] = [
    Event::Act(0),
    Event::Act(1),
    Event::Leave(0),
    Event::Leave(1),
    Event::FailOver,
    Event::Wait,
];
const STEPS: usize = 6;

#[derive(Default)]
struct Client {
    member_id: String,
    generation: i32,
    /// The ids of the generation's members, leader first. Filled only for the leader.
    all: Vec<String>,
    waits: Option<u32>,
    /// The assignment that it received from the coordinator.
    assigned: Option<Vec<u8>>,
}

struct Run {
    world: World,
    clients: [Client; 2],
    /// Every assignment that was delivered, with its generation.
    told: Vec<(i32, Vec<u8>)>,
    next_offset: i64,
    committed: i64,
}

impl Run {
    fn of(events: &[Event]) -> Self {
        let mut run = Self {
            world: World::new(),
            clients: [Client::default(), Client::default()],
            told: Vec::new(),
            next_offset: 1,
            committed: 0,
        };
        for event in events {
            run.step(*event);
            run.hear();
            run.check(events);
        }
        run
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Act(n) => self.act(n),
            Event::Leave(n) => self.clients[n] = Client::default(),
            Event::FailOver => self.world.fail_over(),
            Event::Wait => self.world.pass(Duration::from_secs(11)),
        }
    }

    fn act(&mut self, n: usize) {
        let client = &mut self.clients[n];
        if client.waits.is_some() {
            return;
        }
        if client.assigned.is_some() {
            let who = who(&client.member_id, client.generation);
            let offset = self.next_offset;
            self.next_offset += 1;
            let token = self.world.commit(&who, offset);
            match self.world.outcome(token) {
                Some(Ok(_)) => self.committed = offset,
                // The commit was rejected, so the member has to rejoin.
                _ => client.assigned = None,
            }
        } else if client.generation > 0 {
            let ask = sync(&client.member_id, client.generation, &client.all);
            client.waits = Some(self.world.sync(ask));
        } else {
            client.waits = Some(self.world.join(Join {
                member_id: client.member_id.clone(),
                ..member(&format!("m{}", self.next_offset))
            }));
            self.next_offset += 1;
        }
    }

    fn hear(&mut self) {
        for client in &mut self.clients {
            let Some(outcome) = client.waits.and_then(|token| self.world.outcome(token)) else {
                continue;
            };
            client.waits = None;
            match outcome {
                Ok(Response::Joined(joined)) => {
                    client.all = joined.members.into_iter().map(|(id, _, _)| id).collect();
                    client.all.sort_by_key(|id| *id != joined.member_id);
                    client.member_id = joined.member_id;
                    client.generation = joined.generation;
                }
                Ok(Response::Synced(synced)) => {
                    let assignment = synced.assignment.to_vec();
                    self.told.push((client.generation, assignment.clone()));
                    client.assigned = Some(assignment);
                }
                Ok(_) => {}
                Err(error) => {
                    client.generation = 0;
                    client.assigned = None;
                    if error == kuorum_protocol::error_code::ErrorCode::UnknownMemberId {
                        client.member_id.clear();
                    }
                }
            }
        }
    }

    fn check(&self, events: &[Event]) {
        // No two members may hold the same assignment in one generation. The test's leader gives
        // each member its own id as its assignment, so a duplicate means that one was misdelivered.
        let distinct: BTreeSet<_> = self.told.iter().collect();
        for (generation, assignment) in &distinct {
            let owners = self
                .clients
                .iter()
                .filter(|client| client.generation == *generation)
                .filter(|client| client.assigned.as_ref() == Some(assignment));
            assert!(
                owners.count() <= 1,
                "two own {assignment:?} after {events:?}"
            );
        }
        let committed = self.world.committed().unwrap_or(0);
        assert_eq!(
            committed, self.committed,
            "a commit is lost or was never made: {events:?}"
        );
    }
}

#[test]
fn no_order_of_events_gives_a_partition_to_two_or_loses_a_commit() {
    let mut orders = 0;
    let mut assigned = 0;
    let count = EVENTS.len().pow(STEPS as u32);
    for number in 0..count {
        let mut rest = number;
        let events: Vec<_> = std::iter::repeat_with(|| {
            let event = EVENTS[rest % EVENTS.len()];
            rest /= EVENTS.len();
            event
        })
        .take(STEPS)
        .collect();
        let run = Run::of(&events);
        orders += 1;
        assigned += usize::from(!run.told.is_empty());
    }
    assert_eq!(orders, count);
    assert!(
        assigned > orders / 20,
        "too few orders got as far as an assignment: {assigned}"
    );
}
