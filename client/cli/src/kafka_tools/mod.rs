//! Front ends for the common options of Kafka's command-line tools. `kuorum` acts as one of them
//! when it is started through a link with that name, as in the image `kuorum-test`.
//!
//! Invariant: an option is honoured or refused by name. Results are written in Kafka's format, and
//! a failure exits with 1.

mod acls;
mod cluster;
mod configs;
mod connection;
mod console;
mod groups;
#[cfg(test)]
mod tests;
mod topics;
mod users;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory, Parser};

use crate::failure::{Exit, Failure};
use crate::output::note;

#[derive(Debug, Parser)]
#[command(multicall = true, version, propagate_version = true)]
pub(crate) enum Tool {
    /// Create, list, describe, grow and delete topics
    KafkaTopics(topics::Topics),
    /// Show and change the settings of topics, brokers and groups, and users' passwords
    KafkaConfigs(configs::Configs),
    /// Add, list and remove ACLs
    KafkaAcls(acls::Acls),
    /// Show the API versions of each broker
    KafkaBrokerApiVersions(cluster::ApiVersions),
    /// Show the cluster's id
    #[command(subcommand)]
    KafkaCluster(cluster::Cluster),
    /// Write lines as records
    KafkaConsoleProducer(console::ConsoleProducer),
    /// Print records
    KafkaConsoleConsumer(console::ConsoleConsumer),
    /// List, describe, reset and delete consumer groups
    KafkaConsumerGroups(groups::Groups),
    /// Wait for a cluster
    #[command(subcommand)]
    Cub(cluster::Cub),
}

impl Tool {
    /// Parses the arguments, if the first one is the path of a tool, with or without `.sh`.
    pub(crate) fn named_by(arguments: &[OsString]) -> Option<Result<Self, clap::Error>> {
        let name = Path::new(arguments.first()?).file_stem()?.to_str()?;
        let tools = Self::command();
        let tool = tools.find_subcommand(name)?;
        let arguments = arguments.iter().map(|it| with_two_dashes(tool, it));
        Some(Self::try_parse_from(arguments))
    }

    pub(crate) async fn run(self) -> Result<(), Failure> {
        let result = match self {
            Self::KafkaTopics(tool) => Box::pin(tool.run()).await,
            Self::KafkaConfigs(tool) => Box::pin(tool.run()).await,
            Self::KafkaBrokerApiVersions(tool) => Box::pin(tool.run()).await,
            Self::KafkaConsoleProducer(tool) => Box::pin(tool.run()).await,
            Self::KafkaConsoleConsumer(tool) => Box::pin(tool.run()).await,
            Self::KafkaConsumerGroups(tool) => Box::pin(tool.run()).await,
            Self::KafkaCluster(tool) => Box::pin(tool.run()).await,
            Self::KafkaAcls(tool) => Box::pin(tool.run()).await,
            Self::Cub(tool) => Box::pin(tool.run()).await,
        };
        result.map_err(|failure| Failure::usage(failure.message))
    }
}

/// Kafka's tools also accept a long option with one dash, as in `-topic`.
fn with_two_dashes(tool: &clap::Command, argument: &OsString) -> OsString {
    let text = argument.to_str().unwrap_or_default();
    let name = text.strip_prefix('-').and_then(|it| it.split('=').next());
    let mut names = tool.get_arguments().flat_map(|it| {
        let aliases = it.get_all_aliases().unwrap_or_default();
        aliases.into_iter().chain(it.get_long())
    });
    match names.any(|known| Some(known) == name) {
        true => format!("-{text}").into(),
        false => argument.clone(),
    }
}

/// Prints help or a usage error, and returns the exit code.
pub(crate) fn report(error: &clap::Error) -> ExitCode {
    match unsupported(error) {
        Some(message) => note(&message),
        // A failed write cannot be reported.
        None => drop(error.print()),
    }
    match error.use_stderr() {
        true => Exit::Usage.into(),
        false => ExitCode::SUCCESS,
    }
}

/// Explains an unknown argument, which may well be one that Kafka's own tool has.
fn unsupported(error: &clap::Error) -> Option<String> {
    let argument = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg)?,
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand)?,
        _ => return None,
    };
    let advice = match argument.to_string().as_str() {
        "--zookeeper" | "-z" | "zk-ready" => {
            "Kuorum has no ZooKeeper: run the tool once the broker is up, with --bootstrap-server"
        }
        _ => "--help lists what it has, and Kafka's own tool works with Kuorum",
    };
    Some(format!(
        "Kuorum's version of this tool lacks {argument}. {advice}."
    ))
}
