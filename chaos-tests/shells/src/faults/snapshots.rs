//! Fault cases in which nodes start on disk snapshots, and their logs cannot catch up simply by
//! fetching from the other nodes.

use anyhow::{Context, Result, ensure};
use kuorum_client::ProducerRecord;
use serde_json::json;

use super::lab::Lab;
use super::operator::SETTLE;
use super::setup::MACHINES;
use super::workload::BALANCES;
use crate::cluster::{BROKERS, Machine, eventually};
use crate::replicas;

const LEDGER: &str = "ledger";
const NEW_TOPIC: &str = "after-the-restore";
const NEW_RECORDS: usize = 20;

/// Restarts `victim` on a disk snapshot that contains a deleted key, after every other replica has
/// removed the key's tombstone. Then makes `victim` the leader.
pub(super) async fn older_than_purge(lab: &Lab, victim: Machine) -> Result<()> {
    let (operator, workload) = (&lab.operator, &lab.workload);
    let key = workload.write_a_key().await?;
    let snapshot = lab.files(victim)?;
    let tombstone = workload.delete_key(&key).await?;
    eventually(SETTLE, async || {
        workload.progress(1).await?;
        let (_, image) = lab.cluster.active()?;
        let topic = image.topic(BALANCES).context("the topic exists")?;
        for broker in lab.cluster.brokers().values() {
            let hosted = broker
                .replicas
                .get(topic.id, 0)
                .context("it has a replica")?;
            let purged = hosted.with(|partition, _| partition.log().purged());
            ensure!(purged.0 > tombstone, "not-applied: the tombstone stays");
        }
        Ok(())
    })
    .await?;
    workload.expect_compacted(&key);
    lab.cluster.stop(victim).await?;
    lab.restore(victim, &snapshot)?;
    lab.cluster.start(&[victim]);
    operator.wait_until_healthy(SETTLE).await?;
    operator.make_leader(victim).await?;
    workload.progress(2).await?;
    workload.read_back().await
}

/// Restarts the nodes from disk snapshots that were taken at different times.
///
/// Two brokers and two controllers start first, on older snapshots. They therefore reuse Raft terms
/// and leader epochs that were already used once. `victim` and controller 3 start last, on disks
/// that are several elections newer.
pub(super) async fn of_different_moments(lab: &Lab, victim: Machine) -> Result<()> {
    let (operator, cluster, controller) = (&lab.operator, &lab.cluster, Machine::Controller(3));
    lab.workload.stop().await?;
    operator.create_topic(LEDGER, &json!({})).await?;
    write(lab, "before", 1).await?;
    let mut older = Vec::new();
    for machine in MACHINES
        .into_iter()
        .filter(|it| ![victim, controller].contains(it))
    {
        older.push((machine, lab.files(machine)?));
    }
    for leader in BROKERS.repeat(2) {
        operator.make_leader(Machine::Broker(leader)).await?;
        write(lab, "abandoned", 1).await?;
    }
    cluster.cut_power(&MACHINES).await;

    for (machine, snapshot) in &older {
        lab.restore(*machine, snapshot)?;
        cluster.start(&[*machine]);
    }
    operator.create_topic(NEW_TOPIC, &json!({})).await?;
    write(lab, "after", NEW_RECORDS).await?;
    cluster.start(&[victim, controller]);
    let is_stopped = eventually(SETTLE, async || {
        let failure = cluster.node(controller).failures.first().cloned();
        match failure {
            Some(failure) if failure.what.contains("quorum replace 3") => Ok(true),
            _ => operator.check_in_sync().map(|()| false),
        }
    });
    if is_stopped.await.context("recovers")? {
        lab.replace_disk(controller).await?;
    }
    operator.wait_until_in_sync().await?;
    // The broker has saved a copy of the records that it truncated. Restart the broker to test that
    // it keeps this copy, even though its log now has other records with the same offsets and
    // leader epochs.
    cluster.stop(victim).await?;
    cluster.start(&[victim]);
    operator.wait_until_in_sync().await?;
    operator
        .wait_for_finding("COMMITTED_RECORDS_TRUNCATED")
        .await?;
    operator.make_leader(victim).await?;
    operator.make_leader(controller).await?;

    let (_, image) = cluster.active()?;
    ensure!(
        image.topic(NEW_TOPIC).is_some(),
        "metadata-stays: {NEW_TOPIC} is gone"
    );
    let contents = replicas::contents(&image, &cluster.brokers()).map_err(anyhow::Error::msg)?;
    let values = Vec::from_iter(contents[&(LEDGER.to_owned(), 0)].values());
    let expected = [vec!["before"], vec!["after"; NEW_RECORDS]].concat();
    ensure!(values == expected, "acked-is-read: {LEDGER} has {values:?}");
    Ok(())
}

async fn write(lab: &Lab, value: &'static str, count: usize) -> Result<()> {
    let producer = lab.workload.producer()?;
    for _ in 0..count {
        producer
            .send(ProducerRecord::new(LEDGER, value))
            .await?
            .await?;
    }
    Ok(())
}
