//! Reads the cluster's records and committed offsets after the soak test's writers have stopped.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::GroupDetail;
use kuorum_client::{Consumer, ConsumerRecord, StartAt, TopicPartition};
use tokio::time::Instant;

use super::reports::booking;
use super::{ACCOUNTS, BOOKKEEPERS, EVENTS, GROUPS, LEDGER, ORDERS, PARTITIONS, TABLE, eventually};
use crate::chaos::lab::{Lab, SETTLE};
use crate::chaos::queue;
use crate::transfers::{Side, number_in};
use kuorum_checks::checkers::FINAL;
use kuorum_checks::history::{Booking, Event, Membership};

/// Waits until the bookkeepers have committed the end offsets of their input, and records those
/// offsets in the history.
pub(super) async fn note_booked_offsets(lab: &Lab) -> Result<()> {
    for (partition, offset) in drained(lab, BOOKKEEPERS, ORDERS).await? {
        let consumed = Booking::Consumed {
            from: ORDERS.into(),
            partition,
            offset,
        };
        lab.history.note(booking(LEDGER, consumed));
    }
    Ok(())
}

/// Waits until each consumer group has committed the end offsets of its topic, and records those
/// offsets in the history.
pub(super) async fn note_committed_offsets(lab: &Lab) -> Result<()> {
    for (group, topic) in GROUPS {
        for (partition, offset) in drained(lab, group, topic).await? {
            let happened = Membership::Committed {
                member: "a member".into(),
                generation: -1,
                partition,
                offset,
            };
            let group = group.into();
            lab.history.note(Event::Group { group, happened });
        }
    }
    Ok(())
}

async fn drained(lab: &Lab, group: &str, topic: &str) -> Result<Vec<(i32, i64)>> {
    let ends = end_offsets(lab, topic).await?;
    eventually(async || {
        let detail: GroupDetail = lab.admin.get(&format!("/api/v1/groups/{group}")).await?;
        for &(partition, end) in &ends {
            let found = detail
                .partitions
                .iter()
                .find(|entry| entry.partition == partition);
            let committed = found.and_then(|entry| entry.committed_offset).unwrap_or(0);
            ensure!(
                committed == end,
                "{group} has committed {committed} of {end} in {topic}-{partition}"
            );
        }
        Ok(())
    })
    .await?;
    Ok(ends)
}

/// Returns the index and the high watermark of each partition of `topic`.
async fn end_offsets(lab: &Lab, topic: &str) -> Result<Vec<(i32, i64)>> {
    let described = lab.admin.partitions(topic).await?;
    let partitions: Vec<_> = described
        .iter()
        .map(|entry| TopicPartition::new(topic, entry.partition))
        .collect();
    let consumer = Consumer::new(lab.bootstrap().consumer()?);
    let ends = consumer.offsets(&partitions, StartAt::End, SETTLE).await?;
    Ok(ends.iter().map(|(at, end)| (at.partition, *end)).collect())
}

/// Reads the transactional topics, the compacted topic and the dead-letter topic into the history.
pub(super) async fn read_topics(lab: &Lab) -> Result<()> {
    queue::note_letters(lab).await?;
    read_bookings(lab).await?;
    read_table(lab).await
}

/// Reads the transactional topics into the history.
pub(super) async fn read_bookings(lab: &Lab) -> Result<()> {
    for topic in [ACCOUNTS, LEDGER] {
        let records = read_committed(lab, topic).await?;
        lab.history.note(Event::Assigned {
            reader: FINAL.into(),
            topic: topic.into(),
        });
        for record in records {
            let Side { id, amount, .. } = Side::read(&record.value.unwrap_or_default())?;
            let booked = Booking::Booked {
                partition: record.partition,
                offset: record.offset,
                id,
                amount,
            };
            lab.history.note(booking(topic, booked));
        }
    }
    Ok(())
}

async fn read_table(lab: &Lab) -> Result<()> {
    let mut rows = Vec::new();
    for record in read_committed(lab, TABLE).await? {
        let key = String::from_utf8(record.key.context("a row has a key")?.to_vec())?;
        rows.push((key, record.value.as_deref().map(number_in).transpose()?));
    }
    lab.history.note(Event::Table { rows });
    Ok(())
}

/// Reads `topic` with `read_committed` up to its high watermarks. Fails if a transaction stays
/// open, because the consumer cannot read past an open transaction.
pub(super) async fn read_committed(lab: &Lab, topic: &str) -> Result<Vec<ConsumerRecord>> {
    let config = lab.bootstrap().consumer()?;
    let mut consumer = Consumer::new(config.with("isolation.level", "read_committed")?);
    let ends = end_offsets(lab, topic).await?;
    let at = |partition| TopicPartition::new(topic, partition);
    consumer.assign(
        ends.iter()
            .map(|&(partition, _)| (at(partition), StartAt::Beginning)),
    );
    let deadline = Instant::now() + SETTLE;
    let mut records = Vec::new();
    for (partition, end) in ends {
        loop {
            let position = consumer.position(&at(partition))?.unwrap_or(0);
            if position >= end {
                break;
            }
            ensure!(
                Instant::now() < deadline,
                "{topic}-{partition} ends at {end}, but is readable only up to {position}"
            );
            records.extend(consumer.poll(Duration::from_millis(200)).await?);
        }
    }
    Ok(records)
}

/// Waits until no replica has the tiered topic's first records on disk, so that the topic's final
/// read must use the archive.
pub(super) async fn wait_for_tiering(lab: &Lab) -> Result<()> {
    for partition in 0..PARTITIONS {
        eventually(async || {
            for broker in lab.admin.partition(EVENTS, partition).await?.replicas {
                let log = lab
                    .faults
                    .cluster
                    .broker_data(broker)
                    .join(format!("{EVENTS}-{partition}"));
                let first = log.join("00000000000000000000.log");
                ensure!(!first.exists(), "{} was not tiered", first.display());
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}
