//! The lifecycle of brokers.

use std::collections::BTreeMap;

use kuorum_metadata::LogState;
use kuorum_metadata::record::{ConfigResource, MetadataRecord, PartitionChange};
use kuorum_metadata::rpc::AssignDirectoriesRequest;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, TopicId};
use kuorum_rules::Decision;
use kuorum_rules::heartbeats::FenceReason;
use kuorum_rules::tick::Ticked;
use uuid::Uuid;

use crate::world::{World, home, ids};

const SESSION: u64 = 9000;
const GRACE: u64 = 250;
/// The shortened grace period, in milliseconds, for a broker whose address refuses connections.
const MIN_DISCONNECT_GRACE: u64 = 50;

fn other_place() -> DirectoryId {
    DirectoryId(Uuid::from_u128(0xfeed))
}

#[test]
fn a_broker_starts_fenced_and_its_epoch_is_the_offset_of_its_registration() {
    let mut world = World::new();
    let request = world.request(1);
    let epoch = world.register(&request).unwrap();
    assert_eq!(epoch, BrokerEpoch(world.image.offset()));
    assert!(world.image.broker(BrokerId(1)).unwrap().fenced);
}

#[test]
fn unfenced_once_it_has_seen_its_own_registration() {
    let mut world = World::new();
    let request = world.request(1);
    world.register(&request).unwrap();
    let mut beat = world.heartbeat(1);
    beat.metadata_offset = beat.broker_epoch.0 - 1;
    assert!(world.send(&beat).unwrap().fenced);
    // To be unfenced, a broker need only have read the metadata log up to its own registration,
    // whose offset is its broker epoch. It need not reach the end of the log.
    beat.metadata_offset = beat.broker_epoch.0;
    assert!(!world.send(&beat).unwrap().fenced);
}

#[test]
fn a_heartbeat_from_before_the_fencing_does_not_unfence() {
    type Step = fn(&mut World);
    let meanwhile: [(&str, Step); 4] = [
        ("nothing", |_| {}),
        ("a long delay", |world| world.pass(3 * SESSION)),
        ("a new controller", |world| {
            world.soft.activate(&world.image, world.now)
        }),
        ("a delayed registration", |world| {
            world
                .soft
                .registered(BrokerId(1), world.epoch(1), world.now)
        }),
    ];
    for (name, step) in meanwhile {
        let mut world = World::with_brokers(1);
        world.topic("t", "1");
        for round in 0..2 {
            let delayed = world.heartbeat(1);
            world.fence(1);
            step(&mut world);
            assert!(world.send(&delayed).unwrap().fenced, "{name}, {round}");
            assert!(world.line("t").starts_with("leader=none"), "{name}");

            // A live broker need not keep up with a log that goes on growing.
            let current = world.heartbeat(1);
            world.start(2 + round);
            assert!(!world.send(&current).unwrap().fenced, "{name}, {round}");
        }
    }
}

#[test]
fn a_broker_that_wants_to_stay_fenced_does() {
    let mut world = World::new();
    let request = world.request(1);
    world.register(&request).unwrap();
    let mut beat = world.heartbeat(1);
    beat.want_fence = true;
    assert!(world.send(&beat).unwrap().fenced);
}

#[test]
fn heartbeats_of_strangers_and_of_the_past_are_refused() {
    let mut world = World::with_brokers(1);
    let mut beat = world.heartbeat(1);
    beat.broker_id = BrokerId(7);
    assert_eq!(
        world.send(&beat).unwrap_err().code,
        ErrorCode::BrokerIdNotRegistered
    );
    let old = world.heartbeat(1);
    world.start(1);
    assert_eq!(
        world.send(&old).unwrap_err().code,
        ErrorCode::StaleBrokerEpoch
    );
}

/// Checks which process may register as broker 1 while an earlier incarnation is registered.
#[test]
fn registration_rows() {
    let rows = [
        // Columns: whether the registration has the same incarnation id, whether it has the same
        // log directory, milliseconds since the last heartbeat, the expected error, and whether a
        // new broker epoch is expected.
        (true, true, 0, ErrorCode::None, false),
        (false, true, 0, ErrorCode::None, true),
        (false, true, SESSION, ErrorCode::None, true),
        (
            false,
            false,
            0,
            ErrorCode::DuplicateBrokerRegistration,
            false,
        ),
        (
            false,
            false,
            SESSION - 1,
            ErrorCode::DuplicateBrokerRegistration,
            false,
        ),
        (false, false, SESSION, ErrorCode::None, true),
    ];
    for (row, (same_incarnation, same_directory, silent, error, new_epoch)) in
        rows.into_iter().enumerate()
    {
        let mut world = World::new();
        let first = world.request(1);
        world.register(&first).unwrap();
        world.beat(1);
        let epoch = world.epoch(1);
        world.pass(silent);
        let mut second = world.request(1);
        if same_incarnation {
            second.incarnation_id = first.incarnation_id;
        }
        if !same_directory {
            second.directories = vec![other_place()];
        }
        let registered = world.register(&second);
        let code = registered.map_or_else(|refusal| refusal.code, |_| ErrorCode::None);
        assert_eq!(code, error, "row {row}");
        assert_eq!(world.epoch(1) != epoch, new_epoch, "row {row}");
    }
}

/// A registration is refused while another process with the same log directory id still has its
/// session stream open, until that session expires. A killed process would have closed the stream,
/// so the newcomer is a copy of the disk, or a host that lost power and restarted before its
/// session expired.
#[test]
fn the_same_directory_is_taken_while_the_session_stream_is_open() {
    let mut world = World::with_brokers(1);
    let one = BrokerId(1);
    world.open(1);
    let again = world.request(1);
    let before = world.epoch(1);
    assert_eq!(
        world.register(&again).unwrap_err().code,
        ErrorCode::DuplicateBrokerRegistration
    );
    world.pass(SESSION - 1);
    assert_eq!(
        world.register(&again).unwrap_err().code,
        ErrorCode::DuplicateBrokerRegistration
    );
    world.pass(1);
    world.register(&again).unwrap();
    assert_ne!(world.epoch(1), before, "its session is over");

    world.beat(1);
    let session = world.open(1);
    let again = world.request(1);
    let before = world.epoch(1);
    assert!(world.register(&again).is_err());
    world.soft.session_closed(one, session, world.now);
    world.register(&again).unwrap();
    assert_ne!(world.epoch(1), before, "its stream has ended");
}

#[test]
fn the_same_incarnation_asking_again_changes_nothing() {
    let mut world = World::with_brokers(1);
    let request = world.request(1);
    world.register(&request).unwrap();
    world.beat(1);
    let before = world.image.clone();
    world.register(&request).unwrap();
    assert_eq!(world.image, before);
}

