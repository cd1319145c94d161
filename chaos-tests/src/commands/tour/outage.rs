//! The tour's `outage` demonstration: a rack with two brokers fails while the third broker is
//! 50,000 transfers behind.
//!
//! The test of `docs/tour.md` runs this demonstration at a smaller scale. To compare the output
//! with the page, the test scales down every number that has a thousands separator. So print a
//! separator only in numbers that depend on the scale.

use std::collections::HashSet;

use anyhow::{Error, Result, bail, ensure};
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_chaos_tests::chaos::stories::outage::{self, CONSISTENT, RACK};
use kuorum_chaos_tests::chaos::stories::{
    AVAILABLE, wait_until_broker_3_leads, wait_until_offline,
};
use kuorum_chaos_tests::cluster::Process;
use kuorum_chaos_tests::workload;
use kuorum_checks::history::{Event, History, Outcome};
use kuorum_client::{Delivery, ProduceError, Producer};

use super::crisis::show_leaders;
use super::output::{checked_table, line, list, number, records, result, step};
use super::support::Brokers;
use super::support::retries::payment;
use super::{Story, logs};

/// The topic that forbids unclean elections.
const CLEAN: &str = "ledger-consistent";
/// The topic that allows unclean elections.
const UNCLEAN: &str = "ledger-available";
/// A third topic with the settings of [`CLEAN`], for the producer whose buffer fills up.
const PAYMENTS: &str = "payments-waiting";

const BUFFER_MEMORY: usize = 16_384;
const MAX_BLOCK_MS: u128 = 1_000;

