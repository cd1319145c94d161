//! The controller binary. `kuorum-controller format` initializes the metadata directory, and
//! `kuorum-controller run` starts the controller.
//!
//! Each error is reported in one line that says how to fix it. SIGTERM and SIGINT trigger a
//! graceful shutdown.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use kuorum_controller::controller::Controller;
use kuorum_controller::identity;
use kuorum_metadata::config_def::{ControllerConfig, External, LogFormat, read_properties};
use kuorum_transport::{Clock, descriptors, logging};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
    /// The cluster's id, the same for every controller and broker.
    #[arg(long, value_name = "ID", required_unless_present = "generate")]
    cluster_id: Option<String>,
    /// Generate and print a cluster id. Use it to format the other controllers and brokers.
    #[arg(long, conflicts_with = "cluster_id")]
    generate: bool,
}

fn main() -> ExitCode {
    #[cfg(feature = "mutations")]
    if let Ok(rule) = std::env::var("KUORUM_WITHOUT")
        && let Err(error) = kuorum_metadata::mutation::switch_off_everywhere(&rule)
    {
        panic!("KUORUM_WITHOUT: {error}");
    }
    let result = match Cli::parse().command {
        Command::Format(format) => format_directory(&format),
        Command::Run { config } => run(&config),
    };
    logging::flush();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // `:#` prints the whole error chain on one line.
            #[allow(clippy::print_stderr)] // nothing else may be set up yet
            {
                eprintln!("kuorum-controller: {error:#}");
            }
            ExitCode::FAILURE
        }
    }
}

fn load(path: &Path) -> Result<ControllerConfig> {
    let file = std::fs::read(path)
        .with_context(|| format!("cannot read the configuration {}", path.display()))?;
    let raw = read_properties(&file).with_context(|| path.display().to_string())?;
    let config = ControllerConfig::load_with(&raw, &read_external)
        .with_context(|| path.display().to_string())?;
    refuse_unserved(&config).with_context(|| path.display().to_string())?;
    Ok(config)
}

/// Fails if the file asks for protection that the controller does not provide.
fn refuse_unserved(config: &ControllerConfig) -> Result<()> {
    let listeners = [&config.controller.security, &config.admin.security];
    if listeners
        .iter()
        .any(|it| it.tls.is_some() || it.sasl.is_some())
        || config.security.node_tls != Default::default()
        || config.security.authorizer.is_some()
    {
        bail!("TLS, SASL and ACLs are not supported");
    }
    Ok(())
}

/// Reads a file or an environment variable that the configuration refers to.
fn read_external(external: External<'_>) -> io::Result<Vec<u8>> {
    match external {
        External::File(path) => std::fs::read(path),
        External::Env(name) => std::env::var(name)
            .map(String::into_bytes)
            .map_err(io::Error::other),
    }
}

fn format_directory(format: &Format) -> Result<()> {
    let config = load(&format.config)?;
    let cluster_id = match &format.cluster_id {
        Some(id) => id.clone(),
        None => identity::generate_cluster_id(),
    };
    let identity = identity::format(&config.metadata_log_dir, &cluster_id, config.node_id)?;
    #[allow(clippy::print_stdout)] // this is the command's answer
    {
        println!(
            "formatted {} for controller {} of cluster {}",
            config.metadata_log_dir.display(),
            identity.controller_id,
            identity.cluster_id
        );
    }
    Ok(())
}

fn run(path: &Path) -> Result<()> {
    let config = load(path)?;
    let is_json = config.log_format == LogFormat::Json;
    // openraft logs every failed request to a peer. What stops it is reported by `Failure`.
    drop(logging::start("info,openraft=off", is_json).context("cannot start logging")?);
    descriptors::raise();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let result = runtime.block_on(serve(config));
    // Shutdown is complete, so do not let a stuck task keep the process alive.
    runtime.shutdown_background();
    result
}

async fn serve(config: ControllerConfig) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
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
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        ended = controller.failed() => {
            // Memory and disk may disagree, so exit without writing anything more.
            match ended.can_restart {
                true => return Err(restart(&ended.what)),
                false => bail!("{}; repair the cause and start this controller again", ended.what),
            }
        }
    }
    tracing::info!(node_id, "going down");
    controller.stop().await;
    tracing::info!(node_id, "down");
    Ok(())
}

/// Re-executes this process with the same arguments. Returns only on failure.
fn restart(why: &str) -> anyhow::Error {
    tracing::warn!("restarting the process; the metadata directory is intact");
    logging::flush();
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| program.into());
    let cause = std::process::Command::new(program).args(arguments).exec();
    anyhow::anyhow!(
        "{why}; the process could not be restarted ({cause}): start this controller again"
    )
}
