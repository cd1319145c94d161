//! Brokers with many more replicas than file descriptors: topics are created, written and
//! restarted, and too many are refused with a clear error. Times are reported but never decide the
//! result.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kuorum_client::{
    Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, StartAt, TopicPartition,
};
use tokio::sync::mpsc;

use crate::admin::Admin;
use crate::cluster::{LocalCluster, Process, resident_bytes};

/// So many partitions a topic has at most here: what one page of the admin API tells.
const TOPIC: i32 = 1_000;
/// Records on their way at the same time.
const UNACKNOWLEDGED: usize = 2_000;

/// Fills a cluster that runs under a limit on open files.
#[derive(Clone, Copy, Debug)]
pub struct ManyReplicas {
    /// Each has three replicas, so this is how many a broker holds.
    pub partitions: i32,
    /// How long anything may take.
    pub settle: Duration,
}

/// What was seen.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What was done, and how long it took.
    pub steps: Vec<(&'static str, Duration)>,
    /// Of each broker after the last restart: files open and MiB of memory.
    pub brokers: Vec<(usize, u64)>,
    /// What the controllers said to a topic for which there was no room.
    pub refusal: String,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, took) in &self.steps {
            writeln!(f, "  {what:<34} {:>8.1} s", took.as_secs_f64())?;
        }
        for (index, (files, memory)) in self.brokers.iter().enumerate() {
            writeln!(
                f,
                "  broker {}: {files} files open, {memory} MiB",
                index + 1
            )?;
        }
        write!(f, "  refused: {}", self.refusal)
    }
}

impl ManyReplicas {
    /// Runs the story on a cluster that is up and empty.
    ///
    /// # Errors
    /// When something that was written is not there, or the cluster does not do in time what it is
    /// told.
    pub async fn run(self, cluster: &LocalCluster) -> Result<Report> {
        let admin = Admin::new(cluster.admin()?)?;
        let mut report = Report::default();
        let topics: Vec<(String, i32)> = (0..self.partitions)
            .step_by(TOPIC as usize)
            .map(|first| (format!("many-{first}"), TOPIC.min(self.partitions - first)))
            .collect();

        let mut began = Instant::now();
        let mut step = |report: &mut Report, what| {
            report.steps.push((what, began.elapsed()));
            began = Instant::now();
        };
        for (topic, partitions) in &topics {
            // A controller whose disk is busy may lose its office meanwhile.
            admin
                .wait_until(self.settle, "the topic is made", async || {
                    let is_there = admin.partitions(topic).await.is_ok();
                    if !is_there {
                        admin.create_topic(topic, *partitions, &[]).await?;
                    }
                    Ok(true)
                })
                .await?;
        }
        for (topic, _) in &topics {
            admin.wait_until_whole(topic, self.settle).await?;
        }
        step(&mut report, "made, and all in sync");
        self.write(cluster, &topics, "first").await?;
        step(&mut report, "a record written to each");

        cluster.down()?;
        step(&mut report, "stopped in good order");
        for id in 1..=3 {
            cluster.start(Process::Node(id))?;
        }
        for (topic, _) in &topics {
            admin.wait_until_whole(topic, self.settle).await?;
        }
        step(&mut report, "started, and all in sync");
        self.write(cluster, &topics, "second").await?;
        let all = [1, 2, 3].map(Process::Broker);
        cluster.kill_all(&all)?;
        step(&mut report, "another written, all killed");
        for broker in all {
            cluster.start(broker)?;
        }
        for (topic, _) in &topics {
            admin.wait_until_whole(topic, self.settle).await?;
        }
        step(&mut report, "started, and all in sync");
        self.read(cluster, &topics).await?;
        step(&mut report, "both records read from each");

        report.brokers = (1..=3)
            .map(|id| usage(cluster, Process::Broker(id)))
            .collect::<Result<_>>()?;
        report.refusal = match admin.create_topic("too-many", 9_000, &[]).await {
            Ok(()) => bail!("there was room for 9,000 partitions more"),
            Err(refusal) => refusal.to_string(),
        };
        self.write(cluster, &topics[..1], "third").await?;
        Ok(report)
    }

    /// One record to every partition, each acknowledged by all replicas.
    async fn write(
        self,
        cluster: &LocalCluster,
        topics: &[(String, i32)],
        text: &'static str,
    ) -> Result<()> {
        let config = ProducerConfig::new(&cluster.bootstrap()?)?.with("acks", "all")?;
        let producer = Producer::new(config)?;
        let (sender, mut deliveries) = mpsc::channel::<kuorum_client::Delivery>(UNACKNOWLEDGED);
        let acknowledged = tokio::spawn(async move {
            let mut count = 0;
            while let Some(delivery) = deliveries.recv().await {
                delivery.await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
        let mut sent = 0;
        for (topic, partitions) in topics {
            for partition in 0..*partitions {
                let value = Bytes::from_static(text.as_bytes());
                let record = ProducerRecord::new(topic, value).with_partition(partition);
                if sender.send(producer.send(record).await?).await.is_err() {
                    break;
                }
                sent += 1;
            }
        }
        drop(sender);
        let acknowledged: i32 = acknowledged.await?.context("a record was not written")?;
        producer.close(self.settle).await;
        ensure!(
            acknowledged == sent,
            "{acknowledged} of {sent} are acknowledged"
        );
        Ok(())
    }

    /// Every partition has the two records, in order.
    async fn read(self, cluster: &LocalCluster, topics: &[(String, i32)]) -> Result<()> {
        for (topic, partitions) in topics {
            let mut consumer = Consumer::new(ConsumerConfig::new(&cluster.bootstrap()?)?);
            consumer.assign((0..*partitions).map(|partition| {
                let partition = TopicPartition::new(topic.as_str(), partition);
                (partition, StartAt::Beginning)
            }));
            let mut found = vec![Vec::new(); *partitions as usize];
            let until = Instant::now() + self.settle;
            while found.iter().any(|records| records.len() < 2) {
                ensure!(Instant::now() < until, "{topic}: records are missing");
                for record in consumer.poll(Duration::from_millis(500)).await? {
                    found[record.partition as usize].extend(record.value);
                }
            }
            let is_whole = |records: &Vec<Bytes>| records[..] == [&b"first"[..], b"second"];
            ensure!(found.iter().all(is_whole), "{topic}: {found:?}");
        }
        Ok(())
    }
}

/// How many files a process has open, and how many MiB of memory it takes.
fn usage(cluster: &LocalCluster, process: Process) -> Result<(usize, u64)> {
    let pid = cluster.pid(process)?;
    let files = std::fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    Ok((files, resident_bytes(pid, "VmRSS")? >> 20))
}
