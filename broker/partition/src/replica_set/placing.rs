//! Chooses a log directory for each new replica, and creates its log there.
//!
//! Invariant: choosing does no I/O, so a hung disk delays only the replicas placed on that disk. A
//! replica stays with its directory until the directory has created the log or has failed, so a
//! replica never gets two logs.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_protocol::{DirectoryId, Offset};
use kuorum_storage::parallel::in_parallel;
use tracing::{error, info, warn};

use super::{Key, ReplicaSet, Shell};
use crate::LOGGER;
use crate::partition::{Effects, Partition};

impl<S: Shell> ReplicaSet<S> {
    /// Chooses directories for the partitions that are assigned to this broker but have no local
    /// log yet. If `delta` is given, only the partitions that changed in `delta` are considered.
    pub(super) fn place_missing(&self, image: &MetadataImage, delta: Option<&MetadataDelta>) {
        let mut placed = self.placed.lock();
        placed.retain(|_, directory| self.log_dirs.failure(*directory).is_none());
        let mut planned: BTreeMap<DirectoryId, u64> = BTreeMap::new();
        let keys: Vec<Key> = match delta {
            None => (image.partitions())
                .map(|(topic, index, _)| (topic.id, index))
                .collect(),
            Some(delta) => delta.partitions_changed.iter().copied().collect(),
        };
        for key @ (topic_id, index) in keys {
            let found = image.topic_by_id(topic_id);
            let Some((topic, partition)) = found.zip(image.partition(topic_id, index)) else {
                continue;
            };
            if !partition.replicas.contains(&self.me)
                || placed.contains_key(&key)
                || self.get(key).is_some()
            {
                continue;
            }
            let topic = topic.name.as_str();
            // The replica's assigned log directory may be offline and still hold its records, so do
            // not create an empty log in another directory (KAFKA-16234).
            if let Some(directory) = partition.directory(self.me)
                && self.log_dirs.may_be_offline(directory)
            {
                warn!(target: LOGGER, topic, partition = index, %directory,
                      "a replica stays offline with its directory");
                continue;
            }
            let count = |directory| planned.get(&directory).copied().unwrap_or(0);
            let Some(directory) = self.log_dirs.choose(topic, index, count) else {
                error!(target: LOGGER, topic, partition = index, "a log could not be created: no log directory works");
                continue;
            };
            *planned.entry(directory).or_default() += 1;
            placed.insert(key, directory);
        }
    }

    /// Returns the replicas that were assigned to `directory` but whose logs do not exist yet.
    pub fn placed_in(&self, directory: DirectoryId) -> Vec<Key> {
        let placed = self.placed.lock();
        let here = placed.iter().filter(|(_, chosen)| **chosen == directory);
        here.map(|(key, _)| *key).collect()
    }

    /// Returns `true` if a new replica is waiting for its log to be created in a directory that has
    /// failed. The caller should then apply the metadata again, which chooses another directory for
    /// the replica.
    pub fn has_misplaced(&self) -> bool {
        let placed = self.placed.lock();
        (placed.values()).any(|directory| self.log_dirs.failure(*directory).is_some())
    }

    /// Notes that `directory` has finished trying to create the logs for `keys`. If the directory
    /// has failed, the replicas that it did not create stay pending.
    pub(super) fn finish_placing(&self, directory: DirectoryId, keys: &[Key]) {
        let has_failed = self.log_dirs.failure(directory).is_some();
        let mut placed = self.placed.lock();
        for key in keys {
            if placed.get(key) == Some(&directory) && (!has_failed || self.get(*key).is_some()) {
                placed.remove(key);
            }
        }
    }

    /// Creates logs in `directory`, in parallel, for the partitions in `keys` that `image` assigns
    /// to this broker.
    pub fn create_in(
        &self,
        shell: &S,
        image: &MetadataImage,
        directory: DirectoryId,
        keys: &[Key],
    ) -> Vec<Arc<S::Hosted>> {
        let created = in_parallel(self.threads, keys, |key @ &(topic_id, index)| {
            let topic = image.topic_by_id(topic_id)?.name.as_str();
            let partition = image.partition(topic_id, index)?;
            if !partition.replicas.contains(&self.me) {
                return None;
            }
            let (settings, now) = (self.settings(image, topic), shell.now());
            let log_dirs = &self.log_dirs;
            let log = log_dirs.create_log_in(directory, topic, index, topic_id, settings.log, now);
            let log = log.inspect_err(|cause| {
                error!(target: LOGGER, topic, partition = index, %directory, %cause, "a log could not be created");
            });
            let identity = self.identity(topic, *key);
            let mut replica = Partition::new(identity, log.ok()?, settings.terms, Offset::ZERO);
            replica.set_salvage_policy(settings.salvage);
            let remote = image.remote_log(topic_id, index);
            // The effects can be dropped, because no request can be waiting on this new replica
            // yet.
            replica.set_archive(settings.archive, remote, &mut Effects::default());
            Some(self.hold(shell, replica, directory, Some(partition)))
        });
        let created: Vec<_> = created.into_iter().flatten().collect();
        if !created.is_empty() {
            info!(target: LOGGER, logs = created.len(), "created new logs");
        }
        created
    }
}
