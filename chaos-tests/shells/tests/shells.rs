//! Runs a few seeds, and shows that the checks notice planted bugs. `make sim-shells SEEDS=n` runs
//! more.

use std::ops::RangeInclusive;

use kuorum_shell_tests::{Kind, Lie, Options, Tally, run};

/// Few enough for every build.
const SEEDS: u64 = 6;

fn run_seeds(kind: Kind, seeds: RangeInclusive<u64>) -> Tally {
    let mut total = Tally::default();
    for seed in seeds {
        let options = Options { kind, lie: None };
        let outcome = run(seed, options);
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!(
                "{violation}\n{}\n{}\nrun it again with: make sim-shells SEED={seed}",
                outcome.events.join("\n"),
                outcome.plan
            );
        }
    }
    total
}

fn has_balancer(seed: &u64) -> bool {
    seed % 4 >= 2
}

/// Also checks the counters, because a run that did nothing would pass too.
#[test]
fn nothing_is_found_in_controllers() {
    let total = run_seeds(Kind::Controllers, 1..=SEEDS);
    assert!(total.acknowledged > 200, "{total}");
    assert!(total.offices > 3 * SEEDS, "{total}");
    assert!(total.crashes > 6 * SEEDS, "{total}");
    assert!(total.cuts > 3 * SEEDS, "{total}");
    assert!(total.snapshots > 0, "{total}");
    assert!(total.replacements >= SEEDS / 2, "{total}");
}

#[test]
fn nothing_is_found_in_brokers() {
    let seeds = SEEDS / 2;
    let total = run_seeds(Kind::Brokers, 1..=seeds);
    assert!(total.records > 200 * seeds, "{total}");
    assert!(total.elections > 20 * seeds, "{total}");
    assert!(total.crashes > 6 * seeds, "{total}");
    assert!(total.cuts > 2 * seeds, "{total}");
    assert!(total.with_journal > seeds, "{total}");
    // A seed does not fix the scheduling of tasks, so the balancer may move no replica in these
    // runs. In that case, more seeds run until the balancer has moved one.
    let has_move = |seed| run_seeds(Kind::Brokers, seed..=seed).balanced > 0;
    let mut more_seeds = (seeds + 1..=12).filter(has_balancer);
    assert!(total.balanced > 0 || more_seeds.any(has_move), "{total}");
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_the_balancer_is_caught() {
    use kuorum_metadata::mutation::{Mutation, without};

    let options = Options {
        kind: Kind::Brokers,
        ..Options::default()
    };
    for rule in [
        Mutation::BalancerDoesNotWait,
        Mutation::BalancerIgnoresMassOutage,
    ] {
        let noticed = (1..=40).filter(has_balancer).find_map(|seed| {
            let violation = without(Some(rule), || run(seed, options)).violation?;
            violation
                .starts_with(kuorum_checks::balancer::NAME)
                .then_some((seed, violation))
        });
        let (seed, violation) = noticed.unwrap_or_else(|| panic!("{rule:?}: no seed misses it"));
        println!("{rule:?}: seed {seed}: {violation}");
    }
}

/// With disks that skip syncs, the checks must notice lost entries, votes and records.
#[test]
fn what_is_acknowledged_before_it_is_flushed_is_missed() {
    for (kind, lie) in [
        (Kind::Controllers, Lie::LogIsSynced),
        (Kind::Controllers, Lie::VoteIsSynced),
        (Kind::Brokers, Lie::RecordsAreSynced),
    ] {
        let noticed = (1..=10).find_map(|seed| {
            let options = Options {
                kind,
                lie: Some(lie),
            };
            let violation = run(seed, options).violation?;
            // A panic would say nothing about the rule.
            (!violation.starts_with("panic")).then_some((seed, violation))
        });
        match noticed {
            Some((seed, violation)) => println!("{lie:?}: seed {seed}: {violation}"),
            None => panic!("{lie:?}: nobody missed anything"),
        }
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_the_directory_check_is_caught() {
    use kuorum_metadata::mutation::{Mutation, without};

    let caught = (2..=10).step_by(2).any(|seed| {
        let outcome = without(Some(Mutation::WipedControllerVotes), || {
            run(seed, Options::default())
        });
        outcome
            .violation
            .is_some_and(|it| it.starts_with("only-members-vote"))
    });
    assert!(caught, "a wiped controller voted, and nobody noticed");
}
