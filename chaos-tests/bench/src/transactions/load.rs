//! Measures the delay until consumers see committed records, and the failover of a transaction
//! coordinator. The same measurements run on Kuorum and on Kafka.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::measure::percentile;
use anyhow::{Context, Result};
use kuorum_chaos_tests::brokers::Brokers;
use kuorum_chaos_tests::transactional_producer::TransactionalProducer;
use kuorum_client::{Consumer, ConsumerConfig, StartAt, TopicPartition};
use tokio::sync::watch;
use tokio::task::JoinSet;

const TOPIC: &str = "bench-transactions";
const PARTITIONS: i32 = 12;
/// So many records a transaction, of so many bytes, as one batch.
const RECORDS: usize = 10;
const SIZE: usize = 100;
/// Java compiles what is hot, for a while.
const WARM: Duration = Duration::from_secs(15);
const WARMING_PRODUCERS: usize = 10;
/// Commits of which it is measured when their records are read, and the pause between two of them.
const SEEN: u64 = 500;
const PAUSE: Duration = Duration::from_millis(5);
/// Transactions that are open when their coordinator dies, and how many share connections.
const OPEN: usize = 1_000;
const SHARE: usize = 50;

/// What was measured; times of reading in milliseconds, of a failover in seconds.
#[derive(Debug)]
pub struct Figures {
    pub seen_half: f64,
    pub seen_most: f64,
    pub first_ended: f64,
    pub all_ended: f64,
}

/// Measures everything; in the end a broker is killed.
pub async fn measure(bootstrap: &str, kill: &impl Fn(i32) -> Result<()>) -> Result<Figures> {
    Brokers::new(bootstrap).create(TOPIC, PARTITIONS).await?;
    warm(bootstrap).await?;
    let seen = seen(bootstrap).await?;
    let (first_ended, all_ended) = failover(bootstrap, kill).await?;
    Ok(Figures {
        seen_half: percentile(&seen, 50),
        seen_most: percentile(&seen, 99),
        first_ended,
        all_ended,
    })
}

fn records(number: u64) -> Vec<Vec<u8>> {
    let mut record = vec![b'x'; SIZE];
    record[..8].copy_from_slice(&number.to_be_bytes());
    vec![record; RECORDS]
}

/// Commits transactions for a while, so that the coordinators have loaded their state and Kafka's
/// JVM has compiled its hot code.
async fn warm(bootstrap: &str) -> Result<()> {
    let (end, mut all) = (Instant::now() + WARM, JoinSet::new());
    for number in 0..WARMING_PRODUCERS {
        let (brokers, id) = (Arc::new(Brokers::new(bootstrap)), format!("warm-{number}"));
        let mut producer =
            TransactionalProducer::begin(brokers, Some(&id), TOPIC, PARTITIONS).await?;
        all.spawn(async move {
            for partition in (0..PARTITIONS).cycle() {
                producer.write(partition, &records(0)).await?;
                producer.end(true).await?;
                if Instant::now() >= end {
                    break;
                }
            }
            anyhow::Ok(())
        });
    }
    all.join_all().await.into_iter().collect()
}

/// Milliseconds from the answer to a commit until a reader of what is committed has its records.
async fn seen(bootstrap: &str) -> Result<Vec<f64>> {
    let config = ConsumerConfig::new(bootstrap)?.with("isolation.level", "read_committed")?;
    let mut consumer = Consumer::new(config);
    let all: Vec<_> = (0..PARTITIONS)
        .map(|partition| TopicPartition::new(TOPIC, partition))
        .collect();
    let ends = consumer
        .offsets(&all, StartAt::End, Duration::from_secs(10))
        .await?;
    consumer.assign(
        ends.into_iter()
            .map(|(one, end)| (one, StartAt::Offset(end))),
    );
    let (ready, mut reads) = watch::channel(false);
    let reading = tokio::spawn(async move {
        let mut seen: HashMap<u64, Instant> = HashMap::new();
        while seen.len() < SEEN as usize {
            for record in consumer.poll(Duration::from_secs(1)).await? {
                let now = Instant::now();
                let value = record.value.context("a record has a value")?;
                let number = u64::from_be_bytes(value[..8].try_into()?);
                seen.entry(number).or_insert(now);
            }
            ready.send_replace(true);
        }
        anyhow::Ok(seen)
    });
    let brokers = Arc::new(Brokers::new(bootstrap));
    let mut teller = TransactionalProducer::begin(brokers, Some("seen"), TOPIC, PARTITIONS).await?;
    reads.wait_for(|reads| *reads).await?;
    let mut answered = Vec::new();
    for (number, partition) in (0..SEEN).zip((0..PARTITIONS).cycle()) {
        teller.write(partition, &records(number)).await?;
        teller.end(true).await?;
        answered.push(Instant::now());
        tokio::time::sleep(PAUSE).await;
    }
    let seen = tokio::time::timeout(Duration::from_secs(30), reading).await???;
    let took = (0..).zip(answered).map(|(number, answered)| {
        let seen = seen.get(&number).context("every commit was seen")?;
        Ok(seen.saturating_duration_since(answered).as_secs_f64() * 1e3)
    });
    took.collect()
}

/// Kills the coordinator of many open transactions. Returns after how many seconds the first one is
/// committed, and the last.
async fn failover(bootstrap: &str, kill: &impl Fn(i32) -> Result<()>) -> Result<(f64, f64)> {
    const VICTIM: i32 = 1;
    let (finds, mut ids) = (Brokers::new(bootstrap), Vec::new());
    for number in 0.. {
        let id = format!("open-{number}");
        if finds.transaction_coordinator(&id).await?.0 == VICTIM {
            ids.push(id);
        }
        if ids.len() == OPEN {
            break;
        }
    }
    let mut opening = JoinSet::new();
    for ids in ids.chunks(SHARE).map(<[String]>::to_vec) {
        let brokers = Arc::new(Brokers::new(bootstrap));
        opening.spawn(async move {
            let mut tellers = Vec::new();
            for (id, partition) in ids.iter().zip((0..PARTITIONS).cycle()) {
                let brokers = Arc::clone(&brokers);
                let mut teller =
                    TransactionalProducer::begin(brokers, Some(id), TOPIC, PARTITIONS).await?;
                teller.write(partition, &records(0)).await?;
                tellers.push(teller);
            }
            anyhow::Ok(tellers)
        });
    }
    let mut tellers = Vec::new();
    while let Some(opened) = opening.join_next().await {
        tellers.extend(opened??);
    }
    let killed = Instant::now();
    kill(VICTIM)?;
    let mut all = JoinSet::new();
    for mut teller in tellers {
        all.spawn(async move {
            teller.end(true).await?;
            anyhow::Ok(killed.elapsed().as_secs_f64())
        });
    }
    let mut ended = Vec::new();
    while let Some(one) = all.join_next().await {
        ended.push(one??);
    }
    ended.sort_by(f64::total_cmp);
    Ok((ended[0], ended[OPEN - 1]))
}
