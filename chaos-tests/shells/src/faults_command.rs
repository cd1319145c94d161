//! `sim-shells faults`: selects cases, runs them in parallel and prints a line for each.
#![allow(
    clippy::print_stdout,
    reason = "the verdicts are this program's output"
)]

use std::time::Instant;

use anyhow::{Result, ensure};
use kuorum_checks::faults::print_verdict;
use kuorum_checks::seeds;
use kuorum_shell_tests::faults::{Matrix, sample};
use kuorum_shell_tests::start_logging;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The cases to run. `*` matches any text. RUST_LOG=info shows the steps and the nodes' logs.
    #[arg(default_value = "*")]
    patterns: Vec<String>,
    /// Print the cases' names instead of running them.
    #[arg(long)]
    list: bool,
    /// Run only this many of the cases.
    #[arg(long)]
    sample: Option<usize>,
    /// Chooses the sample. It does not change what happens in a case.
    #[arg(long, default_value_t = 1)]
    sample_seed: u64,
    /// Chooses the damaged bytes and what a power cut loses.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many cases run at once. Defaults to the number of processors.
    #[arg(long)]
    threads: Option<usize>,
    /// Take this rule out of the product, and succeed only if a case then fails. Needs the feature
    /// `mutations`.
    #[arg(long, value_name = "RULE")]
    without: Option<String>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let (began, seed) = (Instant::now(), arguments.seed);
    let mut matrix = Matrix::generate(seed)?;
    for pattern in &arguments.patterns {
        ensure!(
            matrix.cases.iter().any(|it| it.matches(pattern)),
            "no case matches {pattern}; --list prints them all"
        );
    }
    matrix
        .cases
        .retain(|case| arguments.patterns.iter().any(|it| case.matches(it)));
    if let Some(count) = arguments.sample {
        matrix.cases = sample(matrix.cases, count, arguments.sample_seed);
    }
    if arguments.list {
        matrix.cases.iter().for_each(|it| println!("{}", it.name));
        return Ok(());
    }
    if let Some(rule) = &arguments.without {
        switch_off(rule)?;
    }
    start_logging();
    let total = matrix.cases.len();
    let held = seeds::run_all(0..total as u64, arguments.threads, |index| {
        let case = &matrix.cases[index as usize];
        let verdict = matrix.run(case);
        print_verdict(&case.name, seed, &verdict);
        verdict.is_ok()
    });
    let failed = held.iter().filter(|it| !**it).count();
    println!(
        "{} of {total} cases hold, in {:.0?}",
        total - failed,
        began.elapsed()
    );
    match &arguments.without {
        Some(rule) => ensure!(failed > 0, "no case notices {rule}"),
        None => ensure!(failed == 0, "{failed} of {total} cases failed"),
    }
    Ok(())
}

#[cfg(feature = "mutations")]
fn switch_off(rule: &str) -> Result<()> {
    kuorum_metadata::mutation::switch_off_everywhere(rule).map_err(anyhow::Error::msg)
}

#[cfg(not(feature = "mutations"))]
fn switch_off(rule: &str) -> Result<()> {
    anyhow::bail!("build with the feature `mutations` to take out {rule}")
}
