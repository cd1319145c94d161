use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;

use super::world::{GROUP, World, commit, member, who};
use crate::{Commit, Effects, Join, Machine, OffsetsQuery, Response, Settings, State};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn delete(world: &mut World) -> Result<(), ErrorCode> {
    let mut fx = Effects::default();
    world.shard.delete(GROUP, 0, &mut fx);
    world.take(fx);
    world.outcome(0).unwrap().map(drop)
}

#[test]
fn what_is_committed_is_seen_when_it_is_in_the_log_and_survives_a_failover() {
    let mut world = World::new();
    let outsider = who("", -1);
    world.held = Some(Vec::new());
    let commit = world.commit(&outsider, 5);
    assert_eq!((world.outcome(commit), world.committed()), (None, None));
    world.settle(Ok(()));
    assert_eq!(world.outcome(commit), Some(Ok(Response::Done)));
    assert_eq!(world.committed(), Some(5));
    let before = world.shard.offset(GROUP, "t", 0).cloned();
    world.fail_over();
    assert_eq!(world.shard.offset(GROUP, "t", 0).cloned(), before);
}

/// A deposed coordinator may not know that its offsets are stale. So an OffsetFetch that requires
/// stable offsets gets them only after a write has confirmed the coordinator's leadership.
#[test]
fn who_begins_at_an_offset_hears_it_from_who_still_coordinates() {
    use ErrorCode::{CoordinatorNotAvailable, NotCoordinator, UnstableOffsetCommit};
    type Heard = Option<Result<i64, ErrorCode>>;
    type Fate = Result<(), ErrorCode>;
    type Row = (bool, bool, Heard, Fate, Heard);
    const REPLACED: Fate = Err(NotCoordinator);
    const REFUSED: Fate = Err(CoordinatorNotAvailable);
    // Offset 5 is committed and 7 is being written when the fetch arrives. Columns: whether a
    // transaction has an offset, whether stable offsets are required, the immediate response, the
    // outcome of the writes, and the later response.
    let rows: [Row; 7] = [
        (false, false, Some(Ok(5)), Ok(()), None),
        (false, true, None, Ok(()), Some(Ok(7))),
        (false, true, None, REPLACED, Some(Err(NotCoordinator))),
        (
            false,
            true,
            None,
            REFUSED,
            Some(Err(CoordinatorNotAvailable)),
        ),
        (true, false, Some(Ok(5)), Ok(()), None),
        (true, true, Some(Err(UnstableOffsetCommit)), Ok(()), None),
        (true, true, Some(Err(UnstableOffsetCommit)), REPLACED, None),
    ];
    for row in rows {
        let (is_staged, stable, at_once, fate, at_last) = row;
        let mut world = World::new();
        let outsider = who("", -1);
        world.commit(&outsider, 5);
        if is_staged {
            world.stage(1, &outsider, 6);
        }
        world.held = Some(Vec::new());
        world.commit(&outsider, 7);
        let asked = world.ask_offset(stable);
        let heard = |world: &mut World| {
            Some(match world.outcome(asked)? {
                Ok(Response::Offsets(found)) if found.is_unstable("t", 0) => {
                    Err(UnstableOffsetCommit)
                }
                Ok(Response::Offsets(found)) => {
                    let (_, offset) = &found.topics[0].1[0];
                    Ok(offset.as_ref().expect("something is committed").offset.0)
                }
                Ok(other) => panic!("{other:?}"),
                Err(error) => Err(error),
            })
        };
        assert_eq!(heard(&mut world), at_once, "{row:?}");
        match fate {
            REPLACED => world.fail_over(),
            fate => world.settle(fate),
        }
        assert_eq!(heard(&mut world), at_last, "{row:?}");
    }
}

