//! A seeded simulation of the producer's batching and sequence numbers. To check the simulation
//! itself, mutations inject bugs by changing the state of the real `Core` between steps. Each
//! mutation must make a checked property fail.

use super::*;

/// The brokers refuse a batch with more records as too large.
const MAX_BATCH_RECORDS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Mutation {
    /// A failed batch queues up behind newer ones.
    RetryGoesLast,
    /// A retry gets a new sequence.
    RetryIsRenumbered,
    /// A failed batch is dropped without an error.
    RetryIsDropped,
    /// A request without a response is treated as not written.
    SilenceMeansAbsent,
    /// Several batches are sent before the broker knows the producer.
    FirstBatchHasCompany,
    /// More batches are in flight than a broker remembers.
    WindowTooWide,
    /// The records of a batch get each other's outcomes.
    OutcomesAreSwapped,
    /// `batch.size` is ignored.
    BatchNeverFills,
}

impl Mutation {
    fn apply(self, core: &mut Core<u32>, now: Monotonic) {
        let Some(queue) = core.queues.get_mut(&key()) else {
            return;
        };
        let waiting = &mut queue.waiting;
        match self {
            Self::RetryGoesLast => {
                if let Some(mut batch) = waiting.pop_front_if(|batch| batch.attempts == 1) {
                    batch.batch_id = core.next_batch_id;
                    core.next_batch_id += SPAN;
                    waiting.push_back(batch);
                }
            }
            Self::RetryIsRenumbered => waiting.iter_mut().for_each(|batch| batch.sequence = None),
            Self::RetryIsDropped => waiting.retain(|batch| batch.attempts == 0),
            Self::SilenceMeansAbsent => waiting.iter_mut().for_each(|batch| batch.in_doubt = false),
            Self::FirstBatchHasCompany => queue.acknowledged = Some(now),
            Self::WindowTooWide => core.settings.max_in_flight = 50,
            Self::OutcomesAreSwapped => {
                waiting.iter_mut().for_each(|batch| batch.records.reverse())
            }
            Self::BatchNeverFills => core.settings.batch_size = usize::MAX,
        }
    }
}

/// A broker's log of one partition, with the state it keeps of a producer.
#[derive(Default)]
struct Log {
    records: Vec<u32>,
    epoch: i16,
    /// The lowest producer epoch that is accepted. Older epochs are fenced, because their
    /// transactions have ended.
    lowest: i16,
    /// First and last sequence, and base offset, of the last five batches.
    last: VecDeque<(i32, i32, i64)>,
}

impl Log {
    fn append(&mut self, bytes: &Bytes) -> Result<i64, ErrorCode> {
        let (epoch, first, records) = content(bytes);
        let last = BatchView::parse(bytes).unwrap().last_sequence().0;
        if records.len() > MAX_BATCH_RECORDS {
            return Err(ErrorCode::MessageTooLarge);
        }
        let known = !self.last.is_empty();
        if epoch < self.lowest || known && epoch < self.epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if known && epoch == self.epoch {
            let duplicate = self
                .last
                .iter()
                .find(|batch| (batch.0, batch.1) == (first, last));
            if let Some((_, _, base)) = duplicate {
                return Ok(*base);
            }
            if self.last.back().unwrap().1.checked_add(1).unwrap_or(0) != first {
                return Err(ErrorCode::OutOfOrderSequenceNumber);
            }
        } else if known && first != 0 {
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        } else {
            self.last.clear();
        }
        let base = self.records.len() as i64;
        self.records.extend(records);
        self.epoch = epoch;
        self.last.push_back((first, last, base));
        if self.last.len() > 5 {
            self.last.pop_front();
        }
        Ok(base)
    }
}

