//! Live groups that move between the classic protocol and KIP-848.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;

use super::clients::{Client, Style, metadata};
use super::consumer::{joins, stays, world};
use super::consumer_orders::{Event, Run};
use super::world::{GROUP, World, member, sync, who};
use crate::group::consumer::LEAVE_EPOCH;
use crate::{
    Committer, Heartbeat, Join, Kind, MigrationError, MigrationPolicy, Protocol, Response, State,
    Sync, subscription,
};

const SECOND: Duration = Duration::from_secs(1);

/// A stable group of six partitions with these members.
fn group(styles: &[Style], are_static: bool) -> Run {
    let clients = styles.iter().enumerate();
    let clients =
        clients.map(|(n, style)| Client::new(*style, are_static.then(|| format!("i{n}"))));
    let mut run = Run::new(clients.collect(), 6);
    run.finish(&[]);
    // Every member has synced, including those whose assignment is unchanged.
    (0..4).for_each(|_| run.round(&[]));
    run
}

fn kind(world: &World) -> Kind {
    world.shard.list().next().unwrap().kind
}

fn shares(run: &Run) -> Vec<BTreeSet<i32>> {
    let clients = run.clients.iter();
    clients.map(|client| client.owned.clone()).collect()
}

/// A static classic member, alone in its group with this assignment. Its id is `one-c`.
fn classic_member(world: &mut World, join: Join, assignment: &[u8]) {
    world.join(Join {
        instance_id: Some("one".to_owned()),
        ..join
    });
    let token = world.sync(Sync {
        assignments: vec![("one-c".to_owned(), Bytes::copy_from_slice(assignment))],
        ..sync("one-c", 1, &[])
    });
    world.synced(token);
}

fn all_four() -> Bytes {
    subscription::assignment(1, &[("t", &(0..4).collect())]).unwrap()
}

fn offering(name: &str, metadata: Bytes, join: Join) -> Join {
    let name = name.to_owned();
    Join {
        protocols: vec![Protocol { name, metadata }],
        ..join
    }
}

#[test]
fn a_rolling_restart_moves_a_group_both_ways_and_fails_no_commit() {
    for classic in [Style::Eager, Style::Cooperative] {
        for (are_static, fails_over) in [(false, false), (true, false), (false, true), (true, true)]
        {
            let case = (classic, are_static, fails_over);
            let mut run = group(&[classic; 3], are_static);
            let up = (0..3).map(|n| Event::Restart(n, Style::Consumer));
            for event in up.chain((0..3).map(|n| Event::Restart(n, classic))) {
                run.step(event);
                for _ in 0..20 {
                    run.round(&[event]);
                    // Fail over only while the group uses KIP-848. A classic group would restart
                    // its rebalance after a failover, which has nothing to do with migration.
                    if fails_over && kind(&run.world) == Kind::Consumer {
                        run.step(Event::FailOver);
                    }
                    for client in &run.clients {
                        assert_eq!(client.fenced, 0, "{case:?} {event:?}");
                        let mut owned = client.owned.iter();
                        let commits = owned.all(|partition| run.may_commit(client, *partition));
                        // Members must always be able to commit the partitions that they own. A
                        // classic group is exempt, because its new generation begins before the
                        // members learn of it.
                        let is_classic = kind(&run.world) == Kind::Classic;
                        assert!(commits || is_classic, "{case:?} {event:?} {client:?}");
                    }
                }
                assert!(run.has_converged(), "{case:?} {event:?} {:?}", run.clients);
                assert!(shares(&run).iter().all(|share| share.len() == 2));
            }
            run.step(Event::FailOver);
            assert!(run.has_converged(), "{case:?}");
        }
    }
}

#[test]
fn static_members_change_their_protocol_without_a_rebalance() {
    let mut run = group(&[Style::Cooperative; 3], true);
    let before = (shares(&run), run.world.rebalances.len());
    for style in [Style::Consumer, Style::Eager] {
        for n in 0..3 {
            run.step(Event::Restart(n, style));
            run.finish(&[]);
            assert_eq!((shares(&run), run.world.rebalances.len()), before);
        }
    }
    assert_eq!(kind(&run.world), Kind::Classic);
    // No member leads, so the coordinator has to notice new partitions.
    run.world.topic("t", 1, 7);
    for _ in 0..20 {
        run.round(&[]);
        run.world.pass(5 * SECOND);
    }
    assert_eq!(shares(&run).iter().flatten().count(), 7);
}

