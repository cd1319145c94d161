//! The tour's `crisis` demonstration: the only live replica is out of sync. It shows the result
//! with and without unclean elections.

use anyhow::Result;
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_chaos_tests::chaos::stories::crisis::{self, CLEAN, COMPLETE, TOPICS, UNCLEAN};
use kuorum_chaos_tests::cluster::Process;

use super::output::{checked_table, records, result, step};
use super::{Story, logs};

pub const STORY: Story = Story {
    name: "crisis",
    title: "lose records or wait, as unclean.leader.election.enable says",
    by_hand: &[
        "make kill-broker ID=3 {make}",
        "seq 20 | kuorum produce -t telemetry-logs",
        "for id in 1 2; do make kill-broker ID=$id {make}; done",
        "make start-broker ID=3 {make}",
        "echo 'after the election' | kuorum produce -t telemetry-logs",
        "kuorum topics describe bank-transfers",
        "for id in 1 2; do make start-broker ID=$id {make}; done",
    ],
    run: |lab| Box::pin(run(lab)),
};

async fn run(lab: &Lab) -> Result<()> {
    step("Write 80 records to each of two topics, kill broker 3, and write 20 more.");
    for (topic, configs) in TOPICS {
        lab.topic_led_by_broker_1(topic, &configs).await?;
    }
    crisis::write_to_all(lab).await?;
    lab.faults.kill(Process::Broker(3))?;
    crisis::write_without_broker_3(lab).await?;
    logs::show_ends(lab, &[(CLEAN, [100, 100, 80]), (UNCLEAN, [100, 100, 80])]).await?;

    step("Kill brokers 1 and 2, and start broker 3. Write 10 records where there is a leader.");
    lab.faults.kill_all(&COMPLETE)?;
    lab.faults.start(Process::Broker(3))?;
    let offsets = crisis::continue_on_broker_3(lab).await?;
    show_leaders(lab, CLEAN, UNCLEAN).await?;
    result(&format!("{UNCLEAN} acknowledged {}", records(offsets)));

    step("The same offsets of telemetry-logs now hold different records on different disks.");
    logs::wait_for_ends(lab, UNCLEAN, [100, 100, 90]).await?;
    show_divergence(
        lab,
        [
            ["79", "transfer 1079", "transfer 1079", "transfer 1079"],
            ["80", "transfer 1080", "transfer 1080", "transfer 1500"],
            ["99", "transfer 1099", "transfer 1099", "-"],
        ],
    )?;

    step("Start brokers 1 and 2, and write 10 records to bank-transfers, which has lost nothing.");
    lab.faults.start_all(&COMPLETE)?;
    let offsets = crisis::continue_after_recovery(lab).await?;
    result(&format!("{CLEAN} acknowledged {}", records(offsets)));
    logs::show_ends(lab, &[(CLEAN, [110; 3]), (UNCLEAN, [90; 3])]).await?;

    step("telemetry-logs has lost 20 acknowledged records.");
    for broker in COMPLETE {
        result(&logs::truncation(lab, UNCLEAN, broker.id()).await?);
    }
    show_divergence(
        lab,
        [
            ["79", "transfer 1079", "transfer 1079", "transfer 1079"],
            ["80", "transfer 1500", "transfer 1500", "transfer 1500"],
            ["99", "-", "-", "-"],
        ],
    )?;

    step("This story killed broker 3. To cut its links instead: make chaos SCENARIO=the-crisis");
    Ok(())
}

/// Prints the leaders of two topics: `clean` forbids unclean elections, and `unclean` allows them.
pub async fn show_leaders(lab: &Lab, clean: &str, unclean: &str) -> Result<()> {
    let mut rows = Vec::new();
    for (topic, policy) in [(clean, "false"), (unclean, "true")] {
        let leader = match lab.admin.partition(topic, 0).await?.leader {
            Some(broker) => format!("broker {broker}"),
            None => "none (offline)".to_owned(),
        };
        rows.push([topic.to_owned(), policy.to_owned(), leader]);
    }
    checked_table(
        ["topic", "unclean.leader.election.enable", "leader"],
        &rows,
        &[
            [clean, "false", "none (offline)"],
            [unclean, "true", "broker 3"],
        ],
    )
}

/// Prints each broker's record at three offsets. Offset 79 is the last one that all brokers shared.
/// Offsets 80 and 99 are the first and last ones that broker 3 missed.
fn show_divergence(lab: &Lab, expected: [[&str; 4]; 3]) -> Result<()> {
    let rows = logs::side_by_side(lab, UNCLEAN, [79, 80, 99], |entry| entry.content.clone())?;
    let header = ["offset", "broker 1", "broker 2", "broker 3"];
    checked_table(header, &rows, &expected)
}
