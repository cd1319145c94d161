//! What applications do with records: handle them in parallel, and deduplicate their effects.
//! Each measurement returns events a second.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_client::{
    ConsumerConfig, DedupStore, Done, EventId, GroupConsumer, OrderedProcessor, Producer,
    ProducerConfig, ProducerRecord, SledStore, SledTransaction, Source, TopicPartition,
};
use tokio::sync::mpsc;

use super::TIMEOUT;

pub const TOPIC: &str = "work";

/// Writes records with a key each.
pub async fn fill(bootstrap: &str, count: usize) -> Result<()> {
    let producer = Producer::new(ProducerConfig::new(bootstrap)?)?;
    let mut open = Vec::new();
    for number in 0..count {
        let record = ProducerRecord::new(TOPIC, vec![b'x'; 100]).with_key(number.to_string());
        open.push(producer.send(record).await?);
    }
    for delivery in open {
        delivery.await?;
    }
    Ok(())
}

/// Waits like a call to a database. Tokio's own timer would round 1 ms up to 2.
async fn handle() -> Result<()> {
    Ok(tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(1))).await?)
}

fn member(bootstrap: &str, group: &str) -> Result<GroupConsumer> {
    let config = ConsumerConfig::new(bootstrap)?.with("group.id", group)?;
    let mut consumer = GroupConsumer::new(config.with("auto.offset.reset", "earliest")?)?;
    consumer.subscribe([TOPIC])?;
    Ok(consumer)
}

/// From the first record to the last, so that joining the group does not count.
fn rate(handled: &[Instant]) -> Result<f64> {
    let (first, last) = handled
        .iter()
        .min()
        .zip(handled.iter().max())
        .context("no records")?;
    Ok((handled.len() - 1) as f64 / (*last - *first).as_secs_f64())
}

pub async fn single_loop(bootstrap: &str, group: &str, count: usize) -> Result<f64> {
    let mut consumer = member(bootstrap, group)?;
    let mut handled = Vec::new();
    let mut progress = Instant::now();
    while handled.len() < count {
        ensure!(progress.elapsed() < TIMEOUT, "no record came in time");
        for _ in consumer.poll(TIMEOUT).await? {
            handle().await?;
            progress = Instant::now();
            handled.push(progress);
        }
    }
    consumer.close(TIMEOUT).await?;
    rate(&handled)
}

pub async fn eight_workers(bootstrap: &str, group: &str, count: usize) -> Result<f64> {
    let (done, mut times) = mpsc::channel(count);
    let mut processor = OrderedProcessor::builder().workers(8).process(move |_| {
        let done = done.clone();
        async move {
            handle().await?;
            anyhow::Ok(done.try_send(Instant::now())?)
        }
    })?;
    let control = processor.handle();
    let counting = async {
        let mut handled = Vec::new();
        while handled.len() < count {
            // Seldom, so that counting takes no time from the workers.
            tokio::time::sleep(Duration::from_millis(50)).await;
            let more = tokio::time::timeout(TIMEOUT, times.recv_many(&mut handled, count));
            more.await.context("no record was handled in time")?;
        }
        control.stop();
        rate(&handled)
    };
    let running = async { Ok(processor.run(member(bootstrap, group)?).await?) };
    Ok(tokio::try_join!(counting, running)?.0)
}

/// Events with random ids and one write each, synced in batches of 100.
pub async fn dedup(folder: &Path, count: usize) -> Result<f64> {
    let store = SledStore::open(folder, Duration::from_secs(3_600)).await?;
    let source = |offset| Source::InOrder {
        partition: TopicPartition::new(TOPIC, 0),
        offset,
    };
    let events: Vec<_> = (0..count as i64)
        .map(|at| (EventId::random(), source(at)))
        .collect();
    let start = Instant::now();
    for batch in events.chunks(100) {
        let effect = async |transaction: &mut SledTransaction, new: Vec<usize>| {
            new.into_iter()
                .try_for_each(|at| transaction.insert(batch[at].0.as_str(), [1]))
        };
        let done = store.once_all(batch, effect).await?;
        ensure!(
            !done.contains(&Done::Before),
            "a new event was taken for a duplicate"
        );
    }
    Ok(count as f64 / start.elapsed().as_secs_f64())
}
