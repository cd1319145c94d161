//! The tour's `order` demonstration. It shows how a key's records stay in order on their way from
//! the producer to a database.

use std::sync::Arc;

use anyhow::{Error, Result, anyhow};
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_client::ordered::{MemoryRetries, OrderedProcessorBuilder};
use kuorum_client::{ConsumerRecord, FailurePolicy, OrderedProcessor, Producer, ProducerRecord};

use super::Story;
use super::output::{checked_table, line, list, step};
use super::support::account::{Account, DEPOSIT, WITHDRAWAL};
use super::support::addresses::{Database, STREETS, dead_letter_and_replay};
use super::support::renames::{NAMES, in_ordered_processor, in_thread_pool};
use super::support::{self, Brokers, text, wait_until};

const USER: &str = "user_10";
const PARTITIONS: i32 = 3;

pub const STORY: Story = Story {
    name: "order",
    title: "records are ordered only within a partition",
    by_hand: &[
        r"printf 'user_20|1000000\nuser_20|-500000\n' | kuorum produce -t bookings-keyed -k '|'",
        r"kuorum consume -t bookings-keyed -e -f 'partition %p, offset %o: %k %s\n'",
        "cargo run -p kuorum-client --example address_dead_letter",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    let brokers = Brokers(lab.bootstrap().servers);
    deposit_and_withdrawal(&brokers).await?;
    workers(&brokers).await?;
    pause_and_retry(&brokers).await?;
    blocking_retry(&brokers).await?;
    dead_letters(&brokers).await
}

async fn deposit_and_withdrawal(brokers: &Brokers) -> Result<()> {
    step("Send a deposit of Rp1,000,000 and then a withdrawal of Rp500,000, and book them.");
    line("Records without a key can go to any partition; here they go to partitions 1 and 0.");
    let booking = |topic: &str, amount: i64| ProducerRecord::new(topic, amount.to_string());
    let keyless = [(DEPOSIT, 1), (WITHDRAWAL, 0)]
        .map(|(amount, partition)| booking("bookings-keyless", amount).with_partition(partition));
    let keyed =
        [DEPOSIT, WITHDRAWAL].map(|amount| booking("bookings-keyed", amount).with_key(USER));
    let mut rows = Vec::new();
    for (key, bookings) in [("none", keyless), (USER, keyed)] {
        let stored = write_and_read(brokers, PARTITIONS, &bookings).await;
        let stored = stored.map_err(Error::from_boxed)?;
        let mut account = Account::default();
        for record in &stored {
            account.book(text(record).parse()?);
        }
        let describe =
            |record: &ConsumerRecord| format!("{} (partition {})", text(record), record.partition);
        rows.push([
            key.to_owned(),
            list(stored.iter().map(describe)),
            list(account.refused),
            account.balance.to_string(),
        ]);
    }
    let reversed = "-500000 (partition 0), 1000000 (partition 1)";
    let in_order = "1000000 (partition 2), -500000 (partition 2)";
    checked_table(
        ["key", "read, partition by partition", "refused", "balance"],
        &rows,
        &[
            ["none", reversed, "-500000", "1000000"],
            [USER, in_order, "none", "500000"],
        ],
    )
}

async fn workers(brokers: &Brokers) -> Result<()> {
    step("Rename user_10 to Budi and then to Joko. The database is slow to store Budi.");
    let renames = NAMES.map(|name| ProducerRecord::new("user-actions", name).with_key(USER));
    let stored = write_and_read(brokers, PARTITIONS, &renames).await;
    let stored = <[ConsumerRecord; 2]>::try_from(stored.map_err(Error::from_boxed)?)
        .map_err(|stored| anyhow!("the topic should have two records: {stored:?}"))?;
    let outcomes = [
        ("thread pool", in_thread_pool(stored.clone()).await),
        ("key-pinned workers", in_ordered_processor(stored).await),
    ];
    let mut rows = Vec::new();
    for (consumer, outcome) in outcomes {
        let outcome = outcome.map_err(Error::from_boxed)?;
        rows.push([
            consumer.to_owned(),
            outcome.committed.to_string(),
            list(&outcome.writes),
            list(outcome.writes.last()),
        ]);
    }
    checked_table(
        ["consumer", "offset to commit meanwhile", "stored", "name"],
        &rows,
        &[
            ["thread pool", "2", "Joko, Budi", "Budi"],
            ["key-pinned workers", "0", "Budi, Joko", "Joko"],
        ],
    )
}

async fn pause_and_retry(brokers: &Brokers) -> Result<()> {
    step(
        "user_10 moves to Jl. A and then to Jl. B. user_20, in another partition, moves to Jl. C.",
    );
    line("Storing Jl. A fails, so the consumer pauses that partition and retries.");
    let policy = FailurePolicy::PausePartition(Arc::new(MemoryRetries::default()));
    let builder = OrderedProcessor::builder().on_failure(policy);
    let rows = retry_moves(brokers, "addresses", PARTITIONS, builder, 1).await?;
    let expected = [["failing", "Jl. C"], ["recovered", "Jl. C, Jl. A, Jl. B"]];
    checked_table(["database", "stored so far"], &rows, &expected)
}

async fn blocking_retry(brokers: &Brokers) -> Result<()> {
    step("Repeat the moves in one partition, with a blocking retry. Now user_20 waits too.");
    // Use one worker. A second worker could store user_20's address ("Jl. C") before the first
    // record ("Jl. A") has failed and blocked the partition.
    let builder = OrderedProcessor::builder()
        .workers(1)
        .on_failure(FailurePolicy::StopAndRetry);
    let rows = retry_moves(brokers, "addresses-blocking", 1, builder, 0).await?;
    let expected = [["failing", "none"], ["recovered", "Jl. A, Jl. B, Jl. C"]];
    checked_table(["database", "stored so far"], &rows, &expected)
}

/// Writes three address changes to a new topic, and processes them into a database that fails at
/// first. The database recovers once the first address ("Jl. A") has been retried and `unblocked`
/// other addresses are stored.
///
/// Returns two table rows: the database's contents before the recovery, and at the end.
async fn retry_moves(
    brokers: &Brokers,
    topic: &str,
    partitions: i32,
    builder: OrderedProcessorBuilder,
    unblocked: usize,
) -> Result<[[String; 2]; 2]> {
    let moves = [(USER, STREETS[0]), (USER, STREETS[1]), ("user_20", "Jl. C")]
        .map(|(user, street)| ProducerRecord::new(topic, street).with_key(user));
    let stored = write_and_read(brokers, partitions, &moves).await;
    let count = stored.map_err(Error::from_boxed)?.len();

    let database = Arc::<Database>::default();
    let processor = builder.process(database.handler())?;
    let handle = processor.handle();
    let recover = async {
        wait_until(
            "Jl. A is retried and the unblocked moves are stored",
            || {
                let partitions = handle.status().into_values();
                let mut failing = partitions.filter_map(|status| status.failing);
                failing.any(|record| record.tries >= 2) && database.writes().len() >= unblocked
            },
        )
        .await?;
        let writes = database.writes();
        database.recover();
        Ok(writes)
    };
    let group = format!("{topic}.movers");
    let process = Box::pin(brokers.process(&group, topic, count, processor));
    let ((), while_failing) = tokio::try_join!(process, recover).map_err(Error::from_boxed)?;
    Ok([
        ["failing".to_owned(), list(while_failing)],
        ["recovered".to_owned(), list(database.writes())],
    ])
}

async fn dead_letters(brokers: &Brokers) -> Result<()> {
    step("Fail Jl. A again, send it to a dead-letter topic instead, and replay that topic later.");
    let mut rows = Vec::new();
    for (later_records, topic, in_order) in [
        ("are processed", "addresses-unordered", false),
        ("follow the dead letter", "addresses-ordered", true),
    ] {
        let replay = Box::pin(dead_letter_and_replay(brokers, topic, in_order)).await;
        let replay = replay.map_err(Error::from_boxed)?;
        let letters = list(replay.dead_letters);
        rows.push([later_records.to_owned(), letters, replay.address]);
    }
    checked_table(
        ["the key's later records", "dead letters", "final address"],
        &rows,
        &[
            ["are processed", "Jl. A", "Jl. A"],
            ["follow the dead letter", "Jl. A, Jl. B", "Jl. B"],
        ],
    )
}

/// Creates the topic of the given records, writes the records one by one, and reads them back.
async fn write_and_read(
    brokers: &Brokers,
    partitions: i32,
    records: &[ProducerRecord],
) -> support::Result<Vec<ConsumerRecord>> {
    let topic = &records[0].topic;
    brokers.create(topic, partitions).await?;
    let producer = Producer::new(brokers.producer_config(&[])?)?;
    for record in records {
        producer.send(record.clone()).await?.await?;
    }
    brokers.records(topic, "read_uncommitted").await
}
