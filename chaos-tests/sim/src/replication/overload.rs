//! Scripted fault scenarios with saturated links and hung disks. Leadership must not move if the
//! slowness has a harmless cause, or if all brokers are equally slow.

use std::time::Duration;

use kuorum_metadata::PartitionImage;
use kuorum_metadata::rpc::condition::{DiskOrders, HangVerdict, SyncStatus};
use kuorum_protocol::{BrokerId, LeaderEpoch};
use kuorum_replication::isr::Replicas;

use super::broker::Node;
use super::network::Peer;
use super::{CONVERGENCE_TIMEOUT, World};

impl Node {
    pub(super) fn is_hung(&self) -> bool {
        self.condition.syncs.get(&self.directory) == Some(&SyncStatus::Hung)
    }
}

impl World {
    /// Runs the overload scenario that the seed selects. Half of the seeds run none, which saves
    /// time.
    pub(super) fn probe_overload(&mut self) {
        match self.plan.seed % 8 {
            1 => self.probe_slow_followers(),
            3 => self.probe_waiting_for_a_turn(),
            5 => self.probe_all_disks_hung(),
            7 => self.probe_some_disks_hung(),
            _ => {}
        }
    }

    /// Followers get records regularly, but fewer than are written. Like followers of an older
    /// release, they do not report that their links are saturated.
    fn probe_slow_followers(&mut self) {
        self.network.saturate(self.plan.replica_lag_time_max / 8);
        self.write_without_elections("the followers were slow");
    }

    /// Followers get no records at all, because other partitions fill their links.
    fn probe_waiting_for_a_turn(&mut self) {
        let brokers: Replicas = self.nodes.keys().copied().collect();
        for broker in &brokers {
            self.node(*broker).condition.saturated.clone_from(&brokers);
            self.network.drop_large(Peer::Broker(*broker));
        }
        self.write_without_elections("the links were saturated");
    }

    fn probe_all_disks_hung(&mut self) {
        self.set_syncs(|_| SyncStatus::Late);
        self.run_for(Duration::from_millis(500));
        self.set_syncs(|_| SyncStatus::Hung);
        self.write_without_elections("all disks were hung");
    }

    /// Writes with `acks=1` for longer than `replica.lag.time.max.ms`, ends the fault, and checks
    /// that no leader changed.
    fn write_without_elections(&mut self, fault: &str) {
        let before = self.leader_epochs();
        let client = self.clients.add_unreplicated_producer(0);
        let lag_time = self.plan.replica_lag_time_max;
        for _ in 0..60 {
            if self.is_answered(client) {
                self.send_at_once(client, 40);
            }
            self.run_for(lag_time / 24);
        }
        self.end_overload();
        if self.leader_epochs() != before && self.checkers.found().is_none() {
            self.not_healed(format!("a leader moved because {fault}"));
        }
    }

    /// Makes the leader's disk hang. In half of the runs, the followers' disks hang too, except for
    /// one. A replica with a working disk must become the leader. Replicas with hung disks may stay
    /// in the ISR only if `min.insync.replicas` requires them.
    fn probe_some_disks_hung(&mut self) {
        let before = self.partition_image(0);
        let Some(sound) = (before.isr.iter().copied()).find(|id| Some(*id) != before.leader) else {
            return;
        };
        let all_but_one = self.random.below(2) == 0;
        let is_hung = |broker| Some(broker) == before.leader || (all_but_one && broker != sound);
        self.set_syncs(|broker| match is_hung(broker) {
            true => SyncStatus::Late,
            false => SyncStatus::InTime,
        });
        self.run_for(Duration::from_millis(500));
        self.set_syncs(|broker| match is_hung(broker) {
            true => SyncStatus::Hung,
            false => SyncStatus::InTime,
        });
        let in_time = before.isr.iter().filter(|member| !is_hung(**member));
        let min_isr = self.plan.topic_of(0).min_isr.min(before.isr.len());
        let size = in_time.count().max(min_isr);
        let settled = self.run_until(Duration::from_secs(2), |world| {
            let partition = world.partition_image(0);
            partition.leader.is_some_and(|leader| !is_hung(leader)) && partition.isr.len() == size
        });
        if !settled && self.checkers.found().is_none() {
            let PartitionImage { leader, isr, .. } = self.partition_image(0);
            return self.not_healed(format!("with hung disks, {leader:?} leads the ISR {isr:?}"));
        }
        self.end_overload();
    }

    fn end_overload(&mut self) {
        self.network.mend_all();
        self.set_syncs(|_| SyncStatus::Late);
        self.run_for(Duration::from_millis(500));
        self.set_syncs(|_| SyncStatus::InTime);
        self.await_convergence("the cluster did not recover from overload");
        self.await_consumers();
        for node in self.nodes.values_mut() {
            node.condition.saturated.clear();
        }
    }

    /// Waits until the consumers have read all partitions, as the final checks expect. Records
    /// that the followers lacked during the fault become readable only after it has ended.
    pub(super) fn await_consumers(&mut self) {
        self.run_until(CONVERGENCE_TIMEOUT, |world| {
            let mut ledgers = world.ledgers.iter().enumerate();
            ledgers.all(|(number, ledger)| world.clients.have_read(number, ledger.end()))
        });
    }

    fn set_syncs(&mut self, status: impl Fn(BrokerId) -> SyncStatus) {
        for (broker, node) in &mut self.nodes {
            node.condition.syncs = [(node.directory, status(*broker))].into();
            node.is_offline = node.is_offline.map(|was| was && node.is_hung());
        }
    }

    /// Returns how long a sync takes on a hung disk. This is a tenth of `replica.lag.time.max.ms`,
    /// or 3 s at that setting's default.
    pub(super) fn hung_sync_time(&self) -> Duration {
        self.plan.replica_lag_time_max / 10
    }

    /// Applies the controller's instructions about hung disks from a heartbeat response. Does
    /// nothing if the broker has no sync status for its own disk.
    pub(super) fn follow_disk_orders(&mut self, broker: BrokerId, orders: &DiskOrders) {
        let node = self.node(broker);
        let Some(status) = node.condition.syncs.get(&node.directory).copied() else {
            return;
        };
        if node.is_hung() && orders.hung.get(&node.directory) == Some(&HangVerdict::Dispensable) {
            node.is_offline = Some(true);
        }
        for number in self.nodes[&broker].hosted() {
            let (topic, index) = self.partitions[number];
            let image = self.nodes[&broker].image();
            let Some(partition) = image.and_then(|image| image.partition(topic, index)) else {
                continue;
            };
            let hung = orders.hung_replicas(partition);
            self.with_partition(broker, number, |replica, now, effects| {
                replica.on_hung_followers(&hung, status == SyncStatus::InTime, now, effects);
            });
        }
    }

    pub(super) fn partition_image(&self, number: usize) -> PartitionImage {
        let (topic, index) = self.partitions[number];
        let partition = self.controller.image().partition(topic, index);
        PartitionImage::clone(partition.expect("no topic is deleted"))
    }

    pub(super) fn leader_epochs(&self) -> Vec<LeaderEpoch> {
        let partitions = (0..self.partitions.len()).map(|number| self.partition_image(number));
        partitions.map(|partition| partition.leader_epoch).collect()
    }
}
