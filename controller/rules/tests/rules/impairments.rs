//! Tests that a replica that is damaged, on a full disk or unreachable gives up its leadership, and
//! is elected only as a last resort.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::command::{Command, Reassign, ReassignPartition};
use kuorum_metadata::record::{
    ConfigResource, LeaderRecoveryState, MetadataRecord, PartitionChange,
};
use kuorum_metadata::rpc::condition::{DiskCondition, HangVerdict, SyncStatus};
use kuorum_metadata::rpc::{AlterPartition, AlterPartitionRequest};
use kuorum_protocol::{BrokerId, Offset};
use kuorum_rules::restarts::{LeaderReturn, at_risk};
use kuorum_rules::{brokers, isr, leaders};

use crate::world::{World, home, ids};

fn cluster(brokers: i32, replicas: &str) -> World {
    let mut world = World::with_brokers(brokers);
    world.topic("a", replicas);
    let topic = ConfigResource::Topic("a".to_owned());
    assert!(world.set(topic, "min.insync.replicas", Some("2")).is_ok());
    world
}

/// Sends a heartbeat in which `broker` reports its own faults. `faults` lists the faults of all
/// brokers, each prefixed with the broker's id, as in `1:damaged 2:full 3:1`. Here `3:1` means that
/// broker 3 cannot reach broker 1.
fn report(world: &mut World, broker: i32, faults: &str) {
    let mut beat = world.heartbeat(broker);
    let (condition, prefix) = (&mut beat.condition, format!("{broker}:"));
    for fault in faults.split(' ').filter_map(|it| it.strip_prefix(&prefix)) {
        match fault {
            "paused" => return,
            "damaged" => {
                condition.damaged = [(world.image.topic("a").unwrap().id, [0].into())].into()
            }
            "full" => condition.disks.entry(home(broker)).or_default().is_full = true,
            "fast" => _ = condition.syncs.insert(home(broker), SyncStatus::InTime),
            "idle" => _ = condition.syncs.insert(home(broker), SyncStatus::Idle),
            "late" => _ = condition.syncs.insert(home(broker), SyncStatus::Late),
            "hung" => _ = condition.syncs.insert(home(broker), SyncStatus::Hung),
            "saturated-by-1" => condition.saturated.extend(ids("1")),
            "lagging" => beat.metadata_offset = 0,
            "no-files" => condition.lacks_descriptors = true,
            "drained" => {
                let drained = brokers::drain(&world.image, &world.soft, beat.broker_id, true);
                assert!(world.commit(drained).is_ok());
            }
            peers => condition.unreachable.extend(ids(peers)),
        }
    }
    world.send(&beat).unwrap();
}

fn run(world: &mut World, seconds: usize, faults: &str) {
    for _ in 0..seconds {
        world.pass(1_000);
        for broker in 1..=world.image.brokers().count() {
            report(world, broker as i32, faults);
        }
        world.tick();
    }
}

fn leader(world: &World, topic: &str) -> i32 {
    world.partition(topic, 0).leader.unwrap().0
}