#[test]
fn a_new_coordinator_finishes_the_rebalance_of_a_downgrade() {
    let mut run = group(&[Style::Eager, Style::Consumer], false);
    run.step(Event::Leave(1));
    run.clients.pop();
    let described = run.world.shard.describe(GROUP).unwrap();
    assert_eq!(kind(&run.world), Kind::Classic);
    assert_eq!(described.state, State::PreparingRebalance);
    run.step(Event::FailOver);
    run.finish(&[]);
    assert_eq!(run.clients[0].fenced, 0);
}

#[test]
fn a_downgrade_waits_until_the_classic_members_share_an_epoch() {
    let mut run = group(&[Style::Eager, Style::Cooperative], false);
    let passing = run.world.stand(joins("passing")).unwrap();
    // Let only the first classic member rejoin before the KIP-848 member leaves. The two classic
    // members then have different epochs, so the group must not be downgraded yet.
    (0..3).for_each(|_| run.step(Event::Beat(0)));
    assert!(run.clients[0].epoch > run.clients[1].epoch);
    let leaves = Heartbeat {
        epoch: LEAVE_EPOCH,
        ..stays(&passing)
    };
    run.world.stand(leaves).unwrap();
    assert_eq!(kind(&run.world), Kind::Consumer);
    run.finish(&[]);
    assert_eq!(kind(&run.world), Kind::Classic);
    assert!(run.clients.iter().all(|client| client.fenced == 0));
}

#[test]
fn an_upgrade_keeps_what_a_cooperative_member_has_not_revoked_yet() {
    let (mut world, topic) = world();
    let owning = offering("sticky", metadata(&(0..4).collect()), member("c"));
    let two = subscription::assignment(1, &[("t", &(0..2).collect())]).unwrap();
    classic_member(&mut world, owning, &two);
    let a = world.stand(joins("a")).unwrap();
    assert!(!a.assignment.unwrap().contains_key(&topic));
    assert_eq!(world.commit_to(&who("one-c", 1), &[3]), Ok(()));
}

#[test]
fn an_upgrade_tells_waiting_members_to_join_again() {
    let (mut world, _) = world();
    classic_member(&mut world, member("c"), &all_four());
    let waiting = world.join(member("late"));
    world.stand(joins("a")).unwrap();
    assert_eq!(world.error(waiting), ErrorCode::RebalanceInProgress);
    let members = world.shard.describe(GROUP).unwrap().members;
    let members: Vec<_> = members.iter().map(|m| (&*m.member_id, m.kind)).collect();
    assert_eq!(members, [("a", Kind::Consumer), ("one-c", Kind::Classic)]);
}

#[test]
fn the_policy_and_the_feature_level_decide_which_conversions_happen() {
    use MigrationError::{FeatureLevel, Policy};
    use MigrationPolicy::{Bidirectional, Disabled, Downgrade, Upgrade};
    // Each row has the migration policy, whether the feature level allows mixed groups, and three
    // expectations: the error for a KIP-848 member joining a classic group, the error for a classic
    // member joining a KIP-848 group, and the latter group's type once its KIP-848 member has left.
    for (policy, level_allows, upgrade, entry, after) in [
        (Bidirectional, true, None, None, Kind::Classic),
        (Upgrade, true, None, None, Kind::Consumer),
        (Downgrade, true, Some(Policy), None, Kind::Classic),
        (Disabled, true, Some(Policy), Some(Policy), Kind::Consumer),
        (
            Bidirectional,
            false,
            Some(FeatureLevel),
            Some(FeatureLevel),
            Kind::Consumer,
        ),
    ] {
        let new_world = || {
            let mut settings = World::new().settings;
            settings.consumer.migration_policy = policy;
            let mut world = World::with(settings);
            world.shard.allow_mixed_groups(level_allows);
            world.topic("t", 1, 4);
            world
        };
        let mut world = new_world();
        classic_member(&mut world, member("c"), &all_four());
        assert_eq!(world.shard.migration_obstacle(GROUP, world.now), upgrade);
        let refused = world.stand(joins("a")).err();
        assert_eq!(refused, upgrade.map(|_| ErrorCode::GroupIdNotFound));

        let mut world = new_world();
        world.stand(joins("a")).unwrap();
        assert_eq!(world.shard.migration_obstacle(GROUP, world.now), entry);
        let token = world.join(member("c"));
        let refused = world.outcome(token).unwrap().err();
        assert_eq!(refused, entry.map(|_| ErrorCode::InconsistentGroupProtocol));
        world.leave("a");
        assert_eq!(kind(&world), after, "{policy:?}");
    }
}

