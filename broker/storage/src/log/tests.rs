//! Scenario and property tests of the log, on a simulated disk that loses unsynced data.

use std::time::Duration;

use kuorum_protocol::record::{BatchBuilder, BatchMut, BatchView, Codec, batches};
use kuorum_protocol::{LeaderEpoch, Monotonic, ProducerEpoch, ProducerId, Sequence};
use proptest::prelude::*;

use super::damage::MAX_SUSPECTS;
use super::*;
use crate::checkpoint::epochs_file::EPOCHS;
use crate::checkpoint::mark::{Marked, START};
use crate::checkpoint::write_atomically;
use crate::config::TimestampType;
use crate::disk::dir::{DirFile, RealDir};
use crate::disk::sim_dir::SimDir;
use crate::error::{AppendError, ReadError};
use crate::flush::FlushJob;
use crate::retention::{Deletion, DeletionReason};
use crate::segment::file_name;

const EPOCH: LeaderEpoch = LeaderEpoch(1);

fn now(millis: u64) -> Now {
    Now {
        monotonic: Monotonic(Duration::from_millis(millis)),
        wall: Timestamp(millis as i64),
    }
}

fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 2_000,
        index_interval_bytes: 200,
        ..LogConfig::default()
    }
}

fn builder(records: i32, size: usize, fill: u8, timestamp: i64) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Codec::None);
    for at in 0..records {
        builder.append(
            Timestamp(timestamp + i64::from(at)),
            None,
            Some(&vec![fill; size]),
            &[],
        );
    }
    builder
}

fn plain(records: i32, size: usize, fill: u8) -> Vec<u8> {
    builder(records, size, fill, 1_000).build().to_vec()
}

fn produced(id: i64, epoch: i16, sequence: i32, records: i32) -> Vec<u8> {
    builder(records, 10, 7, 1_000)
        .producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence))
        .build()
        .to_vec()
}

fn open(dir: &SimDir, config: LogConfig, known: CheckpointedState) -> (Log<SimDir>, Recovery) {
    Log::open(dir.subdirectory("t-0"), config, known, now(0)).unwrap()
}

fn fresh(dir: &SimDir) -> Log<SimDir> {
    open(dir, small_segments(), CheckpointedState::default()).0
}

fn flush<D: Dir>(log: &mut Log<D>) -> Offset {
    match log.begin_flush() {
        Some(job) => {
            let result = job.run();
            log.finish_flush(job, result).unwrap()
        }
        None => log.flushed_end(),
    }
}

fn append(log: &mut Log<SimDir>, mut batch: Vec<u8>) -> AppendInfo {
    log.append_as_leader(&mut batch, EPOCH, now(1)).unwrap()
}

fn everything<D: Dir>(log: &Log<D>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut at = log.start_offset();
    while at < log.end_offset() {
        let read = log.read(at, log.end_offset(), 1, true).unwrap();
        let batch = BatchView::parse(&read).unwrap();
        assert!(batch.crc_is_valid());
        at = batch.next_offset();
        bytes.extend_from_slice(&read);
    }
    bytes
}

fn name(offset: i64, extension: &str) -> String {
    file_name(Offset(offset), extension)
}

#[test]
fn what_is_appended_is_read_in_whole_batches() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for fill in 0..40 {
        let info = append(&mut log, plain(3, 50, fill));
        assert_eq!(info.first_offset, Offset(i64::from(fill) * 3));
        assert_eq!(info.last_offset, Offset(i64::from(fill) * 3 + 2));
    }
    assert_eq!(log.end_offset(), Offset(120));
    assert!(log.segments().len() > 3);
    for from in 0..120 {
        let bytes = log.read(Offset(from), Offset(120), 1, true).unwrap();
        let batch = BatchView::parse(&bytes).unwrap();
        assert_eq!(batch.size(), bytes.len());
        assert_eq!(batch.base_offset(), Offset(from / 3 * 3));
        assert_eq!(batch.leader_epoch(), EPOCH);
        assert!(batch.crc_is_valid());
    }
    let size = log.read(Offset(0), Offset(120), 1, true).unwrap().len();
    assert_eq!(
        log.read(Offset(0), Offset(120), size * 2 + 5, true)
            .unwrap()
            .len(),
        size * 2
    );
    assert_eq!(
        log.read(Offset(0), Offset(3), 9_999, true).unwrap().len(),
        size
    );
    assert!(
        log.read(Offset(0), Offset(2), 9_999, true)
            .unwrap()
            .is_empty(),
        "it reaches too far"
    );
    assert!(
        log.read(Offset(0), Offset(120), 10, false)
            .unwrap()
            .is_empty()
    );
    assert!(
        log.read(Offset(120), Offset(120), 10, true)
            .unwrap()
            .is_empty()
    );
    let error = log.read(Offset(121), Offset(121), 10, true).unwrap_err();
    assert!(matches!(
        error,
        ReadError::OutOfRange {
            offset: Offset(121),
            ..
        }
    ));
}

/// A read outside the lock is invalidated if the log changes meanwhile.
#[test]
fn what_changes_while_it_is_read_is_not_handed_out() {
    type Change = fn(&mut Log<SimDir>);
    let rows: [(&str, Change, bool); 6] = [
        ("nothing", |_| {}, true),
        ("an append", |log| _ = append(log, plain(1, 500, 9)), true),
        ("a roll", |log| _ = append(log, plain(1, 1_900, 9)), true),
        (
            "a cut and other records in its place",
            |log| {
                log.truncate_to(Offset(2)).unwrap();
                append(log, plain(3, 50, 9));
            },
            false,
        ),
        (
            "a new beginning behind it",
            |log| {
                flush(log);
                log.advance_start(log.end_offset()).unwrap();
            },
            false,
        ),
        ("a reset", |log| log.reset_to(Offset(0)).unwrap(), false),
    ];
    for (what, change, holds) in rows {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        for fill in 0..10 {
            append(&mut log, plain(1, 50, fill));
        }
        let before = log.read(Offset(3), Offset(10), 9_999, true).unwrap();
        let plan = log.plan_read(Offset(3), Offset(10), 9_999, true).unwrap();
        let plan = plan.expect("there is something to read");
        change(&mut log);
        let read = log.finish_read(&plan, plan.read()).unwrap();
        let read = read.map(|found| found.batches);
        assert_eq!(read, holds.then_some(before), "{what}");
    }
}

#[test]
fn a_flush_covers_what_was_appended_before_it_began() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(1, 10, 1));
    assert_eq!(log.flushed_end(), Offset(0));
    let job = log.begin_flush().unwrap();
    append(&mut log, plain(1, 10, 2));
    assert!(log.begin_flush().is_none(), "one at a time");
    let result = job.run();
    assert_eq!(log.finish_flush(job, result).unwrap(), Offset(1));
    assert_eq!(flush(&mut log), Offset(2));
    assert!(log.begin_flush().is_none(), "nothing is dirty");
    dir.crash();
    let known = CheckpointedState {
        recovery_point: Offset(2),
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!((log.end_offset(), recovery.corruption), (Offset(2), None));
}

#[test]
fn a_truncation_while_a_flush_is_under_way_makes_it_count_for_nothing() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(4, 10, 1));
    append(&mut log, plain(4, 10, 2));
    let job = log.begin_flush().unwrap();
    assert_eq!(log.truncate_to(Offset(4)).unwrap(), Offset(4));
    append(&mut log, plain(9, 10, 3));
    let result = job.run();
    assert_eq!(log.finish_flush(job, result).unwrap(), Offset(0));
    assert_eq!(flush(&mut log), Offset(13));
}

#[test]
fn a_log_whose_reset_failed_may_still_be_asked_where_it_ends() {
    let faults: [fn(&SimDir); 2] = [SimDir::fail_next_sync, SimDir::fail_next_write];
    for fail in faults {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        append(&mut log, plain(3, 10, 1));
        flush(&mut log);
        fail(&dir);
        assert!(log.reset_to(Offset(100)).is_err());
        assert!(log.end_offset() >= log.start_offset());
    }
}

#[test]
fn after_a_failed_flush_every_call_fails() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(1, 10, 1));
    dir.fail_next_sync();
    let job = log.begin_flush().unwrap();
    let result = job.run();
    assert!(matches!(
        log.finish_flush(job, result),
        Err(LogError::Storage(_))
    ));
    let mut batch = plain(1, 10, 1);
    let appended = log.append_as_leader(&mut batch, EPOCH, now(1));
    assert!(matches!(appended, Err(AppendError::Storage(_))));
    assert!(matches!(
        log.read(Offset(0), Offset(1), 1, true),
        Err(ReadError::Storage(_))
    ));
    assert!(matches!(
        log.truncate_to(Offset(0)),
        Err(LogError::Storage(_))
    ));
    assert!(log.begin_flush().is_none());
    assert!(log.failure().is_some());
}

#[test]
fn a_full_disk_ends_the_log_and_space_and_a_restart_bring_it_back() {
    let dir = SimDir::new(1);
    let mut log = open(
        &dir,
        LogConfig {
            preallocate: false,
            ..small_segments()
        },
        CheckpointedState::default(),
    )
    .0;
    append(&mut log, plain(1, 10, 1));
    flush(&mut log);
    dir.set_full(true);
    let mut batch = plain(1, 10, 1);
    let appended = log.append_as_leader(&mut batch, EPOCH, now(1));
    assert!(matches!(appended, Err(AppendError::Storage(_))));
    dir.set_full(false);
    let appended = log.append_as_leader(&mut batch, EPOCH, now(1));
    assert!(
        matches!(appended, Err(AppendError::Storage(_))),
        "never retried"
    );
    dir.kill();
    let known = CheckpointedState {
        recovery_point: Offset(1),
        same_boot: true,
        ..CheckpointedState::default()
    };
    let (mut log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption, None);
    assert_eq!(append(&mut log, batch).first_offset, Offset(1));
}

#[test]
fn a_full_segment_has_no_reserved_space_to_give_back() {
    let config = LogConfig {
        max_message_bytes: 500,
        ..small_segments()
    };
    let mut log = open(&SimDir::new(1), config, CheckpointedState::default()).0;
    let mut has_reserved = false;
    for size in (0..400).step_by(7) {
        let active = log.segments.active();
        let (base, unused) = (active.base, active.allocated - active.size);
        has_reserved |= unused > 0;
        append(&mut log, plain(1, size, 1));
        let has_rolled = log.segments.active().base != base;
        assert!(!has_rolled || unused == 0, "{unused} bytes in {base}");
    }
    assert!(has_reserved && log.segments.len() > 5);
}

#[test]
fn followers_take_only_what_follows() {
    let dir = SimDir::new(1);
    let mut leader = fresh(&dir.subdirectory("leader"));
    for fill in 0..9 {
        append(&mut leader, plain(2, 30, fill));
    }
    let bytes = everything(&leader);
    let mut follower = fresh(&dir.subdirectory("follower"));
    let info = follower.append_as_follower(&bytes, EPOCH, now(1)).unwrap();
    assert_eq!(
        (info.first_offset, info.last_offset),
        (Offset(0), Offset(17))
    );
    assert_eq!(everything(&follower), bytes);
    assert_eq!(follower.leader_epochs(), leader.leader_epochs());
    assert_eq!(follower.segments(), leader.segments());

    let again = follower
        .append_as_follower(&bytes, EPOCH, now(1))
        .unwrap_err();
    assert!(matches!(
        again,
        AppendError::OutOfSequence {
            expected: Offset(18),
            found: Offset(0)
        }
    ));
    append(&mut leader, plain(1, 30, 9));
    let mut next = leader
        .read(Offset(18), Offset(19), 1, true)
        .unwrap()
        .to_vec();
    let newer = follower
        .append_as_follower(&next, LeaderEpoch(0), now(1))
        .unwrap_err();
    assert!(
        matches!(newer, AppendError::WrongEpoch { .. }),
        "KAFKA-18723"
    );
    *next.last_mut().unwrap() ^= 1;
    let damaged = follower
        .append_as_follower(&next, EPOCH, now(1))
        .unwrap_err();
    assert!(matches!(
        damaged,
        AppendError::Corrupt {
            offset: Offset(18),
            ..
        }
    ));
    let nothing = follower.append_as_follower(&[], EPOCH, now(1)).unwrap();
    assert_eq!((nothing.first_offset, nothing.bytes), (Offset(18), 0));
}