#[test]
fn only_partitions_in_an_open_transaction_are_unstable() {
    for topics in [Some(vec![("t".to_owned(), vec![0, 1])]), None] {
        let mut world = World::new();
        let (mut fx, now, outsider) = (Effects::default(), world.now, who("", -1));
        let commits = [0, 1].map(|partition| Commit {
            partition,
            ..commit(5)
        });
        world
            .shard
            .commit(GROUP, &outsider, commits.into(), 98, now, &mut fx);
        world.take(fx);
        world.stage(1, &outsider, 6);
        world.held = Some(Vec::new());
        let wanted = OffsetsQuery {
            member_id: None,
            member_epoch: -1,
            topics,
            stable: true,
        };
        let mut fx = Effects::default();
        world.shard.fetch_offsets(GROUP, wanted, 99, &mut fx);
        world.take(fx);
        assert_eq!(world.outcome(99), None, "the replicas confirm partition 1");
        world.settle(Ok(()));
        let Some(Ok(Response::Offsets(found))) = world.outcome(99) else {
            panic!("no offsets");
        };
        let partitions = found.topics[0].1.iter().map(|(partition, offset)| {
            let offset = offset.as_ref().map(|offset| offset.offset.0);
            (found.is_unstable("t", *partition), offset)
        });
        assert_eq!(Vec::from_iter(partitions), [(true, None), (false, Some(5))]);
    }
}

#[test]
fn a_commit_of_the_generation_that_ends_is_taken_and_one_between_two_is_not() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    let late = world.join(member("late"));
    let commit = world.commit(&who(&ids[0], generation), 1);
    assert_eq!(world.outcome(commit), Some(Ok(Response::Done)));
    for id in &ids {
        world.join(Join {
            member_id: id.clone(),
            ..member("")
        });
    }
    let next = world.joined(late).generation;
    let old = world.commit(&who(&ids[0], generation), 2);
    assert_eq!(world.error(old), ErrorCode::IllegalGeneration);
    let early = world.commit(&who(&ids[0], next), 3);
    assert_eq!(world.error(early), ErrorCode::RebalanceInProgress);
    assert_eq!(world.committed(), Some(1));
}

#[test]
fn offsets_expire_only_when_nobody_needs_them() {
    let mut world = World::new();
    let (generation, ids) = world.stable(1);
    world.commit(&who(&ids[0], generation), 1);
    for _ in 0..8 * 24 * 60 * 10 {
        world.now = world.now + Duration::from_millis(6000);
        world.heartbeat(&ids[0], generation).unwrap();
    }
    world.pass(Duration::from_secs(1));
    assert_eq!(world.committed(), Some(1), "its group reads on");
    world.leave(&ids[0]);
    world.pass(DAY / 24);
    assert_eq!(world.committed(), Some(1), "it ended an hour ago");
    for _ in 0..8 * 24 * 3600 / 2 {
        world.now = world.now + Duration::from_secs(2);
        let mut fx = Effects::default();
        world.shard.tick(world.now, &mut fx);
        world.take(fx);
    }
    assert_eq!(world.committed(), None);
    assert!(world.shard.is_empty());
    world.fail_over();
    assert!(world.shard.is_empty(), "the log says so too");
}

#[test]
fn the_retention_of_a_commit_replaces_that_of_the_broker() {
    // Each row has the retention that the commit requests, and the number of whole minutes for
    // which its offset should survive. The test observes ten minutes.
    for (retention_ms, minutes) in [
        (None, 2),
        (Some(330_000), 5),
        (Some(90_000), 1),
        (Some(0), 0),
        (Some(-2), 0),
        (Some(i64::MIN), 0),
        (Some(i64::MAX), 10),
    ] {
        let mut world = World::with(Settings {
            offsets_retention: Duration::from_secs(150),
            expiry_interval: Duration::from_secs(1),
            ..Settings::default()
        });
        let commits = vec![Commit {
            retention_ms,
            ..commit(5)
        }];
        let (mut fx, now) = (Effects::default(), world.now);
        world
            .shard
            .commit(GROUP, &who("", -1), commits, 0, now, &mut fx);
        world.take(fx);
        for minute in 1..=10 {
            world.fail_over();
            world.pass(Duration::from_secs(60));
            let expected = (minute <= minutes).then_some(5);
            assert_eq!(world.committed(), expected, "{retention_ms:?}, {minute}");
        }
    }
}