#[test]
fn a_group_that_cannot_be_upgraded_is_left_alone() {
    use ErrorCode::{GroupIdNotFound, GroupMaxSizeReached};
    use MigrationError::{CustomAssignor, Malformed, ProtocolType};
    let connect = Join {
        protocol_type: "connect".to_owned(),
        ..member("c")
    };
    let unreadable = offering("range", Bytes::new(), member("c"));
    let custom = offering("stream", metadata(&BTreeSet::new()), member("c"));
    let plain = all_four();
    let with_user_data = b"\0\x01\0\0\0\0\0\0\0\x01x";
    for (join, assignment, obstacle, error) in [
        (connect, &plain[..], Some(ProtocolType), GroupIdNotFound),
        (unreadable, &plain[..], Some(Malformed), GroupIdNotFound),
        (member("c"), &b"x"[..], Some(Malformed), GroupIdNotFound),
        (
            custom,
            &with_user_data[..],
            Some(CustomAssignor),
            GroupIdNotFound,
        ),
        (member("c"), &plain[..], None, GroupMaxSizeReached),
        (member("c"), &with_user_data[..], None, GroupMaxSizeReached),
    ] {
        let mut settings = World::new().settings;
        settings.consumer.max_size = 1;
        let mut world = World::with(settings);
        classic_member(&mut world, join, assignment);
        let before = (world.shard.describe(GROUP), world.log.len());
        assert_eq!(world.stand(joins("a")), Err(error), "{obstacle:?}");
        assert_eq!(world.shard.migration_obstacle(GROUP, world.now), obstacle);
        assert_eq!((world.shard.describe(GROUP), world.log.len()), before);
    }
}

#[test]
fn a_conversion_that_cannot_be_written_is_undone() {
    let (mut world, _) = world();
    classic_member(&mut world, member("c"), &all_four());
    let leaves = Heartbeat {
        epoch: LEAVE_EPOCH,
        ..joins("a")
    };
    for (request, then) in [(joins("a"), Kind::Consumer), (leaves, Kind::Classic)] {
        let before = (kind(&world), world.shard.describe(GROUP));
        let length = world.log.len();
        world.held = Some(Vec::new());
        let token = world.beat(request.clone());
        assert_eq!(world.held.as_ref().unwrap().len(), 1, "one batch");
        world.settle(Err(ErrorCode::CoordinatorNotAvailable));
        world.log.truncate(length);
        assert_eq!(world.error(token), ErrorCode::CoordinatorNotAvailable);
        assert_eq!((kind(&world), world.shard.describe(GROUP)), before);
        world.stand(request).unwrap();
        world.fail_over();
        assert_eq!(kind(&world), then);
    }
}

/// The KIP-848 member `a`, and the classic member `one-c` in generation 1 with all partitions.
fn mixed() -> World {
    let (mut world, _) = world();
    classic_member(&mut world, member("c"), &all_four());
    world.stand(joins("a")).unwrap();
    world
}

