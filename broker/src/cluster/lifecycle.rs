//! The broker lifecycle (KIP-631): registration, metadata catch-up, unfencing, heartbeats and
//! controlled shutdown.
//!
//! Invariant: the broker only reports its state and makes requests. The controllers decide whether
//! it may serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use kuorum_metadata::LogStates;
use kuorum_metadata::config_def::File;
use kuorum_metadata::record::Listener;
use kuorum_metadata::rpc::condition::{
    Condition, DiskCondition, DiskOrders, MAX_DAMAGED, SyncStatus,
};
use kuorum_metadata::rpc::hold::{HEARTBEAT_PROMPT, HoldReport};
use kuorum_metadata::rpc::presence::ClockSkew;
use kuorum_metadata::rpc::unverified::UnverifiedLogs;
use kuorum_metadata::rpc::{HeartbeatRequest, RegisterRequest, SessionRequest};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, IncarnationId, PartitionIndex, TopicId};
use kuorum_replication::clocks::ExpiryClock;
use kuorum_replication::hold::Holds;
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::controller_client::{ControllerClient, ControllerError};
use super::metadata_cache::MetadataCache;
use super::presence;
use super::round_trip::RoundTrip;

/// The session stream is a long-lived response from the active controller, which sends a newline on
/// it every second. After this much silence the stream is considered dead.
const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// A shorter heartbeat interval while fenced, so that the broker is unfenced sooner.
const FENCED_INTERVAL: Duration = Duration::from_millis(200);
/// The shorter heartbeat interval that is used during controlled shutdown, and while `acks=1`
/// writes are delayed for a planned change of leader.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(100);
/// This long before the deadline of a controlled shutdown, leadership is handed over even to
/// followers that lag. Otherwise the partitions would have no leader until this broker's session
/// expires.
const LAST_HANDOVER_TIME: Duration = Duration::from_secs(1);
/// Controlled shutdown is abandoned once no active controller has responded for this long.
const SHUTDOWN_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// If the heartbeat connection to the active controller lasted at least this long before it broke,
/// the broker reconnects to that controller first, instead of trying a standby.
const STABLE_SESSION: Duration = Duration::from_secs(1);
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);

/// This process's registration state, shared by all components that need the broker epoch or the
/// fenced state.
#[derive(Debug)]
pub struct Membership {
    /// The broker id.
    pub id: BrokerId,
    /// Identifies this run of the process.
    pub incarnation: IncarnationId,
    phase: watch::Sender<Phase>,
    offline: Mutex<Vec<DirectoryId>>,
    /// Directories whose disk is hung (`true`) or has recovered from a hang (`false`).
    hanging: Mutex<BTreeMap<DirectoryId, bool>>,
    condition: Mutex<Condition>,
    holds: watch::Sender<Holds>,
    disk_orders: watch::Sender<Option<DiskOrders>>,
    clock_skew: Mutex<ClockSkew>,
    expiry_clock: Mutex<Option<ExpiryClock>>,
    wants_fence: AtomicBool,
    stalled: AtomicBool,
    heartbeat_failed: AtomicBool,
    /// Whether it is not yet known which replicas are unverified.
    awaits_replicas: AtomicBool,
    wake: Notify,
}

/// This broker's state, as last reported by the controllers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Phase {
    /// The broker epoch, or `None` before the broker is registered.
    pub epoch: Option<BrokerEpoch>,
    /// Whether the broker is unfenced.
    pub unfenced: bool,
}

