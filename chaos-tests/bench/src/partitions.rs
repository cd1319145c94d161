//! The cost of creating many partitions, restarting with them and writing beside them. Fails if a
//! target is missed.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::measure::{Table, processor_time};
use anyhow::{Context, Result};
use kuorum_admin_api::BrokerState;
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::brokers::Brokers;
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process, resident_bytes};
use kuorum_client::{Producer, ProducerConfig, ProducerRecord};

/// Partitions of each idle topic.
const THOUSAND: i32 = 1_000;
const BUSY: &str = "busy";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Long enough for a checkpoint, and for followers to name all partitions again.
const A_WHILE: Duration = Duration::from_secs(10);

/// Measures a cluster that grows to 10,000 partitions of three replicas.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let place = &arguments.place;
    let cluster = place.cluster(".cluster-partitions", 30_092)?.for_test();
    cluster.clean()?;
    cluster.up(&place.set)?;
    let (admin, bootstrap) = (Admin::new(cluster.admin()?)?, cluster.bootstrap()?);
    let brokers = Brokers::new(&bootstrap);
    let producer = Producer::new(ProducerConfig::new(&bootstrap)?)?;
    let topics: Vec<_> = (0..10).map(|number| format!("idle-{number}")).collect();
    let mut table = Table::default();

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
    table.at_most(what, creations[1], 1.0, "s");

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
    table.at_most(what, busy * 100.0, 3.0, "% of a core");
    let among = latencies(&bootstrap).await?;
    let what = format!("… a flushed write, median ({:.2} ms alone)", alone[0]);
    table.at_most(&what, among[0], 1.5 * alone[0], "ms");
    let what = format!("… 99 % ({:.2} ms alone)", alone[1]);
    table.row(&what, &format!("{:.2} ms", among[1]), "", true);
    let memory = pids.iter().map(|pid| resident_bytes(*pid, "VmRSS"));
    let memory = memory.collect::<Result<Vec<_>>>()?.into_iter().max();
    let memory = memory.context("there are brokers")? as f64 / 1e6;
    table.at_most("… memory of a broker", memory, 150.0, "MB");
    Ok(table.verdict("bench-partitions"))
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
