//! Applies metadata changes to the replicas, with one worker for each log directory.
//!
//! Invariant: a directory gets one change at a time, in order. No change waits for a disk that is
//! known to hang. Such a directory gets the whole metadata image once its disk responds.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kuorum_metadata::acl::Resource;
use kuorum_metadata::image::Acls;
use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_protocol::DirectoryId;
use kuorum_storage::PendingDeletion;
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::warn;

use super::ReplicaManager;
use crate::replicas::disk_threads::{blocking, joined};
use kuorum_partition::replica_set::Opened;

/// For each log directory, the task that is still applying a metadata change because its disk hung.
pub(super) type Applying = HashMap<DirectoryId, JoinHandle<()>>;

/// A metadata image, and what has changed since the previous image. If the delta is `None`,
/// anything may have changed.
type Change = Arc<(Arc<MetadataImage>, Option<MetadataDelta>)>;

impl ReplicaManager {
    /// Applies a metadata change: creates logs, updates roles and settings, and deletes removed
    /// replicas. Without a delta, processes the whole image. The next change waits until this one
    /// is applied.
    pub async fn apply(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<MetadataDelta>) {
        if delta.as_ref().is_some_and(MetadataDelta::is_empty) {
            return;
        }
        let mut applying = self.applying.lock().await;
        let earlier = std::mem::replace(&mut *self.image.lock(), Arc::clone(image));
        self.reconcile(&mut applying, delta).await;
        self.recheck_fetches(image.acls().changed_since(earlier.acls()))
            .await;
    }

    /// Makes fetches check their permission again for each partition that the `changed` ACLs cover.
    /// A fetch session would otherwise not read its idle partitions.
    async fn recheck_fetches(self: &Arc<Self>, changed: Acls) {
        if changed.is_empty() {
            return;
        }
        let this = Arc::clone(self);
        let recheck = move || {
            for hosted in this.all() {
                if !changed.covering(Resource::topic(&hosted.topic)).is_empty() {
                    hosted.wake_fetches();
                }
            }
        };
        blocking(recheck).await;
    }

    /// Applies the newest metadata image again. If `delta` is given, only the parts that it lists
    /// are applied.
    pub(super) async fn apply_again(self: &Arc<Self>, delta: Option<MetadataDelta>) {
        let mut applying = self.applying.lock().await;
        // Do nothing during startup. The initial metadata image is empty, so every log would seem
        // to belong to an unknown partition.
        if self.log_dirs().is_settled() {
            self.reconcile(&mut applying, delta).await;
        }
    }

    pub(super) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.lock())
    }

    /// Opens the logs whose `partition.metadata` is damaged, and adds them to `opened`.
    pub async fn restore_topic_ids(
        self: &Arc<Self>,
        mut opened: Opened,
        image: Arc<MetadataImage>,
    ) -> Opened {
        let this = Arc::clone(self);
        let restored = spawn_blocking(move || {
            this.set.restore_topic_ids(&this.hosts, &mut opened, &image);
            opened
        });
        joined(restored.await).await
    }

    /// Removes a directory's deleted files that are due, or all if it `is_short` of space. Blocks.
    pub fn complete_deletions(&self, directory: DirectoryId, is_short: bool) {
        let now = self.hosts.dependencies.clock.earliest_now();
        self.set
            .complete_deletions(&self.hosts, directory, now, is_short);
    }

    async fn reconcile(self: &Arc<Self>, applying: &mut Applying, delta: Option<MetadataDelta>) {
        let change: Change = Arc::new((self.image(), delta));
        loop {
            let (this, prepared) = (Arc::clone(self), Arc::clone(&change));
            blocking(move || this.prepare(&prepared.0, prepared.1.as_ref())).await;
            let workers = self.log_dirs().roots().map(|(directory, _)| {
                let worker = self.apply_in(directory, applying.remove(&directory), &change);
                async move { Some((directory, worker.await?)) }
            });
            let workers: Vec<_> = workers.collect();
            applying.extend(join_all(workers).await.into_iter().flatten());
            if !self.set.has_misplaced() {
                break;
            }
        }
        let membership = &self.hosts.sinks.membership;
        membership.set_unverified(self.set.unverified());
    }

    fn prepare(&self, image: &MetadataImage, delta: Option<&MetadataDelta>) {
        self.update_addresses(image);
        self.hosts.dependencies.fetchers.configure(image);
        self.hosts.sinks.throttle.configure(image, self.hosts.me);
        self.set.prepare(image, delta);
    }

    /// Applies a metadata change in one log directory, after the directory's `earlier` task has
    /// finished. If the disk hangs, returns the task that is still waiting for it.
    async fn apply_in(
        self: &Arc<Self>,
        directory: DirectoryId,
        earlier: Option<JoinHandle<()>>,
        change: &Change,
    ) -> Option<JoinHandle<()>> {
        let mut waiting = earlier;
        if let Some(worker) = &mut waiting
            && (worker.is_finished() || !self.hangs(directory))
            && self.unless_hung(directory, worker).await.is_some()
        {
            waiting = None;
        }
        if waiting.is_none() {
            let mut worker = self.start_worker(directory, Arc::clone(change));
            let is_done = self.unless_hung(directory, &mut worker).await.is_some();
            waiting = (!is_done).then_some(worker);
        }
        if waiting.is_none() && !self.hangs(directory) {
            self.behind.lock().remove(&directory);
            return None;
        }
        self.behind.lock().insert(directory);
        // The disk is hung, so the logs of the new replicas that were placed on it have not been
        // created. Report those replicas as `LOST`. Otherwise the controllers could leave a replica
        // without a log as its partition's leader.
        for (topic_id, index) in self.set.placed_in(directory) {
            let partition = change.0.partition(topic_id, index);
            if partition.is_some_and(|it| it.directory(self.hosts.me) != Some(DirectoryId::LOST)) {
                let placements = &self.hosts.dependencies.placements;
                placements.push(topic_id, index, DirectoryId::LOST);
            }
        }
        waiting
    }

    fn start_worker(self: &Arc<Self>, directory: DirectoryId, change: Change) -> JoinHandle<()> {
        let (this, placed) = (Arc::clone(self), self.set.placed_in(directory));
        let is_behind = self.behind.lock().contains(&directory);
        spawn_blocking(move || {
            let (image, delta) = (&change.0, change.1.as_ref().filter(|_| !is_behind));
            let left = this
                .set
                .apply_in(&this.hosts, image, delta, directory, &placed);
            this.remove(left.deleted);
            this.await_dir_requests(&left.created);
        })
    }

    fn update_addresses(&self, image: &MetadataImage) {
        let others = image.brokers().filter(|broker| broker.id != self.hosts.me);
        let addresses = others.filter_map(|broker| {
            let address = broker.listener(crate::config::INTERNAL)?;
            Some((broker.id, format!("{}:{}", address.host, address.port)))
        });
        self.hosts.dependencies.fetchers.set_addresses(addresses);
    }

    /// Removes the files of deleted logs on a background thread, because they may be many and
    /// large.
    pub(super) fn remove(self: &Arc<Self>, deleted: Vec<PendingDeletion>) {
        if deleted.is_empty() {
            return;
        }
        let this = Arc::clone(self);
        let remove = move || {
            for aside in deleted {
                if let Err(error) = this.log_dirs().finish_deletion(&aside) {
                    warn!(cause = %error, "a deleted log could not be removed");
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().spawn(remove) {
            warn!(cause = %error, "no thread to remove deleted logs; they are removed at the next start");
        }
    }
}
