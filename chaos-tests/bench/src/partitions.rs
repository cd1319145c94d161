//! The cost of creating many partitions, restarting with them, and writing and reading beside them.
//! Fails if a limit is missed.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::measure::{Table, median, processor_time};
use anyhow::{Context, Result, ensure};
use kuorum_admin_api::BrokerState;
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::brokers::{Brokers, soon};
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process, resident_bytes};
use kuorum_client::{Producer, ProducerConfig, ProducerRecord};
use kuorum_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use kuorum_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};

/// Partitions of each idle topic.
const THOUSAND: i32 = 1_000;
const BUSY: &str = "busy";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Long enough for a checkpoint, and for followers to name all partitions again.
const A_WHILE: Duration = Duration::from_secs(10);
/// Long enough for a fetch session to read all its partitions once more.
const WIDE_LOAD: Duration = Duration::from_secs(6);
const CREATE_TOPICS: i16 = 7;
const FETCH: i16 = 12;

/// Measures a cluster that grows to 10,000 partitions of three replicas.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Measure only a producer and a consumer of one busy partition among 10,000.
    #[arg(long)]
    wide_only: bool,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let mut table = Table::default();
    if !arguments.wide_only {
        growth(&arguments.place, &mut table).await?;
    }
    wide_clients(&arguments.place, &mut table).await?;
    Ok(table.verdict("bench-partitions"))
}

fn new_cluster(place: &ClusterOptions) -> Result<LocalCluster> {
    let cluster = place.cluster(".cluster-partitions", 30_092)?.for_test();
    cluster.clean()?;
    // Turn off log scrubbing, because the first scrub would begin while the idle partitions are
    // measured.
    let set = format!("log.scrub.io.max.bytes.per.second=0 {}", place.set);
    cluster.up(set.trim())?;
    Ok(cluster)
}

async fn growth(place: &ClusterOptions, table: &mut Table) -> Result<()> {
    let cluster = new_cluster(place)?;
    let (admin, bootstrap) = (Admin::new(cluster.admin()?)?, cluster.bootstrap()?);
    let brokers = Brokers::new(&bootstrap);
    let producer = Producer::new(ProducerConfig::new(&bootstrap)?)?;
    let topics: Vec<_> = (0..10).map(|number| format!("idle-{number}")).collect();

    brokers.create(BUSY, 1).await?;
    let alone = latencies(&bootstrap).await?;

    let mut creations = Vec::new();
    for topic in &topics[..3] {
        let began = Instant::now();
        brokers.create(topic, THOUSAND).await?;
        creations.push(began.elapsed().as_secs_f64());
        write_to_each(&producer, topic, THOUSAND).await?;
    }
    creations.sort_by(f64::total_cmp);
    let what = "1,000 partitions created and led, median of three";
    table.at_most(what, creations[1], 2.0, "s");

    tokio::time::sleep(A_WHILE).await;
    let [ready, in_sync] = restart(&cluster, &admin, &topics[..3]).await?;
    let what = "a killed broker with 3,000 partitions, from its start until ready";
    table.at_most(what, ready, 2.0, "s");
    table.row("… until in every ISR", &format!("{in_sync:.2} s"), "", true);

    for topic in &topics[3..] {
        // The busy partition is the ten thousandth.
        let partitions = THOUSAND - i32::from(Some(topic) == topics.last());
        brokers.create(topic, partitions).await?;
        write_to_each(&producer, topic, partitions).await?;
    }
    tokio::time::sleep(2 * A_WHILE).await;
    let pids = [1, 2, 3].map(|id| cluster.pid(Process::Broker(id)));
    let pids = pids.into_iter().collect::<Result<Vec<_>>>()?;
    let before = processor_time(&pids)?;
    tokio::time::sleep(A_WHILE).await;
    let busy = (processor_time(&pids)? - before) / A_WHILE.as_secs_f64() / 3.0;
    let what = "10,000 idle partitions: processor time of a broker";
    table.at_most(what, busy * 100.0, 16.0, "% of a core");
    let among = latencies(&bootstrap).await?;
    let what = format!("… a flushed write, median ({:.2} ms alone)", alone[0]);
    table.at_most(&what, among[0], 1.5 * alone[0], "ms");
    let what = format!("… 99 % ({:.2} ms alone)", alone[1]);
    table.row(&what, &format!("{:.2} ms", among[1]), "", true);
    let memory = pids.iter().map(|pid| resident_bytes(*pid, "VmRSS"));
    let memory = memory.collect::<Result<Vec<_>>>()?.into_iter().max();
    let memory = memory.context("there are brokers")? as f64 / 1e6;
    table.at_most("… memory of a broker", memory, 165.0, "MB");
    Ok(())
}

