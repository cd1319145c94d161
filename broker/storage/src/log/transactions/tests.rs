//! Checks that after any sequence of operations, a `read_committed` consumer sees exactly the
//! committed records.

use std::time::Duration;

use kuorum_protocol::record::{BatchBuilder, Codec};
use kuorum_protocol::{Monotonic, ProducerEpoch, ProducerId, Sequence};
use proptest::prelude::*;

use super::*;
use crate::config::LogConfig;
use crate::disk::dir::DirFile;
use crate::disk::sim_dir::SimDir;
use crate::log::CheckpointedState;
use crate::recovery::Recovery;
use crate::testing::committed;

const EPOCH: LeaderEpoch = LeaderEpoch(0);

fn now() -> Now {
    Now {
        monotonic: Monotonic(Duration::from_millis(1)),
        wall: Timestamp(1),
    }
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1_000,
        index_interval_bytes: 200,
        index_checksums: true,
        ..LogConfig::default()
    }
}

fn open(dir: &SimDir, known: CheckpointedState) -> (Log<SimDir>, Recovery) {
    Log::open(dir.subdirectory("t-0"), config(), known, now()).unwrap()
}

fn flush(log: &mut Log<SimDir>) {
    if let Some(job) = log.begin_flush() {
        let result = job.run();
        log.finish_flush(job, result).unwrap();
    }
}

/// Builds a producer's next batch, with one record. `None` is a non-idempotent producer.
fn write(log: &mut Log<SimDir>, producer: Option<i64>) -> Result<AppendInfo, AppendError> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.append(Timestamp(1), None, Some(&[7; 30]), &[]);
    if let Some(id) = producer {
        let known = log.producers().get(ProducerId(id));
        let epoch = known.map_or(ProducerEpoch(0), |known| known.epoch);
        let last = known.and_then(|known| known.last_sequence());
        let next = last.map_or(Sequence(0), |last| last.plus(1));
        builder = builder
            .producer(ProducerId(id), epoch, next)
            .transactional();
    }
    log.append_as_leader(&mut builder.build().to_vec(), EPOCH, now())
}

/// Mimics the coordinator: in transaction version 2, every marker bumps the epoch.
fn end(log: &Log<SimDir>, producer: i64, committed: bool, version: i8) -> TransactionEnd {
    let known = log.producers().get(ProducerId(producer));
    let epoch = known.map_or(0, |known| known.epoch.0);
    TransactionEnd {
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(epoch + i16::from(version >= 2)),
        committed,
        coordinator_epoch: 3,
        transaction_version: version,
    }
}

fn offsets(log: &Log<SimDir>, high_watermark: i64) -> Vec<i64> {
    let batches = committed(log, Offset(high_watermark), 1);
    let base = |bytes: &bytes::Bytes| BatchView::parse(bytes).unwrap().base_offset().0;
    batches.iter().map(base).collect()
}

/// A transaction holds back consumers until its marker is replicated (Kafka's "unreplicated"
/// transactions).
#[test]
fn nothing_is_stable_before_the_marker_is_on_every_replica() {
    let dir = SimDir::new(1);
    let mut log = open(&dir, CheckpointedState::default()).0;
    // Offset 0 is not transactional. Offsets 1 and 3 belong to a transaction that commits at 4, and
    // offsets 2 and 5 to one that aborts at 6.
    for producer in [None, Some(1), Some(2), Some(1)] {
        write(&mut log, producer).unwrap();
    }
    assert_eq!(log.last_stable_offset(Offset(4)), Offset(1));
    let commit = end(&log, 1, true, 1);
    log.end_transaction(&commit, EPOCH, now()).unwrap();
    write(&mut log, Some(2)).unwrap();
    let abort = end(&log, 2, false, 1);
    log.end_transaction(&abort, EPOCH, now()).unwrap();
    // (high watermark, last stable offset, the records read)
    let rows: [(i64, i64, &[i64]); 8] = [
        (0, 0, &[]),
        (1, 1, &[0]),
        (2, 1, &[0]),
        (4, 1, &[0]),
        (5, 2, &[0, 1]),
        (6, 2, &[0, 1]),
        (7, 7, &[0, 1, 3]),
        (7, 7, &[0, 1, 3]),
    ];
    for (high_watermark, stable, counted) in rows {
        let found = log.last_stable_offset(Offset(high_watermark));
        assert_eq!(found, Offset(stable), "{high_watermark}");
        assert_eq!(offsets(&log, high_watermark), counted, "{high_watermark}");
        log.settle_transactions(Offset(high_watermark));
        let again = log.last_stable_offset(Offset(high_watermark));
        assert_eq!(again, found, "settled at {high_watermark}");
    }
}

