//! The controller binary. `kuorum-controller format` initializes the metadata directory, and
//! `kuorum-controller run` starts the controller.
//!
//! Each error is reported in one line that says how to fix it. SIGTERM and SIGINT trigger a
//! graceful shutdown.

use std::convert::Infallible;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use kuorum_controller::controller::Controller;
use kuorum_controller::{identity, initial_users};
use kuorum_metadata::config_def::{ControllerConfig, External, LogFormat, read_properties};
use kuorum_metadata::record::UserCredential;
use kuorum_security::Secret;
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
    /// A user that the new cluster starts with: 'SCRAM-SHA-512=[name=NAME,password=PASSWORD]'.
    /// Repeatable. Give every controller the same users, because any of them may found the quorum.
    #[arg(long, short = 'S', value_name = "CREDENTIAL", value_parser = |text: &str| Ok::<_, Infallible>(Secret::<String>::from(text)))]
    add_scram: Vec<Secret>,
    /// A file with one --add-scram value per line, which keeps them out of the process list.
    #[arg(long, value_name = "FILE")]
    add_scram_file: Option<PathBuf>,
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
            #[allow(clippy::print_stderr)] // Logging may not be set up yet.
            {
                // One write, so that a panic message from another thread cannot split the line.
                let line = format!("kuorum-controller: {error:#}\n");
                eprint!("{line}");
            }
            ExitCode::FAILURE
        }
    }
}

fn load(path: &Path) -> Result<ControllerConfig> {
    let file = std::fs::read(path)
        .with_context(|| format!("cannot read the configuration {}", path.display()))?;
    let raw = read_properties(&file).with_context(|| path.display().to_string())?;
    ControllerConfig::load_with(&raw, &read_external).with_context(|| path.display().to_string())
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

/// Returns the users from `--add-scram` and `--add-scram-file`.
fn read_users(format: &Format) -> Result<Vec<UserCredential>> {
    let file: Secret = match &format.add_scram_file {
        Some(path) => std::fs::read_to_string(path)
            .with_context(|| format!("cannot read {}", path.display()))?
            .into(),
        None => "".into(),
    };
    let lines = file
        .expose()
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim);
    let lines: Vec<_> = lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    if let Some(path) = &format.add_scram_file
        && lines.is_empty()
    {
        bail!("{} contains no user", path.display());
    }
    let arguments = format.add_scram.iter().map(|it| it.expose().as_str());
    initial_users::parse(arguments.chain(lines)).map_err(anyhow::Error::msg)
}

/// Stores the initial SCRAM users, and returns a status message to print.
fn store_users(config: &ControllerConfig, users: &[UserCredential]) -> Result<String> {
    let directory = identity::open(&config.metadata_log_dir, config.node_id)?;
    let is_stored = initial_users::store(&directory, users).context("cannot store the users")?;
    Ok(match is_stored {
        true => format!(
            "stored {} SCRAM credential(s); format every controller with the same ones",
            users.len()
        ),
        false => "--add-scram has no effect, because this controller has run before; create users \
                  in the running cluster instead (docs/security.md)"
            .to_owned(),
    })
}

fn format_directory(format: &Format) -> Result<()> {
    let config = load(&format.config)?;
    let users = read_users(format)?;
    let cluster_id = match &format.cluster_id {
        Some(id) => id.clone(),
        None => identity::generate_cluster_id(),
    };
    let identity = identity::format(&config.metadata_log_dir, &cluster_id, config.node_id)?;
    #[allow(clippy::print_stdout)] // This is the command's output.
    {
        println!(
            "formatted {} for controller {} of cluster {}",
            config.metadata_log_dir.display(),
            identity.controller_id,
            identity.cluster_id
        );
        if !users.is_empty() {
            println!("{}", store_users(&config, &users)?);
        }
    }
    Ok(())
}

fn run(path: &Path) -> Result<()> {
    let config = load(path)?;
    let is_json = config.log_format == LogFormat::Json;
    // openraft logs every failed request to a peer. Its fatal errors are reported by `Failure`
    // instead.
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
            // An essential task has failed, so the state in memory may no longer match the disk.
            // Restart or exit without a graceful shutdown, which would write more.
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
