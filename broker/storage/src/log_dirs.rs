//! A broker's log directories: their identity, partitions, checkpoints and health.
//!
//! Each directory is held with an exclusive lock. The clean shutdown marker is deleted as soon as
//! it is read (KAFKA-10471). A directory's failure affects only its own partitions, which are never
//! moved automatically.
//!
//! Invariant: damage found at startup is found again by every later startup, until the controller
//! has been informed.

mod deleted;
pub(crate) mod kafka;
mod lost_journal;
mod restore;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kuorum_protocol::{DirectoryId, Now, Offset, PartitionIndex, QuorumId, Timestamp, TopicId};
use parking_lot::Mutex;
use thiserror::Error;

use crate::checkpoint::checksummed::{self, Contents};
use crate::checkpoint::mark::{FLOOR, START};
use crate::checkpoint::{
    CLEANED, HIGH_WATERMARKS, LOG_STARTS, OffsetLine, PARTITION_METADATA, RECOVERY_POINTS,
    offsets_from_text, offsets_to_text, write_atomically,
};
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile, Entry};
use crate::disk::health::DirHealth;
use crate::error::{LogError, StorageFailure};
use crate::journal::{ALL_SEGMENTS, JOURNAL, Journal, MAX_COMMITS};
use crate::log::{CheckpointedState, Log};
use crate::meta_properties::{META_PROPERTIES, MetaProperties, has_journal_version};
use crate::partition_metadata::{partition_metadata, topic_id_of};
use crate::recovery::Recovery;
use crate::salvage::SALVAGE;

pub use restore::RestorableLog;

/// The lock file that a running process holds.
const LOCK: &str = ".lock";
/// The clean shutdown marker.
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// A Kuorum-specific file with the kernel boot id under which the directory was last used.
const BOOT_ID: &str = ".boot-id";
const BOOT_ID_HEAD: &str = "kuorum boot-id 1";
/// The file that holds the id of the controller quorum that the directory's logs belong to. It is
/// followed by the ids of that quorum's predecessors, the earlier quorums that cluster recoveries
/// replaced, one per line. Older releases ignore the file.
const QUORUM_ID: &str = "quorum-id";
/// The file that holds the last list of controllers that the broker knew. Older releases ignore the
/// file.
const QUORUM_VOTERS: &str = "quorum-voters";
/// The suffix of a partition directory that is being deleted.
const DELETED: &str = "-delete";
/// The suffix of a partition directory that is kept until an operator removes it.
const STRAY: &str = "-stray";
/// The maximum file name length.
const MAX_NAME_BYTES: usize = 255;

/// A partition found in a directory.
#[derive(Clone, Debug)]
pub struct FoundLog<D: Dir> {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The topic's id, from partition.metadata; `None` if the file is missing or damaged.
    pub topic_id: Option<TopicId>,
    /// The log directory that contains it.
    pub directory: DirectoryId,
    /// The partition's own directory.
    pub dir: D,
    /// The partition's checkpointed state.
    pub known: CheckpointedState,
}

/// A stray log: a partition's log that still holds records but is no longer in use. It stays on
/// disk until an operator removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    /// The path of the stray log's directory.
    pub path: String,
    /// The topic's id; `None` if partition.metadata is missing or damaged.
    pub topic_id: Option<TopicId>,
}

/// Why the log directories could not be opened.
#[derive(Debug, Error)]
pub enum LogDirsError {
    /// Another process holds the directory's lock.
    #[error("{path} is in use by another process")]
    Locked {
        /// The directory.
        path: String,
    },
    /// The directory has no `meta.properties`.
    #[error("{path} is not formatted")]
    Unformatted {
        /// The directory.
        path: String,
    },
    /// The directory belongs to another cluster, node or quorum.
    #[error("{path} cannot be used: {reason}")]
    Foreign {
        /// The directory.
        path: String,
        /// A description of the mismatch.
        reason: String,
    },
    /// The directory's `meta.properties` cannot be parsed.
    #[error("{path} cannot be used: {reason}")]
    Damaged {
        /// The directory.
        path: String,
        /// A description of the problem in the file.
        reason: String,
    },
    /// A partition's directory is a symbolic link that leads nowhere.
    #[error(
        "{path} is a symbolic link whose target is missing; mount or restore the target, or remove \
         the link to fetch the partition from another replica"
    )]
    BrokenLink {
        /// The link.
        path: String,
    },
    /// No directory is usable.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
}

/// The maximum number of partitions without a log for which a requested log directory is
/// remembered.
const MAX_PREFERENCES: usize = 10_000;

/// The log directories of one broker.
#[derive(Debug)]
pub struct LogDirs<D: Dir> {
    directories: Vec<Directory<D>>,
    /// Whether some configured directory could not be read at startup.
    some_unreadable: bool,
    found: Vec<FoundLog<D>>,
    /// Whether the controller has been told which logs were found damaged at startup.
    settled: AtomicBool,
    /// Whether checkpoints are written with a checksum.
    has_checksums: AtomicBool,
    /// A counter that makes the names of deleted directories unique.
    deletions: AtomicU64,
    /// The preferred directory of partitions that have no log yet.
    preferred: Mutex<BTreeMap<(String, PartitionIndex), DirectoryId>>,
}

