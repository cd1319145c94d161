//! The membership of share groups, and their lists of initialized partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::ErrorCode::{self, GroupIdNotFound, NonEmptyGroup, UnknownMemberId};

use super::world::{GROUP, Logged, World, member, who};
use crate::group::share::{ShareHeartbeat, StateChange};
use crate::records::Entry;
use crate::records::consumer::flatten;
use crate::{Effects, Heartbeat, Machine, Partitions, Response};

/// A member's epoch and, if the response has one, its assignment.
type Answer = Result<(i32, Option<Vec<i32>>), ErrorCode>;

/// Sends a heartbeat. A member that joins subscribes to `t`, unless its id is another topic's name.
fn send(world: &mut World, id: &str, epoch: i32) -> u32 {
    let topic = if world.topics.0.contains_key(id) {
        id
    } else {
        "t"
    };
    let beat = ShareHeartbeat {
        member_id: id.to_owned(),
        epoch,
        topics: (epoch == 0).then(|| BTreeSet::from([topic.to_owned()])),
        ..Default::default()
    };
    let (token, mut fx) = (world.token(), Effects::default());
    world.learn();
    world
        .shard
        .share_heartbeat(GROUP, beat, token, world.now, &mut fx);
    world.take(fx);
    token
}

fn beat(world: &mut World, id: &str, epoch: i32) -> Answer {
    let token = send(world, id, epoch);
    let Response::Heartbeat(response) = world.outcome(token).unwrap()? else {
        panic!("not the response to a heartbeat");
    };
    let indexes = response
        .assignment
        .as_ref()
        .map(|all| flatten(all).map(|it| it.1).collect());
    Ok((response.epoch, indexes))
}

fn change(world: &mut World, change: StateChange) -> Result<(), ErrorCode> {
    let (token, mut fx) = (world.token(), Effects::default());
    world
        .shard
        .change_share_state(GROUP, change, token, world.now, &mut fx);
    world.take(fx);
    world.outcome(token).unwrap().map(drop)
}

/// Reports what the group waits for as initialized, and returns the start offsets that it wanted.
fn initialize(world: &mut World) -> Vec<i64> {
    let (wanted, mut partitions) = (world.shard.uninitialized_shares(GROUP), Partitions::new());
    for (topic, index, _) in &wanted {
        partitions.entry(*topic).or_default().insert(*index);
    }
    change(world, StateChange::Initialized(partitions)).unwrap();
    wanted.iter().map(|it| it.2.0).collect()
}

/// Member `a` has both partitions of `t`, in epoch 3.
fn running() -> World {
    let mut world = World::new();
    world.topic("t", 1, 2);
    assert_eq!(beat(&mut world, "a", 0), Ok((2, Some(vec![]))));
    assert_eq!(initialize(&mut world), [-1, -1]);
    assert_eq!(beat(&mut world, "a", 2), Ok((3, Some(vec![0, 1]))));
    world
}

