//! A partition's leader: what the broker does around a `SharePartition`.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_coordinator::share::partition::{
    Acknowledgement, Acquired, FetchLimits, Isolation, Resolution, SharePartition, Ticket,
};
use kuorum_coordinator::share::state::{Initialize, StateRequest, StateResponse};
use kuorum_protocol::{ErrorCode, LeaderEpoch, Offset};

use super::checks::Fact;
use super::log::Log;
use super::worker::{Delivery, Kind, Request, Response};
use super::{Env, Event};

const STATE_TIMEOUT: Duration = Duration::from_millis(150);

pub(super) struct Leader {
    /// Stops changing once this leader is replaced.
    log: Log,
    loaded: Option<Loaded>,
    /// The request to the coordinator that is in flight.
    pending: Option<(u64, StateRequest)>,
}

struct Loaded {
    partition: SharePartition,
    state_epoch: i32,
    sessions: BTreeMap<String, u64>,
    /// Responses that wait for a state write. Each request has only its valid acknowledgements.
    waiting: Vec<(Ticket, Request, Response)>,
}

impl Leader {
    pub fn new(log: Log) -> Self {
        Self {
            log,
            loaded: None,
            pending: None,
        }
    }

    pub fn awaits(&self, call: u64) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| pending.0 == call)
    }

    pub fn request(&mut self, request: Request, env: &mut Env) {
        // A reset does not notify the leader, which looks for one when a session opens.
        let is_reset = |loaded: &Loaded| env.checks.is_outdated(loaded.state_epoch);
        if request.kind == Kind::Open && self.loaded.as_ref().is_some_and(is_reset) {
            self.unload(env);
        }
        match &mut self.loaded {
            Some(loaded) => loaded.request(request, &self.log, env),
            None => {
                env.send(request.refusal());
                if self.pending.is_none() {
                    self.ask(env.next_id(), StateRequest::Load(self.log.epoch()), env);
                }
            }
        }
        self.flush(env);
    }

    pub fn state_response(&mut self, result: Result<StateResponse, ErrorCode>, env: &mut Env) {
        if result.as_ref().is_err_and(|error| {
            matches!(
                error,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
            )
        }) {
            return;
        }
        self.pending = None;
        match (result, &mut self.loaded) {
            (Ok(StateResponse::Loaded(stored)), _) => {
                let (position, now) = (self.log.position(stored.data_epoch), env.queue.now());
                let mut partition =
                    SharePartition::load(&stored, position, env.settings.clone(), now);
                partition.advance_log_start(self.log.start);
                env.tally.loads += 1;
                self.loaded = Some(Loaded {
                    partition,
                    state_epoch: stored.state_epoch,
                    sessions: BTreeMap::new(),
                    waiting: Vec::new(),
                });
            }
            (Ok(_), Some(loaded)) => loaded.partition.written(),
            (Ok(_), None) => {}
            (Err(ErrorCode::InvalidRequest), None) => {
                // The group coordinator's part, which the simulation leaves to the leader.
                let request = StateRequest::Initialize(Initialize {
                    state_epoch: 0,
                    start_offset: Offset::UNKNOWN,
                    data_epoch: LeaderEpoch::UNKNOWN,
                    if_absent: true,
                });
                self.ask(env.next_id(), request, env);
            }
            (Err(_), _) => {
                env.tally.fenced += 1;
                self.unload(env);
            }
        }
        self.flush(env);
    }

    /// Repeats the pending request, or gives it up with its outcome unknown.
    pub fn state_timeout(&mut self, env: &mut Env) {
        match self.pending.take() {
            Some((call, request)) if !env.fails_one_in(3) => self.ask(call, request, env),
            _ => self.unload(env),
        }
    }

    pub fn tick(&mut self, env: &mut Env) {
        let compactions = self.log.compactions;
        if self.log.epoch() == env.log.epoch() {
            self.log.clone_from(&env.log);
        }
        if let Some(loaded) = &mut self.loaded {
            if self.log.compactions > compactions {
                loaded.partition.log_compacted();
            }
            loaded.partition.advance_log_start(self.log.start);
            loaded.partition.tick(env.queue.now());
            loaded.write_letters(&self.log, env);
        }
        self.flush(env);
    }

    /// Retries or skips the lowest blocked record, or all of them.
    pub fn resolve(&mut self, resolution: Resolution, env: &mut Env) {
        let Some(loaded) = &mut self.loaded else {
            return;
        };
        let blocked = loaded.partition.status().blocked_records;
        let only = blocked
            .first()
            .map(|it| it.offset)
            .filter(|_| env.one_in(2));
        for record in blocked
            .iter()
            .filter(|it| only.is_none_or(|only| only == it.offset))
        {
            let fact = Fact::Resolved(resolution);
            env.checks
                .note(loaded.state_epoch, self.log.record(record.offset), fact);
        }
        env.tally.resolved += loaded.partition.resolve(resolution, only).0;
        self.flush(env);
    }

    pub fn disconnect(&mut self, member: &str, env: &mut Env) {
        if let Some(loaded) = &mut self.loaded {
            loaded.sessions.remove(member);
            loaded.partition.connection_lost(member, env.queue.now());
        }
        self.flush(env);
    }

    fn ask(&mut self, call: u64, request: StateRequest, env: &mut Env) {
        self.pending = Some((call, request.clone()));
        env.queue.plan(STATE_TIMEOUT, Event::StateTimeout { call });
        env.send(Event::StateRequest { call, request });
    }

    fn unload(&mut self, env: &mut Env) {
        self.pending = None;
        for (_, request, _) in self.loaded.take().into_iter().flat_map(|it| it.waiting) {
            env.send(request.refusal());
        }
    }

    /// Sends the responses whose write is committed, and starts the next write.
    fn flush(&mut self, env: &mut Env) {
        let Some(loaded) = &mut self.loaded else {
            return;
        };
        env.checks.memory(loaded.partition.tracked());
        let committed = loaded.partition.committed();
        for (_, request, response) in loaded.waiting.extract_if(.., |it| it.0 <= committed) {
            env.checks.responded(&request, &response, &env.log);
            if request.kind != Kind::Renew {
                env.tally.confirmed += request.acknowledgements.len() as u64;
                env.tally.delivered += response.locked.len() as u64;
            }
            env.send(Event::Response {
                call: request.call,
                response: Some(response),
            });
        }
        if let Some(update) = loaded.partition.take_write() {
            self.ask(env.next_id(), StateRequest::Write(update), env);
        }
    }
}

