//! Benchmarks transactions on Kuorum and optionally on a peer cluster, and fails if a limit is
//! missed.

mod load;

use std::process::ExitCode;

use crate::cells;
use crate::measure::{Peer, Table};
use anyhow::{Context, Result};
use kuorum_chaos_tests::cluster::{ClusterOptions, Process};
use tokio::task::block_in_place;

use load::{Figures, measure};

const CELLS: &str = "txn-1,txn-10,batches-1,batches-10";

/// Measures transactions on a local cluster.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A program that starts another cluster to measure beside this one: it understands
    /// `up DIRECTORY PORT`, `pids DIRECTORY`, `kill DIRECTORY BROKER` and `clean DIRECTORY`.
    #[arg(long, env = "BENCH_PEER")]
    peer: Option<std::path::PathBuf>,
    /// How long each load is measured, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let cluster = arguments.place.cluster(".cluster-transactions", 28_092)?;
    let cluster = cluster.for_test();
    cluster.clean()?;
    let bootstrap = cluster.bootstrap()?;
    let first = bootstrap.split(',').next();
    let port = first.and_then(|one| one.rsplit(':').next());
    let port = port.context("a broker has a port")?.parse()?;
    let mut table = Table::default();
    let results = cluster.directory().with_extension("jsonl");
    let mut rates = cells::command(CELLS, &results, port)?;
    // Pass the cluster's `acks.durability` to `peer/comparison.py`. The script sets that setting on
    // each of its topics, so the cluster's own value would otherwise be overridden.
    let durability = match arguments.place.set.contains("acks.durability=page.cache") {
        true => "page.cache",
        false => "flushed",
    };
    rates.args(["--durability", durability, "--rounds=1"]);
    rates.arg(format!("--seconds={}", arguments.seconds));
    rates.arg(format!("--set={}", arguments.place.set));
    if let Some(program) = &arguments.peer {
        // Kafka gets only a short warm-up here. `make bench-peer` takes the time to warm Kafka
        // fully.
        rates.args(["--clusters=kuorum,kafka", "--warm=60"]);
        rates.arg("--peer").arg(program);
    }
    if !cells::run(&mut rates)? {
        table.miss("the rates of transactions");
    }
    let theirs = match &arguments.peer {
        Some(program) => {
            let folder = cluster.directory().with_extension("peer");
            let peer = block_in_place(|| Peer::begin(program, &folder, port))?;
            let kill = |broker| block_in_place(|| peer.kill(broker));
            Some(measure(&peer.bootstrap, &kill).await?)
        }
        None => None,
    };
    // On the ports that are free now.
    cluster.up(&arguments.place.set)?;
    let kill = |broker| block_in_place(|| cluster.kill(Process::Broker(broker)));
    let ours = measure(&bootstrap, &kill).await?;
    compare(&ours, theirs.as_ref(), &mut table);
    Ok(table.verdict("bench-transactions"))
}

fn compare(ours: &Figures, theirs: Option<&Figures>, table: &mut Table) {
    let beside = |figure: fn(&Figures) -> f64, unit: &str| match theirs {
        Some(theirs) => format!("; the peer's: {:.1} {unit}", figure(theirs)),
        None => String::new(),
    };
    table.row(
        "a commit is answered, until its records are read: half of them",
        &format!("{:.1} ms", ours.seen_half),
        beside(|figures| figures.seen_half, "ms").trim_start_matches("; "),
        true,
    );
    table.row(
        "… 99 %",
        &format!("{:.1} ms", ours.seen_most),
        &format!("at most 10 ms{}", beside(|figures| figures.seen_most, "ms")),
        ours.seen_most <= 10.0,
    );
    table.row(
        "SIGKILL of the coordinator of 1,000 open transactions: one is committed",
        &format!("{:.2} s", ours.first_ended),
        &format!("at most 2 s{}", beside(|figures| figures.first_ended, "s")),
        ours.first_ended <= 2.0,
    );
    table.row(
        "… all of them are",
        &format!("{:.2} s", ours.all_ended),
        &format!("at most 2 s{}", beside(|figures| figures.all_ended, "s")),
        ours.all_ended <= 2.0,
    );
}
