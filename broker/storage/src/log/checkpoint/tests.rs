//! What checkpoints and producer snapshots cost, and recovery from a checkpoint without a snapshot.

use kuorum_protocol::record::{BatchBuilder, Codec, TransactionEnd};
use kuorum_protocol::{LeaderEpoch, Now, ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::*;
use crate::config::LogConfig;
use crate::disk::dir::DirFile;
use crate::disk::sim_dir::SimDir;
use crate::log::CheckpointedState;
use crate::recovery::Recovery;
use crate::segment::aborted_index::TXN_INDEX;

const INTERVAL: Duration = Duration::from_secs(300);
const NOW: Now = Now {
    monotonic: Monotonic(Duration::ZERO),
    wall: Timestamp(1_000),
};

fn open(dir: &SimDir, index: u64, recovery_point: Offset) -> (Log<SimDir>, Recovery) {
    let known = CheckpointedState {
        recovery_point,
        ..CheckpointedState::default()
    };
    let config = LogConfig {
        index_checksums: true,
        ..LogConfig::default()
    };
    Log::open(dir.subdirectory(&format!("t-{index}")), config, known, NOW).unwrap()
}

fn batch(size: usize) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.append(NOW.wall, None, Some(&vec![1; size]), &[]);
    builder
}

fn append(log: &mut Log<SimDir>, batch: BatchBuilder) {
    log.append_as_leader(&mut batch.build().to_vec(), LeaderEpoch(1), NOW)
        .unwrap();
}

fn flush(log: &mut Log<SimDir>) {
    let job = log.begin_flush().unwrap();
    let result = job.run();
    log.finish_flush(job, result).unwrap();
}

/// Does what the broker does periodically, and returns the number of syncs.
fn checkpoint(log: &mut Log<SimDir>, seconds: u64) -> u64 {
    let before = log.dir().sync_count();
    log.begin_writing_epochs().unwrap();
    let point = log.begin_checkpoint().unwrap();
    log.checkpointed(point).unwrap();
    if log
        .snapshot_due(Monotonic(Duration::from_secs(seconds)), INTERVAL)
        .is_some()
    {
        log.begin_snapshot().unwrap();
    }
    log.finish_jobs().unwrap();
    log.dir().sync_count() - before
}

/// Each log gets one write per checkpoint, as with 200 writes a second over 1,000 partitions.
#[test]
fn a_write_waits_for_one_sync_and_logs_take_turns_at_snapshots() {
    let mut snapshots_per_round = [0; 60];
    for index in 0..120 {
        let dir = SimDir::new(index);
        let (mut log, _) = open(&dir, index, Offset::ZERO);
        append(&mut log, batch(10));
        flush(&mut log);
        assert_eq!(checkpoint(&mut log, 0), 2, "the leader epochs");
        let start = dir.sync_count();
        for (round, snapshots) in (1..).zip(&mut snapshots_per_round) {
            let before = dir.sync_count();
            append(&mut log, batch(10));
            flush(&mut log);
            assert_eq!(dir.sync_count() - before, 1);
            *snapshots += checkpoint(&mut log, round * 5) / 2;
        }
        assert_eq!(dir.sync_count() - start, 60 + 2, "one snapshot");
    }
    assert!(snapshots_per_round.iter().all(|count| *count <= 10));
}

#[test]
fn a_log_that_falls_idle_gets_one_durable_snapshot_even_across_a_crash() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, 0, Offset::ZERO);
    append(&mut log, batch(10));
    flush(&mut log);
    checkpoint(&mut log, 0);
    for expected in [[0, 2, 0, 0], [0; 4]] {
        dir.crash();
        (log, _) = open(&dir, 0, Offset(1));
        assert_eq!(
            [0, 300, 600, 900].map(|at| checkpoint(&mut log, at)),
            expected
        );
    }
}

#[test]
fn a_snapshot_is_due_early_after_many_bytes() {
    let (mut log, _) = open(&SimDir::new(1), 0, Offset::ZERO);
    while log.size_bytes() < SNAPSHOT_BYTES {
        assert_eq!(log.snapshot_due(NOW.monotonic, INTERVAL), None);
        append(&mut log, batch(1_000_000));
    }
    assert_eq!([0, 0].map(|at| checkpoint(&mut log, at)), [2, 0]);
}

#[test]
fn the_snapshots_of_many_producers_are_a_small_share_of_the_writes() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, 0, Offset::ZERO);
    for id in 0..2_000 {
        let first = batch(10).producer(ProducerId(id), ProducerEpoch(0), Sequence(0));
        append(&mut log, first);
    }
    flush(&mut log);
    log.prepare_checkpoint().unwrap();
    let size = log.producers.snapshot_bytes;
    assert!(size > SMALL_SNAPSHOT_BYTES, "{size}");

    // Each round takes a whole interval, and the log remembers the size across a restart.
    dir.crash();
    (log, _) = open(&dir, 0, Offset(2_000));
    let (start, mut snapshots) = (log.size_bytes(), 0);
    for round in 1..=100 {
        append(&mut log, batch(size as usize / 2));
        flush(&mut log);
        snapshots += checkpoint(&mut log, round * 300) / 2;
    }
    assert_eq!(snapshots, 3);
    assert!(snapshots * size * 10 <= log.size_bytes() - start);

    log.producers.require_snapshot();
    assert_eq!(checkpoint(&mut log, 0), 2);
}

#[test]
fn aborts_after_the_snapshot_are_recovered_and_damage_to_their_index_is_reported() {
    let name = file_name(Offset::ZERO, TXN_INDEX);
    for has_snapshot in [false, true] {
        for fault in ["none", "deleted", "shortened", "changed"] {
            let dir = SimDir::new(1);
            let (mut log, _) = open(&dir, 0, Offset::ZERO);
            for id in 0..2 {
                let end = TransactionEnd {
                    producer_id: ProducerId(id),
                    producer_epoch: ProducerEpoch(0),
                    committed: false,
                    coordinator_epoch: 0,
                    transaction_version: 1,
                };
                let records = batch(10).producer(end.producer_id, end.producer_epoch, Sequence(0));
                append(&mut log, records.transactional());
                log.end_transaction(&end, LeaderEpoch(1), NOW).unwrap();
                flush(&mut log);
                log.settle_transactions(log.end_offset());
                if has_snapshot && id == 0 {
                    log.begin_snapshot().unwrap();
                }
                checkpoint(&mut log, 0);
            }
            dir.crash();
            let files = dir.subdirectory("t-0");
            let (file, intact) = (files.open(&name).unwrap(), files.read_file(&name).unwrap());
            match fault {
                "deleted" => files.remove(&name).unwrap(),
                "shortened" => file.set_len(34).unwrap(),
                "changed" => file.write_at(&[9], 43).unwrap(),
                _ => {}
            }
            let (reopened, recovery) = open(&dir, 0, Offset(4));
            assert_eq!(reopened.producers(), log.producers());
            assert_eq!(files.read_file(&name).unwrap(), intact, "{fault}");
            assert_eq!(
                recovery.rebuilt.len(),
                usize::from(fault != "none"),
                "{fault}"
            );
        }
    }
}