impl Membership {
    /// Creates the state of an unregistered broker.
    pub fn new(id: BrokerId, incarnation: IncarnationId) -> Self {
        Self {
            id,
            incarnation,
            phase: watch::Sender::new(Phase::default()),
            offline: Mutex::new(Vec::new()),
            hanging: Mutex::default(),
            condition: Mutex::default(),
            holds: watch::Sender::default(),
            disk_orders: watch::Sender::new(None),
            clock_skew: Mutex::default(),
            expiry_clock: Mutex::default(),
            wants_fence: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            heartbeat_failed: AtomicBool::new(false),
            awaits_replicas: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    /// The epoch of this broker's registration.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        self.phase.borrow().epoch
    }

    /// Returns the state last reported by the controllers.
    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Whether the broker is registered and unfenced.
    pub fn is_unfenced(&self) -> bool {
        self.phase.borrow().unfenced
    }

    /// Sets the replicas that are unverified since the restart. While they are unknown, the broker
    /// stays fenced, so that none of them is elected.
    pub fn set_unverified(&self, logs: Option<UnverifiedLogs>) {
        let is_unknown = logs.is_none();
        let logs = logs.unwrap_or_default();
        let is_empty = logs.is_empty();
        let before = std::mem::replace(&mut self.condition.lock().unverified, logs);
        let was_unknown = self.awaits_replicas.swap(is_unknown, Ordering::AcqRel);
        if was_unknown || (is_empty && !before.is_empty()) {
            self.wake.notify_one();
        }
    }

    /// Whether the latest heartbeat failed.
    pub fn heartbeat_failed(&self) -> bool {
        self.heartbeat_failed.load(Ordering::Relaxed)
    }

    /// Sends the next heartbeat at once.
    pub fn send_heartbeat(&self) {
        self.wake.notify_one();
    }

    /// Returns the `Holds`, which say when `acks=1` writes must wait because a leader may change.
    /// Taking a partition's lock while they are borrowed could deadlock, because other code borrows
    /// them under that lock.
    pub fn holds(&self) -> &watch::Sender<Holds> {
        &self.holds
    }

    /// Returns a watch on the phase.
    pub fn subscribe(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Reports a failed log directory with the next heartbeat, which is sent at once.
    pub fn directory_failed(&self, directory: DirectoryId) {
        let mut offline = self.offline.lock();
        if !offline.contains(&directory) {
            offline.push(directory);
        }
        drop(offline);
        self.wake.notify_one();
    }

    /// Reports a hung or recovered log directory with the next heartbeat, which is sent at once.
    pub fn directory_hangs(&self, directory: DirectoryId, hangs: bool) {
        self.hanging.lock().insert(directory, hangs);
        self.wake.notify_one();
    }

    /// Replaces the set of replicas that await repair. A change is reported at once.
    pub fn set_damaged(&self, partitions: impl IntoIterator<Item = (TopicId, PartitionIndex)>) {
        let mut damaged: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (topic_id, index) in partitions.into_iter().take(MAX_DAMAGED) {
            damaged.entry(topic_id).or_default().insert(index);
        }
        let mut condition = self.condition.lock();
        if condition.damaged != damaged {
            condition.damaged = damaged;
            self.wake.notify_one();
        }
    }

    /// Sets the list of brokers that this broker cannot reach, which its heartbeats report.
    pub fn set_unreachable(&self, brokers: BTreeSet<BrokerId>) {
        self.condition.lock().unreachable = brokers;
    }

    /// Sets the leaders that have more records for this broker than its fetchers can transfer.
    pub fn set_saturated(&self, leaders: BTreeSet<BrokerId>) {
        self.condition.lock().saturated = leaders;
    }

    /// Sets how promptly each log directory's disk completes syncs. Returns whether any status has
    /// changed.
    pub fn set_syncs(&self, syncs: &BTreeMap<DirectoryId, SyncStatus>) -> bool {
        std::mem::replace(&mut self.condition.lock().syncs, syncs.clone()) != *syncs
    }

    /// Returns a watch on what the latest heartbeat's response said about disks. The value is
    /// `None` before the first response, and if the controller's release is too old to send it.
    pub fn disk_orders(&self) -> watch::Receiver<Option<DiskOrders>> {
        self.disk_orders.subscribe()
    }

    pub(crate) fn set_disk_orders(&self, orders: Option<DiskOrders>) {
        if *self.disk_orders.borrow() != orders {
            self.disk_orders.send_replace(orders);
        }
    }

    /// Sets the condition of a log directory's disk. Becoming full is reported at once.
    pub fn set_disk(&self, directory: DirectoryId, disk: DiskCondition) {
        let is_full = disk.is_full;
        let before = self.condition.lock().disks.insert(directory, disk);
        if is_full && !before.is_some_and(|it| it.is_full) {
            self.wake.notify_one();
        }
    }

    pub(super) fn set_lacks_descriptors(&self, lacks: bool) {
        self.condition.lock().lacks_descriptors = lacks;
    }

    /// Returns what the next heartbeat reports about this broker's replicas, disks and links.
    pub fn condition(&self) -> Condition {
        self.condition.lock().clone()
    }

    pub(super) fn set_clocks(&self, expiry_clock: ExpiryClock, skew: ClockSkew) {
        *self.expiry_clock.lock() = Some(expiry_clock);
        let (own, expiry) = (skew.own, skew.expiry);
        let before = std::mem::replace(&mut *self.clock_skew.lock(), skew);
        if let (None, Some(seconds_ahead)) = (before.own, own) {
            warn!(
                seconds_ahead,
                "ignoring this machine's clock until the controllers confirm it"
            );
        }
        if let (None, Some(expiry)) = (before.expiry, expiry) {
            warn!(
                seconds_behind = -expiry.seconds,
                "clocks disagree or have jumped forward; data expires by the earlier time until \
                 the later one has been confirmed for six hours"
            );
        }
    }

    /// Returns the clock that is used to expire data, or `None` until this machine's clock has been
    /// compared with the controllers' clocks.
    pub(crate) fn expiry_clock(&self) -> Option<ExpiryClock> {
        *self.expiry_clock.lock()
    }

    pub(super) fn clock_skew(&self) -> ClockSkew {
        self.clock_skew.lock().clone()
    }

    /// Sets whether the broker asks to be fenced because it has no usable log directory.
    pub fn request_fence(&self, wants_fence: bool) {
        let before = self.wants_fence.swap(wants_fence, Ordering::Relaxed);
        if before != wants_fence {
            self.wake.notify_one();
        }
    }

    /// Sets whether the Tokio runtime that serves requests has stopped making progress. While it
    /// has, the broker asks the controllers to fence it.
    pub fn set_stalled(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Whether heartbeats ask the controllers to fence this broker.
    pub fn wants_fence(&self) -> bool {
        self.wants_fence.load(Ordering::Relaxed) || self.stalled.load(Ordering::Relaxed)
    }

    /// Returns the log directories that have failed or are hung.
    pub fn offline_directories(&self) -> Vec<DirectoryId> {
        let mut offline = self.offline.lock().clone();
        offline.extend(self.hanging(true));
        offline
    }

    fn hanging(&self, hangs: bool) -> Vec<DirectoryId> {
        let hanging = self.hanging.lock();
        let those = hanging.iter().filter(|(_, hangs_now)| **hangs_now == hangs);
        those.map(|(directory, _)| *directory).collect()
    }

    pub(crate) fn set(&self, next: Phase) {
        self.phase.send_if_modified(|phase| {
            let differs = *phase != next;
            *phase = next;
            differs
        });
    }
}

/// The information that a broker sends when it registers.
#[derive(Clone, Debug)]
pub struct RegistrationInfo {
    pub listeners: Vec<Listener>,
    /// The `host:port` that serves `/livez`, `/readyz` and `/metrics`.
    pub http: String,
    pub rack: Option<String>,
    /// The online log directories.
    pub directories: Vec<DirectoryId>,
    pub version: String,
    /// The highest level of each feature that this broker supports.
    pub features: BTreeMap<String, i16>,
    /// The values in the config file that all nodes must agree on.
    pub file: File,
    /// The state of the replica logs at startup.
    pub logs: LogStates,
    /// A log directory could not be read, or has failed since.
    pub some_offline: bool,
    /// The maximum number of replicas that this process can host.
    pub replica_limit: Option<u32>,
}

/// Drives a broker's registration, heartbeats and controlled shutdown.
#[derive(Debug)]
pub struct Lifecycle {
    pub clock: Clock,
    pub controllers: ControllerClient,
    pub cache: Arc<MetadataCache>,
    pub membership: Arc<Membership>,
    pub registration: RegistrationInfo,
    pub heartbeat_interval: Duration,
    /// How long a controlled shutdown may take before the broker exits anyway.
    pub shutdown_timeout: Duration,
}

/// Why the heartbeat loop of a registration ended.
enum Ended {
    /// The controllers no longer know this broker's registration.
    Forgotten,
    /// The controlled shutdown completed or timed out.
    Left,
}

impl Lifecycle {
    /// Runs until `leave` is cancelled and the controlled shutdown that follows has ended. Before
    /// closing its session stream to the controller, it sends a `goodbye` request, so that the
    /// close is not mistaken for a crash.
    pub async fn run(self, leave: CancellationToken) {
        loop {
            let Some(epoch) = self.register(&leave).await else {
                return;
            };
            if !self.catch_up(epoch, &leave).await {
                return;
            }
            let session = CancellationToken::new();
            let request = SessionRequest {
                broker_id: self.membership.id,
                broker_epoch: epoch,
            };
            let holder = hold_session(
                self.controllers.clone(),
                &self.membership,
                request.clone(),
                session.clone(),
            );
            let heartbeats = async {
                let ended = self.heartbeats(epoch, &leave).await;
                if matches!(ended, Ended::Left)
                    // Say goodbye to the controller while the session stream is still open.
                    // Otherwise it would take the closing of the stream for a crash.
                    && let Err(cause) = self
                        .controllers
                        .goodbye(&request, Duration::from_secs(1))
                        .await
                {
                    warn!(%cause, "the controllers could not be notified of the shutdown");
                }
                session.cancel();
                ended
            };
            let interval = self.heartbeat_interval;
            let presence = presence::run(
                &self.controllers,
                &self.cache,
                &self.membership,
                &request,
                interval,
            );
            let presence = session.run_until_cancelled(presence);
            let ((), _, ended) = tokio::join!(holder, presence, heartbeats);
            match ended {
                Ended::Left => return,
                Ended::Forgotten => {
                    warn!(
                        broker_epoch = epoch.0,
                        "the controllers no longer know this broker; registering again"
                    );
                    self.membership.set(Phase::default());
                }
            }
        }
    }

    /// Registers, retrying indefinitely. Returns `None` if `leave` is cancelled first.
    async fn register(&self, leave: &CancellationToken) -> Option<BrokerEpoch> {
        let offline = self.membership.offline_directories();
        let mut directories = self.registration.directories.clone();
        directories.retain(|directory| !offline.contains(directory));
        let request = RegisterRequest {
            broker_id: self.membership.id,
            incarnation_id: self.membership.incarnation,
            listeners: self.registration.listeners.clone(),
            http: self.registration.http.clone(),
            rack: self.registration.rack.clone(),
            directories,
            version: self.registration.version.clone(),
            file: Some(self.registration.file.clone()),
            logs: self.registration.logs.clone(),
            some_offline: self.registration.some_offline || !offline.is_empty(),
            replica_limit: self.registration.replica_limit,
            features: self.registration.features.clone(),
        };
        let mut complaints = 0_u32;
        loop {
            let answer = tokio::select! {
                () = leave.cancelled() => return None,
                answer = self.controllers.register(&request, REGISTER_TIMEOUT) => answer,
            };
            let error = match answer {
                Ok(reply) => {
                    info!(
                        broker = self.membership.id.0,
                        broker_epoch = reply.broker_epoch.0,
                        not_intact = request.logs.damaged(),
                        "registered"
                    );
                    self.membership.set(Phase {
                        epoch: Some(reply.broker_epoch),
                        unfenced: false,
                    });
                    return Some(reply.broker_epoch);
                }
                Err(error) => error,
            };
            if error.is(ErrorCode::DuplicateBrokerRegistration) {
                if complaints == 0 {
                    error!(
                        broker = self.membership.id.0,
                        cause = %error,
                        "another process is registered as broker {}, and its session is still alive. If two \
                         brokers are \
                         configured with the same node.id, or one runs on a copy of the other's directories, stop one. \
                         If this broker's host lost its power or its directories were replaced, it will be let in when \
                         the old session has timed out.",
                        self.membership.id
                    );
                }
            } else {
                warn!(cause = %error, "could not register; trying again");
            }
            complaints += 1;
            tokio::select! {
                () = leave.cancelled() => return None,
                () = tokio::time::sleep(Duration::from_millis(500)) => {}
            }
        }
    }

    /// Waits until the image contains this broker's registration. Returns `false` if `leave` is
    /// cancelled first.
    async fn catch_up(&self, epoch: BrokerEpoch, leave: &CancellationToken) -> bool {
        let mut offset = self.cache.subscribe();
        tokio::select! {
            () = leave.cancelled() => false,
            reached = offset.wait_for(|offset| *offset >= epoch.0) => reached.is_ok(),
        }
    }

    /// Whether this broker still leads partitions and none of them has another replica on an active
    /// broker. No leadership can then be handed over, so waiting for a follower to catch up is
    /// pointless.
    fn has_no_successors(&self) -> bool {
        let image = self.cache.image();
        let me = self.membership.id;
        let mut led = image
            .partitions()
            .filter(|(_, _, partition)| partition.leader == Some(me))
            .peekable();
        led.peek().is_some()
            && led.all(|(_, _, partition)| {
                let mut others = partition.replicas.iter().filter(|replica| **replica != me);
                !others.any(|replica| image.is_active(*replica))
            })
    }

    async fn heartbeats(&self, epoch: BrokerEpoch, leave: &CancellationToken) -> Ended {
        let mut leaving_until: Option<Instant> = None;
        let mut failing_since: Option<Instant> = None;
        let mut round_trip = RoundTrip::default();
        loop {
            if leaving_until.is_none() && leave.is_cancelled() {
                info!("requesting controlled shutdown");
                leaving_until = Some(Instant::now() + self.shutdown_timeout);
            }
            let request = HeartbeatRequest {
                broker_id: self.membership.id,
                broker_epoch: epoch,
                metadata_offset: self.cache.offset(),
                want_fence: self.membership.wants_fence()
                    || self.membership.awaits_replicas.load(Ordering::Acquire),
                want_shut_down: leaving_until.is_some(),
                offline_directories: self.membership.offline_directories(),
                online_again: self.membership.hanging(false),
                condition: self.membership.condition(),
                interval_ms: u32::try_from(self.heartbeat_interval.as_millis()).ok(),
                hold: Some(HoldReport {
                    is_out_of_time: leaving_until
                        .is_some_and(|until| Instant::now() + LAST_HANDOVER_TIME >= until),
                    ..self.membership.holds.borrow().report()
                }),
            };
            let (sent, sent_at) = (Instant::now(), self.clock.now().monotonic);
            let timeout = round_trip.heartbeat_timeout(self.heartbeat_interval);
            let timeout = leaving_until.map_or(timeout, |until| {
                timeout.min(until.saturating_duration_since(sent))
            });
            let response = self.controllers.heartbeat(&request, timeout).await;
            self.membership
                .heartbeat_failed
                .store(response.is_err(), Ordering::Relaxed);
            match response {
                Ok(reply) => {
                    failing_since = None;
                    round_trip.record(sent.elapsed());
                    self.membership.condition.lock().round_trip_ms =
                        round_trip.estimate().map_or(0, |it| it.as_millis() as u16);
                    let now = self.clock.now().monotonic;
                    (self.membership.holds)
                        .send_modify(|holds| holds.on_reply(sent_at, &reply, now));
                    self.membership.set_disk_orders(reply.disks);
                    if reply.fenced == self.membership.is_unfenced() {
                        info!(
                            broker_epoch = epoch.0,
                            fenced = reply.fenced,
                            "the controllers changed this broker's state"
                        );
                    }
                    self.membership.set(Phase {
                        epoch: Some(epoch),
                        unfenced: !reply.fenced,
                    });
                    if leaving_until.is_some() && reply.may_shut_down {
                        info!("the controllers approved the shutdown");
                        return Ended::Left;
                    }
                }
                Err(cause)
                    if cause.is(ErrorCode::StaleBrokerEpoch)
                        || cause.is(ErrorCode::BrokerIdNotRegistered) =>
                {
                    return match leaving_until {
                        Some(_) => Ended::Left,
                        None => Ended::Forgotten,
                    };
                }
                Err(cause) if failing_since.is_some() => {
                    debug!(%cause, "heartbeats are still failing")
                }
                Err(cause) => {
                    failing_since = Some(sent);
                    warn!(%cause, "a heartbeat failed");
                }
            }
            if leaving_until.is_some() && self.has_no_successors() {
                info!("no other replica can take over the partitions that this broker leads");
                return Ended::Left;
            }
            let nobody_there =
                failing_since.is_some_and(|since| since.elapsed() >= SHUTDOWN_CONTACT_TIMEOUT);
            if leaving_until.is_some_and(|until| nobody_there || Instant::now() >= until) {
                warn!("controlled shutdown timed out; shutting down anyway");
                return Ended::Left;
            }
            let is_awaited = self.membership.holds.borrow().awaited().next().is_some();
            let interval = match (leaving_until, self.membership.is_unfenced()) {
                (Some(_), _) => HANDOVER_INTERVAL,
                (None, true) if is_awaited => HANDOVER_INTERVAL.min(self.heartbeat_interval),
                (None, true) => self.heartbeat_interval,
                (None, false) => FENCED_INTERVAL.min(self.heartbeat_interval),
            };
            tokio::select! {
                () = tokio::time::sleep_until(sent + interval) => {}
                () = self.membership.wake.notified() => {}
                () = leave.cancelled(), if leaving_until.is_none() => {}
            }
        }
    }
}

/// Keeps the session stream open. This is a long-lived HTTP response from the active controller. If
/// the stream closes without a `goodbye` request, the controller concludes that this broker has
/// crashed. After a controller failover, the stream is reopened well within the time that the new
/// controller allows for that.
async fn hold_session(
    controllers: ControllerClient,
    membership: &Membership,
    request: SessionRequest,
    stop: CancellationToken,
) {
    let mut turn = 0_usize;
    let mut pause = Duration::from_millis(5);
    loop {
        let mut active = controllers.active();
        let opening = async {
            let peer = controllers.pick(turn).await?;
            let stream = controllers.session(&peer, &request).await?;
            Ok::<_, ControllerError>((peer, stream))
        };
        let opened = tokio::select! {
            () = stop.cancelled() => return,
            opened = opening => opened,
        };
        match opened {
            Ok((peer, mut stream)) => {
                pause = Duration::from_millis(5);
                debug!(controller = peer.id, "session open");
                let opened_at = Instant::now();
                let is_silent = loop {
                    tokio::select! {
                        () = stop.cancelled() => return,
                        moved = active.wait_for(|active| active.is_some_and(|id| id != peer.id)) => {
                            if moved.is_err() {
                                return;
                            }
                            break false;
                        }
                        beat = tokio::time::timeout(SESSION_IDLE_TIMEOUT, stream.next()) => {
                            let Ok(Some(Ok(bytes))) = beat else {
                                break beat.is_err();
                            };
                            if bytes.contains(&HEARTBEAT_PROMPT) {
                                membership.send_heartbeat();
                            }
                        }
                    }
                };
                debug!(controller = peer.id, "session ended");
                turn = turn_after_session(turn, opened_at.elapsed(), is_silent);
            }
            Err(cause) => {
                debug!(%cause, "no session");
                turn += 1;
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
                pause = (pause * 2).min(Duration::from_millis(50));
            }
        }
    }
}

/// Returns the attempt number (`turn`) to pass to [`ControllerClient::pick`] after the heartbeat
/// connection has ended. An even number picks the active controller.
///
/// If a long-lived connection broke without the controller going silent, the result is even. The
/// active controller is probably still there, and trying a distant standby first would use up the
/// time that this broker has to reconnect before it is fenced.
pub(super) fn turn_after_session(turn: usize, lasted: Duration, is_silent: bool) -> usize {
    match is_silent || lasted < STABLE_SESSION {
        true => turn + 1,
        false => (turn + 1).next_multiple_of(2),
    }
}
