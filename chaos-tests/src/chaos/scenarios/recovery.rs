//! The controller quorum is lost, and the cluster is recovered from each of the three sources.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{GroupDetail, RecoveryPlan, Topic};
use kuorum_coordinator::Committer;
use serde_json::json;

use super::transactions::{ACCOUNTS, book, note_end, sides, sides_read};
use super::{Lab, Mutation, NOTHING, QUICK, Scenario};
use crate::brokers::{self, Brokers};
use crate::chaos::lab::{every_process, output_of};
use crate::cluster::{LocalCluster, Process};
use crate::member_wire;
use crate::transactional_producer::TransactionalProducer;
use crate::workload::Stream;

const TRANSFERS: &str = "bank-transfers";
/// Topics that are named after what happens to them once the backup is taken.
const CREATED: &str = "created";
const MOVED: &str = "moved";
const DELETED: &str = "deleted";
const RECREATED: &str = "recreated";
const GROUP: &str = "auditors";
const COMMITTED: i64 = 42;
const PARTITIONS: i32 = 3;
const RATE: u64 = 300;
const IN_SYNC: [(&str, &str); 1] = [("min.insync.replicas", "2")];

pub(super) const FROM_A_BACKUP: Scenario = Scenario {
    name: "recover-from-a-backup",
    story: "After a backup, topics are created, moved and deleted, and a broker falls behind. Then \
            all controllers are lost under writes and an open transaction.",
    guards: "no acknowledged record or committed offset is lost, and no epoch or producer id is used twice",
    without: "the broker that fell behind leads, or leader epochs go back",
    fails_without: &[
        Mutation::RecoveryElectsFirstReplica,
        Mutation::RecoveryReusesNumbers,
    ],
    checkers: &["lost-write", "one-leader-per-epoch", "all-or-nothing"],
    needs: NOTHING,
    set: QUICK,
    run: |lab| Box::pin(lose_the_quorum(lab, Source::Backup)),
};

pub(super) const FROM_A_SURVIVOR: Scenario = Scenario {
    name: "recover-from-a-survivor",
    story: "As recover-from-a-backup, but the directory of one controller is left.",
    without: "the broker that fell behind leads",
    fails_without: &[Mutation::RecoveryElectsFirstReplica],
    run: |lab| Box::pin(lose_the_quorum(lab, Source::Survivor)),
    ..FROM_A_BACKUP
};

pub(super) const FROM_THE_BROKERS: Scenario = Scenario {
    name: "recover-from-the-brokers",
    story: "As recover-from-a-backup, but there is no backup, one topic's logs are all strays, and \
            the controllers are first formatted anew, which the brokers refuse.",
    run: |lab| Box::pin(lose_the_quorum(lab, Source::Brokers)),
    ..FROM_A_SURVIVOR
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Backup,
    Survivor,
    Brokers,
}

async fn lose_the_quorum(lab: &Lab, source: Source) -> Result<()> {
    let backup = home(lab, 1).join("backup");
    lab.topic(TRANSFERS, PARTITIONS, 3, &IN_SYNC).await?;
    lab.quiet_topic(MOVED, 1, 2, &[]).await?;
    move_to(lab, [1, 2]).await?;
    for name in [DELETED, RECREATED] {
        lab.admin.create_topic(name, 1, &[]).await?;
    }
    let stream = lab.write(Stream::endless("transfers", TRANSFERS, RATE));
    lab.flow(&stream, RATE).await?;
    lab.kuorum(&["cluster", "backup", &backup.to_string_lossy()])?;
    lab.step("a backup is taken");

    change_topics(lab).await?;
    let recreated = topic(lab, RECREATED).await?;
    let brokers = Arc::new(Brokers::new(lab.bootstrap()));
    commit_offset(lab, &brokers).await?;
    let mut teller = begin_teller(lab, Some("teller")).await?;
    book(&mut teller, 0, PARTITIONS).await?;
    teller.end(true).await?;
    note_end(lab, 0, PARTITIONS, true);
    book(&mut teller, 1, PARTITIONS).await?;
    lab.faults.stop(Process::Broker(1))?;
    lab.flow(&stream, RATE).await?;
    write(lab, CREATED, 2).await?;
    let last_id = begin_teller(lab, None).await?.producer_id();
    let last_id = last_id.max(teller.producer_id());
    let last_epochs = leader_epochs(lab).await?;

    let controllers = [1, 2, 3].map(Process::Controller);
    lab.faults.kill_all(&controllers)?;
    lab.flow(&stream, RATE / 2).await?;
    lab.faults.kill_all(&[2, 3].map(Process::Broker))?;
    if source == Source::Brokers {
        for broker in 1..=3 {
            let data = lab.faults.cluster.broker_data(broker);
            let log = format!("{CREATED}-0");
            std::fs::rename(data.join(&log), data.join(format!("{log}.0-stray")))?;
        }
        brokers_refuse_new_controllers(lab).await?;
    }
    found_a_quorum(lab, source, &backup)?;
    recover(lab, source).await?;

    lab.whole().await?;
    add_controllers(lab)?;
    // The added controllers must carry on without the recovered one.
    lab.faults.kill(Process::Controller(1))?;
    lab.flow(&stream, RATE).await?;
    lab.whole().await?;
    lab.faults.start(Process::Controller(1))?;
    stream.stop().await?;
    for (partition, epoch) in leader_epochs(lab).await? {
        let last = last_epochs[&partition];
        ensure!(
            epoch > last,
            "{partition} is at epoch {epoch}, after {last}"
        );
    }
    let id = begin_teller(lab, None).await?.producer_id();
    ensure!(id > last_id, "producer id {id} follows {last_id}");
    ensure!(
        topic(lab, RECREATED).await?.topic_id == recreated.topic_id,
        "{RECREATED} is the old topic"
    );
    ensure!(topic(lab, DELETED).await.is_err(), "{DELETED} is back");
    lab.until("the group has its offset", async || {
        let group: GroupDetail = lab.admin.get(&format!("/api/v1/groups/{GROUP}")).await?;
        let mut offsets = group.partitions.iter().map(|it| it.committed_offset);
        Ok(offsets.any(|offset| offset == Some(COMMITTED)))
    })
    .await?;
    // The successor of the teller aborts the transaction that was open.
    let mut successor = begin_teller(lab, Some("teller")).await?;
    ensure!(
        successor.producer_id() == teller.producer_id(),
        "the teller was forgotten"
    );
    note_end(lab, 1, PARTITIONS, false);
    book(&mut successor, 2, PARTITIONS).await?;
    successor.end(true).await?;
    note_end(lab, 2, PARTITIONS, true);
    lab.until("the next transaction is read", async || {
        Ok(sides_read(lab, 2) == sides(PARTITIONS))
    })
    .await?;
    lab.until("the cluster is healthy", async || {
        let reasons = lab.admin.health().await?.reasons;
        ensure!(reasons.is_empty(), "{reasons:?}");
        Ok(true)
    })
    .await?;
    lab.ensure_no_failed_write()
}

