//! This broker's replicas at runtime: disk threads, fetching from leaders, ISR changes, retention,
//! compaction, salvage and mirrors. The decisions are made in `kuorum_partition`.

pub mod alter_partition;
pub mod archive;
pub mod assign_directories;
mod damage;
mod deletion_lock;
pub(crate) mod disk_condition;
pub mod disk_threads;
pub mod disk_watch;
mod holds;
pub mod hosted;
mod journal;
mod link_watch;
pub mod log_cleaner;
pub mod log_maintenance;
pub mod metadata_follower;
mod mirrors;
pub(crate) mod pacing;
pub mod parked_fetch;
pub(crate) mod repair;
pub mod replica_fetcher;
pub mod replica_manager;
pub mod salvage;
mod scrub;
mod takeover;
pub mod throttle;

use std::sync::Arc;

use futures_util::FutureExt;
use kuorum_archive::Memory;
use kuorum_partition::replica_set::Defaults;
use kuorum_process::Supervisor;
use kuorum_storage::journal::JournalOptions;
use kuorum_storage::{AnyDir, Flusher, LogDirs, OpenFiles};
use kuorum_transport::{BrokerDialer, Clock, Dialing};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::cluster::ClusterServices;
use crate::cluster::control_runtime::ControlRuntime;
use crate::cluster::freshness::Freshness;
use crate::cluster::peers::Peers;
use crate::config::BrokerConfig;
use crate::metrics::Metrics;
use alter_partition::IsrProposals;
use archive::Archive;
use assign_directories::Placements;
use holds::HoldWatch;
use link_watch::LinkWatch;
use log_cleaner::LogCleaner;
use metadata_follower::MetadataFollower;
use mirrors::Mirrors;
use replica_fetcher::{FetchLimits, Fetchers};
use replica_manager::{Dependencies, ReplicaManager};
use salvage::{Salvage, SalvageLimits};

/// The components that store and replicate a broker's partitions.
#[derive(Debug)]
pub(crate) struct ReplicaServices {
    pub manager: Arc<ReplicaManager>,
    pub archive: Arc<Archive>,
    pub salvage: Arc<Salvage>,
    #[cfg(test)]
    pub fetchers: Arc<Fetchers>,
    pub placements: Arc<Placements>,
    proposals: Arc<IsrProposals>,
    dialer: BrokerDialer,
    clock: Clock,
    metrics: Arc<Metrics>,
    reclaim_threads: usize,
    /// Whether disk work may run on several threads at once, which simulations rule out.
    has_threads: bool,
}

