//! Fault cases in which the replicas of a restored topic have trouble downloading its older records
//! from the archive. Other topics must not be affected.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_client::ProducerRecord;
use kuorum_storage::{Dir, DirFile, SimDir, Space};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::lab::ArchiveLab;
use crate::cluster::{BROKERS, Machine, eventually};
use crate::faults::operator::SETTLE;
use crate::faults::workload::MAX_PAUSE;

const LIVE: &str = "live";
const RECORD_BYTES: usize = 3_000;
/// The number of records in each restored topic. With `FREE_BYTES` of free space, one such topic
/// fits on a disk, but a second one does not quite fit.
const RESTORED_RECORDS: usize = 20;
const FREE_BYTES: u64 = 110_000;
/// The number of records written to a topic that is not being restored. These records fit on the
/// disk next to one restored topic. They do not fit if the broker keeps downloading further topics
/// until the disk is nearly full.
const LIVE_RECORDS: usize = 8;
/// Long enough for several attempts to download each restored topic's older records.
const REFILL_TIME: Duration = Duration::from_secs(10);
const SPACE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn no_hard_links(lab: &ArchiveLab) -> Result<()> {
    let topics = ["restored"];
    archive_and_delete(lab, &topics).await?;
    restore_beside_live_topic(lab, &topics).await?;
    for broker in BROKERS.map(Machine::Broker) {
        lab.cluster.stop(broker).await?;
        lab.cluster.start(&[broker]);
        lab.operator.wait_until_in_sync().await?;
    }
    check_restored(lab, &topics).await
}

pub(super) async fn refills_too_large(lab: &ArchiveLab) -> Result<()> {
    let topics = ["restored-a", "restored-b", "restored-c", "restored-d"];
    archive_and_delete(lab, &topics).await?;
    tokio::select! {
        result = limit_space(lab) => result,
        result = restore_beside_live_topic(lab, &topics) => result,
    }?;
    check_restored(lab, &topics).await
}

async fn archive_and_delete(lab: &ArchiveLab, topics: &[&str]) -> Result<()> {
    let configs = json!({ "segment.bytes": "16384", "file.delete.delay.ms": "0" });
    lab.operator.create_topic(LIVE, &configs).await?;
    for topic in topics {
        lab.operator.create_topic(topic, &configs).await?;
        write(lab, topic, RESTORED_RECORDS).await?;
    }
    for topic in topics {
        eventually(SETTLE, async || {
            let end = lab.remote_log(topic)?.end.0;
            ensure!(
                end == RESTORED_RECORDS as i64,
                "not-applied: the chunks of {topic} end at {end}"
            );
            Ok(())
        })
        .await?;
        lab.operator.delete_topic(topic).await?;
    }
    lab.operator.wait_until_in_sync().await
}

async fn restore_beside_live_topic(lab: &ArchiveLab, topics: &[&str]) -> Result<()> {
    for topic in topics {
        let path = format!("/topics/{topic}/restore");
        lab.operator.post(&path, &json!({})).await?;
    }
    sleep(REFILL_TIME).await;
    write(lab, LIVE, LIVE_RECORDS).await?;
    lab.operator.wait_until_in_sync().await
}

async fn check_restored(lab: &ArchiveLab, topics: &[&str]) -> Result<()> {
    let restored = topics.iter().map(|topic| (*topic, RESTORED_RECORDS));
    for (topic, written) in restored.chain([(LIVE, LIVE_RECORDS)]) {
        let read = lab.read(topic).await?.len();
        ensure!(
            read == written,
            "acked-is-read: {topic} has {read} of {written} records"
        );
    }
    Ok(())
}

async fn write(lab: &ArchiveLab, topic: &str, count: usize) -> Result<()> {
    let producer = lab.producer()?;
    for written in 0..count {
        let record = ProducerRecord::new(topic, "x".repeat(RECORD_BYTES));
        let acknowledged = timeout(MAX_PAUSE, producer.send(record).await?).await;
        acknowledged
            .with_context(|| format!("writes-continue: {topic} takes {written} of {count}"))??;
    }
    Ok(())
}

/// Keeps setting each broker's free space to [`FREE_BYTES`] minus the growth of the broker's
/// segments. Returns only with an error.
async fn limit_space(lab: &ArchiveLab) -> Result<()> {
    let mut disks = Vec::new();
    for broker in BROKERS.map(Machine::Broker) {
        let disk = lab.cluster.data(broker);
        disks.push((segment_bytes(&disk)? + FREE_BYTES, disk));
    }
    loop {
        for (limit, disk) in &disks {
            let available_bytes = limit.saturating_sub(segment_bytes(disk)?);
            disk.set_space(Space {
                total_bytes: FREE_BYTES,
                available_bytes: available_bytes.min(FREE_BYTES),
            });
        }
        sleep(SPACE_INTERVAL).await;
    }
}

/// Returns the total size of the segment files under `dir`. Other files are not counted, because
/// their size would dwarf the test's small logs.
fn segment_bytes(dir: &SimDir) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in dir.list()? {
        if entry.is_dir {
            bytes += segment_bytes(&dir.subdirectory(&entry.name))?;
        } else if entry.name.ends_with(".log") {
            bytes += dir.open(&entry.name)?.len()?;
        }
    }
    Ok(bytes)
}
