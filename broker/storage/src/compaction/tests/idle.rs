//! Records are erased on time in a log that gets no more writes.

use super::*;

const LAG: i64 = 2_000;

fn with_lag(mut log: Log<SimDir>, max_compaction_lag_ms: i64) -> Log<SimDir> {
    log.set_config(LogConfig {
        max_compaction_lag_ms,
        // The dirty ratio alone never makes a round due.
        min_dirty_ppm: 1_000_000,
        ..log.config().clone()
    });
    log
}

fn restart(dir: &SimDir, log: Log<SimDir>) -> Log<SimDir> {
    let (cleaned, config) = (log.cleaned(), log.config().clone());
    let end = log.close().expect("it is closed");
    let known = CheckpointedState {
        recovery_point: end,
        high_watermark: end,
        cleaned,
        clean: true,
        ..CheckpointedState::default()
    };
    let (mut log, recovery) = open(dir, known);
    assert_eq!(recovery.corruption, None);
    log.set_config(config);
    log
}

/// Runs the cleaner on the log at `now`. Returns whether it ran a round.
fn clean(log: &mut Log<SimDir>, now: i64) -> bool {
    while let Some(scan) = log.plan_horizon_scan() {
        let horizon = scan.run(|_| Ok(())).expect("a scan");
        log.finish_horizon_scan(&scan, horizon);
    }
    log.roll_for_compaction(Timestamp(now)).expect("a roll");
    flush(log);
    let round = log.plan_compaction(log.end_offset(), Timestamp(now));
    let round = round.filter(Compaction::is_due);
    round.is_some_and(|round| finish(log, round, PLENTY))
}

fn records_of(log: &Log<SimDir>, key: u8) -> Vec<Option<u8>> {
    let all = read(log, Offset(0), log.end_offset()).into_iter();
    let all = all.filter(|(_, record)| record.0 == Some(key));
    all.map(|(_, record)| record.1).collect()
}

/// Writes a value and its tombstone, followed by enough other keys that recovery, which reads only
/// the tail of a segment, does not see the tombstone.
fn write(log: &mut Log<SimDir>, timestamp: i64) {
    append(log, &[(Some(7), Some(1))], None, timestamp);
    append(log, &[(Some(7), None), (Some(8), Some(1))], None, timestamp);
    for key in 10..17 {
        append(log, &[(Some(key), Some(1))], None, timestamp);
    }
}

#[test]
fn a_value_goes_after_the_lag_and_its_tombstone_after_the_retention() {
    for restarts in [false, true] {
        let dir = SimDir::new(1);
        let mut log = with_lag(open(&dir, CheckpointedState::default()).0, LAG);
        write(&mut log, 1);
        let horizon = LAG + 2 + DELETE_RETENTION;
        for (now, runs, left) in [
            (LAG - 1, false, vec![Some(1), None]),
            (LAG + 2, true, vec![None]),
            (horizon - 1, false, vec![None]),
            (horizon, true, vec![]),
            (horizon + 10 * LAG, false, vec![]),
        ] {
            if restarts {
                log = restart(&dir, log);
            }
            assert_eq!(clean(&mut log, now), runs, "{restarts} {now}");
            assert_eq!(records_of(&log, 7), left, "{restarts} {now}");
            assert_eq!(records_of(&log, 8), [Some(1)]);
        }
    }
}

#[test]
fn the_lag_of_records_with_a_future_time_or_none_counts_from_their_writing() {
    for timestamp in [Timestamp(1_000_000), Timestamp::NONE, Timestamp(0)] {
        let dir = SimDir::new(1);
        let mut log = with_lag(open(&dir, CheckpointedState::default()).0, LAG);
        for value in [1, 2] {
            let batch =
                BatchBuilder::new(Codec::None).push(timestamp, Some(&[7]), Some(&[value]), &[]);
            let appended =
                log.append_as_leader(&mut batch.build().to_vec(), LeaderEpoch(1), at(500));
            appended.expect("it is appended");
        }
        assert!(!clean(&mut log, 500 + LAG), "{timestamp:?}");
        assert!(clean(&mut log, 501 + LAG), "{timestamp:?}");
        assert_eq!(records_of(&log, 7), [Some(2)]);
    }
}

#[test]
fn a_replica_removes_tombstones_that_it_copied_with_their_horizon() {
    let mut leader = with_lag(open(&SimDir::new(1), CheckpointedState::default()).0, LAG);
    write(&mut leader, 1);
    assert!(clean(&mut leader, LAG + 2));
    let copied = leader.read(Offset(0), leader.end_offset(), 1 << 20, true);
    let mut follower = with_lag(
        open(&SimDir::new(2), CheckpointedState::default()).0,
        i64::MAX,
    );
    let appended = follower.append_as_follower(&copied.expect("batches"), LeaderEpoch(1), at(LAG));
    appended.expect("they are appended");
    assert!(!clean(&mut follower, LAG + 1 + DELETE_RETENTION));
    assert!(clean(&mut follower, LAG + 2 + DELETE_RETENTION));
    assert!(records_of(&follower, 7).is_empty());
}

#[test]
fn only_segments_with_expired_tombstones_are_rewritten_and_not_while_a_replica_is_away() {
    let dir = SimDir::new(1);
    let mut log = with_lag(open(&dir, CheckpointedState::default()).0, LAG);
    for key in 0..60 {
        let value = (key % 50 != 5).then_some(1);
        append(
            &mut log,
            &[(Some(key), value), (Some(key + 100), Some(1))],
            None,
            1,
        );
    }
    assert!(clean(&mut log, LAG + 2));
    let (before, cleaned) = (table(&log), log.cleaned());
    let now = Timestamp(LAG + 2 + DELETE_RETENTION);
    let plan = || log.plan_compaction(cleaned, now).expect("a round");
    assert!(!plan().with_all_tombstones().is_due());
    let round = plan();
    assert!(round.sources.len() == 2 && log.segments().len() > 3);
    assert!(round.is_due() && finish(&mut log, round, PLENTY));
    assert_eq!(table(&log), without_tombstones(before));
    assert_eq!(log.cleaned(), cleaned);
}
