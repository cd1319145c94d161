//! Groups whose partitions the coordinator assigns (KIP-848).

use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::TopicId;
use kuorum_protocol::error_code::ErrorCode;

use super::world::{GROUP, World, member, who};
use crate::assignor::{Assignor, Subscriber};
use crate::group::consumer::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::{
    ConsumerSettings, GroupOverrides, Heartbeat, HeartbeatResponse, Kind, Machine, Partitions,
    Response, Settings, State, subscription,
};

const SECOND: Duration = Duration::from_secs(1);

pub fn world() -> (World, TopicId) {
    let mut world = World::new();
    let topic = world.topic("t", 1, 4);
    (world, topic)
}

pub fn of(topic: TopicId, partitions: impl IntoIterator<Item = i32>) -> Partitions {
    let partitions: std::collections::BTreeSet<_> = partitions.into_iter().collect();
    let all = [(topic, partitions)].into_iter();
    all.filter(|(_, partitions)| !partitions.is_empty())
        .collect()
}

pub fn joins(id: &str) -> Heartbeat {
    Heartbeat {
        member_id: id.to_owned(),
        epoch: JOIN_EPOCH,
        client_id: "app".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout_ms: Some(60_000),
        topics: Some(vec!["t".to_owned()]),
        owned: Some(Partitions::new()),
        ..Heartbeat::default()
    }
}

pub fn stays(standing: &HeartbeatResponse) -> Heartbeat {
    Heartbeat {
        member_id: standing.member_id.clone(),
        epoch: standing.epoch,
        client_id: "app".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        ..Heartbeat::default()
    }
}

pub fn has(standing: &HeartbeatResponse, owned: Partitions) -> Heartbeat {
    Heartbeat {
        owned: Some(owned),
        ..stays(standing)
    }
}

/// Two members with two partitions each.
fn two(world: &mut World, topic: TopicId) -> (HeartbeatResponse, HeartbeatResponse) {
    let a = world.stand(joins("a")).unwrap();
    assert_eq!(a.assignment, Some(of(topic, 0..4)));
    let b = world.stand(joins("b")).unwrap();
    assert_eq!(b.assignment, Some(Partitions::new()), "all are taken");
    let a = world.stand(stays(&a)).unwrap();
    let kept = a.assignment.clone().unwrap();
    assert_eq!(kept[&topic].len(), 2);
    let a = world.stand(has(&a, kept)).unwrap();
    let b = world.stand(stays(&b)).unwrap();
    assert_eq!(b.assignment.as_ref().unwrap()[&topic].len(), 2);
    assert_eq!(a.epoch, b.epoch);
    (a, b)
}

#[test]
fn a_partition_moves_only_when_it_was_given_back() {
    let (mut world, topic) = world();
    let a = world.stand(joins("a")).unwrap();
    let b = world.stand(joins("b")).unwrap();
    assert_eq!(
        world.shard.describe(GROUP).unwrap().state,
        State::Reconciling
    );
    let told = world.stand(stays(&a)).unwrap();
    assert_eq!(told.epoch, a.epoch, "it has to give back first");
    for owned in [None, Some(of(topic, 0..4))] {
        let still = world.stand(Heartbeat {
            owned,
            ..stays(&told)
        });
        assert_eq!(still.unwrap().assignment, None);
        let b = world.stand(stays(&b)).unwrap();
        assert_eq!(b.assignment, None, "the first one still has them");
    }
    let a = world.stand(has(&told, told.assignment.clone().unwrap()));
    assert_eq!(a.unwrap().epoch, b.epoch);
    let b = world.stand(stays(&b)).unwrap();
    assert_eq!(b.assignment.unwrap()[&topic].len(), 2);
    assert_eq!(world.shard.describe(GROUP).unwrap().state, State::Stable);
}