#[test]
fn the_most_suitable_replica_leads() {
    // Columns:
    // - `brokers`: the number of brokers.
    // - `replicas`: the partition's replicas. The first is the initial leader.
    // - `faults`: what each broker reports. `3:1` means that broker 3 cannot reach broker 1.
    // - `expected`: the leader afterwards.
    // - `cut_off`: the brokers that the controller should blame for the failed links.
    let rows = [
        (3, "1,2,3", "1:damaged", 2, ""),
        (3, "1,2,3", "1:full 2:damaged", 3, ""),
        (3, "1,2,3", "1:full 2:full 3:full", 1, ""),
        (3, "1,2,3", "1:full 2:drained 3:full", 2, ""),
        (3, "1,2,3", "1:no-files", 1, ""),
        (3, "1,2,3", "1:lagging", 1, ""),
        (3, "1", "1:no-files", 1, ""),
        (3, "1", "1:damaged", 1, ""),
        (3, "1,2,3", "2:1 3:1", 2, "1"),
        (3, "1,2,3", "1:2,3", 2, "1"),
        (3, "1,2,3", "2:1 3:1 1:2,3", 2, "1"),
        (3, "1,2,3", "3:1", 1, ""),
        (3, "1,2,3", "1:2,3 2:saturated-by-1", 1, ""),
        (5, "1,2,3", "4:1 5:1 2:saturated-by-1", 1, ""),
        (3, "1,2,3", "3:1 1:3", 1, ""),
        (3, "1,2,3", "3:1,2", 1, "3"),
        (3, "1,2,3", "2:1 3:1 1:paused", 1, ""),
        (3, "1,3", "3:1,2", 1, "3"),
        (2, "1,2", "2:1", 2, ""),
        (5, "1,2,3", "1:2 2:1 3:1,2 4:1,2 5:1,2", 3, "1,2"),
    ];
    for row @ (brokers, replicas, faults, expected, cut_off) in rows {
        let mut world = cluster(brokers, replicas);
        run(&mut world, 6, faults);
        assert_eq!(leader(&world, "a"), expected, "{row:?}");
        assert_eq!(world.partition("a", 0).isr, ids(replicas), "{row:?}");
        let found = world.soft.impairments().links().cut_off();
        assert!(found.iter().eq(&ids(cut_off)), "{row:?}: {found:?}");
        assert!(leaders::rebalance(&world.image, &mut world.soft, 9).is_unchanged());
    }
}

#[test]
fn only_an_unreachable_leader_yields_to_a_replica_outside_the_isr() {
    let rows = [
        ("1:damaged", "3", "leader=1 epoch=0 isr=1 elr=3"),
        ("2:1 3:1", "3", "leader=3 epoch=1 isr=3,1"),
        ("2:1 3:1", "", "leader=1 epoch=0 isr=1"),
    ];
    for (faults, elr, expected) in rows {
        let mut world = cluster(3, "1,2,3");
        let id = world.image.topic("a").unwrap().id;
        let epoch = world.partition("a", 0).partition_epoch.next();
        world.put(MetadataRecord::PartitionChange(PartitionChange {
            isr: Some(ids("1")),
            elr: Some(ids(elr)),
            ..PartitionChange::of(id, 0, epoch, "")
        }));
        run(&mut world, 4, faults);
        assert_eq!(world.line("a"), expected, "{faults}");
    }
}

#[test]
fn transactions_are_coordinated_away_from_a_broken_link() {
    let mut world = cluster(3, "1,2,3");
    world.topic("__transaction_state", "1,2,3");
    run(&mut world, 4, "2:1");
    assert_eq!(leader(&world, "__transaction_state"), 3);
    assert_eq!(leader(&world, "a"), 1);
}

/// When all links fail together, the controller may see the links to one broker fail first or
/// recover last. It must not conclude that only this broker is cut off.
#[test]
fn nobody_is_blamed_when_all_links_fail_and_recover_at_about_the_same_time() {
    let mut world = cluster(3, "1,2,3");
    let steps = [
        (1, "2:1 3:1"),
        (8, "1:2,3 2:1,3 3:1,2"),
        (2, "2:1 3:1"),
        (8, ""),
    ];
    for (seconds, faults) in steps {
        for broker in [1, 2, 3].repeat(seconds) {
            world.pass(333);
            report(&mut world, broker, faults);
            world.tick();
        }
        assert_eq!(world.line("a"), "leader=1 epoch=0 isr=1,2,3", "{faults}");
    }
    assert!(world.soft.impairments().links().down().is_empty());
}

#[test]
fn a_broker_that_resumes_after_a_pause_is_not_blamed() {
    let mut world = cluster(3, "1,2,3");
    run(&mut world, 5, "1:paused 2:1 3:1");
    run(&mut world, 1, "2:1 3:1");
    run(&mut world, 2, "");
    assert_eq!(world.line("a"), "leader=1 epoch=0 isr=1,2,3");
}

#[test]
fn a_new_controller_moves_nothing_between_impaired_replicas() {
    let (mut world, faults) = (cluster(3, "1,2,3"), "1:full 2:full 3:full");
    run(&mut world, 1, faults);
    world.new_controller(2, &BTreeMap::new());
    world.open(2);
    for broker in 1..=3 {
        report(&mut world, broker, faults);
        assert!(world.tick().is_empty());
    }
}

