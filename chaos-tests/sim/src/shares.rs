//! The share world: one share-partition on changing leaders, the share coordinator's state machine
//! on a simulated partition, workers and an operator.
//!
//! Replaced leaders and coordinators go on for a while. State writes are lost, repeated or late,
//! dead letters fail, workers stall or die, and the log is compacted, trimmed and truncated. After
//! healing, every record must be finished.

mod checks;
mod leader;
mod log;
mod worker;

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_checks::seeds::Digest;
use kuorum_coordinator::share::partition::Resolution;
use kuorum_coordinator::share::settings::{OnFailure, Ordering, ShareSettings};
use kuorum_coordinator::share::shard::Shard;
use kuorum_coordinator::share::state::{Initialize, ShareKey, StateRequest, StateResponse};
use kuorum_protocol::{ErrorCode, LeaderEpoch, TopicId};
use uuid::Uuid;

use crate::coordinator::{self, Coordinators, Heard, millis};
use crate::queue::Queue;
use crate::random::Random;
use crate::runner::{self, Options, Outcome};
use checks::Checks;
use leader::Leader;
use log::Log;
use worker::{Request, Response, Worker};

const WORKERS: usize = 3;
const UPDATES_PER_SNAPSHOT: u32 = 3;
const TICK: Duration = Duration::from_millis(100);
/// When faults and appends stop.
const FAULTS_END: Duration = Duration::from_secs(40);
/// The longest delay of a message.
const MAX_DELAY_MS: usize = 2_000;
/// The deadline for all records to be finished.
const DEADLINE: Duration = Duration::from_secs(900);

kuorum_checks::tally! {
    delivered: "records delivered",
    confirmed: "outcomes confirmed",
    letters: "dead letters",
    resolved: "blocked records resolved",
    loads: "loads",
    fenced: "state requests fenced",
    truncations: "unclean elections",
}

/// Runs one seed from beginning to end.
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome<Tally> {
    runner::run(seed, options, || World::new(seed).play(options.trace))
}

#[derive(Debug)]
enum Event {
    Tick,
    Fault(Fault),
    /// A worker takes its next step, unless it has moved on from this call.
    Step {
        call: u64,
    },
    Request(Request),
    Response {
        call: u64,
        response: Option<Response>,
    },
    StateRequest {
        call: u64,
        request: StateRequest,
    },
    StateResponse {
        call: u64,
        result: Result<StateResponse, ErrorCode>,
    },
    StateTimeout {
        call: u64,
    },
    /// A leader learns that it was replaced.
    Deposed(LeaderEpoch),
    Coordinator(coordinator::Event),
}

impl From<coordinator::Event> for Event {
    fn from(event: coordinator::Event) -> Self {
        Self::Coordinator(event)
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Election,
    UncleanElection,
    CoordinatorElection,
    Retention,
    Compaction,
    Disconnect,
    KillWorker,
    ResetOffsets,
}

/// What leaders and workers share.
struct Env {
    queue: Queue<Event>,
    random: Random,
    settings: ShareSettings,
    /// The current leader's log.
    log: Log,
    checks: Checks,
    tally: Tally,
    last_id: u64,
}

impl Env {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.random.below(count) == 0
    }

    fn has_faults(&self) -> bool {
        self.queue.elapsed() < FAULTS_END
    }

    fn fails_one_in(&mut self, count: usize) -> bool {
        self.has_faults() && self.one_in(count)
    }

    /// Schedules `event` at a random time within `max_ms`.
    fn plan_within(&mut self, max_ms: usize, event: Event) {
        self.queue.plan(millis(&mut self.random, 1, max_ms), event);
    }

    fn send(&mut self, message: Event) {
        if self.fails_one_in(60) {
            self.plan_within(MAX_DELAY_MS, message);
        } else if !self.fails_one_in(200) {
            self.plan_within(4, message);
        }
    }
}

