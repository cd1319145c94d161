//! Runs the real membership state machines against the real coordinator, with simulated time and
//! network.
//!
//! Members start, close and change their subscription; topics grow. Unless the seed is a multiple
//! of four, members also crash, stall or are partitioned, messages are lost or delayed, and the
//! coordinator moves. A request never arrives after its timeout, because neither protocol could
//! distinguish it from a new one.
//!
//! `SEEDS=n` runs more seeds. `SEED=s` replays one and prints its messages.

mod application;
mod coordinator;
mod mutation;
mod properties;
mod world;

use std::time::Duration;

use self::mutation::Mutation;
use self::properties::Property;
use self::world::World;

const GROUP: &str = "g";
const TOPICS: [&str; 2] = ["a", "b"];
const TICK: Duration = Duration::from_millis(100);
const HEARTBEAT: Duration = Duration::from_secs(2);
const SESSION: Duration = Duration::from_secs(6);
const MAX_POLL: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Eager,
    Cooperative,
    Consumer,
}

fn variable(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().expect("a number"))
}

fn holds(protocol: Protocol) {
    let replay = variable("SEED");
    let many = 0..variable("SEEDS").unwrap_or(50);
    for seed in replay.map_or(many, |seed| seed..seed + 1) {
        if let Err((property, how)) = World::new(protocol, None, seed, replay.is_some()).run() {
            let test = format!("simulation::{protocol:?}").to_lowercase();
            panic!("{property:?}: {how}\nSEED={seed} cargo test --lib {test}");
        }
    }
}

#[test]
fn eager_members_keep_every_property() {
    holds(Protocol::Eager);
}

#[test]
fn cooperative_members_keep_every_property() {
    holds(Protocol::Cooperative);
}

#[test]
fn consumer_protocol_members_keep_every_property() {
    holds(Protocol::Consumer);
}

#[test]
fn every_mutation_is_caught() {
    use Property::{CleanHandover, CommitsLast, NoGap, OneReader, Settles, ZombiesFenced};
    use Protocol::{Consumer, Cooperative, Eager};
    let all = &[Eager, Cooperative, Consumer][..];
    let rows = [
        (Mutation::AcknowledgesEarly, &all[1..], OneReader),
        (Mutation::ClaimsOnlyWhatIsHeld, &[Consumer], OneReader),
        (Mutation::NeverAcknowledges, &[Consumer], Settles),
        (Mutation::ReadsUnheard, all, OneReader),
        (Mutation::IgnoresFencing, all, OneReader),
        (Mutation::CommitsAfterRelease, all, CleanHandover),
        (Mutation::CommitsAhead, all, NoGap),
        (Mutation::IgnoresCommitErrors, all, CommitsLast),
        (Mutation::UsesNewestGeneration, &all[..2], ZombiesFenced),
    ];
    // Each group member reports which partitions it owns. Kafka's coordinator trusts those reports,
    // whereas Kuorum's coordinator tolerates some wrong ones. That tolerance would hide client bugs
    // from this test, so make the simulated coordinator behave like Kafka's.
    let as_kafka = Some(kuorum_mutations::Mutation::StaleReportsRevoke);
    let mut missed = Vec::new();
    for (mutation, protocols, property) in rows {
        for protocol in protocols {
            let world = |seed| World::new(*protocol, Some(mutation), seed, false);
            let run = |seed| kuorum_mutations::without(as_kafka, || world(seed).run());
            match (0..1000).find(|seed| run(*seed).is_err_and(|(broken, _)| broken == property)) {
                Some(seed) => println!("{mutation:?}, {protocol:?}: caught by seed {seed}"),
                None => missed.push((mutation, protocol)),
            }
        }
    }
    assert_eq!(missed, []);
}
