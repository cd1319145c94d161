//! Which broker may stop, and when one that has returned leads again.

use kuorum_metadata::command::Command;
use kuorum_metadata::record::{ConfigResource, MetadataRecord, PartitionChange};
use kuorum_protocol::BrokerId;
use kuorum_rules::restarts::{LeaderReturn, at_risk};

use crate::world::{World, ids};

fn set_isr(world: &mut World, topic: &str, isr: &str) {
    let id = world.image.topic(topic).unwrap().id;
    let epoch = world.partition(topic, 0).partition_epoch.next();
    world.put(MetadataRecord::PartitionChange(PartitionChange {
        isr: Some(ids(isr)),
        ..PartitionChange::of(id, 0, epoch, "")
    }));
}

#[test]
fn a_broker_may_stop_if_enough_others_are_in_sync() {
    // Replicas, ISR, min.insync.replicas, silent and fenced brokers; then the brokers that must
    // wait, and those for which waiting does not help.
    let rows = [
        ("1,2,3", "1,2,3", "2", "", "", "", ""),
        ("1,2,3", "1,2", "2", "", "", "1,2", ""),
        ("1,2,3", "1,2", "1", "", "", "", ""),
        ("1,2,3", "1", "1", "", "", "1", ""),
        ("1,2,3", "1", "2", "", "", "1,2,3", ""),
        ("1,2,3", "1,2", "2", "", "2", "1,3", ""),
        ("1,2,3", "1,2,3", "2", "3", "", "1,2", ""),
        ("1,2,3", "1,2,3", "3", "", "", "", "1,2,3"),
        ("1,2", "1,2", "2", "", "", "", "1,2"),
        ("1", "1", "1", "", "", "", "1"),
    ];
    for row @ (replicas, isr, min_isr, silent, fenced, waits, never) in rows {
        let mut world = World::with_brokers(3);
        world.topic("a", replicas);
        let topic = ConfigResource::Topic("a".to_owned());
        assert!(
            world
                .set(topic, "min.insync.replicas", Some(min_isr))
                .is_ok()
        );
        set_isr(&mut world, "a", isr);
        ids(fenced).iter().for_each(|id| world.fence(id.0));
        let (mut found_waits, mut found_never) = (Vec::new(), Vec::new());
        for (id, risk) in at_risk(
            &world.image,
            world.soft.impairments(),
            |id| ids(silent).contains(&id),
            10,
        ) {
            found_waits.extend((risk.too_few_in_sync.sample == ["a-0"]).then_some(id));
            found_never.extend((risk.too_few_replicas.sample == ["a-0"]).then_some(id));
        }
        assert_eq!(
            (found_waits, found_never),
            (ids(waits), ids(never)),
            "{row:?}"
        );
    }
}

/// Lets `seconds` pass, and returns how many leaderships moved in each. At most two move at once.
fn run(world: &mut World, returns: &mut LeaderReturn, seconds: usize) -> Vec<usize> {
    let second = |_| {
        world.pass(1_000);
        let decision = returns.step(&world.image, &mut world.soft, world.now.monotonic, 2);
        world.commit(decision)
    };
    (0..seconds).map(second).collect()
}

/// Broker 1 is preferred in three partitions, has restarted and is in no ISR.
fn restarted() -> (World, LeaderReturn) {
    let mut world = World::with_brokers(2);
    let mut returns = LeaderReturn::new(std::time::Duration::from_secs(2));
    for topic in ["a", "b", "c"] {
        world.topic(topic, "1,2");
    }
    assert_eq!(run(&mut world, &mut returns, 4), [0; 4]);
    world.fence(1);
    world.start(1);
    (world, returns)
}

#[test]
fn leaders_return_once_the_broker_has_been_in_every_isr_for_the_delay() {
    let (mut world, mut returns) = restarted();
    set_isr(&mut world, "a", "2,1");
    set_isr(&mut world, "b", "2,1");
    assert_eq!(run(&mut world, &mut returns, 4), [0; 4]);
    set_isr(&mut world, "c", "2,1");
    assert_eq!(run(&mut world, &mut returns, 2), [0, 0]);
    // Falling behind restarts the delay.
    set_isr(&mut world, "c", "2");
    assert_eq!(run(&mut world, &mut returns, 1), [0]);
    set_isr(&mut world, "c", "2,1");
    assert_eq!(run(&mut world, &mut returns, 5), [0, 0, 2, 1, 0]);
    assert_eq!(world.partition("c", 0).leader, Some(BrokerId(1)));
}

#[test]
fn the_first_broker_back_after_an_outage_gets_its_leaders_once_they_are_elected() {
    let (mut world, mut returns) = restarted();
    world.fence(2);
    assert_eq!(world.partition("a", 0).leader, None);
    assert_eq!(run(&mut world, &mut returns, 4), [0; 4]);
    world.start(2);
    for topic in ["a", "b", "c"] {
        set_isr(&mut world, topic, "2,1");
    }
    assert_eq!(run(&mut world, &mut returns, 4), [0, 0, 2, 1]);
}

#[test]
fn a_drained_broker_gets_its_leaders_when_it_is_undrained() {
    let (mut world, mut returns) = restarted();
    for topic in ["a", "b", "c"] {
        set_isr(&mut world, topic, "2,1");
    }
    for (draining, moved) in [(true, [0; 4]), (false, [0, 0, 2, 1])] {
        let broker_id = BrokerId(1);
        world.command(&Command::DrainBroker {
            broker_id,
            draining,
        });
        assert_eq!(run(&mut world, &mut returns, 4), moved);
    }
}
