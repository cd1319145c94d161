//! Compaction of a log on a simulated disk, round by round.

mod consumers;
mod full_disk;
mod histories;
mod idle;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_protocol::record::{BatchBuilder, Codec, DecompressLimit, RecordsReader};
use kuorum_protocol::{Monotonic, Now, ProducerEpoch, ProducerId, Sequence};

use super::*;
use crate::disk::sim_dir::SimDir;
use crate::log::{CheckpointedState, Log};
use crate::recovery::Recovery;

/// How long tombstones are retained.
const DELETE_RETENTION: i64 = 100;
/// Enough memory for all keys.
const PLENTY: usize = 1_000_000;

/// The last value of each key, as a consumer would build it. `None` is a tombstone.
type Table = BTreeMap<u8, Option<u8>>;
/// A key and a value.
type Record = (Option<u8>, Option<u8>);

fn at(millis: i64) -> Now {
    Now {
        monotonic: Monotonic(Duration::from_millis(millis.unsigned_abs())),
        wall: Timestamp(millis),
    }
}

fn open(dir: &SimDir, known: CheckpointedState) -> (Log<SimDir>, Recovery) {
    let config = LogConfig {
        segment_bytes: 1_500,
        index_interval_bytes: 200,
        compact: true,
        delete: false,
        min_dirty_ppm: 0,
        delete_retention_ms: DELETE_RETENTION,
        ..LogConfig::default()
    };
    Log::open(dir.subdirectory("t-0"), config, known, at(0)).expect("a log")
}

fn flush(log: &mut Log<SimDir>) {
    if let Some(job) = log.begin_flush() {
        let result = job.run();
        log.finish_flush(job, result).expect("a flush");
    }
}

fn append(log: &mut Log<SimDir>, batch: &[Record], producer: Option<(i64, i32)>, time: i64) {
    let codec = [Codec::None, Codec::Lz4][batch.len() % 2];
    let mut builder = BatchBuilder::new(codec);
    for (key, value) in batch {
        let key = key.map(|key| [key]);
        let value = value.map(|value| [value; 40]);
        builder.append(
            Timestamp(time),
            key.as_ref().map(|key| &key[..]),
            value.as_ref().map(|value| &value[..]),
            &[],
        );
    }
    if let Some((id, sequence)) = producer {
        builder.set_producer(ProducerId(id), ProducerEpoch(0), Sequence(sequence));
    }
    let mut bytes = builder.build().to_vec();
    let appended = log.append_as_leader(&mut bytes, LeaderEpoch(1), at(time));
    appended.expect("it is appended");
}

/// Appends the record repeatedly, each time in its own batch.
fn fill(log: &mut Log<SimDir>, key: u8, times: u8) {
    for value in 0..times {
        append(log, &[(Some(key), Some(value))], None, 1);
    }
    flush(log);
}

/// Returns the records and offsets that a consumer reads from `from` on. Checks that its position
/// never moves back and that a batch covers every offset.
fn read(log: &Log<SimDir>, from: Offset, until: Offset) -> Vec<(i64, Record)> {
    let (mut next, mut records) = (from, Vec::<(i64, Record)>::new());
    while next < until {
        let bytes = log.read(next, until, 1, true).expect("a batch");
        let batch = BatchView::parse(&bytes).expect("a whole one");
        assert!(batch.crc_is_valid());
        let is_begun = next == from && batch.base_offset() < next;
        assert!(is_begun || batch.base_offset() == next);
        assert!(batch.next_offset() > next);
        for record in RecordsReader::new(&bytes, DecompressLimit::CONSUMED).expect("records") {
            let record = record.expect("a record");
            assert!(
                records
                    .last()
                    .is_none_or(|(last, _)| *last < record.offset.0)
            );
            if record.offset >= next {
                let first = |bytes: &[u8]| bytes[0];
                let (key, value) = (record.key.as_deref(), record.value.as_deref());
                records.push((record.offset.0, (key.map(first), value.map(first))));
            }
        }
        next = batch.next_offset();
    }
    records
}

fn fold(records: impl IntoIterator<Item = Record>) -> Table {
    let with_keys = records.into_iter();
    with_keys
        .filter_map(|(key, value)| Some((key?, value)))
        .collect()
}

/// Returns the last value of each key in the whole log.
fn table(log: &Log<SimDir>) -> Table {
    let records = read(log, log.start_offset(), log.end_offset());
    fold(records.into_iter().map(|(_, record)| record))
}

fn without_tombstones(mut table: Table) -> Table {
    table.retain(|_, value| value.is_some());
    table
}

/// Compacts all flushed data once. Returns `false` if there was nothing to do.
fn compact(log: &mut Log<SimDir>, now: i64) -> bool {
    let round = log.plan_compaction(log.end_offset(), Timestamp(now));
    round.is_some_and(|round| finish(log, round, PLENTY))
}

