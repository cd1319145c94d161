//! Connects the `ReplicaSet`, which decides which replicas exist, to the running broker by
//! implementing its `Shell` trait. Each replica gets a lock, the code that performs the I/O that it
//! requests, and a place in its disk's flush queues.
//!
//! This module makes no decisions. It only passes the replica set's notifications on to the
//! components concerned.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, DirectoryId, Now};
use kuorum_replication::pacing::{DiskPacer, GainRate};
use kuorum_storage::AnyDir;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Dependencies;
use crate::replicas::disk_threads::DiskThreads;
use crate::replicas::hosted::{EffectSinks, FlushTarget, Hosted};
use crate::replicas::journal::Committer;
use crate::replicas::pacing::Pacing;
use kuorum_partition::replica_set::Shell;
use kuorum_partition::{Effects, Partition, ProduceToken};

/// Provides the replicas of a `ReplicaSet` with what they need to run in the broker, such as locks,
/// disk threads and fetchers.
#[derive(Debug)]
pub(super) struct Hosts {
    pub(super) me: BrokerId,
    pub(super) dependencies: Dependencies,
    pub(super) sinks: Arc<EffectSinks>,
    /// Whether the broker has several log directories to place a replica in.
    pub(super) has_several_dirs: bool,
    pub(super) committers: HashMap<DirectoryId, Arc<Committer>>,
    pub(super) pacers: HashMap<DirectoryId, Arc<Mutex<DiskPacer>>>,
    pub(super) copy_gain: Arc<Mutex<GainRate>>,
    /// The blocking threads of each log directory.
    pub(super) disk_threads: Mutex<Vec<(DirectoryId, Arc<DiskThreads>)>>,
}

impl Hosts {
    /// Returns a log directory's index and its blocking threads.
    pub(super) fn disk_threads(&self, directory: DirectoryId) -> (usize, Arc<DiskThreads>) {
        let mut all = self.disk_threads.lock();
        let known = all.iter().position(|(known, _)| *known == directory);
        let number = known.unwrap_or_else(|| {
            all.push((directory, Arc::default()));
            all.len() - 1
        });
        (number, Arc::clone(&all[number].1))
    }
}

impl Shell for Hosts {
    type Dir = AnyDir;
    type Token = ProduceToken;
    type Hosted = Hosted;

    fn now(&self) -> Now {
        self.dependencies.clock.now()
    }

    fn host(
        &self,
        replica: Partition<AnyDir>,
        directory: DirectoryId,
        new: Option<&PartitionImage>,
    ) -> Arc<Hosted> {
        let identity = replica.identity().clone();
        let pulse = Arc::clone(replica.log().dir().activity());
        let (number, disk_threads) = self.disk_threads(directory);
        let comes = new.is_some_and(|partition| partition.adding_replicas.contains(&self.me));
        let replica = replica.with_salvager(self.dependencies.salvage.salvager(directory));
        let hosted = Arc::new(Hosted {
            topic: identity.topic,
            topic_id: identity.topic_id,
            index: identity.index,
            directory,
            state: Mutex::new(replica),
            parked: Mutex::default(),
            deletions: Notify::new(),
            fetcher: Mutex::new(None),
            classifier: Mutex::default(),
            pacing: Pacing::new(
                Arc::clone(&self.pacers[&directory]),
                Arc::clone(&self.copy_gain),
            ),
            committer: Arc::clone(&self.committers[&directory]),
            flush: OnceLock::new(),
            background_flush: OnceLock::new(),
            flushing: Mutex::new(()),
            at_rest: AtomicBool::new(false),
            damaged: AtomicBool::new(false),
            damage: Mutex::default(),
            removed: AtomicBool::new(false),
            served_throttled: AtomicBool::new(false),
            fetched_throttled: AtomicBool::new(false),
            arriving: AtomicBool::new(false),
            traffic: self.sinks.metrics.topics.of(identity.topic_id),
            takeover: Mutex::default(),
            awaits_dir_request: AtomicBool::new(comes && self.has_several_dirs),
            disk_threads,
            pulse,
            outlasts_hang: AtomicBool::new(false),
            sinks: Arc::clone(&self.sinks),
        });
        hosted.note_damage(&hosted.state.lock());
        let target = Arc::new(FlushTarget(Arc::downgrade(&hosted)));
        let flusher = &self.dependencies.flusher;
        let background = flusher.register_background(target.clone(), number);
        let handle = flusher.register(target, number);
        assert!(
            hosted.flush.set(handle).is_ok() && hosted.background_flush.set(background).is_ok(),
            "a partition is registered with the flusher once"
        );
        hosted
    }

    fn into_partition(hosted: Hosted) -> Partition<AnyDir> {
        hosted.state.into_inner()
    }

    fn with<R>(
        &self,
        hosted: &Arc<Hosted>,
        act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> R,
    ) -> R {
        hosted.with(act)
    }

    fn on_assigned(&self, hosted: &Arc<Hosted>, image: &MetadataImage, partition: &PartitionImage) {
        hosted.note_throttle(image, partition, self.me);
        match partition.leader {
            // This new follower must not fetch yet, because an AlterReplicaLogDirs request may
            // still move it to another log directory. This method is called again once that request
            // has arrived or the wait for it has timed out.
            Some(leader)
                if leader != self.me && hosted.awaits_dir_request.load(Ordering::Relaxed) => {}
            Some(leader) if leader != self.me => {
                let fetchers = &self.dependencies.fetchers;
                fetchers.follow(hosted, leader, partition.leader_epoch);
            }
            _ => self.dependencies.fetchers.leave(hosted),
        }
        if partition.directory(self.me) != Some(hosted.directory) {
            let placements = &self.dependencies.placements;
            placements.push(hosted.topic_id, hosted.index, hosted.directory);
        }
    }

    fn on_removed(&self, hosted: &Arc<Hosted>) {
        self.dependencies.fetchers.leave(hosted);
        hosted.removed.store(true, Ordering::Release);
        // Wait for a running flush to finish, because it accesses files by a path that a new log
        // may reuse. No new flush starts after this.
        drop(hosted.flushing.lock());
    }
}
