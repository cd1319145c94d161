//! Sends a payment whose acknowledgement is lost, once with an unsafe producer and once with a safe
//! one. If an address is given as an argument, the example then serves a payment page on it. The
//! page keeps running through a cluster outage.
//!
//! Needs a cluster in `KUORUM_BOOTSTRAP`, and writes to its topic `payments`:
//! `cargo run -p kuorum-client --example payments -- 127.0.0.1:8080`
//!
//! For an outage: `make kill-broker ID=3`, pay, kill brokers 1 and 2, `make start-broker ID=3`.
//! Broker 3 lacks a payment and may not lead. Start the other two, and the page recovers.

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod page;
#[path = "../support/mod.rs"]
mod support;

use kuorum_client::{Producer, ProducerRecord};
use tokio::net::TcpListener;

use crate::support::proxy::{Fault, Proxy};
use crate::support::{Brokers, Result};

const TOPIC: &str = "payments";
const USER: &str = "user_10";

const UNSAFE: &[(&str, &str)] = &[
    ("enable.idempotence", "false"),
    ("acks", "1"),
    ("retries", "3"),
];
const SAFE: &[(&str, &str)] = &[
    ("enable.idempotence", "true"),
    ("delivery.timeout.ms", "600000"),
];

fn payment() -> ProducerRecord {
    ProducerRecord::new(TOPIC, r#"{"amount": 50000}"#).with_key(USER)
}

#[tokio::main]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    brokers.create(TOPIC, 1).await?;
    for (name, settings) in [("unsafe", UNSAFE), ("safe", SAFE)] {
        let before = brokers.read(TOPIC).await?.len();
        let proxy = Proxy::default();
        let producer = proxy.producer(brokers.producer_config(settings)?)?;
        proxy.spoil_next(Fault::LoseAck);
        match producer.send(payment()).await?.await {
            Ok(stored) => {
                let (offset, answers) = (stored.offset, proxy.answers());
                println!("{name}: stored at offset {offset} (acknowledgements: {answers})");
                brokers.wait_until_readable(&stored).await?;
            }
            Err(error) => println!("{name}: failed: {error:?}"),
        }
        let written = brokers.read(TOPIC).await?.len().saturating_sub(before);
        println!("{name}: 1 payment sent, {written} in the log");
    }
    if let Some(address) = std::env::args().nth(1) {
        let listener = TcpListener::bind(address).await?;
        println!("the page is at http://{}", listener.local_addr()?);
        let producer = Producer::new(brokers.producer_config(SAFE)?)?;
        axum::serve(listener, page::router(producer)).await?;
    }
    Ok(())
}
