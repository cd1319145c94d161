//! Restoring deleted topics and lost clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use axum::http::Method;
use kuorum_archive::{ErrorKind, Fault, Operation};
use kuorum_client::{GroupConsumer, TopicPartition};
use kuorum_controller::active::Active;
use kuorum_metadata::MetadataRecord;
use kuorum_metadata::record::{CLUSTER_METADATA, ConfigResource};
use kuorum_protocol::Offset;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::lab::{ArchiveLab, tiered};
use crate::cluster::{CLIENT_HOST, Machine, Process, eventually};
use crate::faults::operator::SETTLE;
use crate::faults::setup::MACHINES;
use crate::faults::workload::{MAX_PAUSE, POLL};
use crate::firewall::Rule;

pub(super) async fn commit(member: &mut GroupConsumer, topic: &str, offset: i64) -> Result<()> {
    let offsets = BTreeMap::from([(TopicPartition::new(topic, 0), offset)]);
    Ok(member.commit_offsets(offsets, MAX_PAUSE).await?)
}

/// Returns the offset of the next record that a member gets.
async fn next_offset(member: &mut GroupConsumer) -> Result<i64> {
    eventually(SETTLE, async || {
        Ok(member
            .poll(POLL)
            .await?
            .first()
            .context("no record")?
            .offset)
    })
    .await
}

/// Creates a topic with 30 records, and returns them and a member of `group` that has committed 20.
pub(super) async fn consumed(
    lab: &ArchiveLab,
    group: &str,
    topic: &str,
    configs: &Value,
) -> Result<(Vec<(i64, String)>, GroupConsumer)> {
    lab.operator.create_topic(topic, configs).await?;
    let (written, mut member) = (lab.produce(topic, 30).await?, lab.member(group)?);
    member.subscribe([topic])?;
    next_offset(&mut member).await?;
    commit(&mut member, topic, 20).await?;
    Ok((written, member))
}

pub(super) async fn delete(lab: &ArchiveLab) -> Result<()> {
    let answer = lab.operator.call(Method::DELETE, "/topics/t", None).await;
    ensure!(lab.cluster.active()?.1.topic("t").is_none(), "{answer:?}");
    Ok(())
}

pub(super) async fn restore(lab: &ArchiveLab, body: Value) -> Result<Value> {
    lab.operator
        .call(Method::POST, "/topics/t/restore", Some(&body))
        .await
}

pub(super) async fn report(lab: &ArchiveLab, topic: &str) -> Result<Value> {
    eventually(SETTLE, async || {
        let progress = lab
            .operator
            .get(&format!("/topics/{topic}/restore"))
            .await?;
        ensure!(progress["done"] == true, "{progress}");
        Ok(progress["topics"][0].clone())
    })
    .await
}

pub(super) fn refused<T>(result: Result<T>, text: &str) -> Result<()> {
    let error = result
        .err()
        .with_context(|| format!("not refused with {text}"))?;
    ensure!(error.to_string().contains(text), "{error:#}");
    Ok(())
}