#[derive(Debug)]
struct Directory<D: Dir> {
    dir: D,
    id: DirectoryId,
    /// The controller quorum id that the directory recorded when it was opened, followed by the ids
    /// of the earlier quorums that cluster recoveries replaced.
    quorum_ids: Vec<QuorumId>,
    health: Arc<DirHealth>,
    journal: Arc<Journal<D>>,
    /// Whether the journal was damaged after a reboot, so that any log may lack flushed records.
    has_lost_journal: bool,
    was_clean: bool,
    same_boot: bool,
    /// Held while creating or renaming a partition directory.
    names: Mutex<()>,
    /// Partitions whose log was found here and has not been opened yet.
    unopened: Mutex<BTreeSet<String>>,
    /// The number of partitions in this directory.
    partitions: AtomicU64,
    /// For each checkpoint file, the partitions that may have a line in it on disk. This is tracked
    /// so that a new log with the same topic name and partition does not inherit an old log's
    /// checkpointed offsets.
    listed: Mutex<ListedByFile>,
    /// The paths of the files that were found damaged, and were rebuilt or will be.
    rebuilt: Mutex<BTreeSet<String>>,
    /// The directories of deleted logs, with the time until which each is kept.
    deleted: Mutex<BTreeSet<(Timestamp, String)>>,
    _lock: Option<D::Lock>,
}

/// The partitions for which a checkpoint has a non-zero offset.
type Listed = BTreeSet<(String, PartitionIndex)>;
/// The partitions listed in each checkpoint, by file name.
type ListedByFile = BTreeMap<&'static str, Listed>;

fn listed_partitions(name: &str, lines: &[OffsetLine]) -> Listed {
    // Do not track the partitions in `cleaner-offset-checkpoint`. An offset in that file may belong
    // to an earlier topic of the same name. That is harmless, because the offset is capped at the
    // log's flushed end when the log is opened.
    let says_something = lines
        .iter()
        .filter(|(_, _, offset)| offset.0 > 0 && name != CLEANED);
    says_something
        .map(|(topic, partition, _)| (topic.clone(), *partition))
        .collect()
}

/// The result of reading one log directory: its contents, or the reason that it is rejected.
type Read<D> = Result<(Directory<D>, Vec<FoundLog<D>>), LogDirsError>;

/// A log that was renamed for deletion and is waiting to be removed.
#[derive(Debug)]
#[must_use = "the log's files still exist"]
pub struct PendingDeletion {
    directory: DirectoryId,
    /// The name of the renamed directory.
    pub name: String,
}

impl<D: Dir> LogDirs<D> {
    /// Opens, locks and reads `dirs`. Any unformatted, foreign or locked directory fails the whole
    /// call. A directory with an I/O error is left offline, but at least one must be usable.
    ///
    /// # Errors
    /// `Locked`, `Unformatted`, `Foreign`, `Damaged`; `Storage` if no directory works.
    pub fn open(dirs: Vec<D>, cluster_id: &str, node_id: i32) -> Result<Self, LogDirsError> {
        let mut directories: Vec<Directory<D>> = Vec::new();
        let mut found: Vec<FoundLog<D>> = Vec::new();
        let mut broken: Option<StorageFailure> = None;
        for dir in dirs {
            match read_directory(&dir, cluster_id, node_id) {
                Ok(read) => {
                    let (directory, logs) = read?;
                    directories.push(directory);
                    found.extend(logs);
                }
                Err(cause) => {
                    let failure = StorageFailure::new(dir.path(), "open", cause);
                    tracing::error!(%failure, "a log directory is offline");
                    broken.get_or_insert(failure);
                }
            }
        }
        if directories.is_empty() {
            let cause = io::Error::new(io::ErrorKind::NotFound, "no log directory is configured");
            let nothing = StorageFailure::new("log.dirs".to_owned(), "open", cause);
            return Err(broken.unwrap_or(nothing).into());
        }
        check_one_quorum(&directories)?;
        Ok(Self {
            directories,
            some_unreadable: broken.is_some(),
            found,
            settled: AtomicBool::new(false),
            has_checksums: AtomicBool::new(false),
            deletions: AtomicU64::new(0),
            preferred: Mutex::default(),
        })
    }

    /// Notes that the controller knows which logs were found damaged, so that checkpoints may now
    /// describe the logs' current state. No checkpoint may be written earlier, or a log that lost
    /// data would appear intact after another restart.
    pub fn settle(&self) {
        if self.settled.swap(true, Ordering::AcqRel) {
            return;
        }
        for directory in &self.directories {
            if directory.has_lost_journal
                && directory.health.check().is_ok()
                && let Err(cause) = lost_journal::set_aside(&directory.dir)
            {
                directory.fail("rename the damaged journal", cause);
            }
            // After this, a start no longer finds the journal damaged.
            if directory.journal.stop(1).is_ok()
                && let Err(cause) = keep_boot_id(&directory.dir)
            {
                // Take the directory offline. The error is returned by the next operation that uses
                // it.
                directory.fail("record the boot id", cause);
            }
        }
    }

    /// Returns the quorum id that the directories recorded when they were opened.
    pub fn quorum_id(&self) -> Option<QuorumId> {
        self.quorum_ids().first().copied()
    }

    /// Returns [`Self::quorum_id`], followed by the ids of the earlier controller quorums that
    /// cluster recoveries replaced.
    pub fn quorum_ids(&self) -> &[QuorumId] {
        latest_quorum(&self.directories).map_or(&[], |directory| &directory.quorum_ids)
    }

