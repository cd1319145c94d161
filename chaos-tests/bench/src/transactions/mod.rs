//! Benchmarks transactions on Kuorum and optionally on a peer cluster, and fails if a limit is
//! missed.

mod load;

use std::process::ExitCode;
use std::time::Duration;

use crate::measure::{self, Peer, Table};
use anyhow::{Context, Result};
use kuorum_chaos_tests::cluster::{ClusterOptions, Process};
use tokio::task::block_in_place;

use load::{Figures, Rate, measure};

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
    let each = Duration::from_secs(arguments.seconds);
    let cluster = arguments.place.cluster(".cluster-transactions", 28_092)?;
    let cluster = cluster.for_test();
    cluster.clean()?;
    let bootstrap = cluster.bootstrap()?;
    let first = bootstrap.split(',').next();
    let port = first.and_then(|one| one.rsplit(':').next());
    let port = port.context("a broker has a port")?.parse()?;
    let theirs = match &arguments.peer {
        Some(program) => {
            let folder = cluster.directory().with_extension("peer");
            let peer = block_in_place(|| Peer::begin(program, &folder, port))?;
            let kill = |broker| block_in_place(|| peer.kill(broker));
            Some(measure(&peer.bootstrap, &peer.pids()?, each, &kill).await?)
        }
        None => None,
    };
    // On the ports that are free now.
    cluster.up(&arguments.place.set)?;
    let kill = |broker| block_in_place(|| cluster.kill(Process::Broker(broker)));
    let ours = measure(&bootstrap, &measure::pids(&cluster)?, each, &kill).await?;
    let mut table = Table::default();
    compare(&ours, theirs.as_ref(), &mut table);
    Ok(table.verdict("bench-transactions"))
}

fn compare(ours: &Figures, theirs: Option<&Figures>, table: &mut Table) {
    for (at, rate) in ours.rates.iter().enumerate() {
        let peer = theirs.map(|figures| &figures.rates[at]);
        let mut row = |what: String, figure: fn(&Rate) -> f64, times: f64| {
            let value = figure(rate);
            let least = peer.map(|peer| figure(peer) * times);
            let limit = match peer {
                Some(peer) if rate.is_transactional && times > 1.0 => {
                    format!("at least {times} times the peer's {:.0}", figure(peer))
                }
                Some(peer) if rate.is_transactional => {
                    format!("at least the peer's {:.0}", figure(peer))
                }
                Some(peer) => format!("the peer's: {:.0}", figure(peer)),
                None => String::new(),
            };
            let is_held = !rate.is_transactional || least.is_none_or(|least| value >= least);
            table.row(&what, &format!("{value:.0}"), &limit, is_held);
        };
        row(format!("{rate}, a second"), |rate| rate.per_second, 1.0);
        row(
            "… for a second of processor time".to_owned(),
            |rate| rate.per_processor_second,
            2.0,
        );
    }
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
