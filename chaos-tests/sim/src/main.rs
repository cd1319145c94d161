//! `make sim`: runs seeds of the simulation and says how to replay those that fail.
#![allow(clippy::print_stdout, reason = "the report is this program's output")]

use std::fmt::Display;
use std::ops::AddAssign;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use clap::Parser;
use kuorum_checks::seeds::{self, Digest};
use kuorum_sim::checkers::Violation;
use kuorum_sim::groups::{self, orders};
use kuorum_sim::{Options, Outcome, clocks, replication, shares, transactions};

/// A seed normally takes under a second, so one that runs this long has hung.
const HANGS: Duration = Duration::from_secs(120);

const GROUPS: &str = "groups";
const WORLDS: [&str; 9] = [
    "replication",
    "balancer",
    "sites",
    "damage",
    "mirror",
    GROUPS,
    "shares",
    "transactions",
    "clocks",
];

/// Seeded simulation of replication and elections, of mirrors, of consumer and share groups, of
/// transactions, and of clocks that jump.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many seeds to run.
    #[arg(long, env = "SEEDS", default_value_t = 200)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Replay one seed and print its last events.
    #[arg(long)]
    seed: Option<u64>,
    /// The only world to run.
    #[arg(long, value_parser = WORLDS)]
    world: Option<String>,
    /// How many seeds to run in parallel. Defaults to the number of processors.
    #[arg(long)]
    threads: Option<usize>,
    /// Faults per run in the exhaustive exploration of a small group. Even one takes very long.
    #[arg(long, default_value_t = 0)]
    mishaps: usize,
    /// Disable one rule, to see which checker detects it.
    #[cfg(feature = "mutations")]
    #[arg(long)]
    without: Option<String>,
}

impl Arguments {
    fn runs(&self, world: &str) -> bool {
        self.world.as_ref().is_none_or(|only| only == world)
    }

    #[cfg(feature = "mutations")]
    fn options(&self) -> Options {
        let named = |name: &String| {
            kuorum_replication::Mutation::named(name)
                .unwrap_or_else(|| panic!("no rule is called {name}"))
        };
        Options {
            without: self.without.as_ref().map(named),
            ..Options::default()
        }
    }

    #[cfg(not(feature = "mutations"))]
    fn options(&self) -> Options {
        Options::default()
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let passed = match arguments.seed {
        Some(seed) => {
            replay("replication", replication::run, seed, &arguments)
                && replay("damage", replication::run_with_damage, seed, &arguments)
                && replay("balancer", replication::run_with_balancer, seed, &arguments)
                && replay("sites", replication::run_with_sites, seed, &arguments)
                && replay("mirror", replication::run_with_mirror, seed, &arguments)
                && replay(GROUPS, groups::run, seed, &arguments)
                && replay("shares", shares::run, seed, &arguments)
                && replay("transactions", transactions::run, seed, &arguments)
                && replay("clocks", clocks::run, seed, &arguments)
        }
        None => search(&arguments),
    };
    if passed {
        println!("nothing found");
    }
    ExitCode::from(u8::from(!passed))
}

/// Prints one run with its trace, and returns whether it passed.
fn replay<T: Display>(
    world: &str,
    run: fn(u64, Options) -> Outcome<T>,
    seed: u64,
    arguments: &Arguments,
) -> bool {
    if !arguments.runs(world) {
        return true;
    }
    let options = Options {
        trace: true,
        ..arguments.options()
    };
    let outcome = run(seed, options);
    for line in &outcome.trace {
        println!("{line}");
    }
    println!("{world}, seed {}: {}", outcome.seed, outcome.plan);
    println!("{}", outcome.tally);
    println!("trace hash {:016x}\n", outcome.digest);
    if let Some(violation) = &outcome.violation {
        report(outcome.seed, violation);
    }
    outcome.violation.is_none()
}

fn report(seed: u64, violation: &Violation) {
    println!("seed {seed}: {violation}");
    println!("replay with: make sim SEED={seed}");
}

/// Runs `work`. If it hangs, prints the seed and exits the process.
fn watched<R>(seed: u64, work: impl FnOnce() -> R) -> R {
    let (done, ended) = mpsc::channel::<()>();
    thread::spawn(move || {
        if ended.recv_timeout(HANGS) == Err(mpsc::RecvTimeoutError::Timeout) {
            println!("seed {seed}: it does not end");
            println!("replay with: make sim SEED={seed}");
            std::process::exit(1);
        }
    });
    let result = work();
    drop(done);
    result
}

/// Runs all seeds of all worlds, and returns whether they passed.
fn search(arguments: &Arguments) -> bool {
    let (failed, explored) = thread::scope(|scope| {
        let explored = scope.spawn(|| {
            arguments
                .runs(GROUPS)
                .then(|| orders::explore(arguments.mishaps))
        });
        let failed = search_world("replication", replication::run, arguments)
            + search_world("damage", replication::run_with_damage, arguments)
            + search_world("balancer", replication::run_with_balancer, arguments)
            + search_world("sites", replication::run_with_sites, arguments)
            + search_world("mirror", replication::run_with_mirror, arguments)
            + search_world(GROUPS, groups::run, arguments)
            + search_world("shares", shares::run, arguments)
            + search_world("transactions", transactions::run, arguments)
            + search_world("clocks", clocks::run, arguments);
        (failed, explored.join())
    });
    let explored = explored.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    match &explored {
        Some(Ok(explored)) => println!("every order of events of a small group: {explored}"),
        Some(Err(violation)) => println!("orders of events of a small group: {violation}"),
        None => {}
    }
    if failed > 0 {
        println!("{failed} runs of {} seeds failed", arguments.seeds);
    }
    failed == 0 && explored.is_none_or(|explored| explored.is_ok())
}

/// Runs all seeds of one world, and returns how many failed.
fn search_world<T>(world: &str, run: fn(u64, Options) -> Outcome<T>, arguments: &Arguments) -> usize
where
    T: AddAssign + Default + Display + Send,
{
    if !arguments.runs(world) {
        return 0;
    }
    let seeds = arguments.from..arguments.from + arguments.seeds;
    let options = arguments.options();
    let outcomes = seeds::run_all(seeds.clone(), arguments.threads, |seed| {
        watched(seed, || run(seed, options))
    });
    let (mut total, mut digest, mut failed) = (T::default(), Digest::new(0), 0);
    for outcome in outcomes {
        total += outcome.tally;
        digest.mix(outcome.digest);
        if let Some(violation) = &outcome.violation {
            report(outcome.seed, violation);
            failed += 1;
        }
    }
    println!(
        "{world}, seeds {seeds:?}: {total}; trace hash {:016x}",
        digest.value()
    );
    failed
}