#[test]
fn a_follower_that_begins_inside_a_batch_gets_it_whole() {
    let dir = SimDir::new(1);
    let mut leader = fresh(&dir.subdirectory("leader"));
    append(&mut leader, plain(10, 10, 1));
    append(&mut leader, plain(10, 10, 2));
    leader.advance_start(Offset(4)).unwrap();
    let bytes = leader.read(Offset(4), Offset(20), 9_999, true).unwrap();
    let mut follower = fresh(&dir.subdirectory("follower"));
    follower.reset_to(Offset(4)).unwrap();
    let info = follower.append_as_follower(&bytes, EPOCH, now(1)).unwrap();
    assert_eq!(
        (info.first_offset, info.last_offset),
        (Offset(0), Offset(19))
    );
    assert_eq!(
        (follower.start_offset(), follower.end_offset()),
        (Offset(4), Offset(20))
    );
    assert_eq!(
        follower.read(Offset(4), Offset(20), 9_999, true).unwrap(),
        bytes
    );
    assert!(follower.read(Offset(3), Offset(20), 1, true).is_err());
}

#[test]
fn the_raft_log_wants_the_very_next_offset() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    let at = |offset| {
        let mut batch = plain(1, 10, 1);
        BatchMut::parse(&mut batch)
            .unwrap()
            .set_base_offset(Offset(offset));
        batch
    };
    assert_eq!(log.append_at(&at(0)).unwrap().last_offset, Offset(0));
    assert_eq!(log.append_at(&at(1)).unwrap().last_offset, Offset(1));
    for wrong in [1, 3] {
        let error = log.append_at(&at(wrong)).unwrap_err();
        assert!(matches!(
            error,
            AppendError::OutOfSequence {
                expected: Offset(2),
                ..
            }
        ));
    }
    log.reset_to(Offset(100)).unwrap();
    assert_eq!(log.append_at(&at(100)).unwrap().last_offset, Offset(100));
    assert_eq!(
        (log.start_offset(), log.end_offset()),
        (Offset(100), Offset(101))
    );
    assert_eq!(log.truncate_to(Offset(100)).unwrap(), Offset(100));
    assert_eq!(
        (log.start_offset(), log.end_offset()),
        (Offset(100), Offset(100))
    );
}

#[test]
fn duplicates_are_answered_and_gaps_refused_across_roll_restart_and_retention() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for at in 0..11 {
        append(&mut log, produced(9, 0, at * 2, 2));
    }
    // Retrying one of the last ten batches is a duplicate, the eleventh is too old, and a sequence
    // gap is rejected.
    let retry = append(&mut log, produced(9, 0, 4, 2));
    assert!(retry.duplicate && retry.first_offset == Offset(4) && retry.last_offset == Offset(5));
    for sequence in [0, 24] {
        let error = log.append_as_leader(&mut produced(9, 0, sequence, 2), EPOCH, now(1));
        assert!(matches!(
            error,
            Err(AppendError::OutOfOrderSequence {
                expected: Sequence(22),
                ..
            })
        ));
    }
    assert_eq!(log.end_offset(), Offset(22));
    // Other data rolls the log, and then all segments but the last are deleted.
    for _ in 0..40 {
        append(&mut log, plain(1, 200, 1));
    }
    flush(&mut log);
    let expected = log.producers().clone();
    let last = log.segments().last().unwrap().base_offset;
    log.advance_start(last).unwrap();
    let end = log.end_offset();
    drop(log);
    dir.crash();
    let known = CheckpointedState {
        log_start: last,
        recovery_point: end,
        ..CheckpointedState::default()
    };
    let (mut log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption, None);
    assert_eq!(*log.producers(), expected);
    assert!(append(&mut log, produced(9, 0, 20, 2)).duplicate);
    assert!(!append(&mut log, produced(9, 0, 22, 2)).duplicate);
}

/// The records may be old events or replayed data, so their timestamps do not show when they were
/// written.
#[test]
fn a_retry_of_old_records_is_recognised_for_as_long_as_any_other() {
    const HOUR: u64 = 3_600_000;
    let written = 1_000 * HOUR;
    for leads in [true, false] {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        log.set_config(LogConfig {
            retention_ms: None,
            ..small_segments()
        });
        let batch = produced(9, 0, 0, 4);
        if leads {
            log.append_as_leader(&mut batch.clone(), EPOCH, now(written))
                .unwrap();
        } else {
            log.append_as_follower(&batch, EPOCH, now(written)).unwrap();
        }
        append_other(&mut log, written);
        let expect = |log: &mut Log<SimDir>, at: u64, known: bool| {
            let end = log.end_offset();
            log.delete_expired(now(at), end).unwrap();
            assert_eq!(log.producers().get(ProducerId(9)).is_some(), known, "{at}");
        };
        expect(&mut log, written + 23 * HOUR, true);
        // After a truncation, the state is rebuilt from the remaining batches.
        log.truncate_to(Offset(4)).unwrap();
        expect(&mut log, written + 24 * HOUR, true);
        flush(&mut log);
        // After a kill without a snapshot, the time counts from the process start.
        dir.kill();
        let opened = written + 30 * HOUR;
        let (mut log, _) = Log::open(
            dir.subdirectory("t-0"),
            LogConfig {
                retention_ms: None,
                ..small_segments()
            },
            CheckpointedState::default(),
            now(opened),
        )
        .unwrap();
        expect(&mut log, opened + 23 * HOUR, true);
        let retry = log
            .append_as_leader(&mut batch.clone(), EPOCH, now(opened + 23 * HOUR))
            .unwrap();
        assert!(retry.duplicate);
        expect(&mut log, opened + 25 * HOUR, false);
    }
}

fn append_other(log: &mut Log<SimDir>, at: u64) {
    log.append_as_leader(&mut plain(1, 10, 1), EPOCH, now(at))
        .unwrap();
}

#[test]
fn a_truncated_batch_is_no_duplicate() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, produced(9, 0, 0, 1));
    append(&mut log, produced(9, 0, 1, 1));
    log.truncate_to(Offset(1)).unwrap();
    append(&mut log, plain(1, 10, 1));
    let retry = append(&mut log, produced(9, 0, 1, 1));
    assert!(!retry.duplicate && retry.first_offset == Offset(2));
}

#[test]
fn a_producer_snapshot_of_a_truncated_history_is_never_loaded() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(4, 10, 1));
    append(&mut log, produced(9, 0, 0, 4));
    log.prepare_checkpoint().unwrap();
    log.truncate_to(Offset(4)).unwrap();
    append(&mut log, plain(4, 10, 1));
    flush(&mut log);
    dir.kill();
    let (log, _) = open(&dir, small_segments(), CheckpointedState::default());
    assert!(log.producers().is_empty());
}

#[test]
fn records_are_found_by_time() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for at in 0..60 {
        let mut batch = builder(3, 40, 1, 1_000 + at * 10).build().to_vec();
        log.append_as_leader(&mut batch, EPOCH, now(1)).unwrap();
    }
    let end = log.end_offset();
    for (wanted, offset) in [
        (0, 0),
        (1_000, 0),
        (1_001, 1),
        (1_003, 3),
        (1_010, 3),
        (1_592, 179),
    ] {
        let found = log
            .offset_for_timestamp(Timestamp(wanted), end)
            .unwrap()
            .unwrap();
        assert_eq!(found.1, Offset(offset), "{wanted}");
    }
    assert_eq!(
        log.offset_for_timestamp(Timestamp(1_593), end).unwrap(),
        None
    );
    assert_eq!(
        log.offset_for_timestamp(Timestamp(1_592), Offset(179))
            .unwrap(),
        None
    );
    assert_eq!(log.max_timestamp(end).unwrap().unwrap().1, Offset(179));
    assert_eq!(
        log.max_timestamp(Offset(30)).unwrap().unwrap(),
        (Timestamp(1_092), Offset(29), EPOCH)
    );
    log.advance_start(Offset(100)).unwrap();
    assert_eq!(
        log.offset_for_timestamp(Timestamp(0), end)
            .unwrap()
            .unwrap()
            .1,
        Offset(100)
    );
}

#[test]
fn with_log_append_time_the_log_says_when() {
    let dir = SimDir::new(1);
    let config = LogConfig {
        timestamp_type: TimestampType::LogAppendTime,
        ..small_segments()
    };
    let mut log = open(&dir, config, CheckpointedState::default()).0;
    let mut batch = plain(2, 10, 1);
    let info = log.append_as_leader(&mut batch, EPOCH, now(5_000)).unwrap();
    assert_eq!(info.log_append_time, Timestamp(5_000));
    let bytes = log.read(Offset(0), Offset(2), 1, true).unwrap();
    let view = BatchView::parse(&bytes).unwrap();
    assert!(view.crc_is_valid() && view.max_timestamp() == Timestamp(5_000));
}

#[test]
fn retention_takes_whole_segments_below_the_high_watermark() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for _ in 0..30 {
        append(&mut log, plain(1, 400, 1));
    }
    let segments = log.segments();
    let config = LogConfig {
        retention_bytes: Some(4_000),
        retention_ms: None,
        ..small_segments()
    };
    let high_watermark = segments[2].base_offset;
    let preview = log.would_delete(None, Some(4_000), now(2_000), high_watermark);
    log.set_config(config);
    let deleted = log.delete_expired(now(2_000), high_watermark).unwrap();
    assert_eq!(preview, deleted);
    assert_eq!(log.start_offset(), high_watermark);
    let expected = Deletion {
        first: Offset(0),
        end: high_watermark,
        bytes: segments[0].size_bytes + segments[1].size_bytes,
        reason: DeletionReason::Size,
        newest: Some(Timestamp(1_000)),
    };
    assert_eq!(deleted, Some(expected));
    log.delete_expired(now(2_000), log.end_offset()).unwrap();
    assert!(log.size_bytes() >= 4_000 && log.size_bytes() < 6_000);
    assert_eq!(log.leader_epochs().entries()[0].start, log.start_offset());
    let kept = (log.start_offset(), everything(&log));
    dir.kill();
    let mut log = fresh(&dir);
    assert_eq!((log.start_offset(), everything(&log)), kept, "restarted");
    log.set_config(LogConfig {
        retention_ms: Some(1_000),
        ..small_segments()
    });
    let end = log.end_offset();
    let preview = log.would_delete(Some(1_000), None, now(10_000), end);
    let deleted = log.delete_expired(now(10_000), end).unwrap().unwrap();
    assert_eq!(preview, Some(deleted));
    assert_eq!(deleted.reason, DeletionReason::Time);
    assert_eq!(log.start_offset(), end, "the active one is rolled");
    assert_eq!(log.size_bytes(), 0);
    assert_eq!(append(&mut log, plain(1, 10, 1)).first_offset, end);
}

#[test]
fn a_future_timestamp_delays_retention_but_not_local_retention() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for _ in 0..10 {
        append(&mut log, builder(1, 400, 1, 1_000_000).build().to_vec());
    }
    let (later, end) = (now(10_000), log.end_offset());
    assert_eq!(log.would_delete(Some(1_000), None, later, end), None);
    let local = log.would_delete_locally(Some(1_000), None, later, end);
    assert_eq!(local.unwrap().end, log.segments.active().base);
}

