//! The `__transaction_state` partition with its current and deposed leaders. A batch is either
//! committed or lost for good, and a deposed leader's writes reach nobody.

use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::transaction::{
    Effects, Event as Told, Markers, Producer, Response, Settings, Shard, State,
};
use kuorum_coordinator::{Machine, Write};
use kuorum_protocol::Now;
use kuorum_protocol::error_code::ErrorCode;

use crate::queue::Queue;
use crate::random::Random;

const TICK: Duration = Duration::from_millis(100);

/// An event at a coordinator.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Tick,
    /// The coordinator finishes loading the log.
    Loaded {
        epoch: u32,
    },
    /// The coordinator learns that it was replaced.
    Deposed {
        epoch: u32,
    },
    /// The followers have replicated the log up to `until`.
    Replicated {
        epoch: u32,
        until: usize,
    },
}

/// A coordinator that believes it leads.
struct Led {
    epoch: u32,
    /// `None` while it loads.
    shard: Option<Shard<u64>>,
}

struct Batch {
    /// The number by which the shard identifies this write.
    number: u64,
    records: Vec<(Bytes, Option<Bytes>)>,
}

/// The responses and markers that the world must deliver.
#[derive(Default)]
pub(super) struct Heard {
    pub answers: Vec<(u64, Result<Response, ErrorCode>)>,
    /// Markers, each with its coordinator epoch.
    pub outcomes: Vec<(u32, Markers)>,
}

pub(super) struct Coordinators {
    /// The coordinators in the order of their election.
    led: Vec<Led>,
    epoch: u32,
    log: Vec<Batch>,
    /// The number of committed batches.
    committed: usize,
    /// The ids whose transaction was complete when the last coordinator was replaced.
    completed: Vec<(String, Producer)>,
    /// How many of those a new coordinator found still prepared in the log.
    completed_again: u64,
}

type Plan = Queue<super::Event>;

fn millis(random: &mut Random, from: usize, to: usize) -> Duration {
    Duration::from_millis((from + random.below(to - from)) as u64)
}

impl Coordinators {
    pub(super) fn new(queue: &mut Plan, random: &mut Random) -> Self {
        let mut this = Self {
            led: Vec::new(),
            epoch: 0,
            log: Vec::new(),
            committed: 0,
            completed: Vec::new(),
            completed_again: 0,
        };
        queue.plan(TICK, super::Event::Coordinator(Event::Tick));
        this.elect(queue, random);
        this
    }

    pub(super) fn elections(&self) -> u64 {
        u64::from(self.epoch)
    }

    pub(super) fn completed_again(&self) -> u64 {
        self.completed_again
    }

    /// Whether the coordinator of this epoch is still running.
    pub(super) fn is_led(&self, epoch: u32) -> bool {
        self.led.iter().any(|led| led.epoch == epoch)
    }

    /// Elects another coordinator, which keeps a random prefix of the uncommitted batches.
    pub(super) fn elect(&mut self, queue: &mut Plan, random: &mut Random) {
        let pending = self.log.len() - self.committed;
        self.log
            .truncate(self.committed + random.below(pending + 1));
        if let Some(last) = self.led.last() {
            let ids = last.shard.iter().flat_map(Shard::iter);
            self.completed = ids
                .filter(|(_, known)| {
                    matches!(known.state, State::CompleteCommit | State::CompleteAbort)
                })
                .map(|(id, known)| (id.to_owned(), known.producer))
                .collect();
            let epoch = last.epoch;
            let deposed = super::Event::Coordinator(Event::Deposed { epoch });
            queue.plan(millis(random, 1, 3_000), deposed);
        }
        self.epoch += 1;
        let epoch = self.epoch;
        self.led.push(Led { epoch, shard: None });
        let after = match random.below(10) {
            0 => millis(random, 500, 5_000),
            _ => millis(random, 5, 200),
        };
        queue.plan(after, super::Event::Coordinator(Event::Loaded { epoch }));
    }

