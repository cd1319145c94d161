//! The active controller: makes decisions, proposes their records, and responds once they are
//! applied.
//!
//! Invariant: decisions are serialized, and each sees the records of the previous ones (in
//! `ahead`). Nothing is decided before this controller's own `ControllerEpoch` record is applied.
//! On loss of leadership, all pending requests fail with NOT_CONTROLLER.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use kuorum_metadata::config_def::INTERNAL;
use kuorum_metadata::control::features::{self, ControllerFeatures};
use kuorum_metadata::control::heartbeats::{SessionId, Timings};
use kuorum_metadata::control::tick::Ticked;
use kuorum_metadata::control::{
    self, Command, CommandReply, Decision, Heartbeats, Random, Refusal,
};
use kuorum_metadata::image::{METADATA_VERSION, SalvageReplayImage, SalvageReplayedImage};
use kuorum_metadata::record::SalvageHistory;
use kuorum_metadata::rpc::{
    AllocateProducerIdsReply, AllocateProducerIdsRequest, AlterPartitionReply,
    AlterPartitionRequest, AssignDirectoriesRequest, HeartbeatReply, HeartbeatRequest,
    QuorumObserver, QuorumReply, QuorumVoter, RegisterReply, RegisterRequest, ReportEventsRequest,
    RpcError, SessionRequest,
};
use kuorum_metadata::{MetadataDelta, MetadataImage, MetadataRecord, RecordBatch};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{
    BrokerEpoch, BrokerId, ControllerEpoch, Monotonic, Now, PartitionIndex, QuorumId, Timestamp,
    TopicId,
};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use uuid::Uuid;

use crate::coordinator_topics::Demand;
use crate::foreign_brokers::ForeignBrokers;
use crate::office_metrics::{Elections, OfficeMetrics};
use crate::quorum::{Outcome, ProposeError, Quorum, Term};

/// Decisions are batched into one entry up to this many records, about 64 KiB of JSON.
const GROUP_RECORDS: usize = 160;
/// Maximum number of entries in flight.
const IN_FLIGHT: usize = 2;
/// Maximum number of pending decisions. Further requests are rejected as busy.
const WAITING: usize = 8_192;
/// How long a request waits for its records to be committed.
const COMMIT_DEADLINE: Duration = Duration::from_secs(20);
/// Timeout for each activation step that needs a majority.
const OFFICE_DEADLINE: Duration = Duration::from_secs(5);
/// Backoff after a failed activation. Without it, peers that refuse connections would cause a busy
/// loop.
const OFFICE_REST: Duration = Duration::from_millis(50);
/// How often to scan all partitions for missing leaders and other pending changes.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// A longer gap between ticks counts as a stall: the process was paused or had no quorum.
const LONGEST_TICK: Duration = Duration::from_millis(250);
/// How many partitions get their preferred leader back at once.
const REBALANCE_PARTITIONS: usize = 1_000;
/// Maximum number of decisions per tick.
const TICK_DECISIONS: usize = 64;

/// Handle to the active controller role. Every controller has one, but only the active controller's
/// handle accepts requests. Clones share state.
#[derive(Clone)]
pub struct Active {
    inner: Arc<Inner>,
}

impl fmt::Debug for Active {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Active")
            .field("in_office", &self.office())
            .finish_non_exhaustive()
    }
}

struct Inner {
    quorum: Quorum,
    clock: Clock,
    timings: Timings,
    /// The topic and cluster configs from this controller's file, recorded on activation.
    file: BTreeMap<String, String>,
    desk: Mutex<Option<Desk>>,
    /// Notified whenever a session stream ends.
    stream_ended: Notify,
    office: watch::Sender<Option<ControllerEpoch>>,
    metrics: OfficeMetrics,
    demand: Demand,
    foreign_brokers: ForeignBrokers,
    /// Set at shutdown to prevent further activation.
    retired: Mutex<bool>,
}

/// State that exists only while this controller is active.
struct Desk {
    term: Term,
    epoch: ControllerEpoch,
    /// The applied image and all that has been decided since.
    ahead: MetadataImage,
    heartbeats: Heartbeats,
    /// Entries that have been proposed, oldest first.
    flying: VecDeque<Group>,
    /// Entries waiting to be proposed.
    queued: VecDeque<Group>,
    /// The offset the next new entry will get.
    next_offset: i64,
    waiting: usize,
    /// When the last periodic scan ran.
    looked: Monotonic,
    ticked: Monotonic,
    wake: Arc<Notify>,
    clock: Clock,
}

