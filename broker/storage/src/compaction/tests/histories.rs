//! Checks that after any sequence of operations, a compacted log has the same last value for each
//! key as the records written to it.

use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

/// An operation on a log. An [`Index`] selects a batch boundary above the high watermark.
#[derive(Clone, Debug)]
enum Step {
    Write(Vec<Vec<Record>>),
    /// Flushes the log and advances the high watermark to a batch boundary.
    Replicate(Index),
    /// Truncates the log to a batch boundary, as for a new leader.
    Cut(Index),
    /// A compaction round with this much memory for keys.
    Compact(usize),
    /// A compaction round during which the log is truncated.
    CompactAndCut(Index),
    /// A compaction round during which the power fails after this many disk operations.
    CompactAndCrash(u64),
    Checkpoint,
    Crash,
    /// The consumer advances by this many offsets.
    Read(i64),
    Pass(i64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Some keys are frequent and others rare. Records without a key predate the topic's switch to
    // compaction.
    let key = prop_oneof![0..3_u8, 0..40_u8];
    let record = (weighted(0.95, key), weighted(0.6, any::<u8>()));
    let batches = vec(vec(record, 1..4), 10..30);
    let step = prop_oneof![
        4 => batches.prop_map(Step::Write),
        4 => any::<Index>().prop_map(Step::Replicate),
        1 => any::<Index>().prop_map(Step::Cut),
        6 => prop_oneof![Just(0), Just(PLENTY)].prop_map(Step::Compact),
        1 => any::<Index>().prop_map(Step::CompactAndCut),
        2 => (1..60_u64).prop_map(Step::CompactAndCrash),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Crash),
        2 => (1..200_i64).prop_map(Step::Read),
        4 => (1..=DELETE_RETENTION / 2).prop_map(Step::Pass),
    ];
    vec(step, 20..80)
}

/// A consumer that repeatedly reads the topic from its start, each time within
/// `delete.retention.ms`.
#[derive(Default)]
struct Consumer {
    began: i64,
    next: Offset,
    table: Table,
}

struct World {
    dir: SimDir,
    log: Log<SimDir>,
    /// The records that were written and not truncated, by offset.
    history: Vec<Record>,
    /// The base offsets of the batches that are not compacted yet, and the log end.
    places: Vec<Offset>,
    high_watermark: Offset,
    /// The checkpointed state.
    known: CheckpointedState,
    consumer: Consumer,
    now: i64,
}

