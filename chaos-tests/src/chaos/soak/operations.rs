//! The operator's actions during and after a round of the soak test. Faults can make requests fail,
//! so each action is retried until it has visibly taken effect.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use kuorum_admin_api::{
    EventPage, PartitionAssignment, ReassignmentRequest, SalvagePage, StopCheck,
};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::schedule::{BROKERS, CONTROLLERS, FaultKind, Operation, Round};
use super::wait_until;
use crate::chaos::applications::Applications;
use crate::chaos::lab::Lab;
use crate::cluster::Process;

/// How long a broker stays drained, and how long a temporary topic exists.
const HOLD_TIME: Duration = Duration::from_secs(4);
/// Every round that creates and deletes a topic reuses this name.
const TEMPORARY_TOPIC: &str = "temporary";

/// Returns the applications' topics, and the internal topics in which coordinators keep their
/// state.
pub(super) fn topics(applications: &Applications) -> Vec<&'static str> {
    let mut topics = applications.topics();
    topics.extend([
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
    ]);
    topics
}

pub(super) async fn operate(lab: &Lab, round: &Round, applications: &Applications) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(round.seed);
    sleep(Duration::from_millis(rng.random_range(0..3_000))).await;
    match round.operation {
        Operation::Roll => roll(lab, round).await,
        Operation::Move => move_replicas(lab, &topics(applications), &mut rng).await,
        Operation::Drain => {
            let broker = BROKERS[rng.random_range(0..BROKERS.len())];
            let act = async |verb| lab.admin.act(&format!("/brokers/{broker}/{verb}")).await;
            retry(lab, "a broker is drained", async || act("drain").await).await?;
            sleep(HOLD_TIME).await;
            retry(lab, "a broker is undrained", async || act("undrain").await).await
        }
        Operation::AddPartition => {
            let add = async || applications.add_partition(lab).await;
            retry(lab, "a partition is added", add).await
        }
        Operation::CreateAndDeleteTopic => create_and_delete_topic(lab).await,
    }
}

/// Follows the runbook for the faults of `round` that the cluster does not repair by itself.
pub(super) async fn apply_remedies(lab: &Lab, round: &Round) -> Result<()> {
    for fault in &round.faults {
        if let (FaultKind::Wipe, Process::Controller(id)) = (fault.kind, fault.targets[0]) {
            let id = id.to_string();
            let replace = async || lab.kuorum(&["quorum", "replace", &id]).map(drop);
            retry(lab, "the wiped controller is replaced", replace).await?;
        }
    }
    Ok(())
}

/// Whether a restarted replica has been elected leader without a second replica since the time
/// `since`. That happens when no second replica returns within `leader.election.replica.wait.ms`.
/// The scheduled outages are shorter than that, unless the test machine is busy.
pub(super) async fn has_replica_led_alone(lab: &Lab, since: SystemTime) -> Result<bool> {
    let since_ms = i64::try_from(since.duration_since(UNIX_EPOCH)?.as_millis())?;
    let newest = "/api/v1/events?type=leader_changed&order=desc&page_size=1000";
    let elections: EventPage = lab.admin.get(newest).await?;
    Ok((elections.items.iter())
        .any(|event| event.at_ms >= since_ms && event.cause == "no other replica has returned"))
}

/// Deletes the truncated records that the brokers have saved, without writing them back to their
/// topics. If an acknowledged record was among them, the checkers report it as lost.
pub(super) async fn delete_salvage(lab: &Lab) -> Result<()> {
    let salvage: SalvagePage = lab.admin.get("/api/v1/salvage").await?;
    for item in salvage.items {
        lab.step(format!("salvage item {} is deleted", item.id));
        lab.kuorum(&["salvage", "delete", &item.id, "--yes"])?;
    }
    Ok(())
}

/// Waits until all replicas of a topic are intact and agree.
pub(super) async fn verify(lab: &Lab, topic: &str) -> Result<()> {
    let verify = async || lab.kuorum(&["topics", "verify", topic]).map(drop);
    retry(lab, &format!("{topic} is intact"), verify).await
}

async fn roll(lab: &Lab, round: &Round) -> Result<()> {
    let controllers = CONTROLLERS.map(|id| (Process::Controller(id), "controller"));
    let brokers = BROKERS.map(|id| (Process::Broker(id), "broker"));
    for (process, role) in controllers.into_iter().chain(brokers) {
        if !round.may_stop(process) {
            continue;
        }
        let path = format!("/api/v1/stop-checks/{}?role={role}", process.id());
        let check = async || lab.admin.get::<StopCheck>(&path).await;
        let is_safe = async || Ok(check().await?.safe);
        wait_until(lab, &format!("{process} may stop"), is_safe).await?;
        lab.faults.stop(process)?;
        lab.faults.start(process)?;
        let is_back = async || Ok(check().await?.caught_up);
        wait_until(lab, &format!("{process} has caught up"), is_back).await?;
    }
    Ok(())
}

/// Reassigns one partition of each topic to three random brokers. With four brokers in the cluster,
/// at least two of the partition's replicas stay in place.
async fn move_replicas(lab: &Lab, topics: &[&str], rng: &mut StdRng) -> Result<()> {
    for topic in topics {
        let mut brokers = BROKERS;
        brokers.shuffle(rng);
        let seed = rng.random();
        retry(lab, &format!("a move of {topic} begins"), async || {
            let partitions = lab.admin.partitions(topic).await?;
            let chosen = partitions.choose(&mut StdRng::seed_from_u64(seed));
            let request = ReassignmentRequest {
                partitions: Some(vec![PartitionAssignment {
                    topic: (*topic).to_owned(),
                    partition: chosen.context("a topic has partitions")?.partition,
                    replicas: brokers[..3].to_vec(),
                }]),
                ..ReassignmentRequest::default()
            };
            lab.admin.reassign(&request).await.map(drop)
        })
        .await?;
    }
    let are_done = async || Ok(lab.admin.reassignments().await?.items.is_empty());
    wait_until(lab, "the moves are done", are_done).await?;
    let elect = async || lab.admin.elect_preferred().await;
    retry(lab, "preferred leaders are elected", elect).await
}

async fn create_and_delete_topic(lab: &Lab) -> Result<()> {
    // Treat the error `code` as success, because an earlier attempt whose response was lost may
    // have taken effect.
    let unless = |result: Result<()>, code| match result {
        Err(error) if error.to_string().contains(code) => Ok(()),
        result => result,
    };
    retry(lab, "a topic is created", async || {
        let created = lab.admin.create_topic(TEMPORARY_TOPIC, 4, &[]).await;
        unless(created, "TOPIC_ALREADY_EXISTS")
    })
    .await?;
    sleep(HOLD_TIME).await;
    // Require a restore point, as `kuorum topics delete` does. Otherwise the health report would
    // show `ARCHIVE_MISSED_DELETION` for ten minutes, which would fail the round.
    let target = format!("{TEMPORARY_TOPIC}?require_point=true");
    retry(lab, "a topic is deleted", async || {
        unless(lab.admin.delete_topic(&target).await, "UNKNOWN_TOPIC")
    })
    .await
}

async fn retry(lab: &Lab, what: &str, mut step: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    wait_until(lab, what, async || step().await.map(|()| true)).await
}