/// Makes the backup outdated in every way that concerns topics.
async fn change_topics(lab: &Lab) -> Result<()> {
    lab.quiet_topic(CREATED, 1, 3, &IN_SYNC).await?;
    lab.accounts(ACCOUNTS, PARTITIONS).await?;
    write(lab, CREATED, 1).await?;
    write(lab, MOVED, 3).await?;
    // Each move raises the leader epoch, and no record shows it.
    for replicas in [[2, 3], [3, 1], [1, 2], [2, 3], [3, 1], [1, 2], [2, 3]] {
        move_to(lab, replicas).await?;
    }
    for name in [DELETED, RECREATED] {
        lab.admin.delete_topic(name).await?;
    }
    lab.quiet_topic(RECREATED, 1, 3, &IN_SYNC).await?;
    write(lab, RECREATED, 4).await?;
    lab.step("topics are created, moved, deleted and created again");
    Ok(())
}

/// Writes a hundred records, whose ids no other `round` has.
async fn write(lab: &Lab, topic: &str, round: u64) -> Result<()> {
    let first = round * 1_000_000_000;
    let stream = Stream::numbers(&format!("round-{round}"), topic, first, first + 100);
    lab.write(stream).end().await
}

async fn move_to(lab: &Lab, replicas: [i32; 2]) -> Result<()> {
    let moves = json!({"partitions": [{"topic": MOVED, "partition": 0, "replicas": replicas}]});
    lab.admin.reassign(&serde_json::from_value(moves)?).await?;
    let moved = lab.partition_until(MOVED, "the move is over", |it| it.replicas == replicas);
    moved.await.map(drop)
}

async fn topic(lab: &Lab, name: &str) -> Result<Topic> {
    lab.admin.get(&format!("/api/v1/topics/{name}")).await
}

async fn begin_teller(lab: &Lab, id: Option<&str>) -> Result<TransactionalProducer> {
    let brokers = Arc::new(Brokers::new(lab.bootstrap()));
    TransactionalProducer::begin(brokers, id, ACCOUNTS, PARTITIONS).await
}

async fn commit_offset(lab: &Lab, brokers: &Brokers) -> Result<()> {
    let outsider = Committer {
        generation: -1,
        ..Committer::default()
    };
    let request = member_wire::commit_of(GROUP, CREATED, &outsider, &[(0, COMMITTED)]);
    lab.until("the group commits", async || {
        let (_, coordinator) = brokers.reach(GROUP, "auditor").await?;
        let outcome = member_wire::commit(&coordinator, &request, brokers::TIMEOUT).await?;
        Ok(outcome.is_ok())
    })
    .await
}

async fn leader_epochs(lab: &Lab) -> Result<BTreeMap<String, i32>> {
    let mut epochs = BTreeMap::new();
    for topic in [TRANSFERS, CREATED, MOVED, RECREATED, ACCOUNTS] {
        for one in lab.admin.partitions(topic).await? {
            epochs.insert(format!("{topic}-{}", one.partition), one.leader_epoch);
        }
    }
    Ok(epochs)
}