/// Returns `false` if the disk failed or the log was truncated meanwhile.
fn finish(log: &mut Log<SimDir>, round: Compaction<SimDir>, memory: usize) -> bool {
    let learned = round.learn_keys(memory, |_| Ok(()));
    learned.is_ok_and(|rewriting| rewrite(log, rewriting))
}

fn rewrite(log: &mut Log<SimDir>, mut rewriting: Rewriting<SimDir>) -> bool {
    while let Ok(next) = rewriting.next(|_| Ok(())) {
        match next.map(|compacted| log.install_compacted(compacted)) {
            None => return log.finish_compaction(&rewriting),
            Some(Ok(true)) => {}
            Some(_) => return false,
        }
    }
    false
}

#[test]
fn the_last_record_of_each_key_stays_where_it_was() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    for round in 0..50 {
        let batch = [(Some(1), Some(round)), (Some(round % 20), Some(1))];
        append(&mut log, &batch, None, 1);
    }
    append(&mut log, &[(Some(1), None), (Some(7), None)], None, 1);
    fill(&mut log, 200, 20);
    let before = table(&log);
    let all = read(&log, Offset(0), log.end_offset());
    let (segments, bytes) = (log.segments().len(), log.size_bytes());
    assert!(log.plan_compaction(Offset(0), Timestamp(10)).is_none());
    assert!(compact(&mut log, 10));
    assert_eq!(table(&log), before, "tombstones are still told");
    let left = read(&log, Offset(0), log.end_offset());
    assert!(left.iter().all(|record| all.contains(record)));
    assert!(left.len() < 45 && log.size_bytes() < bytes, "{left:?}");
    assert!(log.segments().len() < segments, "small ones become one");
    assert!(!compact(&mut log, 10), "nothing is new");

    // Expired tombstones are removed by the next round in which no replica is offline.
    let horizon = 10 + DELETE_RETENTION;
    for (now, all_are_here, are_gone) in [
        (horizon - 1, true, false),
        (horizon, false, false),
        (horizon, true, true),
    ] {
        fill(&mut log, 200, 20);
        let round = log.plan_compaction(log.end_offset(), Timestamp(now));
        let round = round.expect("something is new");
        let round = match all_are_here {
            true => round,
            false => round.with_all_tombstones(),
        };
        assert!(finish(&mut log, round, PLENTY));
        let later = table(&log);
        assert_eq!(!later.contains_key(&7), are_gone, "{now} {all_are_here}");
        assert_eq!(
            without_tombstones(later),
            without_tombstones(before.clone())
        );
    }
}

#[test]
fn a_read_that_was_planned_before_is_planned_again() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    fill(&mut log, 1, 60);
    let end = log.end_offset();
    let plan = log.plan_read(Offset(3), end, 9_999, true).expect("a plan");
    let plan = plan.expect("there is something to read");
    assert!(compact(&mut log, 10));
    assert!(matches!(log.finish_read(&plan, plan.read()), Ok(None)));
    // A consumer at this offset gets an empty batch that covers the rest of the removed offsets.
    let bytes = log.read(Offset(3), end, 1, true).expect("a batch");
    let batch = BatchView::parse(&bytes).expect("a whole one");
    assert_eq!((batch.base_offset(), batch.record_count()), (Offset(3), 0));
}

#[test]
fn what_a_producer_wrote_last_is_still_known() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    for sequence in 0..3 {
        append(&mut log, &[(Some(1), Some(1))], Some((9, sequence)), 1);
    }
    fill(&mut log, 1, 40);
    assert!(compact(&mut log, 10));
    drop(log);
    for entry in dir.subdirectory("t-0").list().expect("a directory") {
        if entry.name.ends_with(".snapshot") {
            dir.subdirectory("t-0").remove(&entry.name).expect("a file");
        }
    }
    let (log, _) = open(&dir, CheckpointedState::default());
    let producer = log.producers().get(ProducerId(9)).expect("it is known");
    assert_eq!(producer.last_sequence(), Some(Sequence(2)));
}

#[test]
fn keys_that_do_not_fit_wait_for_the_next_round() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    for round in 0..4 {
        for key in 0..30 {
            append(&mut log, &[(Some(key), Some(round))], None, 1);
        }
    }
    flush(&mut log);
    let before = table(&log);
    let mut rounds = 0;
    while let Some(round) = log.plan_compaction(log.end_offset(), Timestamp(1)) {
        let cleaned = log.cleaned();
        assert!(finish(&mut log, round, 0), "a few keys fit");
        assert!(log.cleaned() > cleaned);
        rounds += 1;
    }
    assert!(rounds > 3, "{rounds}");
    assert_eq!(table(&log), before);
}

