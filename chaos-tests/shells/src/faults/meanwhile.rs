//! The operator's actions in a `busy` case, which take place while the fault is active.
//!
//! The workload keeps running transactions meanwhile, and aborts every third one.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::lab::Lab;
use super::operator::SETTLE;
use super::setup::MACHINES;
use super::stale_settings::Endangered;
use super::workload::TRANSFERS;
use crate::cluster::{BROKERS, Machine, eventually};

const DELETED: &str = "deleted-during-the-fault";
/// The time after which the test topics would remove records under their original settings. In
/// every fault case, the operator must be able to change those settings within this time.
const DUE_AFTER: Duration = Duration::from_secs(40);

pub(super) struct Meanwhile {
    topics: Endangered,
}

impl Meanwhile {
    /// Creates the topics that the operator will change. Called before the fault.
    pub(super) async fn prepare(lab: &Lab) -> Result<Self> {
        let configs = json!({ "file.delete.delay.ms": "1000" });
        lab.operator.create_topic(DELETED, &configs).await?;
        let topics = Endangered::create(lab, DUE_AFTER).await?;
        Ok(Self { topics })
    }

    /// Runs the operator's actions. The operator changes topic settings, deletes a topic and a key,
    /// moves a partition, drains a broker, and restarts each node that is safe to stop. Then waits
    /// until the old settings would have removed records.
    pub(super) async fn work(&self, lab: &Lab, victims: &[Machine]) -> Result<()> {
        let operator = &lab.operator;
        self.topics.save(lab).await?;
        operator.delete_topic(DELETED).await?;
        let key = lab.workload.write_a_key().await?;
        lab.workload.delete_key(&key).await?;

        let sound = BROKERS.into_iter();
        let sound: Vec<_> = sound
            .filter(|id| !victims.contains(&Machine::Broker(*id)))
            .take(2)
            .collect();
        operator.reassign(TRANSFERS, &sound).await?;
        lab.workload.progress(2).await?;
        operator.reassign(TRANSFERS, &BROKERS).await?;
        for action in ["drain", "undrain"] {
            let path = format!("/brokers/{}/{action}", sound[0]);
            operator.post(&path, &json!({})).await?;
            lab.workload.progress(2).await?;
        }
        for machine in MACHINES.into_iter().filter(|it| !victims.contains(it)) {
            restart_if_safe(lab, machine).await?;
        }
        self.topics.outlast().await;
        lab.workload.progress(2).await?;
        lab.workload.expect_compacted(&key);
        Ok(())
    }

    pub(super) async fn check(&self, lab: &Lab) -> Result<()> {
        eventually(SETTLE, async || self.topics.check(lab)).await
    }
}

/// Restarts `machine` if it is safe to stop, as `kuorum cluster roll` does for each node.
async fn restart_if_safe(lab: &Lab, machine: Machine) -> Result<()> {
    let path = match machine {
        Machine::Broker(id) => format!("/stop-checks/{id}?role=broker"),
        Machine::Controller(id) => format!("/stop-checks/{id}?role=controller"),
    };
    let check = eventually(SETTLE, async || lab.operator.get(&path).await).await?;
    if check["safe"] == true {
        lab.cluster.stop(machine).await?;
        lab.cluster.start(&[machine]);
        lab.workload.progress(3).await?;
    }
    Ok(())
}
