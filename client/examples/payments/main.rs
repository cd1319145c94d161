//! Sends a payment whose acknowledgement is lost, once with an unsafe producer and once with a safe
//! one. If an address is given as an argument, the example then serves a payment page on it. The
//! page keeps running through a cluster outage.
//!
//! Needs a cluster in `KUORUM_BOOTSTRAP`, and writes to its topic `payments`:
//! `cargo run -p kuorum-client --example payments -- 127.0.0.1:8080`
//!
//! To cause an outage, run `make kill-broker ID=3`, pay on the page, kill brokers 1 and 2, and run
//! `make start-broker ID=3`. Broker 3 lacks that payment, so it is not allowed to lead. The page
//! recovers when you start brokers 1 and 2.
//!
//! The producers are in `support/retries.rs`, which `make tour` runs too.

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod page;
#[path = "../support/mod.rs"]
mod support;

use kuorum_client::Producer;
use tokio::net::TcpListener;

use crate::support::retries::{SAFE_PRODUCER, UNSAFE_PRODUCER, pay_with_lost_ack};
use crate::support::{Brokers, Result};

const TOPIC: &str = "payments";

#[tokio::main]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    for (name, settings) in [("unsafe", UNSAFE_PRODUCER), ("safe", SAFE_PRODUCER)] {
        let payment = pay_with_lost_ack(&brokers, TOPIC, settings).await?;
        match payment.delivery {
            Ok(stored) => {
                let (offset, answers) = (stored.offset, payment.answers);
                println!("{name}: stored at offset {offset} (acknowledgements: {answers})");
            }
            Err(error) => println!("{name}: failed: {error:?}"),
        }
        println!("{name}: 1 payment sent, {} in the log", payment.copies);
    }
    if let Some(address) = std::env::args().nth(1) {
        let listener = TcpListener::bind(address).await?;
        println!("the page is at http://{}", listener.local_addr()?);
        let producer = Producer::new(brokers.producer_config(SAFE_PRODUCER)?)?;
        axum::serve(listener, page::router(producer)).await?;
    }
    Ok(())
}
