//! Tests who may commit and fetch offsets. The expected values are the responses of Kafka 4.4.

use kuorum_protocol::error_code::ErrorCode::{
    self, FencedInstanceId as Fenced, GroupIdNotFound as NotFound, IllegalGeneration as Illegal,
    None as Accepted, StaleMemberEpoch as Stale, UnknownMemberId as Unknown,
    UnsupportedVersion as TooOld,
};

use super::consumer::{has, joins, of, stays, world};
use super::world::{GROUP, World, member, sync, who};
use crate::group::consumer::{LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::{Committer, Effects, Heartbeat, Join};

/// The member id, instance id and generation of a request, and the responses to OffsetCommit v8,
/// OffsetCommit v9, TxnOffsetCommit v6 and OffsetFetch v9.
type Row<'a> = (&'a str, Option<&'a str>, i32, [ErrorCode; 4]);

fn code(world: &mut World, token: u32) -> ErrorCode {
    world.outcome(token).unwrap().err().unwrap_or(Accepted)
}

/// Checks the four expected responses of each row. `group` builds a fresh group for each commit, so
/// that the requests do not affect each other.
fn check(group: impl Fn() -> World, rows: &[Row<'_>]) {
    for &(member_id, instance_id, generation, expected) in rows {
        let committer = |classic_only| Committer {
            instance_id: instance_id.map(str::to_owned),
            classic_only,
            ..who(member_id, generation)
        };
        let commit = |classic_only| {
            let mut world = group();
            let token = world.commit(&committer(classic_only), 7);
            let code = code(&mut world, token);
            assert_eq!(world.committed() == Some(7), code == Accepted);
            code
        };
        let mut world = group();
        let fetched = world
            .shard
            .may_fetch_offsets(GROUP, Some(member_id), generation);
        let staged = world.stage(1, &committer(false), 7);
        let responses = [
            commit(true),
            commit(false),
            code(&mut world, staged),
            fetched.err().unwrap_or(Accepted),
        ];
        let request = (member_id, instance_id, generation);
        assert_eq!(responses, expected, "{request:?}");
    }
}

#[test]
fn an_unknown_group_accepts_commits_without_a_generation() {
    let rows = [
        ("", None, -1, [Accepted; 4]),
        ("made-up", None, -1, [Accepted; 4]),
        ("made-up", Some("one"), -2, [Accepted; 4]),
        ("", None, 0, [Illegal, NotFound, NotFound, Accepted]),
        ("made-up", None, 1, [Illegal, NotFound, NotFound, Accepted]),
    ];
    check(World::new, &rows);
}

#[test]
fn an_empty_classic_group_accepts_commits_without_a_generation() {
    let rows = [
        ("", None, -1, [Accepted; 4]),
        ("made-up", None, -1, [Accepted; 4]),
        ("", Some("one"), -1, [Accepted; 4]),
        ("", None, 0, [Unknown, Unknown, Unknown, Accepted]),
        ("made-up", None, 2, [Unknown, Unknown, Unknown, Accepted]),
    ];
    let left = || {
        let mut world = World::new();
        let (_, ids) = world.stable(1);
        world.leave(&ids[0]);
        world
    };
    let never_joined = || {
        let mut world = World::new();
        world.commit(&who("", -1), 1);
        world
    };
    check(left, &rows);
    check(never_joined, &rows);
}

#[test]
fn a_classic_group_accepts_commits_of_its_members() {
    let group = || {
        let mut world = World::new();
        world.join(Join {
            instance_id: Some("one".to_owned()),
            ..member("a")
        });
        world.sync(sync("one-a", 1, &["one-a".to_owned()]));
        world
    };
    let refused = |error| [error, error, error, Accepted];
    let rows = [
        ("one-a", None, 1, [Accepted; 4]),
        ("one-a", Some("one"), 1, [Accepted; 4]),
        ("one-a", Some("two"), 1, refused(Unknown)),
        ("one-a", Some(""), 1, refused(Unknown)),
        ("one-a", None, -1, refused(Illegal)),
        ("one-a", None, 2, refused(Illegal)),
        ("made-up", None, -1, refused(Unknown)),
        ("made-up", Some("one"), 1, refused(Fenced)),
        ("", Some("one"), -1, refused(Fenced)),
        ("", None, 1, refused(Unknown)),
        ("", None, -1, [Unknown, Unknown, Accepted, Accepted]),
        ("", None, -2, [Unknown, Unknown, Accepted, Accepted]),
    ];
    check(group, &rows);
}

#[test]
fn an_empty_consumer_group_accepts_commits_without_an_epoch() {
    let group = || {
        let (mut world, _) = world();
        let a = world.stand(joins("a")).unwrap();
        let leaves = Heartbeat {
            epoch: LEAVE_EPOCH,
            ..stays(&a)
        };
        world.stand(leaves).unwrap();
        world
    };
    let commits_only = [Accepted, Accepted, Accepted, Unknown];
    let rows = [
        ("", None, -1, commits_only),
        ("made-up", Some("one"), -1, commits_only),
        ("a", None, 1, [Unknown; 4]),
        ("", None, 0, [Unknown; 4]),
    ];
    check(group, &rows);
}

#[test]
fn a_consumer_group_accepts_commits_of_its_members() {
    let group = || {
        let (mut world, _) = world();
        world.stand(joins("a")).unwrap();
        world
    };
    let epoch = group().shard.describe(GROUP).unwrap().generation;
    let accepted = [TooOld, Accepted, Accepted, Accepted];
    let stale = [TooOld, Stale, Stale, Stale];
    let rows = [
        ("a", None, epoch, accepted),
        ("a", Some("ignored"), epoch, accepted),
        ("a", None, epoch + 1, stale),
        ("a", None, epoch - 1, stale),
        ("a", None, -1, stale),
        ("made-up", None, -1, [Unknown; 4]),
        ("", Some("one"), -1, [Unknown; 4]),
        ("", None, -2, [Unknown; 4]),
        ("", None, -1, [Unknown, Unknown, Accepted, Unknown]),
    ];
    check(group, &rows);
}

#[test]
fn the_empty_group_id_can_store_offsets() {
    let mut world = World::new();
    let mut fx = Effects::default();
    let commits = vec![super::world::commit(7)];
    let (shard, now) = (&mut world.shard, world.now);
    shard.commit("", &who("", -1), commits, 0, now, &mut fx);
    world.take(fx);
    assert_eq!(code(&mut world, 0), Accepted);
    // An OffsetFetch that requires stable offsets confirms leadership by writing a no-op record, a
    // tombstone for the empty group id. That must not delete the offsets stored under this id.
    world.ask_offset(true);
    for _ in 0..2 {
        assert_eq!(world.shard.offset("", "t", 0).unwrap().offset.0, 7);
        world.fail_over();
    }
}

#[test]
fn a_member_that_joins_and_leaves_does_not_fail_the_commits_of_others() {
    let (mut world, _) = world();
    world.topic("other", 2, 1);
    let first = world.stand(joins("a")).unwrap();
    let other = Heartbeat {
        topics: Some(vec!["other".to_owned()]),
        ..joins("b")
    };
    let b = world.stand(other).unwrap();
    let second = world.stand(stays(&first)).unwrap();
    let leaves = Heartbeat {
        epoch: LEAVE_EPOCH,
        ..stays(&b)
    };
    world.stand(leaves).unwrap();
    let third = world.stand(stays(&second)).unwrap();
    assert!(first.epoch < second.epoch && second.epoch < third.epoch);
    for _ in 0..2 {
        for epoch in first.epoch..=third.epoch {
            assert_eq!(world.commit_to(&who("a", epoch), &[0, 1, 2, 3]), Ok(()));
            let staged = world.stage(1, &who("a", epoch), 7);
            assert_eq!(code(&mut world, staged), Accepted);
        }
        world.fail_over();
    }
}

#[test]
fn an_older_epoch_commits_only_partitions_that_never_left_the_member() {
    let (mut world, topic) = world();
    let a = world.stand(joins("a")).unwrap();
    let old = who("a", a.epoch);
    let elsewhere = Heartbeat {
        topics: Some(Vec::new()),
        ..joins("b")
    };
    world.stand(elsewhere).unwrap();
    let a = world.stand(stays(&a)).unwrap();
    world.stand(joins("c")).unwrap();
    let a = world.stand(stays(&a)).unwrap();
    let kept = a.assignment.clone().unwrap();
    assert_eq!(kept, of(topic, [0, 1]));
    world.fail_over();
    assert_eq!(world.commit_to(&old, &[0, 3]), Ok(()), "being revoked");

    let a = world.stand(has(&a, kept)).unwrap();
    assert_eq!(world.commit_to(&old, &[0, 3]), Err(Stale), "revoked");
    world.leave("c");
    let a = world.stand(stays(&a)).unwrap();
    assert_eq!(a.assignment, Some(of(topic, 0..4)));
    for _ in 0..2 {
        assert_eq!(world.commit_to(&old, &[0, 1]), Ok(()));
        assert_eq!(world.commit_to(&old, &[3]), Err(Stale), "assigned again");
        assert_eq!(world.commit_to(&who("a", a.epoch), &[3]), Ok(()));
        world.fail_over();
    }

    world.topic("t", 9, 4);
    world.learn();
    assert_eq!(world.commit_to(&old, &[0]), Err(Stale), "a new topic");
}

#[test]
fn a_static_member_that_has_left_commits_nothing() {
    let (mut world, _) = world();
    let named = |beat| Heartbeat {
        instance_id: Some("one".to_owned()),
        ..beat
    };
    let a = world.stand(named(joins("a"))).unwrap();
    let leaves = Heartbeat {
        epoch: STATIC_LEAVE_EPOCH,
        ..named(stays(&a))
    };
    world.stand(leaves).unwrap();
    assert_eq!(world.commit_to(&who("a", a.epoch), &[0]), Err(Stale));
    let b = world.stand(named(joins("b"))).unwrap();
    assert_eq!(world.commit_to(&who("a", a.epoch), &[0]), Err(Unknown));
    assert_eq!(world.commit_to(&who("b", b.epoch), &[0]), Ok(()));
}
