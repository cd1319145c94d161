//! Tests of the two ways to free a full disk: splitting segments so that compaction has room, and
//! applying retention to a damaged log.

use super::*;
use crate::{AnyDir, Space};

const MAX_BYTES: u64 = 400;

/// Splits every closed segment that is larger than `MAX_BYTES`. Returns `false` if the disk failed.
fn split_all(log: &mut Log<SimDir>) -> bool {
    let mut from = Offset::ZERO;
    while let Some(mut split) = log.plan_split(from..log.end_offset(), MAX_BYTES) {
        from = split.base().plus(1);
        loop {
            match split
                .next(|_| Ok(()))
                .map(|tail| tail.map(|it| log.install_tail(it)))
            {
                Ok(Some(Ok(true))) => {}
                Ok(None) => break,
                _ => return false,
            }
        }
    }
    true
}

#[test]
fn a_split_keeps_every_record_wherever_the_power_is_cut() {
    for changes in 0.. {
        let dir = SimDir::new(changes);
        let (mut log, _) = open(&dir, CheckpointedState::default());
        (0..4).for_each(|key| fill(&mut log, key, 8));
        let (end, expected) = (log.end_offset(), table(&log));
        let records = read(&log, Offset(0), end);
        log.close().unwrap();
        let known = CheckpointedState {
            recovery_point: end,
            high_watermark: end,
            ..CheckpointedState::default()
        };
        let (mut log, _) = open(&dir, known);
        dir.cut_power_after(changes);
        let is_done = split_all(&mut log) && !dir.is_without_power();
        if is_done {
            let segments = log.segments();
            let mut closed = segments.iter().rev().skip(1);
            assert!(closed.all(|it| it.size_bytes <= MAX_BYTES), "{segments:?}");
            assert_eq!(read(&log, Offset(0), end), records);
        }
        drop(log);
        dir.crash();
        dir.clear_faults();
        let (mut log, recovery) = open(&dir, known);
        assert_eq!(
            (recovery.corruption, recovery.range),
            (None, None),
            "{changes}"
        );
        assert_eq!(read(&log, Offset(0), end), records, "{changes}");
        assert!(compact(&mut log, 10), "{changes}");
        assert_eq!(table(&log), expected, "{changes}");
        if is_done {
            return assert!(changes > 20);
        }
    }
}

#[test]
fn only_a_full_disk_compacts_early_and_deletes_an_expired_segment_that_is_damaged() {
    for (available_bytes, is_full) in [(900_000, false), (50_000, true)] {
        let dir = AnyDir::new(SimDir::new(1));
        let config = LogConfig {
            segment_bytes: 200,
            compact: true,
            min_dirty_ppm: 1_000_000,
            retention_ms: Some(1_000),
            ..LogConfig::default()
        };
        let (mut log, _) =
            Log::open(dir.clone(), config, CheckpointedState::default(), at(0)).unwrap();
        for time in [1, 1, 1, 1, 5_000, 5_000] {
            let batch = BatchBuilder::new(Codec::None).push(
                Timestamp(time),
                Some(b"k"),
                Some(&[0; 20]),
                &[],
            );
            log.append_as_leader(&mut batch.build().to_vec(), LeaderEpoch(1), at(time))
                .unwrap();
        }
        let job = log.begin_flush().unwrap();
        let result = job.run();
        log.finish_flush(job, result).unwrap();
        let space = Space {
            total_bytes: 1_000_000,
            available_bytes,
        };
        dir.activity().space().measured(space, None);
        let (end, now) = (log.end_offset(), at(5_000));
        assert_eq!(
            log.plan_compaction(end, now.wall).unwrap().is_due(),
            is_full
        );
        log.suspect(Offset(0));
        log.delete_expired(now, end).unwrap();
        assert_eq!(log.start_offset(), Offset(if is_full { 4 } else { 0 }));
    }
}