/// A heartbeat with an unknown member id, a wrong epoch or an invalid field gets the matching error
/// code.
#[test]
fn who_may_not_speak_is_told_why() {
    let (mut world, topic) = world();
    let (a, _) = two(&mut world, topic);
    let e = a.epoch;
    let beat = |id: &str, epoch| Heartbeat {
        member_id: id.to_owned(),
        epoch,
        ..stays(&a)
    };
    for (said, expected) in [
        (beat("a", e), Ok(())),
        (beat("nobody", e), Err(ErrorCode::UnknownMemberId)),
        (beat("nobody", LEAVE_EPOCH), Err(ErrorCode::UnknownMemberId)),
        (beat("a", e + 1), Err(ErrorCode::FencedMemberEpoch)),
        (beat("a", e - 1), Err(ErrorCode::FencedMemberEpoch)),
        (
            Heartbeat {
                instance_id: Some("one".to_owned()),
                ..beat("a", e)
            },
            Err(ErrorCode::UnknownMemberId),
        ),
        (
            Heartbeat {
                assignor: Some("mine".to_owned()),
                ..beat("a", e)
            },
            Err(ErrorCode::UnsupportedAssignor),
        ),
        (
            Heartbeat {
                expression: Some("t(".to_owned()),
                ..beat("a", e)
            },
            Err(ErrorCode::InvalidRegularExpression),
        ),
        (
            Heartbeat {
                expression: Some("t)|(.*".to_owned()),
                ..beat("a", e)
            },
            Err(ErrorCode::InvalidRegularExpression),
        ),
    ] {
        let before = world.shard.describe_consumer(GROUP);
        let heard = world.stand(said.clone()).map(drop);
        assert_eq!(heard, expected, "{said:?}");
        assert_eq!(world.shard.describe_consumer(GROUP), before, "{said:?}");
    }
    for (id, epoch, expected) in [
        ("a", e, Ok(())),
        ("a", JOIN_EPOCH, Err(ErrorCode::StaleMemberEpoch)),
        ("a", e + 1, Err(ErrorCode::StaleMemberEpoch)),
        ("nobody", e, Err(ErrorCode::UnknownMemberId)),
        ("", -1, Err(ErrorCode::UnknownMemberId)),
    ] {
        let commit = world.commit(&who(id, epoch), 7);
        let heard = world.outcome(commit).unwrap().map(drop);
        assert_eq!(heard, expected, "commit: {id:?} in {epoch}");
        if !id.is_empty() {
            let may = world.shard.may_fetch_offsets(GROUP, Some(id), epoch);
            assert_eq!(may, expected, "fetch: {id:?} in {epoch}");
        }
    }
    assert_eq!(world.shard.may_fetch_offsets(GROUP, None, -1), Ok(()));
}

#[test]
fn what_cannot_be_understood_is_said_in_words() {
    let ok = joins("a");
    let no_id = || Heartbeat::default();
    for (beat, is_fine) in [
        (ok.clone(), true),
        (no_id(), false),
        (
            Heartbeat {
                owned: None,
                ..ok.clone()
            },
            false,
        ),
        (
            Heartbeat {
                topics: None,
                ..ok.clone()
            },
            false,
        ),
        (
            Heartbeat {
                rebalance_timeout_ms: None,
                ..ok.clone()
            },
            false,
        ),
        (
            Heartbeat {
                rack_id: Some(String::new()),
                ..ok.clone()
            },
            false,
        ),
        (
            Heartbeat {
                instance_id: Some(String::new()),
                ..ok.clone()
            },
            false,
        ),
        (
            Heartbeat {
                epoch: LEAVE_EPOCH,
                ..ok.clone()
            },
            true,
        ),
        (
            Heartbeat {
                epoch: STATIC_LEAVE_EPOCH,
                ..ok.clone()
            },
            false,
        ),
        (Heartbeat { epoch: -3, ..ok }, false),
    ] {
        assert_eq!(beat.check().is_ok(), is_fine, "{beat:?}");
    }
}

#[test]
fn a_member_that_did_not_hear_of_its_epoch_is_told_again() {
    let (mut world, topic) = world();
    let first = world.stand(joins("a")).unwrap();
    let again = world.stand(joins("a")).unwrap();
    assert_eq!(again, first, "the first answer was lost");
    let b = world.stand(joins("b")).unwrap();
    let a = world.stand(stays(&first)).unwrap();
    let kept = a.assignment.clone().unwrap();
    let lost = world.stand(has(&a, kept.clone())).unwrap();
    assert!(lost.epoch > a.epoch);
    let full = Heartbeat {
        rebalance_timeout_ms: Some(60_000),
        topics: Some(vec!["t".to_owned()]),
        ..has(&a, kept.clone())
    };
    let heard = world.stand(full).unwrap();
    assert_eq!((heard.epoch, heard.assignment), (lost.epoch, Some(kept)));
    let too_much = has(&a, of(topic, 0..4));
    assert_eq!(world.stand(too_much), Err(ErrorCode::FencedMemberEpoch));
    assert!(world.stand(stays(&b)).is_ok());
    // The member releases all partitions and rejoins with the same id.
    let back = world.stand(joins("a")).unwrap();
    assert_eq!(back.epoch, lost.epoch);
    assert_eq!(back.assignment.unwrap()[&topic].len(), 2);
}

