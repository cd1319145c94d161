//! The program `kuorum-server`: a broker, a controller or both in one process.
//!
//! When invoked under the name `kuorum-broker` or `kuorum-controller`, it behaves as the program of
//! that name, so packages ship those two names as links.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use kuorum_broker::loggers::Loggers;
use kuorum_broker::replicas::disk_threads;
use kuorum_controller::format::FormatOptions;
use kuorum_controller::recover::{self, Recover};
use kuorum_metadata::config_def::LogFormat;
use kuorum_process::program::{self, StopSignals};
use kuorum_process::{allocator, descriptors, logging};
use kuorum_server::dev::DevNode;
use kuorum_server::node::Node;
use kuorum_server::settings::{Host, Settings, Sources};
use kuorum_server::{directories, health};
use tokio::runtime::{Builder, Runtime};

#[global_allocator]
static ALLOCATOR: allocator::MiMalloc = allocator::MiMalloc;

/// A Kuorum node: a broker, a controller or both, as process.roles says.
///
/// Settings come from the file, then from KAFKA_* and KUORUM_* variables, then from --set. With
/// CLUSTER_ID, directories that are all empty are formatted at the start.
#[derive(Debug, Parser)]
#[command(
    name = "kuorum-server",
    version,
    args_conflicts_with_subcommands = true
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    config: Config,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the node. This is the default.
    Run(Config),
    /// Format the node's empty directories.
    Format {
        #[command(flatten)]
        config: Config,
        #[command(flatten)]
        options: FormatOptions,
    },
    /// Create a new controller quorum for a cluster that has lost its quorum. Format the directory
    /// first.
    Recover {
        #[command(flatten)]
        config: Config,
        #[command(flatten)]
        source: Recover,
    },
    /// Check the settings, and print those that are not built-in defaults.
    Settings {
        #[command(flatten)]
        config: Config,
        /// Also load the key stores, trust stores and keytabs.
        #[arg(long)]
        certificates: bool,
    },
    /// Exit with 0 if the node with these settings is ready.
    Health {
        #[command(flatten)]
        config: Config,
        /// Ask only whether the node runs (/livez instead of /readyz).
        #[arg(long)]
        live: bool,
        /// The query string of the request.
        #[arg(long, value_name = "NAME=VALUE")]
        query: Option<String>,
    },
    /// Run a step of the Helm chart.
    #[command(subcommand, hide = true)]
    Kubernetes(kuorum_server::kubernetes::Step),
    /// Run a cluster of one node on loopback, as `kuorum dev` does.
    Dev {
        /// The port for clients. The node also uses this port plus 10, 20, 30 and 40. With 0, it
        /// picks free ports.
        #[arg(long, default_value_t = 9092)]
        port: u16,
        /// Keep the data in this directory. By default it is deleted when the node stops.
        #[arg(long, value_name = "DIR")]
        data: Option<PathBuf>,
        /// A setting of the node. Repeatable.
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
    },
}

#[derive(Debug, Args)]
#[group(skip)]
struct Config {
    /// The configuration, a .properties file.
    #[arg(value_name = "FILE", conflicts_with = "config")]
    file: Option<PathBuf>,
    /// The same as FILE.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A setting that overrides the file and the variables. Repeatable.
    #[arg(long, alias = "override", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Config {
    fn load(self) -> Result<Settings> {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let sources = Sources {
            file: self.file.or(self.config),
            variables: std::env::vars_os()
                .map(|(name, value)| (text(name), text(value)))
                .collect(),
            overrides: self.set,
            root: Some("/".into()),
        };
        Settings::load(&sources, &Host::system())
    }
}

fn main() -> ExitCode {
    match program::name().to_str() {
        Some("kuorum-broker") => kuorum_broker::broker::cli::main(),
        Some("kuorum-controller") => kuorum_controller::cli::main(),
        _ => server_main(),
    }
}

fn server_main() -> ExitCode {
    allocator::start();
    let cli = Cli::parse();
    program::exit(
        "kuorum-server",
        execute(cli.command.unwrap_or(Command::Run(cli.config))),
    )
}

