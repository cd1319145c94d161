//! A new topic, and clients for it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_client::{
    Consumer, ConsumerConfig, GroupConsumer, Producer, ProducerConfig, ProducerRecord, StartAt,
    TopicPartition, TransactionalProducer,
};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use uuid::Uuid;

pub const PARTITIONS: i32 = 4;
pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL: Duration = Duration::from_millis(50);

pub type Settings = &'static [(&'static str, &'static str)];

#[derive(Debug)]
pub struct Fixture {
    /// Of the topic, the group and the transactional id.
    pub name: String,
    bootstrap: String,
    security: BTreeMap<String, String>,
    settings: Settings,
}

impl Fixture {
    /// Returns when every partition's leader answers.
    pub async fn new(bootstrap: &str, replication_factor: i16, settings: Settings) -> Result<Self> {
        let security = std::env::var("CLIENT_SECURITY").unwrap_or_else(|_| "{}".to_owned());
        let fixture = Self {
            name: format!("rust-{}", Uuid::new_v4()),
            bootstrap: bootstrap.to_owned(),
            security: serde_json::from_str(&security).context("CLIENT_SECURITY")?,
            settings,
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: fixture.name.clone(),
                num_partitions: PARTITIONS,
                replication_factor,
                ..CreatableTopic::default()
            }],
            ..CreateTopicsRequest::default()
        };
        let consumer = fixture.consumer(&[])?;
        let deadline = consumer.cluster().deadline(TIMEOUT);
        let response = consumer
            .cluster()
            .ask_any(&request, deadline, |_| None)
            .await?;
        for topic in response.topics {
            // A request that was slow is sent again.
            let is_there = matches!(
                topic.error_code.into(),
                ErrorCode::None | ErrorCode::TopicAlreadyExists
            );
            ensure!(is_there, "cannot create {topic:?}");
        }
        consumer
            .offsets(&fixture.partitions(), StartAt::End, TIMEOUT)
            .await?;
        Ok(fixture)
    }

    pub fn at(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(&*self.name, partition)
    }

    pub fn partitions(&self) -> Vec<TopicPartition> {
        (0..PARTITIONS).map(|at| self.at(at)).collect()
    }

    fn config(&self, settings: Settings) -> Result<ConsumerConfig> {
        let mut config =
            ConsumerConfig::new(&self.bootstrap)?.with("auto.offset.reset", "earliest")?;
        for (name, value) in &self.security {
            config.set(name, value)?;
        }
        for (name, value) in self.settings.iter().chain(settings) {
            config.set(name, value)?;
        }
        Ok(config)
    }

    fn producer_config(&self) -> Result<ProducerConfig> {
        let mut config = ProducerConfig::new(&self.bootstrap)?;
        for (name, value) in &self.security {
            config.set(name, value)?;
        }
        Ok(config)
    }

    pub fn consumer(&self, settings: Settings) -> Result<Consumer> {
        Ok(Consumer::new(self.config(settings)?))
    }

    pub fn member(&self, settings: Settings) -> Result<GroupConsumer> {
        let mut member = GroupConsumer::new(self.config(settings)?.with("group.id", &self.name)?)?;
        member.subscribe([&self.name])?;
        Ok(member)
    }

    pub fn producer(&self, codec: &str) -> Result<Producer> {
        let config = self.producer_config()?.with("compression.type", codec)?;
        Ok(Producer::new(config)?)
    }

    pub async fn transactional(&self) -> Result<TransactionalProducer> {
        let config = self
            .producer_config()?
            .with("transactional.id", &self.name)?;
        Ok(TransactionalProducer::new(config).await?)
    }

    /// Writes these offsets of every partition, which has three keys.
    pub async fn write(&self, offsets: Range<i64>) -> Result<()> {
        let producer = self.producer("none")?;
        let mut deliveries = Vec::new();
        for (partition, offset) in places(offsets) {
            let record = ProducerRecord::new(&self.name, offset.to_string())
                .with_key(format!("{partition}-{}", offset % 3))
                .with_partition(partition);
            deliveries.push(producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }
}

/// These offsets in every partition, sorted.
pub fn places(offsets: Range<i64>) -> Vec<(i32, i64)> {
    let of = |partition| offsets.clone().map(move |offset| (partition, offset));
    (0..PARTITIONS).flat_map(of).collect()
}
