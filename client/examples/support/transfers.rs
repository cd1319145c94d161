//! Budi transfers money to Joko, in a transaction over two topics.

use kuorum_client::{ProducerRecord, TransactionError, TransactionalProducer};

pub const TOPICS: [&str; 2] = ["withdrawals", "deposits"];

/// Writes the withdrawal and the deposit in one transaction, and commits it.
pub async fn try_transfer(
    producer: &mut TransactionalProducer,
    amount: &str,
) -> Result<(), TransactionError> {
    let transaction = producer.begin().await?;
    transaction
        .send(record("withdrawals", "budi", amount))
        .await?;
    transaction.send(record("deposits", "joko", amount)).await?;
    transaction.commit().await
}

/// Writes the withdrawal, and then aborts the transaction instead of writing the deposit.
pub async fn abort_after_withdrawal(
    producer: &mut TransactionalProducer,
    amount: &str,
) -> super::Result {
    let transaction = producer.begin().await?;
    let withdrawal = record("withdrawals", "budi", amount);
    transaction.send(withdrawal).await?.await?;
    Ok(transaction.abort().await?)
}

fn record(topic: &str, who: &'static str, amount: &str) -> ProducerRecord {
    ProducerRecord::new(topic, amount.to_owned()).with_key(who)
}