    /// Writes the controller quorum's `id`, and the ids of the earlier quorums that it replaced
    /// (`predecessors`), to each directory that does not record `id` yet. A directory in which this
    /// fails goes offline.
    pub fn record_quorum_id(&self, id: QuorumId, predecessors: &BTreeSet<QuorumId>) {
        // Also keep the quorum ids that this broker had recorded. `predecessors` may lack them if
        // the broker joined the cluster recovery late. They are needed to recognize a directory
        // that is offline now and later returns with an old id.
        let mut earlier = predecessors.clone();
        earlier.extend(self.quorum_ids().iter().filter(|known| **known != id));
        let lines = [id].into_iter().chain(earlier).map(|id| format!("{id}\n"));
        let text: String = lines.collect();
        let is_outdated = |directory: &&Directory<D>| directory.quorum_ids.first() != Some(&id);
        for directory in self.responsive().filter(is_outdated) {
            if let Err(cause) = write_atomically(&directory.dir, QUORUM_ID, text.as_bytes()) {
                directory.fail("record the quorum id", cause);
            }
        }
    }

    /// Returns the list of controller voters that [`Self::save_voters`] last wrote, once for each
    /// directory that can be read.
    pub fn saved_voters(&self) -> Vec<Vec<u8>> {
        let read = |it: &Directory<D>| it.dir.read_file(QUORUM_VOTERS).ok().flatten();
        self.responsive().filter_map(read).collect()
    }

    /// Saves the list of the quorum's voters in every directory. The list is only a hint, so a
    /// failure takes no directory offline.
    pub fn save_voters(&self, bytes: &[u8]) {
        for Directory { dir, .. } in self.responsive() {
            if let Err(cause) = write_atomically(dir, QUORUM_VOTERS, bytes) {
                tracing::warn!(dir = dir.path(), %cause, "cannot save the quorum's voters");
            }
        }
    }

