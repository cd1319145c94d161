//! How soon `kuorum dev` is usable and what it takes when idle, beside one Kafka node. Fails if a
//! limit is missed.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_chaos_tests::cluster::resident_bytes;
use kuorum_client::{
    ConsumerConfig, GroupConsumer, ProducerConfig, ProducerRecord, TransactionalProducer,
};
use rustix::process::{Pid, Signal, kill_process};

use crate::measure::{Peer, Table, median, processor_time};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// How often `kuorum dev` is started.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// How long an idle node is watched, in seconds.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    idle: u64,
    /// The script that starts Kafka: peer/kafka.sh.
    #[arg(long, env = "BENCH_PEER")]
    peer: Option<PathBuf>,
    /// Where Kafka keeps its files.
    #[arg(long, default_value = ".bench/dev")]
    folder: PathBuf,
    /// Kafka's port for clients. Its controller takes this port plus 30.
    #[arg(long, default_value_t = 32_092)]
    port: u16,
}

/// What was measured of one kind of node. The times count from the command that starts it.
#[derive(Debug)]
struct Figures {
    ready_seconds: f64,
    transaction_seconds: f64,
    idle: Idle,
}

/// The resources that an idle node uses.
#[derive(Debug, Default)]
struct Idle {
    resident_megabytes: f64,
    anonymous_megabytes: f64,
    core_percent: f64,
}

/// A running `kuorum dev`.
#[derive(Debug)]
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        // SIGKILL would leave its temporary directory behind.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let ours = measure_dev(arguments).await?;
    let theirs = match &arguments.peer {
        Some(peer) => Some(measure_kafka(peer, arguments).await?),
        None => None,
    };
    let mut table = Table::default();
    let mut row = |what: &str, unit: &str, limit: Option<f64>, get: fn(&Figures) -> f64| {
        let bound = limit.map(|limit| format!("at most {limit} {unit}"));
        let beside = theirs
            .as_ref()
            .map(|kafka| format!("Kafka: {:.2} {unit}", get(kafka)));
        table.row(
            &format!("kuorum dev: {what}"),
            &format!("{:.2} {unit}", get(&ours)),
            &Vec::from_iter(bound.into_iter().chain(beside)).join("; "),
            limit.is_none_or(|limit| get(&ours) <= limit),
        );
    };
    row("ready, median", "s", Some(0.3), |node| node.ready_seconds);
    row(
        "a first transaction read through a group, median",
        "s",
        Some(1.5),
        |node| node.transaction_seconds,
    );
    // Resident memory has no pass limit, because most of it is the mapped executable, and kernels
    // differ in how much of that file they map.
    row("resident memory when idle", "MB", None, |node| {
        node.idle.resident_megabytes
    });
    row("anonymous memory when idle", "MB", Some(16.0), |node| {
        node.idle.anonymous_megabytes
    });
    row("share of a core when idle", "%", Some(2.2), |node| {
        node.idle.core_percent
    });
    Ok(table.verdict("bench-dev"))
}

async fn measure_dev(arguments: &Arguments) -> Result<Figures> {
    let program = std::env::current_exe()?.with_file_name("kuorum");
    let (mut ready, mut transaction, mut idle) = (Vec::new(), Vec::new(), Idle::default());
    for round in 0..arguments.rounds {
        let began = Instant::now();
        let child = Command::new(&program)
            .args(["dev", "--port", "0"])
            .stdout(Stdio::piped())
            .spawn();
        let mut dev = Dev(child.with_context(|| format!("cannot run {}", program.display()))?);
        let mut line = String::new();
        BufReader::new(dev.0.stdout.take().context("stdout is piped")?).read_line(&mut line)?;
        let bootstrap = line
            .trim()
            .strip_prefix("KUORUM_BOOTSTRAP=")
            .context("kuorum dev did not start")?;
        ready.push(began.elapsed().as_secs_f64());
        first_transaction(bootstrap).await?;
        transaction.push(began.elapsed().as_secs_f64());
        if round == 0 {
            idle = watch_idle(dev.0.id(), arguments.idle).await?;
        }
    }
    Ok(Figures {
        ready_seconds: median(&ready),
        transaction_seconds: median(&transaction),
        idle,
    })
}

/// Starts Kafka once. Its time includes formatting, as that of `kuorum dev` does.
async fn measure_kafka(script: &Path, arguments: &Arguments) -> Result<Figures> {
    let began = Instant::now();
    let kafka = Peer::begin_single(script, &arguments.folder, arguments.port)?;
    let ready_seconds = began.elapsed().as_secs_f64();
    first_transaction(&kafka.bootstrap).await?;
    let transaction_seconds = began.elapsed().as_secs_f64();
    let pid = *kafka.pids()?.first().context("Kafka does not run")?;
    Ok(Figures {
        ready_seconds,
        transaction_seconds,
        idle: watch_idle(pid, arguments.idle).await?,
    })
}

/// Commits one record to a new topic, and reads it through a new group.
async fn first_transaction(bootstrap: &str) -> Result<()> {
    let config = ProducerConfig::new(bootstrap)?.with("transactional.id", "first")?;
    let mut producer = TransactionalProducer::new(config).await?;
    let transaction = producer.begin().await?;
    drop(
        transaction
            .send(ProducerRecord::new("payments", "50000"))
            .await?,
    );
    transaction.commit().await?;
    let mut consumer = GroupConsumer::new(ConsumerConfig::new(bootstrap)?.with_all([
        ("group.id", "billing"),
        ("auto.offset.reset", "earliest"),
        ("isolation.level", "read_committed"),
    ])?)?;
    consumer.subscribe(["payments"])?;
    let deadline = Instant::now() + TIMEOUT;
    while consumer.poll(Duration::from_secs(1)).await?.is_empty() {
        ensure!(
            Instant::now() < deadline,
            "the committed record was not read"
        );
    }
    Ok(consumer.close(TIMEOUT).await?)
}

async fn watch_idle(pid: u32, seconds: u64) -> Result<Idle> {
    // Let the work that the first requests caused end.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let before = processor_time(&[pid])?;
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    Ok(Idle {
        core_percent: 100.0 * (processor_time(&[pid])? - before) / seconds as f64,
        resident_megabytes: resident_bytes(pid, "VmRSS")? as f64 / 1e6,
        anonymous_megabytes: resident_bytes(pid, "RssAnon")? as f64 / 1e6,
    })
}
