//! A log that restarts with another log's producer state.

use kuorum_protocol::record::{BatchBuilder, Codec, filler};
use kuorum_protocol::{ProducerEpoch, ProducerId, Sequence};

use super::*;
use crate::config::LogConfig;
use crate::disk::sim_dir::SimDir;
use crate::log::CheckpointedState;

const EPOCH: LeaderEpoch = LeaderEpoch(2);

fn open(disk: &SimDir) -> Log<SimDir> {
    let config = LogConfig {
        segment_bytes: 300,
        ..LogConfig::default()
    };
    let (dir, known) = (disk.subdirectory("t-0"), CheckpointedState::default());
    Log::open(dir, config, known, Now::default()).unwrap().0
}

/// Appends the first record of a new producer's transaction.
fn begin(log: &mut Log<SimDir>) {
    let id = ProducerId(log.end_offset().0);
    let batch = BatchBuilder::new(Codec::None).push(Timestamp(1), None, Some(b"v"), &[]);
    let batch = batch
        .producer(id, ProducerEpoch(0), Sequence(0))
        .transactional()
        .build();
    log.append_as_leader(&mut batch.to_vec(), EPOCH, Now::default())
        .unwrap();
}

fn producers_at(log: &Log<SimDir>, at: Offset) -> ProducerStates {
    let scan = log.plan_producer_scan(at).unwrap();
    let bytes = log
        .finish_producer_scan(&scan, scan.run())
        .unwrap()
        .unwrap();
    ProducerStates::from_snapshot(&bytes, Timestamp(1))
        .unwrap()
        .0
}

#[test]
fn a_scan_finds_the_state_that_the_log_had_at_each_offset() {
    let (mut log, mut states) = (open(&SimDir::new(1)), Vec::new());
    for step in 1..=20 {
        match step % 7 {
            0 => _ = log.abort_open_transactions(EPOCH, Now::default()).unwrap(),
            _ => begin(&mut log),
        }
        if step % 5 == 0 {
            log.prepare_checkpoint().unwrap();
        }
        states.push((log.end_offset(), log.producers().clone()));
    }
    let outdated = log.plan_producer_scan(Offset(6)).unwrap();
    log.advance_start(Offset(5)).unwrap();
    assert_eq!(
        log.finish_producer_scan(&outdated, outdated.run()).unwrap(),
        None
    );
    for (at, expected) in &states[4..] {
        assert_eq!(producers_at(&log, *at), *expected, "at {at}");
    }
}

#[test]
fn a_restarted_log_keeps_its_producers_through_a_truncation_and_a_power_loss() {
    let (mut source, disk) = (open(&SimDir::new(1)), SimDir::new(2));
    let mut log = open(&disk);
    begin(&mut log);
    for _ in 0..5 {
        begin(&mut source);
    }
    log.reset_with(Offset(5), source.producers().clone())
        .unwrap();
    log.abort_open_transactions(EPOCH, Now::default()).unwrap();
    assert_eq!(log.aborted_between(Offset(0), Offset(2)).unwrap().len(), 2);
    assert_eq!(log.truncate_to_start().unwrap(), Offset(5));
    assert_eq!(log.producers(), source.producers());
    drop(log);
    disk.crash();
    let log = open(&disk);
    assert_eq!(log.start_offset()..log.end_offset(), Offset(5)..Offset(5));
    assert_eq!(log.producers(), source.producers());
}

#[test]
fn archived_batches_may_overlap_the_log_but_leave_no_gap() {
    let mut log = open(&SimDir::new(1));
    begin(&mut log);
    let mut append = |base, next, leader_epoch| {
        let batch = filler(Offset(base), Offset(next), EPOCH);
        let appended =
            log.append_archived(&batch, Offset(9), LeaderEpoch(leader_epoch), Now::default());
        appended.ok().map(|_| log.end_offset().0)
    };
    assert_eq!(append(0, 4, 2), None, "the leader's own epoch");
    assert_eq!(append(0, 4, 3), Some(4));
    assert_eq!(append(0, 2, 3), Some(4));
    assert_eq!(append(5, 9, 3), None);
    assert_eq!(append(4, 9, 3), Some(9));
    assert_eq!(append(9, 12, 3), Some(9));
}
