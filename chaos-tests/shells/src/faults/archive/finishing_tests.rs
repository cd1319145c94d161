//! Tests of the last phase of a restore, in which the replicas download the records from the
//! archive. Also tests the checks that run before such a restore.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_archive::{ErrorKind, Fault, Operation};
use serde_json::json;

use super::lab::{ArchiveLab, URL};
use super::restore_tests::{delete, refused, report, restore};
use super::upkeep_tests::{copy_inherited, fill, wait_for_status};
use crate::cluster::{BROKERS, Machine, eventually};
use crate::faults::operator::SETTLE;
use crate::faults::setup::MACHINES;

/// Creates the topic `t` with records in several archive chunks, and a few records that are in no
/// chunk yet.
pub(super) async fn chunked(lab: &ArchiveLab) -> Result<Vec<(i64, String)>> {
    lab.operator.create_topic("t", &json!({})).await?;
    let mut written = lab.produce("t", 60).await?;
    eventually(SETTLE, async || {
        ensure!(lab.remote_log("t")?.end.0 >= 40, "too few chunks");
        Ok(())
    })
    .await?;
    written.extend(lab.produce("t", 2).await?);
    Ok(written)
}

async fn wait_until_local(lab: &ArchiveLab, topic: &str) -> Result<()> {
    eventually(SETTLE, async || {
        let starts = BROKERS.map(|broker| lab.local_start(broker, topic).ok());
        let log = lab.remote_log(topic)?;
        ensure!(starts == [Some(0); 3] && !log.tiered, "{starts:?} {log:?}");
        Ok(())
    })
    .await
}

fn chunks(lab: &ArchiveLab, topic: &str) -> Result<Vec<String>> {
    let id = lab.cluster.active()?.1.topic(topic).context("no topic")?.id;
    let mut urls = Vec::from_iter(lab.bucket().objects().into_keys());
    urls.retain(|url| url.ends_with(".chunk") && url.contains(&id.to_string()));
    Ok(urls)
}

fn remove_below(lab: &ArchiveLab, prefix: &str) {
    for url in lab.bucket().objects().keys() {
        if url.starts_with(prefix) {
            lab.bucket().remove(url);
        }
    }
}

