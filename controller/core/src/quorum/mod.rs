//! The controller quorum: a wrapper around openraft that offers proposals, read barriers and
//! leadership state.
//!
//! Invariant: a proposal succeeds only once a majority has committed it. Being leader is not
//! enough, so writes wait for their entry and responses require recent contact with a majority.

mod campaign;
mod change;
mod contact;
pub(crate) mod file;
mod followers;
mod founding;
mod handlers;
mod history;
mod lease;
mod links;
mod log_store;
mod members;
mod messages;
mod network;
mod pre_vote;
mod proposals;
mod restart;
pub mod restore;
mod routes;
mod snapshot_transfer;
mod snapshot_trigger;
mod state_machine;
mod superseded;
mod types;
mod voters;
mod write_times;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_metadata::rpc::condition::DiskCondition;
use kuorum_metadata::{MetadataImage, features};
use kuorum_process::Supervisor;
use kuorum_protocol::Monotonic;
use kuorum_storage::Dir;
use kuorum_transport::Clock;
use kuorum_transport::http::client::Client;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{Instant, ServerState};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::Semaphore;

pub use change::ChangeError;
pub use founding::Founding;
pub use history::History;
pub use kuorum_metadata::rpc::PATH_IDENTITY;
pub use log_store::{LogStore, has_state};
pub use messages::{
    AppendResponse, ChunkError, ChunkPosition, RaftError, SnapshotChunk, SnapshotHeader,
};
pub use network::{
    ControllerInfo, HEADER_FROM_DIRECTORY, HEADER_TO_DIRECTORY, Identity, Network, PATH_APPEND,
    PATH_DISK, PATH_HISTORY, PATH_LEASE, PATH_LINK, PATH_PRE_VOTE, PATH_SNAPSHOT, PATH_VOTE,
    PreVoteRequest, PreVoteResponse, controller_name,
};
pub use proposals::{Proposal, ProposeError};
pub use routes::Configured;
pub use state_machine::{AppliedEntry, Next, Published, SnapshotInfo, StateMachine};
pub(crate) use types::Vote;
pub use types::{ControllerId, Outcome, TypeConfig, Voter};
pub use voters::Probe;
pub use write_times::advice_for_slow_writes;

use campaign::Campaign;
use change::Members;
use followers::CheckedNetwork;
use history::Comparisons;
use links::Links;
use restart::Requirement;
use snapshot_transfer::Incoming;
use state_machine::Raft;
use types::{Entry, LogId, Metrics, MetricsReceiver};
use write_times::WriteTimes;

/// Names of openraft's tasks, used in failure reports.
const CORE: &str = "core of the quorum (RaftCore)";
const MACHINE: &str = "state machine of the quorum";

/// Name of the task that starts elections.
const CAMPAIGN: &str = "quorum election timer";

/// A follower keeps reporting the leader that it last heard from for this many election timeouts.
/// After that, it reports that it knows no leader.
const LEADER_MEMORY: u32 = 4;

/// Threads for Raft itself.
const RAFT_THREADS: usize = 2;

/// Which threads a quorum member runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threads {
    /// Raft and the log writer have dedicated threads, so that other work cannot delay heartbeats.
    Own,
    /// Everything runs as tasks on the caller's runtime and clock, for simulations. Each write and
    /// flush takes up to `slowest_write`.
    Borrowed { slowest_write: Duration },
    /// Like `Borrowed`, but every sync takes exactly `sync`. An append has one, a vote has two.
    SlowDisk {
        sync: Duration,
        /// The uptime at which the disk becomes slow.
        after: Duration,
    },
}