    /// Lists the stray logs (no longer used, but kept until an operator removes them) that hold
    /// records, in the online directories.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn strays(&self) -> io::Result<Vec<Stray>> {
        let mut strays = Vec::new();
        for directory in self.responsive() {
            for entry in directory.dir.list()? {
                let dir = directory.dir.subdirectory(&entry.name);
                if entry.is_dir && entry.name.ends_with(STRAY) && has_records(&dir) {
                    let (path, topic_id) = (dir.path(), topic_id_of(&dir)?);
                    strays.push(Stray { path, topic_id });
                }
            }
        }
        Ok(strays)
    }

    /// Returns the directories that are neither failed nor hung.
    fn responsive(&self) -> impl Iterator<Item = &Directory<D>> {
        let directories = self.directories.iter();
        directories.filter(|directory| directory.health.check().is_ok() && !directory.dir.is_hung())
    }

    /// Returns whether the controller has been told which logs were found damaged at startup, as
    /// recorded by [`Self::settle`].
    pub fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Acquire)
    }

    /// Creates `dir` if necessary and writes its `meta.properties`. An existing file is kept if it
    /// matches this cluster and node.
    ///
    /// # Errors
    /// `Foreign` if it has another identity; `Storage`.
    pub fn format(
        dir: &D,
        cluster_id: &str,
        node_id: i32,
        directory_id: DirectoryId,
    ) -> Result<(), LogDirsError> {
        let io = |cause| StorageFailure::new(dir.path(), "format", cause);
        dir.create().map_err(io)?;
        if let Some(bytes) = dir.read_file(META_PROPERTIES).map_err(io)? {
            return identity(dir.path(), &bytes, cluster_id, node_id).map(|_| ());
        }
        let meta = MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id,
            directory_id,
        };
        write_atomically(dir, META_PROPERTIES, meta.to_text().as_bytes()).map_err(io)?;
        Ok(dir.sync_parent().map_err(io)?)
    }

    /// Returns every log found at startup, opened or not. A partition may have several.
    pub fn found(&self) -> &[FoundLog<D>] {
        &self.found
    }

    /// Returns the id of each directory that could be read, and whether it is still online.
    pub fn directories(&self) -> Vec<(DirectoryId, bool)> {
        self.directories
            .iter()
            .map(|directory| (directory.id, directory.health.check().is_ok()))
            .collect()
    }

    /// Returns each directory with its id.
    pub fn roots(&self) -> impl Iterator<Item = (DirectoryId, &D)> {
        self.directories
            .iter()
            .map(|directory| (directory.id, &directory.dir))
    }

    /// Returns a directory's journal.
    pub fn journal(&self, directory: DirectoryId) -> Option<&Arc<Journal<D>>> {
        Some(&self.directory(directory).ok()?.journal)
    }

    /// Returns whether a log that the metadata assigns to `directory` may be merely offline, rather
    /// than lost. That is the case if the directory has failed. It is also the case if the
    /// directory's id is unknown, and could belong to a directory that was unreadable at startup.
    pub fn may_be_offline(&self, directory: DirectoryId) -> bool {
        let mut known = self.directories().into_iter();
        match known.find(|(known, _)| *known == directory) {
            Some((_, works)) => !works,
            None => self.some_unreadable && directory != DirectoryId::LOST,
        }
    }

    /// Returns whether every configured directory is online.
    pub fn all_online(&self) -> bool {
        !self.some_unreadable && self.directories().iter().all(|(_, works)| *works)
    }

    /// Returns the directories that have failed since startup, with their errors.
    pub fn failed(&self) -> Vec<(DirectoryId, StorageFailure)> {
        let failed =
            |directory: &Directory<D>| Some((directory.id, directory.health.check().err()?));
        self.directories.iter().filter_map(failed).collect()
    }

    /// Returns the id of the directory at `path` and whether it is online, or `None` if it could
    /// not be read at startup.
    pub fn directory_at(&self, path: &str) -> Option<(DirectoryId, bool)> {
        let found = self
            .directories
            .iter()
            .find(|directory| directory.dir.path() == path)?;
        Some((found.id, found.health.check().is_ok()))
    }

    /// Returns the salvage directory (see [`crate::salvage`]) of each online log directory, whether
    /// or not it exists yet.
    pub fn salvage_dirs(&self) -> Vec<(DirectoryId, D)> {
        self.directories
            .iter()
            .filter(|directory| directory.health.check().is_ok())
            .map(|directory| (directory.id, directory.dir.subdirectory(SALVAGE)))
            .collect()
    }

    /// Returns why a directory is offline, or `None` if it is online or unknown.
    pub fn failure(&self, directory: DirectoryId) -> Option<StorageFailure> {
        self.directory(directory).ok()?.health.check().err()
    }

    /// Returns whether every directory was shut down cleanly.
    pub fn was_clean(&self) -> bool {
        self.directories.iter().all(|directory| directory.was_clean)
    }

    /// Returns whether the page cache cannot have lost data: each directory was either shut down
    /// cleanly or last used since the machine booted.
    pub fn same_boot(&self) -> bool {
        self.directories.iter().all(|directory| directory.same_boot)
    }

    /// Opens a log that was found.
    ///
    /// # Errors
    /// As `Log::open`.
    pub fn open_log(
        &self,
        found: &FoundLog<D>,
        config: LogConfig,
        now: Now,
    ) -> Result<(Log<D>, Recovery), LogError> {
        let directory = self.directory(found.directory)?;
        let health = Arc::clone(&directory.health);
        let known = directory.check_start(found);
        let known = known.map_err(|cause| directory.fail("open", cause))?;
        let dir = found.dir.clone().pinned_in(&directory.dir);
        let (mut log, mut recovery) = Log::open_in(dir, config, known, now, health)?;
        for name in &recovery.rebuilt {
            directory.note_rebuilt(&found.dir, name);
        }
        let name = directory_name(&found.topic, found.partition);
        let was_moved_from = |other: &Directory<D>| {
            !other.same_boot
                && found
                    .topic_id
                    .is_some_and(|id| other.journal.has_skipped(&name, id))
        };
        if directory.has_lost_journal || self.directories.iter().any(was_moved_from) {
            recovery
                .corruption
                .get_or_insert(lost_journal::damage(log.end_offset()));
        }
        if let Some(topic_id) = found.topic_id {
            log.use_journal(&directory.journal, &name, topic_id);
        }
        directory.unopened.lock().remove(&name);
        Ok((log, recovery))
    }

    /// Replaces a damaged or missing `partition.metadata`.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn restore_topic_id(&self, found: &FoundLog<D>, id: TopicId) -> Result<(), LogError> {
        let directory = self.directory(found.directory)?;
        write_atomically(
            &found.dir,
            PARTITION_METADATA,
            partition_metadata(id).as_bytes(),
        )
        .map_err(|cause| directory.fail("restore a topic id", cause))?;
        directory.note_rebuilt(&found.dir, PARTITION_METADATA);
        Ok(())
    }

    /// Returns the paths of files that this process found damaged and replaced.
    pub fn rebuilt_files(&self) -> Vec<String> {
        let directories = self.directories.iter();
        directories
            .flat_map(|it| {
                let journal = it
                    .journal
                    .was_damaged()
                    .then(|| format!("{}/{JOURNAL}", it.dir.path()));
                it.rebuilt.lock().clone().into_iter().chain(journal)
            })
            .collect()
    }

    /// Sets whether checkpoints are written with a checksum.
    pub fn set_checksums(&self, is_on: bool) {
        self.has_checksums.store(is_on, Ordering::Relaxed);
    }

    /// Sets the directory in which a partition's log will be created. The preference is kept in
    /// memory only. Returns `false` if too many are stored.
    pub fn prefer(&self, topic: &str, partition: PartitionIndex, directory: DirectoryId) -> bool {
        let mut preferred = self.preferred.lock();
        let key = (topic.to_owned(), partition);
        let has_room = preferred.len() < MAX_PREFERENCES || preferred.contains_key(&key);
        if has_room {
            preferred.insert(key, directory);
        }
        has_room
    }

    /// Chooses the log directory for a new log, without doing any I/O. Returns `None` if every
    /// directory is offline.
    ///
    /// The preferred directory ([`Self::prefer`]) is chosen unless its disk hangs. Otherwise the
    /// directory with the fewest partitions is chosen, avoiding hung and full disks. `planned`
    /// returns the number of logs that are about to be created in a directory.
    pub fn choose(
        &self,
        topic: &str,
        partition: PartitionIndex,
        planned: impl Fn(DirectoryId) -> u64,
    ) -> Option<DirectoryId> {
        let working = self.directories.iter();
        let working = working.filter(|directory| directory.health.check().is_ok());
        let preferred = self.preferred.lock().remove(&(topic.to_owned(), partition));
        let rank = |directory: &&Directory<D>| {
            let partitions = directory.partitions.load(Ordering::Relaxed) + planned(directory.id);
            let is_hung = directory.dir.is_hung();
            let is_full = directory.dir.space_level() >= crate::SpaceLevel::Full;
            (
                is_hung,
                Some(directory.id) != preferred,
                is_full,
                partitions,
            )
        };
        working.min_by_key(rank).map(|directory| directory.id)
    }

    /// Creates a log in the directory that [`Self::choose`] returns.
    ///
    /// # Errors
    /// `Storage`, if the log cannot be created or every directory is offline.
    pub fn create_log(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        config: LogConfig,
        now: Now,
    ) -> Result<(DirectoryId, Log<D>), LogError> {
        let chosen = self.choose(topic, partition, |_| 0);
        let directory = chosen.unwrap_or(self.directories[0].id);
        let log = self.create_log_in(directory, topic, partition, topic_id, config, now)?;
        Ok((directory, log))
    }

    /// Creates a new partition's directory and opens its empty log. The log becomes durable with
    /// its first flush ([`Log::is_named`]).
    ///
    /// # Errors
    /// `Storage`.
    pub fn create_log_in(
        &self,
        directory: DirectoryId,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        config: LogConfig,
        now: Now,
    ) -> Result<Log<D>, LogError> {
        let directory = self.directory(directory)?;
        directory.health.check()?;
        let key = (topic.to_owned(), partition);
        let name = directory_name(topic, partition);
        let is_told_of = {
            let listed = directory.listed.lock();
            listed.values().any(|listed| listed.contains(&key))
        };
        let made = self.make_partition(directory, &name, topic_id, is_told_of);
        let dir = made.map_err(|cause| match cause.kind() {
            // The log already exists. That is the caller's mistake and not a disk fault, so the
            // directory stays online.
            io::ErrorKind::AlreadyExists => {
                StorageFailure::new(directory.dir.path(), "create a log", cause)
            }
            _ => directory.fail("create a log", cause),
        })?;
        let health = Arc::clone(&directory.health);
        let dir = dir.pinned_in(&directory.dir);
        let (mut log, _) = Log::open_in(dir, config, CheckpointedState::default(), now, health)?;
        log.use_journal(&directory.journal, &name, topic_id);
        directory.partitions.fetch_add(1, Ordering::Relaxed);
        Ok(log)
    }

    fn make_partition(
        &self,
        directory: &Directory<D>,
        name: &str,
        topic_id: TopicId,
        is_told_of: bool,
    ) -> io::Result<D> {
        let dir = directory.dir.subdirectory(name);
        let _names = directory.names.lock();
        if dir.exists()? {
            self.rename_conflicting(directory, name, topic_id)?;
        }
        // Deleting a log leaves its entries in the journal, so that it costs no syncs.
        directory.journal.release(name, ALL_SEGMENTS)?;
        dir.create()?;
        if is_told_of {
            // The checkpoint files still hold the offsets of an earlier log with this name.
            // Override them by writing two files into the new log's directory, which tell recovery
            // that nothing is flushed and that the log starts at zero.
            FLOOR.write(&dir, Offset::ZERO)?;
            START.write(&dir, Offset::ZERO)?;
        }
        let metadata = dir.create_file(PARTITION_METADATA)?;
        metadata.write_at(partition_metadata(topic_id).as_bytes(), 0)?;
        Ok(dir)
    }

    /// Moves an existing directory called `name` out of the way by giving it the `-stray` suffix.
    /// It is not deleted, since nothing here shows that its topic was deleted. Fails if it has the
    /// same topic id, because that log should have been opened rather than created.
    fn rename_conflicting(
        &self,
        directory: &Directory<D>,
        name: &str,
        topic_id: TopicId,
    ) -> io::Result<()> {
        match topic_id_of(&directory.dir.subdirectory(name))? {
            Some(known) if known == topic_id => Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                format!("{name} holds this partition's log already"),
            )),
            _ => {
                directory.journal.release(name, ALL_SEGMENTS)?;
                let stray = self.unused_name(directory, name, STRAY)?;
                tracing::warn!(
                    name,
                    stray,
                    "an existing log directory has the name of a new log; renamed it to a stray"
                );
                directory.dir.rename(name, &stray)?;
                directory.dir.sync()
            }
        }
    }

    /// The fast half of a deletion: renames the log's directory, so that a new log can use the
    /// name. Returns `None` if there is no such log, for example because a recreated topic has
    /// taken the name.
    ///
    /// A caller that still has the log open may read it but must not write. The next startup
    /// removes any files that remain.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn rename_for_deletion(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        directory: DirectoryId,
    ) -> Result<Option<PendingDeletion>, LogError> {
        let renamed = self.rename_with_suffix(topic, partition, topic_id, directory, DELETED)?;
        Ok(renamed.map(|name| PendingDeletion { directory, name }))
    }

    /// Takes a log out of use by giving its directory the `-stray` suffix. Kuorum never deletes
    /// such a directory, because it may hold the only copy of its records. Returns the new
    /// directory name, or `None` if there is no such log.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn rename_to_stray(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        directory: DirectoryId,
    ) -> Result<Option<String>, LogError> {
        let renamed = self.rename_with_suffix(topic, partition, topic_id, directory, STRAY)?;
        let directory = self.directory(directory)?;
        let synced = directory.dir.sync();
        synced.map_err(|cause| directory.fail("rename a log to a stray", cause))?;
        Ok(renamed)
    }

    fn rename_with_suffix(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        directory: DirectoryId,
        ending: &str,
    ) -> Result<Option<String>, LogError> {
        let directory = self.directory(directory)?;
        directory.health.check()?;
        let name = directory_name(topic, partition);
        let renamed = self.rename_log(directory, &name, topic_id, ending);
        let renamed = renamed.map_err(|cause| directory.fail("delete a log", cause))?;
        directory.unopened.lock().remove(&name);
        let one_less = |count: u64| Some(count.saturating_sub(1));
        let _ = directory
            .partitions
            .try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        Ok(renamed)
    }

    /// The slow half of a deletion: removes the renamed log's files.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn finish_deletion(&self, deletion: &PendingDeletion) -> Result<(), LogError> {
        let directory = self.directory(deletion.directory)?;
        let removed = directory
            .dir
            .sync()
            .and_then(|()| deleted::remove(&directory.dir, &deletion.name));
        Ok(removed.map_err(|cause| directory.fail("delete a log", cause))?)
    }

    /// Renames a log's directory if it belongs to `topic_id`, so that the log disappears atomically
    /// however long its removal takes.
    fn rename_log(
        &self,
        directory: &Directory<D>,
        name: &str,
        topic_id: TopicId,
        ending: &str,
    ) -> io::Result<Option<String>> {
        let _names = directory.names.lock();
        let dir = directory.dir.subdirectory(name);
        if !dir.exists()? || topic_id_of(&dir)? != Some(topic_id) {
            return Ok(None);
        }
        if ending == STRAY {
            // Replay would not find the log under its new name.
            directory.journal.release(name, ALL_SEGMENTS)?;
        }
        let unused = self.unused_name(directory, name, ending)?;
        directory.dir.rename(name, &unused)?;
        Ok(Some(unused))
    }

    fn unused_name(
        &self,
        directory: &Directory<D>,
        name: &str,
        ending: &str,
    ) -> io::Result<String> {
        loop {
            let tail = format!(
                ".{}{ending}",
                self.deletions.fetch_add(1, Ordering::Relaxed)
            );
            let head: String = name.chars().take(MAX_NAME_BYTES - tail.len()).collect();
            let unused = head + &tail;
            if !directory.dir.subdirectory(&unused).exists()? {
                return Ok(unused);
            }
        }
    }

    /// Writes `recovery-point-offset-checkpoint` of one directory.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn checkpoint_recovery_points(
        &self,
        directory: DirectoryId,
        points: &[OffsetLine],
    ) -> Result<(), LogError> {
        self.checkpoint(directory, RECOVERY_POINTS, points)
    }

    /// Writes `log-start-offset-checkpoint` of one directory.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn checkpoint_log_starts(
        &self,
        directory: DirectoryId,
        starts: &[OffsetLine],
    ) -> Result<(), LogError> {
        self.checkpoint(directory, LOG_STARTS, starts)
    }

    /// Writes `replication-offset-checkpoint` of one directory. The caller must cap each high
    /// watermark at its log's flushed end. Recovery treats everything below that offset as flushed,
    /// and would otherwise mistake a write that a crash interrupted for corruption.
    ///
    /// # Errors
    ///
    /// `Storage`; the directory is then offline.
    pub fn checkpoint_high_watermarks(
        &self,
        directory: DirectoryId,
        marks: &[OffsetLine],
    ) -> Result<(), LogError> {
        self.checkpoint(directory, HIGH_WATERMARKS, marks)
    }

    /// Writes `cleaner-offset-checkpoint` of one directory.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn checkpoint_cleaned(
        &self,
        directory: DirectoryId,
        cleaned: &[OffsetLine],
    ) -> Result<(), LogError> {
        self.checkpoint(directory, CLEANED, cleaned)
    }

    fn checkpoint(
        &self,
        directory: DirectoryId,
        name: &'static str,
        lines: &[OffsetLine],
    ) -> Result<(), LogError> {
        let directory = self.directory(directory)?;
        directory.health.check()?;
        let names = listed_partitions(name, lines);
        let (text, has_checksums) = (
            offsets_to_text(lines),
            self.has_checksums.load(Ordering::Relaxed),
        );
        let written = checksummed::write(&directory.dir, name, text.as_bytes(), has_checksums);
        let mut listed = directory.listed.lock();
        let listed = listed.entry(name).or_default();
        match &written {
            Ok(()) => *listed = names,
            // After a failed write, the checkpoint file on disk may be either the old or the new
            // version, so assume that it may list the partitions of both.
            Err(_) => listed.extend(names),
        }
        Ok(written.map_err(|cause| directory.fail("write a checkpoint", cause))?)
    }

    /// Writes the clean shutdown marker in each log directory that qualifies. Every log must have
    /// been closed and every checkpoint written.
    ///
    /// A failed directory gets no marker. A directory that was clean at startup gets its marker
    /// again. Any other directory gets a marker only if all its logs were opened (KAFKA-15375) and
    /// the controller has been told which logs were found damaged.
    ///
    /// # Errors
    ///
    /// `Storage`.
    pub fn close(self) -> Result<(), LogError> {
        for directory in &self.directories {
            let all_opened = directory.unopened.lock().is_empty();
            let is_clean = directory.was_clean || (all_opened && self.is_settled());
            if directory.health.check().is_err() || !is_clean {
                continue;
            }
            directory.journal.stop(MAX_COMMITS)?;
            let mark = b"{\"version\":0,\"brokerEpoch\":-1}\n";
            write_atomically(&directory.dir, CLEAN_SHUTDOWN, mark)
                .map_err(|cause| directory.fail("write the clean shutdown marker", cause))?;
        }
        Ok(())
    }

    fn directory(&self, id: DirectoryId) -> Result<&Directory<D>, StorageFailure> {
        let mut directories = self.directories.iter();
        let found = directories.find(|directory| directory.id == id);
        found.ok_or_else(|| {
            let cause = io::Error::new(io::ErrorKind::NotFound, "no such log directory");
            StorageFailure::new(id.to_string(), "find the directory", cause)
        })
    }
}

