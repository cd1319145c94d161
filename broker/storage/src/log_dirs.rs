//! The log directories of one broker: whose they are, what lies in them, what is known of it, and
//! which still work.
//! Law: a directory is held by an exclusive lock. The mark of an orderly shutdown is deleted as
//! soon as it is read (KAFKA-10471). What one start found wrong the next one finds again, until the
//! controllers know of it. One directory's failure takes only its own partitions, and nothing moves
//! elsewhere by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kuorum_protocol::{DirectoryId, Now, Offset, PartitionIndex, QuorumId, TopicId};
use parking_lot::Mutex;
use thiserror::Error;

use crate::checkpoint::{
    CLEANED, HIGH_WATERMARKS, LOG_STARTS, OffsetLine, RECOVERY_POINTS, offsets_from_text,
    offsets_to_text, write_atomically,
};
use crate::config::LogConfig;
use crate::dir::{Dir, DirFile, Entry};
use crate::error::{LogError, StorageFailure};
use crate::log::{Known, Log};
use crate::mark::{FLOOR, START};
use crate::meta_properties::{META_PROPERTIES, MetaProperties, id_from_text, id_to_text};
use crate::recovery::Recovery;
use crate::salvage::SALVAGE;

/// The lock that a running process holds.
const LOCK: &str = ".lock";
/// The mark of an orderly shutdown.
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// Which boot of the kernel the directory was last used under: a file of ours.
const BOOT_ID: &str = ".boot-id";
const BOOT_ID_HEAD: &str = "kuorum boot-id 1";
/// The id of the quorum that the directory's logs belong to. Older releases ignore the file.
const QUORUM_ID: &str = "quorum-id";
/// The topic's id, beside a partition's log.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// The ending of a partition's directory that is being deleted.
const DELETED: &str = "-delete";
/// The ending of a partition's directory that is kept until an operator removes it.
const STRAY: &str = "-stray";
/// The longest name that file systems take.
const LONGEST_NAME: usize = 255;

/// Whether a directory still works; shared by every log in it.
#[derive(Debug, Default)]
pub struct DirHealth {
    failure: Mutex<Option<StorageFailure>>,
    failed: AtomicBool,
}

impl DirHealth {
    /// One that has failed already, for a log that ends alone where its directory goes on.
    pub(crate) fn failed(failure: StorageFailure) -> Self {
        Self {
            failure: Mutex::new(Some(failure)),
            failed: AtomicBool::new(true),
        }
    }

    /// # Errors
    /// The failure that took the directory offline.
    pub fn check(&self) -> Result<(), StorageFailure> {
        if !self.failed.load(Ordering::Acquire) {
            return Ok(());
        }
        self.failure.lock().clone().map_or(Ok(()), Err)
    }

    /// Takes the directory offline, for good, unless the failure says nothing about its disk. The
    /// first one is told.
    pub fn fail(&self, failure: &StorageFailure) {
        if failure.is_passing() {
            tracing::warn!(%failure, "something failed that a disk has no part in");
            return;
        }
        let mut known = self.failure.lock();
        if known.is_none() {
            tracing::error!(%failure, "a log directory is offline");
            *known = Some(failure.clone());
            self.failed.store(true, Ordering::Release);
        }
    }
}

/// A partition found in a directory.
#[derive(Clone, Debug)]
pub struct FoundLog<D: Dir> {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The topic's id, from partition.metadata; `None` if the file is missing or damaged.
    pub topic_id: Option<TopicId>,
    /// The directory it lies in.
    pub directory: DirectoryId,
    /// The partition's own directory.
    pub dir: D,
    /// What the checkpoints say of it.
    pub known: Known,
}

/// A log with records that is no longer used, and is kept until an operator removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    /// Its directory.
    pub path: String,
    /// The topic's id; `None` if partition.metadata is missing or damaged.
    pub topic_id: Option<TopicId>,
}