#[test]
fn leadership_returns_only_after_a_lasting_cure() {
    for faults in ["1:damaged", "1:full", "2:1 3:1"] {
        let mut world = cluster(3, "1,2,3");
        let mut returns = LeaderReturn::new(Duration::from_secs(5));
        let mut pass = |world: &mut World, seconds, faults| {
            for _ in 0..seconds {
                run(world, 1, faults);
                let returned = returns.step(&world.image, &mut world.soft, world.now.monotonic, 9);
                world.commit(returned);
            }
        };
        for _ in 0..5 {
            pass(&mut world, 4, faults);
            pass(&mut world, 4, "");
        }
        world.new_controller(2, &BTreeMap::new());
        pass(&mut world, 20, faults);
        assert_eq!(world.line("a"), "leader=2 epoch=1 isr=1,2,3", "{faults}");
        pass(&mut world, 12, "");
        assert_eq!(world.line("a"), "leader=1 epoch=2 isr=1,2,3", "{faults}");
    }
}

#[test]
fn a_sound_broker_may_not_stop_beside_an_impaired_one() {
    let rows = [
        ("1:damaged", "2,3"),
        ("2:1 3:1", "2,3"),
        ("1:full 2:full 3:full", ""),
    ];
    for (faults, waiting) in rows {
        let mut world = cluster(3, "1,2,3");
        run(&mut world, 4, faults);
        let found = at_risk(&world.image, world.soft.impairments(), |_| false, 1);
        assert!(found.keys().eq(&ids(waiting)), "{faults}: {found:?}");
    }
}

#[test]
fn a_reassignment_keeps_a_sound_copy() {
    // The partition has the replicas 1, 2 and 3, and replica 1 is damaged. Columns:
    // - `down`: the brokers that are fenced.
    // - `target`: the replicas that the reassignment asks for.
    // - `expected`: the partition's replicas afterwards.
    let rows = [
        ("", "1", "1,2,3"),
        ("", "1,2", "1,2"),
        ("2", "1", "1,2,3"),
        ("2,3", "1", "1"),
    ];
    for row @ (down, target, expected) in rows {
        let mut world = cluster(3, "1,2,3");
        run(&mut world, 1, "1:damaged");
        ids(down).iter().for_each(|broker| world.fence(broker.0));
        report(&mut world, 1, "1:damaged");
        reassign(&mut world, target);
        assert_eq!(world.partition("a", 0).replicas, ids(expected), "{row:?}");
    }
}

fn reassign(world: &mut World, target: &str) {
    world.command(&Command::Reassign(Reassign {
        partitions: vec![ReassignPartition {
            topic: "a".to_owned(),
            partition: 0,
            replicas: Some(ids(target)),
        }],
        allow_replication_factor_change: true,
        throttle: None,
        validate_only: false,
        all_or_nothing: false,
    }));
}

#[test]
fn a_move_that_drops_the_leader_elects_the_most_suitable_replica() {
    let rows = [
        ("", 2),
        ("2:full", 3),
        ("2:drained", 3),
        ("2:lagging", 3),
        ("2:lagging 3:lagging", 2),
    ];
    for (faults, expected) in rows {
        let mut world = cluster(3, "1,2,3");
        run(&mut world, 7, faults);
        reassign(&mut world, "2,3");
        assert_eq!(leader(&world, "a"), expected, "{faults}");
    }
}

#[test]
fn a_broker_that_lags_the_metadata_is_elected_last_until_it_catches_up() {
    for (lag_seconds, cured_seconds, expected) in [(3, 0, 2), (7, 0, 3), (7, 1, 2)] {
        let mut world = cluster(3, "1,2,3");
        run(&mut world, lag_seconds, "2:lagging");
        run(&mut world, cured_seconds, "");
        report(&mut world, 1, "1:full");
        world.tick();
        assert_eq!(
            leader(&world, "a"),
            expected,
            "{lag_seconds} s, {cured_seconds} s"
        );
    }
}