fn untimed_write_at(records: usize, size: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    for _ in 0..records {
        builder.append(Timestamp::NONE, None, Some(&vec![1; size]), &[]);
    }
    builder.build().to_vec()
}

fn append_when(log: &mut Log<impl Dir>, wall: u64, mut batch: Vec<u8>) {
    log.append_as_leader(&mut batch, EPOCH, now(wall)).unwrap();
}

/// Checks when retention deletes records, by observing the log start offset.
#[test]
fn records_without_a_time_live_from_when_they_were_written() {
    const DAY: u64 = 24 * 3_600 * 1_000;
    // Each row has a name, the batches with the day (since 1970) on which each is written, and the
    // days on which retention is checked. `seconds` is a batch whose timestamp is mistakenly in
    // seconds.
    let seconds = builder(1, 10, 1, 20_000 * 24 * 3_600).build().to_vec();
    let recent = |day: u64| builder(1, 10, 1, (day * DAY) as i64).build().to_vec();
    let rows = [
        (
            "no time",
            vec![(20_000, untimed_write_at(1, 10))],
            20_006,
            20_008,
        ),
        (
            "no time, the last one counts",
            vec![
                (20_000, untimed_write_at(1, 10)),
                (20_005, untimed_write_at(2, 10)),
            ],
            20_011,
            20_013,
        ),
        (
            "one with a time, then one without",
            vec![(20_000, recent(20_000)), (20_005, untimed_write_at(1, 10))],
            20_011,
            20_013,
        ),
        (
            "the other way round",
            vec![(20_000, untimed_write_at(1, 10)), (20_005, recent(20_005))],
            20_011,
            20_013,
        ),
        (
            "an old time",
            vec![(20_006, recent(20_000))],
            20_006,
            20_008,
        ),
        ("seconds are 1970", vec![(20_000, seconds)], 0, 20_000),
    ];
    for (name, written, kept, gone) in rows {
        let mut log = fresh(&SimDir::new(1));
        for (day, batch) in written {
            append_when(&mut log, day * DAY, batch);
        }
        let end = log.end_offset();
        for (day, start) in [(kept, Offset(0)), (gone, end)] {
            log.delete_expired(now(day * DAY), end).unwrap();
            assert_eq!(log.start_offset(), start, "{name}: day {day}");
        }
    }
}

/// After a restart, the file's modification time gives the write time, as in Kafka.
#[test]
fn records_without_a_time_outlive_restarts_by_what_is_left_of_their_retention() {
    let folder = tempfile::tempdir().unwrap();
    let dir = RealDir::new(folder.path().join("t-0"));
    let open = |at| {
        let known = CheckpointedState {
            clean: true,
            ..CheckpointedState::default()
        };
        Log::open(dir.clone(), small_segments(), known, now(at)).unwrap()
    };
    let (mut log, _) = open(0);
    // Append enough batches to create index entries, which a restart reads instead of the batches.
    for _ in 0..30 {
        append_when(&mut log, 0, untimed_write_at(1, 100));
    }
    let end = log.end_offset();
    log.close().unwrap();
    let (log, recovery) = open(0);
    assert!(recovery.scanned_bytes < 2_000, "{recovery:?}");
    let written = dir.open("00000000000000000000.log").unwrap().modified();
    let written = written.unwrap().unwrap().0 as u64;
    log.close().unwrap();
    let keep = small_segments().retention_ms.unwrap() as u64;
    let (mut log, _) = open(written + keep / 2);
    log.delete_expired(now(written + keep - 1_000), end)
        .unwrap();
    assert_eq!(log.start_offset(), Offset(0));
    log.delete_expired(now(written + keep + 600_000), end)
        .unwrap();
    assert_eq!(log.start_offset(), end);
}

#[test]
fn segments_roll_by_times_that_can_be_compared() {
    let config = LogConfig {
        segment_ms: 1_000,
        ..LogConfig::default()
    };
    let at = |time| builder(1, 10, 1, time).build().to_vec();
    let rows = [
        (
            "times rise by less",
            vec![(0, at(5_000)), (0, at(6_000))],
            1,
        ),
        (
            "times rise by more",
            vec![(0, at(5_000)), (0, at(6_001))],
            2,
        ),
        (
            "none has a time",
            vec![
                (5_000, untimed_write_at(1, 10)),
                (6_000, untimed_write_at(1, 10)),
            ],
            1,
        ),
        (
            "none has a time, and the clock goes on",
            vec![
                (5_000, untimed_write_at(1, 10)),
                (6_001, untimed_write_at(1, 10)),
            ],
            2,
        ),
        (
            "a time after none",
            vec![(5_000, untimed_write_at(1, 10)), (5_001, at(5_001))],
            1,
        ),
        (
            "none after a time",
            vec![(5_000, at(9_000)), (5_001, untimed_write_at(1, 10))],
            1,
        ),
    ];
    for (name, written, segments) in rows {
        let mut log = open(
            &SimDir::new(1),
            config.clone(),
            CheckpointedState::default(),
        )
        .0;
        for (wall, batch) in written {
            append_when(&mut log, wall, batch);
        }
        assert_eq!(log.segments().len(), segments, "{name}");
    }
}

#[test]
fn a_search_by_time_passes_over_records_without_one() {
    let mut log = fresh(&SimDir::new(1));
    for _ in 0..10 {
        append_when(&mut log, 1, untimed_write_at(1, 300));
    }
    let end = log.end_offset();
    let zero = Timestamp(0);
    assert_eq!(log.offset_for_timestamp(zero, end).unwrap(), None);
    assert_eq!(log.max_timestamp(end).unwrap(), None);
    append_when(&mut log, 1, builder(1, 10, 1, 5).build().to_vec());
    append_when(&mut log, 1, untimed_write_at(1, 300));
    let found = Some((Timestamp(5), end, EPOCH));
    let end = log.end_offset();
    assert_eq!(log.offset_for_timestamp(zero, end).unwrap(), found);
    assert_eq!(log.max_timestamp(end).unwrap(), found);
    assert_eq!(log.max_timestamp(end.plus(-1)).unwrap(), found);
    assert_eq!(log.latest_timestamp(), Some(Timestamp(5)));
}

// ---- restarts ----

#[test]
fn a_clean_restart_reads_next_to_nothing() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for at in 0..100 {
        append(&mut log, produced(9, 0, at * 5, 5));
    }
    let (bytes, producers) = (everything(&log), log.producers().clone());
    let end = log.close().unwrap();
    dir.crash();
    let known = CheckpointedState {
        recovery_point: end,
        high_watermark: end,
        clean: true,
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!((log.end_offset(), log.flushed_end()), (end, end));
    assert_eq!(everything(&log), bytes);
    assert_eq!(*log.producers(), producers);
    assert_eq!((recovery.corruption, recovery.truncated_bytes), (None, 0));
}

#[test]
fn a_restart_reads_only_what_was_not_known_flushed() {
    let dir = SimDir::new(1);
    let config = LogConfig {
        index_interval_bytes: 200,
        ..LogConfig::default()
    };
    let mut log = open(&dir, config.clone(), CheckpointedState::default()).0;
    for at in 0..400 {
        append(&mut log, produced(9, 0, at, 1));
    }
    flush(&mut log);
    let point = log.prepare_checkpoint().unwrap();
    assert_eq!(point.offset, Offset(400));
    for at in 400..410 {
        append(&mut log, produced(9, 0, at, 1));
    }
    let size = log.size_bytes();
    let producers = log.producers().clone();
    dir.kill();
    let known = CheckpointedState {
        recovery_point: point.offset,
        same_boot: true,
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, config, known);
    assert_eq!(log.end_offset(), Offset(410));
    assert_eq!(*log.producers(), producers);
    assert_eq!(recovery.corruption, None);
    assert!(
        recovery.scanned_bytes < size / 10,
        "{} of {size}",
        recovery.scanned_bytes
    );
}

/// However the last batch is damaged, the log ends before it and nothing else is lost.
#[test]
fn a_torn_tail_is_cut() {
    for damage in 1..120 {
        let dir = SimDir::new(1);
        let config = LogConfig {
            preallocate: damage % 2 == 0,
            ..small_segments()
        };
        let mut log = open(&dir, config.clone(), CheckpointedState::default()).0;
        append(&mut log, plain(2, 20, 1));
        append(&mut log, plain(2, 20, 2));
        let whole = log.size_bytes();
        dir.kill();
        let file = dir.subdirectory("t-0").open(&name(0, "log")).unwrap();
        if damage <= 60 {
            file.set_len(whole - damage).unwrap();
        } else {
            let at = whole - (damage - 60);
            let mut byte = [0];
            file.read_full_at(&mut byte, at).unwrap();
            file.write_at(&[byte[0] ^ 0x55], at).unwrap();
        }
        let (mut log, recovery) = open(
            &dir,
            config,
            CheckpointedState {
                same_boot: true,
                ..CheckpointedState::default()
            },
        );
        assert_eq!(log.end_offset(), Offset(2), "{damage}");
        assert_eq!(recovery.torn.unwrap().at, Offset(2));
        assert_eq!(recovery.corruption, None);
        assert!(recovery.truncated_bytes > 0);
        assert_eq!(append(&mut log, plain(1, 10, 3)).first_offset, Offset(2));
    }
}

/// A bad batch below the flushed point is a range to repair, and the log keeps its end.
#[test]
fn damage_below_the_flushed_point_is_not_a_torn_tail() {
    let rows = [
        (
            "recovery point",
            CheckpointedState {
                recovery_point: Offset(3),
                ..CheckpointedState::default()
            },
        ),
        (
            "high watermark",
            CheckpointedState {
                high_watermark: Offset(3),
                ..CheckpointedState::default()
            },
        ),
        (
            "sound batches follow, and nothing was lost",
            CheckpointedState {
                same_boot: true,
                ..CheckpointedState::default()
            },
        ),
    ];
    for (name_of_row, known) in rows {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        let first = append(&mut log, plain(1, 20, 1)).bytes;
        append(&mut log, plain(1, 20, 2));
        append(&mut log, plain(1, 20, 3));
        dir.kill();
        let files = dir.subdirectory("t-0");
        files
            .open(&name(0, "log"))
            .unwrap()
            .write_at(&[0xff; 4], first as u64 + 70)
            .unwrap();
        let (log, recovery) = open(&dir, small_segments(), known);
        assert_eq!(recovery.range.unwrap().at, Offset(1), "{name_of_row}");
        assert_eq!((recovery.torn, recovery.corruption), (None, None));
        assert_eq!(log.end_offset(), Offset(3));
        assert_eq!(log.damaged_ranges(), [Offset(1)..Offset(2)]);
    }
}

/// Recovery must report corruption if the log ends below its checkpointed start offset. The start
/// never passes the high watermark, so the log once reached that offset and has lost records.
#[test]
fn a_log_that_ends_before_its_start_is_not_what_it_was() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(2, 20, 1));
    dir.kill();
    let known = CheckpointedState {
        log_start: Offset(5),
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption.unwrap().at, Offset(5));
    assert_eq!(
        (log.start_offset(), log.end_offset()),
        (Offset(5), Offset(5))
    );
}

