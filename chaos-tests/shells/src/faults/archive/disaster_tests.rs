//! Tests that the archive's restore points survive lost disks and operators' mistakes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::Method;
use kuorum_archive::{ErrorKind, Fault};
use kuorum_client::ProducerRecord;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::finishing_tests::chunked;
use super::lab::{ArchiveLab, URL};
use super::restore_tests::{consumed, delete, refused, report, restore};
use super::upkeep_tests::wait_for_status;
use crate::cluster::{BROKERS, Machine, eventually};
use crate::faults::files::Files;
use crate::faults::operator::SETTLE;
use crate::faults::setup::MACHINES;
use crate::faults::workload::MAX_PAUSE;

const RARE_CHUNKS: [(&str, &str); 1] = [("archive.chunk.ms", "3600000")];

async fn set_default(lab: &ArchiveLab, name: &str, value: &str) -> Result<Value> {
    let body = json!({ "set": { name: value } });
    (lab.operator
        .call(Method::PATCH, "/cluster/configs", Some(&body)))
    .await
}

fn put_back(lab: &ArchiveLab, machine: Machine, files: &Files) -> Result<()> {
    let seed = lab.cluster.random.random();
    lab.cluster.node(machine).replace_disk(seed);
    Ok(files.write(&lab.cluster.data(machine))?)
}

/// Commits `count` transactions, each with one record in every one of `topics`.
async fn transact(lab: &ArchiveLab, topics: &[&str], count: usize) -> Result<()> {
    let mut producer = lab.transactional("transfers").await?;
    for number in 0..count {
        let transaction = producer.begin().await?;
        for topic in topics {
            let record = ProducerRecord::new(*topic, number.to_string());
            transaction.send(record).await?.await?;
        }
        transaction.commit().await?;
    }
    Ok(())
}

async fn wait_for_lost_partitions(lab: &ArchiveLab) -> Result<()> {
    eventually(SETTLE, async || {
        let health = lab.operator.get("/cluster/health").await?.to_string();
        let is_offered = health.contains("restore-lost") && !health.contains("elect-leaders");
        ensure!(is_offered && !health.contains("FENCED"), "{health}");
        let dry_run = json!({ "dry_run": true });
        let plan = lab.operator.post("/archive/restore-lost", &dry_run).await?;
        ensure!(!plan.to_string().contains("is lost too"), "{plan}");
        Ok(())
    })
    .await
}

#[test]
fn brokers_that_all_lose_their_disks_get_whole_transactions_back() {
    ArchiveLab::run(1, &RARE_CHUNKS, async |lab| {
        let (written, member) = consumed(lab, "g", "t", &json!({})).await?;
        member.close(MAX_PAUSE).await?;
        for topic in ["debits", "credits"] {
            lab.operator.create_topic(topic, &json!({})).await?;
        }
        transact(lab, &["debits", "credits"], 20).await?;
        lab.create_point().await?;
        let brokers = BROKERS.map(Machine::Broker);
        lab.wipe(&brokers).await?;
        lab.cluster.start(&brokers);
        wait_for_lost_partitions(lab).await?;
        let plan = lab
            .operator
            .post("/archive/restore-lost", &json!({}))
            .await?;
        assert_eq!(plan["warnings"], json!([]));
        lab.operator.wait_until_in_sync().await?;
        assert_eq!(lab.read("t").await?, written);
        assert_eq!(lab.committed("g", "t").await?, Some(20));
        transact(lab, &["debits", "credits"], 1).await?;
        for topic in ["debits", "credits"] {
            eventually(SETTLE, async || {
                let count = lab.read(topic).await?.len();
                ensure!(count == 21, "{topic} has {count} records");
                Ok(())
            })
            .await?;
        }
        lab.verify(&lab.create_point().await?).await
    })
    .unwrap();
}

/// Creates the topic `scratch` with one replica, runs `fill`, and stops that replica's broker.
async fn lose_scratch(lab: &ArchiveLab, fill: impl Future<Output = Result<()>>) -> Result<()> {
    let topic = json!({ "name": "scratch", "replication_factor": 1 });
    lab.operator.post("/topics", &topic).await?;
    fill.await?;
    lab.create_point().await?;
    lab.cluster.stop(lab.leader("scratch")?).await?;
    lab.operator.wait_for_finding("LEADERLESS_PARTITIONS").await
}

