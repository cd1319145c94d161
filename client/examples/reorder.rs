//! A producer sends batch A (1, 2) and batch B (3, 4). A proxy refuses A's first try with a
//! retriable error. The settings decide whether B overtakes A.
//!
//! Needs a cluster in `KUORUM_BOOTSTRAP`: `cargo run -p kuorum-client --example reorder`

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use kuorum_client::ProducerRecord;

use crate::support::proxy::{Fault, Proxy};
use crate::support::{Brokers, Result, unique};

// With a single thread, both batches are ready before the producer's task sends the first.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    for (idempotence, in_flight) in [("false", "5"), ("false", "1"), ("true", "5")] {
        let topic = unique("reorder");
        brokers.create(&topic, 1).await?;
        let proxy = Proxy::default();
        let producer = proxy.producer(brokers.producer_config(&[
            ("enable.idempotence", idempotence),
            ("max.in.flight.requests.per.connection", in_flight),
            ("batch.size", "1000"),
        ])?)?;
        // Padded, so that two records fill a batch.
        let record = |number: u32| ProducerRecord::new(&topic, format!("{number:400}"));
        // Send a warm-up record first. An idempotent producer keeps only one batch in flight until
        // its first acknowledgement, and this example needs two in flight.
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
        println!("enable.idempotence={idempotence}, {in_flight} in flight");
        println!("  answers: {}", proxy.answers());
        println!(
            "  the log: {}",
            brokers.read(&topic).await?[first..].join(",")
        );
    }
    Ok(())
}
