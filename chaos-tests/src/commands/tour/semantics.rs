//! The tour's `semantics` demonstration. It shows the effect of a crash under at-most-once,
//! at-least-once and exactly-once delivery. It also shows deduplication by event id.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_client::{EventId, SledStore};

use super::output::{checked_table, line, list, step};
use super::support::{Brokers, semantics};
use super::{Story, restarted_producer};

pub const STORY: Story = Story {
    name: "semantics",
    title: "at most once, at least once and exactly once",
    by_hand: &[
        "kuorum consume -t counted-at-least-once -e",
        "kuorum consume -t counted-exactly-once -e --read-committed",
        "cargo run -p kuorum-client --example three_semantics",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    let brokers = Brokers(lab.bootstrap().servers);
    crashing_consumer(&brokers).await?;
    deduplication(lab, &brokers).await
}

async fn crashing_consumer(brokers: &Brokers) -> Result<()> {
    step("Write three readings, losing the acknowledgement of reading-1, and count them.");
    line("The consumer crashes at reading-1, between its work and its commit, and restarts.");
    let mut rows = Vec::new();
    for (name, guarantee) in semantics::ALL {
        let (input, output) = (format!("readings-{name}"), format!("counted-{name}"));
        let outcome = Box::pin(semantics::run(brokers, guarantee, &input, &output)).await;
        let outcome = outcome.map_err(Error::from_boxed)?;
        let written = outcome.written.len().to_string();
        rows.push([name.to_owned(), written, list(outcome.counted)]);
    }
    let repeated = "reading-0, reading-1, reading-1, reading-2";
    checked_table(
        ["guarantee", "in the log", "counted"],
        &rows,
        &[
            ["at-most-once", "3", "reading-0, reading-2"],
            ["at-least-once", "3", repeated],
            ["exactly-once", "3", "reading-0, reading-1, reading-2"],
        ],
    )?;
    line("The at-least-once log has 3 readings and not 4, because its producer is idempotent: the");
    line("broker stores the retried reading-1 only once. The consumer's crash counts it twice.");
    Ok(())
}

async fn deduplication(lab: &Lab, brokers: &Brokers) -> Result<()> {
    const TOPIC: &str = "events";
    step(
        "A producer crashes after sending a payment, and its replacement sends the payment again.",
    );
    line("The consumer stores each event_id in the same database transaction as its effect.");
    brokers.create(TOPIC, 1).await.map_err(Error::from_boxed)?;
    let folder = lab.cluster().directory().join("effects");
    let store = SledStore::open(folder, Duration::from_secs(3_600)).await?;
    Box::pin(restarted_producer::run(
        &brokers.0,
        TOPIC,
        &store,
        &mut io::sink(),
    ))
    .await
    .map_err(|error| anyhow!("{error}"))?;

    let records = brokers.records(TOPIC, "read_committed").await;
    let records = records.map_err(Error::from_boxed)?;
    let ids: BTreeSet<EventId> = records.iter().map(EventId::of).collect::<Result<_, _>>()?;
    let effects = store.get("effects")?.map_or(0, |count| count[0]);
    checked_table(
        ["records in the log", "event ids", "effects in the database"],
        &[[records.len(), ids.len(), effects.into()].map(|count| count.to_string())],
        &[["2", "1", "1"]],
    )
}