/// The quorum's settings: its timeouts, how much of the log it retains, and fallback addresses for
/// its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// The leader's heartbeat interval.
    pub heartbeat_interval: Duration,
    /// The minimum election timeout.
    pub election_timeout_min: Duration,
    /// The maximum election timeout. A member also refuses to vote for others for this long after
    /// hearing from a leader.
    pub election_timeout_max: Duration,
    /// How long sending and installing one chunk of a snapshot may take.
    pub install_snapshot_timeout: Duration,
    /// A snapshot is made when this many entries have been applied since the last one.
    pub snapshot_entries: u64,
    /// How many entries to keep in the log even though a snapshot covers them, for controllers and
    /// brokers that lag slightly.
    pub kept_entries: u64,
    /// How many of the newest events are kept.
    pub kept_events: usize,
    /// How long a learner may take to catch up.
    pub learner_timeout: Duration,
    /// Controller addresses from the config file. They are tried when a quorum member does not
    /// answer at the address that the Raft membership has for it.
    pub addresses: Vec<Configured>,
    /// The rack that this member reports to its peers.
    pub rack: Option<String>,
}

impl QuorumConfig {
    /// The timeout of a request to another member, which may include several syncs.
    pub fn request_timeout(&self) -> Duration {
        4 * self.election_timeout_max
    }
}

impl Default for QuorumConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(250),
            election_timeout_max: Duration::from_millis(500),
            install_snapshot_timeout: Duration::from_secs(5),
            snapshot_entries: 10_000,
            kept_entries: 5_000,
            kept_events: 20_000,
            learner_timeout: Duration::from_secs(60),
            addresses: Vec::new(),
            rack: None,
        }
    }
}

/// A term in which this controller leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub u64);

/// This member's view of the quorum.
#[derive(Clone, Debug)]
pub struct Status {
    pub id: ControllerId,
    pub term: u64,
    /// The member that this one voted for or accepted as leader in the current term.
    pub vote: Option<ControllerId>,
    /// This member's role: `leader`, `follower`, `candidate`, `learner` or `shutdown`.
    pub role: &'static str,
    pub leader: Option<ControllerId>,
    /// The index of the first entry in this member's Raft log, and the index just after its last
    /// entry.
    pub log: (u64, u64),
    /// The index after the last applied entry.
    pub applied_end: i64,
    /// The time since a majority last responded. Set only on the leader.
    pub quorum_acked_ms_ago: Option<u64>,
    pub voters: BTreeMap<ControllerId, Voter>,
    /// The members that are catching up in order to become voters.
    pub learners: BTreeMap<ControllerId, Voter>,
    /// Whether a change of the members is under way.
    pub is_changing: bool,
    /// For each member, the index just after the last log entry that it is known to have
    /// replicated. Only the leader has this information.
    pub matched: BTreeMap<ControllerId, Option<i64>>,
}

fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Learner => "learner",
        ServerState::Follower => "follower",
        ServerState::Candidate => "candidate",
        ServerState::Leader => "leader",
        ServerState::Shutdown => "shutdown",
    }
}

/// Handle to the local quorum member. Clones share it.
#[derive(Clone)]
pub struct Quorum {
    inner: Arc<Inner>,
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum")
            .field("identity", &self.inner.identity)
            .finish_non_exhaustive()
    }
}

struct Inner {
    raft: Raft,
    /// The runtime of Raft's dedicated threads, or `None` if Raft runs on the caller's runtime.
    runtime: Option<Runtime>,
    identity: Identity,
    network: Network,
    config: QuorumConfig,
    published: Arc<Published>,
    /// When this member started, in Unix milliseconds.
    started_at_ms: i64,
    log_end_at_start: u64,
    disk: Mutex<Option<Box<DiskCondition>>>,
    log: Arc<dyn LogInfo>,
    campaign: Campaign,
    clock: Clock,
    supervisor: Supervisor,
    /// When a majority last acknowledged this leader. This is a point in time on the local clock. A
    /// stored age would not grow while the process is paused, and would make an old acknowledgement
    /// look recent.
    quorum_acked: Mutex<Option<Monotonic>>,
    /// When this leader sent the latest lease renewal that a majority granted.
    lease_renewed: Mutex<Monotonic>,
    /// The time until which this leader assumes that the other voters' disks are too slow to elect
    /// a new leader.
    others_slow_until: Mutex<Monotonic>,
    /// Until this time, this member reports its disk as slow without probing the disk again.
    disk_slow_until: Mutex<Monotonic>,
    links: Mutex<Links>,
    /// When a leader last sent this member entries, a heartbeat or part of a snapshot.
    leader_heard: Mutex<Option<Monotonic>>,
    /// A semaphore with one permit, so that only one membership change runs at a time.
    change_turn: Semaphore,
    followers: CheckedNetwork,
    incoming_snapshot: Mutex<Incoming>,
    comparisons: Mutex<Comparisons>,
    /// When this process founded the quorum, if it did.
    founded_at: OnceLock<Monotonic>,
    founds_alone: AtomicBool,
    is_superseded: AtomicBool,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Shut Raft's runtime down without waiting, because tokio does not allow a blocking
            // shutdown from inside another runtime.
            runtime.shutdown_background();
        }
    }
}