fn offsets_outlive_the_controller() -> Result<()> {
    ArchiveLab::run(1, &[], async |lab: &ArchiveLab| {
        let (written, member) = consumed(lab, "g", "t", &tiered()).await?;
        member.close(MAX_PAUSE).await?;
        lab.wait_until_remote("t", 10).await?;
        delete(lab).await?;
        let (active, _) = lab.cluster.active()?;
        let offsets = lab
            .cluster
            .active()?
            .1
            .topic("__consumer_offsets")
            .context("no groups")?
            .id;
        restore_with_unreadable_offsets(lab, active, &offsets.to_string()).await?;
        let early = timeout(Duration::from_secs(2), lab.committed("g", "t")).await;
        ensure!(
            early.is_err(),
            "offsets-return: the group was told {early:?}"
        );
        let read = timeout(Duration::from_secs(2), lab.read("t")).await;
        ensure!(
            read.is_err(),
            "clients find the topic before its offsets: {read:?}"
        );
        lab.cluster.cut_power(&[active]).await;
        let report = report(lab, "t").await?;
        ensure!(
            report["groups"] == 1 && report["missing"] == json!([]),
            "{report}"
        );
        assert_eq!(lab.committed("g", "t").await?, Some(20));
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
}

/// Begins a restore in which `controller` cannot read the tails, or the chunks of topic id `offsets`.
async fn restore_with_unreadable_offsets(
    lab: &ArchiveLab,
    controller: Machine,
    offsets: &str,
) -> Result<()> {
    let offsets = offsets.to_owned();
    lab.set_faults(move |machine, operation, url| {
        let has_offsets = url.ends_with(".tail") || url.contains(&offsets);
        match machine == controller && operation == Operation::Get && has_offsets {
            true => Fault::Fail(ErrorKind::Unavailable),
            false => Fault::None,
        }
    });
    restore(lab, json!({})).await?;
    lab.operator.wait_until_in_sync().await
}

#[test]
fn groups_wait_for_their_offsets_which_the_next_controller_restores() {
    offsets_outlive_the_controller().unwrap();
}

#[test]
fn a_share_group_gets_its_start_offset_back_with_its_topic_and_with_the_cluster() {
    let settings = [("share.coordinator.state.topic.num.partitions", "3")];
    ArchiveLab::run(6, &settings, async |lab: &ArchiveLab| {
        let (_, member) = consumed(lab, "g", "t", &json!({})).await?;
        member.close(MAX_PAUSE).await?;
        let machine = lab.leader("__consumer_offsets")?;
        let Machine::Broker(coordinator) = machine else {
            bail!("no broker")
        };
        let groups = lab.cluster.brokers()[&coordinator].share_groups.clone();
        let topic = lab.cluster.active()?.1.topic("t").context("no topic")?.id;
        let runtime = lab
            .cluster
            .node(machine)
            .runtime
            .clone()
            .context("it has not started")?;
        let reset = runtime.spawn(async move {
            groups
                .reset_offsets("jobs", &[(topic, 0, Offset(12))])
                .await
        });
        assert_eq!(reset.await?, Ok(vec![Ok(())]));
        let is_back = async || {
            let group = lab.operator.get("/groups/jobs").await?;
            ensure!(group["partitions"][0]["committed_offset"] == 12, "{group}");
            Ok(())
        };
        delete(lab).await?;
        restore(lab, json!({})).await?;
        assert_eq!(report(lab, "t").await?["groups"], 2);
        eventually(SETTLE, is_back).await?;
        lab.create_point().await?;
        lab.restore_cluster(None).await?;
        eventually(SETTLE, is_back).await
    })
    .unwrap();
}

#[test]
fn the_plan_warns_of_dead_letters_that_were_not_archived() {
    ArchiveLab::run(7, &[], async |lab: &ArchiveLab| {
        for (name, is_archived, takes_letters) in [
            ("dlq.kept", "true", "true"),
            ("dlq.lost", "false", "true"),
            ("t", "false", "false"),
        ] {
            let configs = json!({
                "archive.enable": is_archived,
                "errors.deadletterqueue.group.enable": takes_letters,
            });
            lab.operator.create_topic(name, &configs).await?;
        }
        lab.produce("dlq.kept", 1).await?;
        lab.create_point().await?;
        let plan = lab.restore_cluster(None).await?.to_string();
        ensure!(plan.matches("lost its dead letters").count() == 1, "{plan}");
        Ok(())
    })
    .unwrap();
}

fn name_taken() -> Result<()> {
    ArchiveLab::run(2, &[], async |lab: &ArchiveLab| {
        let (written, mut member) = consumed(lab, "g", "t", &json!({})).await?;
        delete(lab).await?;
        lab.operator.create_topic("t", &json!({})).await?;
        let id = restore(lab, json!({ "dry_run": true })).await?["replaces"].clone();
        refused(restore(lab, json!({})).await, "confirm")?;
        let later = lab.produce("t", 3).await?;
        refused(restore(lab, json!({ "replace": id })).await, "has records")?;
        eventually(SETTLE, async || {
            ensure!(
                next_offset(&mut member).await? == 0,
                "it reads the old topic"
            );
            commit(&mut member, "t", 3).await
        })
        .await?;
        restore(lab, json!({ "replace": id, "keep_existing_as": "later" })).await?;
        assert_eq!(next_offset(&mut member).await?, 20);
        report(lab, "later").await?;
        assert_eq!(
            (lab.read("t").await?, lab.read("later").await?),
            (written, later)
        );
        assert_eq!(lab.committed("g", "later").await?, Some(3));
        Ok(())
    })
}

#[test]
fn a_topic_that_has_taken_the_name_is_kept_and_its_consumers_go_back() {
    name_taken().unwrap();
}

#[test]
fn a_leader_that_misses_the_deletion_takes_no_record_after_the_last_point() {
    let settings = [("archive.interval.ms", "3600000")];
    ArchiveLab::run(5, &settings, async |lab: &ArchiveLab| {
        let topic = json!({ "name": "t", "replication_factor": 1 });
        lab.operator.post("/topics", &topic).await?;
        let written = lab.produce("t", 3).await?;
        lab.create_point().await?;
        let (leader, mut rules) = (lab.leader("t")?, Vec::new());
        for other in MACHINES.into_iter().filter(|it| *it != leader) {
            let from = match other {
                Machine::Broker(_) => CLIENT_HOST.to_owned(),
                Machine::Controller(_) => leader.host(),
            };
            rules.push(Rule {
                from,
                to: other.host(),
                port: None,
            });
        }
        let firewall = lab.cluster.firewall.clone();
        lab.set_faults(move |_, operation, url| {
            if operation == Operation::Put && url.contains("/points/") {
                firewall.set(rules.clone());
            }
            Fault::None
        });
        delete(lab).await?;
        lab.clear_faults();
        let late = timeout(MAX_PAUSE, lab.produce("t", 1)).await;
        ensure!(lab.cluster.applied(leader)?.1.topic("t").is_some());
        ensure!(!matches!(late, Ok(Ok(_))), "acknowledged: {late:?}");
        lab.cluster.firewall.set(Vec::new());
        lab.operator.post("/topics/t/restore", &json!({})).await?;
        assert_eq!(report(lab, "t").await?["missing"], json!([]));
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_closed_topic_reopens_when_its_holder_or_the_controller_is_gone() {
    ArchiveLab::run(6, &[], async |lab: &ArchiveLab| {
        lab.operator.create_topic("t", &json!({})).await?;
        let (controller, image) = lab.cluster.active()?;
        let id = image.topic("t").context("no topic")?.id;
        let active = match &lab.cluster.node(controller).process {
            Some(Process::Controller(_, active, _)) => Active::clone(active),
            _ => bail!("{controller} is down"),
        };
        ensure!(active.close_topics(vec![id]).await.point.is_ok());
        lab.produce("t", 1).await?;
        let closed = active.close_topics(vec![id]).await;
        ensure!(closed.point.is_ok());
        drop(active);
        lab.cluster.cut_power(&[controller]).await;
        lab.produce("t", 1).await.map(drop)
    })
    .unwrap();
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_restoring_a_topic_is_caught() {
    use kuorum_metadata::mutation::{Mutation, without};

    let early = without(
        Some(Mutation::RestoredOffsetsNotAwaited),
        offsets_outlive_the_controller,
    );
    refused(early, "offsets-return").unwrap();
    refused(
        without(Some(Mutation::RestoreReplacesRecords), name_taken),
        "not refused",
    )
    .unwrap();
}

#[test]
#[ignore = "slow: `make sim-shells` runs it"]
fn a_restore_names_what_its_point_lacks() {
    ArchiveLab::run(3, &[], async |lab: &ArchiveLab| {
        refused(restore(lab, json!({})).await, "no restore point")?;
        lab.operator.create_topic("t", &tiered()).await?;
        let mut written = lab.produce("t", 30).await?;
        lab.wait_until_remote("t", 10).await?;
        let earlier = lab.create_point().await?;
        written.extend(lab.produce("t", 5).await?);
        lab.create_point().await?;
        refused(restore(lab, json!({})).await, "--as NAME")?;
        lab.set_faults(|_, _, _| Fault::Fail(ErrorKind::Unavailable));
        lab.produce("t", 5).await?;
        delete(lab).await?;
        refused(restore(lab, json!({})).await, "ARCHIVE_UNAVAILABLE")?;
        lab.clear_faults();

        let mut objects = lab.bucket().objects().into_iter();
        let (url, bytes) = objects
            .find(|it| it.0.ends_with(".chunk"))
            .context("no chunk")?;
        lab.bucket().remove(&url);
        refused(restore(lab, json!({})).await, &url)?;
        lab.bucket().insert(&url, bytes);

        restore(lab, json!({ "point": earlier, "as": "earlier" })).await?;
        restore(lab, json!({})).await?;
        assert_eq!(report(lab, "earlier").await?["missing"], json!([]));
        let report = report(lab, "t").await?;
        ensure!(
            report["missing"]
                .to_string()
                .contains("moment of its deletion"),
            "{report}"
        );
        assert_eq!(lab.read("earlier").await?, written[..30]);
        assert_eq!(lab.read("t").await?, written);
        Ok(())
    })
    .unwrap();
}

/// Returns the records of topics, settings, users, ACLs and quotas.
fn administered(lab: &ArchiveLab) -> Result<Vec<MetadataRecord>> {
    let mut records = lab.cluster.active()?.1.to_records();
    records.retain(|record| match record {
        MetadataRecord::Config { resource, .. } => {
            *resource != ConfigResource::Topic(CLUSTER_METADATA.to_owned())
        }
        MetadataRecord::Topic { .. }
        | MetadataRecord::Acl(_)
        | MetadataRecord::ScramCredential(_)
        | MetadataRecord::ClientQuota { .. } => true,
        _ => false,
    });
    Ok(records)
}

#[test]
#[ignore = "slow: `make sim-shells` runs it"]
fn a_cluster_returns_whole_twice_and_is_not_taken_for_an_empty_one() {
    ArchiveLab::run(4, &[], async |lab: &ArchiveLab| {
        let (mut written, member) = consumed(lab, "g", "t", &tiered()).await?;
        consumed(lab, "h", "excluded", &json!({ "archive.enable": "false" })).await?;
        let acl = json!({
            "principal": "User:bob", "operation": "read",
            "resource_type": "topic", "resource_name": "t",
        });
        for (method, path, body) in [
            (Method::POST, "/acls", json!({ "acls": [acl] })),
            (
                Method::PUT,
                "/users/bob",
                json!({ "password": "a-long-password" }),
            ),
            (
                Method::PATCH,
                "/quotas",
                json!({ "entity": { "user": "bob" }, "set": { "producer_byte_rate": 9.0 } }),
            ),
            (
                Method::PATCH,
                "/cluster/configs",
                json!({ "set": { "message.max.bytes": "90000" } }),
            ),
        ] {
            lab.operator.call(method, path, Some(&body)).await?;
        }
        let (mut point, before) = (lab.create_point().await?, administered(lab)?);
        drop(member);

        lab.wipe(&MACHINES).await?;
        lab.cluster.start(&MACHINES);
        lab.create_point().await?;
        refused(lab.begin_restore(None).await, "several quorums")?;

        for _ in 0..2 {
            lab.restore_cluster(Some(&point)).await?;
            assert_eq!(administered(lab)?, before);
            assert_eq!(lab.read("t").await?, written);
            assert_eq!(lab.read("excluded").await?, []);
            assert_eq!(lab.committed("g", "t").await?, Some(20));
            assert_eq!(lab.committed("h", "excluded").await?, Some(0));
            assert_eq!(lab.operator.get("/groups/g").await?["members"], 0);
            written.extend(lab.produce("t", 30).await?);
            point = lab.create_point().await?;
        }
        Ok(())
    })
    .unwrap();
}
