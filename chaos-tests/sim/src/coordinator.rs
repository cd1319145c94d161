//! A coordinator's partition with its current and deposed leaders. A batch is either
//! committed or lost for good, and a deposed leader's writes reach nobody.

use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::{EffectsOf, Machine, Write};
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
struct Led<M> {
    epoch: u32,
    /// `None` while it loads.
    shard: Option<M>,
}

struct Batch {
    /// The number by which the shard identifies this write.
    number: u64,
    records: Vec<(Bytes, Option<Bytes>)>,
}

/// The responses and events that the world must deliver.
pub(super) struct Heard<M: Machine> {
    pub answers: Vec<(u64, Result<M::Response, ErrorCode>)>,
    /// Events, each with its coordinator epoch.
    pub events: Vec<(u32, M::Event)>,
}

impl<M: Machine> Default for Heard<M> {
    fn default() -> Self {
        Self {
            answers: Vec::new(),
            events: Vec::new(),
        }
    }
}

pub(super) struct Coordinators<M> {
    /// The coordinators in the order of their election.
    led: Vec<Led<M>>,
    epoch: u32,
    log: Vec<Batch>,
    /// The number of committed batches.
    committed: usize,
    new_shard: fn(Now) -> M,
}

pub(super) fn millis(random: &mut Random, from: usize, to: usize) -> Duration {
    Duration::from_millis((from + random.below(to - from)) as u64)
}

impl<M: Machine<Token = u64>> Coordinators<M> {
    pub(super) fn new(
        new_shard: fn(Now) -> M,
        queue: &mut Queue<impl From<Event>>,
        random: &mut Random,
    ) -> Self {
        let mut this = Self {
            led: Vec::new(),
            epoch: 0,
            log: Vec::new(),
            committed: 0,
            new_shard,
        };
        queue.plan(TICK, Event::Tick.into());
        this.elect(queue, random);
        this
    }

    pub(super) fn elections(&self) -> u64 {
        u64::from(self.epoch)
    }

    /// Returns the newest coordinator, unless it is loading.
    pub(super) fn current(&self) -> Option<&M> {
        self.led.last()?.shard.as_ref()
    }

    /// Returns the records of the batch at `index`, if it is committed.
    pub(super) fn committed(&self, index: usize) -> Option<&[(Bytes, Option<Bytes>)]> {
        Some(&self.log[..self.committed].get(index)?.records)
    }

    /// Whether the coordinator of this epoch is still running.
    pub(super) fn is_led(&self, epoch: u32) -> bool {
        self.led.iter().any(|led| led.epoch == epoch)
    }

    /// Elects another coordinator, which keeps a random prefix of the uncommitted batches.
    pub(super) fn elect(&mut self, queue: &mut Queue<impl From<Event>>, random: &mut Random) {
        let pending = self.log.len() - self.committed;
        self.log
            .truncate(self.committed + random.below(pending + 1));
        if let Some(last) = self.led.last() {
            let epoch = last.epoch;
            let deposed = Event::Deposed { epoch }.into();
            queue.plan(millis(random, 1, 3_000), deposed);
        }
        self.epoch += 1;
        let epoch = self.epoch;
        self.led.push(Led { epoch, shard: None });
        let after = match random.below(10) {
            0 => millis(random, 500, 5_000),
            _ => millis(random, 5, 200),
        };
        queue.plan(after, Event::Loaded { epoch }.into());
    }

    pub(super) fn happens(
        &mut self,
        event: Event,
        queue: &mut Queue<impl From<Event>>,
        random: &mut Random,
    ) -> Heard<M> {
        let mut heard = Heard::default();
        match event {
            Event::Tick => {
                queue.plan(TICK, Event::Tick.into());
                let epochs: Vec<u32> = self.led.iter().map(|led| led.epoch).collect();
                for epoch in epochs {
                    let tick = |shard: &mut M, now: Now, fx: &mut EffectsOf<M>| {
                        shard.tick(now, fx);
                    };
                    self.act(epoch, tick, &mut heard, queue, random);
                }
            }
            Event::Loaded { epoch } => {
                if epoch == self.epoch {
                    self.load(queue.now());
                    let loaded = |shard: &mut M, now: Now, fx: &mut EffectsOf<M>| {
                        shard.loaded(now, fx);
                    };
                    self.act(epoch, loaded, &mut heard, queue, random);
                }
            }
            Event::Deposed { epoch } => {
                let deposed = self.led.extract_if(.., |led| led.epoch == epoch);
                for shard in deposed.filter_map(|led| led.shard) {
                    let mut fx = EffectsOf::<M>::default();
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
                        let written = |shard: &mut M, now: Now, fx: &mut EffectsOf<M>| {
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
        let mut shard = (self.new_shard)(now);
        for (key, value) in self.log.iter().flat_map(|batch| &batch.records) {
            let replayed = shard.replay(key, value.as_ref(), now);
            replayed.expect("what a shard has written can be read");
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
        act: impl FnOnce(&mut M, Now, &mut EffectsOf<M>) -> R,
        heard: &mut Heard<M>,
        queue: &mut Queue<impl From<Event>>,
        random: &mut Random,
    ) -> Option<R> {
        let led = self.led.iter_mut().find(|led| led.epoch == epoch)?;
        let shard = led.shard.as_mut()?;
        let now = queue.now();
        let mut fx = EffectsOf::<M>::default();
        let result = act(shard, now, &mut fx);
        loop {
            heard.answers.append(&mut fx.responses);
            heard
                .events
                .extend(fx.events.drain(..).map(|event| (epoch, event)));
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
                queue.plan(after, replicated.into());
            }
        }
    }
}
