//! Budi transfers money to Joko: the withdrawal and the deposit are both committed, or neither is.
//! Run it against any cluster: `KUORUM_BOOTSTRAP=localhost:9092 cargo run -p kuorum-client
//! --example transfer`
//!
//! The transactions are in `support/transfers.rs`, which `make tour` runs too.

#![allow(
    clippy::print_stdout,
    reason = "an example says what it does to whoever runs it"
)]

mod support;

use kuorum_client::{ProducerConfig, TransactionError, TransactionalProducer};

use crate::support::Brokers;
use crate::support::transfers::{TOPICS, abort_after_withdrawal, try_transfer};

#[tokio::main]
async fn main() -> support::Result {
    let bootstrap = std::env::var("KUORUM_BOOTSTRAP").unwrap_or("localhost:9092".to_owned());
    let brokers = Brokers(bootstrap.clone());
    let before = amounts(&brokers).await?;

    let config = ProducerConfig::new(&bootstrap)?.with("transactional.id", "transfers-1")?;
    let mut producer = TransactionalProducer::new(config).await?;
    transfer(&mut producer, "500000").await?;
    println!("Rp500,000 are transferred");

    abort_after_withdrawal(&mut producer, "999").await?;
    println!("Rp999 were withdrawn and not deposited: that is aborted");

    let after = amounts(&brokers).await?;
    for ((topic, before), after) in TOPICS.iter().zip(before).zip(after) {
        println!("{topic} that count: Rp{}", after - before);
    }
    Ok(())
}

/// Either both records are committed or neither is. How to handle an error depends on its kind.
async fn transfer(
    producer: &mut TransactionalProducer,
    amount: &str,
) -> Result<(), TransactionError> {
    loop {
        match try_transfer(producer, amount).await {
            // The transaction was aborted, so the transfer can be retried.
            Err(TransactionError::Abortable(why)) => println!("once more: {why}"),
            // The transfer must not be retried until the transaction is known to have aborted.
            Err(TransactionError::Unknown(_)) => return producer.outcome().await,
            outcome => return outcome,
        }
    }
}

/// Sums the committed amounts in each topic.
async fn amounts(brokers: &Brokers) -> support::Result<Vec<u64>> {
    let mut sums = Vec::new();
    for topic in TOPICS {
        brokers.create(topic, 1).await?;
        let mut sum = 0;
        for value in brokers.read(topic).await? {
            sum += value.parse::<u64>()?;
        }
        sums.push(sum);
    }
    Ok(sums)
}
