//! `make soak`: runs one long scenario, and writes a report in the same format as `make chaos`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::builder::FalseyValueParser;
use kuorum_chaos_tests::chaos::lab::Options;
use kuorum_chaos_tests::chaos::sandbox;
use kuorum_chaos_tests::chaos::soak::{SOAK, SOAK_WITHOUT_POWER_CUTS};
use kuorum_chaos_tests::cluster::LocalCluster;

use super::chaos::one_alone;

/// The first port of the cluster. Any port would do, because each node has its own network
/// namespace.
const PORT_BASE: u16 = 29_092;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// For how many minutes to start new rounds of faults. With 0, the applications are only
    /// started and checked.
    #[arg(long, env = "MINUTES", default_value_t = 10)]
    minutes: u16,
    /// Selects the faults and operations.
    #[arg(long, env = "SEED", default_value_t = 1)]
    seed: u64,
    /// Runs the cluster with TLS, logins and ACLs.
    #[arg(long, env = "SECURE", value_parser = FalseyValueParser::new())]
    secure: bool,
    /// The round trip between the nodes, in milliseconds. Clients have no delay.
    #[arg(long, env = "RTT_MS", default_value_t = 0)]
    rtt_ms: u16,
    /// Leaves out the simulated power cuts, the only fault that needs the chaos build.
    #[arg(long)]
    no_power_cuts: bool,
    /// The directory for the report and the history. After a failure, the logs are saved there too.
    #[arg(long, default_value = ".chaos-report")]
    report: PathBuf,
    /// The directory for the cluster's data.
    #[arg(long, env = "CHAOS_DIR", default_value = ".cluster-chaos")]
    folder: PathBuf,
}

pub fn run(arguments: &Arguments) -> Result<ExitCode> {
    sandbox::enter()?;
    let (minutes, seed, secure) = (arguments.minutes, arguments.seed, arguments.secure);
    let round_trip = Duration::from_millis(arguments.rtt_ms.into());
    // The name of the run's folder includes the seed, the security mode and the round trip, so that
    // different runs on one machine do not collide.
    let security = if secure { "-secure" } else { "" };
    let name = match arguments.rtt_ms {
        0 => format!("soak-{seed}{security}"),
        ms => format!("soak-{seed}{security}-{ms}ms"),
    };
    let options = Options {
        folder: arguments.folder.join(&name),
        port_base: PORT_BASE,
        binaries: LocalCluster::built_binaries()?,
        seed,
        scale: 1,
        hosts: sandbox::inside(),
        secure,
        soak_time: Duration::from_secs(60 * u64::from(minutes)),
    };
    std::fs::create_dir_all(&arguments.report)?;
    let report = arguments.report.join(format!("{name}.html"));
    println!("{name} for {minutes} min; report: {}", report.display());
    println!("programs: {}", options.binaries.display());
    let scenario = match arguments.no_power_cuts {
        true => &SOAK_WITHOUT_POWER_CUTS,
        false => &SOAK,
    };
    let passed = one_alone(scenario, &options, round_trip, &report)?.passed;
    Ok(ExitCode::from(u8::from(!passed)))
}
