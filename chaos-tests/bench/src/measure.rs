//! Shared by the benchmarks: a table of results, percentiles, CPU time, and a second cluster to
//! compare with.
//!
//! A limit detects a regression. It lies beyond the figure in `docs/performance.md` by more than
//! runs vary: times and rates at least twofold, memory and side-by-side ratios by a quarter.

use std::cmp::Ordering;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

use kuorum_chaos_tests::cluster::{LocalCluster, Process};

/// Linux counts processor time in hundredths of a second.
const TICKS: f64 = 100.0;

/// The table.
#[derive(Debug, Default)]
pub struct Table {
    missed: Vec<String>,
}

impl Table {
    /// One figure with its limit.
    pub fn row(&mut self, what: &str, value: &str, limit: &str, is_held: bool) {
        let verdict = if is_held { "" } else { "  REGRESSED" };
        println!("{what:<68} {value:>18}   {limit}{verdict}");
        if !is_held {
            self.missed.push(what.to_owned());
        }
    }

    /// A figure that must not exceed `limit`.
    pub fn at_most(&mut self, what: &str, value: f64, limit: f64, unit: &str) {
        let (found, wanted) = (format!("{value:.2} {unit}"), format!("at most {limit:.2}"));
        self.row(what, &found, &wanted, value <= limit);
    }

    /// Marks the table as failed, for a reason that has no row of its own.
    pub fn miss(&mut self, what: &str) {
        self.missed.push(what.to_owned());
    }

    /// An error if a limit was missed.
    pub fn verdict(&self, program: &str) -> ExitCode {
        for missed in &self.missed {
            eprintln!("{program}: missed: {missed}");
        }
        match self.missed.is_empty() {
            true => ExitCode::SUCCESS,
            false => ExitCode::FAILURE,
        }
    }
}

/// The smallest of `values` that `percent` percent of them do not exceed, or zero if there are none.
pub fn percentile<T: Copy + Default + PartialOrd>(values: &[T], percent: usize) -> T {
    let mut sorted = values.to_vec();
    sorted.sort_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or_default()
}

pub fn median<T: Copy + Default + PartialOrd>(values: &[T]) -> T {
    percentile(values, 50)
}

/// The processor time that these processes have taken so far, in seconds.
///
/// # Errors
/// When one of them is gone.
pub fn processor_time(pids: &[u32]) -> Result<f64> {
    let mut ticks = 0;
    for pid in pids {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The second field is a name in brackets, which may hold anything. User and system time are
        // the 14th and the 15th.
        let (_, fields) = stat.rsplit_once(')').context("a process has a name")?;
        for time in fields.split_whitespace().skip(11).take(2) {
            ticks += time.parse::<u64>()?;
        }
    }
    Ok(ticks as f64 / TICKS)
}

/// All six processes of a local cluster.
///
/// # Errors
/// When one does not run.
pub fn pids(cluster: &LocalCluster) -> Result<Vec<u32>> {
    let all = (1..=3).flat_map(|id| [Process::Broker(id), Process::Controller(id)]);
    all.map(|process| cluster.pid(process)).collect()
}

/// Another cluster of three brokers to measure beside this one, on three ports from the first on.
/// It is started by a program that understands `up DIRECTORY PORT`, `pids DIRECTORY`,
/// `kill DIRECTORY BROKER` and `clean DIRECTORY`.
#[derive(Debug)]
pub struct Peer {
    program: PathBuf,
    folder: PathBuf,
    pub bootstrap: String,
}

impl Peer {
    /// Starts it.
    ///
    /// # Errors
    /// With the program's own words.
    pub fn begin(program: &Path, folder: &Path, port: u16) -> Result<Self> {
        let peer = Self {
            program: program.to_owned(),
            folder: folder.to_owned(),
            bootstrap: [port, port + 1, port + 2]
                .map(|port| format!("127.0.0.1:{port}"))
                .join(","),
        };
        peer.run("up", &port.to_string())?;
        Ok(peer)
    }

    /// Starts a single node instead, with the verb `single`.
    ///
    /// # Errors
    /// With the program's own words.
    pub fn begin_single(program: &Path, folder: &Path, port: u16) -> Result<Self> {
        let peer = Self {
            program: program.to_owned(),
            folder: folder.to_owned(),
            bootstrap: format!("127.0.0.1:{port}"),
        };
        peer.run("single", &port.to_string())?;
        Ok(peer)
    }

    /// Its processes.
    ///
    /// # Errors
    /// With the program's own words.
    pub fn pids(&self) -> Result<Vec<u32>> {
        let pids = self.run("pids", "")?;
        Ok(pids
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<_, _>>()?)
    }

    /// SIGKILL to a broker.
    ///
    /// # Errors
    /// With the program's own words.
    pub fn kill(&self, broker: i32) -> Result<()> {
        self.run("kill", &broker.to_string()).map(drop)
    }

    fn run(&self, verb: &str, word: &str) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.arg(verb).arg(&self.folder);
        if !word.is_empty() {
            command.arg(word);
        }
        let output = command.output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("{} {verb}: {said}", self.program.display());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Err(problem) = self.run("clean", "") {
            eprintln!("could not clean up: {problem}");
        }
    }
}