#[test]
fn a_broken_session_stream_frees_the_id_after_the_grace() {
    let mut world = World::with_brokers(1);
    let session = world.open(1);
    world.soft.session_closed(BrokerId(1), session, world.now);
    let mut request = world.request(1);
    request.directories = vec![other_place()];
    assert!(world.register(&request).is_err());
    world.pass(GRACE);
    assert!(world.register(&request).is_ok());
}

#[test]
fn bad_registrations() {
    let mut world = World::with_brokers(2);
    let mut nowhere = world.request(3);
    nowhere.directories.clear();
    let mut twice = world.request(3);
    twice.directories = vec![home(3), home(3)];
    let mut copied = world.request(3);
    copied.directories = vec![home(2)];
    let mut negative = world.request(3);
    negative.broker_id = BrokerId(-1);
    for request in [nowhere, twice, copied, negative] {
        let refusal = world.register(&request).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidRegistration, "{request:?}");
    }
}

#[test]
fn silence_ends_a_session() {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    world.pass(SESSION - 1);
    world.beat(2);
    assert_eq!(world.tick(), []);
    world.pass(1);
    assert_eq!(
        world.tick(),
        [Ticked::Fenced(BrokerId(1), FenceReason::SessionExpired)]
    );
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2");
}

#[test]
fn streams() {
    let mut world = World::with_brokers(2);
    let fenced = Ticked::Fenced(BrokerId(1), FenceReason::Disconnected);
    let one = BrokerId(1);

    // The session stream breaks but is reopened within the grace period, so the broker must not be
    // fenced.
    let session = world.open(1);
    world.soft.session_closed(one, session, world.now);
    world.pass(GRACE - 1);
    assert_eq!(world.tick(), []);
    let next = world.open(1);
    world.pass(GRACE);
    assert_eq!(world.tick(), []);

    // A late report that the old session stream closed must not fence the broker, which has opened
    // a new stream since.
    world.soft.session_closed(one, session, world.now);
    world.pass(GRACE);
    assert_eq!(world.tick(), []);

    // The broker says goodbye before it closes its session stream, so it is not fenced after the
    // short grace period. Only the session timeout applies.
    world.soft.goodbye(one, world.epoch(1));
    world.soft.session_closed(one, next, world.now);
    world.pass(GRACE);
    assert_eq!(world.tick(), []);

    // The session stream breaks and is not reopened, so the broker is fenced after the grace
    // period.
    let last = world.open(1);
    world.soft.session_closed(one, last, world.now);
    world.pass(GRACE);
    assert_eq!(world.tick(), [fenced]);
}

#[test]
fn a_distant_broker_gets_time_to_reconnect() {
    let (one, fenced) = (BrokerId(1), FenceReason::Disconnected);
    for row @ (round_trip_ms, is_refused, grace) in [
        (0, false, GRACE),
        (150, false, GRACE + 450),
        (150, true, MIN_DISCONNECT_GRACE),
    ] {
        let mut world = World::with_brokers(2);
        let mut heartbeat = world.heartbeat(1);
        heartbeat.condition.round_trip_ms = round_trip_ms;
        world.send(&heartbeat).unwrap();
        let session = world.open(1);
        world.soft.session_closed(one, session, world.now);
        if is_refused {
            world.soft.refused(one, world.epoch(1), world.now);
        }
        world.pass(grace - 1);
        assert_eq!(world.tick(), [], "{row:?}");
        world.pass(1);
        assert_eq!(world.tick(), [Ticked::Fenced(one, fenced)], "{row:?}");
    }
}

#[test]
fn a_silent_broker_is_reported_before_it_is_fenced() {
    let silent = |world: &World| -> Vec<(i32, u128)> {
        let ids = (1..=3).map(BrokerId);
        ids.filter_map(|id| {
            let reason = world.soft.silent_for(&world.image, id, world.now)?;
            Some((id.0, reason.as_millis()))
        })
        .collect()
    };
    let mut world = World::with_brokers(3);
    let [one, _, _] = [1, 2, 3].map(|id| world.open(id));
    assert_eq!(silent(&world), []);

    // Broker 1 is killed, which ends its stream. Broker 2 is frozen, so its stream stays open.
    world.soft.session_closed(BrokerId(1), one, world.now);
    world.pass(1);
    assert_eq!(silent(&world), [(1, 1)]);
    world.pass(GRACE);
    world.tick();
    assert_eq!(silent(&world), [], "1 is fenced, which says more");
    world.pass(SESSION / 2);
    world.beat(3);
    assert_eq!(silent(&world), [(2, u128::from(SESSION / 2 + GRACE + 1))]);

    // Right after a failover no broker counts as silent, although none has contacted the new
    // controller yet.
    world.new_controller(2, &BTreeMap::new());
    assert_eq!(silent(&world), []);
    world.pass(GRACE);
    world.beat(3);
    assert_eq!(silent(&world), [(2, u128::from(GRACE))]);
}

#[test]
fn who_said_goodbye_holds_its_id_no_longer() {
    let mut world = World::with_brokers(1);
    let one = BrokerId(1);
    let session = world.open(1);
    let mut elsewhere = world.request(1);
    elsewhere.directories = vec![other_place()];

    world.soft.goodbye(one, world.epoch(1));
    assert_eq!(
        world.register(&elsewhere).unwrap_err().code,
        ErrorCode::DuplicateBrokerRegistration,
        "its stream is still open"
    );
    world.soft.session_closed(one, session, world.now);
    let before = world.epoch(1);
    world.register(&elsewhere).unwrap();
    assert_ne!(world.epoch(1), before);
}

#[test]
fn the_last_member_keeps_its_place() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.fence(2);
    world.fence(3);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
    world.fence(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.start(2);
    world.start(3);
    assert_eq!(
        world.line("t"),
        "leader=none epoch=1 isr=1",
        "only 1 has everything"
    );
    world.start(1);
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
}

#[test]
fn a_fast_restart_is_another_replica() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let request = world.request(1);
    world.register(&request).unwrap();
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2,3");
    world.beat(1);
    assert_eq!(
        world.line("t"),
        "leader=2 epoch=1 isr=2,3",
        "it joins by catching up"
    );
}

#[test]
fn a_fast_restart_of_a_follower_leaves_the_leader_alone() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.start(3);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1,2");
}

#[test]
fn a_fast_restart_of_the_only_member_leads_again_under_a_new_epoch() {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    world.fence(2);
    let request = world.request(1);
    world.register(&request).unwrap();
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.beat(1);
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
}

