//! The replicas of one broker: which of them it holds, and what its disks and the metadata make of
//! each.
//! Law: synchronous, generic over the disk, given the time. What a replica asks for is carried out
//! by the shell once its lock has ended. The simulation drives this very type.

mod checkpoints;
mod news;
mod opening;
pub(crate) mod parallel;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, DirectoryId, Now, PartitionIndex, TopicId};
use kuorum_storage::{Dir, LogDirs};
use parking_lot::{Mutex, RwLock};

pub use news::{Assigned, Left};
pub use opening::Opened;

use crate::partition::{Effects, Identity, Partition};
use crate::topic_settings::TopicSettings;

/// A partition's identity on this broker.
pub type Key = (TopicId, PartitionIndex);

/// Who keeps the replicas, each behind a lock of its own, and carries out what they ask for: with
/// threads in production, with events in the simulation.
pub trait Shell: Debug + Send + Sync {
    type Dir: Dir;
    /// What is parked with a produce.
    type Token: Debug + Send;
    /// A replica, and what is kept beside it.
    type Hosted: Debug + Send + Sync;

    /// What time it is.
    fn now(&self) -> Now;

    /// Takes in a replica whose log lies in `directory`; `new` is what the metadata says of one
    /// that was just made.
    fn host(
        &self,
        replica: Partition<Self::Dir, Self::Token>,
        directory: DirectoryId,
        new: Option<&PartitionImage>,
    ) -> Arc<Self::Hosted>;

    /// Gives back a replica that nobody uses any more.
    fn take_back(hosted: Self::Hosted) -> Partition<Self::Dir, Self::Token>;

    /// Runs `act` on a replica, then carries out what that has led to.
    fn with<R>(
        &self,
        hosted: &Arc<Self::Hosted>,
        act: impl FnOnce(&mut Partition<Self::Dir, Self::Token>, &mut Effects<Self::Token>) -> R,
    ) -> R;

    /// The replica has been told what the image says of it.
    fn told(&self, _: &Arc<Self::Hosted>, _: &MetadataImage, _: &PartitionImage) {}

    /// The replica is being deleted. When this returns nothing more of it is flushed.
    fn leaves(&self, _: &Arc<Self::Hosted>) {}
}

/// What the broker's file says of its replicas; what is set live wins.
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
    /// So many logs are opened, made or closed at the same time.
    threads: usize,
    held: RwLock<BTreeMap<Key, Held<S>>>,
    /// Held from the look at what is here until the checkpoints that say so are written.
    checkpoints: Mutex<()>,
}

/// A replica, and where it lies.
type Held<S> = (Place, Arc<<S as Shell>::Hosted>);

#[derive(Clone, Debug)]
struct Place {
    topic: Arc<str>,
    directory: DirectoryId,
}

impl<S: Shell> ReplicaSet<S> {
    /// Holds nothing yet.
    pub fn new(
        me: BrokerId,
        log_dirs: LogDirs<S::Dir>,
        defaults: Defaults,
        threads: usize,
    ) -> Self {
        Self {
            me,
            log_dirs,
            defaults,
            threads,
            held: RwLock::default(),
            checkpoints: Mutex::default(),
        }
    }

    /// The broker that holds them.
    pub fn me(&self) -> BrokerId {
        self.me
    }

    /// The log directories.
    pub fn log_dirs(&self) -> &LogDirs<S::Dir> {
        &self.log_dirs
    }

    /// The replica of a partition, if its log is here.
    pub fn get(&self, key: Key) -> Option<Arc<S::Hosted>> {
        let held = self.held.read();
        held.get(&key).map(|(_, hosted)| Arc::clone(hosted))
    }

    /// Every replica.
    pub fn all(&self) -> Vec<Arc<S::Hosted>> {
        self.all_that(|_| true)
    }

    /// Those that `is_wanted` chooses, which must not wait for anything.
    pub fn all_that(&self, is_wanted: impl Fn(&S::Hosted) -> bool) -> Vec<Arc<S::Hosted>> {
        let held = self.held.read();
        let all = held.values().map(|(_, hosted)| hosted);
        all.filter(|hosted| is_wanted(hosted)).cloned().collect()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.held.read().len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.held.read().is_empty()
    }

    /// Those of them that `is_wanted` chooses, with their places.
    fn chosen(&self, is_wanted: impl Fn(&Key, &Place) -> bool) -> Vec<(Key, Held<S>)> {
        let held = self.held.read();
        let chosen = held
            .iter()
            .filter(|(key, (place, _))| is_wanted(key, place));
        chosen.map(|(key, held)| (*key, held.clone())).collect()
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
        let held = (Place { topic, directory }, Arc::clone(&hosted));
        self.held.write().insert(key, held);
        hosted
    }

    fn identity(&self, topic: &str, (topic_id, index): Key) -> Identity {
        Identity {
            topic: topic.into(),
            topic_id,
            index,
            me: self.me,
        }
    }

    /// Whether a directory's disk has stopped answering: whoever asks a replica in it for anything
    /// would wait with it.
    fn hangs(&self, directory: DirectoryId) -> bool {
        let mut roots = self.log_dirs.roots();
        roots.any(|(known, dir)| known == directory && dir.hangs())
    }

    /// What a topic's replicas here live by.
    fn settings(&self, image: &MetadataImage, topic: &str) -> TopicSettings {
        let mut settings = TopicSettings::of(image, topic, self.defaults.replica_lag_time_max);
        let of_the_file = self.defaults.producer_id_expiration.as_millis();
        settings.log.producer_id_expiration_ms = image.live_number(
            self.me,
            "producer.id.expiration.ms",
            i64::try_from(of_the_file).unwrap_or(i64::MAX),
        );
        settings
    }
}