#[test]
fn who_is_silent_or_keeps_what_it_should_give_back_is_replaced() {
    let (mut world, topic) = world();
    let (a, mut b) = two(&mut world, topic);
    for _ in 0..50 {
        world.pass(SECOND);
        b = world.stand(stays(&b)).unwrap();
    }
    assert_eq!(world.stand(stays(&a)), Err(ErrorCode::UnknownMemberId));
    let all = world.shard.describe_consumer(GROUP).unwrap().members;
    assert_eq!((all.len(), &all[0].assigned), (1, &of(topic, 0..4)));

    // The member keeps sending heartbeats but never revokes its partitions.
    let mut c = world.stand(joins("c")).unwrap();
    b = world.stand(has(&b, of(topic, 0..4))).unwrap();
    for _ in 0..59 {
        world.pass(SECOND);
        b = world.stand(stays(&b)).unwrap();
        c = world.stand(stays(&c)).unwrap();
        assert_eq!(c.assignment, None);
    }
    world.pass(2 * SECOND);
    assert_eq!(world.stand(stays(&b)), Err(ErrorCode::UnknownMemberId));
    let c = world.stand(stays(&c)).unwrap();
    assert_eq!(c.assignment, Some(of(topic, 0..4)));
}

#[test]
fn a_group_has_its_own_session_timeout() {
    let (mut world, _) = world();
    world.shard.learn_configs(Arc::new(GroupOverrides {
        session_timeout: Some(55 * SECOND),
        heartbeat_interval: None,
    }));
    world.stand(joins("a")).unwrap();
    for (wait, members) in [(54, 1), (2, 0)] {
        world.pass(wait * SECOND);
        let group = world.shard.describe_consumer(GROUP).unwrap();
        assert_eq!(group.members.len(), members);
    }
}

#[test]
fn a_new_assignment_tells_what_led_to_it() {
    let (mut world, topic) = world();
    let (a, b) = two(&mut world, topic);
    world.topic("t", 1, 6);
    let b = world.stand(stays(&b)).unwrap();
    let leaves = Heartbeat {
        epoch: LEAVE_EPOCH,
        ..stays(&a)
    };
    world.stand(leaves).unwrap();
    world.stand(stays(&b)).unwrap();
    world.pass(46 * SECOND);
    let told = world.rebalances.iter();
    let told: Vec<_> = told.map(|told| (told.members, told.why())).collect();
    let expected = [
        (1, "a joined"),
        (2, "b joined"),
        (2, "a topic changed"),
        (1, "a left"),
        (0, "b timed out"),
    ];
    assert_eq!(
        told,
        expected.map(|(members, why)| (members, why.to_owned()))
    );
    let overview = world.shard.overview_of(GROUP).unwrap();
    assert_eq!(overview.rebalances.count(), 5);
    assert_eq!(overview.state, State::Empty);
}

#[test]
fn a_static_member_finds_its_partitions_again() {
    let (mut world, topic) = world();
    let instance = |beat: Heartbeat| Heartbeat {
        instance_id: Some("one".to_owned()),
        ..beat
    };
    let a = world.stand(instance(joins("a"))).unwrap();
    let epoch = world.shard.describe_consumer(GROUP).unwrap().epoch;
    let taken = world.stand(instance(joins("b")));
    assert_eq!(taken, Err(ErrorCode::UnreleasedInstanceId));
    let stranger = Heartbeat {
        member_id: "b".to_owned(),
        ..instance(stays(&a))
    };
    assert_eq!(world.stand(stranger), Err(ErrorCode::FencedInstanceId));

    let pause = Heartbeat {
        epoch: STATIC_LEAVE_EPOCH,
        ..instance(stays(&a))
    };
    assert_eq!(
        world.stand(pause.clone()).unwrap().epoch,
        STATIC_LEAVE_EPOCH
    );
    world.pass(10 * SECOND);
    world.fail_over();
    let b = world.stand(instance(joins("b"))).unwrap();
    assert_eq!(b.assignment, Some(of(topic, 0..4)));
    let after = world.shard.describe_consumer(GROUP).unwrap();
    assert_eq!((after.epoch, after.members.len()), (epoch, 1));
    assert_eq!(
        world.stand(instance(stays(&a))),
        Err(ErrorCode::FencedInstanceId)
    );

    let pause = Heartbeat {
        member_id: "b".to_owned(),
        ..pause
    };
    world.stand(pause).unwrap();
    world.pass(50 * SECOND);
    assert_eq!(world.shard.describe(GROUP).unwrap().state, State::Empty);
}

