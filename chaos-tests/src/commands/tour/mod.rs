//! `make tour`: runs the seven demonstrations ("stories") of `docs/tour.md` on a new local cluster.
//!
//! Every story prints the cluster's responses, and fails if a response is wrong. A successful tour
//! leaves its cluster running for the user to explore. A failed or interrupted tour deletes the
//! cluster.

mod crisis;
mod failover;
mod logs;
mod order;
mod outage;
mod output;
#[allow(dead_code, reason = "the example has a `main` of its own")]
#[path = "../../../../client/examples/restarted_producer.rs"]
mod restarted_producer;
mod retry;
mod semantics;
mod setup;
#[path = "../../../../client/examples/support/mod.rs"]
mod support;
mod transaction;

use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::builder::PossibleValuesParser;
use clap::value_parser;
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_chaos_tests::chaos::watch::wall_clock;
use kuorum_chaos_tests::cluster::LocalCluster;
use tokio::signal::unix::{SignalKind, signal};

use self::output::{line, shell_word, step};

/// The time limit for one demonstration, in case it hangs in a call that has no deadline.
const STORY_TIMEOUT: Duration = Duration::from_secs(300);

static STORIES: [Story; 7] = [
    order::STORY,
    retry::STORY,
    semantics::STORY,
    transaction::STORY,
    failover::STORY,
    crisis::STORY,
    outage::STORY,
];

type Running<'a> = Pin<Box<dyn Future<Output = Result<()>> + 'a>>;

/// One demonstration of the tour. It creates its own topics, and ends with all processes running.
struct Story {
    name: &'static str,
    title: &'static str,
    /// Shell commands, with comments, that the tour prints at its end for the user to try. The
    /// placeholder `{make}` is replaced by the make variables that select the tour's cluster. The
    /// placeholder `{data}` is replaced by broker 1's log directory.
    by_hand: &'static [&'static str],
    run: for<'a> fn(&'a Lab) -> Running<'a>,
}

/// Runs the tour's demonstrations on a new local cluster, and leaves that cluster running.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The demonstrations to run. By default, all of them run.
    #[arg(
        value_name = "STORY",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(STORIES.iter().map(|story| story.name)),
    )]
    stories: Vec<String>,
    /// Divides the record counts of the `outage` demonstration by this number.
    #[arg(
        long,
        env = "SCALE",
        default_value_t = 1,
        value_parser = value_parser!(u64).range(1..=1_000),
    )]
    scale: u64,
    /// The cluster's directory. An earlier tour's cluster there is deleted.
    #[arg(long, env = "TOUR_DIR", default_value = ".cluster-tour")]
    folder: PathBuf,
    /// The first of the cluster's 43 ports.
    #[arg(
        long,
        env = "TOUR_PORT_BASE",
        default_value_t = 18_092,
        value_parser = value_parser!(u16).range(1..=65_492),
    )]
    port_base: u16,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let result = runtime.block_on(async {
        // Install the signal handlers before the first process starts. Otherwise a signal could end
        // the tour and leave the cluster's processes running.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = signal(SignalKind::hangup())?;
        // Dropping the unfinished tour drops its lab, which deletes the cluster.
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            () = output::CLOSED.notified() => {}
            result = Box::pin(tour(arguments)) => return result,
        }
        bail!("interrupted; the tour's cluster is deleted")
    });
    // Do not wait for the remaining tasks. After a failure, clients may still be retrying against
    // the deleted cluster.
    runtime.shutdown_background();
    result
}

async fn tour(arguments: &Arguments) -> Result<()> {
    let names = &arguments.stories;
    let is_chosen =
        |story: &&Story| names.is_empty() || names.iter().any(|name| name == story.name);
    let stories: Vec<&Story> = STORIES.iter().filter(is_chosen).collect();

    let began = Instant::now();
    line(&format!(
        "Starting three brokers and three controllers in {} …",
        arguments.folder.display()
    ));
    let (_lock, lab) = setup::start(&arguments.folder, arguments.port_base, arguments.scale)?;
    for story in &stories {
        step(&format!("== {}: {}", story.name, story.title));
        let told = tokio::time::timeout(STORY_TIMEOUT, (story.run)(&lab)).await;
        if let Err(error) = told.context("timed out").flatten() {
            let logs = setup::keep_logs(&lab)?;
            let (name, logs) = (story.name, logs.display());
            return Err(error.context(format!("`{name}` failed; the nodes' logs are in {logs}")));
        }
    }
    step(&format!("== Done in {} s", began.elapsed().as_secs()));
    print_next_steps(&lab, &stories)?;
    lab.leave_running();
    Ok(())
}

fn print_next_steps(lab: &Lab, stories: &[&Story]) -> Result<()> {
    let cluster = lab.cluster();
    let (bootstrap, controllers) = (cluster.bootstrap()?, cluster.admin()?);
    let page = controllers.first().context("there is no controller")?;
    let make = cluster.make_variables()?;
    let data = shell_word(&std::path::absolute(cluster.broker_data(1))?);
    let binaries = LocalCluster::built_binaries()?;

    step("The tour's cluster is still running. To go on by hand, in a new shell:");
    line("  unset KUORUM_PROFILE KUORUM_COMMAND_CONFIG");
    line(&format!("  export PATH={}:$PATH", shell_word(&binaries)));
    line(&format!("  export KUORUM_BOOTSTRAP={bootstrap}"));
    line(&format!("  export KUORUM_ADMIN={}", controllers.join(",")));
    let mut commands = stories.iter().flat_map(|story| story.by_hand);
    if commands.any(|command| command.starts_with("cargo run")) {
        line("  # `cargo run` compiles its example first, which takes minutes the first time.");
    }
    for story in stories {
        step(&format!("  # {}", story.name));
        for command in story.by_hand {
            let command = command.replace("{make}", make.trim_start());
            line(&format!("  {}", command.replace("{data}", &data)));
        }
    }
    let (from, to) = (lab.wall(), wall_clock());
    step("The stories are explained in docs/tour.md.");
    line(&format!(
        "The web page has their history: {page}/#/history?from={from:.0}&to={to:.0}"
    ));
    line(&format!(
        "To stop the cluster and delete its data: make clean{make}"
    ));
    Ok(())
}
