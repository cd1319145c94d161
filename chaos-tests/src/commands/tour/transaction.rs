//! The tour's `transaction` demonstration. It shows transaction markers in the log, the two
//! isolation levels, a fenced producer, and an atomic write to two topics.

use anyhow::{Error, Result, bail, ensure};
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_chaos_tests::chaos::stories::append;
use kuorum_client::{Producer, ProducerRecord, TransactionError, TransactionalProducer};

use super::output::{checked_table, line, list, result, step};
use super::support::transfers::{TOPICS, abort_after_withdrawal, try_transfer};
use super::support::{self, Brokers, text};
use super::{Story, logs};

const TOPIC: &str = "orders";
/// The offset of the first transactional record.
const FIRST: i64 = 200;

pub const STORY: Story = Story {
    name: "transaction",
    title: "a marker in the log decides what read_committed sees",
    by_hand: &[
        r"kuorum consume -t orders --offset 200 -e -f '%o %s\n'",
        r"kuorum consume -t orders --offset 200 -e -f '%o %s\n' --read-committed",
        "cargo run -p kuorum-client --example transfer",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    let brokers = Brokers(lab.bootstrap().servers);
    markers_and_fencing(lab, &brokers).await?;
    two_topics(&brokers).await
}

async fn markers_and_fencing(lab: &Lab, brokers: &Brokers) -> Result<()> {
    lab.topic_led_by_broker_1(TOPIC, &[]).await?;
    append(lab, "earlier records", TOPIC, 0..FIRST.cast_unsigned(), 0).await?;
    let plain_config = lab.bootstrap().producer()?;
    let config = plain_config.clone().with("transactional.id", "orders-1")?;
    let record = |value: &'static str| ProducerRecord::new(TOPIC, value);

    step("After 200 earlier records, begin a transaction and send A and B.");
    let mut producer = Box::pin(TransactionalProducer::new(config.clone())).await?;
    let transaction = producer.begin().await?;
    for value in ["A", "B"] {
        transaction.send(record(value)).await?.await?;
    }
    show_readers(lab, brokers, (202, "A, B"), (200, "none")).await?;

    step("Commit. The marker takes an offset, but no consumer receives it.");
    transaction.commit().await?;
    show_readers(lab, brokers, (203, "A, B"), (203, "A, B")).await?;

    step("Send C in a second transaction. Another producer then sends D, without a transaction.");
    let transaction = producer.begin().await?;
    transaction.send(record("C")).await?.await?;
    let plain_producer = Producer::new(plain_config)?;
    plain_producer.send(record("D")).await?.await?;
    show_readers(lab, brokers, (205, "A, B, C, D"), (203, "A, B")).await?;

    step(
        "Start a new producer with the same transactional.id. The old one then tries to commit C.",
    );
    let _replacement = Box::pin(TransactionalProducer::new(config)).await?;
    match transaction.commit().await {
        Err(TransactionError::Fatal { reason, .. }) => {
            let code = reason.split(':').next().unwrap_or_default();
            result(&format!("the commit fails with {code}"));
            ensure!(
                code == "PRODUCER_FENCED",
                "the producer should be fenced: {reason}"
            );
        }
        outcome => bail!("the old producer should be fenced, but its commit returned {outcome:?}"),
    }
    show_readers(lab, brokers, (206, "A, B, C, D"), (206, "A, B, D")).await?;

    step("Read the log from the leader's disk.");
    let log = logs::read(lab, 1, TOPIC)?.split_off(&FIRST);
    let rows = log.into_iter();
    let rows = Vec::from_iter(rows.map(|(offset, entry)| [offset.to_string(), entry.content]));
    checked_table(
        ["offset", "content"],
        &rows,
        &[
            ["200", "A"],
            ["201", "B"],
            ["202", "COMMIT marker"],
            ["203", "C"],
            ["204", "D"],
            ["205", "ABORT marker"],
        ],
    )
}

async fn two_topics(brokers: &Brokers) -> Result<()> {
    step("Transfer Rp500,000 in one transaction, which writes to two topics, and commit.");
    line("Begin a transfer of Rp999, and abort it between the withdrawal and the deposit.");
    let rows = Box::pin(transfer_and_read(brokers)).await;
    checked_table(
        ["topic", "read_uncommitted", "read_committed"],
        &rows.map_err(Error::from_boxed)?,
        &[
            ["withdrawals", "500000, 999", "500000"],
            ["deposits", "500000", "500000"],
        ],
    )
}

/// Commits one transfer and aborts another. Returns a row for each topic, with the amounts that
/// each isolation level receives.
async fn transfer_and_read(brokers: &Brokers) -> support::Result<Vec<[String; 3]>> {
    for topic in TOPICS {
        brokers.create(topic, 1).await?;
    }
    let config = brokers.producer_config(&[("transactional.id", "transfers-1")])?;
    let mut producer = TransactionalProducer::new(config).await?;
    try_transfer(&mut producer, "500000").await?;
    abort_after_withdrawal(&mut producer, "999").await?;

    let mut rows = Vec::new();
    for topic in TOPICS {
        let all = brokers.records(topic, "read_uncommitted").await?;
        let committed = brokers.read(topic).await?;
        rows.push([
            topic.to_owned(),
            list(all.iter().map(text)),
            list(committed),
        ]);
    }
    Ok(rows)
}

/// Prints how far each isolation level may read, and which values it receives. `uncommitted` and
/// `committed` are the expectations for the two levels, each as `(offset limit, values)`.
async fn show_readers(
    lab: &Lab,
    brokers: &Brokers,
    uncommitted: (i64, &str),
    committed: (i64, &str),
) -> Result<()> {
    // The coordinator answers a commit before it has written the transaction marker, so wait until
    // the offsets have reached the expected values.
    let partition = lab
        .partition_until(TOPIC, "the readable offsets have moved", |partition| {
            partition.high_watermark == Some(uncommitted.0)
                && partition.last_stable_offset == Some(committed.0)
        })
        .await?;
    let limits = [
        format!("high watermark {}", list(partition.high_watermark)),
        format!("last stable offset {}", list(partition.last_stable_offset)),
    ];
    let mut rows = Vec::new();
    for (isolation, limit) in ["read_uncommitted", "read_committed"].iter().zip(&limits) {
        let records = brokers.records(TOPIC, isolation).await;
        let mut records = records.map_err(Error::from_boxed)?;
        records.retain(|record| record.offset >= FIRST);
        let values = list(records.iter().map(text));
        rows.push([(*isolation).to_owned(), limit.clone(), values]);
    }
    checked_table(
        ["isolation.level", "reads below", "receives"],
        &rows,
        &[
            ["read_uncommitted", limits[0].as_str(), uncommitted.1],
            ["read_committed", limits[1].as_str(), committed.1],
        ],
    )
}