/// Why the log directories could not be opened.
#[derive(Debug, Error)]
pub enum LogDirsError {
    /// Another process holds it.
    #[error("{path} is in use by another process")]
    Locked {
        /// The directory.
        path: String,
    },
    /// It has no meta.properties.
    #[error("{path} is not formatted")]
    Unformatted {
        /// The directory.
        path: String,
    },
    /// It belongs to another cluster or node.
    #[error("{path} cannot be used: {reason}")]
    Foreign {
        /// The directory.
        path: String,
        /// Whose it is.
        reason: String,
    },
    /// Its meta.properties cannot be read.
    #[error("{path} cannot be used: {reason}")]
    Damaged {
        /// The directory.
        path: String,
        /// What is wrong with the file.
        reason: String,
    },
    /// Two logs of the same partition: one of them is stale.
    #[error("{path} and {other} are logs of the same partition")]
    Doubled {
        /// One of them.
        path: String,
        /// The other.
        other: String,
    },
    /// No directory works.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
}

/// So many wishes for places of new logs are remembered.
const PREFERRED_MOST: usize = 10_000;

/// The log directories of one broker.
#[derive(Debug)]
pub struct LogDirs<D: Dir> {
    directories: Vec<Directory<D>>,
    /// Of those that were named some could not be read when the others were opened.
    some_unread: bool,
    found: Vec<FoundLog<D>>,
    /// The controllers know what the opening of the logs found.
    settled: AtomicBool,
    /// Makes the names of deleted directories different.
    deletions: AtomicU64,
    /// Where partitions that have no log yet are to get theirs.
    preferred: Mutex<BTreeMap<(String, PartitionIndex), DirectoryId>>,
}

#[derive(Debug)]
struct Directory<D: Dir> {
    dir: D,
    id: DirectoryId,
    /// The quorum that was recorded when the directory was opened.
    quorum_id: Option<QuorumId>,
    health: Arc<DirHealth>,
    was_clean: bool,
    same_boot: bool,
    /// Held while a partition's directory gets or loses its name.
    names: Mutex<()>,
    /// Partitions whose log was found here and has not been opened yet.
    unopened: Mutex<BTreeSet<String>>,
    /// How many partitions live here.
    partitions: AtomicU64,
    /// What each checkpoint on the disk may name, by its file: a log that is made under such a name
    /// is not the one it tells of.
    told: Mutex<ToldBy>,
    _lock: Option<D::Lock>,
}

/// The partitions that a checkpoint says something of.
type Told = BTreeSet<(String, PartitionIndex)>;
/// The same of each checkpoint, by its file.
type ToldBy = BTreeMap<&'static str, Told>;

fn told_of(name: &str, lines: &[OffsetLine]) -> Told {
    // Nothing is believed for the cleaner's sake: a name in its checkpoint may be that of an
    // earlier topic.
    let says_something = lines
        .iter()
        .filter(|(_, _, offset)| offset.0 > 0 && name != CLEANED);
    says_something
        .map(|(topic, partition, _)| (topic.clone(), *partition))
        .collect()
}

/// What reading one directory gives: what lies in it, or why nobody may use it.
type Read<D> = Result<(Directory<D>, Vec<FoundLog<D>>), LogDirsError>;

/// A log that lost its name and waits to be removed.
#[derive(Debug)]
#[must_use = "its files are still there"]
pub struct PutAside {
    directory: DirectoryId,
    name: String,
}

