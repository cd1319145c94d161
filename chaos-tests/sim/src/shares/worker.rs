//! A member of the group. It finishes one response's records before it fetches more.

use std::time::Duration;

use kuorum_coordinator::share::partition::Acknowledgement;
use kuorum_protocol::{LeaderEpoch, Monotonic, Offset};

use super::log::Record;
use super::{Env, Event, MAX_DELAY_MS, pick};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, Debug)]
pub(super) struct Session {
    pub leader: LeaderEpoch,
    pub id: u64,
}

/// An acquired offset. It has no record if compaction left a gap in its batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub offset: Offset,
    pub record: Option<Record>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Open,
    Fetch,
    Renew,
    Close,
}

#[derive(Debug)]
pub(super) struct Request {
    pub call: u64,
    pub member: String,
    pub session: Session,
    pub kind: Kind,
    pub acknowledgements: Vec<(Delivery, i8)>,
}

impl Request {
    /// Returns the error response, which ends the session.
    pub fn refusal(&self) -> Event {
        Event::Response {
            call: self.call,
            response: None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Response {
    /// What the request has acquired or renewed.
    pub locked: Vec<Delivery>,
    pub until: Monotonic,
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
}

pub(super) struct Worker {
    pub member: String,
    /// Identifies the request or the pause that the worker is waiting for.
    pub call: u64,
    awaits_response: bool,
    session: Option<Session>,
    held: Vec<Delivery>,
}

impl Worker {
    pub fn start(env: &mut Env) -> Self {
        let call = env.next_id();
        env.plan_within(100, Event::Step { call });
        Self {
            member: format!("member-{call}"),
            call,
            awaits_response: false,
            session: None,
            held: Vec::new(),
        }
    }

    /// Sends the next request, or gives up on the one in flight.
    pub fn step(&mut self, leaders: &[LeaderEpoch], env: &mut Env) {
        if self.awaits_response {
            return self.receive(None, env);
        }
        let kind = match self.session {
            None => Kind::Open,
            Some(_) if env.one_in(40) => Kind::Close,
            Some(_) if !self.held.is_empty() && env.one_in(6) => Kind::Renew,
            Some(_) => Kind::Fetch,
        };
        let held = std::mem::take(&mut self.held).into_iter();
        let acknowledgements = match kind {
            Kind::Open | Kind::Close => Vec::new(),
            Kind::Renew => held.map(|it| (it, Acknowledgement::RENEW)).collect(),
            Kind::Fetch => held.map(|it| (it, process(it, env))).collect(),
        };
        if kind != Kind::Renew {
            env.checks.stopped_working(&self.member);
        }
        let call = env.next_id();
        let session = self.session.unwrap_or_else(|| Session {
            leader: pick(&mut env.random, leaders),
            id: call,
        });
        self.session = (kind != Kind::Close).then_some(session);
        (self.call, self.awaits_response) = (call, true);
        env.queue.plan(REQUEST_TIMEOUT, Event::Step { call });
        let member = self.member.clone();
        env.send(Event::Request(Request {
            call,
            member,
            session,
            kind,
            acknowledgements,
        }));
    }

    pub fn receive(&mut self, response: Option<Response>, env: &mut Env) {
        match response {
            Some(response) => {
                env.checks
                    .working(&self.member, &response, &env.log, env.queue.now());
                self.held = response.locked;
            }
            None => self.session = None,
        }
        (self.call, self.awaits_response) = (env.next_id(), false);
        let pause_ms = if env.fails_one_in(25) {
            MAX_DELAY_MS
        } else {
            80
        };
        env.plan_within(pause_ms, Event::Step { call: self.call });
    }
}

/// Returns how a delivery is acknowledged. Some records fail every time.
fn process(delivery: Delivery, env: &mut Env) -> i8 {
    if delivery.record.is_none() {
        Acknowledgement::GAP
    } else if delivery.offset.0 % 61 == 7 || env.one_in(12) {
        Acknowledgement::RELEASE
    } else if env.one_in(25) {
        Acknowledgement::REJECT
    } else {
        Acknowledgement::ACCEPT
    }
}