#[test]
fn new_topics_and_partitions_are_shared_out_with_the_next_heartbeat() {
    let (mut world, topic) = world();
    let a = world.stand(joins("a")).unwrap();
    world.topic("t", 1, 6);
    let a = world.stand(stays(&a)).unwrap();
    assert_eq!(a.assignment, Some(of(topic, 0..6)));

    let other = world.topic("other-1", 2, 1);
    let expression = Heartbeat {
        expression: Some("other-[0-9]".to_owned()),
        ..stays(&a)
    };
    let a = world.stand(expression).unwrap();
    assert_eq!(
        a.assignment.as_ref().unwrap().get(&other),
        of(other, [0]).get(&other)
    );
    let next = world.topic("other-2", 3, 1);
    world.topic("another-2", 4, 1);
    world.pass(11 * SECOND);
    let a = world.stand(stays(&a)).unwrap();
    let topics: Vec<_> = a.assignment.as_ref().unwrap().keys().copied().collect();
    assert_eq!(topics, [topic, other, next], "the whole name has to match");

    // The topic is deleted and made again under the same name.
    world.topic("t", 9, 1);
    let told = world.stand(stays(&a)).unwrap();
    assert!(!told.assignment.as_ref().unwrap().contains_key(&topic));
    let gave = world.stand(has(&told, told.assignment.clone().unwrap()));
    assert_eq!(gave.unwrap().assignment.unwrap().len(), 3);
}

#[test]
fn without_migration_only_an_empty_group_changes_its_protocol() {
    let (mut world, _) = world();
    world.shard.allow_mixed_groups(false);
    let (_, ids) = world.stable(1);
    assert_eq!(world.stand(joins("a")), Err(ErrorCode::GroupIdNotFound));
    world.leave(&ids[0]);
    let a = world.stand(joins("a")).unwrap();
    let late = world.join(member("late"));
    assert_eq!(world.error(late), ErrorCode::InconsistentGroupProtocol);
    assert_eq!(
        world.heartbeat("a", a.epoch),
        Err(ErrorCode::UnknownMemberId)
    );
    world.fail_over();
    let kind = |world: &World| world.shard.list().next().map(|group| group.kind);
    assert_eq!(kind(&world), Some(Kind::Consumer));
    assert_eq!(world.leave("a"), [Ok(())], "an operator may remove it");
    let (generation, _) = world.stable(1);
    assert_eq!(kind(&world), Some(Kind::Classic));
    world.fail_over();
    assert_eq!(kind(&world), Some(Kind::Classic));
    assert_eq!(world.shard.describe(GROUP).unwrap().generation, generation);
}