impl<D: Dir> LogDirs<D> {
    /// Opens, locks and reads `dirs`. A directory that is not formatted, foreign or locked refuses
    /// everything; one whose disk fails is offline, and at least one must work.
    ///
    /// # Errors
    /// `Locked`, `Unformatted`, `Foreign`, `Damaged`, `Doubled`; `Storage` if no directory works.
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
            let cause = io::Error::new(io::ErrorKind::NotFound, "no directory is named");
            let nothing = StorageFailure::new("log.dirs".to_owned(), "open", cause);
            return Err(broken.unwrap_or(nothing).into());
        }
        check_one_quorum(&directories)?;
        let found = without_doubles(found)?;
        Ok(Self {
            directories,
            some_unread: broken.is_some(),
            found,
            settled: AtomicBool::new(false),
            deletions: AtomicU64::new(0),
            preferred: Mutex::default(),
        })
    }

    /// The controllers know which of the logs found are not what they promised to be: from here on
    /// what is kept for the next start may speak of the logs as they are now. Before that no
    /// checkpoint may be written, or a log that lost something would count as whole after another
    /// restart.
    pub fn settle(&self) {
        if self.settled.swap(true, Ordering::AcqRel) {
            return;
        }
        for directory in &self.directories {
            if directory.health.check().is_ok()
                && let Err(cause) = keep_boot_id(&directory.dir)
            {
                // Offline from here on, as whoever uses it next is told.
                directory.fail("note the boot", cause);
            }
        }
    }

    /// The quorum that the directories recorded when they were opened.
    pub fn quorum_id(&self) -> Option<QuorumId> {
        let mut directories = self.directories.iter();
        directories.find_map(|directory| directory.quorum_id)
    }

    /// Records the quorum in the directories that record none. A directory in which this fails
    /// goes offline.
    pub fn record_quorum_id(&self, id: QuorumId) {
        let text = format!("{id}\n");
        for directory in self.responsive().filter(|it| it.quorum_id.is_none()) {
            if let Err(cause) = write_atomically(&directory.dir, QUORUM_ID, text.as_bytes()) {
                directory.fail("record the quorum id", cause);
            }
        }
    }

    /// Lists the strays that hold records, in the directories that work.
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

    /// The directories that have not failed and whose disk answers.
    fn responsive(&self) -> impl Iterator<Item = &Directory<D>> {
        let directories = self.directories.iter();
        directories.filter(|directory| directory.health.check().is_ok() && !directory.dir.hangs())
    }

    /// Whether [`Self::settle`] was called.
    pub fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Acquire)
    }

    /// Gives `dir`, which is made if need be, an identity. One that it has already stays, if it is
    /// this node's.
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

    /// Every partition found, whether its log has been opened or not.
    pub fn found(&self) -> &[FoundLog<D>] {
        &self.found
    }

    /// The ids of the directories that could be read, and whether each still works.
    pub fn directories(&self) -> Vec<(DirectoryId, bool)> {
        self.directories
            .iter()
            .map(|directory| (directory.id, directory.health.check().is_ok()))
            .collect()
    }

    /// The directories themselves.
    pub fn roots(&self) -> impl Iterator<Item = (DirectoryId, &D)> {
        self.directories
            .iter()
            .map(|directory| (directory.id, &directory.dir))
    }

    /// Whether a log that was told to lie in this directory may be whole although it is not open:
    /// the directory has failed, or it may be the one that could not be read when the others were
    /// opened.
    pub fn may_be_offline(&self, directory: DirectoryId) -> bool {
        let mut known = self.directories().into_iter();
        match known.find(|(known, _)| *known == directory) {
            Some((_, works)) => !works,
            None => self.some_unread && directory != DirectoryId::LOST,
        }
    }

    /// Whether every directory that was named works.
    pub fn all_work(&self) -> bool {
        !self.some_unread && self.directories().iter().all(|(_, works)| *works)
    }

    /// The directories that have failed since they were opened, and how.
    pub fn failed(&self) -> Vec<(DirectoryId, StorageFailure)> {
        let failed =
            |directory: &Directory<D>| Some((directory.id, directory.health.check().err()?));
        self.directories.iter().filter_map(failed).collect()
    }

    /// The directory at this path, and whether it still works; `None` if it could not be read when
    /// the others were opened.
    pub fn directory_at(&self, path: &str) -> Option<(DirectoryId, bool)> {
        let found = self
            .directories
            .iter()
            .find(|directory| directory.dir.path() == path)?;
        Some((found.id, found.health.check().is_ok()))
    }

    /// Where each working directory keeps what was set aside before a cut (see [`crate::salvage`]),
    /// whether it exists yet or not.
    pub fn salvage_dirs(&self) -> Vec<(DirectoryId, D)> {
        self.directories
            .iter()
            .filter(|directory| directory.health.check().is_ok())
            .map(|directory| (directory.id, directory.dir.subdirectory(SALVAGE)))
            .collect()
    }

    /// Why a directory is offline; `None` if it works or is not known.
    pub fn failure(&self, directory: DirectoryId) -> Option<StorageFailure> {
        self.directory(directory).ok()?.health.check().err()
    }

    /// Whether every directory was closed in an orderly way.
    pub fn was_clean(&self) -> bool {
        self.directories.iter().all(|directory| directory.was_clean)
    }

    /// Whether the page cache can have lost nothing: every directory was closed in an orderly way,
    /// or the kernel has not booted since it was last used.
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
        let opened = Log::open_in(found.dir.clone(), config, found.known, now, health)?;
        directory
            .unopened
            .lock()
            .remove(&directory_name(&found.topic, found.partition));
        Ok(opened)
    }

    /// Says in which directory the log of a partition is to be made when it is. Kept in memory;
    /// whether it could be.
    pub fn prefer(&self, topic: &str, partition: PartitionIndex, directory: DirectoryId) -> bool {
        let mut preferred = self.preferred.lock();
        let key = (topic.to_owned(), partition);
        let has_room = preferred.len() < PREFERRED_MOST || preferred.contains_key(&key);
        if has_room {
            preferred.insert(key, directory);
        }
        has_room
    }

    /// Makes the directory of a new partition and opens its empty log: where it was said to be
    /// ([`Self::prefer`]), or else in the working directory with the fewest. Both become durable
    /// with the log's first flush ([`Log::is_named`]).
    ///
    /// # Errors
    /// `Storage`, also when no directory works.
    pub fn create_log(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        config: LogConfig,
        now: Now,
    ) -> Result<(DirectoryId, Log<D>), LogError> {
        let working = self
            .directories
            .iter()
            .filter(|directory| directory.health.check().is_ok());
        let key = (topic.to_owned(), partition);
        let preferred = self.preferred.lock().remove(&key);
        let is_preferred = |directory: &Directory<D>| Some(directory.id) == preferred;
        let fewest = |directory: &&Directory<D>| {
            let partitions = directory.partitions.load(Ordering::Relaxed);
            let hangs = directory.dir.hangs();
            (hangs, !is_preferred(directory), partitions)
        };
        let Some(directory) = working.min_by_key(fewest) else {
            let first = &self.directories[0];
            first.health.check()?;
            let cause = io::ErrorKind::NotFound.into();
            return Err(StorageFailure::new(first.dir.path(), "create a log", cause).into());
        };
        let name = directory_name(topic, partition);
        let is_told_of = {
            let told = directory.told.lock();
            told.values().any(|told| told.contains(&key))
        };
        let made = self.make_partition(directory, &name, topic_id, is_told_of);
        let dir = made.map_err(|cause| match cause.kind() {
            // The caller's mistake, not the disk's.
            io::ErrorKind::AlreadyExists => {
                StorageFailure::new(directory.dir.path(), "create a log", cause)
            }
            _ => directory.fail("create a log", cause),
        })?;
        let health = Arc::clone(&directory.health);
        let (log, _) = Log::open_in(dir, config, Known::default(), now, health)?;
        directory.partitions.fetch_add(1, Ordering::Relaxed);
        Ok((directory.id, log))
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
            self.clear_the_way(directory, name, topic_id)?;
        }
        dir.create()?;
        if is_told_of {
            // A checkpoint tells of another log under this name, until the next one is written.
            FLOOR.write(&dir, Offset::ZERO)?;
            START.write(&dir, Offset::ZERO)?;
        }
        let metadata = dir.create_file(PARTITION_METADATA)?;
        let text = format!("version: 0\ntopic_id: {}\n", id_to_text(topic_id.0));
        metadata.write_at(text.as_bytes(), 0)?;
        Ok(dir)
    }

    /// A directory of that name is there already. It becomes a stray, because nothing here says
    /// that its topic was deleted. The same topic's own log should have been opened, not made
    /// again.
    fn clear_the_way(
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
                let stray = self.unused_name(directory, name, STRAY)?;
                tracing::warn!(
                    name,
                    stray,
                    "another log has the name of a new one, and is kept as a stray"
                );
                directory.dir.rename(name, &stray)?;
                directory.dir.sync()
            }
        }
    }

    /// The quick half of a deletion: takes the log's name away, so that a new log may have it.
    /// `None` if there is no such log, as when a later topic of that name has taken it meanwhile.
    /// Whoever still has the log open can go on reading it, but must not write. Whatever is not
    /// removed after that goes at the next start.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn put_aside(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        directory: DirectoryId,
    ) -> Result<Option<PutAside>, LogError> {
        let renamed = self.take_name(topic, partition, topic_id, directory, DELETED)?;
        Ok(renamed.map(|name| PutAside { directory, name }))
    }

    /// Takes a log's name away and keeps its files: nobody may have what is in them. Returns what
    /// the directory is called from now on, `None` if there is no such log. Nothing of ours ever
    /// deletes it.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn put_astray(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        directory: DirectoryId,
    ) -> Result<Option<String>, LogError> {
        let renamed = self.take_name(topic, partition, topic_id, directory, STRAY)?;
        let place = self.directory(directory)?;
        let synced = place.dir.sync();
        synced.map_err(|cause| place.fail("keep a log", cause))?;
        Ok(renamed)
    }

    fn take_name(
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
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        Ok(renamed)
    }

    /// The slow half of a deletion.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn remove_aside(&self, aside: &PutAside) -> Result<(), LogError> {
        let directory = self.directory(aside.directory)?;
        let removed = directory
            .dir
            .sync()
            .and_then(|()| directory.dir.remove_all(&aside.name));
        Ok(removed.map_err(|cause| directory.fail("delete a log", cause))?)
    }

    /// Gone in one step, however long the removal takes.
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
            let head: String = name.chars().take(LONGEST_NAME - tail.len()).collect();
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

    /// Writes `replication-offset-checkpoint` of one directory. A mark above the log's flushed end
    /// would call a torn end damage: pass the lower of the two.
    ///
    /// # Errors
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
        let names = told_of(name, lines);
        let written = write_atomically(&directory.dir, name, offsets_to_text(lines).as_bytes());
        let mut told = directory.told.lock();
        let told = told.entry(name).or_default();
        match &written {
            Ok(()) => *told = names,
            // The old one or the new one.
            Err(_) => told.extend(names),
        }
        Ok(written.map_err(|cause| directory.fail("write a checkpoint", cause))?)
    }

    /// Marks the directories as closed in an orderly way; every log must have been closed and every
    /// checkpoint written. A directory that failed gets no mark. One that was marked before keeps
    /// its mark; another gets none if its logs were not all opened (KAFKA-15375), or if the
    /// controllers never heard what was found in them.
    ///
    /// # Errors
    /// `Storage`.
    pub fn close(self) -> Result<(), LogError> {
        for directory in &self.directories {
            let all_opened = directory.unopened.lock().is_empty();
            let is_clean = directory.was_clean || (all_opened && self.is_settled());
            if directory.health.check().is_err() || !is_clean {
                continue;
            }
            let mark = b"{\"version\":0,\"brokerEpoch\":-1}\n";
            write_atomically(&directory.dir, CLEAN_SHUTDOWN, mark)
                .map_err(|cause| directory.fail("mark the shutdown", cause))?;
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
    fn fail(&self, what: &'static str, cause: io::Error) -> StorageFailure {
        let failure = StorageFailure::new(self.dir.path(), what, cause);
        self.health.fail(&failure);
        failure
    }
}

/// What a directory's meta.properties says, if it is of this node of this cluster.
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
    let meta = match identity(path.clone(), &meta, cluster_id, node_id) {
        Ok(meta) => meta,
        Err(refused) => return Ok(Err(refused)),
    };
    let Some(lock) = dir.lock(LOCK)? else {
        return Ok(Err(LogDirsError::Locked { path }));
    };
    let was_clean = dir.read_file(CLEAN_SHUTDOWN)?.is_some();
    let same_boot = was_clean || dir.read_file(BOOT_ID)? == Some(boot_id(dir)?);
    if was_clean {
        // All of it is on the disk, whichever kernel wrote it.
        keep_boot_id(dir)?;
        take_clean_mark(dir)?;
    }
    let (found, told) = find_logs(dir, meta.directory_id, was_clean, same_boot)?;
    let openable = found.iter().filter(|found| found.topic_id.is_some());
    let unopened = openable
        .map(|found| directory_name(&found.topic, found.partition))
        .collect();
    let directory = Directory {
        dir: dir.clone(),
        id: meta.directory_id,
        quorum_id: read_quorum_id(dir)?,
        health: Arc::default(),
        was_clean,
        same_boot,
        names: Mutex::new(()),
        unopened: Mutex::new(unopened),
        partitions: AtomicU64::new(found.len() as u64),
        told: Mutex::new(told),
        _lock: Some(lock),
    };
    Ok(Ok((directory, found)))
}

