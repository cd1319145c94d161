//! A few seeds of each world pass and replay exactly. `make sim SEEDS=n` runs more.

use kuorum_sim::groups::{self, orders};
use kuorum_sim::replication::{
    Tally, run, run_with_balancer, run_with_damage, run_with_mirror, run_with_sites,
};
use kuorum_sim::{Options, clocks, shares, transactions};

/// Enough seeds to cover every kind of fault, and few enough for every build.
const SEEDS: std::ops::RangeInclusive<u64> = 33..=58;

#[test]
fn nothing_is_found() {
    let mut total = Tally::default();
    // Few runs tell a consumer of a truncation, and seed 31 does.
    for seed in SEEDS.chain([31]) {
        let outcome = run(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!(
                "{violation}\n{}\nreplay with: make sim SEED={seed}",
                outcome.plan
            );
        }
    }
    // Check that the runs exercised the cluster. The bounds are far below the averages, because any
    // change to a rule changes what each seed does.
    assert!(total.acked > 1_000, "{total}");
    assert!(total.frames > 1_000, "{total}");
    assert!(total.elections > 50, "{total}");
    assert!(total.truncations > 5, "{total}");
    assert!(total.isr_changes > 100, "{total}");
    assert!(total.leaves > 20, "{total}");
    assert!(total.unclean_elections > 2, "{total}");
    assert!(total.told > 0, "{total}");
    assert!(total.moves > 5, "{total}");
    assert!(total.taken_back > 0, "{total}");
    assert!(total.set_aside > 0, "{total}");
}

#[test]
fn nothing_is_found_with_the_balancer() {
    let mut total = Tally::default();
    for seed in 1..=8 {
        let outcome = run_with_balancer(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!(
                "{violation}\n{}\nreplay with: make sim SEED={seed}",
                outcome.plan
            );
        }
    }
    assert!(total.balanced > 10, "{total}");
}

#[test]
fn nothing_is_found_with_sites() {
    let mut total = Tally::default();
    for seed in 1..=12 {
        let outcome = run_with_sites(seed, Options::default());
        total += outcome.tally;
        assert_eq!(outcome.violation, None, "make sim SEED={seed}");
    }
    assert!(total.sites_destroyed > 3 && total.waivers > 5, "{total}");
}

#[test]
fn nothing_is_found_with_damaged_segments() {
    let mut total = Tally::default();
    // In seeds 1644 and 1902, adjacent damaged batches hide the start of a leader epoch.
    for seed in (1..=12).chain([1644, 1902]) {
        let outcome = run_with_damage(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!(
                "{violation}\n{}\nreplay with: make sim SEED={seed}",
                outcome.plan
            );
        }
    }
    assert!(total.repairs > 20, "{total}");
}

#[test]
fn nothing_is_found_with_a_mirror() {
    let mut total = Tally::default();
    // In seeds 1739 and 1871, the source deletes all records while a transaction is open.
    for seed in SEEDS.chain([1739, 1871]) {
        let outcome = run_with_mirror(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!(
                "{violation}\n{}\nreplay with: make sim SEED={seed}",
                outcome.plan
            );
        }
    }
    assert!(total.mirrored > 1_000, "{total}");
    assert!(total.gaps > 10, "{total}");
    assert!(total.offsets > 100, "{total}");
    assert!(total.topics_promoted > 0, "{total}");
    assert!(total.groups_promoted > 3, "{total}");
    assert!(total.stopped > 3, "{total}");
    assert!(total.promoted > 3, "{total}");
    assert!(total.aborted > 3, "{total}");
    assert!(total.acked > 100, "{total}");
    let [first, again] = [1, 1].map(|seed| run_with_mirror(seed, Options::default()).digest);
    assert_eq!(first, again);
}

#[test]
fn nothing_is_found_with_clocks_that_jump() {
    let mut total = clocks::Tally::default();
    for seed in 1..=200 {
        let outcome = clocks::run(seed, Options::default());
        total += outcome.tally;
        assert_eq!(outcome.violation, None, "make sim SEED={seed}");
    }
    assert!(total.restarts > 1_000 && total.delayed > 1_000, "{total}");
}

/// A run depends only on its seed, and not on other threads or on tracing.
#[test]
fn a_seed_replays_bit_for_bit() {
    let other = std::thread::spawn(|| {
        [1, 2, 3, 5].map(|seed| {
            let watched = Options {
                trace: true,
                ..Options::default()
            };
            run(seed, watched)
        })
    });
    let first = [1, 2, 3, 5].map(|seed| run(seed, Options::default()));
    let other = other.join().expect("a run ends");
    for (first, second) in first.into_iter().zip(other) {
        let seed = first.seed;
        assert_eq!(first.digest, second.digest, "seed {seed}");
        assert_eq!(first.tally, second.tally, "seed {seed}");
    }
}

#[test]
fn nothing_is_found_in_consumer_groups() {
    let mut total = groups::Tally::default();
    for seed in SEEDS {
        let outcome = groups::run(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!("{violation}\nreplay with: make sim SEED={seed}");
        }
    }
    assert!(total.read > 10_000, "{total}");
    assert!(total.commits > 1_000, "{total}");
    assert!(total.generations > 500, "{total}");
    assert!(total.failovers > 100, "{total}");
    assert!(total.given_up > 5, "{total}");
    for seed in SEEDS.take(3) {
        let [first, again] = [seed; 2].map(|seed| groups::run(seed, Options::default()).digest);
        assert_eq!(first, again, "seed {seed}");
    }
}

#[test]
fn nothing_is_found_in_share_groups() {
    let mut total = shares::Tally::default();
    for seed in 1..=12 {
        let outcome = shares::run(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!("{violation}\nreplay with: make sim SEED={seed}");
        }
    }
    assert!(total.confirmed > 3_000, "{total}");
    assert!(total.letters > 30, "{total}");
    assert!(total.resolved > 10, "{total}");
    assert!(total.fenced > 50, "{total}");
    assert!(total.truncations > 5, "{total}");
    let [first, again] = [1, 1].map(|seed| shares::run(seed, Options::default()).digest);
    assert_eq!(first, again);
}

#[test]
fn nothing_is_found_in_transactions() {
    let mut total = transactions::Tally::default();
    for seed in SEEDS {
        let outcome = transactions::run(seed, Options::default());
        total += outcome.tally;
        if let Some(violation) = outcome.violation {
            panic!("{violation}\nreplay with: make sim SEED={seed}");
        }
    }
    assert!(total.committed > 1_000, "{total}");
    assert!(total.aborted > 300, "{total}");
    assert!(total.fenced > 100, "{total}");
    assert!(total.completed_again > 20, "{total}");
    assert!(total.elections > 100, "{total}");
    for seed in SEEDS.take(3) {
        let [first, again] =
            [seed; 2].map(|seed| transactions::run(seed, Options::default()).digest);
        assert_eq!(first, again, "seed {seed}");
    }
}

#[test]
#[ignore = "takes minutes, and `make sim-smoke` explores the same orders"]
fn no_order_of_events_breaks_a_small_group() {
    let explored = orders::explore(0).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(explored.states > 10_000, "{explored}");
    assert!(explored.ends > 0, "{explored}");
}
