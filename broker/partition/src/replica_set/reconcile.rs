//! Creates, updates and removes this broker's replicas to match the cluster metadata.
//!
//! Invariant: a replica is never removed on the basis of metadata that is older than what the
//! replica has already seen. A replica receives its topic's settings before it becomes a leader or
//! follower.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use kuorum_metadata::image::configs::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION};
use kuorum_metadata::ownership::{Unassigned, missed_recovery};
use kuorum_metadata::record::ConfigResource;
use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_protocol::{BrokerId, DirectoryId, Timestamp};
use kuorum_replication::Assignment;
use kuorum_replication::mirror::MirrorMode;
use kuorum_storage::PendingDeletion;
use tracing::{info, warn};

use super::unverified::end_of;
use super::{Key, Location, ReplicaSet, Shell};
use crate::LOGGER;
use crate::topic_settings::TopicSettings;

/// The work that a metadata change leaves for the caller to finish, because it may block.
#[must_use]
#[derive(Debug)]
pub struct RemainingWork<H> {
    /// Logs that were renamed for deletion. Their files may be many and large, so remove them in
    /// the background (`LogDirs::finish_deletion`).
    pub deleted: Vec<PendingDeletion>,
    /// New replicas.
    pub created: Vec<Arc<H>>,
}

/// Whether to delete or keep the files of a replica that this broker no longer hosts. The string is
/// the reason, for logging.
#[derive(Clone, Copy, Debug)]
enum Disposal {
    Delete(&'static str),
    /// The topic was deleted. Its files are kept until this time.
    DeleteAt(Timestamp),
    Keep(&'static str),
}

impl<S: Shell> ReplicaSet<S> {
    /// Brings this broker's replicas in line with the cluster metadata in `image`: deletes removed
    /// replicas, creates logs for new ones, and updates settings and roles. `delta` says what has
    /// changed since the previous image. Without it, every partition is processed.
    ///
    /// The log directories are processed one after another. A caller that must not wait for a hung
    /// directory runs [`Self::prepare`] and [`Self::apply_in`] itself.
    pub fn apply(
        &self,
        shell: &S,
        image: &MetadataImage,
        delta: Option<&MetadataDelta>,
    ) -> RemainingWork<S::Hosted> {
        let (mut deleted, mut created) = (Vec::new(), Vec::new());
        loop {
            self.prepare(image, delta);
            for (directory, _) in self.log_dirs.roots() {
                let left =
                    self.apply_in(shell, image, delta, directory, &self.placed_in(directory));
                deleted.extend(left.deleted);
                created.extend(left.created);
            }
            if !self.has_misplaced() {
                return RemainingWork { deleted, created };
            }
        }
    }

    /// Does the part of applying a metadata change that is common to all log directories. Only the
    /// first call after startup does I/O.
    pub fn prepare(&self, image: &MetadataImage, delta: Option<&MetadataDelta>) {
        self.log_dirs
            .set_checksums(image.feature(KUORUM_VERSION) >= INTEGRITY_LEVEL);
        // Allow checkpoints to be written. They were blocked since startup, because the old
        // checkpoint files are the evidence that a log has lost records. That evidence is no longer
        // needed: `image` contains this process's registration, so the controllers have been told
        // which logs are damaged.
        self.log_dirs.settle();
        self.unverified.lock().update(self.me, image);
        self.place_missing(image, delta);
    }

    /// Applies a [prepared](Self::prepare) metadata change to the replicas in one log directory,
    /// and creates the new replicas that were [placed](Self::placed_in) there. On a hung disk this
    /// call only updates existing replicas, so the whole image must be applied again once the disk
    /// responds.
    pub fn apply_in(
        &self,
        shell: &S,
        image: &MetadataImage,
        delta: Option<&MetadataDelta>,
        directory: DirectoryId,
        placed: &[Key],
    ) -> RemainingWork<S::Hosted> {
        let (unassigned, placed) = match self.hangs(directory) {
            true => (Vec::new(), &[][..]),
            false => (self.unassigned(shell, image, delta, directory), placed),
        };
        let deleted = self.drop_replicas(shell, image, &unassigned);
        let created = self.create_in(shell, image, directory, placed);
        self.update_replicas(shell, image, delta, directory);
        self.finish_placing(directory, placed);
        RemainingWork { deleted, created }
    }

    /// The replicas in `directory` that the metadata does not assign to this broker.
    fn unassigned(
        &self,
        shell: &S,
        image: &MetadataImage,
        delta: Option<&MetadataDelta>,
        directory: DirectoryId,
    ) -> Vec<Key> {
        let is_touched = |key: &Key| {
            delta.is_none_or(|delta| {
                delta.topics_removed.contains_key(&key.0) || delta.partitions_changed.contains(key)
            })
        };
        let is_elsewhere = |key: &Key| {
            let partition = image.partition(key.0, key.1);
            partition.is_none_or(|partition| !partition.replicas.contains(&self.me))
        };
        let mut unassigned = self.select(|key, location| {
            location.directory == directory && is_touched(key) && is_elsewhere(key)
        });
        unassigned.retain(|(key, (_, hosted))| {
            image.partition(key.0, key.1).is_none_or(|partition| {
                // The controllers bump a partition's leader epoch when they remove one of its
                // replicas. So if this replica has already seen a later leader epoch than the
                // one in `image`, then `image` is stale, and the replica must be kept.
                let known_end = shell.with(hosted, |replica, _| replica.known_end());
                known_end <= partition.leader_epoch
            })
        });
        unassigned.into_iter().map(|(key, _)| key).collect()
    }

    /// Removes the `unassigned` replicas from this broker. A log that may hold the only copy of
    /// some records is not deleted, but renamed as a "stray" for the operator to inspect. Returns
    /// the logs whose files the caller must remove.
    pub fn drop_replicas(
        &self,
        shell: &S,
        image: &MetadataImage,
        unassigned: &[Key],
    ) -> Vec<PendingDeletion> {
        if unassigned.is_empty() {
            return Vec::new();
        }
        // Records that may exist nowhere else are copied aside before a replica is deleted, within
        // a time limit. Use one start time for all these replicas, so that the limit applies to
        // their total.
        let now = shell.now();
        let mut nameless = Vec::with_capacity(unassigned.len());
        for key in unassigned {
            let Some((location, hosted)) = self.take(*key) else {
                continue;
            };
            let seen = shell.with(&hosted, |replica, _| replica.known_end());
            let was_absent = missed_recovery(image, key.0, key.1, seen);
            let moved = image.partition(key.0, key.1).filter(|_| !was_absent);
            let is_spare = shell.with(&hosted, |replica, fx| {
                let known = replica.leader_hint().leader_epoch;
                let nobody = Assignment {
                    leader_epoch: moved.map_or(known, |moved| moved.leader_epoch),
                    ..Assignment::default()
                };
                replica.set_successor(moved.and_then(|moved| moved.leader));
                replica.go_offline(&nobody, fx);
                moved.is_none_or(|moved| {
                    // The call below may first copy the replica's records aside for recovery
                    // ("salvage"). Set the topic's policy for that now, because a replica that was
                    // just opened does not have it yet.
                    replica.set_salvage_policy(self.settings(image, &location.topic).salvage);
                    replica.leave_permanently(moved.last_unclean_epoch, now, fx)
                })
            });
            shell.on_removed(&hosted);
            shell.with(&hosted, |replica, fx| replica.retire(fx));
            let disposal = match Unassigned::of(image, key.0, key.1) {
                Unassigned::TopicDeleted => {
                    // A broker that was down during the deletion knows only the default delay.
                    let delay = shell.with(&hosted, |it, _| it.log().config().file_delete_delay_ms);
                    let default = || {
                        self.settings(image, &location.topic)
                            .log
                            .file_delete_delay_ms
                    };
                    match delay.or_else(default).unwrap_or(0) {
                        0 => Disposal::Delete("its topic was deleted"),
                        delay => Disposal::DeleteAt(Timestamp(now.wall.0.saturating_add(delay))),
                    }
                }
                Unassigned::Moved if was_absent => {
                    Disposal::Keep("the cluster was recovered without this log")
                }
                Unassigned::Moved if is_spare => Disposal::Delete("the replica was moved"),
                Unassigned::Moved => Disposal::Keep(
                    "the replica was moved, and records that only it may have were not salvaged",
                ),
                Unassigned::Unknown => Disposal::Keep("the controllers have no record of it"),
            };
            nameless.push((*key, location, disposal));
        }
        // Clear these logs' checkpoint entries, which would be wrong for a later topic of the same
        // name. If this fails, `LogDirs::create_log` clears them when the name is reused.
        let directories = nameless.iter().map(|(_, location, _)| location.directory);
        for directory in BTreeSet::from_iter(directories) {
            self.checkpoint_if_room(shell, directory);
        }
        // Rename the removed replicas' log directories now, so that their names are free if the
        // next metadata change assigns the same partition to this broker again.
        nameless
            .into_iter()
            .filter_map(|(key, location, disposal)| self.take_name(key, &location, disposal))
            .collect()
    }

    fn take_name(
        &self,
        (id, index): Key,
        location: &Location,
        disposal: Disposal,
    ) -> Option<PendingDeletion> {
        let (log_dirs, topic) = (&self.log_dirs, &*location.topic);
        let directory = location.directory;
        let taken = match disposal {
            Disposal::Delete(cause) => {
                info!(target: LOGGER, topic, partition = index, topic_id = %id, %directory, cause, "deleting a log");
                log_dirs.rename_for_deletion(topic, index, id, directory)
            }
            Disposal::DeleteAt(deadline) => {
                info!(target: LOGGER, topic, partition = index, topic_id = %id, %directory,
                      cause = "its topic was deleted", kept_until = deadline.0, "deleting a log");
                log_dirs.delete_at(topic, index, id, directory, deadline).map(|()| None)
            }
            Disposal::Keep(cause) => {
                log_dirs
                    .rename_to_stray(topic, index, id, directory)
                    .map(|stray| {
                        warn!(target: LOGGER, topic, partition = index, topic_id = %id, %directory, stray, cause,
                      "a log is kept as a stray: delete it when its records are not needed");
                        None
                    })
            }
        };
        taken.unwrap_or_else(|error| {
            warn!(target: LOGGER, topic, partition = index, cause = %error, "a log could not be deleted");
            None
        })
    }

    /// Applies changed settings and assignments to the replicas in `directory`.
    fn update_replicas(
        &self,
        shell: &S,
        image: &MetadataImage,
        delta: Option<&MetadataDelta>,
        directory: DirectoryId,
    ) {
        let is_changed =
            |key: &Key| delta.is_none_or(|delta| delta.partitions_changed.contains(key));
        // A change to any broker can affect which replicas may join an ISR, so every replica must
        // then be updated.
        let brokers_changed = delta.is_none_or(|delta| !delta.brokers_changed.is_empty());
        let configured = Configured::of(delta, self.me);
        if delta.is_none_or(|delta| delta.mirrors_changed) {
            self.update_mirror_modes(shell, image, directory);
        }
        let mut settings: BTreeMap<Arc<str>, TopicSettings> = BTreeMap::new();
        let is_archive_changed =
            |key: &Key| delta.is_none_or(|delta| delta.archives_changed.contains(key));
        let concerned = self.select(|key, location| {
            location.directory == directory
                && (is_changed(key)
                    || is_archive_changed(key)
                    || brokers_changed
                    || configured.contains(&location.topic))
        });
        for (key, (location, hosted)) in concerned {
            let partition = image.partition(key.0, key.1);
            if partition.is_none_or(|partition| !partition.replicas.contains(&self.me)) {
                // The metadata does not assign this replica to this broker, but the replica was
                // kept, for example because the metadata is stale. Do not update it.
                continue;
            }
            if configured.contains(&location.topic) || is_archive_changed(&key) {
                let wanted = settings
                    .entry(Arc::clone(&location.topic))
                    .or_insert_with(|| self.settings(image, &location.topic))
                    .clone();
                let now = shell.now();
                shell.with(&hosted, |replica, fx| {
                    replica.set_settings(wanted.terms, now, fx);
                    replica.set_log_config(wanted.log);
                    replica.set_salvage_policy(wanted.salvage);
                    replica.set_archive(wanted.archive, image.remote_log(key.0, key.1), fx);
                });
            }
            let cause = match delta {
                None => "broker startup",
                Some(delta) => delta
                    .leader_causes
                    .get(&key)
                    .map_or("metadata snapshot", String::as_str),
            };
            self.assign(shell, image, key, cause);
        }
    }

    /// Applies changes to mirrors, most of which change no partition's assignment. All replicas are
    /// visited, because the image no longer lists the topics of a deleted mirror.
    fn update_mirror_modes(&self, shell: &S, image: &MetadataImage, directory: DirectoryId) {
        let replicas = self.select(|_, location| location.directory == directory);
        for ((topic_id, index), (_, hosted)) in replicas {
            let mode = MirrorMode::of(image, topic_id, index);
            shell.with(&hosted, |replica, _| replica.set_mirror_mode(mode));
        }
    }

    /// Applies a replica's assignment from the image. `cause` is for logging.
    pub fn assign(&self, shell: &S, image: &MetadataImage, key: Key, cause: &str) {
        let (Some(topic), Some(hosted)) = (image.topic_by_id(key.0), self.get(key)) else {
            return;
        };
        let Some(partition) = topic.partition(key.1) else {
            return;
        };
        let assignment = Assignment::of(image, &topic.name, partition);
        let now = shell.now();
        let (before, after) = shell.with(&hosted, |replica, fx| {
            let before = (replica.is_leader(), replica.leader_hint());
            if let Some(rejoin) = image.mirror_topic(key.0).and_then(|it| it.rejoin(key.1)) {
                replica.set_rejoin(*rejoin);
            }
            replica.set_mirror_mode(MirrorMode::of(image, key.0, key.1));
            let pending = image.pending_restore(key.0, key.1);
            replica.set_restore(image.restored_log(key.0, key.1), pending);
            replica.set_closed(image.is_closed(key.0), image.offset());
            replica.apply(&assignment, now, fx);
            let is_elected = partition.leader == Some(self.me) && replica.leader_hint() != before.1;
            if is_elected && image.dead_letter_groups().next().is_some() {
                replica.await_retention_hold(now);
            }
            let end = end_of(replica.log());
            self.unverified
                .lock()
                .assigned(self.me, key, partition, end);
            (before, (replica.is_leader(), replica.leader_hint()))
        });
        if before != after {
            info!(target: LOGGER, topic = topic.name.as_str(),
                partition = key.1,
                leader = partition.leader.map(|leader| leader.0),
                leader_epoch = partition.leader_epoch.0,
                broker_epoch = image.broker(self.me).map(|me| me.epoch.0),
                leads = after.0,
                cause,
                "a partition's leader changed"
            );
        }
        shell.on_assigned(&hosted, image, partition);
    }
}

/// The topics whose settings may have changed.
enum Configured<'a> {
    All,
    Only(HashSet<&'a str>),
}

impl<'a> Configured<'a> {
    fn of(delta: Option<&'a MetadataDelta>, me: BrokerId) -> Self {
        let Some(delta) =
            delta.filter(|delta| !delta.features_changed && !delta.archive_locations_changed)
        else {
            return Self::All;
        };
        let mut topics = HashSet::new();
        for resource in &delta.configs_changed {
            match resource {
                ConfigResource::Topic(name) => {
                    topics.insert(name.as_str());
                }
                ConfigResource::Broker(id) if *id != me => {}
                ConfigResource::Group(_) => {}
                ConfigResource::ClusterDefault
                | ConfigResource::ControllerFile
                | ConfigResource::Broker(_) => return Self::All,
            }
        }
        if !topics.is_empty() || !delta.topics_removed.is_empty() {
            // These two internal topics are archived whenever any other topic is, so a change to
            // any topic can change their settings.
            topics.extend([CONSUMER_OFFSETS, SHARE_GROUP_STATE]);
        }
        Self::Only(topics)
    }

    fn contains(&self, topic: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(topics) => topics.contains(topic),
        }
    }
}
