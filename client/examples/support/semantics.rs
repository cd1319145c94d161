//! A pipeline that copies records, called readings, from one topic to another. Two failures hit the
//! same reading. First, a proxy drops the broker's acknowledgement. Later, the consumer crashes
//! between processing the reading and committing its offset.

use kuorum_client::{
    CommitPoint, ConsumerConfig, DeliverySemantics, GroupConsumer, Producer, ProducerConfig,
    ProducerRecord, TransactionalProducer,
};

use super::proxy::{Fault, Proxy};
use super::{Brokers, Result, TIMEOUT};

pub const ALL: [(&str, DeliverySemantics); 3] = [
    ("at-most-once", DeliverySemantics::AtMostOnce),
    ("at-least-once", DeliverySemantics::AtLeastOnce),
    ("exactly-once", DeliverySemantics::ExactlyOnce),
];

const READINGS: [&str; 3] = ["reading-0", "reading-1", "reading-2"];
/// The record ("reading") that both failures hit: its acknowledgement is lost, and the consumer
/// crashes while handling it.
pub const UNLUCKY: &str = READINGS[1];

#[derive(Debug)]
pub struct Outcome {
    /// How many writes ended without the producer knowing whether they were stored.
    pub in_doubt: usize,
    /// The outcome of each Produce request, starting with the first request for [`UNLUCKY`].
    pub answers: String,
    /// The committed contents of the input topic.
    pub written: Vec<String>,
    /// The committed contents of the output topic.
    pub counted: Vec<String>,
}

enum Writer {
    Plain(Producer),
    Transactional(TransactionalProducer),
}

struct Pipeline {
    semantics: DeliverySemantics,
    producer: ProducerConfig,
    consumer: ConsumerConfig,
    input: String,
    output: String,
}

/// Runs the pipeline from a new topic `input` to a new topic `output`.
pub async fn run(
    brokers: &Brokers,
    semantics: DeliverySemantics,
    input: &str,
    output: &str,
) -> Result<Outcome> {
    brokers.create(input, 1).await?;
    brokers.create(output, 1).await?;
    let mut producer = brokers.producer_config(&[])?;
    if semantics == DeliverySemantics::ExactlyOnce {
        producer.set("transactional.id", input)?;
    }
    let consumer = brokers
        .member_config(input, "counter")?
        .with("max.poll.records", "1")?;
    let (producer, consumer) = semantics.apply(producer, consumer)?;
    let pipeline = Pipeline {
        semantics,
        producer,
        consumer,
        input: input.to_owned(),
        output: output.to_owned(),
    };

    let proxy = Proxy::default();
    let in_doubt = pipeline.write(&proxy).await?;
    for crashes in [true, false] {
        tokio::time::timeout(TIMEOUT, Box::pin(pipeline.count(crashes))).await??;
    }
    Ok(Outcome {
        in_doubt,
        answers: proxy.answers(),
        written: brokers.read(input).await?,
        counted: brokers.read(output).await?,
    })
}

impl Pipeline {
    /// Writes the readings to the input topic. Returns the number of writes for which the producer
    /// never learned whether they were stored.
    async fn write(&self, proxy: &Proxy) -> Result<usize> {
        let records = READINGS.into_iter().map(|reading| {
            if reading == UNLUCKY {
                proxy.spoil_next(Fault::LoseAck);
            }
            ProducerRecord::new(&self.input, reading)
        });
        if self.semantics == DeliverySemantics::ExactlyOnce {
            let mut producer = proxy.transactional(self.producer.clone()).await?;
            let transaction = producer.begin().await?;
            for record in records {
                transaction.send(record).await?.await?;
            }
            transaction.commit().await?;
            return Ok(0);
        }
        let producer = proxy.producer(self.producer.clone())?;
        let mut in_doubt = 0;
        for record in records {
            match producer.send(record).await?.await {
                Err(error) if error.possibly_persisted() => in_doubt += 1,
                outcome => drop(outcome?),
            }
        }
        Ok(in_doubt)
    }

    /// Copies readings from the input topic to the output topic. If `crashes` is set, it simulates
    /// a crash at one reading by dropping the clients.
    async fn count(&self, crashes: bool) -> Result {
        let mut consumer = GroupConsumer::new(self.consumer.clone())?;
        consumer.subscribe([&self.input])?;
        let commit_point = self.semantics.commit_point();
        let config = self.producer.clone();
        let mut writer = match commit_point {
            CommitPoint::WithWork => {
                Writer::Transactional(TransactionalProducer::new(config).await?)
            }
            _ => Writer::Plain(Producer::new(config)?),
        };
        loop {
            let Some(record) = consumer.poll(TIMEOUT).await?.pop() else {
                continue;
            };
            let reading = record.value.unwrap_or_default();
            let crashes = crashes && reading == UNLUCKY;
            let result = ProducerRecord::new(&self.output, reading.clone());
            match &mut writer {
                Writer::Plain(producer) if commit_point == CommitPoint::BeforeWork => {
                    consumer.commit(TIMEOUT).await?;
                    if !crashes {
                        producer.send(result).await?.await?;
                    }
                }
                Writer::Plain(producer) => {
                    producer.send(result).await?.await?;
                    if !crashes {
                        consumer.commit(TIMEOUT).await?;
                    }
                }
                Writer::Transactional(producer) => {
                    let transaction = producer.begin().await?;
                    transaction.send(result).await?.await?;
                    let group = consumer.group_metadata();
                    transaction
                        .send_offsets(&group, consumer.positions())
                        .await?;
                    if !crashes {
                        transaction.commit().await?;
                    }
                }
            }
            if crashes || reading == READINGS[2] {
                return Ok(());
            }
        }
    }
}