/// Direct access to the log store, bypassing Raft.
trait LogInfo: Send + Sync {
    fn bounds(&self) -> (u64, u64);
    fn is_pristine(&self) -> bool;
    fn damaged_files(&self) -> Vec<&'static str>;
    fn write_marker(&self, kind: file::Kind, text: &str) -> io::Result<()>;
    fn last_log_id(&self) -> Option<LogId>;
    fn read(&self, from: u64, until: u64) -> io::Result<Vec<Entry>>;
    fn write_times(&self) -> WriteTimes;
    fn tick(&self, now: Monotonic, interval: Duration);
    fn mark_durable_end(&self) -> BoxFuture<'_, io::Result<()>>;
    fn probe(&self) -> BoxFuture<'_, io::Result<()>>;
}

impl<D: Dir> LogInfo for LogStore<D> {
    fn bounds(&self) -> (u64, u64) {
        Self::bounds(self)
    }

    fn write_marker(&self, kind: file::Kind, text: &str) -> io::Result<()> {
        kind.write_json(self.dir(), &text)
    }

    fn damaged_files(&self) -> Vec<&'static str> {
        Self::damaged_files(self)
    }

    fn is_pristine(&self) -> bool {
        Self::is_pristine(self)
    }

    fn last_log_id(&self) -> Option<LogId> {
        Self::last_log_id(self)
    }

    fn read(&self, from: u64, until: u64) -> io::Result<Vec<Entry>> {
        self.entries(from, until, usize::MAX)
    }

    fn write_times(&self) -> WriteTimes {
        Self::write_times(self)
    }

    fn tick(&self, now: Monotonic, interval: Duration) {
        Self::tick(self, now, interval);
    }

    fn mark_durable_end(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(Self::mark_durable_end(self))
    }

    fn probe(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(Self::probe(self))
    }
}

