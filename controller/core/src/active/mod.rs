//! The active controller. For each request it makes a decision, that is, it computes the metadata
//! records to write and the response. It proposes the records to Raft, and responds once they are
//! applied.
//!
//! Invariant: decisions run one at a time, and each sees the effects of all earlier ones, even
//! those not committed yet. Nothing is decided before this controller's own `ControllerEpoch`
//! record is applied. On loss of leadership, all pending requests fail with NOT_CONTROLLER.

mod archive_upkeep;
mod balancer;
mod brokers;
mod closing;
mod commands;
mod config_files;
mod deletions;
mod handovers;
mod listeners;
mod logging;
mod metrics;
mod mirrors;
mod periodic;
mod pipeline;
mod presence;
mod racks;
mod reductions;
mod remote_logs;
mod restores;
mod state;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::METADATA_VERSION;
use kuorum_metadata::record::UserCredential;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::presence::PresenceRequest;
use kuorum_protocol::{BrokerId, ControllerEpoch, Monotonic, Now, QuorumId};
use kuorum_rules::Heartbeats;
use kuorum_rules::deletions::Deletions;
use kuorum_rules::features::ControllerFeatures;
use kuorum_rules::heartbeats::Timings;
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast, mpsc, watch};
use uuid::Uuid;

pub use brokers::Session;
pub use closing::{ClosedTopics, Closing};
pub use listeners::UnreachableListener;
pub use metrics::ActiveMetrics;
use state::ActiveState;

use crate::coordinator_topics::Demand;
use crate::foreign_brokers::ForeignBrokers;
use crate::quorum::{Outcome, Quorum, Term};

/// Timeout for each activation step that needs a majority, in Raft request timeouts.
const ACTIVATION_REQUESTS: u32 = 3;
/// Backoff after a failed activation. Without it, peers that refuse connections would cause a busy
/// loop.
const ACTIVATION_BACKOFF: Duration = Duration::from_millis(50);
/// Delay between attempts to activate the first controller of a new cluster. If there are initial
/// SCRAM users to write, activation is retried until every voter has reported that it supports
/// SCRAM credentials.
const FOUNDING_BACKOFF: Duration = Duration::from_secs(1);
/// The capacity of the broadcast channel that requests immediate heartbeats from brokers. Each
/// broker's session stream has one receiver. A receiver that falls further behind loses messages,
/// and cannot tell whether they were for its broker. It then requests a heartbeat to be safe.
const MAX_PROMPTS: usize = 256;

/// Handle to the active controller role. Every controller has one, but only the active controller's
/// handle accepts requests. Clones share state.
#[derive(Clone)]
pub struct Active {
    inner: Arc<Inner>,
}

impl fmt::Debug for Active {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Active")
            .field("epoch", &self.epoch())
            .finish_non_exhaustive()
    }
}

struct Inner {
    quorum: Quorum,
    clock: Clock,
    timings: Timings,
    /// The cluster-wide settings, including topic defaults, from this controller's config file.
    file: BTreeMap<String, String>,
    /// The users from `format --add-scram`. They are written to the metadata log if this controller
    /// becomes the cluster's first active controller.
    initial_users: Vec<UserCredential>,
    state: Mutex<Option<ActiveState>>,
    /// Notified whenever a broker's long-lived session connection to this controller closes.
    stream_ended: Notify,
    /// Tells the session streams which brokers should send a heartbeat at once.
    prompts: broadcast::Sender<BrokerId>,
    /// Signaled on each broker heartbeat, because the heartbeat may report that a follower has
    /// caught up. The signal wakes the commands that are waiting to make such a follower the
    /// leader.
    successors_reported: watch::Sender<()>,
    epoch: watch::Sender<Option<ControllerEpoch>>,
    metrics: ActiveMetrics,
    demand: Demand,
    foreign_brokers: ForeignBrokers,
    /// Each broker's latest presence request, and when it arrived.
    presences: Mutex<BTreeMap<BrokerId, (PresenceRequest, Monotonic)>>,
    /// Leads to the task that takes restore points, if there is one.
    closings: watch::Sender<Option<mpsc::Sender<Closing>>>,
    /// Set at shutdown to prevent further activation.
    retired: Mutex<bool>,
}

