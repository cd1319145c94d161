//! The store check, garbage collection, verification and the copying of inherited objects.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_archive::{ErrorKind, Fault, Memory};
use kuorum_metadata::snapshot;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::lab::{ArchiveLab, URL, tiered};
use crate::cluster::{BROKERS, Machine, eventually};
use crate::faults::operator::SETTLE;
use crate::faults::setup::MACHINES;
use crate::firewall::Rule;

const TOPIC: &str = "ledger";
const OTHER_URL: &str = "s3://other/kuorum";

#[test]
#[ignore = "slow: `make sim-shells` runs it"]
fn a_broker_with_another_store_is_named_and_stops_local_retention() {
    ArchiveLab::run(1, &[], async |lab| {
        let odd = Machine::Broker(3);
        lab.operator.create_topic(TOPIC, &tiered()).await?;
        restart_with_url(lab, &[odd], OTHER_URL).await?;
        wait_for_status(lab, "broker-3 has archive.url=s3://other").await?;
        lab.cluster.node(odd).bucket = Some(Memory::new(lab.cluster.clock()));
        restart_with_url(lab, &[odd], URL).await?;
        wait_for_status(lab, "broker-3 does not see").await?;

        let written = lab.produce(TOPIC, 60).await?;
        lab.operator.wait_for_finding("ARCHIVE_BEHIND").await?;
        sleep(Duration::from_secs(6)).await;
        for broker in BROKERS {
            ensure!(
                lab.local_start(broker, TOPIC)? == 0,
                "broker {broker} deleted"
            );
        }
        lab.cluster.node(odd).bucket = Some(lab.bucket());
        restart_with_url(lab, &[odd], URL).await?;
        lab.wait_until_remote(TOPIC, 20).await?;
        ensure!(lab.read(TOPIC).await? == written);
        wait_for_status(lab, r#""healthy":true"#).await
    })
    .unwrap();
}

#[test]
#[ignore = "slow: `make sim-shells` runs it"]
fn a_new_url_is_used_only_once_it_has_the_objects() {
    ArchiveLab::run(2, &[], async |lab| {
        let written = fill(lab).await?;
        restart_with_url(lab, &MACHINES, OTHER_URL).await?;
        lab.operator.wait_for_finding("ARCHIVE_REPLACED").await?;
        for (url, bytes) in lab.bucket().objects() {
            ensure!(url.starts_with(URL), "{url} was written");
            lab.bucket().remove(&url);
            lab.bucket().insert(&url.replace(URL, OTHER_URL), bytes);
        }
        lab.verify(&lab.create_point().await?).await?;
        ensure!(lab.read(TOPIC).await? == written);
        Ok(())
    })
    .unwrap();
}

/// Copies the `wanted` objects from the first store to the second store.
fn copy_objects(lab: &ArchiveLab, wanted: impl Fn(&str) -> bool) {
    for (url, bytes) in lab.bucket().objects() {
        if url.starts_with(URL) && wanted(&url) {
            lab.bucket().insert(&url.replace(URL, OTHER_URL), bytes);
        }
    }
}

#[test]
fn a_copy_without_its_chunks_is_not_used() {
    ArchiveLab::run(8, &[], async |lab| {
        let written = fill(lab).await?;
        lab.cluster.cut_power(&MACHINES).await;
        copy_objects(lab, |url| !url.ends_with(".chunk"));
        restart_with_url(lab, &MACHINES, OTHER_URL).await?;
        lab.operator.wait_for_finding("ARCHIVE_REPLACED").await?;
        wait_for_status(lab, ".chunk is missing").await?;
        copy_objects(lab, |url| url.ends_with(".chunk"));
        wait_for_status(lab, r#""healthy":true"#).await?;
        ensure!(lab.read(TOPIC).await? == written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn what_only_restore_points_need_is_looked_for_after_a_move() {
    ArchiveLab::run(9, &[], async |lab| {
        fill(lab).await?;
        lab.produce(TOPIC, 1).await?;
        lab.create_point().await?;
        lab.cluster.cut_power(&MACHINES).await;
        copy_objects(lab, |url| !url.ends_with(".tail"));
        restart_with_url(lab, &MACHINES, OTHER_URL).await?;
        lab.operator.wait_for_finding("ARCHIVE_DAMAGED").await
    })
    .unwrap();
}

#[test]
fn objects_are_looked_for_if_the_notes_were_written_behind_another_endpoint() {
    ArchiveLab::run(10, &[], async |lab| {
        fill(lab).await?;
        let notes = format!("{URL}/{}/notes", lab.archive()?.prefix());
        lab.cluster.cut_power(&MACHINES).await;
        let location = format!("{URL} https://former.example");
        let text = json!({ "since_collection_ms": 0, "damage": {}, "location": location });
        let bytes = snapshot::seal(*b"KUORNOTE", 0, text.to_string().as_bytes());
        lab.bucket().insert(&notes, bytes.into());
        for (url, _) in lab.bucket().objects() {
            if url.ends_with(".chunk") {
                lab.bucket().remove(&url);
            }
        }
        lab.cluster.start(&MACHINES);
        lab.operator.wait_for_finding("ARCHIVE_DAMAGED").await
    })
    .unwrap();
}

#[test]
fn garbage_waits_a_day_whatever_happens_to_controllers_and_clocks() {
    ArchiveLab::run(3, &[], collection).unwrap();
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_garbage_collection_is_caught() {
    use kuorum_metadata::mutation::{Mutation, without};

    for (rule, expected) in [
        (Mutation::ArchiveCollectsAtOnce, "deleted early"),
        (Mutation::ArchiveCollectsWhatPointsNeed, "is missing"),
    ] {
        let error = without(Some(rule), || ArchiveLab::run(3, &[], collection)).unwrap_err();
        assert!(format!("{error:#}").contains(expected), "{error:#}");
    }
}

async fn collection(lab: &ArchiveLab) -> Result<()> {
    let mut written = fill(lab).await?;
    written.extend(lab.produce(TOPIC, 1).await?);
    let point = lab.create_point().await?;
    written.extend(lab.produce(TOPIC, 30).await?);
    let (deposed, first) = (lab.cluster.active()?.0, lab.archive()?);
    let orphan = format!(
        "{URL}/{}/tails/1/20000101T000000.000Z-0.tail",
        first.prefix()
    );
    lab.bucket().insert(&orphan, "x".into());
    for _ in 0..5 {
        lab.collect_once().await?;
        lab.cluster.node(deposed).step_clock(365 * 86_400_000);
    }

    let links = MACHINES.map(|other| [(deposed, other), (other, deposed)]);
    let rules = links.into_iter().flatten().map(|(from, to)| Rule {
        from: from.host(),
        to: to.host(),
        port: None,
    });
    lab.cluster.firewall.set(rules.collect());
    ensure!(first.collect_garbage().await.is_err());
    ensure!(lab.bucket().get(&orphan).is_some(), "deleted early");
    drop(first);
    lab.cluster.cut_power(&[deposed]).await;

    one_pass(lab).await?;
    ensure!(lab.bucket().get(&orphan).is_none(), "the day began again");
    lab.collect_garbage().await?;
    lab.verify(&point).await?;
    ensure!(lab.read(TOPIC).await? == written);
    Ok(())
}

/// Each controller used to wait six hours of its own.
#[test]
fn controllers_add_up_their_waits_for_a_collection() {
    ArchiveLab::run(7, &[("archive.interval.ms", "1000")], async |lab| {
        let prefix = format!("{URL}/{}", lab.archive()?.prefix());
        let (notes, counts) = (format!("{prefix}/notes"), format!("{prefix}/garbage"));
        // Two rounds are left.
        let text = json!({ "since_collection_ms": 6 * 3_600_000 - 10_000, "damage": {} });
        let bytes = snapshot::seal(*b"KUORNOTE", 0, text.to_string().as_bytes());
        lab.bucket().insert(&notes, bytes.into());
        for is_collected in [false, true, false] {
            let before = lab.bucket().get(&notes);
            restart_active(lab).await?;
            eventually(SETTLE, async || {
                ensure!(lab.bucket().get(&notes) != before, "no round has ended");
                Ok(())
            })
            .await?;
            sleep(Duration::from_millis(100)).await;
            assert_eq!(lab.bucket().remove(&counts).is_some(), is_collected);
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_lost_chunk_is_reported_until_it_is_back() {
    ArchiveLab::run(4, &[], async |lab| {
        let unaffected = lab.create_point().await?;
        fill(lab).await?;
        let point = lab.create_point().await?;
        let mut objects = lab.bucket().objects().into_iter();
        let (url, bytes) = objects
            .find(|it| it.0.ends_with(".chunk"))
            .context("no chunk")?;
        lab.bucket().insert(&url, vec![0; bytes.len()].into());
        let error = lab.verify(&point).await.err().context("it verifies")?;
        ensure!(error.to_string().contains(&format!("{TOPIC}-0: {url}")));

        // Health used to forget the damage after either of these.
        restart_active(lab).await?;
        wait_for_status(lab, r#""ready":true"#).await?;
        lab.verify(&unaffected).await?;
        one_pass(lab).await?;
        wait_for_status(lab, &format!("{url} is damaged")).await?;

        lab.bucket().insert(&url, bytes);
        lab.verify(&point).await?;
        wait_for_status(lab, r#""healthy":true"#).await?;
        lab.bucket().remove(&url);
        one_pass(lab).await?;
        wait_for_status(lab, &format!("{url} is missing")).await
    })
    .unwrap();
}

#[test]
fn what_the_brokers_still_have_is_uploaded_again() {
    ArchiveLab::run(6, &[("archive.chunk.ms", "3600000")], async |lab| {
        lab.operator.create_topic(TOPIC, &json!({})).await?;
        let mut written = lab.produce(TOPIC, 40).await?;
        for extension in [".chunk", ".manifest", ".tail"] {
            sleep(Duration::from_secs(3)).await;
            written.extend(lab.produce(TOPIC, 1).await?);
            let point = lab.create_point().await?;
            for (url, bytes) in lab.bucket().objects() {
                if url.ends_with(extension) {
                    lab.bucket().insert(&url, vec![0; bytes.len()].into());
                }
            }
            ensure!(lab.verify(&point).await.is_err(), "{extension} verifies");
            lab.operator.wait_until_in_sync().await?;
            lab.verify(&lab.create_point().await?)
                .await
                .context(extension)?;
        }
        // Only the older points need the damaged objects.
        wait_for_status(lab, "ARCHIVE_DAMAGED").await?;
        for url in lab
            .bucket()
            .objects()
            .keys()
            .filter(|it| it.ends_with(".point"))
        {
            lab.bucket().remove(url);
        }
        lab.verify(&lab.create_point().await?).await?;
        wait_for_status(lab, r#""healthy":true"#).await?;
        lab.restore_cluster(None).await?;
        ensure!(lab.read(TOPIC).await? == written);
        Ok(())
    })
    .unwrap();
}

#[test]
#[ignore = "slow: `make sim-shells` runs it"]
fn the_old_prefix_can_go_once_its_objects_are_copied() {
    let settings = [
        ("archive.retention.ms", "6000"),
        ("archive.chunk.ms", "3600000"),
    ];
    ArchiveLab::run(5, &settings, async |lab| {
        let written = fill(lab).await?;
        lab.operator.create_topic("recent", &json!({})).await?;
        let recent = lab.produce("recent", 1).await?;
        let old = format!("{URL}/{}/", lab.archive()?.prefix());
        lab.begin_restore(Some(&lab.create_point().await?)).await?;
        // The tails stay needed, because the brokers can read only their copies.
        lab.set_faults(|machine, _, url| match machine {
            Machine::Broker(_) if url.ends_with(".tail") && !url.contains("/inherited/") => {
                Fault::Fail(ErrorKind::Unavailable)
            }
            _ => Fault::None,
        });
        lab.confirm(true).await?;
        lab.operator.wait_for_finding("ARCHIVE_INHERITED").await?;
        let mut originals = lab.bucket().objects();
        originals.retain(|url, _| url.ends_with(".chunk") || url.ends_with(".tail"));
        for url in originals.keys() {
            lab.bucket().remove(url);
        }
        one_pass(lab).await?;
        wait_for_status(lab, "ARCHIVE_DAMAGED").await?;
        for (url, bytes) in &originals {
            lab.bucket().insert(url, vec![0; bytes.len()].into());
        }
        let problems = copy_inherited(lab).await?.to_string();
        for expected in [".chunk is damaged", ".tail is damaged"] {
            ensure!(problems.contains(expected), "no {expected} in {problems}");
        }
        wait_for_status(lab, r#""state":"needed""#).await?;
        for (url, bytes) in originals {
            lab.bucket().insert(&url, bytes);
        }
        assert_eq!(copy_inherited(lab).await?, json!([]));
        lab.wait_until_restored().await?;
        lab.clear_faults();
        ensure!(lab.read("recent").await? == recent);
        wait_for_status(lab, r#""state":"unneeded""#).await?;
        for url in lab
            .bucket()
            .objects()
            .keys()
            .filter(|it| it.starts_with(&old))
        {
            lab.bucket().remove(url);
        }
        lab.collect_garbage().await?;
        let point = lab.create_point().await?;
        lab.verify(&point).await?;
        lab.restore_cluster(Some(&point)).await?;
        ensure!(lab.read(TOPIC).await? == written);
        Ok(())
    })
    .unwrap();
}

/// Creates a topic whose first records are only in the archive.
pub(super) async fn fill(lab: &ArchiveLab) -> Result<Vec<(i64, String)>> {
    lab.operator.create_topic(TOPIC, &tiered()).await?;
    let written = lab.produce(TOPIC, 60).await?;
    lab.wait_until_remote(TOPIC, 20).await?;
    Ok(written)
}

async fn one_pass(lab: &ArchiveLab) -> Result<()> {
    eventually(SETTLE, async || lab.collect_once().await).await
}

/// Returns the job's problems.
pub(super) async fn copy_inherited(lab: &ArchiveLab) -> Result<Value> {
    lab.operator.post("/archive/copy", &json!({})).await?;
    eventually(SETTLE, async || {
        let job = lab.operator.get("/archive/copy").await?;
        ensure!(job["finished"] == true, "{job}");
        Ok(job["problems"].clone())
    })
    .await
}

async fn restart_active(lab: &ArchiveLab) -> Result<()> {
    let active = [lab.cluster.active()?.0];
    lab.cluster.cut_power(&active).await;
    lab.cluster.start(&active);
    Ok(())
}

pub(super) async fn restart_with_url(
    lab: &ArchiveLab,
    machines: &[Machine],
    url: &str,
) -> Result<()> {
    lab.cluster.cut_power(machines).await;
    for machine in machines {
        let mut node = lab.cluster.node(*machine);
        node.properties.insert("archive.url", url.to_owned());
    }
    lab.cluster.start(machines);
    lab.operator.wait_until_in_sync().await
}

pub(super) async fn wait_for_status(lab: &ArchiveLab, text: &str) -> Result<()> {
    eventually(2 * SETTLE, async || {
        let status = lab.operator.get("/archive").await?.to_string();
        ensure!(status.contains(text), "no {text} in {status}");
        Ok(())
    })
    .await
}