    pub(super) fn happens(&mut self, event: Event, queue: &mut Plan, random: &mut Random) -> Heard {
        let mut heard = Heard::default();
        match event {
            Event::Tick => {
                queue.plan(TICK, super::Event::Coordinator(Event::Tick));
                let epochs: Vec<u32> = self.led.iter().map(|led| led.epoch).collect();
                for epoch in epochs {
                    let tick = |shard: &mut Shard<u64>, now: Now, fx: &mut Effects<u64>| {
                        shard.tick(now, fx);
                    };
                    self.act(epoch, tick, &mut heard, queue, random);
                }
            }
            Event::Loaded { epoch } => {
                if epoch == self.epoch {
                    self.load(queue.now());
                    let loaded = |shard: &mut Shard<u64>, now: Now, fx: &mut Effects<u64>| {
                        shard.loaded(now, fx);
                    };
                    self.act(epoch, loaded, &mut heard, queue, random);
                }
            }
            Event::Deposed { epoch } => {
                let deposed = self.led.extract_if(.., |led| led.epoch == epoch);
                for shard in deposed.filter_map(|led| led.shard) {
                    let mut fx = Effects::default();
                    shard.resign(&mut fx);
                    heard.answers.extend(fx.responses);
                }
            }
            Event::Replicated { epoch, until } => {
                if epoch == self.epoch && until > self.committed {
                    let numbers = self.log[self.committed..until].iter();
                    let numbers: Vec<u64> = numbers.map(|batch| batch.number).collect();
                    self.committed = until;
                    for number in numbers {
                        let written = |shard: &mut Shard<u64>, now: Now, fx: &mut Effects<u64>| {
                            shard.written(number, Ok(()), now, fx);
                        };
                        self.act(epoch, written, &mut heard, queue, random);
                    }
                }
            }
        }
        heard
    }

    fn load(&mut self, now: Now) {
        self.committed = self.log.len();
        let mut shard = Shard::new(Settings::default(), now);
        for (key, value) in self.log.iter().flat_map(|batch| &batch.records) {
            let replayed = shard.replay(key, value.as_ref(), now);
            replayed.expect("what a shard has written can be read");
        }
        for (id, producer) in &self.completed {
            let known = shard.get(id).filter(|known| known.producer == *producer);
            self.completed_again += u64::from(known.is_some_and(|known| known.state.is_prepared()));
        }
        if let Some(led) = self.led.last_mut() {
            led.shard = Some(shard);
        }
    }

    /// Returns the epoch of the coordinator that a client finds: usually the current one, and never
    /// one older than `known`.
    pub(super) fn find(&self, known: u32, random: &mut Random) -> u32 {
        let led = match random.below(10) {
            0 => self.led.iter().find(|led| led.epoch >= known),
            _ => self.led.last(),
        };
        led.map_or(self.epoch, |led| led.epoch)
    }

    /// Runs `act` on the coordinator of `epoch`, and appends its writes. Returns `None` if that
    /// coordinator has resigned or is loading.
    pub(super) fn act<R>(
        &mut self,
        epoch: u32,
        act: impl FnOnce(&mut Shard<u64>, Now, &mut Effects<u64>) -> R,
        heard: &mut Heard,
        queue: &mut Plan,
        random: &mut Random,
    ) -> Option<R> {
        let led = self.led.iter_mut().find(|led| led.epoch == epoch)?;
        let shard = led.shard.as_mut()?;
        let now = queue.now();
        let mut fx = Effects::default();
        let result = act(shard, now, &mut fx);
        loop {
            heard.answers.append(&mut fx.responses);
            for event in fx.events.drain(..) {
                if let Told::Decided(markers) = event {
                    heard.outcomes.push((epoch, markers));
                }
            }
            if fx.writes.is_empty() {
                return Some(result);
            }
            for Write {
                number, records, ..
            } in std::mem::take(&mut fx.writes)
            {
                if epoch != self.epoch {
                    // The write of a deposed leader is never replicated.
                    continue;
                }
                if random.below(300) == 0 {
                    let error = Err(ErrorCode::CoordinatorNotAvailable);
                    shard.written(number, error, now, &mut fx);
                    continue;
                }
                self.log.push(Batch { number, records });
                let until = self.log.len();
                let after = match random.below(100) {
                    0 => millis(random, 100, 4_000),
                    _ => millis(random, 1, 8),
                };
                let replicated = Event::Replicated { epoch, until };
                queue.plan(after, super::Event::Coordinator(replicated));
            }
        }
    }
}