/// A log with missing segments must not pass as complete. Its replica could become leader, and the
/// others would truncate to match it.
#[test]
fn a_log_without_its_oldest_segment_is_not_what_it_was() {
    let restarts = [("clean", true), ("killed", false)];
    for (name_of_row, clean) in restarts {
        for deleted in [0, 2] {
            let dir = SimDir::new(1);
            let mut log = fresh(&dir);
            for fill in 0..60 {
                append(&mut log, plain(1, 100, fill));
            }
            flush(&mut log);
            let segments = log.segments();
            let start = segments[deleted].base_offset;
            log.advance_start(start).unwrap();
            let end = log.end_offset();
            if clean {
                log.close().unwrap();
            }
            dir.kill();
            let files = dir.subdirectory("t-0");
            files.remove(&name(start.0, "log")).unwrap();
            let known = CheckpointedState {
                recovery_point: end,
                clean,
                same_boot: true,
                ..CheckpointedState::default()
            };
            let (mut log, recovery) = open(&dir, small_segments(), known);
            let row = format!("{name_of_row}, the first {deleted} had been deleted");
            assert_eq!(recovery.range.unwrap().at, start, "{row}");
            assert_eq!((log.start_offset(), log.end_offset()), (start, end));
            let next = segments[deleted + 1].base_offset;
            assert_eq!(log.damaged_ranges(), [start..next], "{row}");
            assert_eq!(log.delete_expired(now(1), end).unwrap(), None, "{row}");
            assert_eq!(append(&mut log, plain(1, 10, 1)).first_offset, end);
        }
    }
}

/// If the `log-start` file is damaged, recovery takes the log start from the checkpoint, and still
/// detects a missing segment.
#[test]
fn a_damaged_mark_is_not_one_that_never_was() {
    for (lost, corrupt) in [(false, false), (true, true)] {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        for fill in 0..60 {
            append(&mut log, plain(1, 100, fill));
        }
        flush(&mut log);
        let segments = log.segments();
        let start = segments[2].base_offset;
        log.advance_start(start).unwrap();
        let known = CheckpointedState {
            recovery_point: log.end_offset(),
            log_start: start,
            same_boot: true,
            ..CheckpointedState::default()
        };
        dir.kill();
        let files = dir.subdirectory("t-0");
        write_atomically(&files, "log-start", b"KULS\0\x01").unwrap();
        if lost {
            files.remove(&name(start.0, "log")).unwrap();
        }
        let (log, recovery) = open(&dir, small_segments(), known);
        assert_eq!(recovery.range.is_some(), corrupt, "lost: {lost}");
        assert_eq!(log.start_offset(), start);
        dir.kill();
        let mark = files.read_file("log-start").unwrap().unwrap();
        assert_eq!(mark.len(), 18, "it is written again");
    }
}

/// Older versions wrote no `log-start` file. Recovery then trusts the existing segments once, and
/// writes the file.
#[test]
fn a_log_of_an_older_version_begins_where_its_first_segment_does() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for fill in 0..60 {
        append(&mut log, plain(1, 100, fill));
    }
    flush(&mut log);
    let segments = log.segments();
    let known = CheckpointedState {
        recovery_point: log.end_offset(),
        same_boot: true,
        ..CheckpointedState::default()
    };
    let files = dir.subdirectory("t-0");
    dir.kill();
    files.remove("log-start").unwrap();
    files.remove(&name(0, "log")).unwrap();
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption, None);
    assert_eq!(log.start_offset(), segments[1].base_offset);
    dir.kill();
    files
        .remove(&name(segments[1].base_offset.0, "log"))
        .unwrap();
    let (_, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.range.unwrap().at, segments[1].base_offset);
}

/// An incomplete or wrong epochs file does not move the log start. The epochs are rebuilt from the
/// batches.
#[test]
fn epochs_that_do_not_cover_the_log_are_learnt_again() {
    for text in [
        "0\n2\n0 8\n1 30\n",
        "0\n1\n1 30\n",
        "0\n0\n",
        // The following epoch files contradict the batches. Recovery must not truncate valid
        // batches because of that.
        "0\n2\n0 0\n7 30\n",
        "0\n1\n7 0\n",
        "0\n1\n0 0\n",
    ] {
        for clean in [true, false] {
            let dir = SimDir::new(1);
            let mut log = fresh(&dir);
            for at in 0..60 {
                log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(at / 30), now(1))
                    .unwrap();
            }
            let (bytes, epochs) = (everything(&log), log.leader_epochs().clone());
            let end = log.close().unwrap();
            let files = dir.subdirectory("t-0");
            assert_eq!(
                files.read_file(EPOCHS).unwrap().unwrap(),
                b"0\n2\n0 0\n1 30\n"
            );
            write_atomically(&files, EPOCHS, text.as_bytes()).unwrap();
            let known = CheckpointedState {
                recovery_point: end,
                clean,
                same_boot: true,
                ..CheckpointedState::default()
            };
            let (log, recovery) = open(&dir, small_segments(), known);
            assert_eq!(recovery.corruption, None, "{text:?}");
            assert_eq!(log.start_offset(), Offset(0), "{text:?}");
            assert_eq!(everything(&log), bytes, "{text:?}");
            assert_eq!(*log.leader_epochs(), epochs, "{text:?}");
        }
    }
}

/// No checksum covers a batch's leader epoch. A flipped bit there must not lose any batch, and
/// recovery repairs it if it scans the batch.
#[test]
fn a_flipped_bit_in_one_epoch_costs_nothing() {
    let size = plain(1, 100, 1).len() as u64;
    for (batch, bit, clean) in (0..60)
        .flat_map(|batch| [0, 3, 31].map(|bit| (batch, bit)))
        .flat_map(|(batch, bit)| [true, false].map(|clean| (batch, bit, clean)))
    {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        for at in 0..60 {
            log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(at / 30), now(1))
                .unwrap();
        }
        let (bytes, epochs) = (everything(&log), log.leader_epochs().clone());
        let segment = log.segments.from(Offset(batch))[0].base;
        let end = log.close().unwrap();
        flip_in_epoch(&dir, segment, (batch - segment.0) as u64 * size, bit);
        let known = CheckpointedState {
            recovery_point: end,
            clean,
            same_boot: true,
            ..CheckpointedState::default()
        };
        let (log, recovery) = open(&dir, small_segments(), known);
        let story = format!("batch {batch}, bit {bit}, clean: {clean}");
        assert_eq!(recovery.corruption, None, "{story}");
        assert_eq!(log.end_offset(), end, "{story}");
        assert_eq!(*log.leader_epochs(), epochs, "{story}");
        assert_eq!(everything(&log), bytes, "{story}");
    }
}

/// A damaged offset delta makes an epoch's last batch seem to reach into the next epoch. That must
/// not be taken for a flipped bit in the batch's epoch.
#[test]
fn a_flipped_bit_in_an_offset_delta_moves_no_epoch() {
    const LAST_OFFSET_DELTA_END: u64 = 26;
    let size = plain(1, 100, 1).len() as u64;
    for (last, clean) in (20..40).flat_map(|last| [true, false].map(|clean| (last, clean))) {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        for at in 0..60 {
            let epoch = LeaderEpoch((at > last).into());
            log.append_as_leader(&mut plain(1, 100, 1), epoch, now(1))
                .unwrap();
        }
        let epochs = log.leader_epochs().clone();
        let segment = log.segments.from(Offset(last))[0].base;
        let end = log.close().unwrap();
        let file = dir.subdirectory("t-0").open(&name(segment.0, "log"));
        let position = (last - segment.0) as u64 * size + LAST_OFFSET_DELTA_END;
        file.unwrap().write_at(&[1], position).unwrap();
        let known = CheckpointedState {
            recovery_point: end,
            clean,
            same_boot: true,
            ..CheckpointedState::default()
        };
        let (log, _) = open(&dir, small_segments(), known);
        assert_eq!(*log.leader_epochs(), epochs, "batch {last}, clean: {clean}");
    }
}

/// Beyond the checkpoint, or without the epochs file, a batch's epoch is inferred from its
/// neighbours.
#[test]
fn neighbours_give_a_batch_its_epoch_back() {
    for file in [None, Some("0\n1\n3 500\n")] {
        neighbours_tell(file);
    }
}

fn neighbours_tell(file: Option<&str>) {
    let size = plain(1, 100, 1).len() as u64;
    for (batch, bit) in (2..9).flat_map(|batch| [0, 1, 2, 9, 31].map(|bit| (batch, bit))) {
        let dir = SimDir::new(1);
        let mut log = open(&dir, LogConfig::default(), CheckpointedState::default()).0;
        for _ in 0..10 {
            log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(5), now(1))
                .unwrap();
        }
        let (bytes, epochs) = (everything(&log), log.leader_epochs().clone());
        flush(&mut log);
        drop(log);
        flip_in_epoch(&dir, Offset(0), batch * size, bit);
        if let Some(text) = file {
            let files = dir.subdirectory("t-0");
            write_atomically(&files, EPOCHS, text.as_bytes()).unwrap();
        }
        let known = CheckpointedState {
            same_boot: true,
            ..CheckpointedState::default()
        };
        let (log, recovery) = open(&dir, LogConfig::default(), known);
        let story = format!("batch {batch}, bit {bit}, file {file:?}");
        assert_eq!(recovery.corruption, None, "{story}");
        assert_eq!(*log.leader_epochs(), epochs, "{story}");
        assert_eq!(everything(&log), bytes, "{story}");
    }
}

#[test]
fn an_epoch_is_repaired_behind_a_damaged_header() {
    let size = plain(1, 100, 1).len() as u64;
    // Two bytes of the length, and the magic byte.
    for byte in [8, 11, 16] {
        let dir = SimDir::new(1);
        let mut log = open(&dir, LogConfig::default(), CheckpointedState::default()).0;
        for _ in 0..10 {
            log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(5), now(1))
                .unwrap();
        }
        let epochs = log.leader_epochs().clone();
        flush(&mut log);
        drop(log);
        let file = dir.subdirectory("t-0").open(&name(0, "log")).unwrap();
        file.write_at(&[100], 2 * size + byte).unwrap();
        flip_in_epoch(&dir, Offset(0), 6 * size, 30);
        let known = CheckpointedState {
            same_boot: true,
            ..CheckpointedState::default()
        };
        let log = open(&dir, LogConfig::default(), known).0;
        assert_eq!(*log.leader_epochs(), epochs, "byte {byte}");
        assert_eq!(log.end_offset(), Offset(10), "byte {byte}");
    }
}

#[test]
fn the_latest_timestamp_goes_back_with_a_truncation() {
    let mut log = fresh(&SimDir::new(1));
    for time in [10, 20] {
        log.append_as_leader(
            &mut builder(1, 100, 1, time).build().to_vec(),
            LeaderEpoch(0),
            now(1),
        )
        .unwrap();
    }
    log.truncate_to(Offset(1)).unwrap();
    assert_eq!(log.latest_timestamp(), Some(Timestamp(10)));
}

fn flip_in_epoch(dir: &SimDir, segment: Offset, position: u64, bit: u32) {
    let file = dir.subdirectory("t-0").open(&name(segment.0, "log"));
    let (file, at) = (file.unwrap(), position + 12);
    let mut epoch = [0; 4];
    file.read_full_at(&mut epoch, at).unwrap();
    let flipped = u32::from_be_bytes(epoch) ^ (1 << bit);
    file.write_at(&flipped.to_be_bytes(), at).unwrap();
}

