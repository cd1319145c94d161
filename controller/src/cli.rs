//! The controller's command line. `kuorum-controller format` initializes the metadata directory,
//! and `kuorum-controller run` starts the controller.
//!
//! Each error is reported in one line that says how to fix it. SIGTERM and SIGINT trigger a
//! graceful shutdown.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use kuorum_metadata::config_def::{ControllerConfig, LogFormat, read_properties};
use kuorum_process::program::{self, StopSignals};
use kuorum_process::{allocator, descriptors, logging};
use kuorum_transport::Clock;
use kuorum_transport::read_external;

use crate::controller::Controller;
use crate::format::FormatOptions;
use crate::recover;

/// A controller of a Kuorum cluster.
#[derive(Debug, Parser)]
#[command(name = "kuorum-controller", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Initialize this controller's metadata directory. Run once before the first start.
    Format(Format),
    /// Create a new controller quorum for a cluster whose quorum was lost. Format the directory
    /// first.
    Recover {
        /// The configuration, a .properties file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        #[command(flatten)]
        source: recover::Recover,
    },
    /// Run the controller.
    Run {
        /// The configuration, a .properties file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Format {
    /// The configuration, a .properties file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    options: FormatOptions,
}

/// Runs `kuorum-controller` with the arguments of this process, whose global allocator must be
/// [`allocator::MiMalloc`].
pub fn main() -> ExitCode {
    allocator::start();
    #[cfg(feature = "mutations")]
    if let Ok(rule) = std::env::var("KUORUM_WITHOUT")
        && let Err(error) = kuorum_metadata::mutation::switch_off_everywhere(&rule)
    {
        panic!("KUORUM_WITHOUT: {error}");
    }
    let result = match Cli::parse().command {
        Command::Format(format) => format_directory(&format),
        Command::Recover { config, source } => recover_quorum(&config, &source),
        Command::Run { config } => run(&config),
    };
    program::exit("kuorum-controller", result)
}

fn load(path: &Path) -> Result<ControllerConfig> {
    let file = std::fs::read(path)
        .with_context(|| format!("cannot read the configuration {}", path.display()))?;
    let raw = read_properties(&file).with_context(|| path.display().to_string())?;
    ControllerConfig::load_with(&raw, &read_external).with_context(|| path.display().to_string())
}

fn format_directory(format: &Format) -> Result<()> {
    let config = load(&format.config)?;
    let options = &format.options;
    let lines = options.format(&config, &options.cluster_id_or_new())?;
    program::print_line(&lines.join("\n")).context("cannot write to stdout")
}

fn recover_quorum(path: &Path, source: &recover::Recover) -> Result<()> {
    let report = recover::run(&load(path)?, source)?;
    program::print_line(&report).context("cannot write to stdout")
}

fn run(path: &Path) -> Result<()> {
    let config = load(path)?;
    let is_json = config.log_format == LogFormat::Json;
    // Turn off openraft's logging, because it logs every failed request to a peer. Its fatal errors
    // are not lost, because the controller reports them itself, through `Failure`.
    let filter = "info,openraft=off,object_store=off";
    let (levels, set_filter) = logging::start(filter, is_json).context("cannot start logging")?;
    set_filter(crate::loggers::expand(&levels).into());
    descriptors::raise();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .on_thread_park(allocator::on_park)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let result = runtime.block_on(serve(config));
    // Shutdown is complete, so do not let a stuck task keep the process alive.
    runtime.shutdown_background();
    result
}

async fn serve(config: ControllerConfig) -> Result<()> {
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let node_id = config.node_id;
    let controller = Controller::start(config, Clock::system()).await?;
    tracing::info!(
        node_id,
        quorum = %controller.rpc_address(),
        admin = %controller.admin_address(),
        version = env!("CARGO_PKG_VERSION"),
        "controller started"
    );
    tokio::select! {
        () = signals.recv() => {}
        ended = controller.failed() => {
            // An essential task has failed, so the state in memory may no longer match the disk.
            // Exit at once, because a graceful shutdown would write more data to disk.
            bail!("{}; this controller cannot run until that is resolved", ended.what);
        }
    }
    tracing::info!(node_id, "going down");
    controller.stop().await;
    tracing::info!(node_id, "down");
    Ok(())
}
