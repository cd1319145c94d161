//! The scenario in which one topic fills every broker's disk.

use anyhow::{Result, ensure};
use kuorum_client::{Producer, ProducerRecord};

use super::{HOSTS, Lab, Mutation, Scenario};
use crate::cluster::Process;
use crate::workload::Stream;

const TOPIC: &str = "bank-transfers";
const GROWING: &str = "clicks";
const MIN_ISR: (&str, &str) = ("min.insync.replicas", "2");
const DISK_MIB: u32 = 64;
const RATE: u64 = 100;

pub(super) const FULL_DISKS: Scenario = Scenario {
    name: "full-disks",
    story: "Every broker has a small disk, and one topic grows until its producer is refused. Then it is deleted.",
    guards: "health warns first; another topic's producer only waits, and resumes without a restart",
    without: "writes fail for lack of space, and the directories stay offline",
    fails_without: &[Mutation::DisksFillUp],
    checkers: &["acked-is-read", "duplicate"],
    // Small disks can be mounted wherever hosts can be created.
    needs: HOSTS,
    set: "log.journal.bytes=1048576",
    run: |lab| Box::pin(full_disks(lab)),
};

async fn full_disks(lab: &Lab) -> Result<()> {
    change_disks(lab, |broker| lab.faults.small_disk(broker, DISK_MIB)).await?;
    lab.topic(TOPIC, 1, 3, &[MIN_ISR]).await?;
    lab.admin.create_topic(GROWING, 3, &[MIN_ISR]).await?;
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    lab.flow(&stream, RATE).await?;

    let config = lab.bootstrap().producer()?;
    let config = config.with("request.timeout.ms", "4000")?;
    let producer = Producer::new(config.with("delivery.timeout.ms", "5000")?)?;
    let record = || ProducerRecord::new(GROWING, vec![0_u8; 512 * 1024]);
    // With the spare space, this takes four fifths of each disk.
    for _ in 0..DISK_MIB * 3 / 2 {
        producer.send(record()).await?.await?;
    }
    lab.until("health warns of the disks", async || {
        let notes = lab.admin.health().await?.notes;
        Ok(notes.iter().any(|it| it.code == "DISK_SPACE_LOW"))
    })
    .await?;
    while producer.send(record()).await?.await.is_ok() {}
    drop(producer);
    let reasons = lab.admin.health().await?.reasons;
    let has = |code: &str| reasons.iter().any(|it| it.code == code);
    ensure!(
        has("DISK_FULL") && !has("OFFLINE_LOG_DIRECTORIES"),
        "the disks are not reported as full but online: {reasons:?}"
    );
    lab.step("the disks are full, and producers are refused");

    lab.admin.delete_topic(GROWING).await?;
    lab.flow(&stream, RATE).await?;
    lab.whole().await?;
    lab.step("the topic is deleted, and writes have resumed");
    stream.stop().await?;
    change_disks(lab, |broker| lab.faults.usual_disk(broker)).await?;
    lab.ensure_no_failed_write()
}

async fn change_disks(lab: &Lab, change: impl Fn(i32) -> Result<()>) -> Result<()> {
    for broker in 1..=3 {
        lab.faults.stop(Process::Broker(broker))?;
        change(broker)?;
        lab.faults.start(Process::Broker(broker))?;
        lab.whole().await?;
    }
    Ok(())
}
