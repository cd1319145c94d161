//! Planned changes of leader, which wait until the leader has reported that the successor has
//! caught up.

use std::collections::BTreeMap;

use kuorum_metadata::command::{
    Command, CommandReply, ElectLeaders, ElectionType, Reassign, ReassignPartition,
};
use kuorum_metadata::rpc::HeartbeatRequest;
use kuorum_metadata::rpc::hold::{HoldReport, HoldRequest, Successors};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, LeaderEpoch};
use kuorum_rules::handovers::{self, PendingCommand};
use kuorum_rules::leaders;

use crate::world::{World, ids};

const ELECT: Command = Command::ElectLeaders(ElectLeaders {
    election: ElectionType::Preferred,
    partitions: None,
});
const DRAIN: Command = Command::DrainBroker {
    broker_id: BrokerId(1),
    draining: true,
};

fn reassign(replicas: Option<&str>) -> Command {
    Command::Reassign(Reassign {
        partitions: vec![ReassignPartition {
            topic: "t".to_owned(),
            partition: 0,
            replicas: replicas.map(ids),
        }],
        allow_replication_factor_change: true,
        ..Reassign::default()
    })
}

/// Builds a cluster in which broker 1 supports delaying `acks=1` writes, and leads a partition
/// whose replicas are 2, 1 and 3.
fn world() -> World {
    let mut world = World::with_brokers(4);
    world.topic("t", "1,2,3");
    world.command(&reassign(Some("2,1,3")));
    ask(&mut world);
    world
}

fn leader(world: &World) -> i32 {
    world.partition("t", 0).leader.unwrap().0
}

/// Builds a heartbeat in which broker 1 answers `request` by reporting the followers in
/// `successors` as caught up.
fn naming(world: &World, request: &HoldRequest, successors: &str) -> HeartbeatRequest {
    let successors = Successors {
        leader_epoch: world.partition("t", 0).leader_epoch,
        replicas: ids(successors),
    };
    let mut heartbeat = world.heartbeat(1);
    heartbeat.hold = Some(HoldReport {
        request: Some(request.id),
        partitions: [(world.image.topic("t").unwrap().id, [(0, successors)].into())].into(),
        is_out_of_time: false,
    });
    heartbeat
}

fn send(world: &mut World, heartbeat: &HeartbeatRequest) -> HoldRequest {
    world.send(heartbeat).unwrap().hold.unwrap()
}

fn name(world: &mut World, request: &HoldRequest, successors: &str) -> HoldRequest {
    let heartbeat = naming(world, request, successors);
    send(world, &heartbeat)
}

/// Runs a controller tick and sends a heartbeat from broker 1. Returns the `HoldRequest` in the
/// reply, which lists the partitions whose `acks=1` writes the broker must delay.
fn ask(world: &mut World) -> HoldRequest {
    let mut heartbeat = world.heartbeat(1);
    heartbeat.hold = Some(HoldReport::default());
    send(world, &heartbeat);
    world.tick();
    handovers::review_all(&world.image, &mut world.soft);
    send(world, &heartbeat)
}

#[test]
fn a_drain_or_a_move_follows_the_report_that_names_its_successor() {
    for command in [DRAIN, reassign(Some("2,3"))] {
        let mut world = world();
        world.command(&command);
        let request = ask(&mut world);
        let request = name(&mut world, &request, "3");
        assert_eq!((leader(&world), request.partitions.len()), (1, 1));
        let request = name(&mut world, &request, "2,3");
        assert_eq!((leader(&world), request.partitions.len()), (2, 0));
        assert_eq!(request.metadata_offset, world.image.offset());
        assert!(!world.partition("t", 0).is_reassigning());
    }
}

#[test]
fn a_report_counts_only_while_its_leader_is_certain_to_hold() {
    type Meanwhile = fn(&mut World);
    let rows: [(&str, Meanwhile, i32); 5] = [
        ("at once", |_| {}, 2),
        ("after a newer request", |world| drop(ask(world)), 1),
        ("late", |world| world.pass(2_000), 1),
        (
            "to another controller",
            |world| {
                world.new_controller(2, &BTreeMap::new());
                world.beat(2);
                world.tick();
                handovers::review_all(&world.image, &mut world.soft);
            },
            1,
        ),
        ("after the successor was fenced", |world| world.fence(2), 1),
    ];
    for (when, meanwhile, expected) in rows {
        let mut world = world();
        world.command(&DRAIN);
        let request = ask(&mut world);
        let heartbeat = naming(&world, &request, "2");
        meanwhile(&mut world);
        send(&mut world, &heartbeat);
        assert_eq!(leader(&world), expected, "{when}");
    }
}

