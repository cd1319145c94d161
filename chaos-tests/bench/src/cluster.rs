//! End-to-end throughput and latency of three nodes, each beside this machine's limit from the same
//! run. `BENCH_LOAD` names the compiled `peer/load.c`; without it, the rows that need it are omitted.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_chaos_tests::kills::KillTheLeader;
use kuorum_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use kuorum_protocol::messages::metadata::MetadataRequest;
use kuorum_transport::Connection;

const PORT_BASE: u16 = 28_092;
const KIB: usize = 1024;
/// The topic whose records no acknowledgement waits for on a disk.
const CACHED: &str = "bench-cache";
/// The topic with one partition. The others have twelve.
const SINGLE: &str = "bench-one";

#[tokio::main]
pub async fn run(folder: &Path) -> Result<()> {
    let binaries = LocalCluster::built_binaries()?;
    let mut machine = Machine::new(folder.join("limits"))?;

    let cluster = LocalCluster::at(folder.join("cluster"), PORT_BASE, &binaries).for_test();
    cluster.clean()?;
    let start = Instant::now();
    cluster.up("")?;
    row(
        "six processes, from nothing to healthy",
        &seconds(start.elapsed()),
        "",
    );
    row("resident memory of a broker, idle", &memory(&cluster)?, "");

    // Before anything is written: a disk that is busy with gigabytes makes files slowly.
    topics_at_once(&cluster).await?;
    cluster.clean()?;
    cluster.up("")?;
    topics_one_by_one(&cluster).await?;
    cluster.clean()?;
    cluster.up("")?;
    let admin = Admin::new(cluster.admin()?)?;
    let bootstrap = cluster.bootstrap()?;
    if let Ok(program) = std::env::var("BENCH_LOAD") {
        for (name, partitions, durability) in [
            (CACHED, 12, "page.cache"),
            ("bench-flushed", 12, "flushed"),
            (SINGLE, 1, "flushed"),
        ] {
            admin
                .create_topic(
                    name,
                    partitions,
                    &[
                        ("acks.durability", durability),
                        ("min.insync.replicas", "2"),
                    ],
                )
                .await?;
        }
        let load = Load { program, bootstrap };
        for (topic, limit, what, size, count) in [
            (
                CACHED,
                "append-hop",
                "page.cache, 12 partitions",
                KIB,
                250_000,
            ),
            (
                "bench-flushed",
                "flushed-append",
                "flushed, 12 partitions",
                KIB,
                250_000,
            ),
            (
                "bench-flushed",
                "flushed-append",
                "flushed, 12 partitions",
                100,
                1_000_000,
            ),
            (
                SINGLE,
                "flushed-append",
                "flushed, 1 partition",
                100,
                1_000_000,
            ),
        ] {
            let (Throughput { records, megabytes }, most) =
                beside(&mut machine, limit, || load.run(topic, size, count))?;
            let (size, value) = match size {
                KIB => ("1 KiB", format!("{megabytes:.0} MiB/s")),
                _ => ("100 B", format!("{records:.0} records/s")),
            };
            row(
                &format!("acks=all, {what}, {size}"),
                &value,
                &format!(
                    "{:.0} % of {limit}, {most:.0} MiB/s",
                    megabytes * 100.0 / most
                ),
            );
        }
        let floor = ["fdatasync", "round-trip"];
        let before = machine.limit(&floor)?;
        let median = load.latency(SINGLE)?;
        let least = (before + machine.limit(&floor)?) / 2.0;
        row(
            "acks=all, flushed, 50 records/s: median",
            &format!("{median:.3} ms"),
            &format!(
                "{:.1} × (fdatasync + round-trip, {least:.3} ms)",
                median / least
            ),
        );
        restart(&cluster, &admin, "bench-flushed").await?;
    }

    drop(cluster);

    let cluster = LocalCluster::at(folder.join("cluster"), PORT_BASE, &binaries).for_test();
    cluster.clean()?;
    cluster.up("")?;
    let story = KillTheLeader {
        rounds: 10,
        all_at_once: 1,
        rate: 500,
        settle: Duration::from_secs(60),
    };
    let report = story.run(&cluster, |_| ()).await?;
    if !report.holds() {
        bail!("a promise was broken while measuring: {report}");
    }
    let mut times = report.until_next_write;
    times.sort_unstable();
    row(
        "SIGKILL of the leader to the next acknowledged write, median of 10",
        &seconds(times[times.len() / 2]),
        "",
    );
    Ok(())
}

