//! Compacts many updates of few keys on one broker while another topic is written to, and fails if
//! a limit is missed. The cleaner yields to those writes, so their latency has a limit and its
//! speed has none. The speed is shown beside that of reading the log once and writing the survivors,
//! each at the disk's sequential rate.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::measure::{Table, percentile};
use anyhow::{Context, Result, ensure};
use kuorum_admin_api::CreateTopic;
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{ClusterOptions, Process, resident_bytes};
use kuorum_client::{Producer, ProducerConfig, ProducerRecord};
use rustix::fs::{Advice, fadvise};
use serde_json::json;

const UPDATES: &str = "updates";
const BESIDE: &str = "beside";
const SIZE: usize = 1_000;
const MIB: f64 = 1_048_576.0;
/// How often the other topic is written to.
const PACE: Duration = Duration::from_millis(5);
const QUIET: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(900);
/// MiB of a file that is read to know the disk.
const CHUNKS: u32 = 1_024;

/// Measures the compaction of one large log.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// How many updates of 1,000 bytes.
    #[arg(long, default_value_t = 4_000_000)]
    updates: u64,
    /// Of how many keys.
    #[arg(long, default_value_t = 400_000)]
    keys: u64,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let cluster = arguments.place.cluster(".cluster-compaction", 28_092)?;
    let cluster = cluster.for_test();
    cluster.clean()?;
    let set = format!("log.cleaner.backoff.ms=50 {}", arguments.place.set);
    cluster.up(set.trim())?;
    let sample = cluster.directory().join("read-me");
    let disk_writes = write_sample(&sample)?;
    let disk = read_sample(&sample)?;
    let admin = Admin::new(cluster.admin()?)?;
    let bootstrap = cluster.bootstrap()?;
    let configs = [
        ("acks.durability", "page.cache"),
        ("min.insync.replicas", "1"),
    ];
    let updates = CreateTopic {
        name: UPDATES.to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        configs: configs
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
        dry_run: false,
    };
    admin.create(&updates).await?;
    admin.create_topic(BESIDE, 1, &[]).await?;
    write_updates(&bootstrap, arguments).await?;

    // The disk is to be done with the updates before anything is measured.
    rustix::fs::sync();
    let quiet = latencies(&bootstrap, async |for_now| Ok(for_now > QUIET)).await?;
    let leader = admin.partition(UPDATES, 0).await?.leader;
    let leader = leader.context("the log is led")?;
    let home = cluster.directory().join(format!("broker-{leader}"));
    let pid = cluster.pid(Process::Broker(leader))?;
    let before = log_bytes(&home)?;
    let held = resident_bytes(pid, "RssAnon")?;
    let mut most = held;
    let began = Instant::now();
    let compact = json!({ "set": { "cleanup.policy": "compact" } });
    admin
        .patch(&format!("/topics/{UPDATES}/configs"), &compact)
        .await?;
    let compacted = async |_| {
        most = most.max(resident_bytes(pid, "RssAnon")?);
        let partition = admin.partition(UPDATES, 0).await?;
        // It takes a moment until anything is known to be dirty.
        Ok(partition.dirty_bytes == Some(0) && log_bytes(&home)? < before)
    };
    let busy = latencies(&bootstrap, compacted).await?;
    let took = began.elapsed().as_secs_f64();
    let after = log_bytes(&home)?;

    let mut table = Table::default();
    let speed = before as f64 / MIB / took;
    // The active segment is neither read nor written.
    let active = segment_sizes(&home)?.pop().context("a log has a segment")?;
    let (read, written) = ((before - active) as f64, (after - active) as f64);
    let sequential = before as f64 / (read / disk + written / disk_writes);
    table.row(
        &format!(
            "{} updates of {} keys, compacted",
            arguments.updates, arguments.keys
        ),
        &format!("{speed:.0} MiB/s"),
        &format!("the disk allows {sequential:.0}: reading {disk:.0}, writing {disk_writes:.0}"),
        true,
    );
    table.row(
        "… the log before and after",
        &format!("{:.0} MiB", after as f64 / MIB),
        &format!("of {:.0} MiB, in {took:.1} s", before as f64 / MIB),
        after < before,
    );
    let more = (most - held) as f64 / MIB;
    table.row(
        "… memory that the broker took for it",
        &format!("{more:.0} MiB"),
        "at most 128 MiB",
        more <= 128.0,
    );
    let millis =
        |percent| [&quiet, &busy].map(|times| percentile(times, percent).as_secs_f64() * 1e3);
    let [quiet_p50, busy_p50] = millis(50);
    table.row(
        "another topic's writes meanwhile, median",
        &format!("{busy_p50:.1} ms"),
        &format!("at most twice {quiet_p50:.1} ms, without compaction"),
        busy_p50 <= 2.0 * quiet_p50,
    );
    // The 99th percentile has no pass limit. Even a throttled log cleaner runs for at least 40 % of
    // each second, so far more than 1 % of the writes compete with it.
    let [quiet_p99, busy_p99] = millis(99);
    table.row(
        "… 99 %",
        &format!("{busy_p99:.1} ms"),
        &format!("{quiet_p99:.1} ms without compaction"),
        true,
    );
    Ok(table.verdict("bench-compaction"))
}

