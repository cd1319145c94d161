//! The share-partitions that this broker has loaded: one for each share group and partition that
//! it leads, from the first use until it is idle.

mod retention;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::share::partition::{Incidents, Resolution, Status};
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::rpc::health::Omission;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::cache::BatchCache;
use super::dead_letters::DeadLetters;
use super::failures::{DeliveryFailure, Failures};
use super::incidents::RecentIncidents;
use super::led_partition::LedPartition;
use super::reader::LogReader;
use super::resources::{Memory, Resources};
use super::state_client::StateClient;
use crate::cluster::ClusterServices;
use crate::config::BrokerConfig;
use crate::replicas::archive::reader::RemoteReader;
use crate::replicas::replica_manager::ReplicaManager;

/// The interval for trimming the cache, and for updating which failed records retention must keep.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct SharePartitions {
    resources: Arc<Resources>,
    replicas: Arc<ReplicaManager>,
    state: Mutex<State>,
    added: Notify,
}

#[derive(Debug, Default)]
struct State {
    partitions: BTreeMap<ShareKey, Arc<LedPartition>>,
    /// Those whose task has yet to be spawned.
    new: Vec<Arc<LedPartition>>,
    was_full: bool,
    is_stopped: bool,
}

/// What a loaded share-partition is waiting for.
#[derive(Clone, Debug)]
pub struct ShareStatus {
    pub key: ShareKey,
    pub status: Status,
    /// Why the last attempt to write the dead letters that are due failed.
    pub letter_error: Option<String>,
}

impl SharePartitions {
    pub(crate) fn new(
        config: &Arc<BrokerConfig>,
        clock: &Clock,
        cluster: &ClusterServices,
        replicas: &Arc<ReplicaManager>,
        remote: &Arc<RemoteReader>,
        store: &Arc<StateClient>,
    ) -> Self {
        Self {
            resources: Arc::new(Resources {
                config: Arc::clone(config),
                clock: clock.clone(),
                metadata: Arc::clone(&cluster.metadata),
                events: Arc::clone(&cluster.events),
                remote: Arc::clone(remote),
                store: Arc::clone(store),
                dead_letters: DeadLetters::new(config, clock, cluster),
                cache: BatchCache::new(
                    config.share.ordering_cache_bytes,
                    config.share.memory_max_bytes / 2,
                ),
                memory: Memory::new(config.share.memory_max_bytes),
                failures: Failures::default(),
                incidents: RecentIncidents::default(),
            }),
            replicas: Arc::clone(replicas),
            state: Mutex::default(),
            added: Notify::new(),
        }
    }

