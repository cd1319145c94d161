//! Measures how long a three-node cluster takes to start, create topics, restart and fail over.
//! Then measures throughput and latency. For comparison, the same run also measures the best values
//! that this machine can reach.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_chaos_tests::kills::KillTheLeader;
use kuorum_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use kuorum_protocol::messages::metadata::MetadataRequest;
use kuorum_transport::Connection;

use crate::cells;
use crate::client::Load;

const PORT_BASE: u16 = 28_092;
const PARTITIONS: usize = 12;
/// The topic whose records no acknowledgement waits for on a disk.
const CACHED: &str = "bench-cache";
const FLUSHED: &str = "bench-flushed";
const CELLS: &str = "write-1k,write-100,write-100-single,latency-single,limits";

#[tokio::main]
pub async fn run(folder: &Path) -> Result<()> {
    let binaries = LocalCluster::built_binaries()?;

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
    fill(&cluster, &admin, CACHED, "page.cache").await?;
    fill(&cluster, &admin, FLUSHED, "flushed").await?;
    restart(&cluster, &admin, FLUSHED).await?;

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
    drop(cluster);

    let mut rates = cells::command(CELLS, &folder.join("cluster.jsonl"), PORT_BASE)?;
    if !cells::run(rates.arg("--seconds=2"))? {
        bail!("a trial of throughput or latency failed");
    }
    Ok(())
}

/// Creates a topic and fills it with records. There are enough records that a broker would restart
/// noticeably slower if it reread them.
async fn fill(cluster: &LocalCluster, admin: &Admin, topic: &str, durability: &str) -> Result<()> {
    let configs = [
        ("acks.durability", durability),
        ("min.insync.replicas", "2"),
    ];
    admin
        .create_topic(topic, PARTITIONS as i32, &configs)
        .await?;
    let load = Load {
        topic: topic.to_owned(),
        partitions: PARTITIONS,
        records: 500_000,
        size: 1024,
        settings: vec![
            ("bootstrap.servers".to_owned(), cluster.bootstrap()?),
            ("batch.size".to_owned(), "1000000".to_owned()),
        ],
    };
    load.write().await.map(drop)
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
