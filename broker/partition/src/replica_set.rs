//! The set of replicas on one broker, kept consistent with its disks and the cluster metadata.
//!
//! The code is synchronous, is generic over the disk, and never reads a clock itself, so the
//! simulation tests can run this same type. Side effects that a replica requests, such as a flush,
//! are carried out by the `Shell` trait's implementation after it releases the replica's lock.

mod checkpoints;
mod deletions;
mod duplicates;
mod inventory;
mod opening;
mod placing;
mod reconcile;
mod topic_ids;
mod unverified;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use imbl::OrdMap;
use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, DirectoryId, Now, PartitionIndex, TopicId};
use kuorum_storage::{Dir, LogDirs};
use parking_lot::Mutex;

pub use opening::Opened;
pub use reconcile::RemainingWork;

use crate::partition::{Effects, Identity, Partition};
use crate::topic_settings::TopicSettings;

/// A partition's identity on this broker.
pub type Key = (TopicId, PartitionIndex);

/// The environment in which replicas run. It keeps each replica behind its own lock, and carries
/// out the side effects that the replica requests. The broker implements it with threads, and the
/// simulation tests with simulated events.
pub trait Shell: Debug + Send + Sync {
    type Dir: Dir;
    /// The value that identifies a produce request while it waits for replication, and that is used
    /// to respond to it.
    type Token: Debug + Send;
    /// A replica together with the state that the host (the broker or the simulation) keeps for it.
    type Hosted: Debug + Send + Sync;

    /// Returns the current time.
    fn now(&self) -> Now;

    /// Wraps a replica in the value that the broker or the simulation keeps for it. `directory` is
    /// the log directory that holds its log. `new` is the partition's metadata if the replica was
    /// just created.
    fn host(
        &self,
        replica: Partition<Self::Dir, Self::Token>,
        directory: DirectoryId,
        new: Option<&PartitionImage>,
    ) -> Arc<Self::Hosted>;

    /// Unwraps a replica that is no longer in use.
    fn into_partition(hosted: Self::Hosted) -> Partition<Self::Dir, Self::Token>;

    /// Runs `act` on a replica while holding its lock, then carries out the side effects that the
    /// replica requested, such as a flush.
    fn with<R>(
        &self,
        hosted: &Arc<Self::Hosted>,
        act: impl FnOnce(&mut Partition<Self::Dir, Self::Token>, &mut Effects<Self::Token>) -> R,
    ) -> R;

    /// Runs `begin` under the replica's lock, and the jobs that it plans without the lock, so that
    /// requests do not wait for their disk I/O. Blocks until they are done. If another thread has
    /// planned a job, that one is completed first, also without the lock.
    fn maintain<R>(
        &self,
        hosted: &Arc<Self::Hosted>,
        begin: impl FnOnce(&mut Partition<Self::Dir, Self::Token>, &mut Effects<Self::Token>) -> R,
    ) -> R {
        let (mut begin, mut result) = (Some(begin), None);
        while let Some(job) = self.with(hosted, |replica, fx| {
            replica.next_job(fx).or_else(|| {
                result = Some(begin.take()?(replica, fx));
                replica.next_job(fx)
            })
        }) {
            job.run();
        }
        result.expect("`begin` runs as soon as the log has no job")
    }

    /// Called after the replica has been given its partition's leader and replicas from the cluster
    /// metadata.
    fn on_assigned(&self, _: &Arc<Self::Hosted>, _: &MetadataImage, _: &PartitionImage) {}

    /// Called when the replica is being deleted. Once this returns, its log must not be flushed
    /// again.
    fn on_removed(&self, _: &Arc<Self::Hosted>) {}
}

/// Replica settings from the broker's config file. Dynamic configs override them.
#[derive(Clone, Copy, Debug)]
pub struct Defaults {
    /// `replica.lag.time.max.ms`.
    pub replica_lag_time_max: Duration,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
}

/// The replicas that a broker holds.
#[derive(Debug)]
pub struct ReplicaSet<S: Shell> {
    me: BrokerId,
    log_dirs: LogDirs<S::Dir>,
    defaults: Defaults,
    /// The number of logs that are opened, created or closed in parallel.
    threads: usize,
    /// Every request reads this map, and taking a read lock would write to memory that all cores
    /// share.
    held: ArcSwap<OrdMap<Key, Held<S>>>,
    /// The log directory chosen for each replica whose log has not been created yet.
    placed: Mutex<BTreeMap<Key, DirectoryId>>,
    /// Serializes each log directory's checkpoints. A lock is held from reading the replicas'
    /// offsets until all of that directory's files are written.
    checkpoints: BTreeMap<DirectoryId, Mutex<()>>,
    /// The logs that had lost records when they were opened.
    damaged: Mutex<BTreeSet<Key>>,
    /// The logs that a cluster recovery put back into use after they had been set aside as strays
    /// (logs that are kept on disk but belong to no replica).
    restored: Mutex<BTreeSet<Key>>,
    unverified: Mutex<unverified::Unverified>,
}