/// Above the recovery point, epochs are read from the batches. A flipped bit in the last batch
/// yields an epoch that never had a leader.
#[test]
fn an_epoch_that_nobody_has_led_in_is_disowned() {
    let size = plain(1, 100, 1).len() as u64;
    // (the number of batches, how many are in epoch 0 rather than 3, the expected epochs)
    for (count, first, epochs) in [
        (4, 4, vec![(0, 0)]),
        (4, 2, vec![(0, 0), (3, 2)]),
        (4, 3, vec![(0, 0), (3, 3)]),
        (1, 0, vec![(3, 0)]),
    ] {
        let dir = SimDir::new(1);
        let mut log = open(&dir, LogConfig::default(), CheckpointedState::default()).0;
        for at in 0..count {
            let epoch = LeaderEpoch(if at < first { 0 } else { 3 });
            log.append_as_leader(&mut plain(1, 100, 1), epoch, now(1))
                .unwrap();
        }
        flush(&mut log);
        drop(log);
        flip_in_epoch(&dir, Offset(0), (count - 1) as u64 * size, 7);
        let known = CheckpointedState {
            same_boot: true,
            ..CheckpointedState::default()
        };
        let (mut log, recovery) = open(&dir, LogConfig::default(), known);
        assert_eq!(recovery.corruption, None);
        assert!(log.leader_epochs().latest() > Some(LeaderEpoch(100)));
        log.disown_epochs_above(LeaderEpoch(4)).unwrap();
        let told = |log: &Log<SimDir>| {
            let entries = log.leader_epochs().entries();
            entries
                .iter()
                .map(|entry| (entry.epoch.0, entry.start.0))
                .collect::<Vec<_>>()
        };
        assert_eq!(told(&log), epochs);
        // The repair is durable, and the log accepts further appends.
        log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(4), now(1))
            .unwrap();
        flush(&mut log);
        drop(log);
        let (log, recovery) = open(&dir, LogConfig::default(), known);
        assert_eq!(recovery.corruption, None);
        assert_eq!(log.end_offset(), Offset(i64::from(count) + 1));
        assert_eq!(told(&log), [epochs, vec![(4, i64::from(count))]].concat());
    }
}

/// If a log has epochs above the newest that the controllers know, and a single flipped bit does
/// not explain them, the repair must leave the batches and epochs unchanged.
#[test]
fn records_of_epochs_that_the_controllers_have_forgotten_stay_what_they_are() {
    for written in [[1, 130, 130], [1, 1, 7], [0, 0, 3]] {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        for epoch in written {
            log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(epoch), now(1))
                .unwrap();
        }
        let (bytes, epochs) = (everything(&log), log.leader_epochs().clone());
        log.disown_epochs_above(LeaderEpoch(2)).unwrap();
        assert_eq!(everything(&log), bytes, "{written:?}");
        assert_eq!(*log.leader_epochs(), epochs, "{written:?}");
    }
}

/// A flipped bit in a batch's leader epoch is repaired even if the log start is inside that batch,
/// where the epoch file covers only the batch's later offsets.
#[test]
fn a_batch_that_the_log_begins_in_gets_its_epoch_back_too() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(10, 100, 1));
    append(&mut log, plain(1, 100, 1));
    log.advance_start(Offset(5)).unwrap();
    let bytes = everything(&log);
    let end = log.close().unwrap();
    flip_in_epoch(&dir, Offset(0), 0, 7);
    let known = CheckpointedState {
        log_start: Offset(5),
        recovery_point: end,
        clean: true,
        same_boot: true,
        ..CheckpointedState::default()
    };
    let log = open(&dir, small_segments(), known).0;
    assert_eq!(everything(&log), bytes);
}

/// Offsets below the log start need no epochs, so recovery scans no more of an empty log than of
/// any other.
#[test]
fn a_log_that_was_deleted_up_to_its_end_is_not_read_whole_at_each_restart() {
    let dir = SimDir::new(1);
    let config = LogConfig {
        index_interval_bytes: 200,
        ..LogConfig::default()
    };
    let mut log = open(&dir, config.clone(), CheckpointedState::default()).0;
    for _ in 0..400 {
        append(&mut log, plain(1, 10, 1));
    }
    let size = log.size_bytes();
    log.advance_start(Offset(400)).unwrap();
    for round in 0..3 {
        let end = log.close().unwrap();
        let known = CheckpointedState {
            log_start: end,
            recovery_point: end,
            clean: true,
            ..CheckpointedState::default()
        };
        let (next, recovery) = open(&dir, config.clone(), known);
        let read = recovery.scanned_bytes;
        assert!(read < size / 10, "round {round}: {read} of {size}");
        assert_eq!(next.start_offset(), Offset(400));
        log = next;
    }
}

/// A flipped bit must not be mistaken for a newer file version, which would prevent opening the
/// log.
#[test]
fn a_mark_with_a_flipped_bit_is_damaged_and_not_newer() {
    let dir = SimDir::new(1).subdirectory("t-0");
    dir.create().unwrap();
    START.write(&dir, Offset(7)).unwrap();
    assert_eq!(START.read(&dir).unwrap(), Marked::At(Offset(7)));
    let sound = dir.read_file(START.name).unwrap().unwrap();
    for bit in 0..sound.len() * 8 {
        let mut bytes = sound.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        write_atomically(&dir, START.name, &bytes).unwrap();
        assert_eq!(START.read(&dir).unwrap(), Marked::Damaged, "bit {bit}");
    }
    let mut newer = sound[..14].to_vec();
    newer[5] = 9;
    newer.extend_from_slice(&crc32c::crc32c(&newer).to_be_bytes());
    write_atomically(&dir, START.name, &newer).unwrap();
    let (version, known) = (9, 1);
    assert_eq!(START.read(&dir).unwrap(), Marked::Newer { version, known });
}

/// Cuts the power or kills the process at every step of a workload that moves the log start in
/// every way, without a log start checkpoint. Only deleted records may be missing, and no deleted
/// record may reappear.
#[test]
fn whatever_moves_the_start_may_be_cut_short() {
    for killed in [true, false] {
        for steps in 0.. {
            let dir = SimDir::new(steps + 1);
            let mut least = Offset(0);
            dir.cut_power_after(steps);
            let lived = life_of_deletions(&dir, &mut least);
            let whole = !dir.is_without_power();
            if killed {
                dir.kill();
            } else {
                dir.crash();
            }
            let known = CheckpointedState {
                same_boot: killed,
                ..CheckpointedState::default()
            };
            let (mut log, recovery) = open(&dir, small_segments(), known);
            let row = format!("cut short after {steps}, killed: {killed}");
            assert_eq!(recovery.corruption, None, "{row}");
            assert!(log.start_offset() >= least, "{row}");
            everything(&log);
            append(&mut log, plain(1, 10, 1));
            if whole {
                lived.unwrap();
                assert!(steps > 200, "{row}: the life is shorter than it was");
                break;
            }
        }
    }
}

/// A retry must be recognised even if the original batch was deleted and the power failed at any
/// step of the deletion.
#[test]
fn a_producer_is_known_whenever_the_power_goes_while_its_batches_are_deleted() {
    type Move = fn(&mut Log<SimDir>, Offset) -> Result<Offset, LogError>;
    let moves: [(&str, Move); 2] = [
        ("deleted", |log, start| log.advance_start(start)),
        ("raised and expired", |log, start| {
            log.raise_start(start)?;
            log.delete_expired(now(1), start)?;
            Ok(log.start_offset())
        }),
    ];
    for (how, delete) in moves {
        for all_flushed in [true, false] {
            for steps in 0.. {
                let dir = SimDir::new(steps + 1);
                let mut log = fresh(&dir);
                append(&mut log, produced(7, 0, 0, 2));
                flush(&mut log);
                while log.segments().len() < 3 {
                    append(&mut log, plain(1, 100, 1));
                }
                if all_flushed {
                    flush(&mut log);
                }
                let start = log.end_offset();
                dir.cut_power_after(steps);
                let done = delete(&mut log, start);
                let whole = !dir.is_without_power();
                drop(log);
                dir.crash();
                let (log, recovery) = open(&dir, small_segments(), CheckpointedState::default());
                let row =
                    format!("{how}, all flushed: {all_flushed}, the power goes after {steps}");
                assert_eq!(recovery.corruption, None, "{row}");
                assert!(log.producers().get(ProducerId(7)).is_some(), "{row}");
                if whole {
                    assert_eq!(done.unwrap(), log.start_offset(), "{row}");
                    break;
                }
            }
        }
    }
}

/// Closing a log persists a start offset that was only raised in memory. After reopening there may
/// be no leader to learn it from again, and the deleted records would reappear.
#[test]
fn a_start_that_was_only_raised_is_settled_by_closing_the_log() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(4, 100, 1));
    log.raise_start(Offset(3)).unwrap();
    log.close().unwrap();
    let known = CheckpointedState {
        clean: true,
        ..CheckpointedState::default()
    };
    assert_eq!(
        open(&dir, small_segments(), known).0.start_offset(),
        Offset(3)
    );
}

/// After an unclean election, a follower may reset its log and then receive records with a lower
/// leader epoch than it had before. Those records must survive a kill, despite the old epoch file.
#[test]
fn a_log_that_begins_anew_in_an_older_epoch_survives_a_kill() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(1, 100, 1));
    log.append_as_leader(&mut plain(1, 100, 1), EPOCH.next(), now(1))
        .unwrap();
    flush(&mut log);
    // This writes the leader epoch checkpoint file.
    log.prepare_checkpoint().unwrap();
    log.reset_to(Offset(200)).unwrap();
    let mut batch = plain(1, 100, 1);
    let mut patched = BatchMut::parse(&mut batch).unwrap();
    patched.set_base_offset(Offset(200));
    patched.set_leader_epoch(EPOCH);
    log.append_as_follower(&batch, EPOCH, now(1)).unwrap();
    dir.kill();
    let known = CheckpointedState {
        same_boot: true,
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption, None);
    assert_eq!(everything(&log), batch);
    assert_eq!(log.leader_epochs().epoch_at(Offset(200)), Some(EPOCH));
}

/// A damaged log is cut back below its checkpointed recovery point, and then fetches records again.
/// Recovery trusts the epoch file below that point, so the new records' epochs must be written to
/// it without waiting for the next checkpoint.
#[test]
fn epochs_that_a_damaged_log_gets_anew_do_not_wait_for_a_checkpoint() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for _ in 0..100 {
        append(&mut log, plain(1, 100, 1));
    }
    flush(&mut log);
    let known = CheckpointedState {
        recovery_point: log.prepare_checkpoint().unwrap().offset,
        same_boot: true,
        ..CheckpointedState::default()
    };
    dir.kill();
    for segment in log.segments() {
        let file = name(segment.base_offset.0, "log");
        dir.subdirectory("t-0").remove(&file).unwrap();
    }
    let (mut log, recovery) = open(&dir, small_segments(), known);
    assert!(recovery.corruption.is_some());
    for at in 0..60 {
        log.append_as_leader(&mut plain(1, 100, 1), LeaderEpoch(at / 30), now(1))
            .unwrap();
        flush(&mut log);
    }
    let epochs = log.leader_epochs().clone();
    dir.kill();
    let (log, _) = open(&dir, small_segments(), known);
    assert_eq!(*log.leader_epochs(), epochs);
}

/// A log is reset to a lower offset while checkpoints with its old offsets are being written.
/// Recovery must not take those stale checkpoints as evidence of lost data.
#[test]
fn a_log_that_begins_anew_below_while_its_checkpoints_are_written_is_not_measured_by_them() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    log.reset_to(Offset(200)).unwrap();
    let point = log.prepare_checkpoint().unwrap();
    let known = CheckpointedState {
        log_start: log.start_offset(),
        recovery_point: point.offset,
        same_boot: true,
        ..CheckpointedState::default()
    };
    assert_eq!(known.log_start, Offset(200));
    log.reset_to(Offset(0)).unwrap();
    log.checkpointed(point).unwrap();
    for _ in 0..250 {
        append(&mut log, plain(1, 100, 1));
    }
    flush(&mut log);
    let bytes = everything(&log);
    dir.kill();
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption, None);
    assert_eq!(log.start_offset(), Offset(0));
    assert_eq!(everything(&log), bytes);
}

/// Interrupts the reset of a log to an offset above or below its records, while checkpoints cover
/// the old records and are rewritten. An interrupted reset leaves less than the checkpoints claim,
/// which must not count as damage.
#[test]
fn a_reset_may_be_cut_short_whatever_the_checkpoints_say() {
    for to in [2, 20, 500] {
        for killed in [true, false] {
            for raised in [false, true] {
                for told_early in [true, false] {
                    for steps in 0.. {
                        if reset_cut_short(to, killed, raised, told_early, steps) {
                            break;
                        }
                    }
                }
            }
        }
    }
}

