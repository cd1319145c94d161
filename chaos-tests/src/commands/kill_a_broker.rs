//! Kills and pauses controllers, then kills the leader again and again under a stream of
//! acknowledged writes, then everything at once, under such a stream too, and compares what was
//! acknowledged with what is read.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use kuorum_chaos_tests::cluster::ClusterOptions;
use kuorum_chaos_tests::kills::{KillTheLeader, WithoutAController};

/// Kills leaders, then all six processes at once, under a stream of acknowledged writes.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// How often the leader is killed.
    #[arg(default_value_t = 20)]
    rounds: u32,
    /// How often all six processes are killed at once.
    #[arg(default_value_t = 20)]
    all_at_once: usize,
    /// How often the active controller is killed.
    #[arg(long, default_value_t = 10)]
    controllers: u32,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let Arguments {
        rounds,
        all_at_once,
        controllers,
        ref place,
    } = *arguments;
    let cluster = place.cluster(".cluster-chaos", 29_092)?.for_test();
    cluster.clean()?;
    cluster.up(&place.set)?;
    let began = Instant::now();
    let tell = |line| println!("{:6.1} s  {line}", began.elapsed().as_secs_f64());
    let settle = Duration::from_secs(60);
    let (verdict, trouble) = WithoutAController {
        rounds: controllers,
        rate: 500,
        settle,
    }
    .run(&cluster, tell)
    .await?;
    println!("\nwithout a controller:\n{verdict}\n");
    for event in &trouble {
        println!("  although no broker was touched: {event}");
    }
    let report = KillTheLeader {
        rounds,
        all_at_once,
        rate: 2_000,
        settle,
    }
    .run(&cluster, tell)
    .await?;
    println!("\n{report}");
    let quiet = verdict.longest_pause < Duration::from_secs(1) && trouble.is_empty();
    Ok(if report.holds() && verdict.holds() && quiet {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