/// A replica and its location.
type Held<S> = (Location, Arc<<S as Shell>::Hosted>);

#[derive(Clone, Debug)]
struct Location {
    topic: Arc<str>,
    directory: DirectoryId,
}

impl<S: Shell> ReplicaSet<S> {
    /// Creates an empty set.
    pub fn new(
        me: BrokerId,
        log_dirs: LogDirs<S::Dir>,
        defaults: Defaults,
        threads: usize,
    ) -> Self {
        Self {
            me,
            checkpoints: (log_dirs.roots())
                .map(|(directory, _)| (directory, Mutex::default()))
                .collect(),
            log_dirs,
            defaults,
            threads,
            held: ArcSwap::default(),
            placed: Mutex::default(),
            damaged: Mutex::default(),
            restored: Mutex::default(),
            unverified: Mutex::default(),
        }
    }

    /// Returns this broker's id.
    pub fn me(&self) -> BrokerId {
        self.me
    }

    /// The log directories.
    pub fn log_dirs(&self) -> &LogDirs<S::Dir> {
        &self.log_dirs
    }

    /// The replica of a partition, if its log is here.
    pub fn get(&self, key: Key) -> Option<Arc<S::Hosted>> {
        let held = self.held.load();
        held.get(&key).map(|(_, hosted)| Arc::clone(hosted))
    }

    /// Every replica.
    pub fn all(&self) -> Vec<Arc<S::Hosted>> {
        self.all_that(|_| true)
    }

    /// Returns the replicas that match `is_wanted`, which must not block.
    pub fn all_that(&self, is_wanted: impl Fn(&S::Hosted) -> bool) -> Vec<Arc<S::Hosted>> {
        let held = self.held.load();
        let all = held.values().map(|(_, hosted)| hosted);
        all.filter(|hosted| is_wanted(hosted)).cloned().collect()
    }

    /// Returns the number of replicas.
    pub fn len(&self) -> usize {
        self.held.load().len()
    }

    /// Whether the set has no replicas.
    pub fn is_empty(&self) -> bool {
        self.held.load().is_empty()
    }

    /// Returns the replicas that match `is_wanted`, with their keys and locations.
    fn select(&self, is_wanted: impl Fn(&Key, &Location) -> bool) -> Vec<(Key, Held<S>)> {
        let held = self.held.load();
        let select = held
            .iter()
            .filter(|(key, (location, _))| is_wanted(key, location));
        select.map(|(key, held)| (*key, held.clone())).collect()
    }

    fn hold(
        &self,
        shell: &S,
        replica: Partition<S::Dir, S::Token>,
        directory: DirectoryId,
        new: Option<&PartitionImage>,
    ) -> Arc<S::Hosted> {
        let identity = replica.identity();
        let key = (identity.topic_id, identity.index);
        let topic = Arc::clone(&identity.topic);
        let hosted = shell.host(replica, directory, new);
        let held = (Location { topic, directory }, Arc::clone(&hosted));
        self.held.rcu(|all| all.update(key, held.clone()));
        hosted
    }

    /// Takes a replica out of the set.
    fn take(&self, key: Key) -> Option<Held<S>> {
        let before = self.held.rcu(|all| all.without(&key));
        before.get(&key).cloned()
    }

    fn identity(&self, topic: &str, (topic_id, index): Key) -> Identity {
        Identity {
            topic: topic.into(),
            topic_id,
            index,
            me: self.me,
        }
    }

    /// Whether a directory's disk is hung. If so, any call into one of its replicas may block.
    fn hangs(&self, directory: DirectoryId) -> bool {
        let mut roots = self.log_dirs.roots();
        roots.any(|(known, dir)| known == directory && dir.is_hung())
    }

    /// Returns the effective settings for a topic's replicas on this broker.
    fn settings(&self, image: &MetadataImage, topic: &str) -> TopicSettings {
        let mut settings = TopicSettings::of(image, topic, self.defaults.replica_lag_time_max);
        let key = "producer.id.expiration.ms";
        let of_files = image.longest_retention(key, self.defaults.producer_id_expiration);
        let of_files = i64::try_from(of_files.as_millis()).unwrap_or(i64::MAX);
        settings.log.producer_id_expiration_ms = image.live_number(self.me, key, of_files);
        settings
    }
}
