//! The replica manager: connects this broker's replicas to the runtime, the disk threads and
//! waiting requests.
//!
//! It makes no decisions. `replica_set` decides which replicas exist, and each partition decides
//! under its own lock.
//!
//! Invariant: effects (flushes, ISR proposals, completions, wakeups) are carried out after the lock
//! is released, and no lock is held across an await.

mod hangs;
mod hosts;
mod placement;
mod reconcile;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::inventory::{Inventory, StrayReport};
use kuorum_metadata::{LogStates, MetadataImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId};
use kuorum_replication::pacing::Share;
use kuorum_storage::{AnyDir, Dir, Flusher, LogDirs, StorageFailure};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::cluster::Membership;
use crate::cluster::event_reporter::EventReports;
use crate::metrics::Metrics;
use crate::replicas::alter_partition::IsrProposals;
use crate::replicas::assign_directories::{Placement, Placements};
use crate::replicas::deletion_lock::DeletionLock;
use crate::replicas::disk_threads::joined;
use crate::replicas::disk_watch;
use crate::replicas::hosted::{EffectSinks, Hosted};
use crate::replicas::journal::Committer;
use crate::replicas::replica_fetcher::Fetchers;
use crate::replicas::salvage::Salvage;
use crate::replicas::throttle::Throttle;
use kuorum_partition::replica_set::{Defaults, Key, Opened, ReplicaSet, Shell};
use kuorum_partition::{Effects, Partition};
use kuorum_storage::parallel::in_parallel;

use hangs::Hangs;
use hosts::Hosts;
use reconcile::Applying;

/// The number of logs that are opened, created or flushed in parallel.
const THREADS: usize = 8;

/// The replica manager's dependencies.
#[derive(Debug)]
pub struct Dependencies {
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    pub flusher: Flusher,
    pub membership: Arc<Membership>,
    pub proposals: Arc<IsrProposals>,
    pub placements: Arc<Placements>,
    pub reports: Arc<EventReports>,
    pub fetchers: Arc<Fetchers>,
    pub salvage: Arc<Salvage>,
}

/// Owns this broker's replicas and carries out their I/O.
#[derive(Debug)]
pub struct ReplicaManager {
    hosts: Hosts,
    set: ReplicaSet<Hosts>,
    failures: Mutex<Option<mpsc::UnboundedReceiver<(DirectoryId, StorageFailure)>>>,
    /// The newest metadata image that was applied to the replicas.
    image: Mutex<Arc<MetadataImage>>,
    /// Locked while a metadata image is applied or a replica is recreated.
    applying: tokio::sync::Mutex<Applying>,
    /// The log directories whose replicas have missed a metadata change while their disk was hung.
    behind: Mutex<BTreeSet<DirectoryId>>,
    start_requested: Notify,
    pub(super) deletion_lock: DeletionLock,
}

impl ReplicaManager {
    /// Returns the leaders that this broker has recently lost contact with, each with the time at
    /// which contact was lost.
    pub fn recently_unreachable(&self) -> Vec<(BrokerId, Instant)> {
        self.hosts.dependencies.fetchers.recently_unreachable()
    }

    /// See [`Fetchers::responded_within`].
    pub fn responded_within(&self, leader: BrokerId, within: Duration) -> bool {
        self.hosts
            .dependencies
            .fetchers
            .responded_within(leader, within)
    }

    /// Returns the leaders whose links to this broker are saturated: they recently had more records
    /// to send than a fetcher could take at once. See [`Fetchers::saturated`].
    pub fn saturated(&self) -> BTreeSet<BrokerId> {
        self.hosts.dependencies.fetchers.saturated()
    }