#[test]
fn all_killed_at_once_the_first_to_return_leads() {
    for order in [
        [1, 2, 3],
        [1, 3, 2],
        [2, 1, 3],
        [2, 3, 1],
        [3, 1, 2],
        [3, 2, 1],
    ] {
        let mut world = World::with_brokers(3);
        world.topic("t", "1,2,3");
        for broker in 1..=3 {
            let session = world.open(broker);
            world
                .soft
                .session_closed(BrokerId(broker), session, world.now);
        }
        world.pass(GRACE);
        world.tick();
        assert_eq!(world.line("t"), "leader=none epoch=1 isr=1,2,3");
        world.start(order[0]);
        let first = order[0];
        assert_eq!(
            world.line("t"),
            format!("leader={first} epoch=2 isr={first}")
        );
        world.start(order[1]);
        world.start(order[2]);
        assert_eq!(
            world.line("t"),
            format!("leader={first} epoch=2 isr={first}")
        );
    }
}

#[test]
fn all_six_processes_killed_at_once_and_one_machine_lost() {
    // After the crash the metadata still shows all brokers as unfenced, and the new controller has
    // had no heartbeat yet. The leader, broker 1, never returns, and must be replaced when its
    // session expires.
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.new_controller(2, &BTreeMap::new());
    world.start(2);
    world.start(3);
    assert_eq!(
        world.line("t"),
        "leader=1 epoch=0 isr=1,2,3",
        "1 may be alive"
    );
    world.pass(SESSION - 1);
    world.beat(2);
    world.beat(3);
    world.pass(1);
    world.tick();
    assert_eq!(
        world.line("t"),
        "leader=2 epoch=1 isr=2,3",
        "what 2 and 3 have is complete"
    );
}

/// All replicas are down, and broker 1 returns first. Whether it is elected depends on how complete
/// it reports its log to be. Each row is run twice: with broker 1 as the last ISR member, and with
/// broker 1 outside the ISR of a topic that allows unclean elections.
#[test]
fn what_is_left_of_a_log_decides_who_leads() {
    let leads = "leader=1 epoch=2 isr=1";
    let rows = [
        (LogState::Intact, leads, leads, ""),
        (LogState::New, leads, "leader=none epoch=1 isr=2", "1"),
        (LogState::Behind, "leader=none epoch=1 isr=", leads, ""),
        (
            LogState::Empty,
            "leader=none epoch=1 isr=",
            "leader=none epoch=1 isr=2",
            "1",
        ),
    ];
    for (state, last, outside, empty) in rows {
        for (replicas, unclean, expected) in [("1,2", "false", last), ("2,1", "true", outside)] {
            let mut world = World::with_brokers(2);
            let topic = world.topic("t", replicas);
            let resource = ConfigResource::Topic("t".to_owned());
            world.set(resource, "unclean.leader.election.enable", Some(unclean));
            for broker in ids(replicas).into_iter().rev() {
                world.fence(broker.0);
            }
            world.pass(SESSION);
            let mut request = world.request(1);
            request.logs.insert(topic, 0, state);
            world.register(&request).unwrap();
            world.beat(1);
            world.tick();
            assert_eq!(world.line("t"), expected, "{state:?}, unclean={unclean}");
            if unclean == "true" {
                assert_eq!(world.partition("t", 0).unfilled, ids(empty), "{state:?}");
            }
        }
    }
}

#[test]
fn not_intact_leaves_the_isr() {
    let mut world = World::with_brokers(3);
    let topic = world.topic("t", "1,2,3");
    for broker in 1..=3 {
        let session = world.open(broker);
        world
            .soft
            .session_closed(BrokerId(broker), session, world.now);
    }
    world.pass(GRACE);
    world.tick();
    let mut request = world.request(1);
    request.logs.insert(topic, 0, LogState::Behind);
    world.register(&request).unwrap();
    world.beat(1);
    assert_eq!(
        world.line("t"),
        "leader=none epoch=1 isr=2,3",
        "1 must not lead"
    );
    world.start(3);
    assert_eq!(world.line("t"), "leader=3 epoch=2 isr=3");
}

#[test]
fn not_intact_leaves_even_as_the_last_member() {
    let mut world = World::with_brokers(2);
    let topic = world.topic("t", "1,2");
    world.fence(2);
    world.fence(1);
    let mut request = world.request(1);
    request.logs.insert(topic, 0, LogState::Behind);
    world.register(&request).unwrap();
    world.beat(1);
    world.start(2);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=");
    assert_eq!(
        world.partition("t", 0).last_known_elr,
        ids("1"),
        "for the operator to know"
    );
    // An operator who accepts the loss can force the election.
    world.set(
        ConfigResource::Topic("t".to_owned()),
        "unclean.leader.election.enable",
        Some("true"),
    );
    world.tick();
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
    assert_eq!(world.partition("t", 0).last_known_elr, []);
}

/// If a replica without its log became leader, its followers would truncate their entire logs.
#[test]
fn a_replica_without_its_log_leads_only_when_nobody_may_have_more() {
    for is_same_directory in [true, false] {
        let mut world = World::with_brokers(3);
        let topic = world.topic("t", "1,2,3");
        world.set(
            ConfigResource::Topic("t".to_owned()),
            "unclean.leader.election.enable",
            Some("true"),
        );
        for broker in [3, 2, 1] {
            world.fence(broker);
        }
        world.pass(SESSION);
        let mut request = world.request(1);
        request.logs.insert(topic, 0, LogState::Empty);
        if !is_same_directory {
            request.directories = vec![other_place()];
        }
        world.register(&request).unwrap();
        world.beat(1);
        world.tick();
        assert_eq!(world.line("t"), "leader=none epoch=1 isr=");
        assert_eq!(world.partition("t", 0).unfilled, ids("1"));
        world.start(2);
        assert_eq!(world.line("t"), "leader=2 epoch=2 isr=2");
        assert_eq!(
            world.partition("t", 0).unfilled,
            ids("1"),
            "until it is in sync"
        );
    }
}

/// An operator moved the log to another directory while the broker was down, so no records are
/// lost.
#[test]
fn a_log_that_was_moved_did_not_begin_with_nothing() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    for broker in [3, 2, 1] {
        world.fence(broker);
    }
    world.pass(SESSION);
    assert!(world.partition("t", 0).directory(BrokerId(1)).is_some());
    let mut request = world.request(1);
    request.directories = vec![other_place()];
    world.register(&request).unwrap();
    assert_eq!(world.partition("t", 0).last_known_elr, ids("1"));
    assert_eq!(world.partition("t", 0).unfilled, []);
}

/// A broker starts once with a log directory unreadable, and then again with the directory intact.
/// Its replica must keep its place in the ISR, and lead again after the second start.
#[test]
fn a_replica_whose_directory_was_away_leads_again() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    for broker in [3, 2, 1] {
        world.fence(broker);
    }
    world.pass(SESSION);
    let mut request = world.request(1);
    request.directories = vec![other_place()];
    request.some_offline = true;
    world.register(&request).unwrap();
    world.beat(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.fence(1);
    world.pass(SESSION);
    for broker in [2, 1] {
        assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
        world.start(broker);
    }
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
}