/// Compares clients of one partition with clients of 10,000, of which only that one is busy. All are
/// on broker 1 alone and are not flushed, so that replication and the disk hide no difference.
async fn wide_clients(place: &ClusterOptions, table: &mut Table) -> Result<()> {
    let cluster = new_cluster(place)?;
    let (bootstrap, broker) = (cluster.bootstrap()?, cluster.pid(Process::Broker(1))?);
    let brokers = Brokers::new(&bootstrap);
    let producer = Producer::new(ProducerConfig::new(&bootstrap)?.with("linger.ms", "0")?)?;
    create_on_first_broker(&brokers, BUSY, 1).await?;
    let alone = wide_load(&brokers, &producer, broker, Vec::new()).await?;

    let mut idle = Vec::new();
    for number in 0..10 {
        let (topic, partitions) = (format!("idle-{number}"), THOUSAND - i32::from(number == 0));
        create_on_first_broker(&brokers, &topic, partitions).await?;
        write_to_each(&producer, &topic, partitions).await?;
        idle.push(fetch_topic(&topic, partitions, 1));
    }
    // Let the broker sync and checkpoint the new logs.
    tokio::time::sleep(A_WHILE).await;
    let among = wide_load(&brokers, &producer, broker, idle).await?;

    let names = [
        "one busy partition of 10,000: producer CPU per record",
        "… broker CPU per record, with a fetch session",
        "… from the write to the read, median",
    ];
    for ((name, alone), among) in names.into_iter().zip(alone).zip(among) {
        let what = format!("{name} ({alone:.0} µs alone)");
        table.at_most(&what, among, 1.65 * alone, "µs");
    }
    Ok(())
}

/// Writes one record after the other, first alone and then while a fetch session reads the busy
/// partition and those in `idle`. Returns the producer's CPU time per record, the broker's with the
/// consumer, and the median time until a record is read, in microseconds.
async fn wide_load(
    brokers: &Brokers,
    producer: &Producer,
    broker: u32,
    mut idle: Vec<FetchTopic>,
) -> Result<[f64; 3]> {
    let write = async || -> Result<i64> {
        let record = ProducerRecord::new(BUSY, vec![b'x'; 100]);
        Ok(producer.send(record).await?.await?.offset)
    };
    let first = write().await?;
    let (began, before) = (Instant::now(), processor_time(&[std::process::id()])?);
    let mut last = first;
    while began.elapsed() < WIDE_LOAD {
        last = write().await?;
    }
    let producer_cpu = (processor_time(&[std::process::id()])? - before) / (last - first) as f64;

    // As in the Java consumer, later requests name only the partition whose offset has moved.
    let link = brokers.link(&brokers.led(BUSY, 1).await?[0]).await?;
    idle.push(fetch_topic(BUSY, 1, last + 1));
    let mut request = FetchRequest {
        session_epoch: 0,
        topics: idle,
        ..FetchRequest::default()
    };
    request.session_id = link.call(FETCH, &request, soon()).await?.session_id;
    ensure!(request.session_id != 0, "the broker gave no fetch session");
    (request.min_bytes, request.max_wait_ms) = (1, 5_000);
    let (began, before, mut times) = (Instant::now(), processor_time(&[broker])?, Vec::new());
    while began.elapsed() < WIDE_LOAD {
        request.session_epoch += 1;
        request.topics = vec![fetch_topic(BUSY, 1, last + 1)];
        let sent = Instant::now();
        let read = async {
            let response = link.call(FETCH, &request, soon()).await?;
            let mut results = response.responses.iter().flat_map(|it| &it.partitions);
            let has_record = results.any(|it| it.records.as_ref().is_some_and(|it| !it.is_empty()));
            ensure!(has_record, "the record was not fetched: {response:?}");
            Ok(sent.elapsed())
        };
        let (time, offset) = tokio::try_join!(read, write())?;
        times.push(time);
        last = offset;
    }
    let broker_cpu = (processor_time(&[broker])? - before) / times.len() as f64;
    let median = median(&times).as_secs_f64();
    Ok([producer_cpu, broker_cpu, median].map(|seconds| seconds * 1e6))
}

