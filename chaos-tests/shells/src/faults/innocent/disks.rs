//! Transient disk errors, and faults that affect all disks alike.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_checks::history::Outcome;
use kuorum_protocol::BrokerId;
use kuorum_storage::{Dir, Space};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{LEADER, Story};
use crate::cluster::{BROKERS, Machine, SyncTime, eventually};
use crate::faults::files::Files;
use crate::faults::operator::SETTLE;
use crate::faults::traffic::TOPICS;
use crate::faults::workload::{PAYMENTS, TRANSFERS};

const SLOW_SYNC: Duration = Duration::from_secs(3);
/// Longer than a broker takes to detect a hung or full disk and to react.
const OUTAGE: Duration = Duration::from_secs(10);
/// How long the brokers lack file descriptors. This exceeds `log.retention.check.interval.ms`.
const SHORTAGE: Duration = Duration::from_millis(2_500);
const READ_ERRORS: Duration = Duration::from_secs(2);
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const EXPIRING: &str = "expiring";
const YOUNG: &str = "young";

/// Selects the replicas of a partition whose reads fail.
#[derive(Clone, Copy, Debug)]
pub(super) enum Copies {
    /// The partition's only replica.
    Last,
    All,
    /// Only the leader's replica is unreadable, while its followers are seconds behind.
    LeaderWithBacklog,
}