#[test]
fn a_batch_with_more_keys_than_the_map_holds_takes_one_round() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    for first in [0, 100, 0] {
        let batch: Vec<_> = (first..first + 24)
            .map(|key| (Some(key), Some(1)))
            .collect();
        append(&mut log, &batch, None, 1);
    }
    fill(&mut log, 0, 20);
    let (before, mut rounds) = (table(&log), Vec::new());
    while let Some(round) = log.plan_compaction(log.end_offset(), Timestamp(1)) {
        let copy_bytes = round.copy_bytes();
        let rewriting = round.learn_keys(0, |_| Ok(())).unwrap();
        rounds.push((rewriting.until().0 / 24, rewriting.is_map_full()));
        assert!(rewrite(&mut log, rewriting));
        assert!(log.segments()[0].size_bytes <= copy_bytes && copy_bytes <= 1_500);
    }
    assert_eq!(rounds, [(1, true), (2, true), (3, false)]);
    assert_eq!(table(&log), before);
}

#[test]
fn what_comes_after_an_unclean_cut_is_new_again_also_after_a_restart() {
    for restarts in [false, true] {
        let dir = SimDir::new(1);
        let (mut log, _) = open(&dir, CheckpointedState::default());
        append(&mut log, &[(Some(7), Some(1))], None, 1);
        fill(&mut log, 1, 60);
        assert!(compact(&mut log, 1));
        let end = log.end_offset();
        let known = CheckpointedState {
            recovery_point: end,
            high_watermark: end,
            cleaned: log.cleaned(),
            ..CheckpointedState::default()
        };
        // An uncleanly elected leader had only this prefix, and then appended other records.
        assert!(log.cleaned() > Offset(40));
        assert_eq!(log.truncate_to(Offset(1)).expect("it is cut"), Offset(1));
        append(&mut log, &[(Some(7), None)], None, 1);
        fill(&mut log, 2, 90);
        if restarts {
            drop(log);
            dir.crash();
            log = open(&dir, known).0;
        }
        for now in [1, 1 + DELETE_RETENTION] {
            fill(&mut log, 3, 20);
            assert!(compact(&mut log, now), "{restarts} {now}");
        }
        let left = table(&log);
        assert!(
            !left.contains_key(&7),
            "{restarts}: a deleted key is back: {left:?}"
        );
    }
}

#[test]
fn a_log_knows_how_far_it_may_have_lost_tombstones() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    fill(&mut log, 1, 5);
    append(&mut log, &[(Some(1), None)], None, 1);
    fill(&mut log, 2, 30);
    for (now, purged) in [(10, 0), (10 + DELETE_RETENTION, 6)] {
        assert!(compact(&mut log, now));
        assert_eq!(log.purged(), Offset(purged), "at {now}");
    }
    let known = CheckpointedState {
        high_watermark: log.close().unwrap(),
        ..CheckpointedState::default()
    };
    assert_eq!(open(&dir, known).0.purged(), known.high_watermark);
}

/// Compaction merges several segments into one. If the log's directory is then copied on top of an
/// older backup, the result contains both the merged segment and the segments that it replaced.
#[test]
fn segments_that_linger_beside_their_merged_one_are_set_aside() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    fill(&mut log, 1, 60);
    let (files, segments) = (log.dir().clone(), log.segments());
    let older = segments.iter().map(|segment| {
        let name = file_name(segment.base_offset, LOG);
        (files.read_file(&name).unwrap().unwrap(), name)
    });
    let older: Vec<_> = older.collect();
    assert!(compact(&mut log, 10));
    let (records, merged) = (read(&log, Offset(0), Offset(60)), log.segments().len());
    log.close().unwrap();
    for (bytes, name) in older {
        if files.read_file(&name).unwrap().is_none() {
            crate::write_atomically(&files, &name, &bytes).unwrap();
        }
    }
    let (log, recovery) = open(&dir, CheckpointedState::default());
    assert_eq!((recovery.corruption, recovery.range), (None, None));
    assert_eq!(read(&log, Offset(0), Offset(60)), records);
    let names = files.list().unwrap().into_iter().map(|entry| entry.name);
    let set_aside = names.filter(|name| name.ends_with(".damaged")).count();
    assert!(set_aside > 0 && set_aside == segments.len() - merged);
}

#[test]
fn an_interrupted_compaction_leaves_nothing_that_looks_damaged() {
    for seed in 0..8 {
        for changes in 0.. {
            let dir = SimDir::new(seed);
            let (mut log, _) = open(&dir, CheckpointedState::default());
            (0..24).for_each(|key| fill(&mut log, key, 2));
            assert!(compact(&mut log, 10));
            (0..12).for_each(|key| fill(&mut log, 2 * key, 3));
            let (end, expected) = (log.end_offset(), table(&log));
            let known = CheckpointedState {
                recovery_point: end,
                high_watermark: end,
                cleaned: log.cleaned(),
                ..CheckpointedState::default()
            };
            dir.cut_power_after(changes);
            let is_done = compact(&mut log, 20) && !dir.is_without_power();
            drop(log);
            dir.crash();
            dir.clear_faults();
            let (log, _) = open(&dir, known);
            assert_eq!(log.damaged_at(), None, "seed {seed}, cut {changes}");
            assert_eq!(table(&log), expected, "seed {seed}, cut {changes}");
            if is_done {
                assert!(changes > 20);
                break;
            }
        }
    }
}
