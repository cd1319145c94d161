//! Helpers for the examples that need a cluster.

#![allow(dead_code, reason = "no example uses all of it")]

pub mod proxy;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kuorum_client::{
    Consumer, ConsumerConfig, EventId, ProducerConfig, RecordMetadata, StartAt, TopicPartition,
};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A name that no earlier run has used.
pub fn unique(name: &str) -> String {
    format!("{name}-{}", EventId::random())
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
        let mut consumer = Consumer::new(ConsumerConfig::new(&self.0)?);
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
        let config = ConsumerConfig::new(&self.0)?.with("isolation.level", "read_committed")?;
        let mut consumer = Consumer::new(config);
        consumer
            .assign_topic(topic, StartAt::Beginning, TIMEOUT)
            .await?;
        let read = async {
            let mut values = Vec::new();
            for (partition, end) in self.ends(topic).await? {
                while consumer.position(&partition)?.is_none_or(|at| at < end) {
                    for record in consumer.poll(Duration::from_millis(50)).await? {
                        let value = record.value.unwrap_or_default();
                        values.push(String::from_utf8_lossy(&value).trim().to_owned());
                    }
                }
            }
            Ok(values)
        };
        tokio::time::timeout(TIMEOUT, Box::pin(read)).await?
    }
}