    /// Runs the share-partitions' tasks and follows the metadata until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut metadata = self.resources.metadata.subscribe();
        let mut tasks = JoinSet::new();
        let mut retention = pin!(self.hold_retention());
        let (mut maintenance, mut cache_charge) = (interval(MAINTENANCE_INTERVAL), 0);
        maintenance.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(ended) = tasks.join_next() => match ended {
                    Ok(key) => self.remove_ended(&key),
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => {}
                },
                () = self.added.notified() => {
                    for partition in self.state.lock().new.drain(..) {
                        tasks.spawn(partition.run());
                    }
                }
                Ok(()) = metadata.changed() => self.follow_metadata(),
                () = &mut retention => break,
                _ = maintenance.tick() => {
                    self.resources.memory.charge(&mut cache_charge, self.resources.cache.trim_oversized());
                }
            }
        }
        self.state.lock().is_stopped = true;
        for partition in self.all() {
            partition.end(ErrorCode::NotLeaderOrFollower);
        }
        tasks.shutdown().await;
    }

    /// Returns a share-partition if it is loaded or loading in the current leader epoch.
    pub fn get(&self, key: &ShareKey) -> Option<Arc<LedPartition>> {
        let found = self.state.lock().partitions.get(key).cloned();
        found.filter(|it| !it.has_ended() && self.leader_epoch(key) == Some(it.leader_epoch()))
    }

    /// Returns a share-partition, and starts to load it if necessary.
    pub fn open(&self, key: &ShareKey) -> Result<Arc<LedPartition>, ErrorCode> {
        let hosted = self.replicas.get(key.topic_id, key.partition);
        let mut state = self.state.lock();
        let led = hosted
            .zip(self.leader_epoch(key))
            .filter(|_| !state.is_stopped);
        let (hosted, leader_epoch) = led.ok_or(ErrorCode::NotLeaderOrFollower)?;
        if let Some(known) = state.partitions.get(key) {
            if known.leader_epoch() == leader_epoch && !known.has_ended() {
                return Ok(Arc::clone(known));
            }
            known.end(ErrorCode::NotLeaderOrFollower);
        }
        let resources = Arc::clone(&self.resources);
        let was_full = std::mem::replace(&mut state.was_full, resources.memory.is_full());
        if state.was_full {
            if !was_full {
                warn!(
                    group = &*key.group,
                    "share groups have used up share.memory.max.bytes, and cannot read more partitions"
                );
            }
            resources.failures.note(key, DeliveryFailure::Memory);
            return Err(ErrorCode::KafkaStorageError);
        }
        let partition = Arc::new(LedPartition::new(
            key.clone(),
            LogReader {
                hosted,
                leader_epoch,
                resources,
            },
        ));
        state.partitions.insert(key.clone(), Arc::clone(&partition));
        state.new.push(Arc::clone(&partition));
        self.added.notify_one();
        Ok(partition)
    }

    /// Loads a share-partition, whether or not it has members, and returns its status. If no start
    /// offset is stored yet, this applies `share.auto.offset.reset`.
    pub async fn load(&self, key: &ShareKey) -> Result<ShareStatus, ErrorCode> {
        let partition = self.current(key).await?;
        Box::pin(partition.fill_window()).await;
        status(&partition)
    }

    /// Retries or skips the blocked record at `offset`, or all blocked records. Returns how many
    /// there were, once the change is stored.
    pub async fn resolve(
        &self,
        key: &ShareKey,
        resolution: Resolution,
        offset: Option<Offset>,
    ) -> Result<u64, ErrorCode> {
        self.current(key).await?.resolve(resolution, offset).await
    }

    /// Returns the status of every loaded share-partition.
    pub fn statuses(&self) -> Vec<ShareStatus> {
        self.all().iter().filter_map(|it| status(it).ok()).collect()
    }

    /// Returns the share-partitions, loaded or not, that have recently failed to deliver.
    pub fn failures(&self) -> Vec<(ShareKey, DeliveryFailure)> {
        self.resources.failures.recent()
    }

    /// Returns how many record locks have recently expired in a share-partition, and how many of
    /// its records were discarded.
    pub fn incidents(&self, key: &ShareKey) -> Incidents {
        self.resources.incidents.get(key)
    }

    /// Describes what [`Self::failures`] and [`Self::incidents`] have had to forget.
    pub fn omissions(&self) -> impl Iterator<Item = Omission> {
        let failures = self.resources.failures.omission();
        failures
            .into_iter()
            .chain(self.resources.incidents.omission())
    }

    /// Returns how much of `share.memory.max.bytes` is in use.
    pub fn memory_bytes(&self) -> usize {
        self.resources.memory.used()
    }

    /// Returns a share-partition that matches the stored state. A stale one is loaded again.
    async fn current(&self, key: &ShareKey) -> Result<Arc<LedPartition>, ErrorCode> {
        if let Some(known) = self.get(key)
            && known.checked(known.request_check()).await.is_ok()
        {
            return Ok(known);
        }
        let partition = self.open(key)?;
        partition.checked(partition.request_check()).await?;
        Ok(partition)
    }

    fn all(&self) -> Vec<Arc<LedPartition>> {
        self.state.lock().partitions.values().cloned().collect()
    }

    /// Returns the epoch in which this broker leads the partition, if it does.
    fn leader_epoch(&self, key: &ShareKey) -> Option<LeaderEpoch> {
        let image = self.resources.metadata.image();
        let partition = image.partition(key.topic_id, key.partition)?;
        let leads = partition.leader == Some(self.resources.config.node_id);
        (leads && image.share_version() > 0).then_some(partition.leader_epoch)
    }

    fn follow_metadata(&self) {
        for partition in self.all() {
            match self.leader_epoch(&partition.key) == Some(partition.leader_epoch()) {
                true => partition.reconfigure(),
                false => partition.end(ErrorCode::NotLeaderOrFollower),
            }
        }
    }

    fn remove_ended(&self, key: &ShareKey) {
        let partitions = &mut self.state.lock().partitions;
        if partitions.get(key).is_some_and(|it| it.has_ended()) {
            partitions.remove(key);
        }
    }
}

fn status(partition: &LedPartition) -> Result<ShareStatus, ErrorCode> {
    let (status, letter_error) = partition.status()?;
    Ok(ShareStatus {
        key: partition.key.clone(),
        status,
        letter_error,
    })
}