impl Quorum {
    /// Opens the member whose vote, log and snapshots are in `dir`, and starts it. It reaches the
    /// other members through `client`.
    ///
    /// # Errors
    /// If a file cannot be read, is damaged, or is of a newer format.
    pub async fn open<D: Dir>(
        dir: D,
        identity: Identity,
        config: QuorumConfig,
        client: Client,
        clock: Clock,
        supervisor: Supervisor,
        threads: Threads,
    ) -> io::Result<Self> {
        superseded::check(&dir)?;
        let machine = StateMachine::open(dir.clone(), supervisor.clone(), config.kept_events)?;
        let log = LogStore::open(
            dir,
            clock.clone(),
            supervisor.clone(),
            threads,
            machine.covered(),
        )?;
        let published = machine.published();
        log.check_snapshot()?;
        let (_, log_end_at_start) = log.bounds();
        log.resume_as(identity.controller_id);
        let network = Network::new(
            client,
            identity.clone(),
            config.heartbeat_interval / 2,
            config.request_timeout(),
            config.addresses.clone(),
        );
        let runtime = match threads {
            Threads::Own => Some(
                tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(RAFT_THREADS)
                    .thread_name("quorum")
                    .on_thread_park(kuorum_process::allocator::on_park)
                    .enable_all()
                    .build()?,
            ),
            Threads::Borrowed { .. } | Threads::SlowDisk { .. } => None,
        };
        let (id, raft_config) = (
            identity.controller_id,
            Arc::new(raft_config(&identity, &config)?),
        );
        let followers =
            CheckedNetwork::new(network.clone(), clock.clone(), config.election_timeout_max);
        let (raft_network, raft_log) = (followers.clone(), log.clone());
        // Create the Raft node on Raft's dedicated runtime, if there is one, because openraft
        // spawns its tasks on the runtime in which it is created.
        let making =
            async move { Raft::new(id, raft_config, raft_network, raft_log, machine).await };
        let raft = match &runtime {
            Some(runtime) => runtime.spawn(making).await.map_err(io::Error::other)?,
            None => Box::pin(making).await,
        }
        .map_err(io::Error::other)?;
        supervisor.spawn_until_shutdown("metadata scrub", log.clone().scrub(raft.clone()));
        let log: Arc<dyn LogInfo> = Arc::new(log);
        let campaign = Campaign {
            id,
            directory: identity.directory_id,
            raft: raft.clone(),
            network: network.clone(),
            log: Arc::clone(&log),
            lease: Arc::default(),
            requirement: Arc::new(Mutex::new(Requirement::AT_START)),
            config: config.clone(),
            clock: clock.clone(),
        };
        campaign.elect_if_alone().await;
        let threads = runtime.as_ref().map(Runtime::handle).cloned();
        let threads = threads.unwrap_or_else(Handle::current);
        let trigger = snapshot_trigger::run(raft.clone(), Arc::clone(&published), clock.clone());
        let quorum = Self {
            inner: Arc::new(Inner {
                raft,
                runtime,
                identity,
                network,
                links: Mutex::new(Links::new(config.request_timeout())),
                config,
                published,
                started_at_ms: clock.now().wall.0,
                log_end_at_start,
                disk: Mutex::new(None),
                log,
                campaign,
                clock,
                supervisor: supervisor.clone(),
                quorum_acked: Mutex::new(None),
                lease_renewed: Mutex::default(),
                others_slow_until: Mutex::default(),
                disk_slow_until: Mutex::default(),
                leader_heard: Mutex::new(None),
                change_turn: Semaphore::new(1),
                followers,
                incoming_snapshot: Mutex::default(),
                comparisons: Mutex::default(),
                founded_at: OnceLock::new(),
                founds_alone: AtomicBool::new(false),
                is_superseded: AtomicBool::new(false),
            }),
        };
        {
            // Spawn these tasks on Raft's runtime. They open connections to the other controllers,
            // and a connection is always driven by the runtime that opened it.
            let _there = threads.enter();
            supervisor.spawn_until_shutdown(CAMPAIGN, quorum.inner.campaign.clone().run());
            supervisor.spawn_until_shutdown("snapshot trigger", trigger);
            supervisor.spawn_until_shutdown("quorum lease renewal", quorum.clone().renew_leases());
            supervisor.spawn_until_shutdown("quorum link check", quorum.clone().check_links());
            supervisor.spawn_finite("quorum log comparison", quorum.clone().compare_logs());
        }
        supervisor.spawn_until_shutdown("quorum membership", quorum.clone().finish_changes());
        supervisor.spawn(CORE, quorum.clone().monitor());
        Ok(quorum)
    }

    /// Returns this member's identity.
    pub fn identity(&self) -> &Identity {
        &self.inner.identity
    }