/// Returns whether the workload finished within this many steps.
fn reset_cut_short(to: i64, killed: bool, raised: bool, told_early: bool, steps: u64) -> bool {
    let dir = SimDir::new(steps + 1);
    let mut log = fresh(&dir);
    for fill in 0..40 {
        append(&mut log, plain(1, 100, fill));
    }
    flush(&mut log);
    let segments = log.segments();
    assert!(segments.len() > 2, "several files");
    let start = match raised {
        true => log.raise_start(segments[2].base_offset.plus(1)).unwrap(),
        false => log.advance_start(Offset(3)).unwrap(),
    };
    let mut told = CheckpointedState {
        same_boot: killed,
        ..CheckpointedState::default()
    };
    tell(&mut log, &mut told).unwrap();
    let before = (start, log.end_offset());
    let mut least = Offset(-1);
    dir.cut_power_after(steps);
    let done = begin_anew(log, Offset(to), told_early, &mut told, &mut least);
    let whole = !dir.is_without_power();
    if killed {
        dir.kill();
    } else {
        dir.crash();
    }
    let (mut log, recovery) = open(&dir, small_segments(), told);
    let row = format!(
        "to {to}, cut short after {steps}, killed: {killed}, raised: {raised}, told early: {told_early}"
    );
    assert_eq!(recovery.corruption, None, "{row}");
    let (start, end) = (log.start_offset(), log.end_offset());
    let reset = start == Offset(to) && end <= Offset(to + 2);
    let not_yet = start == before.0 && end <= before.1;
    assert!(reset || not_yet, "{row}: [{start}, {end})");
    assert!(end >= least, "{row}: {end} where {least} was durable");
    everything(&log);
    append(&mut log, plain(1, 10, 1));
    if whole {
        done.unwrap();
    }
    whole
}

/// A follower resets its log to `to`, and receives the whole batch that contains that offset.
fn begin_anew(
    mut log: Log<SimDir>,
    to: Offset,
    told_early: bool,
    told: &mut CheckpointedState,
    least: &mut Offset,
) -> Result<(), LogError> {
    log.reset_to(to)?;
    if told_early {
        tell(&mut log, told)?;
    }
    *least = to;
    let mut batch = plain(4, 100, 1);
    let mut patched = BatchMut::parse(&mut batch).unwrap();
    patched.set_base_offset(to.plus(-2).max(Offset(0)));
    patched.set_leader_epoch(EPOCH);
    if log.append_as_follower(&batch, EPOCH, now(1)).is_err() {
        return Ok(());
    }
    tell(&mut log, told)?;
    if let Some(job) = log.begin_flush() {
        let result = job.run();
        *least = log.finish_flush(job, result)?;
    }
    tell(&mut log, told)
}

/// A round of checkpoints, as a broker writes them.
fn tell(log: &mut Log<SimDir>, told: &mut CheckpointedState) -> Result<(), LogError> {
    let point = log.begin_checkpoint()?;
    told.recovery_point = point.offset;
    told.high_watermark = point.offset.min(log.end_offset());
    told.log_start = log.start_offset();
    log.checkpointed(point)
}

/// Resetting a new log to the start offset that it already has must still make the `log-start` file
/// durable, although its contents do not change.
#[test]
fn a_mark_that_says_the_same_is_made_durable_too() {
    for seed in 0..20 {
        let dir = SimDir::new(seed);
        let mut log = fresh(&dir);
        assert!(
            log.unsynced.files().is_empty(),
            "a log that is never written keeps no file open for it"
        );
        log.reset_to(Offset(0)).unwrap();
        dir.crash();
        let files = dir.subdirectory("t-0");
        assert_eq!(
            START.read(&files).unwrap(),
            Marked::At(Offset(0)),
            "reset, seed {seed}"
        );

        let dir = SimDir::new(seed);
        let mut log = fresh(&dir);
        append(&mut log, plain(1, 10, 1));
        flush(&mut log);
        dir.crash();
        let files = dir.subdirectory("t-0");
        assert_eq!(
            START.read(&files).unwrap(),
            Marked::At(Offset(0)),
            "flushed, seed {seed}"
        );
        files.remove("log-start").unwrap();
        let mut log = fresh(&dir);
        log.delete_expired(now(1), Offset(0)).unwrap();
        dir.crash();
        assert_eq!(
            START.read(&files).unwrap(),
            Marked::At(Offset(0)),
            "idle, seed {seed}"
        );
    }
}

fn life_of_deletions(dir: &SimDir, least: &mut Offset) -> Result<(), LogError> {
    let (mut log, _) = Log::open(
        dir.subdirectory("t-0"),
        small_segments(),
        CheckpointedState::default(),
        now(0),
    )?;
    let fill = |log: &mut Log<SimDir>, count: u8| -> Result<(), LogError> {
        for fill in 0..count {
            let mut batch = plain(2, 200, fill);
            if log.append_as_leader(&mut batch, EPOCH, now(1)).is_err() {
                return Ok(());
            }
        }
        if let Some(job) = log.begin_flush() {
            let result = job.run();
            log.finish_flush(job, result)?;
        }
        Ok(())
    };
    fill(&mut log, 12)?;
    // DeleteRecords, within a segment and beyond one.
    for start in [3, 11] {
        *least = log.advance_start(Offset(start))?;
    }
    log.set_config(LogConfig {
        retention_bytes: Some(2_500),
        retention_ms: None,
        ..small_segments()
    });
    fill(&mut log, 8)?;
    let end = log.end_offset();
    log.delete_expired(now(2_000), end)?;
    *least = log.start_offset();
    // A follower learns its leader's log start, which by itself need not be durable.
    log.raise_start(Offset(30))?;
    log.delete_expired(now(2_000), end)?;
    *least = Offset(30);
    log.raise_start(Offset(36))?;
    // A follower resets to a higher offset, then receives the whole batch that contains it.
    log.reset_to(Offset(5_000))?;
    *least = Offset(5_000);
    let mut batch = plain(4, 100, 1);
    let mut patched = BatchMut::parse(&mut batch).unwrap();
    patched.set_base_offset(Offset(4_998));
    patched.set_leader_epoch(EPOCH);
    if log.append_as_follower(&batch, EPOCH, now(1)).is_err() {
        return Ok(());
    }
    fill(&mut log, 12)?;
    let end = log.end_offset();
    log.delete_expired(now(2_000), end)?;
    *least = log.start_offset();
    // It then resets to a lower offset, the leader's log start.
    *least = Offset(0);
    log.reset_to(Offset(100))?;
    *least = Offset(100);
    fill(&mut log, 12)?;
    log.advance_start(log.end_offset())?;
    Ok(())
}

/// A flipped bit in a flushed segment is found before it is served.
#[test]
fn damage_in_a_flushed_segment_is_not_served() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for fill in 0..40 {
        append(&mut log, plain(1, 100, fill));
    }
    let end = log.close().unwrap();
    dir.kill();
    let files = dir.subdirectory("t-0");
    files
        .open(&name(0, "log"))
        .unwrap()
        .write_at(&[0xff], 400)
        .unwrap();
    let known = CheckpointedState {
        recovery_point: end,
        clean: true,
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(recovery.corruption, None, "it was not read");
    assert!(log.read(Offset(0), end, 1, true).is_ok());
    let error = log.read(Offset(2), end, 1, true).unwrap_err();
    assert!(matches!(error, ReadError::Corrupt { offset: Offset(2) }));
    assert_eq!(log.damaged_at(), Some(Offset(2)));
    (0..40).for_each(|offset| log.suspect(Offset(offset)));
    assert_eq!(log.damaged_ranges().len(), MAX_SUSPECTS);
    let until_damage = log.read(Offset(0), end, 9_999, true).unwrap();
    assert_eq!(batches(&until_damage).count(), 2);
    assert!(log.read(Offset(20), end, 1, true).is_ok());
}

#[test]
fn a_start_changes_no_sound_closed_segment() {
    let timestamps: [fn(i64) -> i64; 4] = [|at| at, |_| 7, |at| 1_000 - at, |_| -1];
    for (shape, timestamp) in timestamps.into_iter().enumerate() {
        for (index_interval_bytes, clean) in [(0, true), (200, true), (200, false), (4_096, false)]
        {
            let changes_with = |batches: i64| {
                let dir = SimDir::new(1);
                let config = LogConfig {
                    index_interval_bytes,
                    ..small_segments()
                };
                let (mut log, _) = open(&dir, config, CheckpointedState::default());
                for at in 0..batches {
                    let mut builder = BatchBuilder::new(Codec::None);
                    let value = vec![1; 20 + at as usize % 90];
                    builder.append(Timestamp(timestamp(at)), None, Some(&value), &[]);
                    append(&mut log, builder.build().to_vec());
                }
                let known = CheckpointedState {
                    recovery_point: log.close().unwrap(),
                    clean,
                    ..CheckpointedState::default()
                };
                let before = dir.change_count();
                // A broker opens its logs before it knows their topics' settings.
                let (log, recovery) = open(&dir, LogConfig::default(), known);
                assert_eq!(recovery.rebuilt, [""; 0]);
                assert!(log.segments().len() as i64 > batches / 20);
                dir.change_count() - before
            };
            let case = (shape, index_interval_bytes, clean);
            assert_eq!([50, 500].map(changes_with), [0, 0], "{case:?}");
        }
    }
}

#[test]
fn a_start_corrects_the_end_of_a_closed_segments_index() {
    for (extension, entry_size) in [("index", 8), ("timeindex", 12)] {
        for fault in ["shortened", "changed", "repeated", "partial"] {
            let dir = SimDir::new(1);
            let mut log = fresh(&dir);
            for at in 0..100 {
                append(&mut log, builder(1, 50, 1, 1_000 + at).build().to_vec());
            }
            let known = CheckpointedState {
                recovery_point: log.close().unwrap(),
                clean: true,
                ..CheckpointedState::default()
            };
            let (files, name) = (dir.subdirectory("t-0"), name(0, extension));
            let sound = files.read_file(&name).unwrap().unwrap();
            let (file, end) = (files.open(&name).unwrap(), sound.len() as u64);
            match fault {
                "shortened" => file.set_len(end - 2 * entry_size),
                "changed" => file.write_at(&[sound[sound.len() - 1] ^ 1], end - 1),
                "repeated" => file.write_at(&sound[..entry_size as usize], end),
                _ => file.write_at(&[1; 3], end),
            }
            .unwrap();
            drop(open(&dir, small_segments(), known));
            let rebuilt = files.read_file(&name).unwrap().unwrap();
            // Only a roll must add the time index's last entry.
            let optional = if extension == "index" { 0 } else { 12 };
            assert!(sound.starts_with(&rebuilt), "{name} {fault}");
            assert!(rebuilt.len() + optional >= sound.len(), "{name} {fault}");
        }
    }
}

/// Every file other than the log files can be lost or zeroed.
#[test]
fn indexes_epochs_and_snapshots_are_rebuilt() {
    for clean in [true, false] {
        for zeroed in [true, false] {
            let dir = SimDir::new(1);
            let mut log = fresh(&dir);
            for at in 0..100 {
                log.append_as_leader(&mut produced(9, 0, at, 1), LeaderEpoch(at / 30), now(1))
                    .unwrap();
            }
            let expected = (
                everything(&log),
                log.producers().clone(),
                log.leader_epochs().clone(),
                log.segments(),
            );
            let end = log.close().unwrap();
            let files = dir.subdirectory("t-0");
            let victims: Vec<crate::disk::dir::Entry> = files
                .list()
                .unwrap()
                .into_iter()
                .filter(|entry| !entry.name.ends_with(".log"))
                .collect();
            assert!(victims.len() > 6);
            for victim in victims {
                if zeroed {
                    let file = files.open(&victim.name).unwrap();
                    file.write_at(&vec![0; file.len().unwrap() as usize], 0)
                        .unwrap();
                } else {
                    files.remove(&victim.name).unwrap();
                }
                let known = CheckpointedState {
                    recovery_point: end,
                    clean,
                    same_boot: true,
                    ..CheckpointedState::default()
                };
                let (log, recovery) = open(&dir, small_segments(), known);
                assert_eq!(recovery.corruption, None, "{}", victim.name);
                let found = (
                    everything(&log),
                    log.producers().clone(),
                    log.leader_epochs().clone(),
                    log.segments(),
                );
                assert_eq!(
                    found, expected,
                    "{} zeroed={zeroed} clean={clean}",
                    victim.name
                );
                let time = log
                    .offset_for_timestamp(Timestamp(0), end)
                    .unwrap()
                    .unwrap();
                assert_eq!(time.1, Offset(0));
                log.close().unwrap();
            }
        }
    }
}

