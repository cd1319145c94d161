//! The same two failures under each of the three semantics. A proxy loses the acknowledgement of
//! one reading, and the consumer crashes between that reading's work and its commit.
//!
//! Needs a cluster in `KUORUM_BOOTSTRAP`: `cargo run -p kuorum-client --example three_semantics`

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use kuorum_client::{
    CommitPoint, ConsumerConfig, DeliverySemantics, GroupConsumer, Producer, ProducerConfig,
    ProducerRecord, TransactionalProducer,
};

use crate::support::proxy::{Fault, Proxy};
use crate::support::{Brokers, Result, TIMEOUT, unique};

const READINGS: [&str; 3] = ["reading-0", "reading-1", "reading-2"];
const UNLUCKY: &str = READINGS[1];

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

#[tokio::main]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    for (name, semantics) in [
        ("at-most-once", DeliverySemantics::AtMostOnce),
        ("at-least-once", DeliverySemantics::AtLeastOnce),
        ("exactly-once", DeliverySemantics::ExactlyOnce),
    ] {
        let (input, output) = (unique("readings"), unique("counted"));
        brokers.create(&input, 1).await?;
        brokers.create(&output, 1).await?;
        let mut producer = brokers.producer_config(&[])?;
        if semantics == DeliverySemantics::ExactlyOnce {
            producer.set("transactional.id", &input)?;
        }
        let consumer = brokers
            .member_config(&input, "counter")?
            .with("max.poll.records", "1")?;
        let (producer, consumer) = semantics.apply(producer, consumer)?;
        let pipeline = Pipeline {
            semantics,
            producer,
            consumer,
            input,
            output,
        };

        let proxy = Proxy::default();
        pipeline.write(&proxy).await?;
        for crashes in [true, false] {
            tokio::time::timeout(TIMEOUT, pipeline.count(crashes)).await??;
        }
        let written = brokers.read(&pipeline.input).await?.len();
        let counted = brokers.read(&pipeline.output).await?.len();
        println!("acknowledgements from {UNLUCKY} on: {}", proxy.answers());
        println!("{name}: {written} of 3 in the log, {counted} of 3 counted");
    }
    Ok(())
}

impl Pipeline {
    async fn write(&self, proxy: &Proxy) -> Result {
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
            return Ok(transaction.commit().await?);
        }
        let producer = proxy.producer(self.producer.clone())?;
        for record in records {
            match producer.send(record).await?.await {
                Err(error) if error.possibly_persisted() => println!("a reading is in doubt"),
                outcome => drop(outcome?),
            }
        }
        Ok(())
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