#[test]
fn points_go_on_with_the_last_contents_of_an_offline_partition() {
    ArchiveLab::run(2, &[], async |lab| {
        for topic in ["t", "other"] {
            lab.operator.create_topic(topic, &json!({})).await?;
        }
        transact(lab, &["other"], 1).await?;
        lose_scratch(lab, async { lab.produce("scratch", 3).await.map(drop) }).await?;
        let written = lab.produce("t", 5).await?;
        let path = "/topics/t?require_point=true";
        lab.operator.call(Method::DELETE, path, None).await?;
        let point = lab.create_point().await?;
        let plan = lab.restore_cluster(Some(&point)).await?.to_string();
        ensure!(plan.contains("older than the point"), "{plan}");
        assert_eq!(lab.read("scratch").await?.len(), 3);
        restore(lab, json!({})).await?;
        report(lab, "t").await?;
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn an_offline_partition_of_transactions_stops_the_points_and_a_deletion_says_so() {
    ArchiveLab::run(3, &[], async |lab| {
        lab.operator.create_topic("t", &json!({})).await?;
        lose_scratch(lab, transact(lab, &["t", "scratch"], 1)).await?;
        wait_for_status(lab, "transactions have used").await?;
        let path = "/topics/t?require_point=true";
        let kept = lab.operator.call(Method::DELETE, path, None).await;
        refused(kept, "POLICY_VIOLATION")?;
        lab.produce("t", 1).await?;
        delete(lab).await?;
        wait_for_status(lab, "ARCHIVE_MISSED_DELETION").await?;
        let events = lab.operator.get("/events?topic=t").await?.to_string();
        ensure!(
            events.contains("without a complete restore point"),
            "{events}"
        );
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_cluster_that_finds_newer_points_leaves_them_the_newest() {
    ArchiveLab::run(4, &[], async |lab| {
        let mut written = chunked(lab).await?;
        lab.create_point().await?;
        lab.cluster.cut_power(&MACHINES).await;
        let copies = MACHINES.map(|machine| Files::read(&lab.cluster.data(machine)));
        lab.cluster.start(&MACHINES);
        written.extend(lab.produce("t", 30).await?);
        lab.create_point().await?;
        lab.cluster.cut_power(&MACHINES).await;
        for (machine, copy) in MACHINES.into_iter().zip(copies) {
            put_back(lab, machine, &copy?)?;
        }
        lab.cluster.start(&MACHINES);
        lab.operator.wait_for_finding("ARCHIVE_AHEAD").await?;
        ensure!(lab.collect_once().await.is_err(), "it deletes objects");
        sleep(Duration::from_secs(7)).await;
        lab.restore_cluster(None).await?;
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn groups_offsets_are_archived_whenever_a_topic_is() {
    ArchiveLab::run(5, &[], async |lab| {
        set_default(lab, "log.archive.enable", "false").await?;
        consumed(lab, "h", "excluded", &json!({})).await?;
        let (_, member) = consumed(lab, "g", "t", &json!({ "archive.enable": "true" })).await?;
        member.close(MAX_PAUSE).await?;
        lab.create_point().await?;
        lab.restore_cluster(None).await?;
        assert_eq!(lab.committed("g", "t").await?, Some(20));
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_wrong_retention_deletes_no_point_within_a_day() {
    ArchiveLab::run(6, &[], async |lab| {
        let written = chunked(lab).await?;
        delete(lab).await?;
        set_default(lab, "archive.retention.ms", "90").await?;
        wait_for_status(lab, "ARCHIVE_SHORT_RETENTION").await?;
        sleep(Duration::from_secs(20)).await;
        for _ in 0..5 {
            lab.collect_once().await?;
        }
        set_default(lab, "archive.retention.ms", "7776000000").await?;
        lab.collect_garbage().await?;
        restore(lab, json!({ "as": "back" })).await?;
        report(lab, "back").await?;
        assert_eq!(lab.read("back").await?, written);

        set_default(lab, "archive.retention.ms", "90").await?;
        lab.create_point().await?;
        lab.collect_garbage().await?;
        refused(restore(lab, json!({})).await, "no restore point")
    })
    .unwrap();
}

#[test]
fn a_cluster_keeps_the_objects_that_a_restored_one_still_needs() {
    ArchiveLab::run(7, &[], async |lab| {
        let written = chunked(lab).await?;
        let point = lab.create_point().await?;
        lab.cluster.cut_power(&MACHINES).await;
        let originals = MACHINES.map(|machine| {
            let properties = lab.cluster.node(machine).properties.clone();
            (Files::read(&lab.cluster.data(machine)), properties)
        });
        lab.begin_restore(Some(&point)).await?;
        lab.confirm(true).await?;
        lab.wait_until_restored().await?;
        let point = lab.create_point().await?;

        lab.cluster.cut_power(&MACHINES).await;
        for (machine, (copy, properties)) in MACHINES.into_iter().zip(originals) {
            put_back(lab, machine, &copy?)?;
            let mut node = lab.cluster.node(machine);
            (node.properties, node.is_retired) = (properties, false);
        }
        lab.cluster.start(&MACHINES);
        lab.operator.wait_until_in_sync().await?;
        delete(lab).await?;
        set_default(lab, "archive.retention.ms", "90").await?;
        sleep(Duration::from_secs(7)).await;
        lab.collect_garbage().await?;
        refused(restore(lab, json!({})).await, "no restore point")?;

        lab.restore_cluster(Some(&point)).await?;
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn an_unreadable_source_is_a_problem() {
    ArchiveLab::run(8, &[], async |lab| {
        chunked(lab).await?;
        let source = format!("{URL}/{}/", lab.archive()?.prefix());
        lab.begin_restore(Some(&lab.create_point().await?)).await?;
        lab.set_faults(move |_, _, url| match url.starts_with(&source) {
            true => Fault::Fail(ErrorKind::NotConfigured),
            false => Fault::None,
        });
        lab.confirm(true).await?;
        wait_for_status(lab, "archive.source.*")
            .await
            .context("health")
    })
    .unwrap();
}

#[test]
fn a_restore_of_lost_partitions_ends_without_those_that_were_added_later() {
    ArchiveLab::run(9, &[], async |lab| {
        chunked(lab).await?;
        let point = lab.create_point().await?;
        let grow = json!({ "count": 2, "confirm": "t" });
        lab.operator.post("/topics/t/partitions", &grow).await?;
        lab.operator.wait_until_in_sync().await?;
        let brokers = BROKERS.map(Machine::Broker);
        lab.wipe(&brokers).await?;
        lab.cluster.start(&brokers);
        wait_for_lost_partitions(lab).await?;
        let request = json!({ "point": point });
        lab.operator.post("/archive/restore-lost", &request).await?;
        report(lab, "t").await.map(drop)
    })
    .unwrap();
}