/// A small random generator that behaves the same on every platform.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// Two brokers that take turns as leader, and a network that loses, delays and breaks.
struct World {
    random: Random,
    now: Monotonic,
    log: Log,
    leader: i32,
    /// The leader in the producer's metadata.
    believed: Option<i32>,
    /// Requests on the connection to each broker, in the order in which they were sent.
    wires: BTreeMap<i32, VecDeque<OutRequest>>,
    /// Requests on connections that the producer has given up; a broker may still read them.
    abandoned: BTreeMap<i32, VecDeque<OutRequest>>,
    responses: Vec<(OutRequest, Vec<Result<Ack, Failure>>)>,
    core: Core<u32>,
    done: Done<u32>,
    next_record: u32,
    largest_batch: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let (delivery_timeout, transactional) = match seed % 3 {
            0 => (ms(1_000_000), false),
            1 => (ms(250), false),
            _ => (ms(250), true),
        };
        let mut core = Core::new(Settings {
            transactional,
            // These sizes hold one record, a few records, or more than the brokers accept.
            batch_size: [90, 120, 200][random.below(3) as usize],
            delivery_timeout,
            retry_backoff: ms(10),
            retry_backoff_max: ms(100),
            ..settings()
        });
        core.set_producer(ProducerId(1), ProducerEpoch(0));
        if random.chance(30) {
            // Start near `i32::MAX`, so that the sequence number wraps during the run.
            let queue = core.queues.entry(key()).or_insert_with(Queue::new);
            queue.next_sequence = Sequence(i32::MAX - random.below(20) as i32);
        }
        Self {
            random,
            largest_batch: 0,
            now: at(0),
            log: Log::default(),
            leader: 1,
            believed: Some(1),
            wires: BTreeMap::from([(1, VecDeque::new()), (2, VecDeque::new())]),
            abandoned: BTreeMap::from([(1, VecDeque::new()), (2, VecDeque::new())]),
            responses: Vec::new(),
            core,
            done: Vec::new(),
            next_record: 0,
        }
    }

    /// Ends the current transaction if one of its records has failed, or at random once all of them
    /// are delivered. The next transaction has a higher epoch. `before` is the index in `done` from
    /// which results are checked for failures.
    fn end_transaction(&mut self, before: usize) {
        let has_failed = self.done[before..]
            .iter()
            .any(|(_, result)| result.is_err());
        if has_failed || self.core.is_resolved(u64::MAX) && self.random.chance(5) {
            let error = ProduceError::Fenced("aborted".to_owned());
            self.core.fail_all(&error, &mut self.done);
            self.log.lowest += 1;
            let epoch = ProducerEpoch(self.log.lowest);
            self.core.set_producer(ProducerId(1), epoch);
        }
    }

    fn step(&mut self, calm: bool) {
        self.now = self.now + ms(1 + self.random.below(10));
        if !calm && self.random.chance(60) {
            let value = self.next_record.to_string();
            let value = Some(value.as_bytes());
            let record = self.next_record;
            append(&mut self.core, record, Timestamp(0), value, self.now).unwrap();
            self.next_record += 1;
        }
        if !calm && self.random.chance(2) {
            self.leader = 3 - self.leader;
            // The simulation assumes that a broker has emptied its abandoned connections by the
            // time it becomes leader again, so drop the requests left on them.
            self.abandoned.get_mut(&self.leader).unwrap().clear();
        }
        if calm || self.random.chance(10) {
            self.believed = Some(self.leader);
        } else if self.random.chance(1) {
            self.believed = None;
        }
        self.core
            .expire(Now::default() + self.now.0, &mut self.done);
        let leader = self.believed.map(|broker| Leader { broker, ..LEADER });
        for request in self.core.drain(self.now, 0, |_| leader, |_| true).requests {
            self.wires
                .get_mut(&request.broker)
                .unwrap()
                .push_back(request);
        }
        for broker in [1, 2] {
            for _ in 0..self.random.below(4) {
                self.serve(broker, calm);
            }
            if !calm && self.random.chance(3) {
                self.break_connection(broker);
            }
            if self.random.chance(20)
                && let Some(ghost) = self.abandoned.get_mut(&broker).unwrap().pop_front()
            {
                for batch in ghost.batches {
                    if broker == self.leader {
                        let _ = self.log.append(&batch.bytes);
                    }
                }
            }
        }
        while !self.responses.is_empty() && (calm || self.random.chance(50)) {
            let which = self.random.below(self.responses.len() as u64) as usize;
            let (request, results) = self.responses.swap_remove(which);
            self.core.request_done(request.id);
            for (batch, result) in request.batches.iter().zip(results) {
                self.core
                    .on_result(&batch.key, batch.ticket, result, self.now, &mut self.done);
            }
        }
    }

    /// The broker reads one request and responds.
    fn serve(&mut self, broker: i32, calm: bool) {
        let Some(request) = self.wires.get_mut(&broker).unwrap().pop_front() else {
            return;
        };
        let mut results = Vec::new();
        for batch in &request.batches {
            self.largest_batch = self.largest_batch.max(batch.bytes.len());
            results.push(if broker != self.leader {
                refused(ErrorCode::NotLeaderOrFollower)
            } else if !calm && self.random.chance(5) {
                refused(ErrorCode::NotEnoughReplicas)
            } else if !calm && self.random.chance(1) {
                refused(ErrorCode::InvalidRecord)
            } else {
                match self.log.append(&batch.bytes) {
                    Err(code) => refused(code),
                    Ok(_) if !calm && self.random.chance(5) => refused(ErrorCode::RequestTimedOut),
                    Ok(base_offset) => Ok(Ack {
                        base_offset,
                        log_append_time: -1,
                    }),
                }
            });
        }
        self.responses.push((request, results));
    }

    /// Fails all in-flight requests of a connection.
    fn break_connection(&mut self, broker: i32) {
        let unread: Vec<_> = self.wires.get_mut(&broker).unwrap().drain(..).collect();
        let (lost, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut self.responses)
            .into_iter()
            .partition(|(r, _)| r.broker == broker);
        self.responses = kept;
        let read_later = self.random.below(unread.len() as u64 + 1) as usize;
        self.abandoned
            .get_mut(&broker)
            .unwrap()
            .extend(unread[..read_later].iter().cloned());
        for request in lost.into_iter().map(|(request, _)| request).chain(unread) {
            let results = request
                .batches
                .iter()
                .map(|_| Err(Failure::NoResponse("closed".into())));
            let results = results.collect();
            self.responses.push((request, results));
        }
    }
}