#[test]
fn a_group_is_deleted_only_without_members() {
    let mut world = World::new();
    assert_eq!(delete(&mut world), Err(ErrorCode::GroupIdNotFound));
    let (generation, ids) = world.stable(1);
    world.commit(&who(&ids[0], generation), 1);
    assert_eq!(delete(&mut world), Err(ErrorCode::NonEmptyGroup));
    world.leave(&ids[0]);
    assert_eq!(world.shard.describe(GROUP).unwrap().state, State::Empty);
    assert_eq!(delete(&mut world), Ok(()));
    assert!(world.shard.is_empty());
}

#[test]
fn offsets_are_deleted_of_topics_that_nobody_in_the_group_reads() {
    let mut world = World::new();
    let (generation, ids) = world.stable(1);
    world.commit(&who(&ids[0], generation), 1);
    let which = [("t".to_owned(), 0), ("other".to_owned(), 0)];
    let mut fx = Effects::default();
    let results = world.shard.delete_offsets(GROUP, &which, 0, &mut fx);
    world.take(fx);
    assert_eq!(
        results,
        Ok(vec![Err(ErrorCode::GroupSubscribedToTopic), Ok(())])
    );
    assert_eq!(world.outcome(0), Some(Ok(Response::Done)));
    world.leave(&ids[0]);
    let mut fx = Effects::default();
    let results = world.shard.delete_offsets(GROUP, &which, 0, &mut fx);
    world.take(fx);
    assert_eq!(results, Ok(vec![Ok(()), Ok(())]));
    assert_eq!(world.committed(), None);
}

/// Checks whether an offset survives the deletion or recreation of its topic.
#[test]
fn a_deleted_topic_leaves_no_offsets_whoever_looked_after_the_group() {
    // Columns: whether the offset has a topic id, whether the coordinator saw the deletion, and the
    // current topic of that name.
    for (says_topic, saw_it, now, expected) in [
        (true, true, None, None),
        (true, false, None, None),
        (true, true, Some(2), None),
        (true, false, Some(2), None),
        (true, false, Some(1), Some(5)),
        (true, true, Some(1), Some(5)),
        (false, true, Some(2), None),
        (false, false, None, None),
        // This offset has no topic id, as in earlier releases, and the coordinator missed the
        // deletion. It cannot tell that the topic was recreated, so the offset survives.
        (false, false, Some(2), Some(5)),
    ] {
        let mut world = World::new();
        if says_topic {
            world.topic("t", 1, 1);
            world.learn();
        }
        world.commit(&who("", -1), 5);
        world.fail_over();
        world.topics.0.clear();
        if let Some(id) = now {
            world.topic("t", id, 1);
        }
        world.learn();
        let row = format!("{says_topic} {saw_it} {now:?}");
        if says_topic && now.is_some() {
            assert_eq!(world.committed(), expected, "{row}, before it is forgotten");
        }
        let deleted = BTreeSet::from_iter(saw_it.then(|| "t".to_owned()));
        let mut fx = Effects::default();
        world.shard.forget_deleted(&deleted, &mut fx);
        world.take(fx);
        assert_eq!(world.committed(), expected, "{row}");
        world.fail_over();
        assert_eq!(world.committed(), expected, "{row}, in the log");
    }
}

#[test]
fn a_group_can_be_deleted_after_its_last_offset() {
    let mut world = World::new();
    world.commit(&who("", -1), 1);
    let mut fx = Effects::default();
    let which = [("t".to_owned(), 0)];
    let deleted = world.shard.delete_offsets(GROUP, &which, 0, &mut fx);
    assert_eq!(deleted, Ok(vec![Ok(())]));
    world.take(fx);
    assert_eq!(world.committed(), None);
    let mut fx = Effects::default();
    world.shard.delete(GROUP, 99, &mut fx);
    world.take(fx);
    assert_eq!(world.outcome(99), Some(Ok(Response::Done)));
    assert!(world.shard.is_empty());
}
