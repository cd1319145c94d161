use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;

use super::world::{GROUP, World, member, sync, who};
use crate::{Effects, Join, Leaving, Response, Settings, State, Sync};

const SECOND: Duration = Duration::from_secs(1);

fn state(world: &World) -> Option<State> {
    world.shard.describe("g").map(|group| group.state)
}

#[test]
fn members_join_and_each_hears_its_own_assignment() {
    let mut world = World::new();
    let (generation, ids) = world.stable(3);
    assert_eq!(state(&world), Some(State::Stable));
    for id in &ids {
        let asked = world.sync(sync(id, generation, &[]));
        assert_eq!(world.synced(asked).assignment, id.as_bytes());
        assert_eq!(world.heartbeat(id, generation), Ok(()));
    }
}

#[test]
fn an_empty_group_waits_for_more_members_before_it_begins() {
    let mut world = World::with(Settings::default());
    let first = world.join(member("a"));
    world.pass(2 * SECOND);
    let second = world.join(member("b"));
    world.pass(2 * SECOND);
    assert_eq!(world.outcome(first), None, "the second joined a moment ago");
    world.pass(2 * SECOND);
    let (first, second) = (world.joined(first), world.joined(second));
    assert_eq!((first.generation, second.generation), (1, 1));
    assert_eq!(
        first.members.len() + second.members.len(),
        2,
        "only the leader is told"
    );
}

#[test]
fn a_new_member_comes_back_with_the_id_it_was_given() {
    let mut world = World::new();
    let join = Join {
        id_required: true,
        ..member("a")
    };
    let first = world.join(join.clone());
    let Some(Ok(Response::MemberIdRequired(member_id))) = world.outcome(first) else {
        panic!("it was not given an id");
    };
    assert_eq!(member_id, "app-a");
    let second = world.join(Join { member_id, ..join });
    assert_eq!(world.joined(second).member_id, "app-a");
}

#[test]
fn a_member_that_is_not_heard_of_is_replaced() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    for _ in 0..12 {
        world.pass(SECOND);
        let beat = world.heartbeat(&ids[0], generation);
        assert!(matches!(beat, Ok(()) | Err(ErrorCode::RebalanceInProgress)));
    }
    assert_eq!(
        world.heartbeat(&ids[1], generation),
        Err(ErrorCode::UnknownMemberId)
    );
    let again = world.join(Join {
        member_id: ids[0].clone(),
        ..member("")
    });
    let joined = world.joined(again);
    assert_eq!(
        (joined.generation, joined.members.len()),
        (generation + 1, 1)
    );
}

#[test]
fn who_leaves_begins_a_rebalance_and_the_last_one_empties_the_group() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    assert_eq!(world.leave(&ids[1]), [Ok(())]);
    assert_eq!(
        world.heartbeat(&ids[0], generation),
        Err(ErrorCode::RebalanceInProgress)
    );
    assert_eq!(world.leave("nobody"), [Err(ErrorCode::UnknownMemberId)]);
    assert_eq!(world.leave(&ids[0]), [Ok(())]);
    assert_eq!(state(&world), Some(State::Empty));
}

#[test]
fn a_leave_that_removes_nobody_begins_no_rebalance() {
    let mut world = World::new();
    let fixed = |unique: &str| Join {
        instance_id: Some("i".to_owned()),
        ..member(unique)
    };
    let first = world.join(fixed("m0"));
    let first = world.joined(first);
    let (id, generation) = (first.member_id, first.generation);
    let synced = world.sync(sync(&id, generation, std::slice::from_ref(&id)));
    world.synced(synced);
    let named = |member: &str, instance: Option<&str>| Leaving {
        member_id: member.to_owned(),
        instance_id: instance.map(str::to_owned),
    };
    for (leaving, expected) in [
        (vec![], vec![]),
        (
            vec![named("nobody", None)],
            vec![Err(ErrorCode::UnknownMemberId)],
        ),
        (
            vec![named("", Some("other"))],
            vec![Err(ErrorCode::UnknownMemberId)],
        ),
        (
            vec![named("before", Some("i"))],
            vec![Err(ErrorCode::FencedInstanceId)],
        ),
    ] {
        let mut fx = Effects::default();
        let left = world.shard.leave(GROUP, &leaving, world.now, &mut fx);
        world.take(fx);
        assert_eq!(left, expected, "{leaving:?}");
        assert_eq!(world.heartbeat(&id, generation), Ok(()), "{leaving:?}");
    }
}

