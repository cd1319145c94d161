//! `failover`: a clean election, the truncation of the old leader's uncommitted records, and a
//! slow follower that leaves the ISR.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{BrokerState, Partition};
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_chaos_tests::chaos::stories::append;
use kuorum_chaos_tests::cluster::Process;
use kuorum_chaos_tests::workload::{self, Stream};
use kuorum_client::{Producer, ProducerConfig, ProducerRecord};

use super::output::{checked_table, line, list, records, result, step};
use super::setup::REPLICA_LAG;
use super::{Story, logs};

const TOPIC: &str = "transfers";
const LEADER: Process = Process::Broker(1);
const FOLLOWERS: [Process; 2] = [Process::Broker(2), Process::Broker(3)];

/// The line that `/metrics` shows when no fetch or stream is waiting for records.
const NO_WAITING_FETCH: &str =
    r#"kafka_server_delayedoperationpurgatory_purgatorysize{delayedOperation="Fetch"} 0"#;

pub const STORY: Story = Story {
    name: "failover",
    title: "a new leader, a new epoch and a truncation",
    by_hand: &[
        "# Makes broker 1 the leader. If it leads already, the election is not needed.",
        "kuorum elect-leaders --type preferred --topic transfers --partition 0",
        "make kill-broker ID=1 {make}",
        "echo 'after the kill' | kuorum produce -t transfers",
        "kuorum topics describe transfers",
        "make start-broker ID=1 {make}",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    step("Write transfers 0 to 2 with acks=all, to three replicas with min.insync.replicas=2.");
    lab.topic_led_by_broker_1(TOPIC, &[("min.insync.replicas", "2")])
        .await?;
    append(lab, "committed", TOPIC, 0..3, 0).await?;
    show_partition(lab, 1, 0, &[1, 2, 3], 3).await?;

    step("Pause both followers, and write transfers 3 and 4 with acks=1. They are not committed.");
    write_to_leader_alone(lab).await?;
    show_partition(lab, 1, 0, &[1, 2, 3], 3).await?;

    step(
        "Kill broker 1 with SIGKILL, and resume the followers. The controllers elect one of them.",
    );
    lab.faults.kill(LEADER)?;
    for follower in FOLLOWERS {
        lab.faults.resume(follower)?;
    }
    show_partition(lab, 2, 1, &[2, 3], 3).await?;

    step("Write transfers 5 to 7 with acks=all. The logs on the three disks have diverged.");
    let offsets = append(lab, "new epoch", TOPIC, 5..8, 3).await?;
    result(&format!("acknowledged: {}", records(offsets)));
    logs::wait_for_ends(lab, TOPIC, [5, 6, 6]).await?;
    let committed = [(0, 0), (1, 0), (2, 0), (5, 1), (6, 1), (7, 1)];
    let diverged = [(0, 0), (1, 0), (2, 0), (3, 0), (4, 0)];
    show_logs(lab, [&diverged, &committed, &committed])?;

    step("Start broker 1. It asks the leader where epoch 0 ends, truncates there, and catches up.");
    lab.faults.start(LEADER)?;
    lab.whole().await?;
    result(&logs::truncation(lab, TOPIC, 1).await?);
    show_partition(lab, 2, 1, &[1, 2, 3], 6).await?;
    logs::wait_for_ends(lab, TOPIC, [6; 3]).await?;
    show_logs(lab, [&committed; 3])?;

    slow_follower(lab).await?;

    step("For leaders that are killed under load: make chaos SCENARIO=kill-the-leader");
    Ok(())
}

async fn slow_follower(lab: &Lab) -> Result<()> {
    const SLOW: Process = Process::Broker(3);
    step(
        "Pause broker 3, and write transfer 8 with acks=all. The write waits until the leader has",
    );
    line(&format!(
        "removed broker 3 from the ISR, after replica.lag.time.max.ms ({} s in this cluster).",
        REPLICA_LAG.as_secs()
    ));
    // Turn off idempotence. An idempotent producer might ask the paused broker for its producer id,
    // and get no answer.
    let config = ProducerConfig::new(&address(lab, 2)?)?
        .with("enable.idempotence", "false")?
        .with("acks", "all")?;
    let producer = Producer::new(config)?;
    let began = Instant::now();
    lab.faults.pause(SLOW)?;
    let record = ProducerRecord::new(TOPIC, "transfer 8");
    let offset = producer.send(record).await?.await?.offset;
    let waited = began.elapsed();
    result(&format!("acknowledged: offset {offset}"));
    // The leader measures the lag from the follower's last progress report, which came before the
    // follower was paused. The write can therefore wait less than `REPLICA_LAG`, so require only
    // half of that time.
    ensure!(
        waited >= REPLICA_LAG / 2,
        "the write waited only {waited:?}"
    );
    let brokers = lab.admin.brokers().await?;
    let is_active = |state| state == BrokerState::Active;
    ensure!(
        brokers.iter().all(|broker| is_active(broker.state)),
        "broker 3 should leave the ISR because it lags, not because it is fenced"
    );
    show_partition(lab, 2, 1, &[1, 2], 7).await?;
    logs::show_ends(lab, &[(TOPIC, [7, 7, 6])]).await?;

    step("Resume broker 3. It catches up and rejoins the ISR. The leader and the epoch stay.");
    lab.faults.resume(SLOW)?;
    show_partition(lab, 2, 1, &[1, 2, 3], 7).await?;
    logs::show_ends(lab, &[(TOPIC, [7; 3])]).await
}

/// The client address of one broker. A producer must bootstrap from a broker that is not paused,
/// because a paused broker accepts connections but never answers.
fn address(lab: &Lab, broker: usize) -> Result<String> {
    let servers = lab.bootstrap().servers;
    let address = servers.split(',').nth(broker - 1);
    Ok(address.context("no such broker")?.to_owned())
}

async fn write_to_leader_alone(lab: &Lab) -> Result<()> {
    let brokers = lab.admin.brokers().await?;
    let leader = brokers.iter().find(|broker| broker.id == LEADER.id());
    let metrics = format!(
        "{}/metrics",
        lab.admin.url(&leader.context("no leader")?.http)
    );
    for follower in FOLLOWERS {
        lab.faults.pause(follower)?;
    }
    // Write only after the leader has stopped streaming to the paused followers. Otherwise the new
    // records would wait in the followers' sockets, and the followers would receive them on
    // resuming.
    lab.until("the leader has stopped sending", async || {
        let text = lab.admin.text(&metrics).await?;
        Ok(text.lines().any(|line| line == NO_WAITING_FETCH))
    })
    .await?;

    let address = address(lab, 1)?;
    let stream = Stream {
        acks: "1",
        ..Stream::numbers("uncommitted", TOPIC, 3, 5)
    };
    workload::write(address.as_str(), stream, &lab.history)
        .end()
        .await?;
    lab.ensure_no_failed_write()?;
    logs::wait_for_ends(lab, TOPIC, [5, 3, 3]).await.map(drop)
}

/// Waits until the controllers report the given leader, ISR and high watermark. Prints the
/// partition's state, and checks its epoch.
async fn show_partition(
    lab: &Lab,
    leader: i32,
    epoch: i32,
    isr: &[i32],
    high_watermark: i64,
) -> Result<()> {
    let what = format!("broker {leader} leads {isr:?}, with high watermark {high_watermark}");
    let partition = lab
        .partition_until(TOPIC, &what, |partition| {
            partition.leader == Some(leader)
                && sorted_isr(partition) == isr
                && partition.high_watermark == Some(high_watermark)
                && !partition.stale
        })
        .await?;
    result(&format!(
        "leader: broker {}; epoch: {}; ISR: {}; high watermark: {}; log end: {}",
        list(partition.leader),
        partition.leader_epoch,
        list(sorted_isr(&partition)),
        list(partition.high_watermark),
        list(partition.log_end_offset),
    ));
    ensure!(
        partition.leader_epoch == epoch,
        "the epoch should be {epoch}"
    );
    Ok(())
}

fn sorted_isr(partition: &Partition) -> Vec<i32> {
    let mut isr = partition.isr.clone();
    isr.sort_unstable();
    isr
}

/// Prints and checks the three brokers' logs. `expected` has one list per broker, with a
/// `(transfer id, leader epoch)` pair for each offset.
fn show_logs(lab: &Lab, expected: [&[(u64, i32)]; 3]) -> Result<()> {
    let rows = logs::side_by_side(lab, TOPIC, 0..6, |entry| {
        format!("{}, epoch {}", entry.content, entry.leader_epoch)
    })?;
    let expected_rows = Vec::from_iter((0..rows.len()).map(|offset| {
        let [first, second, third] = expected.map(|log| match log.get(offset) {
            Some((id, epoch)) => format!("transfer {id}, epoch {epoch}"),
            None => "-".to_owned(),
        });
        [offset.to_string(), first, second, third]
    }));
    checked_table(
        ["offset", "broker 1", "broker 2", "broker 3"],
        &rows,
        &expected_rows,
    )
}
