//! The archive's state and settings in the metadata image.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};

use super::configs::{TRANSACTION_STATE, is_internal_topic};
use super::{INTEGRITY_LEVEL, KUORUM_VERSION, MetadataImage, RESTORE_LEVEL, TopicImage};
use crate::archive::{PendingRestore, RemoteLog, RestoredLog, TopicArchive};
use crate::config_def::items;
use crate::delta::MetadataDelta;
use crate::record::{ConfigResource, MetadataRecord};
use crate::restore::{
    POINT_SEQUENCE, RESTORED_POINT, TopicRestore, UNSAVED_DELETION, UnsavedDeletion,
};

const UNSAVED_DELETION_MS: i64 = 10 * 60_000;

type Key = (TopicId, PartitionIndex);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Archive {
    logs: OrdMap<Key, RemoteLog>,
    /// An index of the `logs` that have remote records.
    remote: OrdSet<Key>,
    restores: OrdMap<Key, PendingRestore>,
    restored: OrdMap<Key, RestoredLog>,
    topics: OrdMap<TopicId, Arc<TopicRestore>>,
    /// The closed topics, with each holder. A deleted topic keeps those under which it was deleted.
    closures: OrdSet<(TopicId, u64)>,
    /// The URL of each prefix.
    locations: OrdMap<String, String>,
}

impl MetadataImage {
    /// Whether the feature level allows an archive.
    pub fn supports_archive(&self) -> bool {
        self.feature(KUORUM_VERSION) >= INTEGRITY_LEVEL
    }

    /// Whether the `kuorum.version` level allows refills, in which replicas download a restored
    /// topic's older records from the archive. The same level lets the metadata record the sequence
    /// numbers of restore points.
    pub fn supports_refills(&self) -> bool {
        self.feature(KUORUM_VERSION) >= RESTORE_LEVEL
    }

    /// The URL of this quorum's archive, once all nodes have been seen to share it.
    pub fn archive_url(&self) -> Option<&str> {
        let mut locations = self.archive.locations.iter();
        let (_, url) = locations.find(|(prefix, _)| self.is_own_prefix(prefix))?;
        Some(url)
    }

    /// The URLs of the objects inherited from other quorums, by prefix.
    pub fn archive_sources(&self) -> BTreeMap<String, String> {
        let locations = self.archive.locations.clone().into_iter();
        locations.filter(|it| !self.is_own_prefix(&it.0)).collect()
    }

    /// The URL of the objects under `prefix`, whether inherited or not.
    pub fn archive_location(&self, prefix: &str) -> Option<&str> {
        self.archive.locations.get(prefix).map(String::as_str)
    }

    /// Maps each cluster's archive prefix to the URL from which a restore must read it. `self` is
    /// the metadata image stored in the restore point. `prefix` and `url` say where that restore
    /// point was found.
    ///
    /// The whole archive may have been copied to `url` since the restore point was written. The
    /// image then still names the archive's old URL, so that URL is replaced with `url`.
    pub fn archive_locations_at(&self, prefix: &str, url: &str) -> BTreeMap<String, String> {
        let mut locations = self.archive_sources();
        let is_copy = |path: &str| path.starts_with('/') && path.ends_with("/inherited");
        for location in locations.values_mut() {
            let rest = (self.archive_url()).and_then(|old| location.strip_prefix(old));
            if let Some(rest) = rest.filter(|rest| rest.is_empty() || is_copy(rest)) {
                *location = format!("{url}{rest}");
            }
        }
        locations.insert(prefix.to_owned(), url.to_owned());
        locations
    }

    fn is_own_prefix(&self, prefix: &str) -> bool {
        self.quorum_id()
            .is_some_and(|id| prefix.ends_with(&format!("/{id}")))
    }

    pub fn remote_log(&self, id: TopicId, index: PartitionIndex) -> Option<&RemoteLog> {
        self.archive.logs.get(&(id, index))
    }

