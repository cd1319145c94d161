//! `harness`: the tests and demonstrations that run real processes.
#![allow(clippy::print_stdout, reason = "the reports are this program's output")]

mod commands;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

use crate::commands::{
    chaos, conformance, demo, faults, handover, kill_a_broker, many_replicas, power_cut, soak, tour,
};

/// Tests and demonstrations with real Kuorum processes.
#[derive(Debug, Parser)]
#[command(name = "harness")]
enum Command {
    /// Runs fault scenarios, checks their histories and writes a report for each.
    Chaos(chaos::Arguments),
    /// Tests the Rust client against the cluster that KUORUM_BOOTSTRAP names.
    Conformance(conformance::Arguments),
    /// Kills a leader under 100,000 bank transfers and counts what was lost.
    Demo(demo::Arguments),
    /// Runs the cases of `make faults` that need real processes.
    Faults(faults::Arguments),
    /// Shuts brokers down gracefully under load; no write may fail.
    Handover(handover::Arguments),
    /// Kills controllers, leaders and then all processes under load.
    #[command(name = "kill-a-broker")]
    KillABroker(kill_a_broker::Arguments),
    /// Runs more replicas than a broker has file descriptors.
    ManyReplicas(many_replicas::Arguments),
    /// Imitates power cuts on ext4 and XFS images. Needs root and xfsprogs.
    PowerCut(power_cut::Arguments),
    /// Runs applications on stock clients through seeded faults and routine operations.
    Soak(soak::Arguments),
    /// Demonstrates ordering, retries, transactions and failover on a local cluster.
    Tour(tour::Arguments),
}

fn main() -> Result<ExitCode> {
    match Command::parse() {
        Command::Chaos(arguments) => chaos::run(&arguments),
        Command::Conformance(arguments) => conformance::run(&arguments),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Faults(arguments) => faults::run(&arguments),
        Command::Handover(arguments) => handover::run(&arguments),
        Command::KillABroker(arguments) => kill_a_broker::run(&arguments),
        Command::ManyReplicas(arguments) => {
            many_replicas::run(&arguments).map(|()| ExitCode::SUCCESS)
        }
        Command::PowerCut(arguments) => power_cut::run(&arguments),
        Command::Soak(arguments) => soak::run(&arguments),
        Command::Tour(arguments) => tour::run(&arguments).map(|()| ExitCode::SUCCESS),
    }
}
