//! Reports how promptly each disk completes syncs, and carries out the controller's decision on
//! whether a hung disk's log directory stays in use.
//!
//! Invariant: a replica that is still in the ISR keeps being served on a hung disk, unless its
//! directory goes offline or a hung operation holds the replica's lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kuorum_metadata::rpc::condition::{DiskOrders, HangVerdict, SyncStatus};
use kuorum_protocol::DirectoryId;
use kuorum_storage::{AnyDir, Dir};
use kuorum_transport::coop::consume_budget;
use tokio::task::JoinHandle;
use tracing::{error, info};

use super::ReplicaManager;
use crate::replicas::disk_watch::{DiskWatch, Usage};

/// Tracks which of this broker's log directories are on a hung disk.
pub(super) struct Hangs {
    replicas: Arc<ReplicaManager>,
    disks: BTreeMap<DirectoryId, Disk>,
    /// Whether any partition led by this broker may still have a follower that is marked as hung.
    has_hung_followers: bool,
}

struct Disk {
    dir: AnyDir,
    watch: DiskWatch,
    usage: Usage,
    probe: Option<JoinHandle<()>>,
}

impl Hangs {
    pub(super) fn new(replicas: &Arc<ReplicaManager>) -> Self {
        let disk = |dir: &AnyDir| Disk {
            dir: dir.clone(),
            watch: DiskWatch::default(),
            usage: Usage::Normal,
            probe: None,
        };
        let roots = replicas.log_dirs().roots();
        Self {
            disks: roots.map(|(id, dir)| (id, disk(dir))).collect(),
            replicas: Arc::clone(replicas),
            has_hung_followers: false,
        }
    }

    pub(super) fn is_offline(&self, directory: DirectoryId) -> bool {
        let disk = self.disks.get(&directory);
        disk.is_some_and(|disk| disk.usage == Usage::Offline)
    }

    /// Runs one periodic check of each disk, and reports the results.
    #[cfg_attr(feature = "mutations", without(DiskFailureGoesUntold => {}))]
    pub(super) fn check(&mut self, orders: Option<&DiskOrders>) {
        let is_asked = orders.is_some_and(|orders| orders.probe);
        let mut statuses = BTreeMap::new();
        for (directory, disk) in &mut self.disks {
            let activity = disk.dir.activity();
            let hangs = (disk.watch).check(&activity.in_flight(), activity.completed_syncs());
            if self.replicas.log_dirs().failure(*directory).is_some() {
                continue;
            }
            statuses.insert(*directory, disk.watch.status());
            // Probe a hung disk with a sync, because it may get no other I/O that would show its
            // recovery.
            if (hangs || is_asked)
                && disk.watch.needs_probe()
                && disk.probe.as_ref().is_none_or(JoinHandle::is_finished)
            {
                let (_, threads) = self.replicas.hosts.disk_threads(*directory);
                let dir = disk.dir.clone();
                let probe = async move { threads.run(move || drop(dir.sync())).await };
                disk.probe = Some(tokio::spawn(probe));
            }
        }
        let membership = &self.replicas.hosts.dependencies.membership;
        let is_late = statuses.values().any(|status| *status >= SyncStatus::Late);
        if membership.set_syncs(&statuses) && (is_late || is_asked) {
            membership.send_heartbeat();
        }
    }

    /// Brings the directories and their replicas in line with the latest disk checks and with the
    /// controller's `orders`.
    pub(super) async fn apply(&mut self, orders: Option<&DiskOrders>) {
        let image = self.replicas.image();
        let registration = image.broker(self.replicas.hosts.me);
        let mut changed = Vec::new();
        for (directory, disk) in &mut self.disks {
            let verdict = match orders {
                Some(orders) => orders.hung.get(directory).copied(),
                None => Some(HangVerdict::Dispensable),
            };
            let is_listed = registration.is_some_and(|me| me.directories.contains(directory));
            let usage = disk.usage.next(disk.watch.status(), verdict, is_listed);
            let before = std::mem::replace(&mut disk.usage, usage);
            changed.extend((before != usage).then_some((*directory, before)));
        }
        let orders = orders.cloned().unwrap_or_default();
        let any_needed = (orders.hung.values()).any(|verdict| *verdict == HangVerdict::Needed);
        let any_restricted = (self.disks.values()).any(|disk| disk.usage == Usage::Restricted);
        if any_needed || any_restricted || self.has_hung_followers || !changed.is_empty() {
            // Update the replicas before switching a directory to restricted use, so that the
            // replicas that are still in the ISR are served without a gap.
            let missed_some = self.update_replicas(&orders).await;
            self.has_hung_followers = any_needed || (self.has_hung_followers && missed_some);
        }
        for (directory, before) in changed {
            self.switch(directory, before);
        }
    }

