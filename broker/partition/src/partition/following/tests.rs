//! A follower whose leader's log start offset rises, or whose own log is damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec};
use kuorum_protocol::{BrokerEpoch, BrokerId, PartitionEpoch, Timestamp, TopicId};
use kuorum_replication::{Assignment, Registration};
use kuorum_storage::{CheckpointedState, DeletionReason, DirFile, Log, LogConfig, SimDir};

use super::*;
use crate::partition::{Identity, ReadError, ReplicationSettings};

const LEADER_EPOCH: LeaderEpoch = LeaderEpoch(1);

fn now(seconds: u64) -> Now {
    Now::default() + Duration::from_secs(seconds)
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 500,
        ..LogConfig::default()
    }
}

fn open(disk: &SimDir, known: CheckpointedState) -> Log<SimDir> {
    let dir = disk.subdirectory("telemetry-0");
    Log::open(dir, config(), known, now(0)).unwrap().0
}

/// Creates a follower of broker 1 with this many flushed records, one per batch.
fn follower(disk: &SimDir, records: i64) -> Partition<SimDir, ()> {
    let mut log = open(disk, CheckpointedState::default());
    for at in 0..records {
        let batch = BatchBuilder::new(Codec::None).push(Timestamp(1), None, Some(b"a value"), &[]);
        let mut bytes = batch.build().to_vec();
        let mut patched = BatchMut::parse(&mut bytes).unwrap();
        patched.set_base_offset(Offset(at));
        patched.set_leader_epoch(LEADER_EPOCH);
        log.append_as_follower(&bytes, LEADER_EPOCH, now(1))
            .unwrap();
    }
    let job = log.begin_flush().unwrap();
    let result = job.run();
    log.finish_flush(job, result).unwrap();
    let identity = Identity {
        topic: "telemetry".into(),
        topic_id: TopicId::default(),
        index: 0,
        me: BrokerId(2),
    };
    let mut follower = Partition::new(
        identity,
        log,
        ReplicationSettings::default(),
        Offset(records),
    );
    let standing = Registration {
        broker_epoch: BrokerEpoch(100),
        may_join: true,
    };
    let brokers = [BrokerId(1), BrokerId(2)];
    let assignment = Assignment {
        leader: Some(BrokerId(1)),
        leader_epoch: LEADER_EPOCH,
        partition_epoch: PartitionEpoch(1),
        replicas: brokers.to_vec(),
        isr: brokers.into_iter().collect(),
        elr: BTreeSet::new(),
        registrations: brokers
            .into_iter()
            .map(|id| (id, standing))
            .collect::<BTreeMap<_, _>>(),
        ..Assignment::default()
    };
    follower.apply(&assignment, now(1), &mut Effects::default());
    if let FollowerStep::EpochEnd { ticket, epoch, .. } = follower.next_step(now(2)) {
        let answer = Some((epoch, Offset(records)));
        follower.on_epoch_end(&ticket, answer, now(2), &mut Effects::default());
    }
    follower
}

/// The leader has nothing new, and its log begins at `start`.
fn hears_of_start(follower: &mut Partition<SimDir, ()>, start: i64) {
    let FollowerStep::Fetch { ticket, .. } = follower.next_step(now(3)) else {
        panic!("who has compared fetches");
    };
    let nothing = Fetched {
        records: Bytes::new(),
        high_watermark: ticket.offset,
        log_start: Offset(start),
        purged: Offset::ZERO,
        diverging: None,
    };
    follower.on_fetched(&ticket, &nothing, now(3), &mut Effects::default());
    assert_eq!(follower.log().start_offset(), Offset(start));
}

/// Such a replica rejoined the ISR, and as leader would have misled its followers' truncation.
#[test]
fn a_replica_neither_fetches_nor_answers_with_epochs_that_damage_hides() {
    let disk = SimDir::new(7);
    let sound = follower(&disk, 5);
    let (identity, mut assignment) = (sound.identity.clone(), sound.known.clone());
    let file = sound.log().dir().open("00000000000000000000.log").unwrap();
    file.write_at(&[0; 100], 0).unwrap();
    drop(sound);
    let known = CheckpointedState {
        same_boot: true,
        ..CheckpointedState::default()
    };
    let settings = ReplicationSettings::default();
    let mut replica = Partition::new(identity, open(&disk, known), settings, Offset::ZERO);
    let fx = &mut Effects::<()>::default();
    replica.apply(&assignment, now(1), fx);
    let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.next_step(now(2)) else {
        panic!("a follower first compares its log");
    };
    replica.on_epoch_end(&ticket, Some((epoch, Offset(5))), now(2), fx);
    assert_eq!(replica.next_step(now(3)), FollowerStep::Nothing);

    (assignment.leader, assignment.leader_epoch) = (Some(BrokerId(2)), LeaderEpoch(2));
    replica.apply(&assignment, now(3), fx);
    let hidden = replica.end_offset_for_epoch(None, LeaderEpoch(0));
    assert!(
        matches!(hidden, Err(ReadError::Corrupt { .. })),
        "{hidden:?}"
    );
    let last = replica.end_offset_for_epoch(None, epoch).unwrap();
    assert_eq!(last, Some((epoch, Offset(5))));
}