impl<D: Dir> Directory<D> {
    fn note_rebuilt(&self, dir: &D, name: &str) {
        let path = format!("{}/{name}", dir.path());
        tracing::warn!(path, "a damaged or outdated file is rebuilt");
        self.rebuilt.lock().insert(path);
    }

    fn fail(&self, what: &'static str, cause: io::Error) -> StorageFailure {
        let failure = StorageFailure::new(self.dir.path(), what, cause);
        self.health.fail(&failure);
        failure
    }
}

/// Parses a directory's `meta.properties` and checks that it belongs to this cluster and node.
fn identity(
    path: String,
    bytes: &[u8],
    cluster_id: &str,
    node_id: i32,
) -> Result<MetaProperties, LogDirsError> {
    let meta = match MetaProperties::from_text(&String::from_utf8_lossy(bytes)) {
        Ok(meta) => meta,
        Err(reason) => return Err(LogDirsError::Damaged { path, reason }),
    };
    match meta.verify(cluster_id, node_id) {
        Ok(()) => Ok(meta),
        Err(reason) => Err(LogDirsError::Foreign { path, reason }),
    }
}

fn read_directory<D: Dir>(dir: &D, cluster_id: &str, node_id: i32) -> io::Result<Read<D>> {
    let path = dir.path();
    if !dir.exists()? {
        return Ok(Err(LogDirsError::Unformatted { path }));
    }
    let Some(meta) = dir.read_file(META_PROPERTIES)? else {
        return Ok(Err(LogDirsError::Unformatted { path }));
    };
    // Report an unreadable `meta.properties` as a disk error, which takes only this directory
    // offline. Parsing it would give a wrong identity, which keeps the whole broker from starting.
    crate::disk::bad_blocks::ensure_readable(&meta)?;
    let has_journal = has_journal_version(&String::from_utf8_lossy(&meta));
    let meta = match identity(path.clone(), &meta, cluster_id, node_id) {
        Ok(meta) => meta,
        Err(refused) => return Ok(Err(refused)),
    };
    let Some(lock) = dir.lock(LOCK)? else {
        return Ok(Err(LogDirsError::Locked { path }));
    };
    if let Some(name) = broken_link(dir)? {
        let path = dir.subdirectory(&name).path();
        return Ok(Err(LogDirsError::BrokenLink { path }));
    }
    let mut was_clean = dir.read_file(CLEAN_SHUTDOWN)?.is_some();
    if was_clean && has_journal {
        // A clean stop removes the journal first, so the marker is left from an older copy.
        take_clean_mark(dir)?;
        was_clean = false;
    }
    let same_boot = was_clean || dir.read_file(BOOT_ID)? == Some(boot_id(dir)?);
    let health = Arc::<DirHealth>::default();
    let journal = Journal::open(
        dir,
        meta.clone(),
        was_clean,
        &deleted::kept(dir)?,
        Arc::clone(&health),
    )?;
    if was_clean {
        // The stored boot id lets the next start detect a reboot, which may have lost unsynced
        // data. After a clean shutdown there is no such data, so the old id can be overwritten now.
        keep_boot_id(dir)?;
        take_clean_mark(dir)?;
    }
    let mut rebuilt = BTreeSet::new();
    let (mut found, listed) =
        find_logs(dir, meta.directory_id, was_clean, same_boot, &mut rebuilt)?;
    if journal.was_damaged() {
        found.iter_mut().try_for_each(lost_journal::distrust)?;
    }
    let openable = found.iter().filter(|found| found.topic_id.is_some());
    let unopened = openable
        .map(|found| directory_name(&found.topic, found.partition))
        .collect();
    let directory = Directory {
        dir: dir.clone(),
        id: meta.directory_id,
        quorum_ids: read_quorum_ids(dir)?,
        health,
        has_lost_journal: journal.was_damaged() && !same_boot,
        journal: Arc::new(journal),
        was_clean,
        same_boot,
        names: Mutex::new(()),
        unopened: Mutex::new(unopened),
        partitions: AtomicU64::new(found.len() as u64),
        listed: Mutex::new(listed),
        rebuilt: Mutex::new(rebuilt),
        deleted: Mutex::new(deleted::find(dir)?),
        _lock: Some(lock),
    };
    Ok(Ok((directory, found)))
}