    /// Passes the followers with a hung disk to each partition that this broker leads. Also marks
    /// the local replicas that stay in service despite a hung disk. Returns whether any replica was
    /// skipped because its lock was busy.
    async fn update_replicas(&self, orders: &DiskOrders) -> bool {
        let (hosts, image) = (&self.replicas.hosts, self.replicas.image());
        let mut missed_some = false;
        for hosted in self.replicas.all() {
            consume_budget().await;
            let disk = self.disks.get(&hosted.directory);
            let disk = disk.filter(|disk| disk.usage != Usage::Offline);
            let partition = image.partition(hosted.topic_id, hosted.index);
            let Some((disk, partition)) = disk.zip(partition) else {
                hosted.outlasts_hang.store(false, Ordering::Relaxed);
                continue;
            };
            let hung = orders.hung_replicas(partition);
            let syncs_in_time = disk.watch.status() == SyncStatus::InTime;
            let now = hosts.dependencies.clock.now();
            let told = hosted.try_with(|replica, effects| {
                replica.on_hung_followers(&hung, syncs_in_time, now, effects);
            });
            missed_some |= told.is_none();
            if disk.usage == Usage::Restricted {
                let is_served = told.is_some() && partition.isr.contains(&hosts.me);
                hosted.outlasts_hang.store(is_served, Ordering::Relaxed);
            }
        }
        missed_some
    }

    /// Carries out the change of a directory's usage from `before` to its current value.
    fn switch(&self, directory: DirectoryId, before: Usage) {
        let Disk {
            dir, usage, watch, ..
        } = &self.disks[&directory];
        let path = dir.path();
        match usage {
            Usage::Normal if watch.status() == SyncStatus::Hung => {
                info!(%directory, path, "no other disk syncs in time, so a hung one is used as usual");
            }
            Usage::Normal => info!(%directory, path, "a log directory's disk is responding again"),
            Usage::Restricted => {
                error!(%directory, path,
                       "a log directory's disk is not responding; its replicas give way to those \
                        that sync in time");
            }
            Usage::Offline => {
                error!(%directory, path,
                       "a log directory's disk is not responding; it is offline until it recovers");
            }
        }
        dir.activity().set_hung(*usage != Usage::Normal);
        if before == Usage::Offline || *usage == Usage::Offline {
            let membership = &self.replicas.hosts.dependencies.membership;
            membership.directory_hangs(directory, *usage == Usage::Offline);
        }
        if *usage == Usage::Normal {
            // Apply the metadata changes that the directory's replicas have missed.
            let replicas = Arc::clone(&self.replicas);
            tokio::spawn(async move { replicas.apply_again(None).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::record::{MetadataRecord, PartitionChange};
    use kuorum_protocol::{BrokerId, PartitionEpoch};

    use super::*;
    use crate::testing::{TestBroker, Topic, topic_id};

    #[tokio::test]
    async fn a_hung_disk_serves_its_members_of_the_isr_unless_it_is_dispensable() {
        // - `verdict` is the controller's decision about the hung disk.
        // - `served[0]` says whether a replica that is in the ISR is still served. `served[1]` says
        //   the same for a replica outside the ISR.
        // - `is_offline` says whether the broker reports the directory as offline.
        for row @ (verdict, served, is_offline) in [
            (Some(HangVerdict::Shared), [true, true], false),
            (None, [true, false], false),
            (Some(HangVerdict::Needed), [true, false], false),
            (Some(HangVerdict::Dispensable), [false, false], true),
        ] {
            let topic = Topic {
                partitions: 2,
                replicas: &[2, 1],
                ..Topic::default()
            };
            let broker = TestBroker::with(&[topic]).await;
            let (replicas, id) = (&broker.services.replicas, topic_id("orders"));
            let shrink = PartitionChange {
                isr: Some(vec![BrokerId(2)]),
                ..PartitionChange::of(id, 1, PartitionEpoch(1), "")
            };
            (broker.apply_metadata(vec![MetadataRecord::PartitionChange(shrink)])).await;
            let mut hangs = Hangs::new(replicas);
            let mut orders = DiskOrders::default();
            for (directory, disk) in &mut hangs.disks {
                while !disk.watch.check(&[1], 0) {}
                orders
                    .hung
                    .extend(verdict.map(|verdict| (*directory, verdict)));
            }
            hangs.apply(Some(&orders)).await;
            let found = [0, 1].map(|index| !replicas.get(id, index).unwrap().hangs());
            assert_eq!(found, served, "{row:?}");
            let offline = broker.services.membership.offline_directories();
            assert_eq!(!offline.is_empty(), is_offline, "{row:?}");
        }
    }
}
