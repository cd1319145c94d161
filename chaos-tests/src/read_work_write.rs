//! An exactly-once consume-transform-produce service, written on the Rust client as an application
//! would be, whose coordinators are killed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kuorum_client::{
    Consumer, ConsumerConfig, GroupConsumer, Producer, ProducerConfig, ProducerRecord, StartAt,
    TopicPartition, TransactionalProducer,
};
use tokio::task::JoinHandle;

use crate::admin::Admin;
use crate::brokers::Brokers;
use crate::cluster::{LocalCluster, Process};

const INPUT: &str = "payments";
const OUTPUT: &str = "payments-checked";
const PARTITIONS: i32 = 3;
const GROUP: &str = "checks";
/// The service's one instance, as its group and its transactions know it.
const NAME: &str = "checks-1";

/// First the coordinator of the transactions is killed in full flow, then that of the group.
#[derive(Clone, Copy, Debug)]
pub struct ReadWorkWrite {
    /// Records before each kill, and after it.
    pub records: i64,
    /// How long anything may take.
    pub settle: Duration,
}

/// What was found.
#[derive(Clone, Debug)]
pub struct Report {
    /// How often each input was written as a result that counts.
    pub results: BTreeMap<i64, u32>,
    pub inputs: i64,
    /// How often the service ended with an error and was started anew.
    pub restarts: u32,
    /// From each kill until everything was worked on.
    pub after_kill: Vec<Duration>,
}

impl Report {
    /// Whether each input led to one result.
    #[must_use]
    pub fn holds(&self) -> bool {
        let mut inputs = 0..self.inputs;
        self.results.len() as i64 == self.inputs
            && inputs.all(|input| self.results.get(&input) == Some(&1))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let twice = self.results.values().filter(|times| **times > 1).count();
        write!(
            f,
            "{} inputs, {} with a result, {twice} with more than one; {} restarts; everything done {:?} after each kill",
            self.inputs,
            self.results.len(),
            self.restarts,
            self.after_kill
        )
    }
}

/// What the service says of itself.
#[derive(Debug, Default)]
struct Progress {
    done: AtomicI64,
    restarts: AtomicU32,
}

/// A task that ends with the story.
struct Service(JoinHandle<()>);

impl Drop for Service {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl ReadWorkWrite {
    /// Runs the story on a cluster that is up.
    ///
    /// # Errors
    /// When the service comes to a standstill, or the cluster cannot be driven.
    pub async fn run(self, cluster: &LocalCluster) -> Result<Report> {
        let admin = Admin::new(cluster.admin()?)?;
        let bootstrap = cluster.bootstrap()?;
        for topic in [INPUT, OUTPUT] {
            let configs = [("min.insync.replicas", "2")];
            admin.create_topic(topic, PARTITIONS, &configs).await?;
        }
        let progress = Arc::new(Progress::default());
        let service = Service(tokio::spawn(serve(
            bootstrap.clone(),
            Arc::clone(&progress),
        )));
        let is_done = async |inputs: i64| {
            let done = async || Ok(progress.done.load(Ordering::Relaxed) >= inputs);
            let what = format!("{inputs} inputs are worked on");
            admin.wait_until(self.settle, &what, done).await
        };
        let brokers = Brokers::new(&bootstrap);
        let mut inputs = 0;
        let mut after_kill = Vec::new();
        for of_group in [false, true] {
            self.write(&bootstrap, inputs).await?;
            is_done(inputs + self.records).await?;
            let (coordinator, _) = match of_group {
                true => brokers.coordinator(GROUP).await?,
                false => brokers.transaction_coordinator(NAME).await?,
            };
            self.write(&bootstrap, inputs + self.records).await?;
            let killed = Instant::now();
            cluster.kill(Process::Broker(coordinator))?;
            inputs += 2 * self.records;
            is_done(inputs).await?;
            after_kill.push(killed.elapsed());
            cluster.start(Process::Broker(coordinator))?;
            admin.wait_until_whole(OUTPUT, self.settle).await?;
        }
        drop(service);
        Ok(Report {
            results: read_results(&bootstrap, self.settle).await?,
            inputs,
            restarts: progress.restarts.load(Ordering::Relaxed),
            after_kill,
        })
    }

    async fn write(&self, bootstrap: &str, first: i64) -> Result<()> {
        let producer = Producer::new(ProducerConfig::new(bootstrap)?)?;
        let mut sent = Vec::new();
        for number in first..first + self.records {
            let key = number.to_string();
            let record = ProducerRecord::new(INPUT, key.clone()).with_key(key);
            sent.push(producer.send(record).await?);
        }
        for delivery in sent {
            delivery.await?;
        }
        Ok(())
    }
}

/// As whatever restarts a service does: the next one begins where the last has committed.
async fn serve(bootstrap: String, progress: Arc<Progress>) {
    loop {
        if let Err(error) = work(&bootstrap, &progress).await {
            eprintln!("the service ends: {error:#}");
        }
        progress.restarts.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn work(bootstrap: &str, progress: &Progress) -> Result<()> {
    let mut reads = ConsumerConfig::new(bootstrap)?;
    for (name, value) in [
        ("group.id", GROUP),
        ("group.instance.id", NAME),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
        ("isolation.level", "read_committed"),
        ("max.poll.records", "20"),
    ] {
        reads.set(name, value)?;
    }
    let mut consumer = GroupConsumer::new(reads)?;
    consumer.subscribe([INPUT])?;
    let writes = ProducerConfig::new(bootstrap)?.with("transactional.id", NAME)?;
    let mut producer = TransactionalProducer::new(writes).await?;
    loop {
        let records = consumer.poll(Duration::from_secs(1)).await?;
        if records.is_empty() {
            continue;
        }
        let transaction = producer.begin().await?;
        for record in records {
            let result = ProducerRecord {
                topic: OUTPUT.to_owned(),
                key: record.key,
                value: record.value,
                ..ProducerRecord::default()
            };
            transaction.send(result).await?;
        }
        let positions = consumer.positions();
        let done = positions.values().sum();
        let group = consumer.group_metadata();
        transaction.send_offsets(&group, positions).await?;
        transaction.commit().await?;
        progress.done.store(done, Ordering::Relaxed);
    }
}

/// How often each input has a result that counts.
async fn read_results(bootstrap: &str, settle: Duration) -> Result<BTreeMap<i64, u32>> {
    let config = ConsumerConfig::new(bootstrap)?.with("isolation.level", "read_committed")?;
    let mut consumer = Consumer::new(config);
    let all: Vec<TopicPartition> = (0..PARTITIONS)
        .map(|partition| TopicPartition::new(OUTPUT, partition))
        .collect();
    let ends = consumer.offsets(&all, StartAt::End, settle).await?;
    consumer.assign(all.into_iter().map(|at| (at, StartAt::Beginning)));
    let mut results = BTreeMap::new();
    let deadline = Instant::now() + settle;
    loop {
        let mut is_read = true;
        for (partition, end) in &ends {
            is_read &= consumer.position(partition)?.is_some_and(|at| at >= *end);
        }
        if is_read {
            return Ok(results);
        }
        anyhow::ensure!(Instant::now() < deadline, "{ends:?} are not reached");
        for record in consumer.poll(Duration::from_millis(500)).await? {
            let value = record.value.context("a result has a value")?;
            let number: i64 = std::str::from_utf8(&value)?.parse()?;
            *results.entry(number).or_insert(0) += 1;
        }
    }
}
