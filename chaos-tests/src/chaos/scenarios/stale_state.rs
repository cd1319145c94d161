//! Scenarios in which a fault leaves the newest librdkafka with stale state. That state is a cached
//! leader, broker or coordinator, or an earlier assignment. The applications in `stale_state.py`
//! decide whether each scenario passes.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{BrokerState, GroupDetail, PartitionAssignment, ReassignmentRequest};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::{sleep, timeout};

use super::{Lab, Mutation, NOTHING, Needs, Scenario};
use crate::chaos::lab::SETTLE;
use crate::chaos::stock;
use crate::cluster::Process;

const TOPIC: &str = "events";
const OFFSETS: &str = "__consumer_offsets";
const NODES: [i32; 3] = [1, 2, 3];
/// How long to wait after killing a broker, so that the clients' first reconnections are over.
const EARLY_WAKING: Duration = Duration::from_secs(3);
const LIBRDKAFKA: Needs = Needs {
    stock_clients: &["librdkafka"],
    ..NOTHING
};
/// With these partition counts, one broker coordinates all groups, and every broker coordinates
/// some transactions.
const SETTINGS: &str = "offsets.topic.num.partitions=1 transaction.state.log.num.partitions=3 \
    group.consumer.min.heartbeat.interval.ms=500 group.consumer.heartbeat.interval.ms=500";

pub(super) const SLOW_ELECTION: Scenario = Scenario {
    name: "slow-election",
    story: "A leader is killed while the controllers are frozen, and librdkafka asks for the end of its partition.",
    guards: "Metadata reports no leader only if there is none",
    without: "the client caches that there is no leader, and reports an unknown partition for minutes",
    fails_without: &[Mutation::MetadataHidesLostLeader],
    checkers: &[],
    needs: LIBRDKAFKA,
    set: SETTINGS,
    run: |lab| Box::pin(slow_election(lab)),
};

pub(super) const ALL_BROKERS_FROZEN: Scenario = Scenario {
    name: "all-brokers-frozen",
    story: "Under twelve librdkafka clients, all brokers are frozen until they are fenced, and answer before they are unfenced.",
    guards: "Metadata always lists a broker",
    without: "clients forget every address, and some stop for good",
    fails_without: &[Mutation::MetadataListsNoBroker],
    run: |lab| Box::pin(all_brokers_frozen(lab)),
    ..SLOW_ELECTION
};

pub(super) const GROUP_COORDINATOR_DIES: Scenario = Scenario {
    name: "group-coordinator-dies",
    story: "Eight librdkafka producers send offsets in each transaction. The group's coordinator is killed repeatedly, once without a successor and followed by a transaction coordinator.",
    guards: "a transaction that waits for its offsets keeps being woken",
    without: "producers stay in send_offsets_to_transaction",
    fails_without: &[Mutation::OffsetSendersAreWokenOnce],
    run: |lab| Box::pin(group_coordinator_dies(lab)),
    ..SLOW_ELECTION
};

pub(super) const SLOW_MEMBER: Scenario = Scenario {
    name: "slow-member",
    story: "One of eight KIP-848 members reports no partitions before it takes those it was given: after two changes of subscription, and after a change of coordinator.",
    guards: "a partition has one owner at a time, and no member is fenced",
    without: "the report counts as a revocation, and two members hold a partition",
    fails_without: &[Mutation::StaleReportsRevoke],
    run: |lab| Box::pin(slow_member(lab)),
    ..SLOW_ELECTION
};

async fn slow_election(lab: &Lab) -> Result<()> {
    let mut monitors = Application::start(lab, "end_offsets", 1).await?;
    let leader = Process::Broker(lab.leader(TOPIC).await?);
    let ready = lab.faults.ready_to_kill(leader)?;
    let controllers = NODES.map(Process::Controller);
    pause(lab, &controllers)?;
    lab.faults.kill_now(leader, ready)?;
    let election = async {
        // A broker delays its Metadata responses for a short time while it waits for a new leader.
        // Make the election take longer than that delay.
        sleep(Duration::from_millis(1500)).await;
        resume(lab, &controllers)
    };
    tokio::try_join!(monitors.step("the clients get the end offset"), election)?;
    lab.faults.start(leader)?;
    monitors.stop().await
}

async fn all_brokers_frozen(lab: &Lab) -> Result<()> {
    let mut clients = Application::start(lab, "records", 1).await?;
    let brokers = NODES.map(Process::Broker);
    for _ in 0..6_u64.div_ceil(lab.scale) {
        pause(lab, &brokers)?;
        lab.until("all brokers are fenced", async || {
            let brokers = lab.admin.brokers().await?;
            Ok((brokers.iter()).all(|broker| broker.state == BrokerState::Fenced))
        })
        .await?;
        // Pause the standby controllers, so that the resumed brokers stay fenced for lack of a
        // quorum. Otherwise they would be unfenced within milliseconds.
        let active = lab.admin.active_controller().await?;
        let standbys = NODES.into_iter().filter(|id| *id != active);
        let standbys: Vec<_> = standbys.map(Process::Controller).collect();
        pause(lab, &standbys)?;
        resume(lab, &brokers)?;
        clients.step("a fenced broker answers Metadata").await?;
        resume(lab, &standbys)?;
        clients.step("all clients go on").await?;
        lab.whole().await?;
    }
    clients.stop().await
}

