//! Applies metadata changes to the replicas. Slow work, such as removing files or updating replicas
//! on a hung disk, runs in the background.
//!
//! Invariant: changes are applied one at a time, in order.

use std::sync::Arc;

use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_protocol::DirectoryId;
use kuorum_storage::PendingDeletion;
use tracing::warn;

use super::ReplicaManager;
use kuorum_partition::replica_set::{Key, Opened};

impl ReplicaManager {
    /// Applies a metadata change: creates logs, updates roles and settings, and deletes removed
    /// replicas. Without a delta, processes the whole image. The next change waits until this one
    /// is applied.
    pub async fn apply(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<MetadataDelta>) {
        if delta.as_ref().is_some_and(MetadataDelta::is_empty) {
            return;
        }
        let (this, image) = (Arc::clone(self), Arc::clone(image));
        // Use a blocking thread, because creating and truncating logs blocks.
        let acted =
            tokio::task::spawn_blocking(move || this.reconcile(&image, delta.as_ref())).await;
        if let Err(panic) = acted {
            std::panic::resume_unwind(panic.into_panic());
        }
    }

    /// Opens the logs whose `partition.metadata` is damaged, and adds them to `opened`.
    pub async fn restore_topic_ids(
        self: &Arc<Self>,
        mut opened: Opened,
        image: Arc<MetadataImage>,
    ) -> Opened {
        let this = Arc::clone(self);
        let restored = tokio::task::spawn_blocking(move || {
            this.set.restore_topic_ids(&this.hosts, &mut opened, &image);
            opened
        });
        restored
            .await
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
    }

    /// Removes a directory's deleted files that are due, or all if it `is_short` of space. Blocks.
    pub fn complete_deletions(&self, directory: DirectoryId, is_short: bool) {
        self.set
            .complete_deletions(&self.hosts, directory, is_short);
    }

    fn reconcile(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        let mut applied = self.applied.lock();
        self.update(image, delta);
        *applied = Arc::clone(image);
    }

    /// Reapplies the whole image, for partitions that missed changes while their disk was hung.
    pub(super) fn reconcile_all(self: &Arc<Self>) {
        let applied = self.applied.lock();
        // Do nothing until the first image has been applied. The initial image is empty, so every
        // log would be mistaken for one that the controllers do not know.
        if self.log_dirs().is_settled() {
            self.update(&applied, None);
        }
    }

    fn update(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        self.update_addresses(image);
        self.hosts.dependencies.fetchers.configure(image);
        self.hosts.sinks.throttle.configure(image, self.hosts.me);
        let left = self.set.apply(&self.hosts, image, delta);
        self.hosts
            .sinks
            .membership
            .set_unverified(self.set.unverified());
        self.remove(left.deleted);
        self.await_dir_requests(&left.created);
        for key in left.skipped {
            self.update_in_background(image, key);
        }
    }

    fn update_addresses(&self, image: &MetadataImage) {
        let others = image.brokers().filter(|broker| broker.id != self.hosts.me);
        let addresses = others.filter_map(|broker| {
            let address = broker.listener(crate::config::INTERNAL)?;
            Some((broker.id, format!("{}:{}", address.host, address.port)))
        });
        self.hosts.dependencies.fetchers.set_addresses(addresses);
    }

    /// Applies the image to a replica on a hung disk in the background, so that other replicas do
    /// not wait. The whole image is reapplied once the disk recovers.
    fn update_in_background(self: &Arc<Self>, image: &Arc<MetadataImage>, key: Key) {
        let Some(hosted) = self.get(key.0, key.1) else {
            return;
        };
        let threads = Arc::clone(hosted.disk_threads());
        let (this, image) = (Arc::clone(self), Arc::clone(image));
        let update = move || {
            let cause = "its disk is not responding";
            this.set.assign(&this.hosts, &image, key, cause);
        };
        tokio::spawn(async move { threads.run(update).await });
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