#[test]
fn nobody_hears_of_what_is_not_committed() {
    let (mut world, topic) = world();
    let a = world.stand(joins("a")).unwrap();
    world.held = Some(Vec::new());
    let b = world.beat(joins("b"));
    let again = world.beat(joins("b"));
    assert_eq!((world.outcome(b), world.outcome(again)), (None, None));
    world.settle(Ok(()));
    let heard = world.outcome(b);
    assert!(
        matches!(heard, Some(Ok(Response::Heartbeat(_)))),
        "{heard:?}"
    );
    assert_eq!(world.outcome(again), heard);

    let before = world.shard.describe_consumer(GROUP);
    world.held = Some(Vec::new());
    let length = world.log.len();
    let c = world.beat(joins("c"));
    world.settle(Err(ErrorCode::CoordinatorNotAvailable));
    world.log.truncate(length);
    assert_eq!(world.error(c), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(world.shard.describe_consumer(GROUP), before);
    world.fail_over();
    assert_eq!(world.shard.describe_consumer(GROUP), before);
    let a = world.stand(stays(&a)).unwrap();
    assert_eq!(a.assignment.unwrap()[&topic].len(), 2);
}

#[test]
fn a_group_is_full_empty_and_deleted_like_any_other() {
    let mut world = World::with(Settings {
        consumer: ConsumerSettings {
            max_size: 1,
            ..ConsumerSettings::default()
        },
        ..Settings::default()
    });
    world.topic("t", 1, 1);
    let a = world.stand(joins("a")).unwrap();
    assert_eq!(world.stand(joins("b")), Err(ErrorCode::GroupMaxSizeReached));
    world.commit(&who("a", a.epoch), 5);
    let delete = |world: &mut World| {
        let mut fx = crate::Effects::default();
        world.shard.delete(GROUP, 0, &mut fx);
        world.take(fx);
        world.outcome(0).unwrap().map(drop)
    };
    assert_eq!(delete(&mut world), Err(ErrorCode::NonEmptyGroup));
    let described = world.shard.describe(GROUP).unwrap();
    assert_eq!(described.protocol, "uniform");
    let subscribed = subscription::topics(&described.members[0].metadata);
    assert_eq!(subscribed, Some(["t".to_owned()].into()));
    assert!(!described.members[0].assignment.is_empty());
    let leaves = Heartbeat {
        epoch: LEAVE_EPOCH,
        ..stays(&a)
    };
    assert_eq!(world.stand(leaves).unwrap().epoch, LEAVE_EPOCH);
    assert_eq!(world.committed(), Some(5));
    assert_eq!(delete(&mut world), Ok(()));
    assert!(world.shard.is_empty());
    world.fail_over();
    assert!(world.shard.is_empty(), "the log says so too");
}

#[test]
fn an_empty_group_and_its_offsets_expire_after_the_retention() {
    let (mut world, _) = world();
    let a = world.stand(joins("a")).unwrap();
    world.commit(&who("a", a.epoch), 5);
    let leaves = Heartbeat {
        epoch: LEAVE_EPOCH,
        ..stays(&a)
    };
    world.stand(leaves).unwrap();
    for (days, is_there) in [(6, true), (2, false)] {
        for _ in 0..days * 24 * 3600 / 2 {
            world.now = world.now + 2 * SECOND;
            let mut fx = crate::Effects::default();
            world.shard.tick(world.now, &mut fx);
            world.take(fx);
        }
        assert_eq!(world.committed().is_some(), is_there, "{days}");
        assert_eq!(!world.shard.is_empty(), is_there, "{days}");
    }
    world.fail_over();
    assert!(world.shard.is_empty());
}

/// Each row has an assignor, the topics that each member subscribes to, and the number of
/// partitions that each member should receive.
#[test]
fn assignors_share_everything_out_and_evenly() {
    let topic = |n: u128| TopicId(uuid::Uuid::from_u128(n));
    let topics = [(topic(1), 5), (topic(2), 5), (topic(3), 1)].into();
    for (assignor, reads, expected) in [
        (
            Assignor::Uniform,
            vec![vec![1, 2], vec![1, 2], vec![1, 2]],
            vec![4, 3, 3],
        ),
        (Assignor::Uniform, vec![vec![1, 2, 3], vec![1]], vec![6, 5]),
        (
            Assignor::Uniform,
            vec![vec![3], vec![3], vec![1]],
            vec![1, 0, 5],
        ),
        (
            Assignor::Range,
            vec![vec![1, 2], vec![1, 2], vec![1, 2]],
            vec![4, 4, 2],
        ),
        (Assignor::Range, vec![vec![1, 2, 3], vec![1]], vec![9, 2]),
        (
            Assignor::Range,
            vec![vec![3], vec![3], vec![1]],
            vec![1, 0, 5],
        ),
    ] {
        let ids = ["a", "b", "c"];
        let members: Vec<_> = ids
            .iter()
            .zip(&reads)
            .map(|(id, reads)| Subscriber {
                member_id: id,
                topics: reads.iter().map(|n| topic(*n)).collect(),
                ..Subscriber::default()
            })
            .collect();
        let assigned = assignor.assign(&members, &topics);
        let count = |partitions: &Partitions| partitions.values().map(|p| p.len()).sum::<usize>();
        let counts: Vec<_> = assigned.iter().map(count).collect();
        assert_eq!(counts, expected, "{assignor:?} {reads:?}");
        if assignor == Assignor::Range && reads.iter().all(|reads| reads.len() == 2) {
            assert_eq!(assigned[0][&topic(1)], assigned[0][&topic(2)]);
        }
        if assignor == Assignor::Uniform {
            let before: Vec<_> = members
                .iter()
                .zip(&assigned)
                .map(|(member, before)| Subscriber {
                    before: Some(before),
                    ..member.clone()
                })
                .collect();
            assert_eq!(assignor.assign(&before, &topics), assigned, "nothing moves");
        }
    }
}

#[test]
fn the_epoch_grows_with_a_subscription_or_another_assignor() {
    let (mut world, _) = world();
    let subscribing_to_nothing = |id| Heartbeat {
        topics: Some(Vec::new()),
        ..joins(id)
    };
    assert_eq!(world.stand(subscribing_to_nothing("a")).unwrap().epoch, 1);
    let b = world.stand(joins("b")).unwrap();
    assert_eq!(b.epoch, 2);
    assert_eq!(world.stand(subscribing_to_nothing("c")).unwrap().epoch, 2);
    for (assignor, epoch) in [("uniform", 2), ("range", 3)] {
        let wish = Heartbeat {
            assignor: Some(assignor.to_owned()),
            ..stays(&b)
        };
        assert_eq!(world.stand(wish).unwrap().epoch, epoch, "{assignor}");
    }
    let before = world.shard.describe_consumer(GROUP);
    world.fail_over();
    assert_eq!(world.shard.describe_consumer(GROUP), before);
}

#[test]
fn a_member_that_unsubscribes_while_it_revokes_is_told_at_once() {
    let (mut world, _) = world();
    let a = world.stand(joins("a")).unwrap();
    world.stand(joins("b")).unwrap();
    let a = world.stand(stays(&a)).unwrap();
    let unsubscribes = Heartbeat {
        topics: Some(Vec::new()),
        ..stays(&a)
    };
    let told = world.stand(unsubscribes).unwrap();
    assert_eq!(
        (told.epoch, told.assignment),
        (a.epoch, Some(Partitions::new()))
    );
}

/// Member `a` is assigned all four partitions, and then member `b` joins. In each row:
/// - `steps` lists what `a` does next.
/// - `assigned` is the number of partitions in the last assignment that `a` receives.
/// - `is_released` says whether `b` gets its two partitions.
///
/// The step `beat` is a heartbeat that does not list owned partitions. `none`, `half` and `all` are
/// heartbeats that list zero, two and four partitions. `!` marks a full heartbeat.
#[test]
fn a_report_releases_only_partitions_that_the_member_can_no_longer_take() {
    for (steps, assigned, is_released) in [
        ("none!", 4, false),
        ("none none! none", 4, false),
        ("none! all", 2, false),
        ("none! all half", 2, true),
        ("all half!", 2, true),
        ("beat half", 2, true),
        ("none beat half", 2, true),
        ("beat none!", 4, false),
        ("none! failover none!", 4, false),
        ("beat failover none!", 4, false),
        ("all failover half", 2, true),
        ("all failover half!", 4, false),
        ("all failover half! all! half!", 2, true),
        ("none! rejoin", 2, true),
        // If the member never confirms that it owns the partitions, the coordinator eventually asks
        // it to revoke them anyway. The member's next report then counts as the revocation.
        ("none! wait none!", 2, false),
        ("none! wait none! none!", 2, true),
        ("none! beat wait beat none!", 4, false),
        // librdkafka does not acknowledge the revocation of partitions that it never began to
        // consume.
        ("beat beat wait beat", 4, false),
        ("beat beat wait beat beat beat wait beat", 2, false),
        ("all beat wait beat", 2, false),
    ] {
        let (mut world, topic) = world();
        let mut a = world.stand(joins("a")).unwrap();
        let b = world.stand(joins("b")).unwrap();
        let mut group = world.shard.describe_consumer(GROUP).unwrap();
        let half = group.members.remove(0).target;
        let mut told = of(topic, 0..4);
        for step in steps.split(' ') {
            let mut heartbeat = match step.trim_end_matches('!') {
                "beat" => stays(&a),
                "none" => has(&a, Partitions::new()),
                "half" => has(&a, half.clone()),
                "all" => has(&a, of(topic, 0..4)),
                "rejoin" => joins("a"),
                "failover" => {
                    world.fail_over();
                    continue;
                }
                _ => {
                    world.pass(10 * SECOND);
                    continue;
                }
            };
            if step.ends_with('!') {
                heartbeat.rebalance_timeout_ms = Some(60_000);
                heartbeat.topics = Some(vec!["t".to_owned()]);
            }
            a = world.stand(heartbeat).unwrap();
            told = a.assignment.clone().unwrap_or(told);
        }
        let given = world.stand(stays(&b)).unwrap().assignment;
        let found = (told[&topic].len(), given.is_some());
        assert_eq!(found, (assigned, is_released), "{steps}");
    }
}

#[test]
fn the_partitions_of_a_deleted_topic_need_no_acknowledgement() {
    let (mut world, _) = world();
    let a = world.stand(joins("a")).unwrap();
    let recreated = world.topic("t", 9, 1);
    let a = world.stand(has(&a, Partitions::new())).unwrap();
    assert_eq!(a.assignment, Some(of(recreated, [0])));
}