/// The clean shutdown marker is present, but the segment has lost its last batch. The log must
/// still open, and recovery must report the loss.
#[test]
fn a_clean_marker_over_an_older_file_is_tolerated_and_told() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(1, 50, 1));
    let older = log.size_bytes();
    append(&mut log, plain(1, 50, 2));
    let end = log.close().unwrap();
    dir.subdirectory("t-0")
        .open(&name(0, "log"))
        .unwrap()
        .set_len(older)
        .unwrap();
    let known = CheckpointedState {
        recovery_point: end,
        high_watermark: end,
        clean: true,
        ..CheckpointedState::default()
    };
    let (log, recovery) = open(&dir, small_segments(), known);
    assert_eq!(log.end_offset(), end);
    assert_eq!(recovery.range.unwrap().at, Offset(1));
}

#[test]
fn a_recovery_point_from_before_a_truncation_is_not_believed() {
    for seed in 0..60 {
        let dir = SimDir::new(seed);
        let mut log = fresh(&dir);
        for fill in 0..20 {
            append(&mut log, plain(1, 100, fill));
        }
        flush(&mut log);
        let point = log.prepare_checkpoint().unwrap().offset;
        assert_eq!(log.truncate_to(Offset(5)).unwrap(), Offset(5));
        for fill in 20..40 {
            let mut batch = plain(1, 100, fill);
            log.append_as_leader(&mut batch, LeaderEpoch(2), now(1))
                .unwrap();
        }
        dir.crash();
        let known = CheckpointedState {
            recovery_point: point,
            ..CheckpointedState::default()
        };
        let (log, recovery) = open(&dir, small_segments(), known);
        assert_eq!(recovery.corruption, None, "seed {seed}");
        assert!(log.end_offset() >= Offset(5));
        let bytes = everything(&log);
        for batch in batches(&bytes[..]).skip(5) {
            assert_eq!(batch.unwrap().leader_epoch(), LeaderEpoch(2), "seed {seed}");
        }
    }
}

/// Cuts the power at every step of a workload with rolls and a truncation, and up to twice more
/// during recovery.
#[test]
fn the_power_may_go_at_any_step() {
    for steps in 0..220 {
        for again in [vec![], vec![steps % 7], vec![steps % 5, steps % 7]] {
            let dir = SimDir::new(steps + 1);
            let mut flushed: Vec<u8> = Vec::new();
            dir.cut_power_after(steps);
            let _ = life(&dir, &mut flushed);
            dir.crash();
            for later in &again {
                dir.cut_power_after(*later);
                let _ = Log::open(
                    dir.subdirectory("t-0"),
                    small_segments(),
                    CheckpointedState::default(),
                    now(0),
                );
                dir.crash();
            }
            let (log, recovery) = open(&dir, small_segments(), CheckpointedState::default());
            assert_eq!(
                recovery.corruption, None,
                "power gone after {steps}, then {again:?}"
            );
            let found = everything(&log);
            assert!(
                found.starts_with(&flushed),
                "power gone after {steps}, then {again:?}"
            );
        }
    }
}

fn life(dir: &SimDir, flushed: &mut Vec<u8>) -> Result<(), LogError> {
    let (mut log, _) = Log::open(
        dir.subdirectory("t-0"),
        small_segments(),
        CheckpointedState::default(),
        now(0),
    )?;
    let mut written = Vec::new();
    for fill in 0..30 {
        if fill == 17 {
            // Truncate midway through the workload. The truncated records count as never
            // acknowledged, so remove them from the expected contents too.
            let end = Offset(11);
            let keep: usize = batches(&written)
                .map(|batch| batch.unwrap())
                .filter(|batch| batch.next_offset() <= end)
                .map(|batch| batch.size())
                .sum();
            written.truncate(keep);
            flushed.truncate(keep);
            log.truncate_to(end)?;
        }
        let epoch = LeaderEpoch(if fill < 17 { 1 } else { 2 });
        let mut batch = plain(1, 150, fill);
        if log.append_as_leader(&mut batch, epoch, now(1)).is_err() {
            return Ok(());
        }
        written.extend_from_slice(&batch);
        if fill % 3 == 0
            && let Some(job) = log.begin_flush()
        {
            let covers = written.clone();
            let result = job.run();
            log.finish_flush(job, result)?;
            *flushed = covers;
        }
    }
    Ok(())
}

// ---- the model ----

#[derive(Clone, Debug)]
enum Step {
    Append {
        records: i32,
        size: usize,
        producer: Option<i64>,
    },
    Flush,
    BeginFlush,
    FinishFlush,
    Truncate(u8),
    AdvanceStart(u8),
    RaiseStart(u8),
    DeleteRaised,
    Reset(u8),
    NewEpoch,
    Checkpoint,
    Crash,
    Kill,
    Close,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let append = (1..5i32, 1..400usize, prop::option::weighted(0.5, 1..4i64)).prop_map(
        |(records, size, producer)| Step::Append {
            records,
            size,
            producer,
        },
    );
    let step = prop_oneof![
        20 => append,
        5 => Just(Step::Flush),
        2 => Just(Step::BeginFlush),
        2 => Just(Step::FinishFlush),
        2 => any::<u8>().prop_map(Step::Truncate),
        1 => any::<u8>().prop_map(Step::AdvanceStart),
        1 => any::<u8>().prop_map(Step::RaiseStart),
        1 => Just(Step::DeleteRaised),
        1 => any::<u8>().prop_map(Step::Reset),
        2 => Just(Step::NewEpoch),
        2 => Just(Step::Checkpoint),
        2 => Just(Step::Crash),
        1 => Just(Step::Kill),
        1 => Just(Step::Close),
    ];
    prop::collection::vec(step, 1..80)
}

/// The expected log: its batches with their offsets, and how many are certainly durable.
struct Model {
    dir: SimDir,
    log: Option<Log<SimDir>>,
    job: Option<(FlushJob<SimDir>, Offset)>,
    batches: Vec<Vec<u8>>,
    start: Offset,
    /// The log start offset that survives a power cut.
    noted_start: Offset,
    durable: Offset,
    epoch: LeaderEpoch,
    sequences: std::collections::BTreeMap<i64, i32>,
    checkpoint: Offset,
    /// The checkpointed log start, which never exceeds the log's own.
    start_checkpoint: Offset,
    config: LogConfig,
}

impl Model {
    fn new(seed: u64) -> Self {
        let dir = SimDir::new(seed);
        let config = LogConfig {
            preallocate: !seed.is_multiple_of(3),
            ..small_segments()
        };
        let log = Some(open(&dir, config.clone(), CheckpointedState::default()).0);
        Self {
            dir,
            log,
            job: None,
            batches: Vec::new(),
            start: Offset(0),
            noted_start: Offset(0),
            durable: Offset(0),
            epoch: LeaderEpoch(0),
            sequences: std::collections::BTreeMap::new(),
            checkpoint: Offset(0),
            start_checkpoint: Offset(0),
            config,
        }
    }

    fn log(&mut self) -> &mut Log<SimDir> {
        self.log.as_mut().unwrap()
    }

    fn cut_model(&mut self, end: Offset) {
        self.batches
            .retain(|batch| BatchView::parse(batch).unwrap().next_offset() <= end);
        self.relearn_sequences();
    }

    fn relearn_sequences(&mut self) {
        let known: Vec<(i64, i32)> = self
            .log()
            .producers()
            .iter()
            .filter_map(|(id, producer)| Some((id.0, producer.last_sequence()?.plus(1).0)))
            .collect();
        self.sequences = known.into_iter().collect();
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Append {
                records,
                size,
                producer,
            } => {
                let fill = self.batches.len() as u8;
                let mut builder = builder(*records, *size, fill, 1_000 + self.batches.len() as i64);
                if let Some(id) = producer {
                    let next = self.sequences.entry(*id).or_default();
                    builder = builder.producer(ProducerId(*id), ProducerEpoch(0), Sequence(*next));
                    *next += records;
                }
                let mut batch = builder.build().to_vec();
                let epoch = self.epoch;
                let end = self.log().end_offset();
                let info = self
                    .log()
                    .append_as_leader(&mut batch, epoch, now(1))
                    .unwrap();
                assert!(!info.duplicate);
                assert_eq!(info.first_offset, end);
                self.batches.push(batch);
            }
            Step::Flush => {
                if self.job.is_none() {
                    self.durable = flush(self.log());
                    let end = self.log().end_offset();
                    assert_eq!(self.durable, end);
                }
            }
            Step::BeginFlush => {
                if let Some(job) = self.log().begin_flush() {
                    let upto = job.upto();
                    self.job = Some((job, upto));
                }
            }
            Step::FinishFlush => {
                if let Some((job, _)) = self.job.take() {
                    let result = job.run();
                    self.durable = self.log().finish_flush(job, result).unwrap();
                }
            }
            Step::Truncate(at) => {
                let (start, end) = (self.start.0, self.log().end_offset().0);
                let at = Offset(start + (end - start) * i64::from(*at) / 255);
                let new_end = self.log().truncate_to(at).unwrap();
                assert!(new_end <= at.max(self.start));
                self.durable = self.durable.min(new_end);
                if new_end <= self.start && at < Offset(end) {
                    // The log is empty, and the records below its start are gone too.
                    self.batches.clear();
                    self.noted_start = self.start;
                    self.durable = self.start;
                }
                self.cut_model(new_end);
                self.epoch = self.epoch.next();
            }
            Step::AdvanceStart(at) => {
                let (start, end) = (self.start.0, self.durable.0.max(self.start.0));
                let at = Offset(start + (end - start) * i64::from(*at) / 255);
                self.flush_up_to_start();
                self.start = self.log().advance_start(at).unwrap();
                self.noted_start = self.start;
            }
            Step::RaiseStart(at) => {
                let (start, end) = (self.start.0, self.log().end_offset().0);
                let at = Offset(start + (end - start) * i64::from(*at) / 255);
                self.start = self.log().raise_start(at).unwrap();
            }
            Step::DeleteRaised => {
                self.flush_up_to_start();
                let high_watermark = self.durable.max(self.start);
                self.log().delete_expired(now(1), high_watermark).unwrap();
                let start = self.log().start_offset();
                assert_eq!(start, self.start, "nothing has expired");
                self.noted_start = start;
            }
            Step::Reset(ahead) => {
                let at = self
                    .log()
                    .end_offset()
                    .plus(i64::from(*ahead) - 100)
                    .max(Offset(0));
                self.log().reset_to(at).unwrap();
                self.start = at;
                self.noted_start = at;
                self.durable = at;
                self.batches.clear();
                self.sequences.clear();
                self.epoch = self.epoch.next();
            }
            Step::NewEpoch => {
                self.epoch = self.epoch.next();
                let epoch = self.epoch;
                let end = self.log().end_offset();
                self.log().assign_epoch(epoch, end);
            }
            Step::Checkpoint => {
                // Only some checkpoints come with a producer snapshot.
                if self.log().end_offset().0 % 2 == 0 {
                    self.log().begin_snapshot().unwrap();
                }
                let point = self.log().begin_checkpoint().unwrap();
                self.checkpoint = point.offset;
                self.start_checkpoint = self.start.min(self.log().flushed_end());
                self.log().checkpointed(point).unwrap();
            }
            Step::Crash => {
                self.dir.crash();
                self.reopen(false, false);
            }
            Step::Kill => {
                self.dir.kill();
                let end = self.log().end_offset();
                self.reopen(false, true);
                assert_eq!(
                    self.log().end_offset(),
                    end,
                    "a killed process loses nothing"
                );
            }
            Step::Close => {
                self.start_checkpoint = self.start.min(self.log().flushed_end());
                let end = self.log.take().unwrap().close().unwrap();
                self.durable = end;
                self.noted_start = self.start;
                self.checkpoint = end;
                self.dir.crash();
                self.reopen(true, false);
                assert_eq!(self.log().end_offset(), end);
            }
        }
        self.check();
    }

    /// Flushes the log if its start is above the flushed end. A crash could otherwise lose records
    /// below the start. That is harmless, but the model could not predict the resulting producer
    /// state.
    fn flush_up_to_start(&mut self) {
        if self.durable < self.start {
            self.run(&Step::FinishFlush);
            self.run(&Step::Flush);
        }
    }

    fn reopen(&mut self, clean: bool, same_boot: bool) {
        self.job = None;
        let known = CheckpointedState {
            log_start: self.start_checkpoint,
            recovery_point: self.checkpoint,
            high_watermark: self.start.min(self.durable),
            clean,
            same_boot,
            ..CheckpointedState::default()
        };
        let (log, recovery) = open(&self.dir, self.config.clone(), known);
        assert_eq!(recovery.corruption, None);
        let end = log.end_offset();
        assert!(
            end >= self.durable,
            "flushed to {}, found {end}",
            self.durable
        );
        assert_eq!(log.flushed_end(), end);
        let start = log.start_offset();
        assert!(
            start >= self.noted_start && start <= self.start,
            "noted {}, raised to {}, found {start}",
            self.noted_start,
            self.start
        );
        self.start = start;
        self.log = Some(log);
        self.durable = end;
        self.cut_model(end);
        // A restarted leader always gets a new epoch.
        self.epoch = self.epoch.next();
    }

    fn check(&mut self) {
        let start = self.start;
        let log = self.log.as_ref().unwrap();
        assert_eq!(log.start_offset(), start);
        assert_eq!(log.flushed_end(), self.durable);
        let visible = self
            .batches
            .iter()
            .filter(|batch| BatchView::parse(batch).unwrap().next_offset() > start);
        let expected: Vec<u8> = visible.flatten().copied().collect();
        assert_eq!(everything(log), expected);
    }

    /// The producer state and the epochs must equal the result of replaying the batches.
    fn check_replay(&mut self) {
        let mut states = ProducerStates::new();
        let log = self.log.as_ref().unwrap();
        for bytes in &self.batches {
            states.apply(&BatchView::parse(bytes).unwrap(), now(1).wall);
        }
        for (id, producer) in states.iter() {
            assert_eq!(log.producers().get(id), Some(producer));
        }
        for bytes in &self.batches {
            let batch = BatchView::parse(bytes).unwrap();
            if batch.base_offset() >= self.start {
                let known = log.leader_epochs().epoch_at(batch.base_offset());
                assert_eq!(known, Some(batch.leader_epoch()));
            }
        }
    }
}

