//! This broker's use of the archive: uploads, retention, and reading records back.
//!
//! Invariant: no request to the store runs under a partition's lock or on a disk thread, so a
//! failing store delays no produce.

mod changes;
mod checkpoint;
pub(crate) mod cut;
mod loading;
pub(crate) mod local;
mod local_retention;
pub mod reader;
mod refill;
mod rejoin;
pub(super) mod repair;
mod schedule;
mod tails;
mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_archive::{Memory, Store};
use kuorum_partition::replica_set::Key;
use kuorum_process::Supervisor;
use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::freshness::Freshness;
use crate::cluster::{ClusterServices, ControllerClient, Membership, MetadataCache};
use crate::config::BrokerConfig;
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;
use crate::replicas::throttle::RateLimit;

/// A failing store affects every partition, so problems beyond this many are not logged.
const LOGGED_PROBLEMS: usize = 32;

/// The store, and what this broker's tasks for the archive share.
#[derive(Debug)]
pub struct Archive {
    pub clock: Clock,
    pub metadata: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub membership: Arc<Membership>,
    config: Arc<BrokerConfig>,
    controllers: ControllerClient,
    store: Store,
    confirmed: AtomicBool,
    problems: Mutex<BTreeMap<(Key, &'static str), Problem>>,
    /// For each restored partition that is downloading its older records from the archive, the
    /// percentage of offsets downloaded.
    refills: Mutex<BTreeMap<Key, u8>>,
}

/// Why work on one replica keeps failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// What fails, such as "upload".
    pub activity: &'static str,
    pub cause: String,
    pub since: Timestamp,
}

impl Archive {
    /// Creates the handle. Simulations pass `memory` in place of the configured store.
    pub(crate) fn new(
        config: &Arc<BrokerConfig>,
        memory: Option<Memory>,
        clock: &Clock,
        cluster: &ClusterServices,
        replicas: &Arc<ReplicaManager>,
    ) -> Self {
        Self {
            clock: clock.clone(),
            metadata: Arc::clone(&cluster.metadata),
            replicas: Arc::clone(replicas),
            membership: Arc::clone(&cluster.membership),
            config: Arc::clone(config),
            controllers: cluster.controllers.clone(),
            store: Store::new(&config.archive, memory, clock.clone()),
            confirmed: AtomicBool::new(false),
            problems: Mutex::default(),
            refills: Mutex::default(),
        }
    }

    /// Spawns the tasks, which run until `stop` is cancelled.
    pub(crate) fn start(self: &Arc<Self>, supervisor: &Supervisor, stop: &CancellationToken) {
        let this = || Arc::clone(self);
        let tasks = [
            ("archive changes", changes::run(this()).boxed()),
            ("archive checkpoints", checkpoint::run(this()).boxed()),
            ("archive reads for mirrors", rejoin::run(this()).boxed()),
            ("archive uploads", upload::run(this()).boxed()),
            (
                "restore completion",
                loading::finish_restores(this()).boxed(),
            ),
            ("refills", refill::run(this()).boxed()),
            ("local retention", local_retention::run(this()).boxed()),
        ];
        for (name, task) in tasks {
            let task = this().in_use().then(|()| task);
            supervisor.spawn(name, stop.clone().run_until_cancelled_owned(task).map(drop));
        }
        supervisor.spawn("archive loads", loading::run(this(), stop.clone()));
    }

    /// Waits until the cluster has an archive of its own, or objects from another's.
    async fn in_use(self: Arc<Self>) {
        let mut changes = self.metadata.subscribe();
        let is_used = || {
            let image = self.metadata.image();
            image.archive_url().is_some()
                || image.remote_logs().next().is_some()
                || image.pending_restores().next().is_some()
        };
        while !is_used() && changes.changed().await.is_ok() {}
    }

    /// Returns the store, with the prefixes of the current metadata.
    pub fn store(&self) -> Store {
        let image = self.metadata.image();
        self.store.follow(&self.config.cluster_id, &image);
        self.store.clone()
    }

    /// Whether all nodes are known to see the same store. Uploads and local retention wait for it.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::Relaxed)
    }

    pub fn set_confirmed(&self, confirmed: bool) {
        self.confirmed.store(confirmed, Ordering::Relaxed);
    }

    /// Returns the current problems, ordered by partition.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = self.problems.lock();
        problems.retain(|(key, _), _| self.replicas.get(key.0, key.1).is_some());
        problems.values().cloned().collect()
    }

    /// Returns the restored partitions that are downloading their older records from the archive,
    /// each with the percentage downloaded.
    pub fn refills(&self) -> Vec<(TopicId, PartitionIndex, u8)> {
        let refills = self.refills.lock();
        Vec::from_iter(
            refills
                .iter()
                .map(|(key, percent)| (key.0, key.1, *percent)),
        )
    }

    /// Sets or clears the reason why `activity` fails for a replica.
    pub fn report(&self, hosted: &Hosted, activity: &'static str, cause: Option<String>) {
        let (topic, partition, key) = (&*hosted.topic, hosted.index, (hosted.key(), activity));
        let mut problems = self.problems.lock();
        let since = problems.remove(&key).map(|it| it.since);
        let is_logged = since.is_some() != cause.is_some() && problems.len() < LOGGED_PROBLEMS;
        let Some(cause) = cause else {
            if is_logged {
                info!(topic, partition, activity, "an archive problem has ended");
            }
            return;
        };
        if is_logged {
            warn!(topic, partition, activity, %cause, "an archive operation has failed");
        }
        let problem = Problem {
            topic: Arc::clone(&hosted.topic),
            topic_id: hosted.topic_id,
            partition,
            activity,
            cause,
            since: since.unwrap_or_else(|| self.clock.wall()),
        };
        problems.insert(key, problem);
    }

    /// Waits until `limit` admits `bytes`. The rate is the dynamic value of the setting `name`, or
    /// else `file`, the value from the configuration file.
    async fn throttle(&self, limit: &RateLimit, name: &str, file: u64, bytes: usize) {
        loop {
            let rate = (self.metadata.image()).live_number(self.config.node_id, name, file);
            limit.set(i64::try_from(rate).unwrap_or(i64::MAX));
            let now = self.clock.now().monotonic;
            match limit.admit(now) {
                Ok(()) => return limit.charge(bytes, now),
                Err(wait) => self.clock.sleep(wait).await,
            }
        }
    }

    fn freshness(&self) -> Freshness {
        Freshness {
            controllers: self.controllers.clone(),
            metadata: Arc::clone(&self.metadata),
        }
    }

    /// How often retention is applied to tiered partitions.
    fn retention_interval(&self) -> Duration {
        let config = &self.config;
        (config.remote_log_manager_task_interval).min(config.log_retention_check_interval)
    }

    /// How often replicas are asked for other work: each second, and less often if there are many.
    fn scan_interval(&self) -> Duration {
        let millis = 1_000 + self.replicas.len() as u64 / 10;
        Duration::from_millis(millis).min(self.config.remote_log_manager_task_interval)
    }
}
