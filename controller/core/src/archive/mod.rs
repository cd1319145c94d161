//! The active controller's part of the archive: checking the store, writing and restoring points,
//! and deleting what is no longer needed. The brokers upload and read the records.
//!
//! Invariant: the tasks start anew in each controller epoch. On standbys nothing runs.

mod garbage;
mod inherited;
mod job;
mod notes;
mod points;
mod references;
mod replacement;
mod restore_offsets;
mod restore_search;
mod restore_topic;
mod reupload;
mod size;
mod sources;
mod status;
mod store_check;
mod thinning;
mod verify;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_archive::{Memory, Store};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::ControllerConfig;
use kuorum_protocol::ControllerEpoch;
use kuorum_transport::Clock;
use kuorum_transport::http::client::Client;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::active::Active;
use crate::broker_client::BrokerClient;
use crate::quorum::Quorum;
use job::Jobs;
pub use points::PointStatus;
use points::Points;
pub use restore_topic::RestoreError;
use status::{Problem, Task};
pub use status::{ProblemKind, Status};

/// Timeout for a majority to confirm that this controller still leads.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// Thinning and garbage collection look for work once in this many intervals between points.
const INTERVALS_PER_ROUND: u32 = 5;
const MAX_ROUND: Duration = Duration::from_secs(5 * 60);
/// They retry this soon after a failed request, so that health follows the store's return.
const RETRY_ROUND: Duration = Duration::from_secs(10);

/// A handle to the archive's tasks. Clones share state.
#[derive(Clone, Debug)]
pub struct Archive {
    active: Active,
    quorum: Quorum,
    broker_client: BrokerClient,
    controller_client: Client,
    clock: Clock,
    config: Arc<ControllerConfig>,
    store: Store,
    offsets_failures: restore_offsets::Failures,
    status: Arc<Mutex<Status>>,
    jobs: Arc<Mutex<Jobs>>,
    /// Has garbage collection look again at objects that an operator may have brought back.
    verified: Arc<Notify>,
    saving_notes: Arc<tokio::sync::Mutex<()>>,
    points: Points,
}

impl Archive {
    /// Creates the handle. Simulations pass `memory` in place of real stores.
    pub fn new(
        active: Active,
        quorum: Quorum,
        broker_client: BrokerClient,
        controller_client: Client,
        clock: Clock,
        config: Arc<ControllerConfig>,
        memory: Option<Memory>,
    ) -> Self {
        Self {
            store: Store::new(&config.archive, memory, clock.clone()),
            offsets_failures: Arc::default(),
            status: Arc::default(),
            jobs: Arc::default(),
            verified: Arc::default(),
            saving_notes: Arc::default(),
            points: Points::default(),
            active,
            quorum,
            broker_client,
            controller_client,
            clock,
            config,
        }
    }

    /// Whether this controller has an `archive.url`, and the cluster can use it.
    pub fn is_enabled(&self) -> bool {
        self.check_enabled().is_ok()
    }

    /// Like [`Self::is_enabled`], with the reason.
    pub fn check_enabled(&self) -> Result<(), String> {
        let image = self.quorum.image();
        let why = match self.url() {
            None => "the archive is off: the active controller has no archive.url",
            _ if !image.supports_archive() => "the archive needs kuorum.version 4",
            _ if image.recovery().is_some() => "the archive waits for `kuorum cluster recover`",
            _ => return Ok(()),
        };
        Err(why.to_owned())
    }

    /// Returns this controller's `archive.url`.
    pub fn url(&self) -> Option<&str> {
        self.config.archive.url.as_deref()
    }

    /// Returns the prefix of this cluster's keys. It is empty until the quorum has an id.
    pub fn prefix(&self) -> String {
        self.store().prefix().unwrap_or_default()
    }

    /// Returns what the tasks have found.
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// Returns the store for reading. Without an `archive.url`, it still reads inherited objects.
    pub fn store(&self) -> Store {
        let cluster_id = &self.quorum.identity().cluster_id;
        self.store.follow(cluster_id, &self.quorum.image());
        self.store.clone()
    }

    /// Returns the store for writing, once all brokers were found to use it too.
    pub fn checked_store(&self) -> Result<Store, String> {
        self.check_enabled()?;
        let status = self.status.lock();
        match status.first_problem(Task::StoreCheck) {
            _ if status.is_ready => Ok(self.store()),
            Some(problem) => Err(problem.text.clone()),
            None => Err("the brokers have not checked the store yet".to_owned()),
        }
    }

    /// Runs the archive's tasks whenever this controller is active and no recovery is pending.
    pub async fn run(self) {
        loop {
            let epoch = self.epoch();
            *self.status.lock() = Status::default();
            tokio::select! {
                biased;
                () = self.epoch_differs(epoch) => {}
                () = Box::pin(self.while_active()), if epoch.is_some() => {}
                () = Box::pin(self.restore_offsets()), if epoch.is_some() => {}
                () = Box::pin(self.watch_sources()), if epoch.is_some() => {}
            }
        }
    }

    async fn while_active(&self) {
        if self.is_enabled() {
            tokio::join!(
                store_check::run(self).boxed(),
                self.take_points().boxed(),
                size::run(self).boxed(),
                thinning::run(self).boxed(),
                garbage::run(self).boxed(),
            );
        }
        pending().await
    }

    /// Returns how long a periodic task waits before its next round.
    fn round_delay(&self, task: Task) -> Duration {
        let limit = match self.status.lock().first_problem(task).map(|it| it.kind) {
            Some(ProblemKind::Unavailable | ProblemKind::Unchecked) => RETRY_ROUND,
            _ => MAX_ROUND,
        };
        let interval = self.quorum.image().archive_interval();
        interval.saturating_mul(INTERVALS_PER_ROUND).min(limit)
    }

    /// Returns an image that has every committed record, if this controller may delete objects.
    async fn image_for_deleting(&self) -> Result<Arc<MetadataImage>, Problem> {
        // Report any failure as `Unchecked`, whatever its cause. The periodic check of the object
        // store already reports faults of the store itself.
        let unchecked = ProblemKind::Unchecked;
        self.checked_store().map_err(|why| unchecked.with(why))?;
        if !self.status().problems(ProblemKind::PrefixInUse).is_empty() {
            return Err(ProblemKind::PrefixInUse.with(self.prefix()));
        }
        if !self.point_status().is_listed {
            return Err(unchecked.with("the store may be ahead of this cluster"));
        }
        match tokio::time::timeout(BARRIER_TIMEOUT, self.quorum.read_barrier()).await {
            Ok(Ok(())) => Ok(self.quorum.image()),
            _ => Err(unchecked.with("no majority of the controllers answered")),
        }
    }

    fn check_active(&self) -> Result<(), Problem> {
        match self.active.may_decide() {
            true => Ok(()),
            false => Err(ProblemKind::Unchecked.with("this controller has lost its majority")),
        }
    }

    /// Returns the controller epoch, if the tasks should run.
    fn epoch(&self) -> Option<ControllerEpoch> {
        let image = self.quorum.image();
        let is_possible = image.supports_archive() && image.recovery().is_none();
        self.active.epoch().filter(|_| is_possible)
    }

    async fn epoch_differs(&self, known: Option<ControllerEpoch>) {
        let (mut epochs, mut applied) = (self.active.watch(), self.quorum.published().watch());
        while self.epoch() == known {
            tokio::select! {
                Ok(()) = epochs.changed() => {}
                Ok(()) = applied.changed() => {}
                else => pending().await,
            }
        }
    }
}