    /// Creates a manager with no replicas.
    pub fn new(
        log_dirs: LogDirs<AnyDir>,
        defaults: Defaults,
        dependencies: Dependencies,
    ) -> Arc<Self> {
        let (failures, failed) = mpsc::unbounded_channel();
        let sinks = Arc::new(EffectSinks {
            clock: dependencies.clock.clone(),
            membership: Arc::clone(&dependencies.membership),
            metrics: Arc::clone(&dependencies.metrics),
            proposals: Arc::clone(&dependencies.proposals),
            throttle: Throttle::default(),
            reports: Arc::clone(&dependencies.reports),
            salvage: Arc::clone(&dependencies.salvage),
            damage_changed: Notify::new(),
            loads: Mutex::default(),
            load_requested: Notify::new(),
            failures,
        });
        let mut hosts = Hosts {
            me: dependencies.membership.id,
            dependencies,
            sinks,
            has_several_dirs: log_dirs.directories().len() > 1,
            committers: HashMap::new(),
            pacers: HashMap::new(),
            copy_gain: Arc::default(),
            disk_threads: Mutex::default(),
        };
        for (id, dir) in log_dirs.roots() {
            let committer = Committer::new(
                Arc::clone(log_dirs.journal(id).expect("every directory has a journal")),
                Arc::clone(dir.activity()),
                (&hosts.dependencies.flusher, hosts.disk_threads(id).0),
                Arc::clone(&hosts.dependencies.metrics),
            );
            hosts.committers.insert(id, committer);
            hosts.pacers.insert(id, Arc::default());
        }
        Arc::new(Self {
            set: ReplicaSet::new(hosts.me, log_dirs, defaults, THREADS),
            hosts,
            failures: Mutex::new(Some(failed)),
            image: Mutex::default(),
            applying: tokio::sync::Mutex::default(),
            behind: Mutex::default(),
            start_requested: Notify::new(),
            deletion_lock: DeletionLock::default(),
        })
    }

    /// Opens the logs that were found on disk at startup. Blocks. See [`ReplicaSet::open_found`].
    pub fn open_found(&self) -> Opened {
        let opened = self.set.open_found(&self.hosts);
        for (_, dir) in self.log_dirs().roots() {
            dir.finish_recovery();
        }
        // Opening a log deletes any salvaged copy whose records are still in the log. So the index
        // of salvaged copies must be refreshed.
        self.hosts.dependencies.salvage.request_scan();
        opened
    }

    /// Returns the state in which each log was found at startup, such as intact, behind or empty.
    /// See [`ReplicaSet::log_states`].
    pub fn log_states(&self, opened: &Opened, image: &MetadataImage) -> LogStates {
        self.set.log_states(&self.hosts, opened, image)
    }

    /// Restores the stray logs in `strays` (logs that the broker had kept but no longer used), and
    /// then lists every log for the controllers that are recovering the cluster. Blocks.
    pub fn inventory(&self, strays: &[StrayReport]) -> io::Result<Inventory> {
        let _no_metadata_meanwhile = self.applying.blocking_lock();
        for stray in strays {
            self.set.restore_stray(&self.hosts, stray)?;
        }
        let incarnation = self.hosts.dependencies.membership.incarnation;
        self.set.inventory(&self.hosts, incarnation)
    }

    /// The replica of a partition on this broker, if its log is here.
    pub fn get(&self, topic_id: TopicId, index: PartitionIndex) -> Option<Arc<Hosted>> {
        self.set.get((topic_id, index))
    }

    /// Every replica on this broker.
    pub fn all(&self) -> Vec<Arc<Hosted>> {
        self.set.all()
    }

    /// Returns the replicas whose topic settings are known to be current. Retention and compaction
    /// may run only on these replicas.
    pub fn all_current(&self) -> Vec<Arc<Hosted>> {
        let behind = self.behind.lock().clone();
        (self.set).all_that(|hosted| !hosted.hangs() && !behind.contains(&hosted.directory))
    }

    /// Returns the replicas that need timer ticks, because they have a deadline or a lagging
    /// follower.
    pub fn not_at_rest(&self) -> Vec<Arc<Hosted>> {
        self.set.all_that(|hosted| !hosted.is_idle())
    }

    /// Puts the damaged replicas into the heartbeats, so that others lead, and returns them.
    pub(super) fn report_damaged(&self) -> Vec<Arc<Hosted>> {
        let damaged = self.set.all_that(Hosted::is_damaged);
        let keys = damaged.iter().map(|hosted| hosted.key());
        self.hosts.sinks.membership.set_damaged(keys);
        damaged
    }

    /// Waits until a replica is found damaged, or is repaired.
    pub(super) async fn damage_changed(&self) {
        self.hosts.sinks.damage_changed.notified().await;
    }

    /// Waits until replicas ask to load from the archive, and returns them.
    pub(super) async fn requested_loads(&self) -> BTreeSet<Key> {
        let sinks = &self.hosts.sinks;
        sinks.load_requested.notified().await;
        std::mem::take(&mut *sinks.loads.lock())
    }

    /// Writes a log directory's offset checkpoint files. Blocks. See
    /// [`ReplicaSet::checkpoint_if_room`].
    pub fn checkpoint(&self, directory: DirectoryId) {
        self.set.checkpoint_if_room(&self.hosts, directory);
    }