/// Broker 3 was down when the partition was created, so its replica has no records. After a power
/// cut it is the first to return. It must not be elected, even if unclean elections are allowed.
#[test]
fn a_replica_that_never_had_anything_waits_for_the_others() {
    let mut world = World::with_brokers(3);
    world.fence(3);
    world.topic("t", "1,2,3");
    assert_eq!(world.partition("t", 0).unfilled, ids("3"));
    world.set(
        ConfigResource::Topic("t".to_owned()),
        "unclean.leader.election.enable",
        Some("true"),
    );
    for broker in [2, 1] {
        world.fence(broker);
    }
    world.pass(SESSION);
    world.start(3);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.start(1);
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
}

/// Broker 3 had lost power but was not fenced yet when the partition was created. It is therefore
/// in the initial ISR, although it has no log. When it returns, it must not be elected ahead of the
/// other replicas.
#[test]
fn a_replica_that_was_never_made_waits_for_the_others() {
    let mut world = World::with_brokers(3);
    let topic = world.topic("t", "1,2,3");
    let resource = ConfigResource::Topic("t".to_owned());
    world.set(resource, "unclean.leader.election.enable", Some("true"));
    for broker in [3, 2, 1] {
        world.fence(broker);
    }
    world.pass(SESSION);
    let mut request = world.request(3);
    request.logs.insert(topic, 0, LogState::New);
    world.register(&request).unwrap();
    world.beat(3);
    world.tick();
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.start(1);
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
}

#[test]
fn a_wiped_broker_is_not_intact() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.fence(3);
    world.fence(2);
    world.fence(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.pass(SESSION);
    let mut request = world.request(1);
    request.directories = vec![other_place()];
    world.register(&request).unwrap();
    world.beat(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=");
}

/// Creates broker 2 with two directories, and topics that it leads. Their replicas are not assigned
/// to a directory yet.
fn two_directories(topics: &[&str]) -> (World, Vec<TopicId>) {
    let mut world = World::with_brokers(1);
    let mut request = world.request(2);
    request.directories = vec![home(2), other_place()];
    world.register(&request).unwrap();
    world.beat(2);
    let topics = topics.iter().map(|name| world.topic(name, "2,1")).collect();
    (world, topics)
}

fn assign(world: &mut World, broker: i32, places: &[(TopicId, DirectoryId)]) {
    let assignments = places.iter().map(|(topic, place)| (*topic, 0, *place));
    let request = AssignDirectoriesRequest {
        broker_id: BrokerId(broker),
        broker_epoch: world.epoch(broker),
        assignments: assignments.collect(),
    };
    let decision = kuorum_rules::brokers::assign_directories(&world.image, &world.soft, &request);
    world.commit(decision.unwrap());
}

#[test]
fn an_offline_directory_gives_up_its_leaders() {
    let (mut world, topics) = two_directories(&["here", "there"]);
    assign(
        &mut world,
        2,
        &[(topics[0], home(2)), (topics[1], other_place())],
    );
    let mut beat = world.heartbeat(2);
    beat.offline_directories = vec![other_place()];
    world.send(&beat).unwrap();
    assert_eq!(world.line("here"), "leader=2 epoch=0 isr=2,1");
    assert_eq!(world.line("there"), "leader=1 epoch=1 isr=1");
    let settled = world.image.clone();
    world.send(&beat).unwrap();
    assert_eq!(world.image, settled, "it is said once");
}

/// A log directory that went offline because its disk hung, without losing data, is online again
/// once the broker reports that it responds.
#[test]
fn a_directory_that_answers_again_is_online() {
    let (mut world, topics) = two_directories(&["here", "there"]);
    assign(
        &mut world,
        2,
        &[(topics[0], home(2)), (topics[1], other_place())],
    );
    world.fence(1);
    let mut beat = world.heartbeat(2);
    beat.offline_directories = vec![other_place()];
    world.send(&beat).unwrap();
    assert_eq!(world.line("there"), "leader=none epoch=1 isr=2");
    let mut beat = world.heartbeat(2);
    beat.online_again = vec![other_place()];
    world.send(&beat).unwrap();
    world.tick();
    assert_eq!(world.line("there"), "leader=2 epoch=2 isr=2");
    let settled = world.image.clone();
    world.send(&beat).unwrap();
    assert_eq!(world.image, settled, "it is said once");
    // Reporting another broker's directory changes nothing.
    beat.online_again = vec![home(1)];
    world.send(&beat).unwrap();
    assert_eq!(world.image, settled);
}

#[test]
fn a_replica_assigned_to_a_failed_directory_stops_leading() {
    let (mut world, topics) = two_directories(&["here", "there"]);
    let mut beat = world.heartbeat(2);
    beat.offline_directories = vec![other_place()];
    world.send(&beat).unwrap();
    assert_eq!(
        world.line("there"),
        "leader=2 epoch=0 isr=2,1",
        "nobody knows yet"
    );
    let places = [(topics[0], home(2)), (topics[1], other_place())];
    assign(&mut world, 2, &places);
    assert_eq!(world.line("here"), "leader=2 epoch=0 isr=2,1");
    assert_eq!(world.line("there"), "leader=1 epoch=1 isr=1");
    let settled = world.image.clone();
    assign(&mut world, 2, &places);
    assert_eq!(world.image, settled, "it is said once");
    // The broker restarts with both directories.
    let mut request = world.request(2);
    request.directories = vec![home(2), other_place()];
    world.register(&request).unwrap();
    world.beat(2);
    assert_eq!(world.line("there"), "leader=1 epoch=1 isr=1");
}

/// A directory fails while a replica's log in it is still empty. The replica stops leading, but
/// stays in the ISR because it has lost no records.
#[test]
fn a_replica_lost_before_anything_was_in_it_is_intact() {
    let (mut world, topics) = two_directories(&["t"]);
    world.fence(1);
    assert_eq!(world.line("t"), "leader=2 epoch=0 isr=2");
    let mut beat = world.heartbeat(2);
    beat.offline_directories = vec![other_place()];
    world.send(&beat).unwrap();
    assign(&mut world, 2, &[(topics[0], DirectoryId::LOST)]);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=2");
    let mut request = world.request(2);
    request.directories = vec![home(2)];
    world.register(&request).unwrap();
    world.beat(2);
    assert_eq!(
        world.line("t"),
        "leader=none epoch=1 isr=2",
        "it has no log yet"
    );
    assign(&mut world, 2, &[(topics[0], home(2))]);
    world.tick();
    assert_eq!(world.line("t"), "leader=2 epoch=2 isr=2");
}

#[test]
fn a_controlled_shutdown_waits_for_those_who_must_know() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let mut leave = world.heartbeat(1);
    leave.want_shut_down = true;
    assert!(!world.send(&leave).unwrap().may_shut_down);
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2,3");
    let moved = world.image.offset();
    assert!(
        !world.send(&leave).unwrap().may_shut_down,
        "2 and 3 have not seen it"
    );
    world.beat(2);
    let mut behind = world.heartbeat(3);
    behind.metadata_offset = moved - 1;
    world.send(&behind).unwrap();
    assert!(
        !world.send(&leave).unwrap().may_shut_down,
        "3 has not seen it"
    );
    world.beat(3);
    let reply = world.send(&leave).unwrap();
    assert!(reply.may_shut_down && reply.fenced);
    assert!(world.image.broker(BrokerId(1)).unwrap().fenced);
    assert!(
        world.send(&leave).unwrap().may_shut_down,
        "asked again, the same answer"
    );
}

