//! The steps of the "outage" scenario. First 150,000 transfers reach all brokers, and 50,000 more
//! reach only brokers 1 and 2. Then the rack of brokers 1 and 2 fails. Both counts are divided by
//! `Lab::scale`.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{ReplayState, SalvageItem, SalvagePage, SalvageReplay};
use serde_json::json;

use super::append;
use crate::chaos::lab::Lab;
use crate::cluster::Process;
use crate::workload::{Stream, Writing};

/// The settings of a topic that prefers consistency.
pub const CONSISTENT: [(&str, &str); 2] = [
    ("min.insync.replicas", "2"),
    ("unclean.leader.election.enable", "false"),
];

/// The rack that fails: brokers 1 and 2 and one controller.
pub const RACK: [Process; 3] = [
    Process::Broker(1),
    Process::Broker(2),
    Process::Controller(1),
];

/// The id of the first transfer that only brokers 1 and 2 have.
pub const SUFFIX: u64 = 850_000;
/// The id of the first transfer after the rack has failed.
const AFTER: u64 = 900_000;

/// Returns two counts: the transfers that reach all brokers, and the further transfers that reach
/// only brokers 1 and 2.
#[must_use]
pub fn figures(lab: &Lab) -> (u64, u64) {
    (150_000 / lab.scale, 50_000 / lab.scale)
}

/// Writes the transfers that reach all brokers.
///
/// # Errors
/// If a write fails, or a replica does not get it.
pub async fn write_to_all(lab: &Lab, topic: &str) -> Result<()> {
    let (base, _) = figures(lab);
    super::write_to_all(lab, topic, 0..base).await
}

/// Writes the transfers that reach only brokers 1 and 2. The caller must first kill or isolate
/// broker 3.
///
/// # Errors
/// If broker 3 stays in sync, or a write fails.
pub async fn write_without_broker_3(lab: &Lab, topic: &str) -> Result<()> {
    let (base, more) = figures(lab);
    super::write_without_broker_3(lab, topic, SUFFIX..SUFFIX + more, base).await
}

/// Writes `count` transfers after the unclean election, and returns their offsets.
///
/// # Errors
/// If the new transfers do not reuse the offsets of the transfers that broker 3 lacks.
pub async fn continue_on_broker_3(lab: &Lab, topic: &str, count: u64) -> Result<Range<u64>> {
    let (base, _) = figures(lab);
    append(lab, "after", topic, AFTER..AFTER + count, base).await
}

/// Sends `count` transfers to an offline topic, and returns once the producer has buffered them.
///
/// # Errors
/// If the producer does not accept them, or one is acknowledged.
pub async fn buffer(lab: &Lab, topic: &str, count: u64) -> Result<Writing> {
    let writing = lab.write(Stream {
        rate: Some(1_000),
        ..Stream::numbers("clients that buffer", topic, AFTER, AFTER + count)
    });
    lab.until("the producer has buffered the transfers", async || {
        Ok(writing.progress.sent() == count)
    })
    .await?;
    let acknowledged = writing.progress.acknowledged();
    ensure!(
        acknowledged == 0,
        "{acknowledged} transfers were acknowledged without a leader"
    );
    Ok(writing)
}

/// Waits until the transfers that [`buffer`] sent are acknowledged, and returns their offsets. The
/// caller must first restart the failed rack.
///
/// # Errors
/// If the buffered transfers do not directly follow the last transfer from before the outage.
pub async fn deliver_buffered(lab: &Lab, topic: &str, writing: Writing) -> Result<Range<u64>> {
    let (base, more) = figures(lab);
    let led = lab
        .partition_until(topic, "a broker leads", |partition| {
            partition.leader.is_some()
        })
        .await?;
    ensure!(led.leader != Some(3) || led.isr.len() > 1, "{led:?}");
    let count = writing.progress.sent();
    writing.end().await?;
    let offsets = lab.offset_of(topic, AFTER)?..lab.offset_of(topic, AFTER + count - 1)? + 1;
    ensure!(
        offsets == (base + more..base + more + count),
        "the buffered transfers are at offsets {offsets:?}"
    );
    Ok(offsets)
}

/// Waits until brokers 1 and 2 have both saved the transfers that they truncated from `topic`.
///
/// # Errors
/// Unless the topic has exactly one salvage item, with exactly those transfers.
pub async fn salvaged(lab: &Lab, topic: &str) -> Result<SalvageItem> {
    let (base, more) = figures(lab);
    let mut items = Vec::new();
    let waited = lab
        .until("both brokers have salvaged the transfers", async || {
            items = lab.admin.get::<SalvagePage>("/api/v1/salvage").await?.items;
            items.retain(|item| item.topic == topic);
            let [item] = items.as_mut_slice() else {
                return Ok(false);
            };
            item.brokers.sort_unstable();
            Ok(item.first_offset == base.cast_signed()
                && item.end_offset == (base + more).cast_signed()
                && item.records == more
                && item.brokers == [1, 2])
        })
        .await;
    waited.with_context(|| format!("the salvage items are {items:?}"))?;
    Ok(items.remove(0))
}

/// Requests the replay of a salvage item until it is done.
///
/// # Errors
/// If it is not done in time, or did not write every record.
pub async fn replay(lab: &Lab, item: &SalvageItem) -> Result<SalvageReplay> {
    let path = format!("/api/v1/salvage/{}/replay", item.id);
    let mut last = None;
    let waited = lab
        .until("the replay is done", async || {
            let answer = lab.admin.post(&path, &json!({})).await?;
            let replay: SalvageReplay = serde_json::from_value(answer)?;
            Ok(last.insert(replay).state == ReplayState::Done)
        })
        .await;
    waited.with_context(|| format!("the replay is {last:?}"))?;
    let replay = last.context("the replay was never reported")?;
    ensure!(
        replay.replayed == item.records,
        "the replay did not write all {} records: {replay:?}",
        item.records
    );
    Ok(replay)
}
