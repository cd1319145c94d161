//! Tests a broker that holds a partition's only replica. The broker first starts without the
//! replica's log directory, and later starts with that directory again.

use kuorum_metadata::LogState;
use kuorum_metadata::command::{Command, ElectLeaders, ElectionType};
use kuorum_metadata::record::{MetadataRecord, PartitionChange};
use kuorum_metadata::rpc::AssignDirectoriesRequest;
use kuorum_protocol::{BrokerId, DirectoryId};
use kuorum_rules::{Decision, brokers};
use uuid::Uuid;

use crate::world::{World, home};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The broker starts on the log directory with this number, and reports this `LogState` for its
    /// log. Directory 0 is the broker's original directory.
    Start(u128, LogState),
    UncleanElection,
    /// A controller of an older release records that the log is in this directory.
    OlderControllerAssigns(u128),
}

fn directory(number: u128) -> DirectoryId {
    match number {
        0 => home(1),
        _ => DirectoryId(Uuid::from_u128(0xe000 + number)),
    }
}

fn take(world: &mut World, step: Step) {
    let topic_id = world.image.topic("t").unwrap().id;
    match step {
        Step::Start(number, state) => {
            world.fence(1);
            world.pass(60_000);
            let mut request = world.request(1);
            request.directories = vec![directory(number)];
            request.logs.insert(topic_id, 0, state);
            world.register(&request).unwrap();
            assert!(!world.beat(1).fenced);
        }
        Step::UncleanElection => {
            world.command(&Command::ElectLeaders(ElectLeaders {
                election: ElectionType::Unclean,
                partitions: None,
            }));
        }
        Step::OlderControllerAssigns(number) => {
            let epoch = world.partition("t", 0).partition_epoch.next();
            let mut change = PartitionChange::of(topic_id, 0, epoch, "directory assigned");
            change.directories = Some(vec![directory(number)]);
            world.commit(Decision {
                records: vec![MetadataRecord::PartitionChange(change)],
                response: (),
            });
        }
    }
    // After every step, report which directory contains the log, as a real broker does.
    let in_use = world.image.broker(BrokerId(1)).unwrap().directories[0];
    let request = AssignDirectoriesRequest {
        broker_id: BrokerId(1),
        broker_epoch: world.epoch(1),
        assignments: vec![(topic_id, 0, in_use)],
    };
    let decision = brokers::assign_directories(&world.image, &world.soft, &request);
    world.commit(decision.unwrap());
    world.tick();
}

#[test]
fn a_sole_replica_leads_again_only_on_the_directory_with_all_records() {
    use LogState::{Behind, Empty, Intact};
    use Step::{OlderControllerAssigns, Start, UncleanElection};
    let (unmounted, mounted) = (Start(1, Empty), Start(0, Intact));
    // The broker starts on the wrong directory a second time. It created an empty log there during
    // the first start, and now reports that log as intact.
    let again = Start(1, Intact);
    let rows: [(&str, &[Step], bool); 13] = [
        ("not mounted", &[unmounted], false),
        ("mounted again", &[unmounted, mounted], true),
        ("twice not mounted", &[unmounted, again], false),
        ("after two starts", &[unmounted, again, mounted], true),
        (
            "on two occasions",
            &[unmounted, mounted, again, mounted],
            true,
        ),
        (
            "two wrong directories",
            &[unmounted, Start(2, Empty), again],
            false,
        ),
        ("the disk is lost", &[unmounted, UncleanElection], true),
        (
            "written in between",
            &[unmounted, UncleanElection, mounted],
            false,
        ),
        (
            "and started again",
            &[unmounted, UncleanElection, mounted, mounted],
            false,
        ),
        (
            "the written one returns",
            &[unmounted, UncleanElection, mounted, again],
            true,
        ),
        (
            "damaged meanwhile",
            &[unmounted, Start(0, Behind), mounted],
            false,
        ),
        (
            "damaged before",
            &[Start(0, Behind), unmounted, mounted],
            false,
        ),
        (
            "rolled back",
            &[unmounted, OlderControllerAssigns(1), again],
            false,
        ),
    ];
    for (name, steps, leads) in rows {
        let mut world = World::with_brokers(1);
        world.topic("t", "1");
        for step in steps {
            take(&mut world, *step);
        }
        let partition = world.partition("t", 0);
        assert_eq!(partition.leader.is_some(), leads, "{name}");
        if leads {
            let state = world.image.log_state(partition, BrokerId(1));
            assert_eq!(
                (state, &partition.unfilled[..]),
                (Intact, &[][..]),
                "{name}"
            );
        }
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_the_wait_for_a_directory_is_caught() {
    use kuorum_mutations::Mutation::{AbsentDirectoryIsForgotten, AnyReturnedDirectoryLeads};
    for rule in [AbsentDirectoryIsForgotten, AnyReturnedDirectoryLeads] {
        let test = a_sole_replica_leads_again_only_on_the_directory_with_all_records;
        let run = || kuorum_mutations::without(Some(rule), test);
        assert!(std::panic::catch_unwind(run).is_err(), "{rule:?}");
    }
}
