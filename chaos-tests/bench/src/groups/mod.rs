//! Benchmarks consumer groups on three nodes, and fails if a limit is missed.

mod crowd;
mod figures;
mod idle;

use std::process::ExitCode;

use crate::measure::{self, Table};
use anyhow::Result;
use clap::ValueEnum;
use kuorum_chaos_tests::cluster::ClusterOptions;

use figures::Bench;

/// Measures how consumer groups fare on a local cluster.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Which figures; all if left out.
    figures: Vec<Figure>,
    /// A program that starts another cluster to measure beside this one: it understands
    /// `up DIRECTORY PORT`, `pids DIRECTORY` and `clean DIRECTORY`.
    #[arg(long, env = "BENCH_PEER")]
    peer: Option<std::path::PathBuf>,
    #[command(flatten)]
    place: ClusterOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Figure {
    /// A hundred members that join one group at once.
    Join,
    /// What they cost when there is nothing to read.
    Idle,
    /// Commits a second, and how long one takes beside a produce.
    Commits,
    /// The broker that coordinates a thousand groups is killed.
    Failover,
    /// All brokers are restarted under fifty groups.
    Restart,
    /// A new coordinator reads a million commits.
    Load,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let figures = match arguments.figures.is_empty() {
        true => Figure::value_variants(),
        false => &arguments.figures,
    };
    let mut table = Table::default();
    let bench = Bench::begin(&arguments.place).await?;
    let (port, folder) = bench.place()?;
    let mut idle = None;
    for figure in figures {
        match figure {
            Figure::Join => bench.join(&mut table).await?,
            Figure::Idle => {
                idle = Some(idle::cost(&bench.brokers, &measure::pids(&bench.cluster)?).await?)
            }
            Figure::Commits => bench.commits(&mut table).await?,
            Figure::Failover => bench.failover(&mut table).await?,
            Figure::Restart => bench.restart(&mut table).await?,
            Figure::Load => bench.load(&mut table).await?,
        }
    }
    drop(bench);
    if let Some(ours) = idle {
        // On the ports that are free now.
        idle::compare(ours, arguments.peer.as_deref(), port, &folder, &mut table).await?;
    }
    Ok(table.verdict("bench-groups"))
}