impl Active {
    /// Creates an inactive handle. [`Active::run`] activates it once this controller is elected.
    pub fn new(
        quorum: Quorum,
        clock: Clock,
        timings: Timings,
        file: BTreeMap<String, String>,
        initial_users: Vec<UserCredential>,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                quorum,
                clock,
                timings,
                file,
                initial_users,
                state: Mutex::new(None),
                stream_ended: Notify::new(),
                prompts: broadcast::Sender::new(MAX_PROMPTS),
                successors_reported: watch::Sender::new(()),
                epoch: watch::channel(None).0,
                metrics: ActiveMetrics::default(),
                demand: Demand::default(),
                foreign_brokers: ForeignBrokers::default(),
                presences: Mutex::default(),
                closings: watch::channel(None).0,
                retired: Mutex::new(false),
            }),
        }
    }

    /// Returns the controller epoch if this controller is active.
    pub fn epoch(&self) -> Option<ControllerEpoch> {
        *self.inner.epoch.borrow()
    }

    /// Subscribes to this controller's activation and deactivation.
    pub fn watch(&self) -> watch::Receiver<Option<ControllerEpoch>> {
        self.inner.epoch.subscribe()
    }

    /// Whether this controller is active and has recently been acknowledged by a majority.
    pub fn may_decide(&self) -> bool {
        self.epoch().is_some() && self.inner.quorum.has_recent_majority()
    }

    /// Returns a NOT_CONTROLLER error that names the current leader and the voters, if known.
    pub fn not_controller(&self) -> RpcError {
        let me = self.inner.quorum.identity().controller_id;
        RpcError {
            voters: self.inner.quorum.voter_set().map(Box::new),
            ..RpcError::not_controller(self.inner.quorum.leader().filter(|leader| *leader != me))
        }
    }

    /// Activates and deactivates this controller as quorum leadership changes. Returns when the
    /// quorum shuts down.
    pub async fn run(self) {
        let mut changes = self.inner.quorum.changes();
        loop {
            let term = changes.leading();
            let held = self.inner.state.lock().as_ref().map(|state| state.term);
            if held.is_some() && held != term {
                self.deactivate("leadership of the quorum was lost");
            }
            if let Some(term) = term
                && held != Some(term)
                && !*self.inner.retired.lock()
                && !self.activate(term).await
            {
                self.inner.clock.sleep(ACTIVATION_BACKOFF).await;
            }
            if !changes.changed().await {
                self.deactivate("the quorum has stopped");
                return;
            }
        }
    }

    /// Deactivates this controller permanently for shutdown.
    pub fn retire(&self) {
        *self.inner.retired.lock() = true;
        self.deactivate("the process is shutting down");
    }

    /// Tries to become the active controller, provided that this controller is still the Raft
    /// leader in `term`. Returns whether it succeeded. On failure, the caller retries after a
    /// backoff, once the quorum's state has changed.
    async fn activate(&self, term: Term) -> bool {
        let quorum = &self.inner.quorum;
        // Wait until all metadata log entries written by earlier Raft leaders are applied. Those
        // entries may have raised the controller epoch, and the new epoch must be higher still.
        let barrier = self.while_leading(term, quorum.read_barrier());
        if !matches!(barrier.await, Some(Ok(()))) || quorum.leading() != Some(term) {
            return false;
        }
        let id = quorum.identity().controller_id;
        let before = quorum.image();
        let mut files = self.files_at_activation(&before).await;
        let mut batch = loop {
            let controllers = match before.feature(METADATA_VERSION) {
                0 => quorum.controller_features().await,
                _ => ControllerFeatures::new(),
            };
            let quorum_id = QuorumId(Uuid::from_u128(self.inner.clock.random_u128()));
            let users = &self.inner.initial_users;
            let mut batch = kuorum_rules::activation::activate(
                &before,
                id,
                &mut files,
                &controllers,
                quorum_id,
            );
            match kuorum_rules::security::add_initial_credentials(&before, &mut batch, users) {
                Ok(()) => break batch,
                Err(refusal) => tracing::warn!("cannot found the quorum yet: {}", refusal.message),
            }
            let backoff = self.inner.clock.sleep(FOUNDING_BACKOFF);
            if self.while_leading(term, backoff).await.is_none() || *self.inner.retired.lock() {
                return false;
            }
        };
        batch.decided_at = self.inner.clock.now().wall;
        let epoch = batch.controller_epoch;
        let proposed = self.while_leading(term, quorum.propose(batch));
        let Some(Ok(Outcome {
            offset,
            skipped: false,
        })) = proposed.await
        else {
            return false;
        };
        let image = quorum.image();
        if quorum.leading() != Some(term) || image.controller_epoch() != epoch {
            return false;
        }
        let mut heartbeats = Heartbeats::new(self.inner.timings);
        heartbeats.activate(&image, self.now());
        heartbeats.set_checked([].into());
        for (presence, at) in self.inner.presences.lock().values() {
            heartbeats.resume(presence, *at, self.now());
        }
        let deletions = quorum
            .published()
            .with_history(|it| Deletions::inherit(&image, it));
        let wake = Arc::new(Notify::new());
        {
            let retired = self.inner.retired.lock();
            if *retired {
                return false;
            }
            *self.inner.state.lock() = Some(ActiveState {
                term,
                epoch,
                projected: MetadataImage::clone(&image),
                heartbeats,
                files,
                deletions,
                mutation_quotas: Default::default(),
                standings: Default::default(),
                in_flight: VecDeque::new(),
                queued: VecDeque::new(),
                next_offset: offset + 1,
                waiting: 0,
                last_scan: Monotonic::default(),
                settled: None,
                unreachable_listeners: Vec::new(),
                last_tick: self.inner.clock.now().monotonic,
                wake: Arc::clone(&wake),
                clock: self.inner.clock.clone(),
            });
            self.inner.epoch.send_replace(Some(epoch));
        }
        tracing::info!(controller_epoch = %epoch, term = term.0, offset, "became the active controller");
        let supervisor = self.inner.quorum.supervisor();
        supervisor.spawn_finite(
            "active controller's proposer",
            self.clone().propose_entries(term, wake),
        );
        true
    }

    /// Awaits `future` until it times out or this controller stops leading in `term`. openraft
    /// completes a deposed leader's proposal only once the next leader's entries arrive.
    async fn while_leading<R>(&self, term: Term, future: impl Future<Output = R>) -> Option<R> {
        let mut changes = self.inner.quorum.changes();
        let timeout = ACTIVATION_REQUESTS * self.inner.quorum.config().request_timeout();
        let deposed = async { while changes.leading() == Some(term) && changes.changed().await {} };
        tokio::select! {
            output = future => Some(output),
            () = deposed => None,
            () = self.inner.clock.sleep(timeout) => None,
        }
    }

    fn deactivate(&self, why: &str) {
        let state = self.inner.state.lock().take();
        if let Some(state) = state {
            self.inner.epoch.send_replace(None);
            // Dropping the active state also drops the channels on which pending requests wait, so
            // those requests fail.
            state.wake.notify_one();
            tracing::info!(controller_epoch = %state.epoch, "left epoch: {why}");
        }
    }

    fn deactivate_term(&self, term: Term, why: &str) {
        let held = self
            .inner
            .state
            .lock()
            .as_ref()
            .is_some_and(|state| state.term == term);
        if held {
            self.deactivate(why);
        }
    }

    /// Returns the current time from this controller's clock. It is used for broker session
    /// timeouts and when handling requests.
    #[cfg_attr(feature = "mutations", without(
        SessionsByWallClock => {
            let now = self.inner.clock.now();
            Now { monotonic: Monotonic(Duration::from_millis(now.wall.0.unsigned_abs())), ..now }
        }
    ))]
    fn now(&self) -> Now {
        self.inner.clock.now()
    }

    /// The brokers that this controller has refused because their logs belong to another quorum.
    pub fn foreign_brokers(&self) -> &ForeignBrokers {
        &self.inner.foreign_brokers
    }

    /// Returns the metrics collected while this controller was active.
    pub fn metrics(&self) -> &ActiveMetrics {
        &self.inner.metrics
    }

    /// Returns the tracker that notes when clients last needed `__consumer_offsets` or
    /// `__transaction_state` to be created. The cluster health check reads it.
    pub fn demand(&self) -> &Demand {
        &self.inner.demand
    }
}