#[test]
fn a_broker_that_is_leaving_is_not_unfenced_again() {
    let mut world = World::with_brokers(2);
    let mut leave = world.heartbeat(1);
    leave.want_shut_down = true;
    world.send(&leave).unwrap();
    world.beat(2);
    assert!(world.send(&leave).unwrap().may_shut_down);
    assert!(world.beat(1).fenced);
    world.start(1);
}

#[test]
fn the_only_member_leads_until_it_is_gone() {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    world.fence(2);
    world.start(2);
    let mut leave = world.heartbeat(1);
    leave.want_shut_down = true;
    world.send(&leave).unwrap();
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
    assert!(!world.send(&leave).unwrap().may_shut_down);
    world.fence(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
}

#[test]
fn nobody_is_let_go_whom_a_leader_still_counts_on() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    // After a failover, only broker 3 contacts the new controller, and asks to shut down. It must
    // wait, because the leader has not been heard from and still counts it in the ISR.
    world.new_controller(2, &BTreeMap::new());
    let mut leave = world.heartbeat(3);
    leave.want_shut_down = true;
    assert!(!world.send(&leave).unwrap().may_shut_down);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1,2,3", "not yet");
    assert!(!world.send(&leave).unwrap().may_shut_down, "1 waits for it");
    world.beat(1);
    world.beat(2);
    world.tick();
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1,2");
    world.beat(1);
    world.beat(2);
    world.send(&leave).unwrap();
    world.beat(1);
    world.beat(2);
    assert!(world.send(&leave).unwrap().may_shut_down);
}

#[test]
fn a_leader_that_is_leaving_does_not_keep_members_that_are_out() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.fence(3);
    // Broker 2 dies together with the controller. The leader, broker 1, then asks to shut down, and
    // must not hand the partition to broker 2.
    world.new_controller(2, &BTreeMap::new());
    let mut leave = world.heartbeat(1);
    leave.want_shut_down = true;
    world.send(&leave).unwrap();
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1,2");
    world.pass(SESSION - 1);
    assert!(!world.send(&leave).unwrap().may_shut_down);
    world.pass(1);
    assert_eq!(
        world.tick(),
        [Ticked::Fenced(BrokerId(2), FenceReason::SessionExpired)]
    );
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
    assert!(!world.send(&leave).unwrap().may_shut_down);
}

#[test]
fn a_new_controller_fences_nobody_and_still_notices_a_death() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.pass(SESSION - 1);
    for broker in 1..=3 {
        world.beat(broker);
    }
    world.pass(SESSION - 1);
    // Broker 1 dies together with the controller. The new controller must give it a full session
    // timeout before fencing it.
    world.new_controller(2, &BTreeMap::new());
    assert_eq!(world.tick(), []);
    world.pass(2000);
    world.beat(2);
    world.beat(3);
    assert_eq!(world.tick(), [], "a full session for everybody");
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1,2,3");
    world.pass(SESSION - 2000);
    assert_eq!(
        world.tick(),
        [Ticked::Fenced(BrokerId(1), FenceReason::SessionExpired)]
    );
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2,3");
}

#[test]
fn a_session_follows_the_heartbeat_interval_unless_it_is_set() {
    use std::time::Duration;

    use kuorum_rules::heartbeats::{Heartbeats, Timings};

    for (set, interval_ms, fenced_after) in [
        (None, Some(500), 2_000),
        (None, Some(20), 2_000),
        (None, Some(2_000), 6_000),
        (None, None, 9_000),
        (Some(1_000), Some(500), 1_000),
        (Some(30_000), Some(500), 30_000),
    ] {
        let mut world = World::with_brokers(1);
        world.soft = Heartbeats::new(Timings {
            session_timeout: set.map(Duration::from_millis),
            ..Timings::default()
        });
        let mut heartbeat = world.heartbeat(1);
        heartbeat.interval_ms = interval_ms;
        world.send(&heartbeat).unwrap();
        world.pass(fenced_after - 1);
        assert_eq!(world.tick(), [], "{set:?}, {interval_ms:?}");
        world.pass(1);
        let fenced = Ticked::Fenced(BrokerId(1), FenceReason::SessionExpired);
        assert_eq!(world.tick(), [fenced], "{set:?}, {interval_ms:?}");
    }
}

/// Columns of the table:
/// - `case`: the name of the case.
/// - `stalls`: one pair for each stall of the controller. The first number is the time that really
///   passes, and the second is the stall length that the controller measures, both in milliseconds.
/// - `is_heard`: whether the broker sends a heartbeat after the first stall.
/// - `left`: the milliseconds expected to remain of the broker's session after the last stall.
#[test]
fn after_a_stall_of_the_controller_a_silent_broker_gets_one_more_session() {
    use std::time::Duration;

    use kuorum_rules::heartbeats::{Heartbeats, Timings};

    for (case, stalls, is_heard, left) in [
        ("a long stall", &[(6_900, 5_000)][..], false, 2_000),
        ("measured too short", &[(4_000, 100)], false, 2_000),
        (
            "two in one silence",
            &[(1_900, 100), (1_500, 100)],
            false,
            600,
        ),
        (
            "the second is long",
            &[(200, 100), (6_000, 5_000)],
            false,
            1_000,
        ),
        ("two silences", &[(1_900, 100), (1_500, 100)], true, 2_000),
    ] {
        let mut world = World::with_brokers(1);
        world.soft = Heartbeats::new(Timings {
            session_timeout: Some(Duration::from_secs(2)),
            ..Timings::default()
        });
        world.beat(1);
        for (at, (passed, stall)) in stalls.iter().enumerate() {
            world.pass(*passed);
            world.soft.stalled(Duration::from_millis(*stall), world.now);
            if is_heard && at == 0 {
                world.beat(1);
            }
        }
        world.pass(left - 1);
        assert_eq!(world.tick(), [], "{case}");
        world.pass(1);
        let fenced = Ticked::Fenced(BrokerId(1), FenceReason::SessionExpired);
        assert_eq!(world.tick(), [fenced], "{case}");
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "a long stall")]
fn mutation_of_the_session_after_a_stall_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::StallGrantsNoSession),
        after_a_stall_of_the_controller_a_silent_broker_gets_one_more_session,
    );
}