async fn group_coordinator_dies(lab: &Lab) -> Result<()> {
    let mut producers = Application::start(lab, "transactions", 1).await?;
    let id = lab.leader(OFFSETS).await?;
    move_offsets(lab, &[id]).await?;
    lab.faults.kill(Process::Broker(id))?;
    producers.step("they send their offsets").await?;
    // The brokers disconnect the waiting producers, to make them look up the group coordinator
    // again. Let that first attempt happen now, while the coordinator is still down.
    sleep(EARLY_WAKING).await;
    lab.step("a transaction coordinator dies while they wait");
    let other = Process::Broker(id % 3 + 1);
    lab.faults.kill(other)?;
    lab.faults.start(other)?;
    sleep(EARLY_WAKING).await;
    lab.faults.start(Process::Broker(id))?;
    producers.step("all commit after its return").await?;
    move_offsets(lab, &NODES).await?;
    for _ in 0..6_u64.div_ceil(lab.scale) {
        for topic in [TOPIC, OFFSETS, "__transaction_state"] {
            lab.admin.wait_until_whole(topic, SETTLE).await?;
        }
        let coordinator = Process::Broker(lab.leader(OFFSETS).await?);
        lab.faults.kill(coordinator)?;
        producers.step("all commit through its successor").await?;
        lab.faults.start(coordinator)?;
    }
    producers.stop().await
}

async fn slow_member(lab: &Lab) -> Result<()> {
    let mut members = Application::start(lab, "members", 7).await?;
    until_only_member_has(lab, 0).await?;
    members.step("a member resubscribes twice").await?;
    until_only_member_has(lab, 1).await?;
    members.step("others join before it polls").await?;
    let successor = lab.leader(OFFSETS).await? % 3 + 1;
    move_offsets(lab, &[successor]).await?;
    members.step("it reports to a new coordinator").await?;
    members.stop().await
}

async fn until_only_member_has(lab: &Lab, topics: usize) -> Result<()> {
    lab.until("the first member has its assignment", async || {
        let group: GroupDetail = lab.admin.get("/api/v1/groups/readers").await?;
        let members = group.member_details.iter();
        let counts = members.map(|member| member.assignment.as_ref().map_or(0, Vec::len));
        Ok(counts.eq([topics]))
    })
    .await
}

async fn move_offsets(lab: &Lab, replicas: &[i32]) -> Result<()> {
    let request = ReassignmentRequest {
        partitions: Some(vec![PartitionAssignment {
            topic: OFFSETS.to_owned(),
            partition: 0,
            replicas: replicas.to_vec(),
        }]),
        allow_replication_factor_change: true,
        ..ReassignmentRequest::default()
    };
    lab.whole().await?;
    lab.admin.reassign(&request).await?;
    lab.partition_until(OFFSETS, "the replicas have moved", |partition| {
        partition.replicas == replicas && partition.isr.len() == replicas.len()
    })
    .await?;
    Ok(())
}

fn pause(lab: &Lab, processes: &[Process]) -> Result<()> {
    (processes.iter()).try_for_each(|process| lab.faults.pause(*process))
}

fn resume(lab: &Lab, processes: &[Process]) -> Result<()> {
    (processes.iter()).try_for_each(|process| lab.faults.resume(*process))
}

/// A running client application from `stale_state.py`, which the scenario advances step by step.
struct Application<'a> {
    lab: &'a Lab,
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl<'a> Application<'a> {
    /// Creates the topic, starts the application and runs its first step.
    async fn start(lab: &'a Lab, name: &str, partitions: i32) -> Result<Self> {
        lab.admin.create_topic(TOPIC, partitions, &[]).await?;
        let log = lab.faults.cluster.directory().join("application.log");
        let mut child = stock::program("librdkafka", &stock::usual_folder(), "", "stale_state.py")
            .arg(name)
            .env("KUORUM_BOOTSTRAP", lab.bootstrap().servers)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(log)?)
            .kill_on_drop(true)
            .spawn()?;
        let mut application = Self {
            lab,
            input: child.stdin.take().context("its input is a pipe")?,
            output: BufReader::new(child.stdout.take().context("its output is a pipe")?).lines(),
            child,
        };
        application.step("the clients start").await?;
        Ok(application)
    }

    async fn step(&mut self, what: &'static str) -> Result<()> {
        self.lab.step(what);
        self.input.write_all(b"\n").await.context(what)?;
        let answer = timeout(SETTLE, self.output.next_line()).await;
        let answer = answer.context(what)??.context("the application exited")?;
        ensure!(answer == "ok", "{what}: {answer}");
        Ok(())
    }

    async fn stop(mut self) -> Result<()> {
        Ok(self.child.kill().await?)
    }
}
