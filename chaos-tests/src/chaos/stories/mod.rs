//! The steps that the unclean-election scenarios share with the `harness tour` demonstration.
//!
//! In both `crisis` and `outage`, broker 3 falls behind, and then brokers 1 and 2 fail. The steps
//! here only write, wait and check. The caller injects the faults between the steps, because the
//! faults differ: the scenarios cut links and power, while the tour only kills processes.

pub mod crisis;
pub mod outage;

use std::ops::Range;

use anyhow::{Result, ensure};

use super::lab::Lab;
use crate::workload::Stream;

/// The settings of a topic that prefers availability: one replica is enough, and any may lead.
pub const AVAILABLE: [(&str, &str); 2] = [
    ("min.insync.replicas", "1"),
    ("unclean.leader.election.enable", "true"),
];

/// Writes the transfers `ids` with acks=all, and returns the offsets that were acknowledged.
///
/// # Errors
/// If the transfers were not stored at consecutive offsets from `first_offset`.
pub async fn append(
    lab: &Lab,
    stream: &str,
    topic: &str,
    ids: Range<u64>,
    first_offset: u64,
) -> Result<Range<u64>> {
    lab.write(Stream::numbers(stream, topic, ids.start, ids.end))
        .end()
        .await?;
    let offsets = lab.offset_of(topic, ids.start)?..lab.offset_of(topic, ids.end - 1)? + 1;
    let expected = first_offset..first_offset + (ids.end - ids.start);
    ensure!(
        offsets == expected,
        "transfers {ids:?} are at offsets {offsets:?} of {topic}, not at {expected:?}"
    );
    Ok(offsets)
}

/// Waits until broker 3 has won the unclean election.
///
/// # Errors
/// If it does not win in time.
pub async fn wait_until_broker_3_leads(lab: &Lab, topic: &str) -> Result<()> {
    lab.partition_until(topic, "broker 3 leads", |partition| {
        partition.leader == Some(3)
    })
    .await
    .map(drop)
}

/// Waits until the partition has no leader.
///
/// # Errors
/// If the partition still has a leader at the deadline, broker 3 is in its ISR, or neither broker 1
/// nor broker 2 is in its ISR or ELR.
pub async fn wait_until_offline(lab: &Lab, topic: &str) -> Result<()> {
    let offline = lab
        .partition_until(topic, "the partition is offline", |partition| {
            partition.leader.is_none()
        })
        .await?;
    let mut complete = offline.isr.iter().chain(&offline.elr);
    ensure!(
        complete.any(|broker| *broker != 3) && !offline.isr.contains(&3),
        "only brokers 1 and 2 may count as complete: {offline:?}"
    );
    Ok(())
}

/// Writes the transfers `ids` to an empty topic, and waits until all three replicas have them.
async fn write_to_all(lab: &Lab, topic: &str, ids: Range<u64>) -> Result<()> {
    let offsets = append(lab, "all three", topic, ids, 0).await?;
    lab.whole().await?;
    wait_for_replicas(lab, topic, 3, offsets.end).await
}

/// Waits until broker 3 has left the ISR, and then writes the transfers `ids` to the other two.
async fn write_without_broker_3(
    lab: &Lab,
    topic: &str,
    ids: Range<u64>,
    first_offset: u64,
) -> Result<()> {
    lab.partition_until(topic, "only brokers 1 and 2 are in sync", |partition| {
        partition.isr.len() == 2 && !partition.isr.contains(&3)
    })
    .await?;
    let offsets = append(lab, "brokers 1 and 2", topic, ids, first_offset).await?;
    wait_for_replicas(lab, topic, 2, offsets.end).await
}

/// Waits until exactly `count` replicas have the log end offset `end`.
async fn wait_for_replicas(lab: &Lab, topic: &str, count: usize, end: u64) -> Result<()> {
    let what = format!("{count} logs end at {end}");
    lab.partition_until(topic, &what, |partition| {
        let replicas = partition.replica_states.iter();
        let complete = replicas.filter(|replica| replica.leo == Some(end.cast_signed()));
        complete.count() == count
    })
    .await
    .map(drop)
}