#[test]
fn a_restored_topic_outlasts_the_store_even_if_its_refill_was_interrupted() {
    ArchiveLab::run(1, &[], async |lab| {
        let mut written = chunked(lab).await?;
        let middle = chunks(lab, "t")?.remove(1);
        delete(lab).await?;
        lab.set_faults(move |machine, _, url| match machine {
            Machine::Broker(_) if url == middle => Fault::Fail(ErrorKind::Unavailable),
            _ => Fault::None,
        });
        restore(lab, json!({})).await?;
        report(lab, "t").await?;
        written.extend(lab.produce("t", 3).await?);
        wait_for_status(lab, "refill: ").await?;
        lab.operator.wait_for_finding("RESTORE_REFILLING").await?;
        let brokers = BROKERS.map(Machine::Broker);
        lab.cluster.cut_power(&brokers).await;
        lab.clear_faults();
        lab.cluster.start(&brokers);
        wait_until_local(lab, "t").await?;

        lab.set_faults(|_, _, _| Fault::Fail(ErrorKind::Unavailable));
        for _ in 0..2 {
            assert_eq!(lab.read("t").await?, written);
            let leader = [lab.leader("t")?];
            lab.cluster.cut_power(&leader).await;
            lab.cluster.start(&leader);
            lab.operator.wait_until_in_sync().await?;
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn health_shows_the_progress_of_a_refill() {
    let rate = "remote.log.manager.fetch.max.bytes.per.second";
    ArchiveLab::run(8, &[(rate, "500")], async |lab| {
        chunked(lab).await?;
        delete(lab).await?;
        restore(lab, json!({})).await?;
        wait_for_status(lab, " %").await
    })
    .unwrap();
}

#[test]
fn a_rehearsal_is_finished_only_on_command() {
    ArchiveLab::run(2, &[], async |lab| {
        let written = chunked(lab).await?;
        delete(lab).await?;
        restore(lab, json!({ "rehearsal": true })).await?;
        report(lab, "t").await?;
        tokio::time::sleep(Duration::from_secs(5)).await;
        lab.operator.wait_for_finding("RESTORE_UNFINISHED").await?;
        assert_eq!(copy_inherited(lab).await?, json!([]));
        wait_until_local(lab, "t").await?;
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_restored_cluster_copies_its_source_with_the_points_of_deleted_topics() {
    ArchiveLab::run(3, &[], async |lab| {
        let (deleted, tiered) = (chunked(lab).await?, fill(lab).await?);
        delete(lab).await?;
        let source = format!("{URL}/{}/", lab.archive()?.prefix());
        let inherited = lab.create_point().await?;
        lab.restore_cluster(Some(&inherited)).await?;
        wait_for_status(lab, r#""state":"unneeded""#).await?;
        remove_below(lab, &source);
        lab.collect_garbage().await?;
        let points = lab.operator.get("/archive/points").await?;
        ensure!(points.to_string().contains(&inherited), "{points}");
        lab.verify(&inherited).await?;
        assert_eq!(lab.read("ledger").await?, tiered);
        restore(lab, json!({})).await?;
        wait_until_local(lab, "t").await?;
        assert_eq!(lab.read("t").await?, deleted);
        Ok(())
    })
    .unwrap();
}

#[test]
fn points_from_before_the_copy_restore_without_the_source() {
    ArchiveLab::run(7, &[], async |lab| {
        let written = fill(lab).await?;
        let source = format!("{URL}/{}/", lab.archive()?.prefix());
        lab.begin_restore(Some(&lab.create_point().await?)).await?;
        lab.confirm(true).await?;
        lab.wait_until_restored().await?;
        let early = eventually(SETTLE, async || lab.create_point().await).await?;
        assert_eq!(copy_inherited(lab).await?, json!([]));
        wait_for_status(lab, r#""state":"unneeded""#).await?;
        remove_below(lab, &source);
        lab.restore_cluster(Some(&early)).await?;
        assert_eq!(lab.read("ledger").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_cluster_without_an_archive_opens_from_tails_and_finds_a_source_that_has_moved() {
    ArchiveLab::run(4, &[("archive.chunk.ms", "3600000")], async |lab| {
        lab.operator.create_topic("t", &json!({})).await?;
        let written = lab.produce("t", 2).await?;
        let point = lab.create_point().await?;
        for machine in MACHINES {
            let mut node = lab.cluster.node(machine);
            node.properties.remove("archive.url");
            (node.properties).insert("archive.source.url", "s3://moved".to_owned());
        }
        lab.begin_restore(Some(&point)).await?;
        for (url, bytes) in lab.bucket().objects() {
            lab.bucket().remove(&url);
            lab.bucket().insert(&url.replace(URL, "s3://moved"), bytes);
        }
        lab.confirm(true).await?;
        lab.wait_until_restored().await?;
        assert_eq!(lab.read("t").await?, written);
        lab.verify(&point).await?;
        wait_for_status(lab, r#""url":"s3://moved""#).await?;
        wait_for_status(lab, r#""state":"unneeded""#).await
    })
    .unwrap();
}

#[test]
fn a_topic_keeps_its_replicas_unless_its_copy_is_intact() {
    ArchiveLab::run(5, &[], async |lab| {
        lab.operator.create_topic("t", &json!({})).await?;
        let point = lab.create_point().await?;
        let mut written = lab.produce("t", 60).await?;
        let url = eventually(SETTLE, async || chunks(lab, "t")?.pop().context("no chunk")).await?;
        written.extend(lab.produce("t", 30).await?);
        let size = lab.bucket().get(&url).context("no object")?.len();
        lab.bucket().insert(&url, vec![0; size].into());
        let id = lab.cluster.active()?.1.topic("t").context("no topic")?.id;
        let request =
            json!({ "point": point, "replace": id.to_string(), "keep_existing_as": "kept" });
        refused(restore(lab, request.clone()).await, &url)?;
        assert_eq!(lab.read("t").await?, written);
        eventually(SETTLE, async || restore(lab, request.clone()).await).await?;
        wait_until_local(lab, "kept").await?;
        assert_eq!(lab.read("kept").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_slow_store_hides_no_missing_chunk_and_throttling_ends_no_verification() {
    ArchiveLab::run(6, &[], async |lab| {
        chunked(lab).await?;
        let (point, refusals) = (lab.create_point().await?, AtomicU32::new(0));
        lab.set_faults(move |machine, operation, url| {
            let is_refused = matches!(
                (machine, operation),
                (Machine::Controller(_), Operation::Get)
            ) && url.ends_with(".chunk")
                && refusals.fetch_add(1, Ordering::Relaxed) < 5;
            match is_refused {
                true => Fault::Fail(ErrorKind::Throttled),
                false => Fault::None,
            }
        });
        lab.verify(&point).await?;

        lab.fail_chunks(Fault::Fail(ErrorKind::Denied));
        refused(lab.verify(&point).await, "is not accessible")?;
        wait_for_status(lab, "ARCHIVE_DAMAGED").await?;

        lab.fail_chunks(Fault::Delay(Duration::from_secs(6)));
        let lost = chunks(lab, "t")?.remove(1);
        lab.bucket().remove(&lost);
        refused(
            restore(lab, json!({ "point": point, "as": "copy" })).await,
            &lost,
        )
    })
    .unwrap();
}
