//! The code that the examples share with each other and with `harness tour`.
//!
//! The harness compiles these files too, so they may use only crates that it also depends on.

#![allow(dead_code, reason = "no example uses all of it")]

pub mod account;
pub mod addresses;
pub mod proxy;
pub mod renames;
pub mod retries;
pub mod semantics;
pub mod transfers;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kuorum_client::{
    Consumer, ConsumerConfig, ConsumerRecord, EventId, GroupConsumer, OrderedProcessor,
    ProcessorHandle, ProducerConfig, RecordMetadata, StartAt, TopicPartition,
};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A name that no earlier run has used.
pub fn unique(name: &str) -> String {
    format!("{name}-{}", EventId::random())
}

/// A record's value, without padding.
pub fn text(record: &ConsumerRecord) -> String {
    let value = record.value.as_deref().unwrap_or_default();
    String::from_utf8_lossy(value).trim().to_owned()
}

/// Returns the number of records that a processor has finished. The count is a sum of offsets, so
/// it is correct only if every partition begins at offset 0.
pub fn processed(handle: &ProcessorHandle) -> i64 {
    let partitions = handle.status().into_values();
    partitions.filter_map(|status| status.frontier).sum()
}

/// Waits for at most [`TIMEOUT`] until `condition` holds.
pub async fn wait_until(what: &str, condition: impl Fn() -> bool) -> Result {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            return Err(format!("timed out waiting until {what}").into());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A cluster, by its bootstrap servers.
#[derive(Clone, Debug)]
pub struct Brokers(pub String);

impl Brokers {
    pub fn from_env() -> Result<Self> {
        let hint = "KUORUM_BOOTSTRAP is not set: run `make up`, then `export $(make -s env)`";
        Ok(Self(std::env::var("KUORUM_BOOTSTRAP").map_err(|_| hint)?))
    }

    pub fn producer_config(&self, settings: &[(&str, &str)]) -> Result<ProducerConfig> {
        let mut config = ProducerConfig::new(&self.0)?;
        for (name, value) in settings {
            config.set(name, value)?;
        }
        Ok(config)
    }

    /// Returns the config of a static group member. If it crashes, a replacement with the same
    /// `instance` id takes over without waiting for the session timeout.
    pub fn member_config(&self, group: &str, instance: &str) -> Result<ConsumerConfig> {
        Ok(ConsumerConfig::new(&self.0)?
            .with("group.id", group)?
            .with("group.instance.id", instance)?
            .with("auto.offset.reset", "earliest")?)
    }

    /// Creates a topic unless it exists, and waits until its leaders answer.
    pub async fn create(&self, topic: &str, partitions: i32) -> Result {
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.to_owned(),
                num_partitions: partitions,
                replication_factor: -1,
                ..CreatableTopic::default()
            }],
            ..CreateTopicsRequest::default()
        };
        let consumer = Consumer::new(ConsumerConfig::new(&self.0)?);
        let cluster = consumer.cluster();
        let answer =
            cluster.ask_any(
                &request,
                cluster.deadline(TIMEOUT),
                |answer| match ErrorCode::from(answer.topics.first()?.error_code) {
                    ErrorCode::None | ErrorCode::TopicAlreadyExists => None,
                    code => Some(code.name().to_owned()),
                },
            );
        answer.await?;
        self.ends(topic).await.map(drop)
    }

    /// The high watermark of each partition.
    async fn ends(&self, topic: &str) -> Result<BTreeMap<TopicPartition, i64>> {
        self.readable_ends(topic, "read_uncommitted").await
    }

    /// The offset up to which a consumer with this `isolation.level` can read each partition.
    async fn readable_ends(
        &self,
        topic: &str,
        isolation: &str,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let config = ConsumerConfig::new(&self.0)?.with("isolation.level", isolation)?;
        let mut consumer = Consumer::new(config);
        consumer.assign_topic(topic, StartAt::End, TIMEOUT).await?;
        let partitions: Vec<_> = consumer.assignment().cloned().collect();
        let ends = consumer.offsets(&partitions, StartAt::End, TIMEOUT).await?;
        Ok(ends)
    }

    /// Waits until consumers can read `record`. With `acks=1`, the acknowledgement can arrive
    /// before the high watermark has passed the record.
    pub async fn wait_until_readable(&self, record: &RecordMetadata) -> Result {
        let deadline = Instant::now() + TIMEOUT;
        let partition = TopicPartition::new(&*record.topic, record.partition);
        while self.ends(&record.topic).await?.get(&partition) <= Some(&record.offset) {
            if Instant::now() > deadline {
                return Err(format!("{record:?} was not replicated in time").into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// The committed values of a topic. Waits for transactions that are still open.
    pub async fn read(&self, topic: &str) -> Result<Vec<String>> {
        let ends = self.ends(topic).await?;
        let records = self.read_until(topic, "read_committed", ends).await?;
        Ok(records.iter().map(text).collect())
    }

    /// The records that a consumer with this `isolation.level` can read now, sorted by partition.
    pub async fn records(&self, topic: &str, isolation: &str) -> Result<Vec<ConsumerRecord>> {
        let ends = self.readable_ends(topic, isolation).await?;
        let mut records = self.read_until(topic, isolation, ends).await?;
        records.sort_by_key(|record| (record.partition, record.offset));
        Ok(records)
    }

    /// Runs a processor in a new group until it has finished `count` records of a topic.
    pub async fn process(
        &self,
        group: &str,
        topic: &str,
        count: usize,
        mut processor: OrderedProcessor,
    ) -> Result {
        let config = ConsumerConfig::new(&self.0)?
            .with("group.id", group)?
            .with("auto.offset.reset", "earliest")?;
        let mut consumer = GroupConsumer::new(config)?;
        consumer.subscribe([topic])?;
        let handle = processor.handle();
        let run = async { Ok(processor.run(consumer).await?) };
        let stop = async {
            let is_done = || processed(&handle) == count as i64;
            let waited = wait_until("all records are processed", is_done).await;
            handle.stop();
            waited
        };
        tokio::try_join!(Box::pin(run), stop).map(drop)
    }

    async fn read_until(
        &self,
        topic: &str,
        isolation: &str,
        ends: BTreeMap<TopicPartition, i64>,
    ) -> Result<Vec<ConsumerRecord>> {
        let config = ConsumerConfig::new(&self.0)?.with("isolation.level", isolation)?;
        let read = async {
            let mut consumer = Consumer::new(config);
            consumer
                .assign_topic(topic, StartAt::Beginning, TIMEOUT)
                .await?;
            let mut records = Vec::new();
            for (partition, end) in ends {
                while consumer.position(&partition)?.is_none_or(|at| at < end) {
                    records.extend(consumer.poll(Duration::from_millis(50)).await?);
                }
            }
            Ok(records)
        };
        tokio::time::timeout(TIMEOUT, Box::pin(read)).await?
    }
}