#[test]
fn a_broker_that_died_with_the_controller_is_fenced_on_connection_refused() {
    let (one, two) = (BrokerId(1), BrokerId(2));
    let missing = |world: &World| -> Vec<BrokerId> {
        let missing = world.soft.missing(&world.image);
        missing.into_iter().map(|(id, _)| id).collect()
    };
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    world.new_controller(2, &BTreeMap::new());
    world.beat(3);
    assert_eq!(missing(&world), [one, two]);

    // Brokers 1 and 2 refuse connections. Broker 2 still sends a heartbeat, because it was
    // restarted or the refusal came from the network.
    for broker in [one, two] {
        let epoch = world.image.broker(broker).unwrap().epoch;
        world.soft.refused(broker, epoch, world.now);
    }
    assert_eq!(missing(&world), [], "asked once is enough");
    world.pass(GRACE - 1);
    world.beat(2);
    assert_eq!(world.tick(), []);
    world.pass(1);
    assert_eq!(world.tick(), [Ticked::Fenced(one, FenceReason::Refused)]);
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2,3");
    world.pass(SESSION - 2);
    world.beat(3);
    assert_eq!(world.tick(), [], "2 has a session like everybody");
    assert_eq!(missing(&world), []);
}

#[test]
fn a_refused_connection_does_not_fence_a_live_broker_or_its_successor() {
    let mut world = World::with_brokers(2);
    world.new_controller(2, &BTreeMap::new());
    let epoch = world.image.broker(BrokerId(1)).unwrap().epoch;
    // A refused connection must not fence broker 1 if the broker sent a heartbeat while the
    // controller's connection attempt was in flight.
    world.pass(GRACE);
    world.beat(1);
    world.soft.refused(BrokerId(1), epoch, world.now);
    // Broker 2 registers a new incarnation while the controller's connection attempt to the old one
    // is in flight. The refusal must not fence the new incarnation.
    let before = world.image.broker(BrokerId(2)).unwrap().epoch;
    let again = world.request(2);
    world.register(&again).unwrap();
    world.soft.refused(BrokerId(2), before, world.now);
    world.pass(GRACE);
    assert_eq!(world.tick(), []);
}

fn break_stream(world: &mut World, broker: i32) {
    let session = world.open(broker);
    world
        .soft
        .session_closed(BrokerId(broker), session, world.now);
}

fn refuse(world: &mut World, broker: i32) {
    let epoch = world.epoch(broker);
    world.soft.refused(BrokerId(broker), epoch, world.now);
}

#[test]
fn a_broken_stream_and_an_address_that_refuses_are_a_death() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let epoch = world.epoch(1);
    break_stream(&mut world, 1);
    assert_eq!(
        world.soft.missing(&world.image),
        [(BrokerId(1), epoch)],
        "its host is asked at once"
    );
    refuse(&mut world, 1);
    assert_eq!(world.soft.missing(&world.image), []);
    world.pass(MIN_DISCONNECT_GRACE - 1);
    // A heartbeat that was sent before the broker died arrives late. It must not prevent the
    // fencing.
    world.beat(1);
    assert_eq!(world.tick(), []);
    world.pass(1);
    assert_eq!(
        world.tick(),
        [Ticked::Fenced(BrokerId(1), FenceReason::Disconnected)]
    );
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2,3");
    assert!(world.beat(1).fenced, "so was this one");

    // The broker was alive after all, and has not noticed that its session stream broke. Once the
    // full grace period has passed, its next heartbeat unfences it.
    world.pass(GRACE - MIN_DISCONNECT_GRACE);
    assert!(!world.beat(1).fenced);

    // A broker that notices the broken stream opens a new one.
    break_stream(&mut world, 2);
    refuse(&mut world, 2);
    world.pass(MIN_DISCONNECT_GRACE);
    assert_eq!(world.tick().len(), 1);
    assert!(world.beat(2).fenced);
    world.open(2);
    assert!(!world.beat(2).fenced);
    break_stream(&mut world, 2);
    refuse(&mut world, 2);
    world.open(2);
    world.pass(GRACE);
    assert_eq!(world.tick(), []);
}

#[test]
fn whoever_is_killed_together_with_the_leader_is_not_elected() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let dies = |world: &mut World, broker| {
        break_stream(world, broker);
        refuse(world, broker);
    };
    dies(&mut world, 1);
    world.pass(MIN_DISCONNECT_GRACE - 1);
    assert_eq!(world.tick(), []);
    dies(&mut world, 2);
    world.pass(1);
    assert_eq!(world.tick().len(), 1);
    assert_eq!(world.line("t"), "leader=3 epoch=1 isr=2,3");

    // If all replicas are killed together, none leaves the ISR.
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    for broker in 1..=3 {
        dies(&mut world, broker);
        world.pass(MIN_DISCONNECT_GRACE / 5);
        assert_eq!(world.tick(), []);
    }
    for _ in 0..10 {
        world.pass(MIN_DISCONNECT_GRACE / 5);
        world.tick();
    }
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1,2,3");
}

#[test]
fn one_broker_is_fenced_per_decision_the_longest_silent_first() {
    let mut world = World::with_brokers(2);
    world.pass(1);
    world.beat(1);
    world.pass(SESSION);
    assert_eq!(
        world
            .soft
            .next_deadline(&world.image)
            .map(|at| at <= world.now.monotonic),
        Some(true)
    );
    assert_eq!(
        world.tick(),
        [
            Ticked::Fenced(BrokerId(2), FenceReason::SessionExpired),
            Ticked::Fenced(BrokerId(1), FenceReason::SessionExpired)
        ]
    );
}

#[test]
fn a_living_broker_is_not_forgotten() {
    use kuorum_metadata::command::{Command, CommandReply};
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    let forget = |world: &mut World, id| {
        let reply = world.command(&Command::UnregisterBroker {
            broker_id: BrokerId(id),
        });
        let CommandReply::UnregisterBroker(outcome) = reply else {
            panic!("the reply to another command");
        };
        outcome.code()
    };
    assert_eq!(forget(&mut world, 1), ErrorCode::InvalidRequest);
    assert_eq!(forget(&mut world, 9), ErrorCode::BrokerIdNotRegistered);
    world.start(3);
    assert_eq!(forget(&mut world, 3), ErrorCode::InvalidRequest, "it lives");
    world.fence(1);
    world.fence(3);
    assert_eq!(
        forget(&mut world, 1),
        ErrorCode::InvalidRequest,
        "it holds a replica"
    );
    assert_eq!(forget(&mut world, 3), ErrorCode::None);
    assert!(world.image.broker(BrokerId(3)).is_none());
    assert_eq!(forget(&mut world, 3), ErrorCode::BrokerIdNotRegistered);
}

#[test]
fn a_broken_stream_is_cleared_by_the_next_heartbeat() {
    let mut world = World::with_brokers(1);
    world.topic("t", "1");
    let session = world.open(1);
    world.soft.session_closed(BrokerId(1), session, world.now);
    world.pass(GRACE);
    world.tick();
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    assert!(!world.beat(1).fenced);
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
    world.pass(GRACE);
    assert_eq!(
        world.tick(),
        [],
        "it is not fenced a second time for the same stream"
    );
}

