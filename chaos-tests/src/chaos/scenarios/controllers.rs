//! Controllers that lose their disks and are replaced while clients write.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{Lab, Mutation, NOTHING, Scenario};
use crate::cluster::Process;
use crate::workload::Stream;

const TOPIC: &str = "bank-transfers";
const RATE: u64 = 1_000;

pub(super) const REPLACE_EACH: Scenario = Scenario {
    name: "replace-each-controller",
    story: "Under a stream of acks=all writes, each controller in turn is killed, loses its disk and is replaced.",
    guards: "KIP-853: a new directory votes only after it was added and has caught up; no write waits over a second",
    without: "the empty controller is taken for the voter, and the leader counts on entries that it has lost",
    fails_without: &[Mutation::WipedControllerVotes],
    checkers: &["acked-is-read", "metadata-digests"],
    needs: NOTHING,
    set: "",
    run: |lab| Box::pin(replace_each(lab)),
};

async fn replace_each(lab: &Lab) -> Result<()> {
    lab.topic(TOPIC, 3, 3, &[("min.insync.replicas", "2")])
        .await?;
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    // The active controller goes first, so that at least one replacement needs an election.
    let active = lab.admin.active_controller().await?;
    for id in (0..3).map(|turn| (active - 1 + turn) % 3 + 1) {
        lab.flow(&stream, RATE / 2).await?;
        lab.faults.kill(Process::Controller(id))?;
        lab.faults.wipe_controller(id)?;
        lab.faults.start(Process::Controller(id))?;
        lab.topic(&format!("without-{id}"), 1, 3, &[]).await?;
        lab.flow(&stream, 3 * RATE).await?;
        let url = format!("{}/metrics", lab.admin.controllers()[id as usize - 1]);
        let metrics = lab.admin.text(&url).await?;
        let log_end = metrics
            .lines()
            .find_map(|line| line.strip_prefix("kafka_server_raftmetrics_log_end_offset "));
        ensure!(
            log_end == Some("0"),
            "the empty controller {id} was taken for the old voter: its log ends at {log_end:?}"
        );
        let began = Instant::now();
        lab.kuorum(&["quorum", "replace", &id.to_string()])?;
        lab.step(format!(
            "controller {id} lost its disk, and votes again {} ms after `kuorum quorum replace`",
            began.elapsed().as_millis()
        ));
        lab.topic(&format!("after-{id}"), 1, 3, &[]).await?;
        lab.until("the cluster is healthy", async || {
            Ok(lab.admin.health().await?.healthy)
        })
        .await?;
    }
    stream.stop().await?;
    let pause = lab.longest_pause();
    ensure!(pause < Duration::from_secs(1), "a write waited {pause:?}");
    lab.ensure_no_failed_write()
}
