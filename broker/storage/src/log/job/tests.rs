//! Jobs on a simulated disk: what runs under the lock, and what may happen between their steps.

use std::time::Duration;

use kuorum_protocol::record::{BatchBuilder, BatchView, Codec};
use kuorum_protocol::{
    LeaderEpoch, Monotonic, Now, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use super::*;
use crate::config::LogConfig;
use crate::disk::sim_dir::SimDir;
use crate::log::CheckpointedState;

const NOW: Now = Now {
    monotonic: Monotonic(Duration::ZERO),
    wall: Timestamp(1_000),
};
/// The producer of the log's first batch, and of no other.
const PRODUCER: ProducerId = ProducerId(7);
const END: Offset = Offset(24);

/// Something done to a log. Returns `None` if the disk failed.
type Action = fn(&mut Log<SimDir>) -> Option<()>;

const OPERATIONS: [(&str, Action); 6] = [
    ("retention", |log| {
        log.begin_delete_expired(NOW, END).ok().map(drop)
    }),
    ("DeleteRecords", |log| {
        log.begin_advance_start(Offset(13)).ok().map(drop)
    }),
    ("DeleteRecords without snapshots", |log| {
        crate::log::producers::remove_snapshots(log.dir(), |_| true).ok()?;
        log.begin_advance_start(Offset(13)).ok().map(drop)
    }),
    ("a compaction's swap", |log| {
        let round = log.plan_compaction(END, NOW.wall)?;
        let mut rewriting = round.learn_keys(1 << 20, |_| Ok(())).ok()?;
        let compacted = rewriting.next(|_| Ok(())).ok()??;
        assert!(compacted.bases.len() > 1);
        assert!(log.begin_install_compacted(compacted).ok()?);
        Some(())
    }),
    ("the leader epochs", |log| log.begin_writing_epochs().ok()),
    ("a producer snapshot", |log| {
        log.begin_writing_epochs().ok()?;
        log.begin_snapshot().ok()
    }),
];

fn open(dir: &SimDir, known: CheckpointedState) -> Log<SimDir> {
    let config = LogConfig {
        segment_bytes: 1_000,
        retention_bytes: Some(1_500),
        retention_ms: None,
        compact: true,
        min_dirty_ppm: 0,
        ..LogConfig::default()
    };
    let (log, recovery) = Log::open(dir.subdirectory("t-0"), config, known, NOW).unwrap();
    assert_eq!(recovery.corruption, None);
    log
}

/// Appends and flushes `count` batches of one record.
fn write(log: &mut Log<SimDir>, count: usize, epoch: i32) -> Option<()> {
    for _ in 0..count {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.append(NOW.wall, Some(b"key"), Some(&[1; 100]), &[]);
        if log.end_offset() == Offset::ZERO {
            builder.set_producer(PRODUCER, ProducerEpoch(0), Sequence(0));
        }
        let mut batch = builder.build().to_vec();
        let appended = log.append_as_leader(&mut batch, LeaderEpoch(epoch), NOW);
        appended.ok()?;
    }
    let job = log.begin_flush()?;
    let result = job.run();
    log.finish_flush(job, result).ok().map(drop)
}

fn filled(dir: &SimDir) -> Log<SimDir> {
    let mut log = open(dir, CheckpointedState::default());
    write(&mut log, END.0 as usize, 1).unwrap();
    log
}

fn assert_readable(log: &Log<SimDir>) {
    let (mut at, end) = (log.start_offset(), log.end_offset());
    while at < end {
        let bytes = log.read(at, end, 1, true).unwrap();
        let batch = BatchView::parse(&bytes).unwrap();
        assert!(batch.crc_is_valid() && batch.base_offset() <= at && batch.next_offset() > at);
        at = batch.next_offset();
    }
}

/// Runs `act`, and checks that it neither syncs nor creates, renames or removes a file.
fn under_lock<R>(log: &mut Log<SimDir>, act: impl FnOnce(&mut Log<SimDir>) -> R) -> R {
    let disk = |log: &Log<SimDir>| (log.dir().sync_count(), log.dir().list().unwrap());
    let before = disk(log);
    let result = act(log);
    assert_eq!(disk(log), before);
    result
}

/// Runs the jobs as the broker does, and returns how many syncs they made.
fn run_jobs(log: &mut Log<SimDir>) -> u64 {
    let before = log.dir().sync_count();
    while let Some(job) = under_lock(log, |log| log.next_job().unwrap()) {
        job.run();
        assert_readable(log);
    }
    log.dir().sync_count() - before
}

#[test]
fn nothing_is_synced_under_the_lock() {
    let mut log = filled(&SimDir::new(1));
    under_lock(&mut log, |log| log.begin_writing_epochs().unwrap());
    assert_eq!(run_jobs(&mut log), 2, "the leader epochs");
    under_lock(&mut log, |log| log.begin_checkpoint().unwrap());
    assert_eq!(run_jobs(&mut log), 0, "a checkpoint");
    under_lock(&mut log, |log| log.begin_snapshot().unwrap());
    assert_eq!(run_jobs(&mut log), 2, "a producer snapshot");
    under_lock(&mut log, |log| log.begin_advance_start(Offset(2)).unwrap());
    assert_eq!(run_jobs(&mut log), 2, "DeleteRecords");
    under_lock(&mut log, |log| log.raise_start(Offset(3)).unwrap());
    under_lock(&mut log, |log| log.begin_delete_expired(NOW, END).unwrap());
    assert_eq!(run_jobs(&mut log), 4, "retention");
    under_lock(&mut log, |log| log.begin_delete_expired(NOW, END).unwrap());
    assert!(log.next_job().unwrap().is_none(), "nothing has expired");

    write(&mut log, 12, 1).unwrap();
    let round = log.plan_compaction(log.end_offset(), NOW.wall).unwrap();
    let mut rewriting = round.learn_keys(1 << 20, |_| Ok(())).unwrap();
    let compacted = rewriting.next(|_| Ok(())).unwrap().unwrap();
    let install = |log: &mut Log<SimDir>| log.begin_install_compacted(compacted).unwrap();
    assert!(under_lock(&mut log, install));
    assert_eq!(run_jobs(&mut log), 4, "a compaction's swap");
}

/// A start that a client has seen must survive a crash, and a follower's must not move back.
#[test]
fn the_start_moves_once_it_is_durable_and_never_back() {
    for (raised, expected) in [(0, 13), (20, 20)] {
        let mut log = filled(&SimDir::new(1));
        log.begin_advance_start(Offset(13)).unwrap();
        let job = log.next_job().unwrap().unwrap();
        assert_eq!(log.start_offset(), Offset::ZERO);
        job.run();
        log.raise_start(Offset(raised)).unwrap();
        log.finish_jobs().unwrap();
        assert_eq!(log.start_offset(), Offset(expected));
    }
}

#[test]
fn a_failed_job_fails_the_log_and_deletes_nothing() {
    let dir = SimDir::new(1);
    let mut log = filled(&dir);
    log.begin_advance_start(Offset(13)).unwrap();
    dir.fail_next_sync();
    log.next_job().unwrap().unwrap().run();
    assert!(log.next_job().is_err() && log.failure().is_some());
    dir.crash();
    let log = open(&dir, CheckpointedState::default());
    assert_eq!((log.start_offset(), log.end_offset()), (Offset::ZERO, END));
}

/// After a deletion, the paths may belong to a new log.
#[test]
fn an_abandoned_job_touches_no_file() {
    for (name, begin) in OPERATIONS {
        let mut log = filled(&SimDir::new(1));
        begin(&mut log).expect(name);
        let job = log.next_job().unwrap().expect(name);
        log.abandon_job();
        under_lock(&mut log, |_| job.run());
    }
}

/// Every operation is interrupted before and after each of its jobs, and the power fails at every
/// change to the disk. The thread that holds the job then runs it late.
#[test]
fn a_job_survives_any_interruption_and_power_cut() {
    // Columns: the interruption, and the offset below which it leaves the log as it is.
    let interruptions: [(&str, Action, i64); 6] = [
        ("appends in a new epoch", |log| write(log, 7, 2), END.0),
        (
            "a cut",
            |log| log.truncate_to(Offset(21)).ok().map(drop),
            21,
        ),
        (
            "an unclean cut",
            |log| log.truncate_to(Offset(7)).ok().map(drop),
            0,
        ),
        ("a reset", |log| log.reset_to(Offset(5)).ok(), 0),
        (
            "DeleteRecords",
            |log| log.advance_start(Offset(16)).ok().map(drop),
            END.0,
        ),
        (
            "a checkpoint",
            |log| log.prepare_checkpoint().ok().map(drop),
            END.0,
        ),
    ];
    for (operation, begin) in OPERATIONS {
        for (interruption, interrupt, kept) in interruptions {
            for stage in 0..4 {
                for changes in 0.. {
                    println!("{operation}, {interruption} at stage {stage}, power for {changes}");
                    let dir = SimDir::new(changes * 4 + stage);
                    let mut log = filled(&dir);
                    begin(&mut log).unwrap();
                    dir.cut_power_after(changes);
                    let is_whole = interrupted(&mut log, stage, interrupt).is_some();
                    assert!(is_whole || dir.is_without_power());
                    let (start, end) = (log.start_offset(), log.end_offset());
                    drop(log);
                    dir.crash();
                    let known = CheckpointedState {
                        high_watermark: END,
                        ..CheckpointedState::default()
                    };
                    let log = open(&dir, known);
                    assert_readable(&log);
                    if kept > 0 {
                        assert!(log.start_offset() >= start && log.end_offset() >= Offset(kept));
                        assert!(log.producers().get(PRODUCER).is_some());
                    }
                    if is_whole {
                        assert_eq!((log.start_offset(), log.end_offset()), (start, end));
                        break;
                    }
                }
            }
        }
    }
}

/// Runs the log's jobs, with `interrupt` before job `stage / 2`, or after it if `stage` is odd.
fn interrupted(log: &mut Log<SimDir>, stage: u64, interrupt: Action) -> Option<()> {
    let mut job = log.next_job().ok()?;
    for step in 0..stage {
        match step % 2 {
            0 => job.iter().for_each(FileJob::run),
            _ => job = log.next_job().ok()?,
        }
    }
    interrupt(log)?;
    job.iter().for_each(FileJob::run);
    log.finish_jobs().ok()
}