/// The decisions that share one entry.
struct Group {
    /// The predicted offset of the entry.
    offset: i64,
    /// When the first of them was taken.
    decided_at: Timestamp,
    /// `decided_at` on the monotonic clock.
    decided: Monotonic,
    elections: Elections,
    records: Vec<MetadataRecord>,
    /// Set after a broker registration, which must end its entry because the offset becomes the
    /// broker epoch.
    closed: bool,
    waiters: Vec<oneshot::Sender<i64>>,
}

/// What was decided, after its records have been applied.
#[derive(Debug)]
struct Decided<R> {
    response: R,
    /// The offset of the records; `None` if nothing needed to change.
    offset: Option<i64>,
}

/// Why a decision was not taken or not applied.
enum Failed {
    NotInOffice,
    /// Leadership was lost while waiting. Another controller may have committed the decision.
    LeftOffice,
    Busy,
    Refused(Refusal),
    TimedOut,
}

impl Active {
    /// Creates an inactive handle. [`Active::run`] activates it once this controller is elected.
    pub fn new(
        quorum: Quorum,
        clock: Clock,
        timings: Timings,
        file: BTreeMap<String, String>,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                quorum,
                clock,
                timings,
                file,
                desk: Mutex::new(None),
                stream_ended: Notify::new(),
                office: watch::channel(None).0,
                metrics: OfficeMetrics::default(),
                demand: Demand::default(),
                foreign_brokers: ForeignBrokers::default(),
                retired: Mutex::new(false),
            }),
        }
    }

    /// Returns the controller epoch if this controller is active.
    pub fn office(&self) -> Option<ControllerEpoch> {
        *self.inner.office.borrow()
    }

    /// Subscribes to this controller's activation and deactivation.
    pub fn watch(&self) -> watch::Receiver<Option<ControllerEpoch>> {
        self.inner.office.subscribe()
    }

    /// Whether this controller is active and has recently been acknowledged by a majority.
    pub fn may_decide(&self) -> bool {
        self.office().is_some() && self.inner.quorum.heard_of_late()
    }

    /// Returns a NOT_CONTROLLER error that names the current leader, if known.
    pub fn not_controller(&self) -> RpcError {
        let me = self.inner.quorum.identity().controller_id;
        RpcError::not_controller(self.inner.quorum.leader().filter(|leader| *leader != me))
    }

    /// Activates and deactivates this controller as quorum leadership changes. Returns when the
    /// quorum shuts down.
    pub async fn run(self) {
        let mut changes = self.inner.quorum.changes();
        let mut compared = ControllerEpoch(0);
        loop {
            let term = changes.leading();
            let held = self.inner.desk.lock().as_ref().map(|desk| desk.term);
            if held.is_some() && held != term {
                self.leave("leadership of the quorum was lost");
            }
            if let Some(term) = term
                && held != Some(term)
                && !*self.inner.retired.lock()
                && !self.take_office(term).await
            {
                self.inner.clock.sleep(OFFICE_REST).await;
            }
            if self.office().is_none() {
                self.compare_file(&mut compared);
            }
            if !changes.changed().await {
                self.leave("the quorum has stopped");
                return;
            }
        }
    }

    /// Logs how this controller's config file differs from the active controller's, once per
    /// controller epoch.
    fn compare_file(&self, compared: &mut ControllerEpoch) {
        let image = self.inner.quorum.image();
        let epoch = image.controller_epoch();
        if std::mem::replace(compared, epoch) == epoch {
            return;
        }
        for difference in control::office::differences(&image, &self.inner.file) {
            tracing::warn!(
                key = difference.name,
                file = difference.file,
                recorded = difference.recorded,
                controller_epoch = %epoch,
                "this controller's file differs from that of the active one, whose value holds; this one's would if it took office"
            );
        }
    }

    /// Deactivates this controller permanently for shutdown.
    pub fn retire(&self) {
        *self.inner.retired.lock() = true;
        self.leave("the process is going down");
    }

    /// Tries to become the active controller for `term`, unless the term has ended. On failure, the
    /// caller retries after a backoff and the next quorum change.
    async fn take_office(&self, term: Term) -> bool {
        let quorum = &self.inner.quorum;
        // Apply all entries of earlier leaders first, to learn the next controller epoch.
        let barrier = self.while_leading(term, quorum.read_barrier());
        if !matches!(barrier.await, Some(Ok(()))) || quorum.leading() != Some(term) {
            return false;
        }
        let id = quorum.identity().controller_id;
        let before = quorum.image();
        for difference in control::office::differences(&before, &self.inner.file) {
            tracing::info!(
                key = difference.name,
                file = difference.file,
                recorded = difference.recorded,
                "this controller's file is recorded as it takes office"
            );
        }
        let controllers = match before.feature(METADATA_VERSION) {
            0 => quorum.controller_features().await,
            _ => ControllerFeatures::new(),
        };
        let quorum_id = QuorumId(Uuid::from_u128(self.inner.clock.random_u128()));
        let file = &self.inner.file;
        let mut batch = control::office::take_office(&before, id, file, &controllers, quorum_id);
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
        heartbeats.take_office(&image, self.now());
        let wake = Arc::new(Notify::new());
        {
            let retired = self.inner.retired.lock();
            if *retired {
                return false;
            }
            *self.inner.desk.lock() = Some(Desk {
                term,
                epoch,
                ahead: MetadataImage::clone(&image),
                heartbeats,
                flying: VecDeque::new(),
                queued: VecDeque::new(),
                next_offset: offset + 1,
                waiting: 0,
                looked: Monotonic::default(),
                ticked: self.inner.clock.now().monotonic,
                wake: Arc::clone(&wake),
                clock: self.inner.clock.clone(),
            });
            self.inner.office.send_replace(Some(epoch));
        }
        tracing::info!(controller_epoch = %epoch, term = term.0, offset, "took office as the active controller");
        let supervisor = self.inner.quorum.supervisor();
        supervisor.spawn_errand("active controller's desk", self.clone().pump(term, wake));
        true
    }

    /// Awaits `answer` until it times out or this controller stops leading in `term`. This is
    /// needed because openraft never completes a proposal whose entry was replaced by the next
    /// leader's snapshot.
    async fn while_leading<R>(&self, term: Term, answer: impl Future<Output = R>) -> Option<R> {
        let mut changes = self.inner.quorum.changes();
        let deposed = async { while changes.leading() == Some(term) && changes.changed().await {} };
        tokio::select! {
            answer = answer => Some(answer),
            () = deposed => None,
            () = self.inner.clock.sleep(OFFICE_DEADLINE) => None,
        }
    }

    fn leave(&self, why: &str) {
        let desk = self.inner.desk.lock().take();
        if let Some(desk) = desk {
            self.inner.office.send_replace(None);
            // Dropping the state drops all waiters, which fails their requests.
            desk.wake.notify_one();
            tracing::info!(controller_epoch = %desk.epoch, "left office: {why}");
        }
    }

    fn leave_term(&self, term: Term, why: &str) {
        let held = self
            .inner
            .desk
            .lock()
            .as_ref()
            .is_some_and(|desk| desk.term == term);
        if held {
            self.leave(why);
        }
    }

    /// Proposes queued entries in order, keeping up to `IN_FLIGHT` in flight.
    async fn pump(self, term: Term, wake: Arc<Notify>) {
        let mut flying = FuturesOrdered::new();
        loop {
            while flying.len() < IN_FLIGHT {
                let Some(batch) = self.next_batch(term) else {
                    break;
                };
                match self.inner.quorum.submit(batch).await {
                    Ok(proposal) => flying.push_back(proposal.applied()),
                    Err(error) => return self.leave_term(term, &error.to_string()),
                }
            }
            tokio::select! {
                Some(result) = flying.next(), if !flying.is_empty() => {
                    if let Err(why) = self.settle(term, result) {
                        return self.leave_term(term, &why);
                    }
                }
                () = wake.notified() => {
                    if self.inner.desk.lock().as_ref().is_none_or(|desk| desk.term != term) {
                        return;
                    }
                }
            }
        }
    }

    fn next_batch(&self, term: Term) -> Option<RecordBatch> {
        let mut desk = self.inner.desk.lock();
        let desk = desk.as_mut().filter(|desk| desk.term == term)?;
        let group = desk.queued.pop_front()?;
        // Informational records are stored last. Use that order here too, so that every controller
        // applies the same entry.
        let mut records = group.records.clone();
        records.sort_by_key(MetadataRecord::only_tells);
        let batch = RecordBatch {
            controller_epoch: desk.epoch,
            decided_at: group.decided_at,
            records,
        };
        desk.flying.push_back(group);
        Some(batch)
    }

    /// Handles the result of the oldest in-flight entry.
    fn settle(&self, term: Term, result: Result<Outcome, ProposeError>) -> Result<(), String> {
        let outcome = result.map_err(|error| error.to_string())?;
        if outcome.skipped {
            return Err("another controller has taken office".to_owned());
        }
        let mut desk = self.inner.desk.lock();
        let Some(desk) = desk.as_mut().filter(|desk| desk.term == term) else {
            return Err("another term has begun".to_owned());
        };
        let Some(group) = desk.flying.pop_front() else {
            return Err("an entry was applied that nobody proposed".to_owned());
        };
        desk.waiting -= group.waiters.len();
        if outcome.offset != group.offset {
            // An internal Raft entry took the predicted offset, so the broker epochs predicted for
            // later entries are wrong.
            desk.foresee_again(&self.inner.quorum.image(), outcome.offset + 1);
        } else if desk.flying.is_empty() && desk.queued.is_empty() {
            desk.ahead = MetadataImage::clone(&self.inner.quorum.image());
        }
        let took = self.inner.clock.now().monotonic.since(group.decided);
        self.inner.metrics.applied(group.elections, took);
        tell(&self.inner.quorum.image(), desk.epoch, &group.records);
        for waiter in group.waiters {
            // The waiter may have timed out.
            let _ = waiter.send(outcome.offset);
        }
        Ok(())
    }

    /// Runs a decision and waits until its records are applied. The closure runs with the `desk`
    /// lock held.
    async fn decide<R>(
        &self,
        decide: impl FnOnce(
            &MetadataImage,
            &mut Heartbeats,
            Now,
            &mut Random,
        ) -> Result<Decision<R>, Refusal>,
    ) -> Result<Decided<R>, RpcError> {
        self.decide_with(|desk, now, random| decide(&desk.ahead, &mut desk.heartbeats, now, random))
            .await
    }

    /// As `decide`, for a closure that also needs the entries that are not applied yet.
    async fn decide_with<R>(
        &self,
        decide: impl FnOnce(&mut Desk, Now, &mut Random) -> Result<Decision<R>, Refusal>,
    ) -> Result<Decided<R>, RpcError> {
        self.try_decide(decide).await.map_err(|failed| match failed {
            Failed::NotInOffice => self.not_controller(),
            Failed::LeftOffice => RpcError {
                may_be_done: true,
                ..self.not_controller()
            },
            Failed::Busy => RpcError::new(
                ErrorCode::ThrottlingQuotaExceeded,
                "the active controller has too much to decide: try again later",
            ),
            Failed::Refused(refusal) => refusal.into(),
            Failed::TimedOut => RpcError::new(
                ErrorCode::RequestTimedOut,
                "no majority of the controllers has confirmed the decision yet; it may still come to pass",
            ),
        })
    }

    async fn try_decide<R>(
        &self,
        decide: impl FnOnce(&mut Desk, Now, &mut Random) -> Result<Decision<R>, Refusal>,
    ) -> Result<Decided<R>, Failed> {
        let heard = self.inner.quorum.heard_of_late();
        let mut random = Random::new(self.inner.clock.random());
        let (decision, changed, receiver) = {
            let mut desk = self.inner.desk.lock();
            let desk = desk.as_mut().filter(|_| heard).ok_or(Failed::NotInOffice)?;
            if desk.waiting >= WAITING {
                return Err(Failed::Busy);
            }
            let now = self.now();
            let decision = decide(desk, now, &mut random);
            let (records, decision) = match decision {
                Ok(Decision { records, response }) => (records, Ok(response)),
                Err(refusal) => (Vec::new(), Err(refusal)),
            };
            let changed = !records.is_empty();
            let receiver = if changed {
                Some(desk.record(records))
            } else {
                desk.wait_for_last()
            };
            (decision, changed, receiver)
        };
        let offset = match receiver {
            None => None,
            Some(receiver) => match tokio::time::timeout(COMMIT_DEADLINE, receiver).await {
                Ok(Ok(offset)) => Some(offset),
                Ok(Err(_)) if changed => return Err(Failed::LeftOffice),
                Ok(Err(_)) => return Err(Failed::NotInOffice),
                Err(_) => return Err(Failed::TimedOut),
            },
        };
        let response = decision.map_err(Failed::Refused)?;
        Ok(Decided {
            response,
            offset: offset.filter(|_| changed),
        })
    }

    /// Returns the current time used for sessions and decisions.
    #[cfg_attr(feature = "mutations", without(
        SessionsByWallClock => {
            let now = self.inner.clock.now();
            Now { monotonic: Monotonic(Duration::from_millis(now.wall.0.unsigned_abs())), ..now }
        }
    ))]
    fn now(&self) -> Now {
        self.inner.clock.now()
    }

    /// Runs periodic work: fences brokers with expired sessions and elects leaders that have become
    /// available.
    pub(crate) fn tick(&self) {
        self.with_desk(|desk, now| {
            let before = std::mem::replace(&mut desk.ticked, desk.clock.now().monotonic);
            if let Some(stall) = desk.ticked.since(before).checked_sub(LONGEST_TICK) {
                desk.heartbeats.stalled(stall, now);
            }
            let expired = desk.heartbeats.next_deadline(&desk.ahead);
            let looked = now.monotonic.since(desk.looked) >= LOOK_INTERVAL
                || expired.is_some_and(|deadline| deadline <= now.monotonic);
            if !looked {
                return;
            }
            for _ in 0..TICK_DECISIONS {
                if desk.waiting >= WAITING {
                    return;
                }
                let Some(decision) = control::tick::tick(&desk.ahead, &desk.heartbeats, now) else {
                    break;
                };
                if decision.records.is_empty() {
                    break;
                }
                match decision.response {
                    Ticked::Fenced(broker, silence) => {
                        let broker_epoch = desk.ahead.broker(broker).map(|broker| broker.epoch.0);
                        tracing::warn!(%broker, broker_epoch, cause = silence.cause(), "broker fenced");
                    }
                    Ticked::Reconciled(partitions) => {
                        tracing::info!(partitions, "partitions brought in line with who is alive");
                    }
                    Ticked::Moved(partitions) => {
                        tracing::info!(partitions, "reassignments completed");
                    }
                }
                // No request is waiting for this decision.
                drop(desk.record(decision.records));
            }
            desk.looked = now.monotonic;
        });
    }

    /// Gives leadership back to preferred leaders, some partitions at a time. Returns whether there
    /// may be more of them.
    pub(crate) fn rebalance(&self) -> bool {
        let mut given = 0;
        self.with_desk(|desk, _| {
            if desk.waiting >= WAITING {
                return;
            }
            let decision =
                control::leaders::rebalance(&desk.ahead, &desk.heartbeats, REBALANCE_PARTITIONS);
            if !decision.records.is_empty() {
                tracing::info!(
                    partitions = decision.response,
                    "leadership goes back to preferred leaders"
                );
                given = decision.response;
                drop(desk.record(decision.records));
            }
        });
        given >= REBALANCE_PARTITIONS
    }

    fn with_desk(&self, act: impl FnOnce(&mut Desk, Now)) {
        if self.inner.quorum.heard_of_late() {
            let mut desk = self.inner.desk.lock();
            if let Some(desk) = desk.as_mut() {
                act(desk, self.now());
            }
        }
    }

    /// Waits until a session stream has ended since the previous call.
    pub(crate) async fn stream_ended(&self) {
        self.inner.stream_ended.notified().await;
    }

    /// Returns the brokers this controller has no contact with, with their internal listener
    /// addresses.
    pub(crate) fn missing(&self) -> Vec<(BrokerId, BrokerEpoch, String)> {
        let mut missing = Vec::new();
        self.with_desk(|desk, _| {
            let listener = |id| {
                let listeners = &desk.ahead.broker(id)?.listeners;
                listeners.iter().find(|one| one.name == INTERNAL)
            };
            for (id, epoch) in desk.heartbeats.missing(&desk.ahead) {
                if let Some(listener) = listener(id) {
                    missing.push((id, epoch, format!("{}:{}", listener.host, listener.port)));
                }
            }
        });
        missing
    }

    /// Returns the unfenced brokers whose heartbeats are overdue, with how long each has been
    /// silent.
    pub(crate) fn silent(&self) -> BTreeMap<BrokerId, Duration> {
        let mut silent = BTreeMap::new();
        self.with_desk(|desk, now| {
            let brokers = desk.ahead.brokers();
            silent = brokers
                .filter_map(|broker| {
                    let silence = desk.heartbeats.silent_for(&desk.ahead, broker.id, now)?;
                    Some((broker.id, silence))
                })
                .collect();
        });
        silent
    }

    /// Records that a missing broker's address refuses connections.
    pub(crate) fn refused(&self, broker: BrokerId, epoch: BrokerEpoch) {
        self.with_desk(|desk, now| desk.heartbeats.refused(broker, epoch, now));
    }

    /// Handles a broker registration.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn register(&self, request: RegisterRequest) -> Result<RegisterReply, RpcError> {
        self.decide(|image, heartbeats, now, _| {
            control::brokers::register(image, heartbeats, &request, now)
        })
        .await?;
        let image = self.inner.quorum.image();
        let broker = image
            .broker(request.broker_id)
            .filter(|broker| broker.incarnation_id == request.incarnation_id)
            .ok_or_else(|| {
                RpcError::new(
                    ErrorCode::DuplicateBrokerRegistration,
                    format!(
                        "another process has registered as broker {} since",
                        request.broker_id
                    ),
                )
            })?;
        if let Some(desk) = self.inner.desk.lock().as_mut() {
            desk.heartbeats
                .registered(broker.id, broker.epoch, self.now());
        }
        tracing::info!(broker = %broker.id, broker_epoch = %broker.epoch, incarnation = %broker.incarnation_id, "broker registered");
        Ok(RegisterReply {
            broker_epoch: broker.epoch,
        })
    }

    /// Handles a broker heartbeat.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<HeartbeatReply, RpcError> {
        let decided = self
            .decide(|image, heartbeats, now, _| {
                control::brokers::heartbeat(image, heartbeats, &request, now)
            })
            .await?;
        Ok(decided.response)
    }

    /// A broker opened its session stream.
    ///
    /// # Errors
    /// NOT_CONTROLLER, or the broker is not registered under this epoch.
    pub fn open_session(&self, request: &SessionRequest) -> Result<Session, RpcError> {
        let mut desk = self.inner.desk.lock();
        let Some(desk) = desk.as_mut() else {
            return Err(self.not_controller());
        };
        match desk.ahead.broker(request.broker_id) {
            None => Err(RpcError::new(
                ErrorCode::BrokerIdNotRegistered,
                format!("broker {} is not registered", request.broker_id),
            )),
            Some(broker) if broker.epoch != request.broker_epoch => Err(RpcError::new(
                ErrorCode::StaleBrokerEpoch,
                format!(
                    "broker {} is registered under another epoch",
                    request.broker_id
                ),
            )),
            Some(_) => {
                let now = self.now();
                let id =
                    desk.heartbeats
                        .session_opened(request.broker_id, request.broker_epoch, now);
                Ok(Session {
                    active: self.clone(),
                    broker: request.broker_id,
                    epoch: desk.epoch,
                    id,
                })
            }
        }
    }

    /// Records that a broker is about to close its session stream deliberately.
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub fn goodbye(&self, request: &SessionRequest) -> Result<(), RpcError> {
        let mut desk = self.inner.desk.lock();
        let Some(desk) = desk.as_mut() else {
            return Err(self.not_controller());
        };
        desk.heartbeats
            .goodbye(request.broker_id, request.broker_epoch);
        Ok(())
    }

    /// Handles a leader's request to change ISRs.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> Result<AlterPartitionReply, RpcError> {
        let decided = self
            .decide(|image, _, _, _| control::isr::alter_partition(image, &request))
            .await?;
        Ok(decided.response)
    }

    /// Records the log directories of a broker's replicas.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn assign_directories(
        &self,
        request: AssignDirectoriesRequest,
    ) -> Result<(), RpcError> {
        self.decide(|image, soft, _, _| {
            control::brokers::assign_directories(image, soft, &request)
        })
        .await?;
        Ok(())
    }

    /// Records a broker's events in the event history.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn report_events(&self, request: ReportEventsRequest) -> Result<(), RpcError> {
        self.decide(|image, _, _, _| control::reports::report(image, &request))
            .await?;
        Ok(())
    }

    /// Allocates a block of producer ids.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn allocate_producer_ids(
        &self,
        request: AllocateProducerIdsRequest,
    ) -> Result<AllocateProducerIdsReply, RpcError> {
        let decided = self
            .decide(|image, _, _, _| control::producer_ids::allocate(image, &request))
            .await?;
        Ok(decided.response)
    }

    /// Reserves a producer id for replaying a salvaged item into a topic. Returns the replay and
    /// the name it is stored under.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn reserve_replay(
        &self,
        item: &str,
        target: TopicId,
        partition: PartitionIndex,
        records: u64,
        history: SalvageHistory,
    ) -> Result<(String, SalvageReplayImage), RpcError> {
        let decided = self
            .decide(|image, _, _, _| {
                control::salvage::reserve(image, item, target, partition, records, history)
            })
            .await?;
        Ok(decided.response)
    }

    /// Records the progress of a replay.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn acknowledge_replay(
        &self,
        item: &str,
        target: TopicId,
        acknowledged: u64,
    ) -> Result<(), RpcError> {
        self.decide(|image, _, _, _| {
            control::salvage::acknowledge(image, item, target, acknowledged)
        })
        .await?;
        Ok(())
    }

    /// Stops a replay until it is requested again.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn stop_replay(
        &self,
        item: &str,
        target: TopicId,
        acknowledged: u64,
    ) -> Result<(), RpcError> {
        self.decide(|image, _, _, _| control::salvage::stop(image, item, target, acknowledged))
            .await?;
        Ok(())
    }

    /// Marks a replay as finished. Later calls return the result of the first.
    ///
    /// # Errors
    /// Returns the decision's error, or NOT_CONTROLLER.
    pub async fn finish_replay(
        &self,
        item: &str,
        target: TopicId,
        records: u64,
    ) -> Result<SalvageReplayedImage, RpcError> {
        let decided = self
            .decide(|image, _, now, _| {
                control::salvage::finish(image, item, target, records, now.wall)
            })
            .await?;
        Ok(decided.response)
    }

    /// Describes the quorum's voters and observers.
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub fn describe_quorum(&self) -> Result<QuorumReply, RpcError> {
        let status = self.inner.quorum.status();
        let now = self.now();
        let desk = self.inner.desk.lock();
        let Some(desk) = desk.as_ref().filter(|_| self.may_decide()) else {
            return Err(self.not_controller());
        };
        let end = status.log.1 as i64;
        // The last caught-up time of a lagging replica is not tracked.
        let caught_up_at = |end_there: i64| match end_there >= end {
            true => now.wall,
            false => Timestamp::NONE,
        };
        let voters = status.voters.into_iter().map(|(id, voter)| {
            let matched = status.matched.get(&id).copied().flatten();
            let log_end_offset = match id == status.id {
                true => end,
                false => matched.unwrap_or(-1),
            };
            QuorumVoter {
                id,
                directory_id: voter.directory_id,
                address: voter.address,
                log_end_offset,
                caught_up_at: caught_up_at(log_end_offset),
            }
        });
        let observers = desk.heartbeats.heard_from().map(|(id, heard, offset)| {
            let ago = now.monotonic.since(heard).as_millis() as i64;
            QuorumObserver {
                id,
                log_end_offset: offset + 1,
                heard_at: Timestamp(now.wall.0 - ago),
                caught_up_at: caught_up_at(offset + 1),
            }
        });
        Ok(QuorumReply {
            leader: status.id,
            term: status.term,
            high_watermark: status.applied_end,
            voters: voters.collect(),
            observers: observers.collect(),
        })
    }

    /// Executes an admin command. Returns the reply and the offset of its records, if any.
    ///
    /// # Errors
    /// NOT_CONTROLLER, busy, or no majority.
    pub async fn command(&self, command: Command) -> Result<(CommandReply, Option<i64>), RpcError> {
        self.command_once(command, None).await
    }

    /// As [`Active::command`]. If a command with this `request_id` has changed something already,
    /// here or on an earlier active controller, its reply is returned and nothing is decided.
    ///
    /// # Errors
    /// NOT_CONTROLLER, busy, or no majority.
    pub async fn command_once(
        &self,
        command: Command,
        request_id: Option<Uuid>,
    ) -> Result<(CommandReply, Option<i64>), RpcError> {
        let now = self.inner.clock.now().monotonic;
        self.inner.demand.observe(&command, now);
        let quorum = &self.inner.quorum;
        let controllers = match &command {
            Command::UpdateFeatures(_) if self.may_decide() => quorum.controller_features().await,
            Command::UpdateFeatures(_) => return Err(self.not_controller()),
            _ => ControllerFeatures::new(),
        };
        let decided = self.decide_with(|desk, now, random| {
            if let Some(reply) = request_id.and_then(|id| self.earlier_reply(desk, id)) {
                return Ok(Decision::unchanged(reply));
            }
            if let Command::UpdateFeatures(update) = &command
                && let Err(refusal) = features::check_controllers(&desk.ahead, update, &controllers)
            {
                return Ok(Decision::unchanged(CommandReply::UpdateFeatures(
                    refusal.into(),
                )));
            }
            let mut decision =
                control::decide(&desk.ahead, &desk.heartbeats, &command, now, random);
            if let Some(request_id) = request_id.filter(|_| !decision.is_unchanged()) {
                let reply = decision.response.clone();
                decision
                    .records
                    .push(MetadataRecord::CommandDecided { request_id, reply });
            }
            Ok(decision)
        });
        let decided = decided.await?;
        Ok((decided.response, decided.offset))
    }

    /// The recorded reply to a command, from the pending entries or the recently applied ones.
    fn earlier_reply(&self, desk: &Desk, id: Uuid) -> Option<CommandReply> {
        let reply = |record: &MetadataRecord| match record {
            MetadataRecord::CommandDecided { request_id, reply } if *request_id == id => {
                Some(reply.clone())
            }
            _ => None,
        };
        let pending = desk.flying.iter().chain(&desk.queued);
        let pending = pending.flat_map(|group| &group.records).find_map(reply);
        pending.or_else(|| self.inner.quorum.published().find_recent(reply))
    }

    /// The brokers that this controller has refused because their logs belong to another quorum.
    pub fn foreign_brokers(&self) -> &ForeignBrokers {
        &self.inner.foreign_brokers
    }
}