/// A crash from here on must not be taken for an orderly shutdown.
fn take_clean_mark<D: Dir>(dir: &D) -> io::Result<()> {
    dir.remove(CLEAN_SHUTDOWN)?;
    dir.sync()
}

/// What the boot's file says of a directory that was last used under this boot of the kernel.
fn boot_id<D: Dir>(dir: &D) -> io::Result<Vec<u8>> {
    Ok(format!("{BOOT_ID_HEAD}\n{}\n", dir.boot_id()?).into_bytes())
}

/// A damaged file counts as none: the broker then recognises its quorum by its topics.
fn read_quorum_id<D: Dir>(dir: &D) -> io::Result<Option<QuorumId>> {
    let Some(bytes) = dir.read_file(QUORUM_ID)? else {
        return Ok(None);
    };
    let id = id_from_text(String::from_utf8_lossy(&bytes).trim());
    if id.is_none() {
        tracing::warn!(dir = dir.path(), "the damaged file {QUORUM_ID} is ignored");
    }
    Ok(id.map(QuorumId))
}

fn check_one_quorum<D: Dir>(directories: &[Directory<D>]) -> Result<(), LogDirsError> {
    let mut recorded = directories
        .iter()
        .filter_map(|directory| Some((directory.dir.path(), directory.quorum_id?)));
    let Some((first, expected)) = recorded.next() else {
        return Ok(());
    };
    match recorded.find(|(_, id)| *id != expected) {
        None => Ok(()),
        Some((path, id)) => Err(LogDirsError::Foreign {
            path,
            reason: format!("its logs are of quorum {id}, those in {first} of quorum {expected}"),
        }),
    }
}