    pub fn remote_logs(&self) -> impl Iterator<Item = (TopicId, PartitionIndex, &RemoteLog)> {
        self.archive.logs.iter().map(|(key, it)| (key.0, key.1, it))
    }

    /// Whether the archive may hold the only copy of some of a topic's records.
    pub fn has_remote_records(&self, id: TopicId) -> bool {
        let partitions = (id, 0)..=(id, PartitionIndex::MAX);
        self.archive.remote.range(partitions).next().is_some()
    }

    pub fn pending_restore(&self, id: TopicId, index: PartitionIndex) -> Option<&PendingRestore> {
        self.archive.restores.get(&(id, index))
    }

    pub fn pending_restores(
        &self,
    ) -> impl Iterator<Item = (TopicId, PartitionIndex, &PendingRestore)> {
        let restores = self.archive.restores.iter();
        restores.map(|(key, it)| (key.0, key.1, it))
    }

    /// Describes a partition's last restore, which may still be pending.
    pub fn restored_log(&self, id: TopicId, index: PartitionIndex) -> Option<RestoredLog> {
        self.archive.restored.get(&(id, index)).copied()
    }

    pub fn topic_restore(&self, id: TopicId) -> Option<&TopicRestore> {
        self.archive.topics.get(&id).map(|it| &**it)
    }

    pub fn topic_restores(&self) -> impl Iterator<Item = &TopicRestore> {
        self.archive.topics.values().map(|it| &**it)
    }

    /// Whether a restored partition has records that exist only in the archive, although the
    /// topic's settings say to keep those records on the replicas.
    pub fn lacks_restored_records(&self, id: TopicId, index: PartitionIndex) -> bool {
        let log = self.remote_log(id, index);
        let log = log.filter(|log| log.has_remote_records() && self.topic_restore(id).is_some());
        log.zip(self.topic_by_id(id)).is_some_and(|(log, topic)| {
            let settings = self.topic_archive(&topic.name);
            !(settings.tiering || (settings.delete_on_disable && log.remote_storage))
        })
    }

    /// Whether a partition's replicas must download restored records that exist only in the
    /// archive.
    pub fn needs_refill(&self, id: TopicId, index: PartitionIndex) -> bool {
        (self.topic_restore(id)).is_some_and(|restore| restore.refills)
            && self.lacks_restored_records(id, index)
    }

    /// The highest sequence number that this cluster may have given to a restore point.
    pub fn point_sequence(&self) -> Option<u64> {
        self.quorum_setting(POINT_SEQUENCE)?.parse().ok()
    }

    /// Returns the topics that were recently deleted without a complete restore point, newest
    /// first. The list becomes empty ten minutes after the last such deletion.
    pub fn unsaved_deletions(&self, now: Timestamp) -> Vec<String> {
        let text = self.quorum_setting(UNSAVED_DELETION);
        let deletion = text.and_then(|text| serde_json::from_str::<UnsavedDeletion>(text).ok());
        let recent = deletion.filter(|last| now.millis_since(last.at) < UNSAVED_DELETION_MS);
        recent.map_or_else(Vec::new, |deletion| deletion.topics)
    }

    /// Whether a topic refuses produces, because it is about to be deleted or replaced.
    pub fn is_closed(&self, id: TopicId) -> bool {
        self.closure_holders(id).next().is_some()
    }

    pub fn closure_holders(&self, id: TopicId) -> impl Iterator<Item = u64> {
        self.archive.closures_of(id).map(|(_, holder)| holder)
    }

    /// The id of the restore point from which the whole cluster was restored.
    pub fn restored_point(&self) -> Option<&str> {
        self.quorum_setting(RESTORED_POINT)
    }

    /// The time between restore points.
    pub fn archive_interval(&self) -> Duration {
        self.cluster_duration("archive.interval.ms")
    }

    /// How long restore points are kept.
    pub fn archive_retention(&self) -> Duration {
        self.cluster_duration("archive.retention.ms")
    }