#[test]
fn a_report_about_an_earlier_epoch_counts_only_if_its_broker_is_stuck_on_old_metadata() {
    let mut world = world();
    let stuck_at = world.image.offset();
    world.command(&DRAIN);
    let mut request = ask(&mut world);
    for expected in [1, 1, 1, 1, 1, 2] {
        let mut heartbeat = naming(&world, &request, "2,3");
        heartbeat.metadata_offset = stuck_at;
        let report = heartbeat.hold.as_mut().unwrap();
        for named in report
            .partitions
            .values_mut()
            .flat_map(BTreeMap::values_mut)
        {
            named.leader_epoch = LeaderEpoch::UNKNOWN;
        }
        request = send(&mut world, &heartbeat);
        assert_eq!(leader(&world), expected);
        world.pass(1_000);
    }
}

#[test]
fn only_a_sound_leader_that_can_hold_is_awaited() {
    type Event = fn(&mut World);
    let rows: [(&str, Event, i32); 5] = [
        (
            "a follower restarts",
            |world| {
                world.fence(3);
                world.start(3);
            },
            1,
        ),
        ("it is an older broker", |world| drop(world.beat(1)), 2),
        ("it is fenced", |world| world.fence(1), 2),
        (
            "it is damaged",
            |world| {
                let mut heartbeat = world.heartbeat(1);
                heartbeat.hold = Some(HoldReport::default());
                heartbeat.condition.damaged =
                    [(world.image.topic("t").unwrap().id, [0].into())].into();
                send(world, &heartbeat);
            },
            2,
        ),
        (
            "its shutdown is out of time",
            |world| {
                let mut heartbeat = world.heartbeat(1);
                heartbeat.want_shut_down = true;
                heartbeat.hold = Some(HoldReport {
                    is_out_of_time: true,
                    ..HoldReport::default()
                });
                send(world, &heartbeat);
            },
            2,
        ),
    ];
    for (what, event, expected) in rows {
        let mut world = world();
        world.command(&DRAIN);
        ask(&mut world);
        event(&mut world);
        world.tick();
        assert_eq!(leader(&world), expected, "{what}");
    }
}

#[test]
fn an_election_is_refused_unless_its_successor_arrives() {
    for (successors, code, expected) in [
        ("2", ErrorCode::None, 2),
        ("3", ErrorCode::PreferredLeaderNotAvailable, 1),
    ] {
        let mut world = world();
        let pending =
            PendingCommand::begin(&world.image, &mut world.soft, &ELECT, world.now).unwrap();
        assert_eq!(world.soft.holds_mut().take_prompts(), [BrokerId(1)].into());
        let request = ask(&mut world);
        assert!(!pending.is_ready(&world.image, &world.soft));
        name(&mut world, &request, successors);
        assert_eq!(pending.is_ready(&world.image, &world.soft), expected == 2);
        let CommandReply::ElectLeaders(results) = world.command(&ELECT) else {
            panic!("the reply to another command");
        };
        pending.finish(&world.image, &mut world.soft);
        assert_eq!(
            (results[0].outcome.code(), leader(&world)),
            (code, expected)
        );
        assert!(ask(&mut world).partitions.is_empty());
    }
}

#[test]
fn a_cancellation_that_replaces_the_leader_waits_like_an_election() {
    let mut world = World::with_brokers(4);
    world.topic("t", "2,3");
    world.command(&reassign(Some("1,2,4")));
    let (id, epoch) = (
        world.image.topic("t").unwrap().id,
        world.partition("t", 0).partition_epoch,
    );
    let mut joined = kuorum_metadata::record::PartitionChange::of(id, 0, epoch.next(), "");
    joined.isr = Some(ids("1,2,3"));
    world.put(kuorum_metadata::record::MetadataRecord::PartitionChange(
        joined,
    ));
    world.command(&ELECT);
    ask(&mut world);
    world.command(&reassign(None));
    assert_eq!(leader(&world), 1);
    let cancel = reassign(None);
    let pending = PendingCommand::begin(&world.image, &mut world.soft, &cancel, world.now).unwrap();
    let request = ask(&mut world);
    name(&mut world, &request, "2");
    world.command(&cancel);
    pending.finish(&world.image, &mut world.soft);
    assert_eq!(leader(&world), 2);
}

#[test]
fn an_automatic_return_holds_for_a_second_at_growing_intervals() {
    let mut world = world();
    let decision = leaders::rebalance(&world.image, &mut world.soft, 9);
    assert_eq!((decision.response, decision.is_unchanged()), (1, true));
    assert_eq!(
        leaders::rebalance(&world.image, &mut world.soft, 9).response,
        0
    );
    let mut held = String::new();
    let mut request = ask(&mut world);
    for _ in 0..17 {
        held.push(if request.partitions.is_empty() {
            '.'
        } else {
            'H'
        });
        world.pass(1_000);
        request = name(&mut world, &request, "");
    }
    assert_eq!(held, "H..H....H........");
    assert_eq!(world.soft.holds_mut().take_postponed_returns(), 3);
    name(&mut world, &request, "2");
    assert_eq!(leader(&world), 2);
    assert!(!world.soft.holds_mut().has_returns());
}