impl World {
    fn new(seed: u64) -> Self {
        let dir = SimDir::new(seed);
        let (log, _) = open(&dir, CheckpointedState::default());
        Self {
            dir,
            log,
            history: Vec::new(),
            places: vec![Offset::ZERO],
            high_watermark: Offset::ZERO,
            known: CheckpointedState::default(),
            consumer: Consumer::default(),
            now: 1,
        }
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Write(batches) => batches.iter().for_each(|batch| self.write(batch)),
            Step::Replicate(place) => {
                flush(&mut self.log);
                self.high_watermark = *place.get(&self.places);
                self.places.retain(|place| *place >= self.high_watermark);
            }
            Step::Cut(place) => self.cut(*place),
            Step::Compact(memory) => {
                if let Some(round) = self.plan() {
                    assert!(finish(&mut self.log, round, *memory));
                }
            }
            Step::CompactAndCut(place) => {
                let Some(round) = self.plan() else { return };
                let learned = round.learn_keys(PLENTY, |_| Ok(()));
                let end = self.log.end_offset();
                self.cut(*place);
                let is_done = rewrite(&mut self.log, learned.expect("the keys fit"));
                assert_eq!(is_done, self.log.end_offset() == end);
            }
            Step::CompactAndCrash(changes) => {
                self.dir.cut_power_after(*changes);
                if let Some(round) = self.plan() {
                    finish(&mut self.log, round, PLENTY);
                }
                self.crash();
            }
            Step::Checkpoint => {
                // Only some checkpoints come with a producer snapshot.
                if self.log.end_offset().0 % 2 == 0 {
                    self.log.begin_snapshot().unwrap();
                }
                let point = self.log.begin_checkpoint().expect("a point");
                self.known = CheckpointedState {
                    recovery_point: point.offset,
                    high_watermark: self.high_watermark,
                    cleaned: self.log.cleaned(),
                    ..CheckpointedState::default()
                };
                self.log.checkpointed(point).expect("it is written");
            }
            Step::Crash => self.crash(),
            Step::Read(offsets) => self.read_on(*offsets),
            Step::Pass(millis) => {
                if self.now + millis >= self.consumer.began + DELETE_RETENTION {
                    self.read_on(i64::MAX);
                    let committed = &self.history[..self.high_watermark.0 as usize];
                    let expected = without_tombstones(fold(committed.iter().copied()));
                    let table = std::mem::take(&mut self.consumer).table;
                    assert_eq!(
                        without_tombstones(table),
                        expected,
                        "read from beginning to end"
                    );
                    self.consumer.began = self.now + millis;
                }
                self.now += millis;
            }
        }
    }

    fn write(&mut self, batch: &[Record]) {
        let producer = (batch.len() == 3).then(|| {
            let known = self.log.producers().get(ProducerId(4));
            let last = known.and_then(crate::producer_state::Producer::last_sequence);
            (4, last.map_or(0, |last| last.0 + 1))
        });
        append(&mut self.log, batch, producer, self.now);
        self.history.extend(batch);
        self.places.push(self.log.end_offset());
    }

    fn cut(&mut self, place: Index) {
        let end = *place.get(&self.places);
        assert_eq!(self.log.truncate_to(end).expect("it is cut"), end);
        self.forget_what_is_gone();
    }

    fn forget_what_is_gone(&mut self) {
        let end = self.log.end_offset();
        self.history.truncate(end.0 as usize);
        self.places.retain(|place| *place <= end);
    }

    fn plan(&self) -> Option<Compaction<SimDir>> {
        self.log
            .plan_compaction(self.high_watermark, Timestamp(self.now))
    }

    fn crash(&mut self) {
        self.dir.crash();
        let (log, recovery) = open(&self.dir, self.known);
        assert_eq!(recovery.corruption, None);
        assert!(log.end_offset() >= self.high_watermark);
        self.log = log;
        self.forget_what_is_gone();
    }

    fn read_on(&mut self, offsets: i64) {
        let Consumer { next, table, .. } = &mut self.consumer;
        let until = next.0.saturating_add(offsets).min(self.high_watermark.0);
        for (offset, (key, value)) in read(&self.log, *next, self.high_watermark) {
            if offset < until {
                table.extend(key.map(|key| (key, value)));
            }
        }
        *next = Offset(until);
    }

    /// Checks that every remaining record was written, and that each key has its last value.
    fn check(&self, from: Index) {
        let everything = fold(self.history.iter().copied());
        assert_eq!(
            without_tombstones(table(&self.log)),
            without_tombstones(everything)
        );
        let from = from.index(self.history.len() + 1) as i64;
        let end = self.log.end_offset();
        let stored = read(&self.log, Offset(from), end);
        let offsets: Vec<_> = stored.iter().map(|(offset, _)| *offset).collect();
        assert_eq!(consumers::consume(&self.log, from, end, 500), offsets);
        for (offset, record) in stored {
            assert!(offset >= from);
            assert_eq!(record, self.history[offset as usize], "at {offset}");
        }
    }
}

/// Each case takes several times as long as a case of the other tests.
fn config() -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig {
        failure_persistence: None,
        cases: usual.cases.div_ceil(4),
        ..usual
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn what_is_left_says_what_was_written(steps in steps(), seed in any::<u64>(), from in any::<Index>()) {
        let mut world = World::new(seed);
        for step in &steps {
            world.take(step);
            // Appends and reads are checked together with the next other operation.
            if !matches!(step, Step::Write(_) | Step::Replicate(_) | Step::Checkpoint | Step::Read(_) | Step::Pass(_)) {
                world.check(from);
            }
        }
    }
}