impl Story<'_> {
    pub(super) async fn slow_syncs(&self) -> Result<()> {
        let set_sync_time = |time| {
            for broker in BROKERS.map(Machine::Broker) {
                self.cluster.node(broker).sync_time = SyncTime::Exactly(time);
            }
        };
        set_sync_time(SLOW_SYNC);
        sleep(OUTAGE).await;
        self.traffic.progress().await?;
        self.lab.workload.read_back().await?;
        set_sync_time(Duration::ZERO);
        sleep(SLOW_SYNC).await;
        Ok(())
    }

    pub(super) async fn full_disks(&self) -> Result<()> {
        let set_free_mib = |free_mib: u64| {
            for broker in BROKERS.map(Machine::Broker) {
                self.cluster.data(broker).set_space(Space {
                    total_bytes: 512 << 20,
                    available_bytes: free_mib << 20,
                });
            }
        };
        set_free_mib(25);
        self.operator.wait_for_finding("DISK_FULL").await?;
        sleep(OUTAGE).await;
        set_free_mib(400);
        Ok(())
    }

    pub(super) async fn no_descriptors(&self, brokers: &[i32]) -> Result<()> {
        let (operator, workload) = (self.operator, &self.lab.workload);
        operator.create_topic(EXPIRING, &json!({})).await?;
        operator.make_leader(Machine::Broker(LEADER)).await?;
        // Write enough records to roll a few segments. The brokers are about to run out of file
        // descriptors, and retention can delete a closed segment without opening a new file.
        for _ in 0..20 {
            workload.write(EXPIRING).await?;
        }
        let disks = || (brokers.iter()).map(|id| self.cluster.data(Machine::Broker(*id)));
        disks().for_each(|disk| disk.run_out_of_descriptors());
        let set_retention = async |bytes: &str| {
            let configs = json!({ "retention.bytes": bytes });
            operator.set_configs(EXPIRING, &configs).await
        };
        set_retention("1024").await?;
        sleep(SHORTAGE).await;
        disks().for_each(|disk| disk.clear_faults());
        eventually(SETTLE, async || {
            for broker in BROKERS.map(Machine::Broker) {
                let log = self.cluster.data(broker);
                let log = log.subdirectory(&format!("{EXPIRING}-0"));
                ensure!(
                    log.read_file(FIRST_SEGMENT)?.is_none(),
                    "recovers: retention has stopped on {broker}"
                );
            }
            Ok(())
        })
        .await?;
        set_retention("-1").await?;
        for write in &mut workload.records.borrow_mut().writes {
            if write.topic == EXPIRING {
                write.outcome = Outcome::Unknown;
            }
        }
        // A retention check that is already running may still apply the old `retention.bytes`. Wait
        // for it to finish before writing a record that must be kept.
        sleep(SHORTAGE).await;
        workload.write(EXPIRING).await
    }

    pub(super) async fn unreadable(&self, copies: Copies) -> Result<()> {
        let (topic, brokers): (_, &[i32]) = match copies {
            Copies::Last => {
                self.leave_one_replica().await?;
                (TRANSFERS, &[LEADER])
            }
            Copies::All => (TRANSFERS, &BROKERS),
            Copies::LeaderWithBacklog => {
                self.burst().await?;
                (TOPICS[0], &[LEADER])
            }
        };
        let fail_reads = |bytes: u64| {
            brokers.iter().try_for_each(|id| {
                let disk = self.cluster.data(Machine::Broker(*id));
                (disk.subdirectory(&format!("{topic}-0"))).fail_reads(FIRST_SEGMENT, 0..bytes)
            })
        };
        fail_reads(512)?;
        if let Ok(read) = timeout(READ_ERRORS, self.lab.workload.read_back()).await {
            read?;
            bail!("not-applied: {topic} can be read");
        }
        fail_reads(0)?;
        self.limit_links_to(&[]);
        if matches!(copies, Copies::Last) {
            self.lab.workload.read_back().await?;
            self.operator.reassign(TRANSFERS, &BROKERS).await?;
        }
        Ok(())
    }

    pub(super) async fn volume_missing(&self) -> Result<()> {
        let broker = Machine::Broker(LEADER);
        self.leave_one_replica().await?;
        // The new topic must get a partition on `broker`. New partitions go to the brokers that
        // lead the fewest, and `broker` leads all existing ones. So create enough partitions for
        // the other two brokers to reach the same count, plus one more for each broker.
        let partitions = 2 * self.cluster.active()?.1.partitions().count() + BROKERS.len();
        // Create the topic, and stop the broker before it has told the controller which directories
        // hold the new replicas.
        let topic = json!({ "name": YOUNG, "partitions": partitions, "replication_factor": 1 });
        self.operator.post("/topics", &topic).await?;
        eventually(SETTLE, async || {
            let entries = self.cluster.data(broker).list()?;
            ensure!(entries.iter().any(|entry| entry.name.starts_with(YOUNG)));
            Ok(())
        })
        .await
        .context("not-applied: the broker has no replica of the new topic")?;
        self.cluster.stop(broker).await?;
        let volume = self.cluster.node(broker).disk.clone();
        self.lab.restore(broker, &Files::default())?;
        self.cluster.node(broker).format()?;
        self.cluster.start(&[broker]);
        eventually(SETTLE, async || {
            let isr = self.partition(PAYMENTS)?.isr;
            ensure!(isr.contains(&BrokerId(LEADER)), "the ISR is {isr:?}");
            Ok(())
        })
        .await
        .context("not-applied: the broker does not run on the empty directory")?;
        self.cluster.stop(broker).await?;
        self.cluster.node(broker).disk = volume;
        self.cluster.start(&[broker]);
        eventually(SETTLE, async || {
            let (_, image) = self.cluster.active()?;
            match (image.partitions()).find(|(_, _, partition)| partition.leader.is_none()) {
                Some((topic, index, _)) => bail!("recovers: {}-{index} has no leader", topic.name),
                None => Ok(()),
            }
        })
        .await?;
        // The later checks expect three replicas of every topic. So delete the single-replica topic
        // `YOUNG`, and put `TRANSFERS` back on all brokers.
        self.operator.delete_topic(YOUNG).await?;
        self.lab.workload.read_back().await?;
        self.operator.reassign(TRANSFERS, &BROKERS).await
    }

    async fn leave_one_replica(&self) -> Result<()> {
        self.operator.reassign(TRANSFERS, &[LEADER]).await?;
        self.operator.wait_for_reassignments().await?;
        self.lab.workload.progress(2).await
    }
}
