//! Runs cells (single benchmark configurations) of `peer/comparison.py`, which measures all
//! throughput, TLS and transaction rates.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use kuorum_chaos_tests::cluster::LocalCluster;

/// Returns the command that runs the benchmark configurations named in `cells`. The command
/// measures only Kuorum unless the caller adds `--clusters`. It writes to the file `results`, and
/// keeps the clusters' data in the same directory.
pub fn command(cells: &str, results: &Path, port_base: u16) -> Result<Command> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("peer/comparison.py");
    let mut command = Command::new(script);
    command.args(["--clusters", "kuorum", "--cells", cells]);
    command.arg("--bin").arg(LocalCluster::built_binaries()?);
    command.arg("--data").arg(results.with_file_name("."));
    command.arg("--out").arg(results);
    command.arg(format!("--port={port_base}"));
    Ok(command)
}

/// Runs `command`, which prints its own tables. Returns whether all trials succeeded within their
/// limits.
pub fn run(command: &mut Command) -> Result<bool> {
    let status = command.status().context("cannot run peer/comparison.py")?;
    println!();
    Ok(status.success())
}