#[test]
fn a_hung_disk_gives_up_only_what_a_member_that_syncs_in_time_can_take() {
    use HangVerdict::{Dispensable, Needed, Shared};
    // Topic `a` is on brokers 1, 2 and 3. Columns:
    // - `replicas`: the replicas of a second topic, `b`.
    // - `faults`: the disk status that each broker reports.
    // - `verdict`: the controller's expected verdict on broker 1's disk.
    // - `leaders`: the expected leaders of `a` and `b` while that disk is still online.
    let rows = [
        ("1,2,3", "1:late 2:fast 3:fast", None, [1, 1]),
        ("1,2,3", "1:hung 2:fast 3:fast", Some(Dispensable), [1, 1]),
        ("1,2,3", "1:hung 2:hung 3:hung", Some(Shared), [1, 1]),
        ("1,2,3", "1:hung 2:late 3:late", Some(Shared), [1, 1]),
        ("1,2,3", "1:hung 2:late 3:idle", None, [1, 1]),
        ("1,2,3", "2:hung 1:hung 3:fast", Some(Needed), [3, 3]),
        ("1", "1:hung 2:fast 3:fast", Some(Needed), [2, 1]),
        ("1,2", "2:hung 1:hung 3:fast", Some(Needed), [3, 1]),
        // Broker 3 reports no disk status, like a broker of an older release.
        ("1", "1:hung 2:hung", Some(Dispensable), [1, 1]),
    ];
    for row @ (replicas, faults, verdict, leaders) in rows {
        let mut world = cluster(3, "1,2,3");
        world.topic("b", replicas);
        run(&mut world, 1, "1:idle 2:idle 3:idle");
        run(&mut world, 2, faults);
        let mut beat = world.heartbeat(3);
        beat.condition.syncs = [(home(3), SyncStatus::Idle)].into();
        let orders = world.send(&beat).unwrap().disks.unwrap();
        assert!(orders.probe, "{row:?}");
        assert_eq!(orders.hung.get(&home(1)).copied(), verdict, "{row:?}");
        assert_eq!(
            ["a", "b"].map(|topic| leader(&world, topic)),
            leaders,
            "{row:?}"
        );
        run(&mut world, 1, "1:fast 2:fast 3:fast");
        assert_eq!(world.beat(3).disks, Some(Default::default()), "{row:?}");
    }
}

#[test]
fn a_hung_disk_that_stays_online_is_reported_as_slow() {
    let mut world = cluster(3, "1,2,3");
    for broker in [1, 2, 3, 1, 2, 3] {
        let mut beat = world.heartbeat(broker);
        beat.condition.syncs = [(home(broker), SyncStatus::Hung)].into();
        beat.condition.disks = [(home(broker), DiskCondition::default())].into();
        world.send(&beat).unwrap();
    }
    assert_eq!(world.soft.impairments().slow_disks().count(), 3);
}

/// Makes the leader propose `members` as the ISR. A leader sends its `high_watermark` only when no
/// follower is receiving its records, so pass `Some` to simulate such a stall.
fn propose(world: &mut World, members: &str, high_watermark: Option<i64>) {
    let (partition, sender) = (world.partition("a", 0), leader(world, "a"));
    let with_epoch = |member: BrokerId| (member, world.epoch(member.0));
    let request = AlterPartitionRequest {
        broker_id: BrokerId(sender),
        broker_epoch: world.epoch(sender),
        partitions: vec![AlterPartition {
            topic_id: world.image.topic("a").unwrap().id,
            partition: 0,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            new_isr: ids(members).into_iter().map(with_epoch).collect(),
            leader_recovery_state: LeaderRecoveryState::Recovered,
            high_watermark: high_watermark.map(Offset),
        }],
    };
    let decision = isr::alter_partition(&world.image, &mut world.soft, &request, world.now);
    world.commit(decision.unwrap());
}