/// A follower must not fsync when it adopts its leader's new log start offset. One task fetches all
/// partitions from a leader, so waiting for the disk would stall them all.
#[test]
fn following_the_leaders_start_offset_does_not_wait_for_the_disk() {
    let disk = SimDir::new(7);
    let mut follower = follower(&disk, 60);
    let syncs = disk.sync_count();
    let segments = follower.log().segments().len();
    for start in 1..50 {
        hears_of_start(&mut follower, start);
    }
    assert_eq!(disk.sync_count(), syncs, "no disk was waited for");
    assert_eq!(
        follower.log().segments().len(),
        segments,
        "nothing was deleted"
    );
    let deleted = follower.delete_expired(now(4), &mut Effects::default());
    let deleted = deleted.expect("segments lie below the start");
    assert_eq!(deleted.reason, DeletionReason::StartMoved);
    assert_eq!(follower.log().start_offset(), Offset(49));
    assert!(disk.sync_count() > syncs);
    let first = follower.log().segments()[0].base_offset;
    assert!(
        first > Offset(40),
        "the segments below go with retention: {first}"
    );
}

#[test]
fn a_follower_keeps_expired_records_until_its_leader_deletes_them() {
    let mut follower = follower(&SimDir::new(7), 60);
    let deleted = follower.delete_expired(now(365 * 24 * 3_600), &mut Effects::default());
    assert_eq!((deleted, follower.log().start_offset()), (None, Offset(0)));
}

/// A follower may forget a raised log start offset in a power failure, since the leader sends it
/// again. But once the follower has deleted segments below that offset, the offset must survive.
#[test]
fn a_start_that_rose_outlasts_a_power_cut_once_something_is_deleted() {
    for seed in 0..20 {
        for deleted in [false, true] {
            let disk = SimDir::new(seed);
            let mut follower = follower(&disk, 60);
            hears_of_start(&mut follower, 41);
            if deleted {
                follower.delete_expired(now(4), &mut Effects::default());
            }
            drop(follower);
            disk.crash();
            let known = CheckpointedState {
                recovery_point: Offset(60),
                high_watermark: Offset(60),
                ..CheckpointedState::default()
            };
            let dir = disk.subdirectory("telemetry-0");
            let (log, recovery) = Log::open(dir, config(), known, now(0)).unwrap();
            assert_eq!(recovery.corruption, None, "seed {seed}, deleted: {deleted}");
            let start = if deleted { 41 } else { 0 };
            let bounds = (log.start_offset(), log.end_offset());
            assert_eq!(bounds, (Offset(start), Offset(60)), "seed {seed}");
        }
    }
}

/// An empty follower log that begins at its old leader's start offset has no epoch to compare with
/// a new leader. An uncleanly elected leader may have earlier records, so a follower outside the
/// ISR must fetch from offset 0 again.
#[test]
fn an_empty_log_drops_its_start_offset_after_an_unclean_election() {
    let disk = SimDir::new(7);
    let mut follower = follower(&disk, 10);
    let FollowerStep::Fetch { ticket, .. } = follower.next_step(now(3)) else {
        panic!("who has compared fetches");
    };
    let beyond = FetchFailure::OutOfRange {
        leader_log_start: Some(Offset(50)),
    };
    follower.on_fetch_error(&ticket, beyond, now(3), &mut Effects::default());
    assert_eq!(follower.log().start_offset(), Offset(50));
    let next = LeaderEpoch(LEADER_EPOCH.0 + 1);
    for (isr, expected) in [(&[1, 2][..], 50), (&[1], 0)] {
        let assignment = Assignment {
            leader_epoch: LeaderEpoch(next.0 + i32::from(isr.len() == 1)),
            last_unclean_epoch: Some(next),
            isr: isr.iter().copied().map(BrokerId).collect(),
            ..follower.known.clone()
        };
        follower.apply(&assignment, now(4), &mut Effects::default());
        let step = follower.next_step(now(4));
        assert!(
            matches!(step, FollowerStep::Fetch { offset, log_start, .. }
                if (offset, log_start) == (Offset(expected), Offset(expected))),
            "{isr:?}: {step:?}"
        );
    }
}

/// A leader responds to DeleteRecords only with a durable start offset, even one that it learned as
/// a follower.
#[test]
fn delete_records_persists_a_start_offset_learned_as_a_follower() {
    for seed in 0..20 {
        let disk = SimDir::new(seed);
        let mut replica = follower(&disk, 60);
        hears_of_start(&mut replica, 41);
        let assignment = Assignment {
            leader: Some(BrokerId(2)),
            leader_epoch: LeaderEpoch(2),
            partition_epoch: PartitionEpoch(2),
            replicas: vec![BrokerId(2)],
            isr: [BrokerId(2)].into(),
            ..Assignment::default()
        };
        replica.apply(&assignment, now(4), &mut Effects::default());
        let start = replica.delete_records(Some(Offset(20)), &mut Effects::default());
        assert_eq!(start.unwrap(), Offset(41));
        drop(replica);
        disk.crash();
        let log = open(&disk, CheckpointedState::default());
        assert_eq!(log.start_offset(), Offset(41), "seed {seed}");
    }
}