/// The last value of each key in the log.
fn compacted(world: &World) -> Vec<(Bytes, Bytes)> {
    let mut last = BTreeMap::new();
    for logged in &world.log {
        if let Logged::Record(_, key, value) = logged {
            last.insert(key.clone(), value.clone());
        }
    }
    last.into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

#[test]
fn members_get_their_partitions_without_waiting_for_each_other() {
    let mut world = running();
    world.topic("other", 2, 1);
    let steps: [(&str, i32, Answer); 10] = [
        ("b", 0, Ok((4, Some(vec![1])))),
        ("a", 3, Ok((4, Some(vec![0])))),
        ("a", 3, Ok((4, Some(vec![0])))),
        ("a", 4, Ok((4, None))),
        ("a", 2, Err(ErrorCode::FencedMemberEpoch)),
        ("a", 5, Err(ErrorCode::FencedMemberEpoch)),
        ("a", -1, Ok((-1, None))),
        ("a", 4, Err(UnknownMemberId)),
        ("other", 0, Ok((6, Some(vec![])))),
        ("b", 4, Ok((6, Some(vec![0, 1])))),
    ];
    for (step, (id, epoch, expected)) in steps.into_iter().enumerate() {
        assert_eq!(beat(&mut world, id, epoch), expected, "step {step}");
    }
}

#[test]
fn an_added_partition_starts_at_zero_and_a_recreated_topic_anew() {
    let mut world = running();
    world.topic("t", 1, 3);
    assert_eq!(beat(&mut world, "a", 3), Ok((4, None)));
    world.fail_over();
    assert_eq!(initialize(&mut world), [-1, -1, 0]);
    assert_eq!(beat(&mut world, "a", 4), Ok((5, Some(vec![0, 1, 2]))));
    world.topic("t", 2, 1);
    assert_eq!(beat(&mut world, "a", 5), Ok((6, Some(vec![]))));
    assert_eq!(initialize(&mut world), [-1]);
}

#[test]
fn a_new_coordinator_reads_a_compacted_log_and_checks_the_state_once() {
    let mut world = running();
    let records = compacted(&world).into_iter().rev();
    world.log = records
        .map(|(key, value)| Logged::Record(None, key, Some(value)))
        .collect();
    world.fail_over_slowly(Duration::from_secs(60));
    world.pass(Duration::from_secs(44));
    assert_eq!(beat(&mut world, "a", 3), Ok((3, None)));
    assert_eq!(initialize(&mut world), [-1, -1]);
    assert!(initialize(&mut world).is_empty());
    assert_eq!(world.log.len(), 4, "a stable group writes nothing");
    world.pass(Duration::from_secs(45));
    assert_eq!(beat(&mut world, "a", 3), Err(UnknownMemberId));
}

#[test]
fn a_failover_during_a_rebalance_starts_a_new_epoch() {
    let mut world = running();
    beat(&mut world, "b", 0).unwrap();
    world.fail_over();
    assert_eq!(beat(&mut world, "a", 3), Ok((5, Some(vec![0]))));
    assert_eq!(beat(&mut world, "b", 4), Ok((5, None)));
}

#[test]
fn a_failed_write_is_undone_and_fails_all_who_saw_it() {
    let mut world = running();
    world.held = Some(Vec::new());
    let tokens = [send(&mut world, "b", 0), send(&mut world, "b", 0)];
    assert!(world.responses.is_empty());
    world.settle(Err(ErrorCode::CoordinatorNotAvailable));
    for token in tokens {
        assert_eq!(world.error(token), ErrorCode::CoordinatorNotAvailable);
    }
    assert_eq!(beat(&mut world, "b", 4), Err(UnknownMemberId));
    assert_eq!(beat(&mut world, "a", 3), Ok((3, None)));
}

#[test]
fn an_id_belongs_to_one_kind_of_group() {
    let mut world = running();
    beat(&mut world, "a", -1).unwrap();
    let token = world.join(member("classic"));
    assert_eq!(world.error(token), ErrorCode::InconsistentGroupProtocol);
    let nobody = who("", -1);
    for token in [
        world.beat(Heartbeat::default()),
        world.commit(&nobody, 1),
        world.stage(1, &nobody, 1),
    ] {
        assert_eq!(world.error(token), GroupIdNotFound);
    }

    let mut world = World::new();
    world.held = Some(Vec::new());
    world.commit(&nobody, 1);
    assert_eq!(beat(&mut world, "a", 0), Err(GroupIdNotFound));
    world.settle(Ok(()));
    assert_eq!(beat(&mut world, "a", 0), Err(GroupIdNotFound));
}

#[test]
fn an_interrupted_deletion_remembers_its_topics_and_a_complete_one_leaves_nothing() {
    let mut world = running();
    let deleting = StateChange::Deleting(vec![world.topic("t", 1, 2)]);
    assert_eq!(change(&mut world, deleting.clone()), Err(NonEmptyGroup));
    let mut fx = Effects::default();
    world.shard.remove_all_members(world.now, &mut fx);
    world.take(fx);
    change(&mut world, deleting.clone()).unwrap();
    world.fail_over();
    let group = world.shard.share_group(GROUP).unwrap();
    assert_eq!(
        (group.state_topics().count(), group.initialized().len()),
        (1, 0)
    );
    change(&mut world, StateChange::GroupDeleted).unwrap();
    assert_eq!(change(&mut world, deleting), Err(GroupIdNotFound));
    assert_eq!(beat(&mut world, "a", 3), Err(GroupIdNotFound));
    assert!(world.shard.is_empty() && compacted(&world).is_empty());
}

#[test]
fn records_round_trip_and_truncated_ones_are_errors() {
    for (key, value) in compacted(&running()) {
        let entry = Entry::decode(&key, Some(&value)).unwrap().unwrap();
        // The last two bytes may be an unused list and the count of tagged fields.
        for end in 0..value.len() - 2 {
            assert!(
                Entry::decode(&key, Some(&value.slice(..end))).is_err(),
                "{entry:?} {end}"
            );
        }
        assert_eq!(entry.encode().unwrap(), (key, Some(value)));
    }
}