/// A load and the machine's limit in turn. A disk can be three times as fast a second later, so it
/// is the median of three rounds by their ratio, each beside what was measured just before it and
/// just after.
fn beside(
    machine: &mut Machine,
    limit: &str,
    load: impl Fn() -> Result<Throughput>,
) -> Result<(Throughput, f64)> {
    let mut before = machine.limit(&[limit])?;
    let mut rounds = Vec::new();
    for _ in 0..3 {
        let throughput = load()?;
        let after = machine.limit(&[limit])?;
        rounds.push((throughput, (before + after) / 2.0));
        before = after;
    }
    rounds.sort_by(|(a, most_a), (b, most_b)| {
        (a.megabytes / most_a).total_cmp(&(b.megabytes / most_b))
    });
    Ok(rounds.swap_remove(1))
}

/// A thousand topics in one request, as Kafka's clients send it, until a broker names a leader for
/// each.
async fn topics_at_once(cluster: &LocalCluster) -> Result<()> {
    const CREATE_TOPICS: i16 = 7;
    const METADATA: i16 = 12;
    let bootstrap = cluster.bootstrap()?;
    let address = bootstrap.split(',').next().unwrap_or_default();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    let connection = Connection::connect(address, Some("bench"), deadline).await?;
    let topic = |i| CreatableTopic {
        name: format!("at-once-{i:04}"),
        num_partitions: 1,
        replication_factor: 3,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest {
        topics: (0..1_000).map(topic).collect(),
        ..CreateTopicsRequest::default()
    };
    let everything = MetadataRequest::default();
    let start = Instant::now();
    let answer = connection.call(CREATE_TOPICS, &request, deadline).await?;
    if let Some(refused) = answer.topics.iter().find(|topic| topic.error_code != 0) {
        bail!("a topic was refused: {refused:?}");
    }
    loop {
        let answer = connection.call(METADATA, &everything, deadline).await?;
        let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        if answer.topics.len() == request.topics.len() && partitions.all(|one| one.leader_id >= 0) {
            break;
        }
    }
    row(
        "1,000 topics created by one request, each led",
        &seconds(start.elapsed()),
        "",
    );
    Ok(())
}

/// A thousand topics in as many requests, and what they cost a broker.
async fn topics_one_by_one(cluster: &LocalCluster) -> Result<()> {
    let admin = Admin::new(cluster.admin()?)?;
    let start = Instant::now();
    let some = async |first: usize| -> Result<()> {
        for i in (first..1_000).step_by(4) {
            admin.create_topic(&format!("many-{i:04}"), 1, &[]).await?;
        }
        Ok(())
    };
    tokio::try_join!(some(0), some(1), some(2), some(3))?;
    row(
        "1,000 topics created by 1,000 requests, four at a time",
        &seconds(start.elapsed()),
        "",
    );
    row(
        "resident memory of a broker, 1,000 partitions",
        &memory(cluster)?,
        "",
    );
    Ok(())
}

/// SIGKILL of a broker that holds a replica of `topic`, until its replicas are in sync again;
/// beside it what it has read for that.
async fn restart(cluster: &LocalCluster, admin: &Admin, topic: &str) -> Result<()> {
    let broker = Process::Broker(1);
    cluster.kill(broker)?;
    let limit = Duration::from_secs(60);
    admin
        .wait_until(limit, "the dead broker is out of sync", async || {
            let partitions = admin.partitions(topic).await?;
            Ok(partitions.iter().all(|p| !p.isr.contains(&1)))
        })
        .await?;
    let held = logs(&cluster.broker_data(1), "")?;
    let cached = logs(&cluster.broker_data(1), CACHED)?;
    let start = Instant::now();
    cluster.start(broker)?;
    admin.wait_until_whole(topic, limit).await?;
    let elapsed = start.elapsed();
    let io = std::fs::read_to_string(format!("/proc/{}/io", pid(cluster, 1)?))?;
    let read: u64 = io
        .lines()
        .find_map(|line| line.strip_prefix("rchar: "))
        .context("no rchar")?
        .parse()?;
    row(
        "a broker after SIGKILL, from its start to in sync",
        &seconds(elapsed),
        &format!(
            "has read {:.0} of {:.0} MB, {:.0} of them page.cache",
            read as f64 / 1e6,
            held as f64 / 1e6,
            cached as f64 / 1e6
        ),
    );
    Ok(())
}

/// The bytes of the `.log` files of a broker's partitions of topics whose name begins like this.
fn logs(data: &Path, topic: &str) -> Result<u64> {
    let mut bytes = 0;
    for partition in std::fs::read_dir(data)? {
        let partition = partition?;
        let is_wanted = partition.file_name().to_string_lossy().starts_with(topic);
        if !is_wanted || !partition.file_type()?.is_dir() {
            continue;
        }
        for file in std::fs::read_dir(partition.path())? {
            let file = file?;
            if file.path().extension().is_some_and(|name| name == "log") {
                bytes += file.metadata()?.len();
            }
        }
    }
    Ok(bytes)
}

fn pid(cluster: &LocalCluster, id: i32) -> Result<String> {
    let file = cluster.directory().join(format!("broker-{id}/pid"));
    Ok(std::fs::read_to_string(file)?.trim().to_owned())
}

fn row(what: &str, value: &str, beside: &str) {
    println!("{what:<68} {value:>18}   {beside}");
}

fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

/// What `limits` measures, just before a load and just after it. What it writes stays until the end
/// of the run.
struct Machine {
    program: PathBuf,
    folder: PathBuf,
    measured: u32,
}

impl Machine {
    fn new(folder: PathBuf) -> Result<Self> {
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        Ok(Self {
            program: std::env::current_exe()?,
            folder,
            measured: 0,
        })
    }

    /// The sum of the limits with these names.
    fn limit(&mut self, names: &[&str]) -> Result<f64> {
        self.measured += 1;
        let output = Command::new(&self.program)
            .arg("limits")
            .arg(self.folder.join(self.measured.to_string()))
            .args(names)
            .output()?;
        if !output.status.success() {
            bail!("limits: {}", String::from_utf8_lossy(&output.stderr));
        }
        let text = String::from_utf8(output.stdout)?;
        let value = |line: &str| -> Result<f64> {
            Ok(line
                .split(' ')
                .nth(1)
                .context("a limit has a value")?
                .parse()?)
        };
        text.lines().map(value).sum()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // What cannot be removed now is removed when the next run begins.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// The largest of the three brokers.
fn memory(cluster: &LocalCluster) -> Result<String> {
    let mut largest = 0;
    for id in 1..=3 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", pid(cluster, id)?))?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .context("no VmRSS")?;
        let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse()?;
        largest = largest.max(kib);
    }
    Ok(format!("{:.1} MB", largest as f64 * 1024.0 / 1e6))
}

/// The librdkafka load of `peer/load.c`.
struct Load {
    program: String,
    bootstrap: String,
}

struct Throughput {
    records: f64,
    megabytes: f64,
}

impl Load {
    /// Runs the program and returns the `figure` of its result, which is its last line.
    fn measure(&self, verb: &str, topic: &str, options: &str, figure: &str) -> Result<f64> {
        let partitions = if topic == SINGLE { "1" } else { "12" };
        let output = Command::new(&self.program)
            .args([verb, &self.bootstrap, topic, partitions])
            .args([
                "-X",
                "acks=all",
                "-X",
                "queue.buffering.max.messages=500000",
            ])
            .args(options.split(' '))
            .output()?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr));
        }
        let printed = String::from_utf8(output.stdout)?;
        let result: serde_json::Value =
            serde_json::from_str(printed.lines().last().unwrap_or_default())?;
        if result["failed"] != 0 {
            bail!("writes to {topic} failed: {result}");
        }
        result[figure]
            .as_f64()
            .with_context(|| format!("no {figure} in {result}"))
    }

    /// Writes `count` records of `size` bytes and waits for every acknowledgement.
    fn run(&self, topic: &str, size: usize, count: u64) -> Result<Throughput> {
        // The time limit only has to be long enough for the count to end the burst.
        let options = format!("-s {size} -n {count} -d 86400 -X linger.ms=5");
        let seconds = self.measure("burst", topic, &options, "seconds")?;
        Ok(Throughput {
            records: count as f64 / seconds,
            megabytes: (count * size as u64) as f64 / seconds / (1 << 20) as f64,
        })
    }

    /// The median latency at 50 records a second, in milliseconds.
    fn latency(&self, topic: &str) -> Result<f64> {
        let options = "-s 100 -r 50 -d 10 -g 1000 -X linger.ms=0";
        self.measure("stream", topic, options, "p50_ms")
    }
}
