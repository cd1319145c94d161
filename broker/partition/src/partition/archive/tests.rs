//! A leader with the records 0..6, each in a segment of its own.

use kuorum_storage::LogConfig;

use super::*;
use crate::partition::tests::{Replica, exchange, terms};

pub(in crate::partition) const SETTINGS: ArchiveSettings = ArchiveSettings {
    uploads: true,
    excluded: false,
    tiering: true,
    copy_disabled: false,
    delete_on_disable: false,
    local_retention_ms: None,
    local_retention_bytes: Some(0),
    chunk_bytes: u64::MAX,
    chunk_age: Duration::MAX,
};

pub(in crate::partition) fn tiered(start: i64, end: i64) -> RemoteLog {
    RemoteLog {
        version: 1,
        start: Offset(start),
        end: Offset(end),
        last_epoch: Some(LeaderEpoch(0)),
        manifest: Some(ObjectRef {
            key: String::new(),
            size: 0,
            crc: 0,
        }),
        tiered: true,
        remote_storage: true,
        ..RemoteLog::default()
    }
}

fn leader(retention_bytes: Option<i64>) -> Replica {
    let mut leader = Replica::new(1, terms(1));
    leader.it.set_log_config(LogConfig {
        segment_bytes: 100,
        retention_bytes,
        ..LogConfig::default()
    });
    leader.lead(0, 0, &[1]);
    for _ in 0..6 {
        leader.append(1).unwrap();
    }
    leader.flush();
    leader
}

fn commit(replica: &mut Replica, start: i64, end: i64) {
    replica.step(|it, _, fx| it.set_archive(SETTINGS, Some(&tiered(start, end)), fx));
}

/// Applies all retention, and returns the log start and the local start.
fn retain(replica: &mut Replica) -> (i64, i64) {
    replica.step(|it, now, fx| {
        it.expire_tiered(now);
        if let Some(plan) = it.plan_local_deletion(now) {
            assert!(it.begin_local_deletion(&plan, now, fx));
        }
        it.delete_expired(now, fx);
        (it.log_start().0, it.log.start_offset().0)
    })
}

#[test]
fn local_retention_and_compaction_wait_for_commits_and_holds() {
    let mut leader = leader(None);
    commit(&mut leader, 0, 2);
    let hold = leader.it.hold_archive();
    commit(&mut leader, 0, 4);
    assert_eq!(retain(&mut leader), (0, 2));
    assert_eq!(leader.it.compaction_limit(), Offset(2));
    drop(hold);
    assert_eq!(retain(&mut leader), (0, 4));
    assert_eq!(leader.it.compaction_limit(), Offset(4));
}

#[test]
fn a_checked_deletion_is_dropped_if_the_settings_have_changed() {
    let mut leader = leader(None);
    commit(&mut leader, 0, 4);
    leader.step(|it, now, fx| {
        let plan = it.plan_local_deletion(now).unwrap();
        let settings = ArchiveSettings {
            copy_disabled: true,
            ..SETTINGS
        };
        it.set_archive(settings, Some(&tiered(0, 4)), fx);
        assert!(!it.begin_local_deletion(&plan, now, fx));
    });
}

#[test]
fn retention_deletes_unarchived_records_only_after_the_commit() {
    let mut leader = leader(Some(0));
    commit(&mut leader, 0, 2);
    assert_eq!(retain(&mut leader), (0, 2));
    let due = leader.step(|it, now, _| it.archive_change(now)).unwrap();
    assert_eq!(due.change, ArchiveChange::AdvanceStart(Offset(5)));
    commit(&mut leader, 5, 2);
    assert_eq!(retain(&mut leader), (5, 5));
}

#[test]
fn delete_records_waits_for_the_commit_although_no_replica_has_the_records() {
    let mut leader = leader(None);
    commit(&mut leader, 0, 4);
    for id in [2, 3] {
        let mut follower = Replica::new(id, terms(1));
        follower.follow(1, 0, 0);
        (0..10).for_each(|_| exchange(&mut leader, &mut follower));
        follower.it.log.advance_start(Offset(4)).unwrap();
        exchange(&mut leader, &mut follower);
    }
    assert_eq!(retain(&mut leader), (0, 4));
    let start = leader.step(|it, _, fx| it.delete_records(Some(Offset(3)), fx));
    assert_eq!(start.unwrap(), Offset(3));
    assert!(!leader.it.is_deleted_everywhere(Offset(3)).unwrap());
    commit(&mut leader, 3, 4);
    assert!(leader.it.is_deleted_everywhere(Offset(3)).unwrap());
}