    fn cluster_duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.cluster_number(name).unsigned_abs())
    }

    /// Returns a topic's archive settings, or the cluster's defaults for an unknown topic.
    pub fn topic_archive(&self, topic: &str) -> TopicArchive {
        let value = |name: &str| self.effective_topic_value(topic, name).unwrap_or_default();
        let is_on = |name: &str| value(name) == "true";
        let limit = |local: &str, total: &str| {
            let name = if value(local) == "-2" { total } else { local };
            value(name).parse::<i64>().ok().filter(|limit| *limit >= 0)
        };
        let is_needed = self.depends_on_archive(topic);
        let is_wanted = || is_on("archive.enable") || self.holds_archived_offsets(topic);
        let enabled = is_needed || (topic != TRANSACTION_STATE && is_wanted());
        let compacted = !is_needed && items(&value("cleanup.policy")).any(|it| it == "compact");
        TopicArchive {
            enabled,
            compacted,
            tiering: is_on("remote.storage.enable") && enabled && !compacted,
            copy_disabled: is_on("remote.log.copy.disable"),
            delete_on_disable: is_on("remote.log.delete.on.disable"),
            local_retention_ms: limit("local.retention.ms", "retention.ms"),
            local_retention_bytes: limit("local.retention.bytes", "retention.bytes"),
            chunk_bytes: self.cluster_number("archive.chunk.bytes").unsigned_abs(),
            chunk_age: self.cluster_duration("archive.chunk.ms"),
        }
    }

    /// Returns whether `topic` is an internal topic that must be archived, because it may contain
    /// consumer offsets for an archived topic. Such a topic is archived even if the cluster default
    /// of `archive.enable` is off. A value of `archive.enable` that is set on the internal topic
    /// itself still takes precedence.
    fn holds_archived_offsets(&self, topic: &str) -> bool {
        let own_value = |name: &str| {
            let settings = self.configs_of(&ConfigResource::Topic(name.to_owned()))?;
            settings.get("archive.enable").map(String::as_str)
        };
        is_internal_topic(topic)
            && self.supports_refills()
            && own_value(topic).is_none()
            && (self.topics()).any(|other| own_value(&other.name) == Some("true"))
    }

    /// Whether a topic has remote records. It then stays archived and uncompacted whatever its
    /// settings say, because a config file or a mirror's source can change those unchecked.
    pub fn depends_on_archive(&self, topic: &str) -> bool {
        self.topic(topic)
            .is_some_and(|it| self.has_remote_records(it.id))
    }

    pub(super) fn set_remote_log(
        &mut self,
        key: Key,
        log: Option<&RemoteLog>,
        delta: &mut MetadataDelta,
    ) {
        if self.partition(key.0, key.1).is_some() {
            match log.is_some_and(RemoteLog::has_remote_records) {
                true => self.archive.remote.insert(key),
                false => self.archive.remote.remove(&key),
            };
            set(&mut self.archive.logs, key, log.cloned());
            delta.archives_changed.insert(key);
        }
    }

    pub(super) fn set_pending_restore(
        &mut self,
        key: Key,
        pending: Option<&PendingRestore>,
        delta: &mut MetadataDelta,
    ) {
        let Some(since) = self.partition(key.0, key.1).map(|it| it.leader_epoch) else {
            return;
        };
        if let Some(&PendingRestore { end, .. }) = pending {
            self.set_restored_log(key, RestoredLog { since, end });
        }
        set(&mut self.archive.restores, key, pending.cloned());
        delta.archives_changed.insert(key);
        delta.partitions_changed.insert(key);
    }

    pub(super) fn set_restored_log(&mut self, key: Key, log: RestoredLog) {
        if self.partition(key.0, key.1).is_some() {
            self.archive.restored.insert(key, log);
        }
    }

    pub(super) fn set_topic_restore(&mut self, restore: &TopicRestore) {
        if self.topics.contains_key(&restore.topic_id) {
            self.archive
                .topics
                .insert(restore.topic_id, Arc::new(restore.clone()));
        }
    }

    pub(super) fn set_closure(
        &mut self,
        id: TopicId,
        holder: u64,
        closed: bool,
        delta: &mut MetadataDelta,
    ) {
        match closed {
            true => self.archive.closures.insert((id, holder)),
            false => self.archive.closures.remove(&(id, holder)),
        };
        self.mark_partitions_changed(id, delta);
    }

    pub(super) fn end_closures(&mut self, delta: &mut MetadataDelta) {
        for (id, holder) in self.archive.closures.clone() {
            if self.topics.contains_key(&id) {
                self.set_closure(id, holder, false, delta);
            }
        }
    }

    fn mark_partitions_changed(&self, id: TopicId, delta: &mut MetadataDelta) {
        if let Some(topic) = self.topics.get(&id) {
            let keys = topic.partitions.keys().map(|index| (id, *index));
            delta.partitions_changed.extend(keys);
        }
    }

    /// Adds to `delta` how the archive's state differs from that in `earlier`.
    pub(super) fn compare_archives(&self, earlier: &Self, delta: &mut MetadataDelta) {
        let (old, new) = (&earlier.archive, &self.archive);
        let exists = |key: &Key| self.topics.contains_key(&key.0);
        let restores = changed(&old.restores, &new.restores).filter(exists);
        delta.archives_changed = restores.collect();
        delta.partitions_changed.extend(&delta.archives_changed);
        let logs = changed(&old.logs, &new.logs).filter(exists);
        delta.archives_changed.extend(logs);
        delta.archive_locations_changed = old.locations != new.locations;
        for (id, _) in old.closures.iter().chain(&new.closures) {
            if earlier.is_closed(*id) != self.is_closed(*id) {
                self.mark_partitions_changed(*id, delta);
            }
        }
    }
}