    /// Writes the producer snapshots that are due in a log directory. Blocks on the disk.
    pub fn snapshot_producers(&self, directory: DirectoryId, interval: Duration) {
        self.set
            .snapshot_producers(&self.hosts, directory, interval);
    }

    /// Each disk limits background work to a percentage of its time. Returns the lowest of these
    /// percentages.
    pub fn background_share(&self) -> Share {
        let (pacers, now) = (self.hosts.pacers.values(), self.hosts.now());
        let shares = pacers.map(|pacer| pacer.lock().share(now));
        shares.min().unwrap_or_default()
    }

    /// Returns how fast the replicas that are catching up have recently reduced their lag, in bytes
    /// per second.
    pub(crate) fn copy_gain(&self) -> Option<i64> {
        let now = self.hosts.now().monotonic;
        self.hosts.copy_gain.lock().per_second(now)
    }

    /// How many replicas this broker holds.
    pub fn len(&self) -> usize {
        self.set.len()
    }

    /// Whether this broker holds no replica.
    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
    }

    /// The log directories.
    pub fn log_dirs(&self) -> &LogDirs<AnyDir> {
        self.set.log_dirs()
    }

    pub(super) fn committer(&self, directory: DirectoryId) -> Arc<Committer> {
        Arc::clone(&self.hosts.committers[&directory])
    }

    /// Closes every log in an orderly way and marks the directories as cleanly shut down. Blocks.
    /// Everything that uses a partition must have ended.
    pub fn close(self: Arc<Self>) {
        let Some(Self { mut hosts, set, .. }) = Arc::into_inner(self) else {
            warn!("the logs are still in use; they will be checked at the next start");
            return;
        };
        hosts.dependencies.fetchers.close();
        hosts.dependencies.proposals.clear();
        hosts.dependencies.flusher.shutdown();
        set.close(&hosts);
    }

    /// Syncs the logs of new replicas, and returns the replica-to-directory assignments that can
    /// now be reported to the controllers.
    ///
    /// An assignment can be reported once its log is durable, or if its directory has failed. An
    /// empty log in a failed directory is reported as `DirectoryId::LOST`, which loses no records.
    /// On a hung disk, the assignment is reported without waiting for the sync, so that another
    /// replica can become the leader.
    pub async fn settled(self: &Arc<Self>, placements: Vec<Placement>) -> Vec<Placement> {
        let mut by_directory: BTreeMap<DirectoryId, Vec<Placement>> = BTreeMap::new();
        for placement @ (_, _, directory) in placements {
            by_directory.entry(directory).or_default().push(placement);
        }
        let mut settled = by_directory.remove(&DirectoryId::LOST).unwrap_or_default();
        for (directory, placements) in by_directory {
            let (this, new) = (Arc::clone(self), placements.clone());
            let sync = move || in_parallel(THREADS, &new, |placement| this.sync_new(*placement));
            let synced = match self.hangs(directory) {
                true => None,
                false => self.unless_hung(directory, &mut spawn_blocking(sync)).await,
            };
            match synced {
                Some(synced) => settled.extend(synced.into_iter().flatten()),
                None => settled.extend(placements),
            }
        }
        settled
    }

    fn sync_new(&self, (topic_id, index, directory): Placement) -> Option<Placement> {
        let hosted = self.get(topic_id, index)?;
        let place = match hosted.sync_new_log() {
            true => directory,
            false if self.log_dirs().failure(directory).is_none() => return None,
            false if hosted.is_empty() => DirectoryId::LOST,
            false => directory,
        };
        Some((topic_id, index, place))
    }

    fn hangs(&self, directory: DirectoryId) -> bool {
        let mut roots = self.log_dirs().roots();
        roots.any(|(known, dir)| known == directory && dir.is_hung())
    }

    /// Waits for blocking work on a log directory. Returns `None` if its disk hangs first.
    async fn unless_hung<R>(&self, directory: DirectoryId, work: &mut JoinHandle<R>) -> Option<R> {
        loop {
            match tokio::time::timeout(disk_watch::CHECK_INTERVAL, &mut *work).await {
                Ok(result) => return Some(joined(result).await),
                Err(_) if self.hangs(directory) => return None,
                Err(_) => {}
            }
        }
    }

    /// Waits for a DeleteRecords request, whose log start a tiered partition must commit.
    pub(super) async fn start_requested(&self) {
        self.start_requested.notified().await;
    }

    /// Handles DeleteRecords: advances the log starts in parallel on blocking threads, then waits
    /// until `deadline` for the other live replicas. Returns the results in request order.
    pub async fn delete_records(
        self: &Arc<Self>,
        asked: Vec<(Arc<Hosted>, Option<Offset>)>,
        deadline: Instant,
    ) -> Vec<Result<Offset, ErrorCode>> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let _permit = self.deletion_lock.permit(timeout / 2).await;
        let this = Arc::clone(self);
        let here = spawn_blocking(move || {
            in_parallel(THREADS, &asked, |(hosted, before)| {
                let delete = |partition: &mut Partition<_>, effects: &mut _| {
                    partition.begin_delete_records(*before, effects)
                };
                let start = this.maintain(hosted, delete);
                (
                    Arc::clone(hosted),
                    start.map_err(|error| ErrorCode::from(&error)),
                )
            })
        });
        let here = joined(here.await).await;
        self.start_requested.notify_one();
        let mut everywhere = Vec::with_capacity(here.len());
        for (hosted, start) in here {
            everywhere.push(match start {
                Ok(start) => {
                    let deleted = hosted.deleted_everywhere(start, deadline).await;
                    deleted.map(|()| start)
                }
                Err(error) => Err(error),
            });
        }
        everywhere
    }

    /// Runs a closure under a replica's lock, then carries out the effects that it requested. See
    /// [`Hosted::with`].
    pub fn with<R>(
        &self,
        hosted: &Arc<Hosted>,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> R {
        hosted.with(act)
    }

    /// Runs `begin` under a replica's lock, and the disk work that it plans without the lock.
    /// Blocks. See [`Shell::maintain`].
    pub fn maintain<R>(
        &self,
        hosted: &Arc<Hosted>,
        begin: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> R {
        self.hosts.maintain(hosted, begin)
    }

    /// Takes failed log directories and their partitions offline, until `stop` is cancelled. A hung
    /// directory may be offline until it recovers. The other directories keep serving. If none is
    /// online, the broker stays up but fenced.
    pub async fn watch_disks(self: Arc<Self>, stop: CancellationToken) {
        let Some(mut failed) = self.failures.lock().take() else {
            return;
        };
        let mut offline: BTreeSet<DirectoryId> = BTreeSet::new();
        let mut hangs = Hangs::new(&self);
        let mut orders = self.hosts.dependencies.membership.disk_orders();
        let mut check = tokio::time::interval(disk_watch::CHECK_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                failure = failed.recv() => match failure {
                    Some((directory, failure)) => self.take_offline(directory, &failure, &mut offline),
                    None => return,
                },
                _ = check.tick() => {
                    // Pick up failures that no partition reported, such as a failed checkpoint
                    // write.
                    for (directory, failure) in self.log_dirs().failed() {
                        self.take_offline(directory, &failure, &mut offline);
                    }
                    let orders = orders.borrow().clone();
                    hangs.check(orders.as_ref());
                }
                Ok(()) = orders.changed() => {}
            }
            let orders = orders.borrow_and_update().clone();
            hangs.apply(orders.as_ref()).await;
            let mut roots = self.log_dirs().roots();
            let none_works = roots
                .all(|(directory, _)| hangs.is_offline(directory) || offline.contains(&directory));
            self.hosts.dependencies.membership.request_fence(none_works);
        }
    }

    #[cfg_attr(feature = "mutations", without(DiskFailureGoesUntold => {}))]
    fn take_offline(
        &self,
        directory: DirectoryId,
        failure: &StorageFailure,
        offline: &mut BTreeSet<DirectoryId>,
    ) {
        if !offline.insert(directory) {
            return;
        }
        // Report the failed directory to the controllers before taking its partitions offline,
        // because that step can stall on a partition that is still blocked on the disk.
        self.hosts
            .dependencies
            .membership
            .directory_failed(directory);
        let mut mine = self.all();
        mine.retain(|hosted| hosted.directory == directory);
        error!(%directory, partitions = mine.len(), cause = %failure,
               "a log directory has failed and is offline until the broker restarts");
        let works = |(known, works): &(DirectoryId, bool)| *works && !offline.contains(known);
        if !self.log_dirs().directories().iter().any(works) {
            error!(
                "no log directory is left; this broker stays fenced. Repair its disks and restart it."
            );
        }
        for hosted in &mine {
            self.hosts.dependencies.fetchers.leave(hosted);
        }
        let (failure, (_, threads)) = (failure.clone(), self.hosts.disk_threads(directory));
        tokio::spawn(async move {
            let tell = move || {
                for hosted in mine {
                    hosted.with(|partition, effects| partition.disk_failed(&failure, effects));
                }
            };
            threads.run(tell).await;
        });
    }
}
