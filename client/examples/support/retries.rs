//! Two ways in which a producer's retry can change a log: a duplicate, and a reordering.

use kuorum_client::{ProduceError, ProducerRecord, RecordMetadata};

use super::proxy::{Fault, Proxy};
use super::{Brokers, Result};

pub const PAYER: &str = "user_10";

pub const UNSAFE_PRODUCER: &[(&str, &str)] = &[
    ("enable.idempotence", "false"),
    ("acks", "1"),
    ("retries", "3"),
];
pub const SAFE_PRODUCER: &[(&str, &str)] = &[
    ("enable.idempotence", "true"),
    ("delivery.timeout.ms", "600000"),
];

/// Pairs of `enable.idempotence` and `max.in.flight.requests.per.connection`.
pub const REORDER_SETTINGS: [(&str, &str); 3] = [("false", "5"), ("false", "1"), ("true", "5")];

pub fn payment(topic: &str) -> ProducerRecord {
    ProducerRecord::new(topic, r#"{"amount": 50000}"#).with_key(PAYER)
}

#[derive(Debug)]
pub struct Payment {
    /// What the producer told the application.
    pub delivery: std::result::Result<RecordMetadata, ProduceError>,
    /// The outcome of each Produce request.
    pub answers: String,
    /// How many records the topic gained.
    pub copies: usize,
}

/// Sends one payment through a proxy that loses the first acknowledgement.
pub async fn pay_with_lost_ack(
    brokers: &Brokers,
    topic: &str,
    settings: &[(&str, &str)],
) -> Result<Payment> {
    brokers.create(topic, 1).await?;
    let before = brokers.read(topic).await?.len();
    let proxy = Proxy::default();
    let producer = proxy.producer(brokers.producer_config(settings)?)?;
    proxy.spoil_next(Fault::LoseAck);
    let delivery = producer.send(payment(topic)).await?.await;
    if let Ok(stored) = &delivery {
        brokers.wait_until_readable(stored).await?;
    }
    Ok(Payment {
        delivery,
        answers: proxy.answers(),
        copies: brokers.read(topic).await?.len().saturating_sub(before),
    })
}

#[derive(Debug)]
pub struct Batches {
    /// The outcome of each Produce request.
    pub answers: String,
    /// The records of both batches, in the order of the log.
    pub log: Vec<String>,
}

/// Sends batch A (1, 2) and batch B (3, 4) to a new topic, through a proxy that refuses A's first
/// try with a retriable error.
///
/// Call this on a current-thread runtime, so that both batches are ready before the producer's task
/// sends the first.
pub async fn send_with_refused_batch(
    brokers: &Brokers,
    topic: &str,
    (idempotence, in_flight): (&str, &str),
) -> Result<Batches> {
    brokers.create(topic, 1).await?;
    let proxy = Proxy::default();
    let producer = proxy.producer(brokers.producer_config(&[
        ("enable.idempotence", idempotence),
        ("max.in.flight.requests.per.connection", in_flight),
        ("batch.size", "1000"),
    ])?)?;
    // Padded, so that two records fill a batch.
    let record = |number: u32| ProducerRecord::new(topic, format!("{number:400}"));
    // Send a warm-up record first. An idempotent producer keeps only one batch in flight until its
    // first acknowledgement, and the reordering needs two in flight.
    let first = producer.send(record(0)).await?.await?.offset as usize + 1;

    proxy.spoil_next(Fault::Refuse);
    let mut deliveries = Vec::new();
    for number in 1..=4 {
        deliveries.push(producer.send(record(number)).await?);
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(Batches {
        answers: proxy.answers(),
        log: brokers.read(topic).await?.split_off(first),
    })
}