/// Checks which markers are accepted, including repeated ones.
#[test]
fn a_marker_counts_once() {
    const ID: ProducerId = ProducerId(1);
    /// Epoch of the producer, epoch of the coordinator, version.
    type End = (i16, i32, i8);
    type Row = (&'static str, Option<End>, bool, End, &'static str);
    // The previous transaction's marker, if any; whether a transaction is open in the producer's
    // epoch; the new marker; the expected result.
    let rows: [Row; 14] = [
        ("nothing is open", None, false, (0, 3, 1), "marker"),
        ("it is open", None, true, (0, 3, 1), "marker"),
        ("of a later epoch", None, true, (1, 3, 1), "marker"),
        ("it is open, version 2", None, true, (1, 3, 2), "marker"),
        ("its own epoch is missing", None, true, (0, 3, 2), "47"),
        ("again", Some((0, 3, 1)), false, (0, 3, 1), "marker"),
        (
            "again, by the next coordinator, version 1",
            Some((0, 3, 1)),
            false,
            (0, 4, 1),
            "marker",
        ),
        (
            "again, version 2",
            Some((1, 3, 2)),
            false,
            (1, 3, 2),
            "here",
        ),
        (
            "again, by the next coordinator",
            Some((1, 3, 2)),
            false,
            (1, 4, 2),
            "here",
        ),
        (
            "again, after the next has begun",
            Some((1, 3, 2)),
            true,
            (1, 3, 2),
            "here",
        ),
        ("the next", Some((1, 3, 2)), true, (2, 3, 2), "marker"),
        (
            "by an operator who names its epoch",
            Some((1, 3, 2)),
            true,
            (1, 3, 0),
            "marker",
        ),
        ("an old epoch", Some((1, 3, 2)), true, (0, 3, 2), "47"),
        ("an old coordinator", Some((1, 3, 2)), true, (2, 2, 2), "52"),
    ];
    for (name, before, is_open, asked, expected) in rows {
        let dir = SimDir::new(1);
        let mut log = open(&dir, CheckpointedState::default()).0;
        let end = |(epoch, coordinator_epoch, transaction_version)| TransactionEnd {
            producer_id: ID,
            producer_epoch: ProducerEpoch(epoch),
            committed: true,
            coordinator_epoch,
            transaction_version,
        };
        if let Some(before) = before {
            write(&mut log, Some(ID.0)).unwrap();
            log.end_transaction(&end(before), EPOCH, now()).unwrap();
        }
        if is_open {
            write(&mut log, Some(ID.0)).unwrap();
        }
        let at = log.end_offset();
        let found = match log.end_transaction(&end(asked), EPOCH, now()) {
            Ok(info) if info.duplicate => {
                assert_eq!(log.end_offset(), at, "{name}");
                assert_eq!(info.last_offset.plus(1), at, "{name}");
                "here"
            }
            Ok(info) => {
                assert_eq!(info.first_offset, at, "{name}");
                "marker"
            }
            Err(AppendError::InvalidProducerEpoch { .. }) => "47",
            Err(AppendError::CoordinatorFenced { .. }) => "52",
            Err(other) => panic!("{name}: {other}"),
        };
        assert_eq!(found, expected, "{name}");
        let is_still_open = is_open && found != "marker";
        let producer = log.producers().get(ID).unwrap();
        assert_eq!(producer.open_transaction.is_some(), is_still_open, "{name}");
    }
}

/// Coordinator 3 writes a marker, and 4 and 5 resend it. The copy from 4 arrives last.
#[test]
fn a_replaced_coordinators_late_marker_does_not_end_the_next_transaction() {
    let dir = SimDir::new(1);
    let mut log = open(&dir, CheckpointedState::default()).0;
    let end = |coordinator_epoch| TransactionEnd {
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(0),
        committed: true,
        coordinator_epoch,
        transaction_version: 1,
    };
    write(&mut log, Some(1)).unwrap();
    log.end_transaction(&end(3), EPOCH, now()).unwrap();
    log.end_transaction(&end(5), EPOCH, now()).unwrap();
    write(&mut log, Some(1)).unwrap();
    let late = log.end_transaction(&end(4), EPOCH, now());
    assert!(
        matches!(late, Err(AppendError::CoordinatorFenced { .. })),
        "{late:?}"
    );
}