    /// Returns the supervisor of this process's tasks.
    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.inner.supervisor
    }

    /// Returns the quorum's settings.
    pub fn config(&self) -> &QuorumConfig {
        &self.inner.config
    }

    /// The applied state.
    pub fn published(&self) -> &Arc<Published> {
        &self.inner.published
    }

    /// The image as of the last applied entry here.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.inner.published.image()
    }

    /// Returns whether this controller has replayed its metadata log. That is the case once its
    /// metadata image is non-empty and at least as new as it was before the restart.
    ///
    /// The replay takes two steps. A restarted controller first applies only its snapshot. It
    /// applies the later log entries once a leader reports that they are committed.
    pub fn has_replayed(&self) -> bool {
        let inner = &self.inner;
        let applied = inner.published.applied_end().unsigned_abs();
        // The replay normally ends at `log_end_at_start`. But the leader may have truncated
        // uncommitted entries since startup, so reaching the log's current end counts too.
        applied > 0 && (applied >= inner.log_end_at_start || applied >= inner.log.bounds().1)
    }

    /// Returns the identity and state that this member reports to its peers.
    pub fn info(&self) -> ControllerInfo {
        let status = self.status();
        let members = status.voters.values().chain(status.learners.values());
        ControllerInfo {
            cluster_id: self.inner.identity.cluster_id.clone(),
            controller_id: self.inner.identity.controller_id,
            directory_id: self.inner.identity.directory_id,
            pristine: self.inner.log.is_pristine(),
            last_log_id: self.inner.log.last_log_id(),
            damaged_files: self
                .inner
                .log
                .damaged_files()
                .into_iter()
                .map(Into::into)
                .collect(),
            reverted: self.inner.followers.reverted(),
            founds_alone: self.inner.founds_alone.load(Ordering::Relaxed),
            started_at_ms: Some(self.inner.started_at_ms),
            features: features::supported(),
            file: None,
            disk: self.inner.disk.lock().clone(),
            applied_end: Some(self.inner.published.applied_end()),
            quorum_id: self.image().quorum_id(),
            members: members.map(|member| member.directory_id).collect(),
            rack: self.config().rack.clone(),
        }
    }

    /// Sets what this controller reports about its disk.
    pub(crate) fn set_disk(&self, disk: DiskCondition) {
        *self.inner.disk.lock() = Some(Box::new(disk));
    }

    /// The term in which this member leads, if it does.
    pub fn leading(&self) -> Option<Term> {
        leading(&self.inner.raft.metrics().borrow_watched())
    }

    /// Returns the current leader, if known. A leader that has lost its majority returns `None`, and
    /// so does a follower that has been cut off or removed, whose metadata is becoming stale.
    pub fn leader(&self) -> Option<ControllerId> {
        let leader = self.inner.raft.metrics().borrow_watched().current_leader?;
        if leader == self.inner.identity.controller_id {
            return self.has_recent_majority().then_some(leader);
        }
        let heard = (*self.inner.leader_heard.lock())?;
        let silence = self.inner.clock.now().monotonic.since(heard);
        (silence <= self.inner.config.election_timeout_max * LEADER_MEMORY).then_some(leader)
    }

    /// Whether a majority acknowledged this leader within the maximum election timeout. No other
    /// leader can be elected in that time.
    pub fn has_recent_majority(&self) -> bool {
        let now = self.inner.clock.now().monotonic;
        let renewed = *self.inner.lease_renewed.lock();
        let acked = self
            .inner
            .quorum_acked
            .lock()
            .map(|acked| acked.max(renewed));
        acked.is_some_and(|acked| now.since(acked) <= self.inner.config.election_timeout_max)
    }

    /// Subscribes to changes of the quorum state.
    pub fn changes(&self) -> Changes {
        Changes(self.inner.raft.metrics())
    }

    /// Returns the quorum member with this id, if any.
    pub fn voter(&self, id: ControllerId) -> Option<Voter> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .get_node(&id)
            .cloned()
    }

    /// Whether this member knows who belongs to the quorum.
    pub fn is_initialised(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .voter_ids()
            .next()
            .is_some()
    }

    /// Returns the state of the quorum, for operators.
    pub fn status(&self) -> Status {
        let leader = self.leader();
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let offset = stored.log_id().map(|id| id.index);
        let members = Members::new(
            offset,
            stored.membership(),
            self.inner.published.applied_end(),
        );
        let nodes = members.nodes.clone().into_iter();
        let (voters, learners) = nodes.partition(|(id, _)| members.is_voter(*id));
        let mut matched: BTreeMap<ControllerId, Option<i64>> = BTreeMap::new();
        for (id, log_id) in metrics.replication.iter().flatten() {
            matched.insert(*id, log_id.map(|log_id| log_id.index as i64 + 1));
        }
        Status {
            id: metrics.id,
            term: metrics.current_term,
            vote: (metrics.vote.leader_id.term > 0).then_some(metrics.vote.leader_id.node_id),
            role: role(metrics.state),
            leader,
            log: self.inner.log.bounds(),
            applied_end: self.inner.published.applied_end(),
            quorum_acked_ms_ago: since_quorum_ack(&metrics).map(|ago| ago.as_millis() as u64),
            voters,
            learners,
            is_changing: members.is_changing(),
            matched,
        }
    }

    fn heard_from_leader(&self) {
        *self.inner.leader_heard.lock() = Some(self.inner.clock.now().monotonic);
    }

    /// Stops this member. Flushed entries are kept.
    pub async fn shut_down(&self) {
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!("the quorum did not shut down cleanly: {error}");
        }
        if let Err(error) = self.inner.log.mark_durable_end().await {
            tracing::warn!("the metadata log's durable end was not checkpointed: {error}");
        }
    }

    /// Keeps track of when a majority last acknowledged this leader. When openraft's core task
    /// stops, reports the reason and returns.
    async fn monitor(self) {
        let supervisor = &self.inner.supervisor;
        let mut metrics = self.inner.raft.metrics();
        loop {
            let stopped = {
                let metrics = metrics.borrow_and_update();
                self.note_acknowledgement(&metrics);
                metrics.running_state.clone().err()
            };
            match stopped {
                None => {}
                Some(Fatal::Stopped) => return,
                Some(fatal) => {
                    supervisor.report(format!("the quorum has failed on this controller: {fatal}"));
                    return;
                }
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn note_acknowledgement(&self, metrics: &Metrics) {
        // Read the clock first, so that a pause in between makes the acknowledgement look older.
        let now = self.inner.clock.now().monotonic;
        *self.inner.quorum_acked.lock() = since_quorum_ack(metrics).map(|ago| now - ago);
    }
}

/// Signals when the state of the quorum may have changed.
pub struct Changes(MetricsReceiver);

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

impl Changes {
    /// The term in which this member leads, if it does.
    pub fn leading(&mut self) -> Option<Term> {
        leading(&self.0.borrow_and_update())
    }

    /// Waits for a change. Returns `false` once no further change is possible.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

fn leading(metrics: &Metrics) -> Option<Term> {
    (metrics.state == ServerState::Leader && metrics.running_state.is_ok())
        .then_some(Term(metrics.current_term))
}

/// Returns the age of the latest request that a majority has acknowledged to this leader.
fn since_quorum_ack(metrics: &Metrics) -> Option<Duration> {
    if metrics.state != ServerState::Leader {
        return None;
    }
    match metrics.membership_config.voter_ids().eq([metrics.id]) {
        true => Some(Duration::ZERO),
        false => metrics.last_quorum_acked.map(|sent| sent.elapsed()),
    }
}

fn raft_config(identity: &Identity, config: &QuorumConfig) -> io::Result<openraft::Config> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    openraft::Config {
        cluster_name: identity.cluster_id.clone(),
        heartbeat_interval: millis(config.heartbeat_interval),
        election_timeout_min: millis(config.election_timeout_min),
        election_timeout_max: millis(config.election_timeout_max),
        // Only `campaign` starts elections.
        enable_elect: false,
        enable_leader_restore: Some(false),
        removed_leader_step_down: openraft::StepDownPolicy::After(0),
        // Otherwise the followers get an entry only after the syncs of all queued proposals.
        broadcast_submitted_on_append: Some(true),
        install_snapshot_timeout: millis(config.install_snapshot_timeout),
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        max_in_snapshot_log_to_keep: config.kept_entries,
        // Deleting old log entries blocks openraft's core task, so do it rarely, in batches. A
        // batch is no larger than the number of entries between two snapshots.
        purge_batch_size: config.snapshot_entries.clamp(1, 256),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