fn fetch_topic(topic: &str, partitions: i32, fetch_offset: i64) -> FetchTopic {
    let entry = |partition| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    FetchTopic {
        topic: topic.to_owned(),
        partitions: (0..partitions).map(entry).collect(),
        ..FetchTopic::default()
    }
}

async fn create_on_first_broker(brokers: &Brokers, name: &str, partitions: i32) -> Result<()> {
    let assignment = |partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: vec![1],
    };
    let configs = [
        ("acks.durability", "page.cache"),
        ("min.insync.replicas", "1"),
    ];
    let configs = configs.map(|(name, value)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..partitions).map(assignment).collect(),
            configs: configs.into(),
        }],
        ..CreateTopicsRequest::default()
    };
    let any = brokers.any().await?;
    let created = any.call(CREATE_TOPICS, &request, soon()).await?.topics;
    ensure!(created.iter().all(|it| it.error_code == 0), "{created:?}");
    brokers.led(name, partitions).await.map(drop)
}

async fn write_to_each(producer: &Producer, topic: &str, partitions: i32) -> Result<()> {
    let mut deliveries = Vec::new();
    for partition in 0..partitions {
        let record = ProducerRecord::new(topic, vec![b'x'; 100]).with_partition(partition);
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// The median and the 99th percentile of one write after the other, in milliseconds.
async fn latencies(bootstrap: &str) -> Result<[f64; 2]> {
    // A producer of its own, so that only the brokers know of the other partitions.
    let producer = Producer::new(ProducerConfig::new(bootstrap)?.with("linger.ms", "0")?)?;
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed() < A_WHILE {
        let sent = Instant::now();
        let record = ProducerRecord::new(BUSY, vec![b'x'; 100]);
        producer.send(record).await?.await?;
        times.push(sent.elapsed());
    }
    times.sort_unstable();
    Ok([50, 99].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1e3))
}

/// Kills a broker and starts it again: the seconds until it is ready, and until it is in sync.
async fn restart(cluster: &LocalCluster, admin: &Admin, topics: &[String]) -> Result<[f64; 2]> {
    cluster.kill(Process::Broker(1))?;
    let is_out = async || {
        let partitions = admin.partitions(&topics[0]).await?;
        Ok(partitions.iter().all(|it| !it.isr.contains(&1)))
    };
    admin.wait_until(TIMEOUT, "it is missed", is_out).await?;
    let began = Instant::now();
    cluster.start(Process::Broker(1))?;
    let is_ready = async || {
        let brokers = admin.brokers().await?;
        Ok(brokers.iter().all(|it| it.state == BrokerState::Active))
    };
    admin.wait_until(TIMEOUT, "it is ready", is_ready).await?;
    let ready = began.elapsed();
    for topic in topics {
        admin.wait_until_whole(topic, TIMEOUT).await?;
    }
    Ok([ready, began.elapsed()].map(|time| time.as_secs_f64()))
}
