//! `bench`: the benchmarks behind `make bench`. `run.sh` runs them in order.
#![allow(clippy::print_stdout, reason = "the figures are this program's output")]

mod balancer;
mod cells;
mod client;
mod cluster;
mod compaction;
mod dev;
mod failover;
mod groups;
mod limits;
mod measure;
mod metadata;
mod node;
mod partitions;
mod security;
mod transactions;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

/// Kuorum's benchmarks.
#[derive(Debug, Parser)]
#[command(name = "bench")]
enum Command {
    /// Throughput and latency of three nodes, each beside this machine's limit.
    Cluster {
        /// Where the cluster and scratch files are kept.
        directory: PathBuf,
    },
    /// The cost of creating, restarting and writing beside many partitions.
    Partitions(partitions::Arguments),
    /// What 100,000 partitions, and creating and deleting topics, cost the controllers.
    Metadata(metadata::Arguments),
    /// How long writes stop when a whole node dies or a broker freezes.
    Node(node::Arguments),
    /// How soon `kuorum dev` is usable, and what it takes when idle.
    Dev(dev::Arguments),
    /// How long the balancer takes to plan for a large cluster.
    Balancer,
    /// The speed and memory of compaction.
    Compaction(compaction::Arguments),
    /// The cost of consumer groups.
    Groups(groups::Arguments),
    /// The cost of transactions.
    Transactions(transactions::Arguments),
    /// How long writes stop when a leader dies or freezes, for each client.
    Failover(failover::Arguments),
    /// The cost of TLS, ACLs and logins.
    Security(security::Arguments),
    /// The Rust client beside librdkafka.
    #[command(subcommand)]
    Client(client::Command),
    /// What this machine can do at most, without Kuorum.
    Limits {
        /// Where scratch files are written. The caller removes them.
        directory: PathBuf,
        /// append-hop, flushed-append, replication, flushed-replication, small-write,
        /// flushed-small-write, fdatasync or round-trip.
        names: Vec<String>,
    },
}

fn main() -> Result<ExitCode> {
    match Command::parse() {
        Command::Cluster { directory } => cluster::run(&directory).map(|()| ExitCode::SUCCESS),
        Command::Partitions(arguments) => partitions::run(&arguments),
        Command::Metadata(arguments) => metadata::run(&arguments),
        Command::Node(arguments) => node::run(&arguments),
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Balancer => Ok(balancer::run()),
        Command::Compaction(arguments) => compaction::run(&arguments),
        Command::Groups(arguments) => groups::run(&arguments),
        Command::Transactions(arguments) => transactions::run(&arguments),
        Command::Failover(arguments) => failover::run(&arguments),
        Command::Security(arguments) => security::run(&arguments),
        Command::Client(command) => client::run(command),
        Command::Limits { directory, names } => {
            limits::run(&directory, &names).map(|()| ExitCode::SUCCESS)
        }
    }
}