/// Renames every controller's directory to `aside`, and formats a new one.
pub(super) fn format_controllers(lab: &Lab, aside: &str) -> Result<()> {
    let cluster = &lab.faults.cluster;
    let cluster_id = std::fs::read_to_string(cluster.directory().join("cluster_id"))?;
    let mut format = vec![format!("--cluster-id={}", cluster_id.trim())];
    let users = cluster.security_directory().join("admin.scram");
    if users.exists() {
        format.push(format!("--add-scram-file={}", users.display()));
    }
    for id in 1..=3 {
        let home = home(lab, id);
        std::fs::rename(home.join("data"), home.join(aside))?;
        controller(&home, "format", &format)?;
    }
    Ok(())
}

pub(super) fn home(lab: &Lab, controller: i32) -> PathBuf {
    lab.faults.homes(Process::Controller(controller)).remove(0)
}

/// Controllers that are all formatted anew under the same cluster id are not a recovery.
async fn brokers_refuse_new_controllers(lab: &Lab) -> Result<()> {
    let logs = log_directories(lab)?;
    format_controllers(lab, "first")?;
    lab.faults.start_all(&every_process())?;
    lab.until("every broker refuses the new quorum", async || {
        let mut reasons = lab.admin.health().await?.reasons.into_iter();
        Ok(reasons.any(|it| it.code == "BROKERS_OF_ANOTHER_QUORUM" && it.count == 3))
    })
    .await?;
    ensure!(lab.admin.brokers().await?.is_empty(), "a broker registered");
    lab.faults.kill_all(&every_process())?;
    ensure!(
        log_directories(lab)? == logs,
        "logs changed under a foreign quorum"
    );
    Ok(())
}

/// Takes every controller's directory away, and starts controller 1 as a recovered quorum.
fn found_a_quorum(lab: &Lab, source: Source, backup: &Path) -> Result<()> {
    format_controllers(lab, "lost")?;
    let from = match source {
        Source::Backup => format!("--from={}", backup.display()),
        Source::Survivor => format!("--from={}", home(lab, 2).join("lost").display()),
        Source::Brokers => "--from-brokers".to_owned(),
    };
    lab.step(controller(&home(lab, 1), "recover", &[from])?);
    lab.faults.start(Process::Controller(1))
}

/// Runs a subcommand of `kuorum-controller`, and returns what it prints.
pub(super) fn controller(home: &Path, verb: &str, arguments: &[String]) -> Result<String> {
    let mut command = Command::new(LocalCluster::built_binaries()?.join("kuorum-controller"));
    let config = home.join("controller.properties");
    command.args([verb, "--config"]).arg(config).args(arguments);
    let output = output_of(command)?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{verb}: {error}");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Starts the brokers and confirms the recovery, before which no log may be renamed or deleted.
async fn recover(lab: &Lab, source: Source) -> Result<()> {
    let logs = log_directories(lab)?;
    lab.faults.start_all(&[2, 3].map(Process::Broker))?;
    brokers_report(lab, 2).await?;
    if source != Source::Brokers {
        let refused = lab.kuorum(&["cluster", "recover", "--yes"]).err();
        let refused = refused.context("the recovery went on without broker 1")?;
        ensure!(
            refused.to_string().contains("--without-broker 1"),
            "{refused}"
        );
    }
    lab.faults.start(Process::Broker(1))?;
    brokers_report(lab, 3).await?;
    lab.step(lab.kuorum(&["cluster", "recover", "--dry-run"])?);
    ensure!(
        log_directories(lab)? == logs,
        "logs changed before the confirmation"
    );
    lab.kuorum(&["cluster", "recover", "--yes"])?;
    lab.step("the recovery is confirmed");
    Ok(())
}

/// Waits until the recovery's plan has `count` brokers.
pub(super) async fn brokers_report(lab: &Lab, count: usize) -> Result<()> {
    lab.until("the brokers report their logs", async || {
        let plan = lab
            .admin
            .post("/api/v1/cluster/recovery", &json!({}))
            .await?;
        let plan: RecoveryPlan = serde_json::from_value(plan)?;
        Ok(plan
            .brokers
            .iter()
            .filter(|it| it.missing.is_none())
            .count()
            == count)
    })
    .await
}

pub(super) fn add_controllers(lab: &Lab) -> Result<()> {
    for id in [2, 3] {
        let config = std::fs::read_to_string(home(lab, id).join("controller.properties"))?;
        let mut lines = config.lines();
        let address = lines.find_map(|line| line.strip_prefix("controller.listener="));
        let address = address.context("a controller has a listener")?;
        lab.faults.start(Process::Controller(id))?;
        lab.kuorum(&["quorum", "add", &id.to_string(), address])?;
    }
    Ok(())
}

fn log_directories(lab: &Lab) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for broker in 1..=3 {
        for entry in std::fs::read_dir(lab.faults.cluster.broker_data(broker))? {
            paths.push(entry?.path());
        }
    }
    paths.retain(|path| path.is_dir() && !path.to_string_lossy().ends_with("-delete"));
    paths.sort();
    Ok(paths)
}