impl ReplicaServices {
    /// Creates the components, with no log opened yet. Fetchers are spawned under `supervisor` as
    /// they are needed, and run until `stop` is cancelled.
    pub fn new(
        config: &Arc<BrokerConfig>,
        clock: &Clock,
        metrics: &Arc<Metrics>,
        cluster: &ClusterServices,
        (log_dirs, flusher, memory): (LogDirs<AnyDir>, Flusher, Option<Memory>),
        network: Arc<dyn Dialing>,
        (supervisor, stop): (&Supervisor, &CancellationToken),
    ) -> Self {
        let several_disks = log_dirs.directories().len() > 1;
        let limits = FetchLimits {
            fetchers: (config.sets_replica_fetchers).then_some(config.num_replica_fetchers),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            wait_max: config.replica_fetch_wait_max,
            min_bytes: config.replica_fetch_min_bytes,
            backoff: config.replica_fetch_backoff,
            partition_max_bytes: usize::try_from(config.replica_fetch_max_bytes).unwrap_or(0),
            response_max_bytes: usize::try_from(config.replica_fetch_response_max_bytes)
                .unwrap_or(0),
            lag_time_max: config.replica_lag_time_max,
            several_disks,
            own_threads: flusher.has_threads() && !several_disks,
        };
        let dialer = BrokerDialer::new(network, &config.cluster_id);
        let fetchers = Arc::new(Fetchers::new(
            clock.clone(),
            Arc::clone(&cluster.membership),
            limits,
            dialer.clone(),
            (supervisor.clone(), Handle::current()),
            stop.clone(),
        ));
        let limits = SalvageLimits {
            total_bytes: config.salvage_max_bytes,
            copy_max: config.salvage_copy_max,
        };
        let salvage = Salvage::open(
            &log_dirs,
            limits,
            clock.clone(),
            Arc::clone(&cluster.events),
        );
        let proposals = Arc::new(IsrProposals::default());
        let placements = Arc::new(Placements::default());
        let defaults = Defaults {
            replica_lag_time_max: config.replica_lag_time_max,
            producer_id_expiration: config.producer_id_expiration,
        };
        let has_threads = flusher.has_threads();
        let reclaim_threads = if has_threads { 16 } else { 1 };
        let dependencies = Dependencies {
            clock: clock.clone(),
            metrics: Arc::clone(metrics),
            flusher,
            membership: Arc::clone(&cluster.membership),
            proposals: Arc::clone(&proposals),
            placements: Arc::clone(&placements),
            reports: Arc::clone(&cluster.events),
            fetchers: Arc::clone(&fetchers),
            salvage: Arc::clone(&salvage),
        };
        let manager = ReplicaManager::new(log_dirs, defaults, dependencies);
        Self {
            archive: Arc::new(Archive::new(config, memory, clock, cluster, &manager)),
            manager,
            salvage,
            #[cfg(test)]
            fetchers,
            proposals,
            placements,
            reclaim_threads,
            has_threads,
            dialer,
            clock: clock.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    /// Spawns the background tasks, which run until `stop` is cancelled.
    pub fn start(
        &self,
        config: &BrokerConfig,
        cluster: &ClusterServices,
        metadata_runtime: &ControlRuntime,
        supervisor: &Supervisor,
        stop: &CancellationToken,
    ) {
        let manager = || Arc::clone(&self.manager);
        let membership = || Arc::clone(&cluster.membership);
        let metadata = || Arc::clone(&cluster.metadata);
        let controllers = || cluster.controllers.clone();

        let follower = MetadataFollower {
            controllers: metadata_runtime.client(&cluster.controllers),
            cache: metadata(),
            replicas: manager(),
            membership: membership(),
        };
        let task = follower.run(stop.clone());
        supervisor.spawn_on("metadata follower", task, metadata_runtime.handle());

        let proposals = Arc::clone(&self.proposals);
        let task = alter_partition::run(proposals, controllers(), membership(), stop.clone());
        supervisor.spawn("AlterPartition sender", task);

        let holds = HoldWatch {
            metadata: metadata(),
            membership: membership(),
            replicas: manager(),
            clock: self.clock.clone(),
        };
        let task = stop.clone().run_until_cancelled_owned(holds.run());
        supervisor.spawn("hold monitor", task.map(drop));

        let placements = Arc::clone(&self.placements);
        let task = assign_directories::run(
            placements,
            manager(),
            controllers(),
            membership(),
            stop.clone(),
        );
        supervisor.spawn("directory assignment sender", task);

        let freshness = || Freshness {
            controllers: controllers(),
            metadata: metadata(),
        };
        let intervals = log_maintenance::Intervals {
            checkpoints: config.high_watermark_checkpoint_interval,
            retention: config.log_retention_check_interval,
            offsets_retention: config.offsets_retention_check_interval,
        };
        let (events, clock) = (Arc::clone(&cluster.events), self.clock.clone());
        let task = log_maintenance::run(
            manager(),
            events,
            freshness(),
            clock,
            intervals,
            stop.clone(),
        );
        supervisor.spawn("log maintenance", task);

        let log_dirs = self.manager.log_dirs();
        let committers = log_dirs.roots().map(|(id, _)| self.manager.committer(id));
        for committer in committers.filter(|_| config.log_journal_bytes > 0) {
            let options = JournalOptions {
                bytes: config.log_journal_bytes,
                salt: u64::from_be_bytes(kuorum_security::random()),
                max_files: OpenFiles::of_process().limit() / 2 / log_dirs.roots().count(),
                threads: self.reclaim_threads,
            };
            let clock = self.clock.clone();
            let task = log_maintenance::maintain_journal(committer, options, clock, stop.clone());
            supervisor.spawn("journal maintenance", task);
        }

        let cleaner = LogCleaner {
            me: config.node_id,
            clock: self.clock.clone(),
            metadata: metadata(),
            replicas: manager(),
            metrics: Arc::clone(&self.metrics),
            has_threads: self.has_threads,
            load: log_cleaner::Load::default(),
            file: log_cleaner::Settings {
                threads: config.log_cleaner_threads,
                backoff: config.log_cleaner_backoff,
                keys_bytes: config.log_cleaner_dedupe_buffer_bytes,
                bytes_per_second: config.log_cleaner_io_max_bytes_per_second as f64,
            },
        };
        supervisor.spawn("log cleaner", cleaner.run(freshness(), stop.clone()));

        let scrub = scrub::Scrub::new(config, &self.clock, metadata(), manager(), &self.metrics);
        supervisor.spawn("scrub", scrub.run(stop.clone()));

        let interval = config.log_retention_check_interval;
        let task = Arc::clone(&self.salvage).run(freshness(), interval, stop.clone());
        supervisor.spawn("salvage retention", task);

        let mirrors = Mirrors {
            clock: self.clock.clone(),
            metadata: metadata(),
            replicas: manager(),
            controllers: controllers(),
            membership: membership(),
            metrics: Arc::clone(&self.metrics),
            supervisor: supervisor.clone(),
        };
        mirrors.start(stop);
        self.archive.start(supervisor, stop);

        let links = LinkWatch {
            peers: Peers::new(config.node_id, self.dialer.clone(), metadata()),
            metadata: metadata(),
            membership: membership(),
            replicas: manager(),
            clock: self.clock.clone(),
            metrics: Arc::clone(&self.metrics),
        };
        let task = stop.clone().run_until_cancelled_owned(links.run());
        supervisor.spawn("link monitor", task.map(drop));

        let reserve = u64::try_from(config.log_dir_reserve_bytes).ok();
        for (directory, dir) in self.manager.log_dirs().roots() {
            let task = disk_condition::run(directory, dir.clone(), reserve, membership());
            let task = stop.clone().run_until_cancelled_owned(task);
            supervisor.spawn("disk space monitor", task.map(drop));
        }

        supervisor.spawn("disk monitor", manager().watch_disks(stop.clone()));
    }
}
