//! Fault cases in which wall clocks are days ahead for a few seconds.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_storage::Dir;
use serde_json::json;
use tokio::time::sleep;

use super::leaders::Followers;
use super::{LEADER, Story};
use crate::cluster::{BROKERS, Machine};
use crate::faults::role::Role;
use crate::faults::setup::MACHINES;
use crate::faults::stale_settings::Endangered;

const DAY: Duration = Duration::from_secs(86_400);
/// The size of the clock jump. It exceeds the default retention of records, of committed offsets
/// and of salvage (saved copies of truncated records).
const JUMP_MS: i64 = 10 * 86_400_000;
/// Long enough for every broker to compare its clock with the controllers' clocks, and then to
/// apply retention and compaction.
const SKEW_TIME: Duration = Duration::from_secs(10);
const DELETED: &str = "deleted-by-mistake";

/// Whose clocks jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clocks {
    TwoControllers,
    /// The clocks of two controllers and of the leading broker jump. The broker restarts during the
    /// jump, and so forgets the earlier time.
    TwoControllersAndRestart,
    /// The clocks of the only controller and of the leading broker jump, because they share a
    /// machine.
    SoleController,
    AllNodes,
}

impl Story<'_> {
    /// Moves the clocks ahead by more than the topics' retention. The read at the end of the case
    /// also checks that an idle consumer group has kept its committed offset.
    pub(super) async fn clocks_and_retention(&self, clocks: Clocks) -> Result<()> {
        let topics = Endangered::create(self.lab, 7 * DAY).await?;
        self.jump(clocks).await?;
        topics.check(self.lab)
    }

    pub(super) async fn clocks_and_deleted_files(&self) -> Result<()> {
        let configs = json!({ "file.delete.delay.ms": DAY.as_millis().to_string() });
        self.operator.create_topic(DELETED, &configs).await?;
        self.operator.wait_until_in_sync().await?;
        self.operator.delete_topic(DELETED).await?;
        self.operator.wait_until_in_sync().await?;
        let check_kept = || {
            for broker in BROKERS.map(Machine::Broker) {
                let entries = self.cluster.data(broker).list()?;
                let is_kept = entries.iter().any(|entry| entry.name.starts_with(DELETED));
                ensure!(is_kept, "{broker} has no files of {DELETED}");
            }
            Ok(())
        };
        check_kept().context("not-applied")?;
        self.jump(Clocks::TwoControllers).await?;
        check_kept().context("copy-stays")
    }

    /// Moves the clocks ahead while salvage items (saved copies of truncated records) exist. The
    /// items must survive, because the case ends by writing them back to their topics.
    pub(super) async fn clocks_and_salvage(&self) -> Result<()> {
        self.pause_leader(Followers::Lagging).await?;
        self.operator.wait_until_in_sync().await?;
        let before = self.salvaged().await?.len();
        ensure!(before > 0, "not-applied: nothing was salvaged");
        self.jump(Clocks::TwoControllers).await?;
        let after = self.salvaged().await?.len();
        ensure!(
            after >= before,
            "copy-stays: {after} of {before} salvaged items are left"
        );
        Ok(())
    }

    async fn jump(&self, clocks: Clocks) -> Result<()> {
        let (lab, leader) = (self.lab, Machine::Broker(LEADER));
        // Stop the workload first. The clock jump will expire its transactions and transactional
        // ids. That is expected, but it would make the workload's transactional application fail.
        lab.workload.stop().await?;
        let (active, standby) = (lab.machine(Role::Active)?, lab.machine(Role::Standby)?);
        let machines = match clocks {
            Clocks::TwoControllers => vec![active, standby],
            Clocks::TwoControllersAndRestart => vec![active, standby, leader],
            Clocks::SoleController => {
                self.remove_voters(&[standby, lab.machine(Role::OtherStandby)?])
                    .await?;
                vec![active, leader]
            }
            Clocks::AllNodes => MACHINES.into(),
        };
        let step = |millis| {
            for machine in &machines {
                self.cluster.node(*machine).step_clock(millis);
            }
        };
        step(JUMP_MS);
        if clocks == Clocks::TwoControllersAndRestart {
            self.cluster.stop(leader).await?;
            self.cluster.start(&[leader]);
            self.operator.wait_until_in_sync().await?;
            self.operator.make_leader(leader).await?;
        }
        sleep(SKEW_TIME).await;
        if clocks != Clocks::AllNodes {
            self.operator.wait_for_finding("CLOCK_SKEW").await?;
        }
        self.traffic.progress().await?;
        step(-JUMP_MS);
        sleep(SKEW_TIME).await;
        lab.workload.start("billing");
        Ok(())
    }

    async fn remove_voters(&self, controllers: &[Machine]) -> Result<()> {
        for &machine in controllers {
            if let Machine::Controller(id) = machine {
                let path = format!("/quorum/voters/{id}/remove");
                self.operator.post(&path, &json!({})).await?;
                self.cluster.stop(machine).await?;
                self.cluster.node(machine).is_retired = true;
            }
        }
        // Give the brokers time to compare their clocks with the clock of the remaining voter.
        sleep(SKEW_TIME).await;
        Ok(())
    }
}