/// The index has Kafka's format. If it is damaged or deleted, recovery scans more of the log, and
/// consumers still see no aborted records.
#[test]
fn a_damaged_or_missing_index_of_aborted_transactions_is_made_again() {
    let dir = SimDir::new(1);
    let mut log = open(&dir, CheckpointedState::default()).0;
    write(&mut log, Some(2)).unwrap();
    write(&mut log, Some(1)).unwrap();
    for producer in [1, 2] {
        let abort = end(&log, producer, false, 1);
        log.end_transaction(&abort, EPOCH, now()).unwrap();
    }
    write(&mut log, None).unwrap();
    flush(&mut log);
    log.settle_transactions(Offset(5));
    let known = CheckpointedState {
        recovery_point: log.close().unwrap(),
        clean: true,
        ..CheckpointedState::default()
    };
    let files = dir.subdirectory("t-0");
    let name = "00000000000000000000.txnindex";
    let entry = |numbers: [i64; 4]| [&[0, 0][..], &numbers.map(i64::to_be_bytes).concat()].concat();
    let expected = [entry([1, 1, 2, 0]), entry([2, 0, 3, 4])].concat();
    assert_eq!(files.read_file(name).unwrap().unwrap(), expected);
    let scanned = ["none", "damaged", "deleted", "none"].map(|harm| {
        match harm {
            "damaged" => files.open(name).unwrap().write_at(&[0; 68], 0).unwrap(),
            "deleted" => files.remove(name).unwrap(),
            _ => {}
        }
        let (log, recovery) = open(&dir, known);
        assert_eq!(offsets(&log, 5), [4], "{harm}");
        log.close().unwrap();
        assert_eq!(files.read_file(name).unwrap().unwrap(), expected);
        recovery.scanned_bytes
    });
    assert!(scanned[0] < scanned[1] && scanned[0] < scanned[2]);
    assert_eq!(scanned[0], scanned[3], "once is enough");
}

#[derive(Clone, Debug)]
enum Step {
    Write(Option<i64>),
    End {
        producer: i64,
        committed: bool,
    },
    Flush,
    /// Advances the high watermark over this share of the flushed records.
    Replicate(u8),
    Checkpoint,
    Truncate(u8),
    DeleteRecords(u8),
    Reset,
    Crash,
    /// One of the indexes may be deleted before the restart.
    Close(Option<u8>),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let end = (1..4i64, any::<bool>());
    let step = prop_oneof![
        30 => prop::option::weighted(0.8, 1..4i64).prop_map(Step::Write),
        12 => end.prop_map(|(producer, committed)| Step::End { producer, committed }),
        4 => Just(Step::Flush),
        4 => any::<u8>().prop_map(Step::Replicate),
        2 => Just(Step::Checkpoint),
        1 => any::<u8>().prop_map(Step::Truncate),
        1 => any::<u8>().prop_map(Step::DeleteRecords),
        1 => Just(Step::Reset),
        2 => Just(Step::Crash),
        2 => any::<Option<u8>>().prop_map(Step::Close),
    ];
    prop::collection::vec(step, 1..150)
}

/// A log, and every batch that was written to it and not truncated.
struct Model {
    dir: SimDir,
    log: Log<SimDir>,
    history: Vec<Vec<u8>>,
    high_watermark: Offset,
    checkpoint: Offset,
}

/// Interpolates between two offsets.
fn between(from: Offset, to: Offset, part: u8) -> Offset {
    from.plus((to.0 - from.0) * i64::from(part) / 255)
}

