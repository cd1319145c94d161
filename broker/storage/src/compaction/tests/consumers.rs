//! What consumers receive from a compacted log.

use kuorum_protocol::record::is_filler;

use super::*;
use crate::{FoundRecords, ReadError};

fn fetch<D: Dir>(log: &Log<D>, from: i64, until: Offset, max_bytes: usize) -> FoundRecords {
    let plan = log.plan_consumer_read(Offset(from), until, max_bytes, true);
    let plan = plan.expect("a plan").expect("something to read").unread();
    let read = plan.read_at_once().unwrap_or_else(|| plan.read());
    let found = log.finish_read(&plan, read).expect("a read");
    found.expect("the log has not changed")
}

/// Returns the offsets read by a consumer that, like kafkajs, advances its position only past
/// records that it receives. Asserts that every response holds a new record and no empty batch. The
/// only exception is a final response with one empty batch that reaches `until`.
pub(super) fn consume(log: &Log<SimDir>, from: i64, until: Offset, max_bytes: usize) -> Vec<i64> {
    let (mut position, mut offsets) = (from, Vec::new());
    while position < until.0 {
        let found = fetch(log, position, until, max_bytes).batches;
        let found: Vec<_> = batches(&found).map(|it| it.expect("a batch")).collect();
        assert!(found.iter().all(BatchView::crc_is_valid));
        if let [only] = &found[..]
            && is_filler(only)
        {
            assert!(only.base_offset().0 >= position);
            assert_eq!(only.next_offset(), until, "from {position}");
            break;
        }
        let before = offsets.len();
        for batch in &found {
            assert!(batch.record_count() > 0, "from {position}: {batch:?}");
            let looked = for_each_record(batch, |offset, _| {
                offsets.extend((offset.0 >= position).then_some(offset.0));
            });
            looked.expect("records");
        }
        assert!(offsets.len() > before, "no progress from {position}");
        position = offsets[offsets.len() - 1] + 1;
    }
    offsets
}

#[test]
fn every_fetch_makes_progress_from_any_offset_with_any_size() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    // Write data in which compaction will leave every kind of gap: batches without their last
    // records, empty batches kept for their producer's state, and segments without any record.
    for key in 10..14 {
        append(&mut log, &[(Some(key), Some(1)), (Some(1), None)], None, 1);
        let batch = [(Some(key + 10), Some(1)), (Some(1), None), (Some(1), None)];
        append(&mut log, &batch, None, 1);
        for producer in 0..30 {
            let producer = (i64::from(key) * 100 + producer, 0);
            append(&mut log, &[(Some(1), Some(1))], Some(producer), 1);
        }
        fill(&mut log, 1, 30);
    }
    assert!(compact(&mut log, 10));
    let segments = log.segments();
    assert!(segments.iter().any(|it| it.max_timestamp.is_none()));
    for restarted in [false, true] {
        if restarted {
            log.close().expect("it is closed");
            let clean = CheckpointedState {
                clean: true,
                ..CheckpointedState::default()
            };
            log = open(&dir, clean).0;
        }
        let end = log.end_offset();
        let all = read(&log, Offset(0), end);
        // The two smaller end offsets are in ranges that compaction removed.
        for until in [end, Offset(60), Offset(20)] {
            for from in 0..until.0 {
                let offsets = all.iter().map(|(offset, _)| *offset);
                let expected: Vec<_> = offsets.filter(|it| (from..until.0).contains(it)).collect();
                for max_bytes in [1, 200, 1 << 20] {
                    let found = consume(&log, from, until, max_bytes);
                    assert_eq!(found, expected, "{from}..{until}, {max_bytes} bytes");
                }
            }
        }
    }
}

#[test]
fn a_batch_that_only_looks_empty_is_not_skipped() {
    // Corrupt one header byte of a batch at a time. Byte 7 is in the base offset (which no checksum
    // covers), byte 26 in the last offset delta, and byte 60 in the record count.
    for byte in [7, 26, 60] {
        let dir = SimDir::new(1);
        let (mut log, _) = open(&dir, CheckpointedState::default());
        append(&mut log, &[(Some(1), Some(1))], None, 1);
        append(&mut log, &[(Some(1), Some(1))], Some((9, 0)), 1);
        fill(&mut log, 1, 30);
        assert!(compact(&mut log, 10));
        let file = log.dir().open(&file_name(Offset(0), LOG)).expect("a file");
        let in_second_batch = (kuorum_protocol::record::HEADER_SIZE + byte) as u64;
        file.write_at(&[9], in_second_batch).expect("it is damaged");
        let plan = log.plan_consumer_read(Offset(0), log.end_offset(), 999, true);
        let plan = plan.expect("a plan").expect("something to read");
        let found = log.finish_read(&plan, plan.read());
        assert!(matches!(found, Err(ReadError::Corrupt { .. })), "{byte}");
    }
}

#[test]
fn only_ranges_without_gaps_are_sent_unread() {
    // Use tmpfs, because not every file system supports non-blocking reads.
    let home = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let dir = crate::disk::dir::RealDir::new(home.path());
    let opened = Log::open(
        dir,
        LogConfig::default(),
        CheckpointedState::default(),
        at(1),
    );
    let mut log = opened.expect("a log").0;
    for base in 0..4 {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.append(Timestamp(1), None, Some(&[0; 40_000]), &[]);
        let mut batch = builder.build().to_vec();
        let mut header = BatchMut::parse(&mut batch).expect("a batch");
        header.set_base_offset(Offset(base));
        header.set_leader_epoch(LeaderEpoch(1));
        if base == 1 {
            batch = filler(Offset(1), Offset(2), LeaderEpoch(1));
        }
        let appended = log.append_as_follower(&batch, LeaderEpoch(1), at(1));
        appended.expect("it is appended");
    }
    for (from, copied, unread) in [(0, vec![0, 2, 3], None), (1, vec![], Some(2))] {
        let found = fetch(&log, from, Offset(4), 1 << 20);
        let bases = batches(&found.batches).map(|it| it.expect("a batch").base_offset().0);
        assert_eq!(bases.collect::<Vec<_>>(), copied);
        assert_eq!(found.range.map(|range| range.records), unread);
    }
}