impl Active {
    /// Returns the metrics collected while this controller was active.
    pub fn metrics(&self) -> &OfficeMetrics {
        &self.inner.metrics
    }

    /// Which coordinator topics clients have asked this controller for.
    pub(crate) fn demand(&self) -> &Demand {
        &self.inner.demand
    }
}

impl Desk {
    /// Queues a decision's records. The receiver gets their offset once they are applied.
    fn record(&mut self, records: Vec<MetadataRecord>) -> oneshot::Receiver<i64> {
        let registers = records
            .iter()
            .any(|record| matches!(record, MetadataRecord::RegisterBroker(_)));
        let fits = self.queued.back().is_some_and(|group| {
            !group.closed && group.records.len() + records.len() <= GROUP_RECORDS
        });
        if !fits {
            let now = self.clock.now();
            self.queued.push_back(Group {
                offset: self.next_offset,
                decided_at: now.wall,
                decided: now.monotonic,
                elections: Elections::default(),
                records: Vec::new(),
                closed: false,
                waiters: Vec::new(),
            });
            self.next_offset += 1;
        }
        let group = self
            .queued
            .back_mut()
            .expect("one was pushed if there was none");
        let mut delta = MetadataDelta::default();
        for record in &records {
            group.elections.count(&self.ahead, record);
            self.ahead.apply(group.offset, record, &mut delta);
        }
        group.records.extend(records);
        group.closed |= registers;
        let (sender, receiver) = oneshot::channel();
        group.waiters.push(sender);
        self.waiting += 1;
        self.wake.notify_one();
        receiver
    }