/// A stable group rejects requests from unknown members and from any generation but its own.
#[test]
fn who_is_not_of_the_generation_is_refused() {
    let mut world = World::new();
    let (g, ids) = world.stable(2);
    let id = ids[0].as_str();
    for (member, generation, expected) in [
        (id, g, Ok(())),
        ("nobody", g, Err(ErrorCode::UnknownMemberId)),
        (id, g - 1, Err(ErrorCode::IllegalGeneration)),
        (id, g + 1, Err(ErrorCode::IllegalGeneration)),
        ("", g, Err(ErrorCode::UnknownMemberId)),
        ("", -1, Err(ErrorCode::UnknownMemberId)),
    ] {
        let case = format!("member {member:?}, generation {generation}");
        if generation >= 0 {
            assert_eq!(
                world.heartbeat(member, generation),
                expected,
                "heartbeat: {case}"
            );
        }
        let commit = world.commit(&who(member, generation), 7);
        let outcome = world.outcome(commit).unwrap().map(drop);
        assert_eq!(outcome, expected, "commit: {case}");
    }
    let wrong = Sync {
        protocol: Some("sticky".to_owned()),
        ..sync(id, g, &[])
    };
    let asked = world.sync(wrong);
    assert_eq!(world.error(asked), ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn who_may_not_join_is_told_why() {
    let mut world = World::with(Settings {
        initial_rebalance_delay: Duration::ZERO,
        max_size: 2,
        ..Settings::default()
    });
    world.stable(2);
    for (change, expected) in [
        (
            Join {
                session_timeout: SECOND,
                ..member("x")
            },
            ErrorCode::InvalidSessionTimeout,
        ),
        (
            Join {
                member_id: "nobody".to_owned(),
                ..member("x")
            },
            ErrorCode::GroupMaxSizeReached,
        ),
        (member("x"), ErrorCode::GroupMaxSizeReached),
    ] {
        let asked = world.join(change);
        assert_eq!(world.error(asked), expected);
    }
    let mut world = World::new();
    let (_, ids) = world.stable(1);
    let connect = Join {
        protocol_type: "connect".to_owned(),
        ..member("x")
    };
    let asked = world.join(connect);
    assert_eq!(world.error(asked), ErrorCode::InconsistentGroupProtocol);
    let stranger = Join {
        member_id: format!("{}x", ids[0]),
        ..member("x")
    };
    let asked = world.join(stranger);
    assert_eq!(world.error(asked), ErrorCode::UnknownMemberId);
}

#[test]
fn an_assignment_is_told_only_when_it_is_committed() {
    let mut world = World::new();
    let asked = world.join(member("a"));
    let joined = world.joined(asked);
    world.held = Some(Vec::new());
    let ids = [joined.member_id.clone()];
    let asked = world.sync(sync(&ids[0], joined.generation, &ids));
    assert_eq!(world.outcome(asked), None);
    world.settle(Err(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(world.error(asked), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(
        state(&world),
        Some(State::PreparingRebalance),
        "it begins anew"
    );
}

#[test]
fn an_assignment_may_take_longer_to_write_than_members_have_to_ask_for_it() {
    let mut world = World::new();
    let asked = world.join(member("a"));
    let joined = world.joined(asked);
    world.held = Some(Vec::new());
    let ids = [joined.member_id];
    let asked = world.sync(sync(&ids[0], joined.generation, &ids));
    world.pass(600 * SECOND);
    assert_eq!(world.outcome(asked), None);
    world.settle(Ok(()));
    assert_eq!(world.synced(asked).assignment, ids[0].as_bytes());
}

#[test]
fn a_leader_that_did_not_hear_the_answer_assigns_nothing_else_in_the_same_generation() {
    let mut world = World::new();
    let asked = world.join(member("a"));
    let joined = world.joined(asked);
    let (id, generation) = (joined.member_id, joined.generation);
    world.held = Some(Vec::new());
    for assignment in ["first", "second"] {
        let assignment = Bytes::from(assignment);
        world.sync(Sync {
            assignments: vec![(id.clone(), assignment)],
            ..sync(&id, generation, &[])
        });
    }
    world.settle(Ok(()));
    for _ in 0..2 {
        let asked = world.sync(sync(&id, generation, &[]));
        assert_eq!(world.synced(asked).assignment, "first");
        world.fail_over();
    }
}

#[test]
fn a_new_coordinator_knows_the_members_and_gives_each_a_full_session() {
    let mut world = World::new();
    let (generation, ids) = world.stable(3);
    world.pass(9 * SECOND);
    world.fail_over();
    world.pass(9 * SECOND);
    for id in &ids {
        assert_eq!(world.heartbeat(id, generation), Ok(()));
        let asked = world.sync(sync(id, generation, &[]));
        assert_eq!(world.synced(asked).assignment, id.as_bytes());
    }
}

#[test]
fn a_log_that_is_read_for_longer_than_a_session_ends_none() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    world.fail_over_slowly(15 * SECOND);
    world.pass(9 * SECOND);
    for id in &ids {
        assert_eq!(world.heartbeat(id, generation), Ok(()));
    }
}

#[test]
fn who_waits_when_leadership_ends_is_sent_to_the_next_coordinator() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    let joining = world.join(member("late"));
    world.held = Some(Vec::new());
    let commit = world.commit(&who(&ids[0], generation), 9);
    world.log.pop();
    world.held = None;
    world.fail_over();
    assert_eq!(world.error(joining), ErrorCode::NotCoordinator);
    assert_eq!(world.error(commit), ErrorCode::NotCoordinator);
    assert_eq!(world.committed(), None, "its record was not in the log");
}

/// After a failover, the new coordinator cannot tell whether a commit comes from a connection that
/// the member has abandoned. If the member's first commit lowers its offset, it is refused once,
/// and the retry succeeds.
#[test]
fn a_member_tells_a_new_coordinator_twice_that_it_goes_back() {
    let refused = Err(ErrorCode::RequestTimedOut);
    for commits in [
        [(3, refused), (3, Ok(())), (2, Ok(()))],
        [(6, Ok(())), (3, Ok(())), (2, Ok(()))],
    ] {
        let mut world = World::new();
        let (generation, ids) = world.stable(1);
        world.commit(&who(&ids[0], generation), 5);
        world.fail_over();
        for (offset, expected) in commits {
            let commit = world.commit(&who(&ids[0], generation), offset);
            let outcome = world.outcome(commit).expect("it is answered").map(drop);
            assert_eq!(outcome, expected, "{offset} of {commits:?}");
        }
    }
}

/// A commit that arrives late, on a connection that its member has since replaced, is refused if it
/// would lower the group's offset. Other commits are accepted.
#[test]
fn a_connection_that_a_member_gave_up_cannot_take_the_group_back() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    let over = |connection| crate::Committer {
        connection,
        ..who(&ids[0], generation)
    };
    let other = crate::Committer {
        connection: 1,
        ..who(&ids[1], generation)
    };
    let refused = Err(ErrorCode::RequestTimedOut);
    for (who, offset, expected) in [
        (over(2), 5, Ok(())),
        (over(3), 9, Ok(())),
        (over(2), 8, refused),
        (over(2), 10, Ok(())),
        (over(3), 4, Ok(())),
        (other, 3, Ok(())),
    ] {
        let commit = world.commit(&who, offset);
        let outcome = world.outcome(commit).expect("it is answered").map(drop);
        assert_eq!(outcome, expected, "{who:?} commits {offset}");
    }

    // The member owns its partitions until the next generation begins.
    let rejoins = Join {
        member_id: ids[0].clone(),
        ..member("m0")
    };
    world.join(rejoins);
    let late = world.commit(&over(2), 2);
    assert_eq!(world.error(late), ErrorCode::RequestTimedOut, "it joins");

    world.held = Some(Vec::new());
    world.commit(&over(3), 7);
    let late = world.commit(&over(2), 6);
    assert_eq!(
        world.error(late),
        ErrorCode::RequestTimedOut,
        "7 is under way"
    );
}

#[test]
fn time_in_which_the_broker_stood_still_counts_for_no_session() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    world.pass(5 * SECOND);
    // The process is stopped for half a minute.
    world.now = world.now + 30 * SECOND;
    world.pass(SECOND);
    for id in &ids {
        assert_eq!(world.heartbeat(id, generation), Ok(()));
    }
}

fn static_member(instance: &str, unique: &str) -> Join {
    Join {
        instance_id: Some(instance.to_owned()),
        may_skip_assignment: true,
        ..member(unique)
    }
}

#[test]
fn a_static_member_that_starts_again_changes_nothing_and_fences_its_predecessor() {
    let mut world = World::new();
    let asked = world.join(static_member("one", "a"));
    let before = world.joined(asked);
    let ids = [before.member_id.clone()];
    let asked = world.sync(sync(&ids[0], before.generation, &ids));
    let assignment = world.synced(asked).assignment;

    let asked = world.join(static_member("one", "b"));
    let after = world.joined(asked);
    assert_eq!(after.generation, before.generation);
    assert_eq!(after.member_id, "one-b");
    assert!(
        after.skip_assignment,
        "it leads, and there is nothing to assign"
    );
    let asked = world.sync(sync("one-b", after.generation, &[]));
    assert_eq!(world.synced(asked).assignment, assignment);
    let old = crate::Committer {
        instance_id: Some("one".to_owned()),
        ..who("one-a", before.generation)
    };
    let commit = world.commit(&old, 1);
    assert_eq!(world.error(commit), ErrorCode::FencedInstanceId);

    world.fail_over();
    assert_eq!(
        world.heartbeat("one-b", after.generation),
        Ok(()),
        "the log knows the new id"
    );
}

#[test]
fn a_rebalance_tells_what_led_to_it() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    world.rebalances.clear();
    world.leave(&ids[1]);
    assert_eq!(world.rebalances, [], "the other one has not joined again");
    world.join(Join {
        member_id: ids[0].clone(),
        ..member("")
    });
    let told = |world: &World| {
        let last = world.rebalances.last().expect("a generation began");
        (last.generation, last.members, last.why())
    };
    let left = format!("{} left", ids[1]);
    assert_eq!(told(&world), (generation + 1, 1, left));
    world.pass(60 * SECOND);
    let silent = format!("{} did not send SyncGroup in time", ids[0]);
    let expired = format!("{} timed out", ids[0]);
    let (generation_now, members, why) = told(&world);
    assert_eq!((generation_now, members), (generation + 2, 0));
    assert!(why == silent || why == expired, "{why}");
}
