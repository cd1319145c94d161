//! Copied batches in a log, across replication, recovery, truncation and compaction.

use kuorum_protocol::record::{BatchBuilder, BatchView, Codec, forgets_producers};
use kuorum_protocol::{ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::*;
use crate::config::{LogConfig, TimestampType};
use crate::disk::sim_dir::SimDir;
use crate::log::CheckpointedState;
use crate::testing::committed;

const EPOCH: LeaderEpoch = LeaderEpoch(2);
const FAR: i64 = 5 * MAX_BATCH_OFFSETS + 7;

fn open(disk: &SimDir) -> Log<SimDir> {
    let config = LogConfig {
        max_message_bytes: 100,
        timestamp_type: TimestampType::LogAppendTime,
        compact: true,
        ..LogConfig::default()
    };
    let (dir, known) = (disk.subdirectory("t-0"), CheckpointedState::default());
    Log::open(dir, config, known, Now::default()).unwrap().0
}

fn flush(log: &mut Log<SimDir>) {
    let job = log.begin_flush().unwrap();
    let result = job.run();
    log.finish_flush(job, result).unwrap();
}

/// Gives a batch its place in the source's log.
fn at(base: i64, batch: &[u8]) -> Vec<u8> {
    let mut bytes = batch.to_vec();
    let mut batch = BatchMut::parse(&mut bytes).unwrap();
    batch.set_base_offset(Offset(base));
    batch.set_leader_epoch(LeaderEpoch(50));
    bytes
}

fn record(key: &str, size: usize) -> BatchBuilder {
    let value = vec![7; size];
    BatchBuilder::new(Codec::None).push(Timestamp(1), Some(key.as_bytes()), Some(&value), &[])
}

fn of(producer: i64) -> BatchBuilder {
    record("k", 1).producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
}

fn copy(log: &mut Log<SimDir>, batches: &[Vec<u8>]) -> Result<AppendInfo, AppendError> {
    log.append_mirrored(&batches.concat(), EPOCH, Now::default())
}

/// Returns the offsets of the batches with records that a `read_committed` consumer sees.
fn visible(log: &Log<SimDir>) -> Vec<i64> {
    let batches = committed(log, log.end_offset(), 1 << 20);
    let batches = batches.iter().map(|it| BatchView::parse(it).unwrap());
    let batches = batches.filter(|batch| batch.record_count() > 0);
    batches.map(|batch| batch.base_offset().0).collect()
}

#[test]
fn offsets_bytes_and_gaps_survive_replication_a_crash_and_truncation() {
    let (disk, offsets) = (SimDir::new(1), [FAR, FAR + 5, 2 * FAR]);
    let source = offsets.map(|base| at(base, &record("k", 200).build()));
    let mut leader = open(&disk);
    copy(&mut leader, &source).unwrap();
    flush(&mut leader);

    let (mut follower, end) = (open(&SimDir::new(2)), leader.end_offset());
    while follower.end_offset() < end {
        let read = leader.read(follower.end_offset(), end, 1 << 20, true);
        let appended = follower.append_as_follower(&read.unwrap(), EPOCH, Now::default());
        appended.unwrap();
    }
    disk.crash();
    for mut log in [open(&disk), follower] {
        assert_eq!(visible(&log), offsets);
        let batches = committed(&log, end, 1 << 20);
        assert_eq!(batches.len(), source.len(), "consumers get no empty batch");
        for (copy, original) in batches.iter().zip(&source) {
            assert_eq!(copy[16..], original[16..]);
            assert_eq!(BatchView::parse(copy).unwrap().leader_epoch(), EPOCH);
        }
        assert_eq!(log.truncate_to(Offset(FAR + 9)).unwrap(), Offset(FAR + 6));
        copy(&mut log, &source[2..]).unwrap();
        assert_eq!(visible(&log), offsets);
    }
}

#[test]
fn nothing_is_appended_unless_every_batch_fits() {
    let batch = |base| at(base, &record("k", 1).build());
    let mut damaged = batch(6);
    *damaged.last_mut().unwrap() ^= 1;
    for (name, second) in [
        ("damaged", damaged),
        ("cut off", batch(6)[..30].to_vec()),
        ("repeated", batch(5)),
        ("negative", batch(-9)),
        ("absurd", batch(i64::MAX)),
    ] {
        let mut log = open(&SimDir::new(1));
        assert!(copy(&mut log, &[batch(5), second]).is_err(), "{name}");
        assert_eq!(log.end_offset(), Offset(0), "{name}");
    }
    let mut log = open(&SimDir::new(1));
    copy(&mut log, &[batch(5), filler(Offset(3), Offset(9), EPOCH)]).unwrap();
    assert_eq!((visible(&log), log.end_offset()), (vec![5], Offset(9)));
}

/// redpanda#31659.
#[test]
fn a_local_producer_may_reuse_a_source_producers_id_even_after_compaction_and_a_crash() {
    let (disk, now) = (SimDir::new(1), Now::default());
    let mut log = open(&disk);
    let abort = end_marker(
        ControlType::Abort,
        ProducerId(8),
        ProducerEpoch(0),
        0,
        now.wall,
    );
    let source = [
        at(FAR, &of(7).build()),
        at(FAR + 2, &of(8).transactional().build()),
        at(FAR + 4, &abort),
        at(FAR + 6, &of(9).transactional().build()),
    ];
    copy(&mut log, &source).unwrap();
    let end = log.end_offset();
    assert_eq!(log.last_stable_offset(end), Offset(FAR + 6));

    log.abort_open_transactions(EPOCH, now).unwrap();
    let forgotten = log.forget_producers(EPOCH, now).unwrap().first_offset;
    let aborted = log.aborted_since(end).unwrap();
    let aborted: Vec<_> = aborted
        .iter()
        .map(|it| (it.producer_id.0, it.first.0))
        .collect();
    assert_eq!((aborted, visible(&log)), (vec![(9, FAR + 6)], vec![FAR]));

    log.roll(log.end_offset()).unwrap();
    flush(&mut log);
    let round = log.plan_compaction(log.end_offset(), now.wall).unwrap();
    let mut round = round.learn_keys(1 << 20, |_| Ok(())).unwrap();
    while let Some(segment) = round.next(|_| Ok(())).unwrap() {
        assert!(log.install_compacted(segment).unwrap());
    }
    let kept = log.read(forgotten, log.end_offset(), 0, true).unwrap();
    assert!(forgets_producers(&BatchView::parse(&kept).unwrap()));

    // Without snapshots, recovery must rebuild the producers from the batches.
    crate::log::producers::remove_snapshots(log.dir(), |_| true).unwrap();
    disk.kill();
    let mut log = open(&disk);
    assert!(log.producers().is_empty());
    let local = log.append_as_leader(&mut of(7).build().to_vec(), EPOCH, now);
    assert!(!local.unwrap().duplicate);
    assert_eq!(visible(&log), [FAR, forgotten.0 + 1]);
}