    /// Returns a receiver that completes when all pending decisions are applied, since a response
    /// may depend on them. Returns `None` if none are pending.
    fn wait_for_last(&mut self) -> Option<oneshot::Receiver<i64>> {
        let group = self.queued.back_mut().or(self.flying.back_mut())?;
        let (sender, receiver) = oneshot::channel();
        group.waiters.push(sender);
        self.waiting += 1;
        Some(receiver)
    }

    /// Rebuilds `ahead` from the applied image, with corrected offsets for the pending entries.
    fn foresee_again(&mut self, applied: &MetadataImage, next_offset: i64) {
        self.ahead = applied.clone();
        self.next_offset = next_offset;
        let mut delta = MetadataDelta::default();
        for group in self.flying.iter_mut().chain(&mut self.queued) {
            group.offset = self.next_offset;
            self.next_offset += 1;
            for record in &group.records {
                self.ahead.apply(group.offset, record, &mut delta);
            }
        }
    }
}

/// Logs the applied records that matter to operators, one line each.
fn tell(image: &MetadataImage, controller_epoch: ControllerEpoch, records: &[MetadataRecord]) {
    for record in records {
        match record {
            MetadataRecord::BrokerRegistrationChange {
                broker_id,
                broker_epoch,
                fenced,
                in_controlled_shutdown,
                cause,
                ..
            } => tracing::info!(
                %controller_epoch, broker = %broker_id, %broker_epoch, ?fenced, ?in_controlled_shutdown, cause,
                "broker changed"
            ),
            MetadataRecord::UnregisterBroker {
                broker_id,
                broker_epoch,
            } => tracing::info!(
                %controller_epoch, broker = %broker_id, %broker_epoch, "broker unregistered"
            ),
            MetadataRecord::BrokerDrain {
                broker_id,
                draining,
            } => tracing::info!(%controller_epoch, broker = %broker_id, draining, "broker drained"),
            MetadataRecord::Topic { name, topic_id } => {
                tracing::info!(%controller_epoch, topic = name, %topic_id, "topic created");
            }
            MetadataRecord::RemoveTopic { topic_id } => {
                tracing::info!(%controller_epoch, %topic_id, "topic deleted");
            }
            MetadataRecord::PartitionChange(change)
                if change.leader.is_some() || change.isr.is_some() =>
            {
                let topic = image
                    .topic_by_id(change.topic_id)
                    .map(|topic| topic.name.as_str());
                let Some(now) = image.partition(change.topic_id, change.partition) else {
                    continue;
                };
                let isr: Vec<i32> = now.isr.iter().map(|broker| broker.0).collect();
                let elr: Vec<i32> = now.elr.iter().map(|broker| broker.0).collect();
                // The broker epoch identifies the leader's incarnation.
                let leader = now.leader.and_then(|leader| image.broker(leader));
                let broker_epoch = leader.map(|broker| broker.epoch.0);
                tracing::info!(
                    %controller_epoch,
                    topic,
                    partition = change.partition,
                    leader = now.leader.map(|leader| leader.0),
                    leader_epoch = now.leader_epoch.0,
                    broker_epoch,
                    partition_epoch = change.partition_epoch.0,
                    ?isr,
                    ?elr,
                    cause = change.cause,
                    "partition changed"
                );
            }
            MetadataRecord::Config {
                resource,
                name,
                value,
            } => tracing::info!(
                %controller_epoch, ?resource, name, value, "configuration changed"
            ),
            _ => {}
        }
    }
}

/// An open session stream. Dropping it records the end of the stream.
#[derive(Debug)]
pub struct Session {
    active: Active,
    broker: BrokerId,
    /// The controller epoch in which the session was opened. Later epochs do not track it.
    epoch: ControllerEpoch,
    id: SessionId,
}

impl Drop for Session {
    fn drop(&mut self) {
        let now = self.active.now();
        let mut desk = self.active.inner.desk.lock();
        if let Some(desk) = desk.as_mut().filter(|desk| desk.epoch == self.epoch) {
            desk.heartbeats.session_closed(self.broker, self.id, now);
            self.active.inner.stream_ended.notify_one();
        }
    }
}