#[test]
fn a_leader_hands_over_instead_of_shrinking_below_the_minimum() {
    // Broker 1 leads the partition and proposes a smaller ISR. Columns:
    // - `faults`: the faults that the brokers report.
    // - `min_isr`: the topic's `min.insync.replicas`.
    // - `members`: the proposed ISR.
    // - `high_watermark`: `Some` if the leader says that its records reach no follower.
    // - `expected`: the partition's state afterwards.
    let rows = [
        ("", "2", "1", Some(5), "leader=2 epoch=1 isr=1,2,3"),
        ("2:full", "2", "1", Some(5), "leader=3 epoch=1 isr=1,2,3"),
        (
            "2:full 3:drained",
            "2",
            "1",
            Some(5),
            "leader=1 epoch=0 isr=1 elr=2,3",
        ),
        (
            "3:saturated-by-1",
            "2",
            "1",
            Some(5),
            "leader=1 epoch=0 isr=1 elr=2,3",
        ),
        (
            "1:hung 2:hung 3:hung",
            "2",
            "1",
            Some(5),
            "leader=1 epoch=0 isr=1 elr=2,3",
        ),
        ("", "2", "1", None, "leader=1 epoch=0 isr=1 elr=2,3"),
        ("", "2", "1,3", Some(5), "leader=1 epoch=0 isr=1,3"),
        ("", "1", "1", Some(5), "leader=1 epoch=0 isr=1"),
        ("", "3", "1,3", Some(5), "leader=1 epoch=0 isr=1,3 elr=2"),
    ];
    for row @ (faults, min_isr, members, high_watermark, expected) in rows {
        let mut world = cluster(3, "1,2,3");
        let topic = ConfigResource::Topic("a".to_owned());
        assert!(
            world
                .set(topic, "min.insync.replicas", Some(min_isr))
                .is_ok()
        );
        run(&mut world, 1, faults);
        propose(&mut world, members, high_watermark);
        assert_eq!(world.line("a"), expected, "{row:?}");
    }
}

#[test]
fn a_partition_is_handed_over_again_only_after_a_commit() {
    for (high_watermark, expected) in [
        (4, "leader=2 epoch=1 isr=2 elr=1,3"),
        (5, "leader=2 epoch=1 isr=2 elr=1,3"),
        (6, "leader=3 epoch=2 isr=1,2,3"),
    ] {
        let mut world = cluster(3, "1,2,3");
        propose(&mut world, "1", Some(5));
        propose(&mut world, "2", Some(high_watermark));
        assert_eq!(world.line("a"), expected, "{high_watermark}");
    }
}

#[test]
fn a_stalled_leader_ranks_behind_the_sound_replicas() {
    for (faults, expected) in [
        ("2:drained", 3),
        ("3:drained 2:drained", 2),
        ("2:full 3:full", 2),
    ] {
        let mut world = cluster(3, "1,2,3");
        propose(&mut world, "1", Some(5));
        for broker in [3, 2] {
            report(&mut world, broker, faults);
        }
        assert_eq!(leader(&world, "a"), expected, "{faults}");
    }
}

#[test]
fn leadership_does_not_return_to_a_stalled_leader_for_an_hour() {
    let mut world = cluster(3, "1,2,3");
    propose(&mut world, "1", Some(5));
    for (seconds, is_remembered) in [(3_500, true), (200, false)] {
        run(&mut world, seconds, "");
        let stalled = world.soft.impairments().stalls().by_broker(&world.image);
        assert_eq!(stalled.contains_key(&BrokerId(1)), is_remembered);
        let rebalanced = leaders::rebalance(&world.image, &mut world.soft, 9);
        assert_eq!(rebalanced.is_unchanged(), is_remembered);
    }
}

#[test]
fn a_disk_is_slow_only_compared_with_the_others() {
    let rows = [
        ([Some(2), Some(3), Some(2_000)], "3"),
        ([Some(150), Some(3), None], "1"),
        ([Some(2_000), Some(2_000), Some(3)], "1,2"),
        ([Some(1), Some(1), Some(60)], ""),
        ([Some(300), Some(900), Some(400)], ""),
        ([Some(300), None, None], ""),
        ([Some(2_000), None, None], "1"),
    ];
    for (syncs, expected) in rows {
        let mut world = World::with_brokers(3);
        for (broker, sync_ms) in (1..).zip(syncs) {
            let mut beat = world.heartbeat(broker);
            let disk = DiskCondition {
                sync_ms,
                ..DiskCondition::default()
            };
            beat.condition.disks.insert(home(broker), disk);
            world.send(&beat).unwrap();
        }
        let slow = world.soft.impairments().slow_disks();
        let slow: Vec<BrokerId> = slow.map(|(id, _)| id).collect();
        assert_eq!(slow, ids(expected), "{syncs:?}");
    }
}