impl Model {
    fn run(&mut self, step: &Step) {
        let before = self.log.end_offset();
        match step {
            Step::Write(producer) => drop(write(&mut self.log, *producer).unwrap()),
            Step::End {
                producer,
                committed,
            } => {
                let version = (producer % 2) as i8 + 1;
                let end = end(&self.log, *producer, *committed, version);
                self.log.end_transaction(&end, EPOCH, now()).unwrap();
            }
            Step::Flush => flush(&mut self.log),
            Step::Replicate(part) => {
                let flushed = self.log.flushed_end().max(self.high_watermark);
                self.high_watermark = between(self.high_watermark, flushed, *part);
                self.log.settle_transactions(self.high_watermark);
            }
            Step::Checkpoint => {
                // Only some checkpoints come with a producer snapshot.
                if self.log.end_offset().0 % 2 == 0 {
                    self.log.begin_snapshot().unwrap();
                }
                let point = self.log.begin_checkpoint().unwrap();
                self.checkpoint = point.offset;
                self.log.checkpointed(point).unwrap();
            }
            Step::Truncate(part) => {
                let to = between(self.high_watermark, before, *part);
                self.log.truncate_to(to).unwrap();
            }
            Step::DeleteRecords(part) => {
                let start = self.log.start_offset();
                let to = between(start, self.high_watermark, *part);
                self.log.advance_start(to).unwrap();
            }
            Step::Reset => {
                self.log.reset_to(before).unwrap();
                self.high_watermark = before;
                self.history.clear();
            }
            Step::Crash => {
                self.dir.crash();
                self.reopen(false);
            }
            Step::Close(loses) => {
                flush(&mut self.log);
                let log = std::mem::replace(
                    &mut self.log,
                    open(&SimDir::new(1), CheckpointedState::default()).0,
                );
                self.checkpoint = log.close().unwrap();
                self.dir.crash();
                let files = self.dir.subdirectory("t-0");
                let mut indexes = files.list().unwrap();
                indexes.retain(|file| file.name.ends_with(".txnindex"));
                if let Some(which) = loses.filter(|_| !indexes.is_empty()) {
                    let lost = &indexes[usize::from(which) % indexes.len()];
                    files.remove(&lost.name).unwrap();
                }
                self.reopen(true);
            }
        }
        let (end, mut at) = (self.log.end_offset(), before);
        while at < end {
            let batch = self.log.read(at, end, 1, true).unwrap();
            self.history.push(batch.to_vec());
            at = at.plus(1);
        }
        self.history
            .retain(|batch| BatchView::parse(batch).unwrap().base_offset() < end);
        self.check();
    }

    fn reopen(&mut self, clean: bool) {
        let known = CheckpointedState {
            log_start: self.log.start_offset().min(self.checkpoint),
            recovery_point: self.checkpoint,
            high_watermark: self.high_watermark.min(self.checkpoint),
            clean,
            same_boot: false,
            ..CheckpointedState::default()
        };
        let (log, recovery) = open(&self.dir, known);
        assert_eq!(recovery.corruption, None);
        self.log = log;
    }

    fn check(&self) {
        let (start, high_watermark) = (self.log.start_offset(), self.high_watermark);
        let mut first_of = std::collections::BTreeMap::new();
        let (mut aborted, mut unstable) = (Vec::new(), Vec::new());
        for batch in &self.history {
            let batch = BatchView::parse(batch).unwrap();
            let (id, at) = (batch.producer_id(), batch.base_offset());
            if let Some(marker) = kuorum_protocol::record::EndMarker::of(&batch) {
                let Some(first) = first_of.remove(&id) else {
                    continue;
                };
                unstable.extend((at >= high_watermark).then_some(first));
                aborted.extend((!marker.committed).then_some((id, first, at)));
            } else if batch.is_transactional() {
                first_of.entry(id).or_insert(at);
            }
        }
        unstable.extend(first_of.into_values());
        let stable = unstable.into_iter().min().unwrap_or(high_watermark);
        let stable = stable.max(start).min(high_watermark);
        assert_eq!(self.log.last_stable_offset(high_watermark), stable);
        let counts = |batch: &Vec<u8>| {
            let batch = BatchView::parse(batch).unwrap();
            let (id, at) = (batch.producer_id(), batch.base_offset());
            let is_aborted = aborted
                .iter()
                .any(|(known, first, marker)| *known == id && (*first..*marker).contains(&at));
            let counts = !batch.is_control() && !is_aborted && (start..stable).contains(&at);
            counts.then_some(at.0)
        };
        let expected: Vec<i64> = self.history.iter().filter_map(counts).collect();
        for max_bytes in [1, 400, 5_000] {
            let found = committed(&self.log, high_watermark, max_bytes);
            let base = |bytes: &bytes::Bytes| BatchView::parse(bytes).unwrap().base_offset().0;
            let found: Vec<i64> = found.iter().map(base).collect();
            assert_eq!(found, expected, "{max_bytes} bytes at a time");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 96, ..ProptestConfig::default() })]

    /// Transaction state stays correct across rolls, truncations, deletions, power cuts and
    /// restarts.
    #[test]
    fn consumers_see_what_was_committed(seed in any::<u64>(), steps in steps()) {
        let dir = SimDir::new(seed);
        let log = open(&dir, CheckpointedState::default()).0;
        let mut model = Model {
            dir,
            log,
            history: Vec::new(),
            high_watermark: Offset(0),
            checkpoint: Offset(0),
        };
        for step in &steps {
            model.run(step);
        }
    }
}
