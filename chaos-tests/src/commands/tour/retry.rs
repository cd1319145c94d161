//! `retry`: a producer's retries duplicate and reorder records, unless it is idempotent.

use anyhow::{Error, Result};
use kuorum_chaos_tests::chaos::lab::Lab;

use super::Story;
use super::output::{checked_table, list, step};
use super::support::Brokers;
use super::support::retries::{
    REORDER_SETTINGS, SAFE_PRODUCER, UNSAFE_PRODUCER, pay_with_lost_ack, send_with_refused_batch,
};

pub const STORY: Story = Story {
    name: "retry",
    title: "idempotence makes a producer's retries safe",
    by_hand: &[
        "# dump-log warns that the directory is in use. That is expected: broker 1 is running.",
        "kuorum dump-log {data}/payments-unsafe-0 {data}/payments-safe-0",
        "cargo run -p kuorum-client --example payments",
        "cargo run -p kuorum-client --example reorder",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    let brokers = Brokers(lab.bootstrap().servers);
    lost_acknowledgement(&brokers).await?;
    // `refused_batch` calls `send_with_refused_batch`, which needs a current-thread runtime.
    tokio::task::spawn_blocking(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build()?;
        runtime.block_on(refused_batch(&brokers))
    })
    .await?
}

async fn lost_acknowledgement(brokers: &Brokers) -> Result<()> {
    step(
        "Send one payment of Rp50,000. A proxy loses the acknowledgement, so the producer retries.",
    );
    let mut rows = Vec::new();
    for (idempotence, topic, settings) in [
        ("false", "payments-unsafe", UNSAFE_PRODUCER),
        ("true", "payments-safe", SAFE_PRODUCER),
    ] {
        let payment = pay_with_lost_ack(brokers, topic, settings).await;
        let payment = payment.map_err(Error::from_boxed)?;
        rows.push([
            idempotence.to_owned(),
            payment.answers,
            payment.delivery?.offset.to_string(),
            payment.copies.to_string(),
        ]);
    }
    checked_table(
        ["idempotence", "responses", "offset", "payments in the log"],
        &rows,
        &[
            ["false", "lost, ok", "1", "2"],
            ["true", "lost, ok", "0", "1"],
        ],
    )
}

async fn refused_batch(brokers: &Brokers) -> Result<()> {
    step("Send batch A (1, 2) and batch B (3, 4). A proxy refuses A once, with a retriable error.");
    let mut rows = Vec::new();
    for settings @ (idempotence, in_flight) in REORDER_SETTINGS {
        let topic = format!("batches-{idempotence}-{in_flight}");
        let batches = send_with_refused_batch(brokers, &topic, settings).await;
        let batches = batches.map_err(Error::from_boxed)?;
        rows.push([
            idempotence.to_owned(),
            in_flight.to_owned(),
            list(batches.log),
            batches.answers,
        ]);
    }
    let a_refused = "NOT_ENOUGH_REPLICAS, ok, ok";
    let both_refused = "NOT_ENOUGH_REPLICAS, OUT_OF_ORDER_SEQUENCE_NUMBER, ok, ok";
    checked_table(
        ["idempotence", "in flight", "log", "responses"],
        &rows,
        &[
            ["false", "5", "3, 4, 1, 2", a_refused],
            ["false", "1", "1, 2, 3, 4", a_refused],
            ["true", "5", "1, 2, 3, 4", both_refused],
        ],
    )
}
