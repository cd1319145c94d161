//! Elections among restarted replicas, any one of which may have been restored from a snapshot.

use std::collections::BTreeMap;

use kuorum_metadata::command::{Command, ElectLeaders, ElectionType};
use kuorum_metadata::record::ConfigResource;
use kuorum_metadata::rpc::HeartbeatRequest;
use kuorum_metadata::rpc::unverified::LogEnd;
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};

use crate::world::{World, home, ids};

/// A cluster whose controller has restarted, and has not heard from any broker since.
fn after_a_power_cut(replicas: &str) -> World {
    let mut world = World::with_brokers(3);
    world.topic("t", replicas);
    set(&mut world, "min.insync.replicas", "2");
    world.new_controller(1, &BTreeMap::new());
    world
}

fn set(world: &mut World, name: &str, value: &str) {
    let topic = ConfigResource::Topic("t".to_owned());
    assert!(world.set(topic, name, Some(value)).is_ok());
}

/// A log is its last epoch, which is negative if it has no records, and its end.
fn heartbeat_with(world: &World, broker: i32, (epoch, end): (i32, i64)) -> HeartbeatRequest {
    let end = LogEnd((epoch >= 0).then_some(LeaderEpoch(epoch)), Offset(end));
    let log = (0, world.partition("t", 0).partition_epoch, end);
    let mut heartbeat = world.heartbeat(broker);
    heartbeat.condition.unverified = [(world.image.topic("t").unwrap().id, vec![log])].into();
    heartbeat
}

fn report(world: &mut World, broker: i32, log: (i32, i64)) {
    world.send(&heartbeat_with(world, broker, log)).unwrap();
    world.tick();
}

fn restart(world: &mut World, broker: i32, log: (i32, i64)) {
    let request = world.request(broker);
    world.register(&request).unwrap();
    report(world, broker, log);
}

fn leader(world: &World) -> Option<i32> {
    world.partition("t", 0).leader.map(|id| id.0)
}

#[test]
fn the_more_complete_of_two_logs_leads() {
    for (what, first, second, expected) in [
        ("the first is an older copy", (0, 100), (0, 200), 2),
        ("the second is an older copy", (0, 200), (0, 100), 1),
        ("equal logs", (0, 200), (0, 200), 1),
        ("a later epoch beats length", (0, 300), (1, 200), 2),
        ("a copy from before the topic", (-1, 0), (0, 1), 2),
        (
            "retention has emptied the current log",
            (0, 100),
            (-1, 200),
            2,
        ),
    ] {
        for replicas in ["1,2,3", "3,1,2"] {
            let mut world = after_a_power_cut(replicas);
            restart(&mut world, 1, first);
            world.fence(2);
            world.fence(3);
            report(&mut world, 1, first);
            assert_eq!(leader(&world), None, "{what}");
            restart(&mut world, 2, second);
            assert_eq!(leader(&world), Some(expected), "{what}");
            assert_eq!(world.partition("t", 0).isr, [BrokerId(expected)], "{what}");
        }
    }
}

#[test]
fn of_two_equal_logs_the_sound_one_leads() {
    for (first_end, expected) in [(200, 2), (201, 1)] {
        let mut world = after_a_power_cut("1,2");
        for (broker, end) in [(1, first_end), (2, 200)] {
            let request = world.request(broker);
            world.register(&request).unwrap();
            let mut heartbeat = heartbeat_with(&world, broker, (0, end));
            let disk = heartbeat.condition.disks.entry(home(broker)).or_default();
            disk.is_full = broker == 1;
            world.send(&heartbeat).unwrap();
        }
        world.tick();
        assert_eq!(leader(&world), Some(expected), "{first_end}");
    }
}

#[test]
fn a_lone_survivor_leads_after_the_wait_and_the_others_are_told() {
    let mut world = after_a_power_cut("1,2,3");
    restart(&mut world, 1, (0, 100));
    for (millis, expected) in [(29_999, None), (1, Some(1))] {
        world.pass(millis);
        report(&mut world, 1, (0, 100));
        assert_eq!(leader(&world), expected);
    }
    assert_eq!(world.partition("t", 0).last_known_elr, ids("2,3"));
}

#[test]
fn what_ends_the_wait_early() {
    let force = |world: &mut World| {
        world.command(&Command::ElectLeaders(ElectLeaders {
            election: ElectionType::Unclean,
            partitions: None,
        }));
    };
    type Row = (&'static str, &'static str, fn(&mut World), Option<i32>);
    let rows: [Row; 5] = [
        ("no other replica", "1", |_| (), Some(1)),
        ("an operator", "1,2,3", force, Some(1)),
        (
            "the topic's policy",
            "1,2,3",
            |it| set(it, "unclean.leader.election.enable", "true"),
            Some(1),
        ),
        (
            "a member that never stopped",
            "1,2,3",
            |it| _ = it.beat(3),
            Some(3),
        ),
        (
            "not a new controller",
            "1,2,3",
            |it| {
                it.new_controller(2, &BTreeMap::new());
                it.open(1);
            },
            None,
        ),
    ];
    for (what, replicas, happen, expected) in rows {
        let mut world = after_a_power_cut(replicas);
        restart(&mut world, 1, (0, 100));
        happen(&mut world);
        world.tick();
        assert_eq!(leader(&world), expected, "{what}");
    }
}

/// The broker registers while a new controller has not heard from the leader, as when the restored
/// node also ran the active controller.
#[test]
fn a_restarted_follower_does_not_stay_in_sync_without_catching_up() {
    let mut world = after_a_power_cut("2,1,3");
    restart(&mut world, 1, (0, 100));
    assert_eq!(world.line("t"), "leader=2 epoch=0 isr=2,1,3");
    world.beat(2);
    world.tick();
    assert_eq!(world.line("t"), "leader=2 epoch=0 isr=2,3");
}