async fn write_updates(bootstrap: &str, arguments: &Arguments) -> Result<()> {
    let config = ProducerConfig::new(bootstrap)?
        .with("batch.size", "524288")?
        .with("linger.ms", "20")?;
    let producer = Producer::new(config)?;
    let value = vec![b'x'; SIZE];
    let mut last = None;
    for update in 0..arguments.updates {
        // Every key once in each round, in another order each time.
        let key = update.wrapping_mul(7_919) % arguments.keys;
        let record = ProducerRecord::new(UPDATES, value.clone()).with_key(key.to_string());
        last = Some(producer.send(record).await?);
    }
    if let Some(last) = last {
        last.await?;
    }
    Ok(())
}

/// Times writes to the topic `BESIDE`, which is not being compacted, until `ended` returns true.
async fn latencies(
    bootstrap: &str,
    mut ended: impl AsyncFnMut(Duration) -> Result<bool>,
) -> Result<Vec<Duration>> {
    let config = ProducerConfig::new(bootstrap)?.with("linger.ms", "0")?;
    let producer = Producer::new(config)?;
    let mut times = Vec::new();
    let begin = Instant::now();
    let mut pace = tokio::time::interval(PACE);
    loop {
        pace.tick().await;
        let sent = Instant::now();
        let record = ProducerRecord::new(BESIDE, vec![b'x'; 100]);
        producer.send(record).await?.await?;
        times.push(sent.elapsed());
        ensure!(
            begin.elapsed() < LONGEST,
            "the log is not compacted in time"
        );
        if times.len().is_multiple_of(40) && ended(begin.elapsed()).await? {
            return Ok(times);
        }
    }
}

/// Writes a file to the disk; returns MiB a second.
fn write_sample(path: &Path) -> Result<f64> {
    let chunk = vec![7; 1 << 20];
    let mut file = File::create(path)?;
    let begin = Instant::now();
    for _ in 0..CHUNKS {
        file.write_all(&chunk)?;
    }
    file.sync_all()?;
    Ok(f64::from(CHUNKS) / begin.elapsed().as_secs_f64())
}

/// Reads it from the disk; returns MiB a second.
fn read_sample(path: &Path) -> Result<f64> {
    let mut chunk = vec![0; 1 << 20];
    let mut file = File::open(path)?;
    fadvise(&file, 0, None, Advice::DontNeed)?;
    let begin = Instant::now();
    for _ in 0..CHUNKS {
        file.read_exact(&mut chunk)?;
    }
    Ok(f64::from(CHUNKS) / begin.elapsed().as_secs_f64())
}

/// The bytes of the large log on a broker.
fn log_bytes(home: &Path) -> Result<u64> {
    Ok(segment_sizes(home)?.iter().sum())
}

/// The sizes of its segments, the oldest first.
fn segment_sizes(home: &Path) -> Result<Vec<u64>> {
    let mut segments = Vec::new();
    for file in std::fs::read_dir(home.join("data").join(format!("{UPDATES}-0")))? {
        let file = file?;
        if file.path().extension().is_some_and(|name| name == "log") {
            segments.push((file.file_name(), file.metadata()?.len()));
        }
    }
    segments.sort();
    Ok(segments.into_iter().map(|(_, size)| size).collect())
}