/// Returns the name of a partition's directory that is listed but cannot be reached.
fn broken_link<D: Dir>(dir: &D) -> io::Result<Option<String>> {
    for Entry { name, is_dir } in dir.list()? {
        if !is_dir && parse_directory_name(&name).is_some() && !dir.subdirectory(&name).exists()? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Durably removes the clean shutdown marker, so that a later crash is not mistaken for a clean
/// shutdown.
fn take_clean_mark<D: Dir>(dir: &D) -> io::Result<()> {
    dir.remove(CLEAN_SHUTDOWN)?;
    dir.sync()
}

/// Returns the contents of the boot id file for the current boot.
fn boot_id<D: Dir>(dir: &D) -> io::Result<Vec<u8>> {
    Ok(format!("{BOOT_ID_HEAD}\n{}\n", dir.boot_id()?).into_bytes())
}

/// Reads the id of the controller quorum that this directory belongs to, and the ids of the earlier
/// quorums that it replaced. A damaged file is treated as missing. Without a stored id, the broker
/// recognizes its quorum by the directory ids or topic ids found on disk. These ids are unique to
/// one cluster, so only that cluster's metadata contains them.
fn read_quorum_ids<D: Dir>(dir: &D) -> io::Result<Vec<QuorumId>> {
    let Some(bytes) = dir.read_file(QUORUM_ID)? else {
        return Ok(Vec::new());
    };
    let text = String::from_utf8_lossy(&bytes);
    // Ids are written as UUIDs. One that is cut to 22 characters would pass for another in base64.
    let ids = text
        .split_whitespace()
        .map(|id| id.parse().ok().map(QuorumId));
    let ids = ids.collect::<Option<Vec<_>>>().unwrap_or_default();
    if ids.is_empty() {
        tracing::warn!(dir = dir.path(), "the damaged file {QUORUM_ID} is ignored");
    }
    Ok(ids)
}

/// Returns the directory with the newest controller quorum id. Each cluster recovery adds an id, so
/// that is the directory that lists the most ids. On a tie, returns the first.
fn latest_quorum<D: Dir>(directories: &[Directory<D>]) -> Option<&Directory<D>> {
    let reversed = directories.iter().rev();
    reversed.max_by_key(|directory| directory.quorum_ids.len())
}

/// Checks that every directory belongs to the same controller quorum, or to an earlier quorum that
/// it replaced. A directory that was offline during a cluster recovery still records the earlier
/// quorum.
fn check_one_quorum<D: Dir>(directories: &[Directory<D>]) -> Result<(), LogDirsError> {
    let Some(latest) = latest_quorum(directories) else {
        return Ok(());
    };
    for directory in directories {
        if let (Some(id), Some(expected)) =
            (directory.quorum_ids.first(), latest.quorum_ids.first())
            && !latest.quorum_ids.contains(id)
        {
            let first = latest.dir.path();
            return Err(LogDirsError::Foreign {
                path: directory.dir.path(),
                reason: format!(
                    "its logs belong to quorum {id}, but those in {first} belong to quorum {expected}"
                ),
            });
        }
    }
    Ok(())
}

/// Records the current boot id if it has changed.
fn keep_boot_id<D: Dir>(dir: &D) -> io::Result<()> {
    let now = boot_id(dir)?;
    match dir.read_file(BOOT_ID)? {
        Some(known) if known == now => Ok(()),
        _ => write_atomically(dir, BOOT_ID, &now),
    }
}

fn find_logs<D: Dir>(
    dir: &D,
    directory: DirectoryId,
    clean: bool,
    same_boot: bool,
    rebuilt: &mut BTreeSet<String>,
) -> io::Result<(Vec<FoundLog<D>>, ListedByFile)> {
    let mut listed = ListedByFile::new();
    let mut read = |name| {
        let lines = read_offsets(dir, name)?.unwrap_or_else(|| {
            tracing::warn!(dir = dir.path(), name, "a damaged checkpoint is ignored");
            rebuilt.insert(format!("{}/{name}", dir.path()));
            Vec::new()
        });
        listed.insert(name, listed_partitions(name, &lines));
        let by_partition = lines
            .into_iter()
            .map(|(topic, partition, offset)| ((topic, partition), offset));
        io::Result::Ok(by_partition.collect::<BTreeMap<_, _>>())
    };
    let recovery_points = read(RECOVERY_POINTS)?;
    let log_starts = read(LOG_STARTS)?;
    let high_watermarks = read(HIGH_WATERMARKS)?;
    let cleaned = read(CLEANED)?;
    let mut found = Vec::new();
    for entry in dir.list()?.into_iter().filter(|entry| entry.is_dir) {
        let Some((topic, partition)) = parse_directory_name(&entry.name) else {
            continue;
        };
        let of = |offsets: &BTreeMap<(String, PartitionIndex), Offset>| {
            offsets
                .get(&(topic.to_owned(), partition))
                .copied()
                .unwrap_or(Offset::ZERO)
        };
        let partition_dir = dir.subdirectory(&entry.name);
        found.push(FoundLog {
            topic: topic.to_owned(),
            partition,
            topic_id: topic_id_of(&partition_dir)?,
            directory,
            dir: partition_dir,
            known: CheckpointedState {
                log_start: of(&log_starts),
                recovery_point: of(&recovery_points),
                high_watermark: of(&high_watermarks),
                cleaned: of(&cleaned),
                clean,
                same_boot,
            },
        });
    }
    Ok((found, listed))
}

/// Reads a checkpoint, or returns `None` if it is damaged. Doing without a checkpoint makes
/// recovery and compaction read more, but loses nothing.
fn read_offsets<D: Dir>(dir: &D, name: &str) -> io::Result<Option<Vec<OffsetLine>>> {
    Ok(match checksummed::read(dir, name)? {
        Contents::Damaged => None,
        Contents::Absent => Some(Vec::new()),
        // Only a checksum can confirm a compacted offset. If it were too high, compaction would
        // remove tombstones and keep the records that they delete.
        Contents::Unchecked(_) if name == CLEANED => Some(Vec::new()),
        Contents::Unchecked(bytes) | Contents::Checked(bytes) => {
            offsets_from_text(&String::from_utf8_lossy(&bytes))
        }
    })
}

/// Returns whether a log has records. Assumes that it does if it cannot be read.
fn has_records<D: Dir>(dir: &D) -> bool {
    let is_written = |entry: &Entry| {
        let segment = entry.name.ends_with(".log");
        segment
            && !dir
                .open(&entry.name)
                .is_ok_and(|file| file.is_empty().unwrap_or(false))
    };
    dir.list()
        .map_or(true, |entries| entries.iter().any(is_written))
}

fn directory_name(topic: &str, partition: PartitionIndex) -> String {
    format!("{topic}-{partition}")
}

fn parse_directory_name(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let digits = !partition.is_empty() && partition.bytes().all(|byte| byte.is_ascii_digit());
    let partition = digits.then(|| partition.parse().ok()).flatten()?;
    (!topic.is_empty()).then_some((topic, partition))
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;