fn execute(command: Command) -> Result<()> {
    match command {
        Command::Run(config) => run(|| Ok((None, config.load()?))),
        Command::Format {
            config,
            mut options,
        } => {
            let settings = config.load()?;
            options.add_scram.extend_from_slice(&settings.users);
            print(directories::format(&settings, &options)?)
        }
        Command::Recover { config, source } => {
            let controller = config.load()?.controller;
            let controller = controller.context("recover needs `controller` in process.roles")?;
            print([recover::run(&controller, &source)?])
        }
        Command::Settings {
            config,
            certificates,
        } => {
            let settings = config.load()?;
            if certificates {
                settings.check_certificates()?;
            }
            let warnings = settings
                .choices
                .iter()
                .chain(&settings.warnings)
                .map(|warning| format!("# {warning}"));
            let given = settings
                .given()
                .into_iter()
                .map(|(key, value)| format!("{key}={value}"));
            print(warnings.chain(given))
        }
        Command::Health {
            config,
            live,
            query,
        } => {
            let path = if live { "/livez" } else { "/readyz" };
            let path = query.map_or(path.to_owned(), |query| format!("{path}?{query}"));
            main_runtime()?.block_on(health::check(&config.load()?, &path))
        }
        Command::Kubernetes(step) => main_runtime()?.block_on(step.run()),
        Command::Dev { port, data, set } => run(|| {
            let (dev, settings) = DevNode::plan(port, data.as_deref(), &set)?;
            Ok((Some(dev), settings))
        }),
    }
}

/// Runs a node until it receives a stop signal, or its broker or controller fails.
fn run(plan: impl FnOnce() -> Result<(Option<DevNode>, Settings)>) -> Result<()> {
    // Listen for signals first, so that an early Ctrl-C does not leave a temporary directory behind.
    let runtime = main_runtime()?;
    let signals = runtime.block_on(async { StopSignals::listen() });
    let mut signals = signals.context("cannot listen for signals")?;
    let (dev, settings) = plan()?;
    let dev = dev.as_ref();
    if dev.is_some() && std::io::stderr().is_terminal() {
        signals.stop_on_hangup();
    }
    let loggers = start_logging(&settings, dev.is_some())?;
    descriptors::raise();
    let node_id = settings.node_id;
    let node = Node::start(settings, loggers)?;
    // Start the thread that keeps the runtime responsive when a disk hangs. A development node does
    // without it, to avoid the thread's frequent wake-ups.
    if let Some(runtime) = node.broker_runtime().filter(|_| dev.is_none()) {
        disk_threads::keep_driver_polled(runtime.clone())
            .context("cannot start a thread that watches the runtime")?;
    }
    let failure = runtime.block_on(async {
        let announce = async {
            node.ready().await;
            node.create_topics(|| announce(&node, node_id, dev)).await;
            std::future::pending().await
        };
        tokio::select! {
            () = signals.recv() => None,
            failure = node.failed() => Some(failure),
            never = announce => never,
        }
    });
    tracing::info!("shutting down");
    let result = node.stop(failure.as_ref(), async {
        signals.recv().await;
        tracing::warn!("second signal received; exiting immediately");
    });
    result.inspect(|()| tracing::info!("shutdown complete"))
}

fn start_logging(settings: &Settings, is_dev: bool) -> Result<Loggers> {
    let of_controller = settings.controller.as_ref().map(|config| config.log_format);
    let format = settings
        .broker
        .as_ref()
        .map(|config| config.log_format)
        .or(of_controller);
    // Turn off openraft's logging, because it logs every failed request to a peer. The controller
    // itself reports openraft's fatal errors.
    let filter = if is_dev {
        "warn,openraft=off"
    } else {
        "info,openraft=off,object_store=off"
    };
    let started = logging::start(filter, format == Some(LogFormat::Json));
    let (levels, set_filter) = started.context("cannot start logging")?;
    let levels = kuorum_controller::loggers::expand(&levels);
    set_filter(levels.as_str().into());
    Ok(Loggers::new(&levels, set_filter))
}

fn announce(node: &Node, node_id: i32, dev: Option<&DevNode>) {
    if let Some(DevNode {
        bootstrap, admin, ..
    }) = dev
    {
        let lines = [
            format!("KUORUM_BOOTSTRAP={bootstrap}"),
            format!("KUORUM_ADMIN={admin}"),
        ];
        // The node must keep running, and obey signals, even if stdout is closed or not read.
        drop(std::thread::Builder::new().spawn(move || print(lines)));
    } else if node.broker_runtime().is_some() {
        // Log phrases from Kafka's startup log, because Testcontainers' Kafka modules wait for
        // one of them to detect that the broker is ready.
        tracing::info!(
            "ready for clients (Transitioning from RECOVERY to RUNNING; Kafka Server started; \
             [KafkaServer id={node_id}] started (kafka.server.KafkaServer))"
        );
    }
}

fn print(lines: impl IntoIterator<Item = String>) -> Result<()> {
    let text: String = lines.into_iter().map(|line| line + "\n").collect();
    std::io::stdout()
        .write_all(text.as_bytes())
        .context("cannot write to stdout")
}

/// Builds the runtime that receives signals. It has its own worker thread, so that signals are
/// still received while the main thread waits for the broker or controller to stop.
fn main_runtime() -> Result<Runtime> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    runtime.context("cannot start a runtime")
}