/// Notes the kernel's boot, if it is another one.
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
) -> io::Result<(Vec<FoundLog<D>>, ToldBy)> {
    let mut told = ToldBy::new();
    let mut read = |name| {
        let lines = read_offsets(dir, name)?;
        told.insert(name, told_of(name, &lines));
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
        if entry.name.ends_with(DELETED) {
            tracing::info!(
                dir = dir.path(),
                log = entry.name,
                "finishing the deletion of a log"
            );
            dir.remove_all(&entry.name)?;
            continue;
        }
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
            known: Known {
                log_start: of(&log_starts),
                recovery_point: of(&recovery_points),
                high_watermark: of(&high_watermarks),
                cleaned: of(&cleaned),
                clean,
                same_boot,
            },
        });
    }
    Ok((found, told))
}

/// A checkpoint that cannot be read says nothing: more is read at the start, and nothing is lost.
fn read_offsets<D: Dir>(dir: &D, name: &str) -> io::Result<Vec<OffsetLine>> {
    let Some(bytes) = dir.read_file(name)? else {
        return Ok(Vec::new());
    };
    let lines = offsets_from_text(&String::from_utf8_lossy(&bytes));
    if lines.is_none() {
        tracing::warn!(dir = dir.path(), name, "a damaged checkpoint is ignored");
    }
    Ok(lines.unwrap_or_default())
}