fn holds(condition: bool, otherwise: &'static str) -> Result<(), &'static str> {
    condition.then_some(()).ok_or(otherwise)
}

/// Returns the property that this seed breaks.
fn run(seed: u64, mutation: Option<Mutation>) -> Result<(), &'static str> {
    let mut world = World::new(seed);
    let Settings {
        transactional,
        batch_size,
        ..
    } = world.core.settings;
    for step in 0.. {
        let calm = step >= 400;
        if calm && world.core.is_resolved(u64::MAX) {
            break;
        }
        holds(step < 20_000, "stuck")?;
        let before = world.done.len();
        world.step(calm);
        if transactional {
            world.end_transaction(before);
        }
        if let Some(mutation) = mutation.filter(|_| !calm) {
            mutation.apply(&mut world.core, world.now);
        }
    }
    while world
        .abandoned
        .values()
        .any(|abandoned| !abandoned.is_empty())
    {
        world.step(true);
    }
    holds(world.largest_batch <= batch_size, "a batch is too large")?;
    let log = &world.log.records;
    let written: BTreeSet<_> = log.iter().collect();
    holds(written.len() == log.len(), "written twice")?;
    holds(log.is_sorted(), "out of order")?;
    let mut outcomes = BTreeSet::new();
    for (record, result) in &world.done {
        holds(outcomes.insert(record), "two outcomes")?;
        match result {
            Ok(at) => holds(log.get(at.offset as usize) == Some(record), "wrong offset")?,
            Err(ProduceError::Fenced(_)) => holds(transactional, "fenced by itself")?,
            Err(error) if error.possibly_persisted() => {}
            Err(_) => holds(!written.contains(record), "written, and said not to be")?,
        }
    }
    holds(outcomes.len() == world.next_record as usize, "no outcome")
}

#[test]
fn nothing_is_written_twice_or_out_of_order() {
    for seed in crate::seeds::up_to(750) {
        let replay = crate::seeds::replay(seed);
        assert_eq!(run(seed, None), Ok(()), "{replay}");
    }
}

#[test]
fn mutations_are_caught() {
    for (mutation, expected) in [
        (Mutation::RetryGoesLast, "out of order"),
        (Mutation::RetryIsRenumbered, "written twice"),
        (Mutation::RetryIsDropped, "no outcome"),
        (Mutation::SilenceMeansAbsent, "written, and said not to be"),
        (Mutation::FirstBatchHasCompany, "out of order"),
        (Mutation::WindowTooWide, "written twice"),
        (Mutation::OutcomesAreSwapped, "wrong offset"),
        (Mutation::BatchNeverFills, "a batch is too large"),
    ] {
        let seed = (0..750).find(|seed| run(*seed, Some(mutation)) == Err(expected));
        let seed = seed.unwrap_or_else(|| panic!("{mutation:?} is not caught"));
        println!("{mutation:?}: {expected}, with seed {seed}");
    }
}