pub const STORY: Story = Story {
    name: "outage",
    title: "the night of the power cut",
    by_hand: &[
        "kuorum events -t ledger-available",
        "kuorum salvage list",
        "kuorum configs --entity-type topics --entity-name ledger-consistent --describe",
        "# Serves a payment page until Ctrl-C. docs/tour.md shows how to cause an outage.",
        "cargo run -p kuorum-client --example payments -- 127.0.0.1:8080",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    let (base, more) = outage::figures(lab);
    let (continued, buffered) = (1_000 / lab.scale, 2_000 / lab.scale);

    step(&format!(
        "Write {} transfers to each of two topics, kill broker 3, and write {} more.",
        number(base),
        number(more)
    ));
    lab.topic_led_by_broker_1(PAYMENTS, &CONSISTENT).await?;
    for (topic, configs) in [(CLEAN, CONSISTENT), (UNCLEAN, AVAILABLE)] {
        lab.topic_led_by_broker_1(topic, &configs).await?;
        outage::write_to_all(lab, topic).await?;
    }
    lab.faults.kill(Process::Broker(3))?;
    for topic in [CLEAN, UNCLEAN] {
        outage::write_without_broker_3(lab, topic).await?;
    }
    let ends = [base + more, base + more, base];
    logs::show_ends(lab, &[(CLEAN, ends), (UNCLEAN, ends)]).await?;

    step("The rack fails: kill brokers 1 and 2 and controller 1. Then start broker 3.");
    lab.faults.kill_all(&RACK)?;
    lab.faults.start(Process::Broker(3))?;
    wait_until_broker_3_leads(lab, UNCLEAN).await?;
    wait_until_offline(lab, CLEAN).await?;
    show_leaders(lab, CLEAN, UNCLEAN).await?;

    step("Keep sending transfers to both topics.");
    let writing = outage::buffer(lab, CLEAN, buffered).await?;
    result(&format!(
        "{CLEAN} acknowledged {} records; the producer buffers {}",
        number(writing.progress.acknowledged()),
        number(writing.progress.sent())
    ));
    let offsets = outage::continue_on_broker_3(lab, UNCLEAN, continued).await?;
    result(&format!("{UNCLEAN} acknowledged {}", records(offsets)));

    let (_producer, payments) = fill_buffer(lab).await?;

    step("The power returns: start the rack.");
    lab.faults.start_all(&RACK)?;
    let offsets = outage::deliver_buffered(lab, CLEAN, writing).await?;
    result(&format!("{CLEAN} acknowledged {}", records(offsets)));
    deliver_payments(lab, payments).await?;
    lab.whole().await?;
    for broker in [1, 2] {
        result(&logs::truncation(lab, UNCLEAN, broker).await?);
    }

    step("No transfer was refused. Compare what was acknowledged with what a consumer reads.");
    lab.ensure_no_failed_write()?;
    let (clean_total, unclean_total) = (base + more + buffered, base + more + continued);
    let expected = [(CLEAN, clean_total, 0), (UNCLEAN, unclean_total, more)];
    show_counts(lab, &expected).await?;

    step("The brokers saved the records that they truncated. Replay those into the topic.");
    let item = outage::salvaged(lab, UNCLEAN).await?;
    result(&format!(
        "salvaged by brokers {}: {}",
        list(&item.brokers),
        records(item.first_offset.try_into()?..item.end_offset.try_into()?)
    ));
    let replay = outage::replay(lab, &item).await?;
    result(&format!("replayed: {} records", number(replay.replayed)));
    show_counts(lab, &[(UNCLEAN, unclean_total, 0)]).await?;

    step("This story killed processes, so their unsynced writes survived. To cut links and power:");
    line("make chaos SCENARIO=\"power-cut-path-a power-cut-path-b\"");
    Ok(())
}

/// Sends payments to an offline topic until the producer refuses one. Returns the producer, and the
/// deliveries of the payments in its buffer.
async fn fill_buffer(lab: &Lab) -> Result<(Producer, Vec<Delivery>)> {
    step(&format!(
        "{PAYMENTS} is offline too. Send payments to it until the producer's buffer is full."
    ));
    wait_until_offline(lab, PAYMENTS).await?;
    let config = lab.bootstrap().producer()?;
    let config = config
        .with("buffer.memory", &BUFFER_MEMORY.to_string())?
        .with("max.block.ms", &MAX_BLOCK_MS.to_string())?;
    let producer = Producer::new(config)?;
    let mut deliveries = Vec::new();
    let blocked = loop {
        match producer.send(payment(PAYMENTS)).await {
            Ok(delivery) => deliveries.push(delivery),
            Err(ProduceError::BufferFull(blocked)) => break blocked,
            // On a busy machine, `max.block.ms` can expire while the producer is still waiting for
            // metadata. Just try again.
            Err(ProduceError::NoMetadata { .. }) => {}
            Err(error) => bail!("the buffer should fill up, but `send` failed: {error}"),
        }
        ensure!(deliveries.len() < BUFFER_MEMORY, "the buffer never fills");
    };
    ensure!(
        !deliveries.is_empty() && blocked.as_millis() >= MAX_BLOCK_MS,
        "`send` failed after {} payments and {blocked:?}",
        deliveries.len()
    );
    result(&format!(
        "buffer.memory={BUFFER_MEMORY} holds {} payments",
        deliveries.len()
    ));
    result(&format!(
        "the next send blocks for max.block.ms={MAX_BLOCK_MS}, and fails with BufferFull"
    ));
    Ok((producer, deliveries))
}

/// Waits for the buffered payments, and checks that the topic has them but not the refused one.
async fn deliver_payments(lab: &Lab, deliveries: Vec<Delivery>) -> Result<()> {
    let buffered = deliveries.len();
    for delivery in deliveries {
        delivery.await?;
    }
    let stored = Brokers(lab.bootstrap().servers).read(PAYMENTS).await;
    let stored = stored.map_err(Error::from_boxed)?.len();
    result(&format!(
        "{PAYMENTS} acknowledged {buffered} payments, and its log has {stored}"
    ));
    ensure!(
        stored == buffered,
        "only buffered payments should be stored"
    );
    Ok(())
}

/// Reads each topic, and prints how many transfers were acknowledged, read, lost and duplicated.
/// Each entry of `expected` is `(topic, acknowledged count, lost count)`.
async fn show_counts(lab: &Lab, expected: &[(&str, u64, u64)]) -> Result<()> {
    let row = |topic: &str, counts: [u64; 4]| {
        let [acknowledged, read, lost, duplicated] = counts.map(number);
        [topic.to_owned(), acknowledged, read, lost, duplicated]
    };
    let (mut rows, mut expected_rows) = (Vec::new(), Vec::new());
    for &(topic, acknowledged, lost) in expected {
        rows.push(row(topic, count(lab, topic).await?));
        expected_rows.push(row(topic, [acknowledged, acknowledged - lost, lost, 0]));
    }
    let header = ["topic", "acknowledged", "read", "lost", "duplicated"];
    checked_table(header, &rows, &expected_rows)
}

/// Returns how many transfers were acknowledged, read, lost and duplicated.
async fn count(lab: &Lab, topic: &str) -> Result<[u64; 4]> {
    let writes = lab.history.entries().into_iter();
    let acknowledged: HashSet<u64> = writes
        .filter_map(|entry| match entry.event {
            Event::Wrote {
                topic: written_topic,
                id,
                outcome: Outcome::Acked,
                ..
            } if *written_topic == *topic => Some(id),
            _ => None,
        })
        .collect();

    let reads = History::default();
    Box::pin(workload::read_all(
        lab.bootstrap(),
        "audit",
        topic,
        1,
        &reads,
    ))
    .await?;
    let polls = reads.entries().into_iter();
    let read: Vec<u64> = polls
        .filter_map(|entry| match entry.event {
            Event::Polled { id, .. } => Some(id),
            _ => None,
        })
        .collect();

    let distinct: HashSet<u64> = read.iter().copied().collect();
    let lost = acknowledged.difference(&distinct).count();
    let duplicated = read.len() - distinct.len();
    Ok([acknowledged.len(), read.len(), lost, duplicated].map(|count| count as u64))
}
