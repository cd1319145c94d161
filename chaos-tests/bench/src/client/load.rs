//! Runs one workload on Kuorum's Rust client. The workload runs in a separate process, so that only
//! the client's CPU time and memory are measured. `peer/load.c` runs the same workloads on
//! librdkafka. Both programs print elapsed seconds, CPU seconds and peak memory in KiB.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::FutureExt;
use kuorum_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, StartAt};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::unconstrained;

use super::TIMEOUT;

/// How many records are sent between two looks at the outcomes.
const POLL_RECORDS: usize = 500;

#[derive(Debug, clap::Args)]
pub struct Load {
    pub topic: String,
    pub partitions: usize,
    pub records: usize,
    pub size: usize,
    #[arg(value_parser = setting)]
    pub settings: Vec<(String, String)>,
}

fn setting(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("a setting is NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Load {
    pub async fn produce(self) -> Result<()> {
        report(self.write().await?, 0)
    }

    /// Writes the records, and returns when it began.
    pub async fn write(&self) -> Result<Instant> {
        let producer = self.connected_producer().await?;
        let start = Instant::now();
        self.send_all(&producer, self.records).await?;
        Ok(start)
    }

    /// Fills the buffer as if no broker answered: on a runtime with one thread, nothing is sent
    /// while this loop runs. The memory printed is what the process grew by.
    pub async fn fill(self) -> Result<()> {
        let producer = self.connected_producer().await?;
        let (start, before) = (Instant::now(), peak_kib()?);
        for record in self.endless() {
            match unconstrained(producer.send(record)).now_or_never() {
                Some(taken) => drop(taken?),
                None => break,
            }
        }
        report(start, before)
    }

    pub async fn consume(self) -> Result<()> {
        report(self.read().await?, 0)
    }

    /// Reads the records, and returns when the first arrived.
    pub async fn read(&self) -> Result<Instant> {
        let mut config = ConsumerConfig::default();
        for (name, value) in &self.settings {
            config.set(name, value)?;
        }
        let mut consumer = Consumer::new(config);
        consumer
            .assign_topic(&self.topic, StartAt::Offset(0), TIMEOUT)
            .await?;
        let (mut read, mut start) = (0, None);
        while read < self.records {
            let records = consumer.poll(TIMEOUT).await?;
            ensure!(!records.is_empty(), "no record came in time");
            start.get_or_insert_with(Instant::now);
            for record in records {
                let size = record.value.map_or(0, |value| value.len());
                ensure!(size == self.size, "a record has the wrong size");
                read += 1;
            }
        }
        start.context("no record was asked for")
    }

    async fn connected_producer(&self) -> Result<Producer> {
        let mut config = ProducerConfig::default();
        for (name, value) in &self.settings {
            config.set(name, value)?;
        }
        let producer = Producer::new(config)?;
        self.send_all(&producer, self.partitions).await?;
        Ok(producer)
    }

    fn endless(&self) -> impl Iterator<Item = ProducerRecord> {
        let value = Bytes::from(vec![b'x'; self.size]);
        let turns = (0..self.partitions as i32).cycle();
        turns.map(move |turn| ProducerRecord::new(&self.topic, value.clone()).with_partition(turn))
    }

    async fn send_all(&self, producer: &Producer, count: usize) -> Result<()> {
        let mut open = VecDeque::new();
        for (number, record) in self.endless().take(count).enumerate() {
            open.push_back(producer.send(record).await?);
            if number % POLL_RECORDS == 0 {
                // Unconstrained: tokio's budget would hide all but the first 128 outcomes.
                while let Some(outcome) = open
                    .front_mut()
                    .and_then(|first| unconstrained(first).now_or_never())
                {
                    outcome?;
                    open.pop_front();
                }
            }
        }
        producer.flush().await;
        for delivery in open {
            delivery.await?;
        }
        Ok(())
    }
}

fn peak_kib() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1);
    Ok(peak.context("/proc/self/status has no VmHWM")?.parse()?)
}

fn report(start: Instant, baseline_kib: u64) -> Result<()> {
    let seconds = start.elapsed().as_secs_f64();
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64();
    println!(
        "{seconds} {cpu} {}",
        peak_kib()?.saturating_sub(baseline_kib)
    );
    Ok(())
}
