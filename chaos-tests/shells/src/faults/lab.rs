//! A cluster under load, and the stored history from which every case starts.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_checks::faults::Damage;
use kuorum_checks::history::Outcome;
use serde_json::json;
use tokio::time::sleep;

use super::files::{FileFault, Files};
use super::operator::{Operator, SETTLE};
use super::records::Records;
use super::role::Role;
use super::setup::MACHINES;
use super::workload::{BALANCES, PAYMENTS, TRANSFERS, Workload};
use crate::cluster::{CONTROLLERS, Cluster, Machine};

/// How long the cluster was stopped between the baseline and a case.
pub(super) const BASELINE_AGE: Duration = Duration::from_secs(3_600);
/// The log start offset of the payments topic during a case.
pub(super) const PAYMENTS_START: i64 = 10;
const LEADER: Machine = Machine::Broker(1);

/// The disks of a stopped cluster that has rolled, compacted and deleted segments. It is built
/// once, which keeps the cases cheap.
#[derive(Debug)]
pub(super) struct Baseline {
    pub(super) disks: BTreeMap<Machine, Files>,
    records: Records,
}

pub(super) struct Lab {
    pub(super) cluster: Rc<Cluster>,
    pub(super) operator: Operator,
    pub(super) workload: Rc<Workload>,
}

impl Lab {
    async fn start(cluster: Rc<Cluster>, records: Records) -> Result<Self> {
        cluster.start(&MACHINES);
        let operator = Operator::new(&cluster);
        operator.wait_until_in_sync().await?;
        Ok(Self {
            workload: Workload::new(&cluster, records),
            operator,
            cluster,
        })
    }

    pub(super) async fn build_baseline(cluster: Rc<Cluster>) -> Result<Baseline> {
        for machine in MACHINES {
            cluster.node(machine).format()?;
        }
        let lab = Self::start(cluster, Records::default()).await?;
        let compacted = json!({ "cleanup.policy": "compact", "delete.retention.ms": "1000", "min.cleanable.dirty.ratio": "0.1" });
        for (topic, configs) in [
            (PAYMENTS, json!({})),
            (TRANSFERS, json!({})),
            (BALANCES, compacted),
        ] {
            lab.operator.create_topic(topic, &configs).await?;
        }
        let key = lab.workload.write_a_key().await?;
        lab.workload.delete_key(&key).await?;
        lab.workload.expect_compacted(&key);
        // This group never runs again, so no later commit can conceal the loss of its offset.
        lab.workload.start("idle-group");
        lab.workload.progress(10).await?;
        lab.operator.make_leader(LEADER).await?;
        lab.workload.progress(10).await?;
        lab.delete_payments_before(2).await?;
        lab.workload.stop().await?;
        lab.workload.read_back().await?;
        lab.operator.wait_until_healthy(SETTLE).await?;
        let mut disks = BTreeMap::new();
        for machine in MACHINES {
            lab.cluster.stop(machine).await?;
            disks.insert(machine, lab.files(machine)?);
        }
        Ok(Baseline {
            disks,
            records: lab.workload.records.take(),
        })
    }

    /// Starts a cluster from the baseline, and changes its state enough to outdate those files.
    pub(super) async fn resume(cluster: Rc<Cluster>, baseline: &Baseline) -> Result<Self> {
        for (machine, files) in &baseline.disks {
            files.write(&cluster.data(*machine))?;
        }
        let lab = Self::start(cluster, baseline.records.clone()).await?;
        lab.operator
            .create_topic("before-the-fault", &json!({}))
            .await?;
        lab.operator.make_leader(LEADER).await?;
        lab.delete_payments_before(PAYMENTS_START).await?;
        lab.workload.start("billing");
        lab.workload.progress(3).await?;
        lab.workload.slowest_write.take();
        Ok(lab)
    }

    async fn delete_payments_before(&self, offset: i64) -> Result<()> {
        let body = json!({ "partition": 0, "before_offset": offset, "confirm": PAYMENTS });
        self.operator
            .post(&format!("/topics/{PAYMENTS}/truncate"), &body)
            .await?;
        for write in &mut self.workload.records.borrow_mut().writes {
            if write.topic == PAYMENTS && write.offset.is_some_and(|it| it < offset) {
                write.outcome = Outcome::Failed;
            }
        }
        Ok(())
    }

    pub(super) fn files(&self, machine: Machine) -> Result<Files> {
        Ok(Files::read(&self.cluster.data(machine))?)
    }

    /// Gives a stopped node a new disk that holds `files`.
    pub(super) fn restore(&self, machine: Machine, files: &Files) -> Result<()> {
        let seed = self.cluster.random.random();
        self.cluster.node(machine).replace_disk(seed);
        Ok(files.write(&self.cluster.data(machine))?)
    }

    /// Follows the runbook for a lost disk.
    pub(super) async fn replace_disk(&self, machine: Machine) -> Result<()> {
        self.cluster.stop(machine).await?;
        self.restore(machine, &Files::default())?;
        self.cluster.node(machine).format()?;
        self.cluster.start(&[machine]);
        if let Machine::Controller(id) = machine {
            let path = format!("/quorum/voters/{id}/replace");
            let replaced = self.operator.post(&path, &json!({})).await;
            replaced.context("recovers")?;
        }
        Ok(())
    }

    pub(super) fn machine(&self, role: Role) -> Result<Machine> {
        let (active, _) = self.cluster.active()?;
        let mut controllers = CONTROLLERS.map(Machine::Controller);
        controllers.sort_by_key(|it| *it != active);
        Ok(match role {
            Role::Leader => LEADER,
            Role::Follower => Machine::Broker(2),
            Role::OtherFollower => Machine::Broker(3),
            Role::Active => active,
            Role::Standby => controllers[1],
            Role::OtherStandby => controllers[2],
        })
    }

    /// Finds the kinds of files that running and stopped nodes have, and the damage that can change
    /// each. For example, a file that is written once has no older copy.
    pub(super) async fn survey(&self, baseline: &Baseline) -> Result<BTreeSet<FileFault>> {
        let mut found = BTreeSet::new();
        for machine in [LEADER, self.machine(Role::Active)?] {
            let mut earlier = vec![baseline.disks[&machine].clone()];
            for while_running in [true, true, true, true, false] {
                sleep(Duration::from_secs(1)).await;
                if !while_running {
                    self.cluster.stop(machine).await?;
                }
                let files = self.files(machine)?;
                for (kind, paths) in files.kinds() {
                    // `earlier` supplies older versions of a file, for the fault that restores one.
                    // A `.deleted` segment file never changes, so it has no older version. An
                    // earlier file with the same name held a different segment, which may not exist
                    // when the case runs.
                    let earlier = match kind.ends_with(".deleted") {
                        true => &[][..],
                        false => &earlier,
                    };
                    let applies = |damage: &Damage| {
                        !files
                            .plan(&paths, *damage, earlier, &self.cluster.random)
                            .is_empty()
                    };
                    found.extend(
                        Damage::ALL
                            .into_iter()
                            .chain((machine == LEADER).then_some(Damage::Unreadable))
                            .filter(applies)
                            .map(|damage| FileFault {
                                on_broker: machine == LEADER,
                                kind: kind.clone(),
                                damage,
                                while_running,
                            }),
                    );
                }
                earlier.push(files);
            }
        }
        Ok(found)
    }
}
