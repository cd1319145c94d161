//! `make sim`: runs seeds of the simulation until one shows a violation, and says how to see it
//! again.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use clap::Parser;
use kuorum_sim::checkers::Violation;
use kuorum_sim::groups::{self, orders};
use kuorum_sim::{Options, Tally, run, transactions};

/// A seed takes a fraction of a second. One that does not end by then never will.
const HANGS: Duration = Duration::from_secs(120);

/// Seeded simulation of replication and elections, of consumer groups, and of transactions.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many seeds to run.
    #[arg(long, env = "SEEDS", default_value_t = 200)]
    seeds: u64,
    /// The first of them.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// One seed to replay, with the last events before its end.
    #[arg(long)]
    seed: Option<u64>,
    /// Seeds at once; as many as there are processors if left out.
    #[arg(long)]
    threads: Option<usize>,
    /// How many mishaps go into each order of events of a small group: with one it takes very long.
    #[arg(long, default_value_t = 0)]
    mishaps: usize,
    /// Switch one rule off, to see which property notices.
    #[cfg(feature = "mutations")]
    #[arg(long)]
    without: Option<String>,
}

impl Arguments {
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
    match arguments.seed {
        Some(seed) => replay(seed, arguments.options()),
        None => search(&arguments),
    }
}

#[allow(clippy::print_stdout)]
fn replay(seed: u64, options: Options) -> ExitCode {
    let outcome = run(
        seed,
        Options {
            trace: true,
            ..options
        },
    );
    for line in &outcome.trace {
        println!("{line}");
    }
    println!("seed {seed}: {}", outcome.plan);
    println!("{}", outcome.tally);
    println!("trace hash {:016x}", outcome.digest);
    if let Some(violation) = &outcome.violation {
        tell(seed, violation);
        return ExitCode::FAILURE;
    }
    println!("\nconsumer groups:");
    let outcome = groups::run(
        seed,
        Options {
            trace: true,
            ..options
        },
    );
    for line in &outcome.trace {
        println!("{line}");
    }
    println!("{}", outcome.tally);
    println!("trace hash {:016x}", outcome.digest);
    if let Some(violation) = &outcome.violation {
        tell(seed, violation);
        return ExitCode::FAILURE;
    }
    println!("\ntransactions:");
    let outcome = transactions::run(
        seed,
        Options {
            trace: true,
            ..options
        },
    );
    for line in &outcome.trace {
        println!("{line}");
    }
    println!("{}", outcome.tally);
    println!("trace hash {:016x}", outcome.digest);
    if let Some(violation) = &outcome.violation {
        tell(seed, violation);
        return ExitCode::FAILURE;
    }
    println!("seed {seed}: nothing found");
    ExitCode::SUCCESS
}

#[allow(clippy::print_stdout)]
fn tell(seed: u64, violation: &Violation) {
    println!("seed {seed}: {violation}");
    println!("replay with: make sim SEED={seed}");
}

/// Ends the process if a seed does not end, and says which.
#[allow(clippy::print_stdout)]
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

#[allow(clippy::print_stdout)]
fn search(arguments: &Arguments) -> ExitCode {
    let threads = arguments
        .threads
        .or_else(|| thread::available_parallelism().ok().map(usize::from))
        .unwrap_or(1);
    let end = arguments.from + arguments.seeds;
    let next = AtomicU64::new(arguments.from);
    let total = Mutex::new((
        Tally::default(),
        groups::Tally::default(),
        transactions::Tally::default(),
        0_u64,
    ));
    let failed: Mutex<Vec<(u64, Violation)>> = Mutex::new(Vec::new());
    let explored = thread::scope(|scope| {
        let explored = scope.spawn(|| orders::explore(arguments.mishaps));
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    let (outcome, groups, transactions) = watched(seed, || {
                        let outcome = run(seed, arguments.options());
                        let groups = groups::run(seed, arguments.options());
                        (
                            outcome,
                            groups,
                            transactions::run(seed, arguments.options()),
                        )
                    });
                    if let Ok(mut total) = total.lock() {
                        total.0.add(&outcome.tally);
                        total.1.add(&groups.tally);
                        total.2.add(&transactions.tally);
                        // Whichever ends first: the sum is the same.
                        let own = outcome.digest ^ groups.digest.rotate_left(1);
                        let own = own ^ transactions.digest.rotate_left(2);
                        let own = own ^ seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                        total.3 = total.3.wrapping_add(own);
                    }
                    if let Some(violation) = outcome
                        .violation
                        .or(groups.violation)
                        .or(transactions.violation)
                        && let Ok(mut failed) = failed.lock()
                    {
                        failed.push((seed, violation));
                    }
                }
            });
        }
        explored.join()
    });
    let explored = match explored {
        Ok(Ok(explored)) => {
            println!("every order of events of a small group: {explored}");
            true
        }
        Ok(Err(violation)) => {
            println!("orders of events of a small group: {violation}");
            false
        }
        Err(panic) => std::panic::resume_unwind(panic),
    };
    if let Ok(total) = total.lock() {
        println!("seeds {}..{end}: {}", arguments.from, total.0);
        println!("consumer groups: {}", total.1);
        println!("transactions: {}", total.2);
        println!("combined trace hash {:016x}", total.3);
    }
    let Ok(failed) = failed.lock() else {
        return ExitCode::FAILURE;
    };
    for (seed, violation) in failed.iter() {
        tell(*seed, violation);
    }
    if !failed.is_empty() {
        println!("{} of {} seeds failed", failed.len(), arguments.seeds);
    }
    if !failed.is_empty() || !explored {
        return ExitCode::FAILURE;
    }
    println!("nothing found");
    ExitCode::SUCCESS
}