impl Loaded {
    fn request(&mut self, mut request: Request, log: &Log, env: &mut Env) {
        let (member, now) = (request.member.clone(), env.queue.now());
        if request.kind == Kind::Open {
            self.partition.connection_lost(&member, now);
            self.sessions.insert(member.clone(), request.session.id);
        } else if self.sessions.get(&member) != Some(&request.session.id) {
            return env.send(request.refusal());
        }
        let mut ticket = self.acknowledge(&mut request, env);
        let mut locked = Vec::new();
        match request.kind {
            Kind::Renew => locked.extend(request.acknowledgements.iter().map(|it| it.0)),
            Kind::Close => {
                self.sessions.remove(&member);
                ticket = self.partition.session_closed(&member, now);
            }
            Kind::Open | Kind::Fetch => {
                let acquired = self.fetch(&member, log, env);
                ticket = ticket.max(acquired.ticket);
                env.checks
                    .last_delivery(&acquired, self.partition.holds_last_delivery(&member));
                for offset in acquired
                    .ranges
                    .iter()
                    .flat_map(|it| it.first.0..=it.last.0)
                    .map(Offset)
                {
                    env.checks.acquired(self.state_epoch, offset, log, &env.log);
                    locked.push(Delivery {
                        offset,
                        record: log.record(offset),
                    });
                }
            }
        }
        let until = now.monotonic + env.settings.lock_duration;
        let response = Response {
            locked,
            until,
            state_epoch: self.state_epoch,
            leader_epoch: log.epoch(),
        };
        self.waiting.push((ticket, request, response));
    }

    /// Applies the request's acknowledgements, or removes them from it if they are refused.
    fn acknowledge(&mut self, request: &mut Request, env: &mut Env) -> Ticket {
        let runs = request
            .acknowledgements
            .chunk_by(|a, b| a.0.offset.plus(1) == b.0.offset);
        let runs: Vec<(Offset, Vec<i8>)> = runs
            .map(|run| (run[0].0.offset, run.iter().map(|it| it.1).collect()))
            .collect();
        let batches = Vec::from_iter(runs.iter().map(|(first, types)| Acknowledgement {
            first: *first,
            last: first.plus(types.len() as i64 - 1),
            types,
        }));
        if batches.is_empty() {
            return Ticket::default();
        }
        let result = self
            .partition
            .acknowledge(&request.member, &batches, env.queue.now());
        for (delivery, kind) in &request.acknowledgements {
            // In an ordered share group, a late `ACCEPT` acknowledgement takes effect even if its
            // request is refused.
            if result.is_ok() || (*kind == Acknowledgement::ACCEPT && self.partition.is_ordered()) {
                env.checks
                    .note(self.state_epoch, delivery.record, Fact::Acknowledged(*kind));
            }
        }
        result.unwrap_or_else(|_| {
            request.acknowledgements.clear();
            Ticket::default()
        })
    }

    fn fetch(&mut self, member: &str, log: &Log, env: &mut Env) -> Acquired {
        let (partition, now) = (&mut self.partition, env.queue.now());
        let limits = FetchLimits {
            max_records: 1 + env.random.below(12),
            batch_size: 1 + env.random.below(12),
            record_limit: env.one_in(2),
        };
        let isolation = match env.random.below(4) {
            0 => Isolation::None,
            1 => Isolation::Response,
            _ => Isolation::Poll,
        };
        partition.tick(now);
        partition.fetch_started(member);
        while let Some(from) = partition
            .next_read()
            .filter(|from| *from < log.high_watermark)
            .filter(|_| partition.is_ordered() || partition.may_acquire(member, isolation))
        {
            let batches = log.read(from, 1 + env.random.below(4));
            if batches.is_empty() {
                partition.removed(from, log.high_watermark.plus(-1));
            } else if partition.is_ordered() {
                partition.scan(from, &batches);
            } else {
                let acquired = partition.acquire(member, from, &batches, limits, now);
                if !acquired.ranges.is_empty() {
                    return acquired;
                }
            }
            if !env.checks.read_advanced(from, partition.next_read()) {
                break;
            }
        }
        if !partition.is_ordered() {
            return Acquired::default();
        }
        let mut heads = partition.heads(member, limits.max_records, self.sessions.len(), isolation);
        for gone in heads.extract_if(.., |offset| {
            log.record(*offset).is_none() && !log.is_hidden(*offset)
        }) {
            partition.removed(gone, gone);
        }
        partition.acquire_heads(member, &heads, now)
    }

    fn write_letters(&mut self, log: &Log, env: &mut Env) {
        let due = self.partition.due_letters(4);
        let mut written = Vec::new();
        for letter in &due {
            if !env.fails_one_in(2) {
                env.checks
                    .note(self.state_epoch, log.record(letter.offset), Fact::Letter);
                env.tally.letters += 1;
                written.push(letter.offset);
            }
        }
        self.partition.letters_attempted(&due, &written);
    }
}