/// Regression cases from the property test. When the log start had been raised only in memory, a
/// restart used to delete the batches below it and lose their producers' state.
#[test]
#[rustfmt::skip] // Keeps each history in one row.
fn producers_of_deleted_batches_are_remembered_after_these_histories() {
    use Step::*;
    let append = |records, size, producer| Append {
        records,
        size,
        producer,
    };
    let add = |records, size| append(records, size, None);
    let from_producer = |records, size| append(records, size, Some(1));
    let histories = [
        (7431957185737996579, vec![
            add(4, 330), Flush, Crash, add(2, 261), add(2, 237), add(1, 313), Truncate(114), add(2, 253), FinishFlush, Reset(0), add(1, 1),
            Flush, Close, Truncate(0), add(3, 313), add(3, 296), Crash, add(3, 296), Kill, Reset(0), Close, add(1, 1), Kill, Reset(0),
            add(3, 240), add(2, 325), add(2, 217), Crash, Crash, Crash, from_producer(1, 174), add(3, 287), Kill, add(1, 1), Flush,
            RaiseStart(128), Checkpoint, Crash,
        ]),
        (1217274274035432725, vec![
            add(3, 141), add(4, 203), add(2, 251), Crash, Kill, add(2, 274), add(2, 205), Flush, add(1, 1), add(1, 1), add(4, 163),
            AdvanceStart(64), NewEpoch, Crash, add(1, 1), Flush, add(3, 220), AdvanceStart(51), Checkpoint, from_producer(2, 19), add(4,
            261), add(2, 1), Kill, add(1, 1), RaiseStart(187), add(1, 1), Close, Truncate(85),
        ]),
        (140231008330663237, vec![
            Flush, add(1, 1), Truncate(0), add(1, 1), Truncate(0), Crash, add(4, 199), add(4, 1), add(1, 1), Truncate(114), from_producer(2,
            298), add(1, 363), add(1, 1), add(2, 1), add(4, 1), add(3, 1), Kill, BeginFlush, Truncate(120), RaiseStart(192), Checkpoint,
            add(1, 1), add(1, 1), Crash, add(1, 1), add(1, 1),
        ]),
    ];
    for (seed, steps) in histories {
        let mut model = Model::new(seed);
        for step in &steps {
            model.run(step);
        }
        model.check_replay();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn everything_flushed_survives_and_nothing_is_invented(seed in any::<u64>(), steps in steps()) {
        let mut model = Model::new(seed);
        for step in &steps {
            model.run(step);
        }
        model.check_replay();
    }
}

#[test]
fn a_log_that_is_reset_downwards_forgets_its_recovery_point() {
    for seed in 0..20 {
        let mut model = Model::new(seed);
        for step in [
            Step::Reset(101),
            Step::Checkpoint,
            Step::Reset(0),
            Step::Crash,
        ] {
            model.run(&step);
        }
        // Repeat the scenario during a flush that never completes.
        let mut model = Model::new(seed);
        for step in [
            Step::Append {
                records: 1,
                size: 1,
                producer: None,
            },
            Step::BeginFlush,
            Step::Reset(100),
            Step::Checkpoint,
            Step::Reset(0),
            Step::Crash,
        ] {
            model.run(&step);
        }
    }
}

/// Checks the files byte for byte wherever they use Kafka's formats, so that Kafka's tools can read
/// them.
#[test]
fn the_layout_on_disk() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    for at in 0..16 {
        let mut batch = builder(2, 100, 1, 1_000 + at * 10).build().to_vec();
        log.append_as_leader(&mut batch, LeaderEpoch(at as i32 / 10), now(1))
            .unwrap();
    }
    let size = log.read(Offset(0), Offset(2), 1, true).unwrap().len() as u32;
    let bytes = everything(&log);
    log.close().unwrap();
    let files = dir.subdirectory("t-0");
    let names: Vec<String> = files
        .list()
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    assert_eq!(
        names,
        [
            "00000000000000000000.index",
            "00000000000000000000.log",
            "00000000000000000000.timeindex",
            "00000000000000000014.index",
            "00000000000000000014.log",
            "00000000000000000014.snapshot",
            "00000000000000000014.timeindex",
            "00000000000000000028.index",
            "00000000000000000028.log",
            "00000000000000000028.snapshot",
            "00000000000000000028.timeindex",
            "00000000000000000032.snapshot",
            "leader-epoch-checkpoint",
            "log-start",
        ]
    );
    let read = |name: &str| files.read_file(name).unwrap().unwrap();
    let logs = [
        "00000000000000000000.log",
        "00000000000000000014.log",
        "00000000000000000028.log",
    ];
    assert_eq!(
        logs.map(read).concat(),
        bytes,
        "batches and nothing else, no reserved space"
    );
    // Batches have 279 bytes and the index interval is 200, so every batch but the first has an
    // entry with its last offset and position.
    let index: Vec<u8> = (1..7u32)
        .flat_map(|at| [(at * 2 + 1).to_be_bytes(), (at * size).to_be_bytes()].concat())
        .collect();
    assert_eq!(read("00000000000000000000.index"), index);
    let times: Vec<u8> = (1..7u32)
        .flat_map(|at| {
            let timestamp = i64::from(1_001 + at * 10).to_be_bytes();
            [timestamp.as_slice(), &(at * 2 + 1).to_be_bytes()].concat()
        })
        .collect();
    assert_eq!(read("00000000000000000000.timeindex"), times);
    assert_eq!(read("leader-epoch-checkpoint"), b"0\n2\n0 0\n1 20\n");
    assert_eq!(read("00000000000000000032.snapshot")[..6], *b"KUPS\0\x05");
}

/// The first flush in a new leader epoch must not need an extra sync for the epoch file, because
/// after a leadership change many partitions flush at once while producers wait. The file is
/// written later, before the recovery point moves into the epoch.
#[test]
fn a_new_epoch_makes_no_flush_longer_and_is_written_before_a_recovery_point_passes_it() {
    let dir = SimDir::new(1);
    let mut log = fresh(&dir);
    append(&mut log, plain(1, 100, 1));
    flush(&mut log);
    let syncs = dir.sync_count();
    let next = EPOCH.next();
    log.append_as_leader(&mut plain(1, 100, 1), next, now(1))
        .unwrap();
    let end = flush(&mut log);
    assert_eq!(dir.sync_count() - syncs, 1, "only the batches");
    assert_eq!(log.prepare_checkpoint().unwrap().offset, end);
    let files = dir.subdirectory("t-0");
    let text = String::from_utf8(files.read_file(EPOCHS).unwrap().unwrap()).unwrap();
    assert_eq!(text, format!("0\n2\n{EPOCH} 0\n{next} 1\n"));
}

/// A read must report a batch whose base offset or last offset delta is corrupt, instead of
/// skipping it. Recovery does not catch this, because it does not check those fields in flushed
/// data.
#[test]
fn a_batch_whose_place_was_changed_is_refused_and_not_passed_over() {
    const BASE_OFFSET: u64 = 0;
    const LAST_OFFSET_DELTA: u64 = 23;
    for (field, bytes) in [
        (BASE_OFFSET, &9_i64.to_be_bytes()[..]),
        (BASE_OFFSET, &(-9_i64).to_be_bytes()[..]),
        (LAST_OFFSET_DELTA, &900_i32.to_be_bytes()[..]),
        (LAST_OFFSET_DELTA, &(-1_i32).to_be_bytes()[..]),
    ] {
        let dir = SimDir::new(1);
        let mut log = fresh(&dir);
        for _ in 0..40 {
            append(&mut log, plain(2, 100, 1));
        }
        flush(&mut log);
        let end = log.prepare_checkpoint().unwrap().offset;
        drop(log);
        dir.kill();
        let file = dir
            .subdirectory("t-0")
            .open("00000000000000000000.log")
            .unwrap();
        file.write_at(bytes, field).unwrap();
        let known = CheckpointedState {
            recovery_point: end,
            same_boot: true,
            ..CheckpointedState::default()
        };
        let (log, recovery) = open(&dir, small_segments(), known);
        assert_eq!(recovery.corruption, None, "it was not read");
        let read = log.read(Offset(0), log.end_offset(), 1024, true);
        assert!(
            matches!(read, Err(ReadError::Corrupt { .. })),
            "{bytes:?} at {field}: {read:?}"
        );
    }
}