#[test]
fn an_unclean_election_waits_for_a_member_that_is_starting() {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    let resource = ConfigResource::Topic("t".to_owned());
    world.set(resource, "unclean.leader.election.enable", Some("true"));
    world.fence(2);
    world.start(2);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
    let request = world.request(1);
    world.register(&request).unwrap();
    world.tick();
    assert_eq!(
        world.line("t"),
        "leader=none epoch=1 isr=1",
        "1 is about to return with everything"
    );
    // Broker 1 dies again before it is unfenced. Once its session expires, the unclean election
    // stops waiting for it and picks broker 2.
    world.pass(SESSION);
    world.beat(2);
    world.tick();
    assert_eq!(world.line("t"), "leader=2 epoch=2 isr=2");
}

#[test]
fn a_broker_without_any_directory_leads_nothing_and_gets_nothing() {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    let mut beat = world.heartbeat(1);
    beat.offline_directories = vec![home(1)];
    world.send(&beat).unwrap();
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2");
    world.topic("u", "1,2");
    assert_eq!(world.line("u"), "leader=2 epoch=0 isr=2");
}

/// Creates these topics on brokers 1 and 2. Then follower 2 dies, leader 1 dies as the only ISR
/// member, and only the out-of-sync broker 2 returns.
fn only_the_incomplete_one_is_alive(world: &mut World, topics: &[&str]) {
    for topic in topics {
        world.topic(topic, "1,2");
    }
    world.fence(2);
    world.fence(1);
    world.start(2);
}

#[test]
fn a_clean_topic_stays_offline_and_remembers_its_isr() {
    let mut world = World::with_brokers(2);
    only_the_incomplete_one_is_alive(&mut world, &["bank-transfers"]);
    assert_eq!(world.line("bank-transfers"), "leader=none epoch=1 isr=1");
    for _ in 0..10 {
        world.pass(1000);
        world.beat(2);
        assert_eq!(world.tick(), []);
    }
    world.start(1);
    assert_eq!(world.line("bank-transfers"), "leader=1 epoch=2 isr=1");
    assert_eq!(
        world.partition("bank-transfers", 0).last_unclean_epoch,
        None
    );
}

#[test]
fn the_unclean_policy_counts_from_the_moment_it_is_changed() {
    let policy = "unclean.leader.election.enable";
    let topic = |name: &str| ConfigResource::Topic(name.to_owned());
    // Each row has the resource on which unclean elections are enabled, and the topics that must
    // get a leader in the same metadata entry as that config change.
    let rows = [
        (topic("telemetry-logs"), "telemetry-logs"),
        (ConfigResource::ClusterDefault, "telemetry-logs,other"),
    ];
    for (resource, led) in rows {
        let mut world = World::with_brokers(2);
        let names = ["telemetry-logs", "other", "bank-transfers"];
        only_the_incomplete_one_is_alive(&mut world, &names);
        world.set(topic("bank-transfers"), policy, Some("false"));
        let entries = world.log.len();
        assert!(world.set(resource.clone(), policy, Some("true")).is_ok());
        assert_eq!(world.log.len(), entries + 1, "one decision, one entry");
        for name in names {
            let partition = world.partition(name, 0);
            let epoch = match led.split(',').any(|led| led == name) {
                true => {
                    assert_eq!(world.line(name), "leader=2 epoch=2 isr=2", "{resource:?}");
                    Some(partition.leader_epoch)
                }
                false => {
                    assert_eq!(
                        world.line(name),
                        "leader=none epoch=1 isr=1",
                        "{resource:?}"
                    );
                    None
                }
            };
            assert_eq!(partition.last_unclean_epoch, epoch, "{resource:?} {name}");
        }
        // The complete replica returns as a follower, in a leader epoch higher than any in its log.
        world.start(1);
        assert_eq!(world.line("telemetry-logs"), "leader=2 epoch=2 isr=2");
        assert_eq!(world.line("bank-transfers"), "leader=1 epoch=2 isr=1");
    }
}

#[test]
fn the_unclean_policy_counts_when_a_broker_returns() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let resource = ConfigResource::Topic("t".to_owned());
    world.set(resource, "unclean.leader.election.enable", Some("true"));
    world.fence(3);
    world.fence(2);
    world.fence(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    world.start(3);
    assert_eq!(world.line("t"), "leader=3 epoch=2 isr=3");
}

/// Two brokers die and time out together. The second must not be elected in place of the first,
/// only to be fenced next.
#[test]
fn nobody_who_is_due_to_be_fenced_is_elected() {
    for (isr, expected) in [("1", "isr=1"), ("1,2", "isr=1,2")] {
        let mut world = World::with_brokers(3);
        world.topic("t", "1,2");
        let resource = ConfigResource::Topic("t".to_owned());
        world.set(resource, "unclean.leader.election.enable", Some("true"));
        if isr == "1" {
            world.fence(2);
            world.start(2);
        }
        world.pass(SESSION / 2);
        world.beat(1);
        world.beat(2);
        world.pass(SESSION / 2);
        world.beat(3);
        world.pass(SESSION / 2);
        let fenced = |id| Ticked::Fenced(BrokerId(id), FenceReason::SessionExpired);
        assert_eq!(world.tick(), [fenced(1), fenced(2)]);
        assert_eq!(world.line("t"), format!("leader=none epoch=1 {expected}"));
    }
}

#[test]
fn a_missing_log_without_a_recorded_directory_leaves_the_elr() {
    let rows = [
        (LogState::Intact, "leader=1 epoch=0 isr=1 elr=3"),
        (LogState::New, "leader=1 epoch=0 isr=1"),
    ];
    for (state, expected) in rows {
        let mut world = World::with_brokers(3);
        let topic = world.topic("t", "1,2,3");
        let resource = ConfigResource::Topic("t".to_owned());
        world.set(resource, "min.insync.replicas", Some("2"));
        world.fence(2);
        world.fence(3);
        let epoch = world.partition("t", 0).partition_epoch.next();
        let unrecorded = MetadataRecord::PartitionChange(PartitionChange {
            directories: Some(vec![DirectoryId::ZERO; 3]),
            ..PartitionChange::of(topic, 0, epoch, "test")
        });
        world.commit(Decision {
            records: vec![unrecorded],
            response: (),
        });
        assert_eq!(world.partition("t", 0).directory(BrokerId(3)), None);
        let mut request = world.request(3);
        request.logs.insert(topic, 0, state);
        world.register(&request).unwrap();
        assert_eq!(world.line("t"), expected, "{state:?}");
    }
}