/// Which of two logs of a partition is current nobody can say here, and a stale one must not lead:
/// both are refused. One without records, left behind by a disk that failed as it was made, is
/// ignored; and one whose topic nobody knows, as a power cut leaves it, is nobody's.
fn without_doubles<D: Dir>(found: Vec<FoundLog<D>>) -> Result<Vec<FoundLog<D>>, LogDirsError> {
    let mut kept: Vec<FoundLog<D>> = Vec::with_capacity(found.len());
    let mut places = BTreeMap::new();
    for log in found {
        let key = (log.topic.clone(), log.partition, log.topic_id);
        let place = *places.entry(key).or_insert(kept.len());
        let Some(other) = kept.get_mut(place) else {
            kept.push(log);
            continue;
        };
        let ignored = match (has_records(&log.dir), has_records(&other.dir)) {
            (true, true) if log.topic_id.is_some() => {
                let (path, other) = (log.dir.path(), other.dir.path());
                return Err(LogDirsError::Doubled { path, other });
            }
            (true, false) => std::mem::replace(other, log),
            _ => log,
        };
        tracing::error!(
            path = ignored.dir.path(),
            "a second log of the same partition is ignored"
        );
    }
    Ok(kept)
}

/// Whether a log has records, as far as anybody can tell.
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

/// The topic id that a partition's directory says it holds.
fn topic_id_of<D: Dir>(dir: &D) -> io::Result<Option<TopicId>> {
    let Some(bytes) = dir.read_file(PARTITION_METADATA)? else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&bytes);
    let value = |key: &str| {
        text.lines()
            .filter_map(|line| line.split_once(':'))
            .find(|(name, _)| name.trim() == key)
            .map(|(_, value)| value.trim().to_owned())
    };
    let known = value("version").is_some_and(|version| version == "0");
    Ok(value("topic_id")
        .filter(|_| known)
        .and_then(|id| id_from_text(&id))
        .map(TopicId))
}

#[cfg(test)]
mod tests;