#[test]
fn classic_requests_to_a_mixed_group_are_validated() {
    use ErrorCode::{FencedInstanceId, IllegalGeneration, RebalanceInProgress, UnknownMemberId};
    // Each row has a request's member id, instance id and generation, then the error expected from
    // both Heartbeat and SyncGroup, and the result expected from OffsetCommit v8.
    for (id, instance, generation, expected, commit) in [
        ("one-c", None, 1, RebalanceInProgress, Ok(())),
        ("one-c", Some("one"), 1, RebalanceInProgress, Ok(())),
        ("one-c", None, 2, IllegalGeneration, Err(IllegalGeneration)),
        ("one-c", None, 0, IllegalGeneration, Err(IllegalGeneration)),
        ("one-c", Some("two"), 1, UnknownMemberId, Ok(())),
        (
            "other",
            Some("one"),
            1,
            FencedInstanceId,
            Err(UnknownMemberId),
        ),
        ("", Some("one"), 1, FencedInstanceId, Err(UnknownMemberId)),
        ("other", None, 1, UnknownMemberId, Err(UnknownMemberId)),
        (
            "a",
            None,
            2,
            UnknownMemberId,
            Err(ErrorCode::UnsupportedVersion),
        ),
    ] {
        let mut world = mixed();
        let who = Committer {
            instance_id: instance.map(str::to_owned),
            classic_only: true,
            ..who(id, generation)
        };
        let beat = world.shard.heartbeat(GROUP, &who, world.now);
        assert_eq!(beat, Err(expected), "{who:?}");
        let token = world.sync(Sync {
            instance_id: who.instance_id.clone(),
            ..sync(id, generation, &[])
        });
        assert_eq!(world.error(token), expected, "{who:?}");
        assert_eq!(world.commit_to(&who, &[0]), commit, "{who:?}");
    }
}

#[test]
fn joins_to_a_mixed_group_are_validated() {
    use ErrorCode::{FencedInstanceId, InconsistentGroupProtocol, UnknownMemberId};
    let named = |id: &str, instance: Option<&str>| Join {
        member_id: id.to_owned(),
        instance_id: instance.map(str::to_owned),
        ..member("new")
    };
    let connect = Join {
        protocol_type: "connect".to_owned(),
        ..member("new")
    };
    let (nothing, first) = (metadata(&BTreeSet::new()), metadata(&[0].into()));
    for (join, expected) in [
        (named("", None), Ok("new")),
        (named("made-up", None), Ok("made-up")),
        (named("", Some("one")), Ok("new")),
        (named("one-c", Some("one")), Ok("one-c")),
        (named("other", Some("one")), Err(FencedInstanceId)),
        (named("other", Some("two")), Err(UnknownMemberId)),
        (
            offering("range", first, named("evicted", None)),
            Err(UnknownMemberId),
        ),
        (
            offering("sticky", nothing, member("new")),
            Err(InconsistentGroupProtocol),
        ),
        (
            offering("range", Bytes::new(), member("new")),
            Err(InconsistentGroupProtocol),
        ),
        (connect, Err(InconsistentGroupProtocol)),
    ] {
        let mut world = mixed();
        let token = world.join(join.clone());
        let response = world
            .outcome(token)
            .unwrap()
            .map(|response| match response {
                Response::Joined(joined) if joined.leader.is_empty() => joined.member_id,
                other => panic!("{other:?}"),
            });
        assert_eq!(response, expected.map(str::to_owned), "{join:?}");
    }
}

#[test]
fn a_classic_member_expires_by_its_own_timeouts() {
    // The member's session timeout is 10 s, and its rebalance timeout is 60 s.
    for (sends_heartbeats, seconds, why) in [
        (false, 10, "one-c timed out"),
        (true, 60, "one-c did not rejoin in time"),
    ] {
        let mut world = mixed();
        for _ in 0..seconds {
            assert_eq!(world.shard.describe(GROUP).unwrap().members.len(), 2);
            if sends_heartbeats {
                assert_eq!(
                    world.heartbeat("one-c", 1),
                    Err(ErrorCode::RebalanceInProgress)
                );
            }
            world.stand(joins("a")).unwrap();
            world.pass(SECOND);
        }
        assert_eq!(world.heartbeat("one-c", 1), Err(ErrorCode::UnknownMemberId));
        world.stand(joins("a")).unwrap();
        assert_eq!(world.rebalances.last().unwrap().why(), why);
    }
}

#[test]
fn a_classic_member_gets_its_partitions_only_when_they_are_committed() {
    let (mut world, _) = world();
    let elsewhere = Heartbeat {
        topics: Some(Vec::new()),
        ..joins("a")
    };
    world.stand(elsewhere).unwrap();
    world.held = Some(Vec::new());
    let joining = world.join(member("c"));
    let syncing = world.sync(sync("c", 2, &[]));
    assert_eq!(
        (world.outcome(joining), world.outcome(syncing)),
        (None, None)
    );
    world.settle(Ok(()));
    assert_eq!(world.joined(joining).generation, 2);
    assert_eq!(world.synced(syncing).assignment, all_four());
}