impl Archive {
    fn closures_of(&self, id: TopicId) -> impl Iterator<Item = (TopicId, u64)> {
        self.closures.range((id, 0_u64)..=(id, u64::MAX)).copied()
    }

    pub(super) fn forget_closures(&mut self, id: TopicId) {
        let closures = Vec::from_iter(self.closures_of(id));
        for closure in closures {
            self.closures.remove(&closure);
        }
    }

    pub(super) fn set_location(&mut self, prefix: &str, url: Option<String>) {
        set(&mut self.locations, prefix.to_owned(), url);
    }

    pub(super) fn remove_topic(&mut self, topic: &TopicImage) {
        self.topics.remove(&topic.id);
        for key in topic.partitions.keys().map(|index| (topic.id, *index)) {
            self.logs.remove(&key);
            self.remote.remove(&key);
            self.restores.remove(&key);
            self.restored.remove(&key);
        }
    }

    pub(super) fn write_records(&self, records: &mut Vec<MetadataRecord>) {
        for restore in self.topics.values() {
            records.push(MetadataRecord::TopicRestore(TopicRestore::clone(restore)));
        }
        for &(topic_id, holder) in &self.closures {
            records.push(MetadataRecord::TopicClosure {
                topic_id,
                holder,
                closed: true,
            });
        }
        for (prefix, url) in &self.locations {
            let (prefix, url) = (prefix.clone(), Some(url.clone()));
            records.push(MetadataRecord::ArchiveLocation { prefix, url });
        }
        for (&(topic_id, partition), log) in &self.logs {
            records.push(MetadataRecord::RemoteLog {
                topic_id,
                partition,
                log: Some(log.clone()),
            });
        }
        for (&(topic_id, partition), pending) in &self.restores {
            records.push(MetadataRecord::PendingRestore {
                topic_id,
                partition,
                pending: Some(pending.clone()),
            });
        }
        for (&(topic_id, partition), &log) in &self.restored {
            records.push(MetadataRecord::RestoredLog {
                topic_id,
                partition,
                log,
            });
        }
    }
}

fn set<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

fn changed<'a, K: Ord + Copy, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = K> {
    old.diff(new).map(|change| match change {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => *key,
        DiffItem::Update { old: (key, _), .. } => *key,
    })
}