#[test]
fn a_lower_minimum_empties_the_elr_in_the_same_entry() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let resource = ConfigResource::Topic("t".to_owned());
    world.set(resource.clone(), "min.insync.replicas", Some("2"));
    world.fence(2);
    world.fence(3);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1 elr=3");
    let entries = world.log.len();
    world.set(resource.clone(), "min.insync.replicas", Some("1"));
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
    assert_eq!(world.log.len(), entries + 1);
    // Raising the minimum does not return replica 3 to the ELR, because it may lack committed
    // records by now.
    world.set(resource, "min.insync.replicas", Some("3"));
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
}

#[test]
fn the_minimum_of_another_controller_counts_too() {
    let mut world = World::with_brokers(3);
    let file = |min: &str| BTreeMap::from([("min.insync.replicas".to_owned(), min.to_owned())]);
    world.new_controller(2, &file("2"));
    for broker in 1..=3 {
        world.beat(broker);
    }
    world.topic("t", "1,2,3");
    world.fence(2);
    world.fence(3);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1 elr=3");
    world.new_controller(3, &file("1"));
    world.tick();
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
}

#[test]
fn a_controlled_shutdown_below_the_minimum_stays_electable() {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    let resource = ConfigResource::Topic("t".to_owned());
    world.set(resource, "min.insync.replicas", Some("2"));
    let mut leave = world.heartbeat(1);
    leave.want_shut_down = true;
    world.send(&leave).unwrap();
    assert_eq!(world.line("t"), "leader=2 epoch=1 isr=2 elr=1");
    world.beat(2);
    assert!(world.send(&leave).unwrap().may_shut_down);
    world.fence(2);
    world.start(1);
    assert_eq!(world.line("t"), "leader=1 epoch=3 isr=1 elr=2");
}

#[test]
fn who_is_not_intact_leaves_the_elr_and_is_remembered_while_nobody_leads() {
    let mut world = World::with_brokers(3);
    let topic = world.topic("t", "1,2,3");
    let resource = ConfigResource::Topic("t".to_owned());
    world.set(resource.clone(), "min.insync.replicas", Some("2"));
    world.fence(2);
    world.fence(3);
    let lose = |world: &mut World, broker| {
        let mut request = world.request(broker);
        request.logs.insert(topic, 0, LogState::Behind);
        world.register(&request).unwrap();
        world.beat(broker);
    };
    let known = |world: &World| world.partition("t", 0).last_known_elr.clone();
    // While the partition has a leader, the last known ELR stays empty.
    lose(&mut world, 3);
    assert_eq!(world.line("t"), "leader=1 epoch=0 isr=1");
    assert_eq!(known(&world), []);
    // Set up a power failure of brokers 1 and 3, in which both lose their unflushed records.
    world.set(resource.clone(), "min.insync.replicas", Some("1"));
    world.fence(3);
    world.set(resource.clone(), "min.insync.replicas", Some("2"));
    let mut record = world.partition("t", 0).to_record(topic, 0);
    record.isr = ids("1,3");
    world.put(MetadataRecord::Partition(record));
    world.start(3);
    world.fence(3);
    world.fence(1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1 elr=3");
    lose(&mut world, 3);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
    assert_eq!(known(&world), ids("3"));
    lose(&mut world, 1);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=");
    assert_eq!(known(&world), ids("3,1"));
    // While unclean elections are disabled, even the last known leader is not elected.
    world.start(2);
    assert_eq!(world.line("t"), "leader=none epoch=1 isr=");
    world.set(resource, "unclean.leader.election.enable", Some("true"));
    assert_eq!(world.line("t"), "leader=1 epoch=2 isr=1");
    assert_eq!(known(&world), []);
}

#[test]
fn a_forgotten_broker_brings_nothing_back() {
    for (same_directory, line) in [
        (true, "leader=1 epoch=2 isr=1"),
        (false, "leader=none epoch=1 isr="),
    ] {
        let mut world = World::with_brokers(2);
        world.topic("t", "1,2");
        world.fence(2);
        world.fence(1);
        let broker_epoch = world.epoch(1);
        world.put(MetadataRecord::UnregisterBroker {
            broker_id: BrokerId(1),
            broker_epoch,
        });
        assert_eq!(world.line("t"), "leader=none epoch=1 isr=1");
        let mut request = world.request(1);
        if !same_directory {
            request.directories = vec![other_place()];
        }
        world.register(&request).unwrap();
        world.beat(1);
        assert_eq!(
            world.line("t"),
            line,
            "the same directory: {same_directory}"
        );
    }
}

fn drain(world: &mut World, broker: i32, draining: bool) -> ErrorCode {
    use kuorum_metadata::command::{Command, CommandReply};
    let reply = world.command(&Command::DrainBroker {
        broker_id: BrokerId(broker),
        draining,
    });
    let CommandReply::DrainBroker(outcome) = reply else {
        panic!("the reply to another command");
    };
    outcome.code()
}

#[test]
fn draining_takes_leadership_and_outlives_restarts_and_controllers() {
    let mut world = World::with_brokers(3);
    world.topic("a", "1,2,3");
    world.topic("b", "2,1,3");
    world.topic("c", "1");
    assert_eq!(drain(&mut world, 9, true), ErrorCode::BrokerIdNotRegistered);
    assert_eq!(drain(&mut world, 1, true), ErrorCode::None);
    assert_eq!(world.line("a"), "leader=2 epoch=1 isr=1,2,3");
    assert_eq!(world.line("b"), "leader=2 epoch=0 isr=2,1,3");
    assert_eq!(
        world.line("c"),
        "leader=1 epoch=0 isr=1",
        "nobody else could"
    );
    let settled = world.image.clone();
    assert_eq!(drain(&mut world, 1, true), ErrorCode::None);
    assert_eq!(world.image, settled, "it is said once");
    // New partitions and preferred leader elections also avoid the drained broker.
    world.topic("d", "1,2");
    assert_eq!(world.line("d"), "leader=2 epoch=0 isr=1,2");
    let given = kuorum_rules::leaders::rebalance(&world.image, &mut world.soft, 10);
    assert_eq!(given.response, 0);
    // The broker stays drained across its own restart and a controller failover.
    world.start(1);
    world.new_controller(2, &BTreeMap::new());
    for broker in 1..=3 {
        world.beat(broker);
    }
    world.tick();
    assert!(world.image.broker(BrokerId(1)).unwrap().draining);
    assert_eq!(world.line("d"), "leader=2 epoch=0 isr=2");
    // The drained broker has left the ISR, so it is not elected when the others are fenced.
    world.fence(2);
    world.fence(3);
    assert_eq!(world.line("d"), "leader=none epoch=1 isr=2");
    world.start(2);
    assert_eq!(world.line("d"), "leader=2 epoch=2 isr=2");
    assert_eq!(drain(&mut world, 1, false), ErrorCode::None);
    assert!(!world.image.broker(BrokerId(1)).unwrap().draining);
}