struct World {
    env: Env,
    key: ShareKey,
    coordinators: Coordinators<Shard<u64>>,
    /// The brokers that believe they lead.
    leaders: BTreeMap<LeaderEpoch, Leader>,
    workers: Vec<Worker>,
    resets: i32,
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len())]
}

fn settings(random: &mut Random) -> ShareSettings {
    ShareSettings {
        ordering: pick(random, &[Ordering::None, Ordering::Key, Ordering::Key]),
        on_failure: pick(random, &[OnFailure::Block, OnFailure::Skip]),
        dead_letter_topic: (random.below(3) > 0).then(|| "letters".to_owned()),
        lock_duration: Duration::from_secs(1),
        delivery_limit: pick(random, &[2, 3, 5]),
        max_record_locks: pick(random, &[4, 12, 50]),
        window_records: pick(random, &[5, 20, 60]),
        retry_backoff: pick(random, &[Duration::ZERO, TICK]),
        read_committed: true,
        ..ShareSettings::default()
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x7368_6172_6573);
        let mut queue = Queue::new();
        let new_shard = |_| Shard::new(UPDATES_PER_SNAPSHOT);
        let coordinators = Coordinators::new(new_shard, &mut queue, &mut random);
        let settings = settings(&mut random);
        let mut env = Env {
            log: Log::new(pick(&mut random, &[2, 6, 30])),
            checks: Checks::new(settings.clone()),
            queue,
            random,
            settings,
            tally: Tally::default(),
            last_id: 0,
        };
        env.queue.plan(TICK, Event::Tick);
        for (fault, most) in [
            (Fault::Election, 16),
            (Fault::UncleanElection, 4),
            (Fault::CoordinatorElection, 8),
            (Fault::Retention, 6),
            (Fault::Compaction, 16),
            (Fault::Disconnect, 16),
            (Fault::KillWorker, 8),
            (Fault::ResetOffsets, 2),
        ] {
            for _ in 0..env.random.below(most + 1) {
                env.plan_within(FAULTS_END.as_millis() as usize, Event::Fault(fault));
            }
        }
        Self {
            key: ShareKey::new("workers", TopicId(Uuid::from_u128(7)), 0),
            coordinators,
            leaders: BTreeMap::from([(env.log.epoch(), Leader::new(env.log.clone()))]),
            workers: (0..WORKERS).map(|_| Worker::start(&mut env)).collect(),
            resets: 0,
            env,
        }
    }

    fn play(mut self, keeps_trace: bool) -> Outcome<Tally> {
        let mut trace = Vec::new();
        let quiet_from = FAULTS_END + Duration::from_millis(MAX_DELAY_MS as u64);
        while self.env.checks.violation.is_none()
            && let Some(event) = self.env.queue.next(DEADLINE)
        {
            let (env, at) = (&self.env, self.env.queue.elapsed());
            match event {
                Event::Tick if at > quiet_from && env.checks.unfinished(&env.log).is_none() => {
                    break;
                }
                Event::Tick | Event::Step { .. } | Event::Coordinator(coordinator::Event::Tick) => {
                }
                _ if keeps_trace => trace.push(format!("{:6} {event:?}", at.as_millis())),
                _ => {}
            }
            self.handle(event);
        }
        let mut env = self.env;
        env.checks.finish(&env.log);
        let mut digest = Digest::new(env.random.state());
        digest.mix_text(&env.tally.to_string());
        Outcome {
            plan: format!("{:?}", env.settings),
            tally: env.tally,
            digest: digest.value(),
            violation: env.checks.violation,
            trace,
            ..Outcome::default()
        }
    }

    fn handle(&mut self, event: Event) {
        let env = &mut self.env;
        match event {
            Event::Tick => self.tick(),
            Event::Fault(fault) => self.inject(fault),
            Event::Step { call } => {
                if let Some(worker) = self.workers.iter_mut().find(|it| it.call == call) {
                    let leaders = Vec::from_iter(self.leaders.keys().copied());
                    worker.step(&leaders, env);
                }
            }
            Event::Request(request) => match self.leaders.get_mut(&request.session.leader) {
                Some(leader) => leader.request(request, env),
                None => env.send(request.refusal()),
            },
            Event::Response { call, response } => {
                if let Some(worker) = self.workers.iter_mut().find(|it| it.call == call) {
                    worker.receive(response, env);
                }
            }
            Event::StateRequest { call, request } => {
                let mut heard = Heard::default();
                let epoch = self.coordinators.find(0, &mut env.random);
                self.coordinators.act(
                    epoch,
                    |shard, now, fx| shard.request(&self.key, request, call, now, fx),
                    &mut heard,
                    &mut env.queue,
                    &mut env.random,
                );
                self.deliver(heard);
            }
            Event::StateResponse { call, result } => {
                if let Some(leader) = self.leaders.values_mut().find(|it| it.awaits(call)) {
                    leader.state_response(result, env);
                }
            }
            Event::StateTimeout { call } => {
                if let Some(leader) = self.leaders.values_mut().find(|it| it.awaits(call)) {
                    leader.state_timeout(env);
                }
            }
            Event::Deposed(epoch) => {
                self.leaders.remove(&epoch);
            }
            Event::Coordinator(event) => {
                let heard = self
                    .coordinators
                    .happens(event, &mut env.queue, &mut env.random);
                self.deliver(heard);
            }
        }
    }

    /// Checks what the coordinator has committed, and sends its responses.
    fn deliver(&mut self, heard: Heard<Shard<u64>>) {
        let env = &mut self.env;
        while let Some(records) = self.coordinators.committed(env.checks.batches) {
            env.checks.committed(records, &env.log, env.queue.now());
        }
        for (call, result) in heard.answers {
            env.send(Event::StateResponse { call, result });
        }
    }

    fn tick(&mut self) {
        let env = &mut self.env;
        env.queue.plan(TICK, Event::Tick);
        if env.one_in(2) {
            if env.has_faults() {
                env.log.append(&mut env.random);
            }
            env.log.advance_high_watermark();
        }
        for leader in self.leaders.values_mut() {
            leader.tick(env);
            if env.one_in(8) {
                leader.resolve(
                    pick(&mut env.random, &[Resolution::Retry, Resolution::Skip]),
                    env,
                );
            }
        }
    }

    fn inject(&mut self, fault: Fault) {
        let env = &mut self.env;
        match fault {
            Fault::Election | Fault::UncleanElection => {
                env.plan_within(MAX_DELAY_MS, Event::Deposed(env.log.epoch()));
                if matches!(fault, Fault::UncleanElection) {
                    env.log.elect_uncleanly(&mut env.random);
                    env.checks.truncated(&env.log);
                    env.tally.truncations += 1;
                } else {
                    env.log.elect(&mut env.random);
                }
                self.leaders
                    .insert(env.log.epoch(), Leader::new(env.log.clone()));
            }
            Fault::CoordinatorElection => self.coordinators.elect(&mut env.queue, &mut env.random),
            Fault::Retention => env.log.delete_below(env.log.any_offset(&mut env.random)),
            Fault::Compaction => env.log.compact(&mut env.random),
            Fault::Disconnect | Fault::KillWorker => {
                let worker = &mut self.workers[env.random.below(WORKERS)];
                for leader in self.leaders.values_mut() {
                    leader.disconnect(&worker.member, env);
                }
                if matches!(fault, Fault::KillWorker) {
                    *worker = Worker::start(env);
                }
            }
            Fault::ResetOffsets => {
                self.resets += 1;
                let request = StateRequest::Initialize(Initialize {
                    state_epoch: self.resets,
                    start_offset: env.log.any_offset(&mut env.random),
                    data_epoch: env.log.epoch(),
                    if_absent: false,
                });
                let call = env.next_id();
                env.send(Event::StateRequest { call, request });
            }
        }
    }
}
