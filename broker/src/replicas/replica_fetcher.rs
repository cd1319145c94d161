//! A replica fetcher: a task that fetches some of the local replicas that follow one leader. `pool`
//! starts the fetchers and divides the replicas among them.
//!
//! Each partition decides what to request (`Partition::next_step`) and how to handle the response.
//! This module builds and sends the requests. A partition that the flusher is still syncing delays
//! the others by `FLUSH_LINGER` at most.
//!
//! A broker with one disk gives each fetcher its own thread. While the disk is fast, the fetcher
//! commits the journal itself, so that one wake-up carries a response from the socket to the disk
//! and on to the next fetch.
//!
//! ```text
//!            ┌── Fetch, held by the leader until any pending partition has a result
//! one leader ┼── Fetch for partitions that became ready meanwhile; releases the held one
//!            └── OffsetForLeaderEpoch, never held
//! ```

mod pool;
mod reachability;
mod response;
mod session;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_process::Supervisor;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ReplicaState,
};
use kuorum_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Now, Offset, TopicId};
use kuorum_replication::fetch_class::FetchClass;
use kuorum_replication::follower::FetchFailure;
use kuorum_replication::{FollowerStep, Ticket};
use kuorum_transport::{Backoff, BrokerDialer, CallError, Clock, Connection};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::Membership;
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;
use kuorum_partition::Partition;
use kuorum_partition::replica_set::Key;
pub(crate) use pool::FetcherId;
pub use pool::Fetchers;
use reachability::{InFlight, Reachability};
use response::{FetchedPartition, ResponseHandler, failure, size_of_records};
use session::FetcherSession;

/// The task name reported if a fetcher ends.
const FETCHER: &str = "replica fetcher";
/// The API versions used between brokers.
const FETCH_VERSION: i16 = 18;
const EPOCHS_VERSION: i16 = 4;
/// While some partitions are still flushing to disk, the next Fetch request is delayed by up to
/// this long, so that it can include them along with the partitions that are already ready.
const FLUSH_LINGER: Duration = Duration::from_millis(4);
/// How often to recheck partitions that are backing off, throttled or busy.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The initial and minimum backoff after a failed request.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// How long a leader may be silent beyond the fetch's maximum wait. A response that keeps arriving,
/// however slowly, does not time out.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The target time for receiving one Fetch response. The fetch size is adjusted to meet it, because
/// a large response delays every partition in it, even those with only a few records.
const TARGET_RESPONSE_TIME: Duration = Duration::from_secs(1);
/// The minimum fetch size. A larger batch is still returned whole.
const MIN_FETCH_BYTES: usize = 64 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A fetcher that was unused for this long connects again, because a firewall may have dropped its
/// connections silently.
const MAX_IDLE: Duration = Duration::from_secs(60);
/// Maximum number of partitions in one OffsetForLeaderEpoch request.
const MAX_EPOCH_PARTITIONS: usize = 4000;
/// The maximum age of a fetch session. The next session lists all partitions again. Sessions also
/// last at most a sixth of `replica.lag.time.max.ms`, because the leader measures a follower's lag
/// from the last request that listed the partition.
const MAX_SESSION_AGE: Duration = Duration::from_secs(5);

/// The directory id that a follower sends in a fetch to say that its disk is full. It is among the
/// ids that Kafka reserves, and older leaders ignore it.
pub(crate) const FULL_DIRECTORY: DirectoryId = DirectoryId(uuid::Uuid::from_u128(99));

/// The bounds of a follower's fetches.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// `num.replica.fetchers` in the broker's file.
    pub fetchers: usize,
    /// `replica.fetch.wait.max.ms`: how long a leader may park a fetch that finds nothing.
    pub wait_max: Duration,
    /// `replica.fetch.min.bytes`: how much data completes a waiting fetch.
    pub min_bytes: i32,
    /// `replica.fetch.backoff.ms`: the longest wait before a failed fetch is retried. The wait
    /// after the first failure is shorter.
    pub backoff: Duration,
    /// `replica.fetch.max.bytes`, for one partition.
    pub partition_max_bytes: usize,
    /// `replica.fetch.response.max.bytes`, for one response.
    pub response_max_bytes: usize,
    /// `replica.lag.time.max.ms`
    pub lag_time_max: Duration,
    /// Whether the broker has several log directories. If so, appends run in a separate task per
    /// directory, so that one slow disk does not delay the others.
    pub several_disks: bool,
    /// Whether each fetcher gets a thread, which it may block on the disk.
    pub own_threads: bool,
}

/// State shared between a fetcher task and the code that assigns partitions to it.
#[derive(Debug)]
struct Shared {
    leader: BrokerId,
    client_id: String,
    /// Whether this fetcher serves replicas with small or with bulk fetches, or `None` while no
    /// separate bulk fetchers may run.
    class: Mutex<Option<FetchClass>>,
    wake: Arc<Notify>,
    fetches: Mutex<FetcherSession<Arc<Hosted>>>,
    address: Arc<Mutex<String>>,
    reachability: Mutex<Reachability>,
}

/// One partition of one request.
#[derive(Clone, Debug)]
struct RequestedPartition {
    hosted: Arc<Hosted>,
    step: FollowerStep,
    /// The last high watermark that the partition received from the leader.
    high_watermark: Option<Offset>,
}

/// The outcome of a request.
struct Completion {
    lane: usize,
    /// The connection, unless it is broken.
    connection: Option<Connection>,
    answer: Result<LeaderResponse, CallError>,
    took: Duration,
}

enum LeaderResponse {
    Fetched(FetchResponse),
    Epochs(OffsetForLeaderEpochResponse),
}

/// The index of the connection ("lane") that carries OffsetForLeaderEpoch requests to the leader.
/// The connections with lower indexes carry Fetch requests.
const EPOCHS_LANE: usize = 2;
const LANES: usize = EPOCHS_LANE + 1;

/// The adaptive fetch size: about as much as the leader's disk and network link deliver in
/// [`TARGET_RESPONSE_TIME`].
#[derive(Clone, Copy, Debug)]
struct FetchSize {
    bytes: usize,
    /// `replica.fetch.response.max.bytes`.
    most: usize,
}

impl FetchSize {
    fn new(most: usize) -> Self {
        Self { bytes: most, most }
    }

    /// Whether a response was so full, or so large and slow, that other records may have had to
    /// wait for the next one. The arguments are those of [`Self::learn`].
    fn is_saturated_by(&self, came: usize, took: Duration, parked: Duration) -> bool {
        came >= self.bytes / 2 || (came >= MIN_FETCH_BYTES && took > parked + TARGET_RESPONSE_TIME)
    }

    /// Adjusts the fetch size after a response: halves it if the response was slow, and doubles it
    /// if the response was fast and at least half full. `came` is the response size in bytes,
    /// `took` is the request's duration, and `parked` is how long the leader was allowed to wait
    /// for data.
    fn learn(&mut self, came: usize, took: Duration, parked: Duration) {
        if took > parked + TARGET_RESPONSE_TIME {
            // First lower the limit to the size of this response. Halving a limit that the response
            // did not reach might not make the next response smaller.
            if came >= MIN_FETCH_BYTES {
                self.bytes = self.bytes.min(came);
            }
            self.bytes = (self.bytes / 2).max(MIN_FETCH_BYTES).min(self.most);
        } else if took < TARGET_RESPONSE_TIME / 2 && came >= self.bytes / 2 {
            self.bytes = self.bytes.saturating_mul(2).min(self.most);
        }
    }
}

/// One of a fetcher's connections to the leader. It has at most one request in flight.
#[derive(Debug, Default)]
struct Lane {
    /// The fetch session id of the request in flight, or `None` if the connection is free.
    busy: Option<i32>,
    connection: Option<Connection>,
}

struct LeaderFetcher {
    pool: Weak<Fetchers>,
    shared: Arc<Shared>,
    clock: Clock,
    membership: Arc<Membership>,
    limits: FetchLimits,
    fetch_size: FetchSize,
    dialer: BrokerDialer,
    lanes: [Lane; LANES],
    /// The index in `lanes` of the connection that carries the newest Fetch request. `None` once
    /// its response has arrived.
    parked_on: Option<usize>,
    /// The partitions in the OffsetForLeaderEpoch request that is in flight.
    comparing: Vec<RequestedPartition>,
    /// Whether the leader remembers the partitions that a Fetch response left unanswered, so that
    /// the next request need not list them again. Older broker versions do not.
    leader_keeps_fetches: bool,
    /// The time to start a new session and list all partitions again.
    renew_at: Instant,
    /// The broker epoch in which the current session started.
    broker_epoch: Option<BrokerEpoch>,
    requests: FuturesUnordered<BoxFuture<'static, Completion>>,
    backoff: Backoff,
    /// No request is sent before this time.
    backoff_until: Option<Instant>,
    supervisor: Supervisor,
    /// Partitions whose fetched records are being appended by another task.
    appending: Arc<Mutex<HashSet<Key>>>,
    /// When the fetcher started to delay a due Fetch request in order to wait for partitions that
    /// are still flushing.
    held_since: Option<Instant>,
    /// The partitions whose flushes that request may still be waiting for.
    held_for: Vec<Arc<Hosted>>,
    /// The partitions that must move between a small and a bulk fetcher, and have no fetch in
    /// flight.
    reclassified: Vec<Key>,
    turn: usize,
    last_sent: Instant,
}

/// The requests that the partitions need next.
#[derive(Default)]
struct DueRequests {
    epochs: Vec<RequestedPartition>,
    fetches: Vec<RequestedPartition>,
    /// The partitions that are flushing. Each wakes the fetcher when it is done.
    flushing: Vec<Arc<Hosted>>,
    /// A partition is backing off, throttled or busy, and must be rechecked.
    waiting: bool,
    /// How long the replicas whose catch-up is being slowed down must wait. All pauses end at the
    /// same time.
    pause: Option<Duration>,
}

impl LeaderFetcher {
    fn new(fetchers: &Arc<Fetchers>, shared: Arc<Shared>) -> Self {
        Self {
            pool: Arc::downgrade(fetchers),
            shared,
            clock: fetchers.clock.clone(),
            membership: Arc::clone(&fetchers.membership),
            limits: fetchers.limits,
            fetch_size: FetchSize::new(fetchers.limits.response_max_bytes),
            dialer: fetchers.dialer.clone(),
            lanes: Default::default(),
            parked_on: None,
            comparing: Vec::new(),
            leader_keeps_fetches: false,
            renew_at: Instant::now(),
            broker_epoch: None,
            requests: FuturesUnordered::new(),
            backoff: Backoff::new(MIN_BACKOFF, fetchers.limits.backoff.max(MIN_BACKOFF)),
            backoff_until: None,
            supervisor: fetchers.supervisor.clone(),
            appending: Arc::default(),
            held_since: None,
            held_for: Vec::new(),
            reclassified: Vec::new(),
            turn: 0,
            last_sent: Instant::now(),
        }
    }

    async fn run(mut self, stop: CancellationToken) {
        let wake = Arc::clone(&self.shared.wake);
        while !stop.is_cancelled() {
            let look_again = self.send_what_is_due();
            // Reassign replicas here and not while the requests are built, because the pool locks
            // the fetch session, which is already locked then.
            if !self.reclassified.is_empty()
                && let Some(pool) = self.pool.upgrade()
            {
                pool.reassign(self.reclassified.drain(..));
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = wake.notified() => {}
                Some(returned) = self.requests.next(), if !self.requests.is_empty() => self.take(returned),
                () = wait(look_again), if look_again.is_some() => {}
            }
        }
    }

    /// Sends the requests that are due. Returns when to check again if nothing wakes the fetcher
    /// sooner.
    fn send_what_is_due(&mut self) -> Option<Instant> {
        let instant = Instant::now();
        if let Some(until) = self.still_held(instant) {
            return Some(until);
        }
        if let Some(until) = self.backoff_until {
            if instant < until {
                return Some(until);
            }
            self.backoff_until = None;
        }
        let shared = Arc::clone(&self.shared);
        let fetches = &mut *shared.fetches.lock();
        let broker_epoch = self.membership.epoch();
        if instant >= self.renew_at || broker_epoch != self.broker_epoch {
            self.renew_at = instant + MAX_SESSION_AGE.min(self.limits.lag_time_max / 6);
            self.broker_epoch = broker_epoch;
            fetches.renew();
        }
        let mut due_requests = self.due_requests(fetches, self.clock.now());
        if !self.leader_keeps_fetches && !due_requests.fetches.is_empty() && fetches.any_open() {
            fetches.renew();
            due_requests = self.due_requests(fetches, self.clock.now());
        }
        let recheck = due_requests.waiting.then_some(RECHECK_INTERVAL);
        let look_again = recheck
            .into_iter()
            .chain(due_requests.pause)
            .min()
            .map(|wait| instant + wait);
        if !due_requests.epochs.is_empty() && self.lanes[EPOCHS_LANE].busy.is_none() {
            let request = Request::Epochs(self.epochs_request(&due_requests.epochs));
            self.comparing = due_requests.epochs;
            self.send(EPOCHS_LANE, fetches.session(), request);
        }
        // The leader can send records only in response to a Fetch request. If partitions still
        // await records but no request is outstanding, send one even if it lists no new partition.
        let is_unheard = fetches.any_open() && self.parked_on.is_none();
        if due_requests.fetches.is_empty() && !is_unheard {
            self.held_since = None;
            return look_again;
        }
        let Some(lane) = (0..EPOCHS_LANE).find(|lane| self.lanes[*lane].busy.is_none()) else {
            return look_again;
        };
        let held_until = *self.held_since.get_or_insert(instant) + FLUSH_LINGER;
        if !due_requests.flushing.is_empty() && instant < held_until {
            self.held_for = due_requests.flushing;
            return Some(held_until);
        }
        self.held_since = None;
        self.parked_on = Some(lane);
        let session = open(fetches, &due_requests.fetches);
        let request = self.fetch_request(session, &due_requests.fetches);
        self.send(lane, session, Request::Fetch(request, self.limits.wait_max));
        look_again
    }

    /// Returns until when the next Fetch request waits, if a flush still delays it. Every finished
    /// flush wakes the fetcher, so checking all partitions each time would take quadratic time.
    fn still_held(&mut self, now: Instant) -> Option<Instant> {
        let until = self.held_since? + FLUSH_LINGER;
        while now < until
            && let Some(hosted) = self.held_for.last()
        {
            let log = hosted.try_with(|partition, _| partition.log_view());
            if log.is_none_or(|log| log.flushed_end < log.log_end) {
                return Some(until);
            }
            self.held_for.pop();
        }
        self.held_for.clear();
        None
    }

    fn due_requests(&mut self, fetches: &FetcherSession<Arc<Hosted>>, now: Now) -> DueRequests {
        let mut due_requests = DueRequests::default();
        let class = *self.shared.class.lock();
        let is_receiving = self.shared.reachability.lock().is_receiving();
        for (key, hosted) in fetches.idle() {
            let look = |partition: &mut Partition<_>, _: &mut _| {
                let log = partition.log_view();
                let told = partition.leaders_high_watermark();
                (
                    partition.next_step(now),
                    told,
                    log.flushed_end < log.log_end,
                )
            };
            let is_free = !hosted.hangs() && !self.appending.lock().contains(key);
            let seen = is_free.then(|| hosted.try_with(look)).flatten();
            let Some((step, high_watermark, flushing)) = seen else {
                due_requests.waiting = true;
                continue;
            };
            let asked = RequestedPartition {
                hosted: Arc::clone(hosted),
                step,
                high_watermark,
            };
            let limit = hosted.fetching_limit();
            let pause = hosted
                .pacing
                .copy_pause(now)
                .filter(|_| !hosted.is_damaged());
            let is_reclassified = class.is_some_and(|own| own != hosted.classifier.lock().class());
            match step {
                FollowerStep::Fetch { .. }
                    if is_reclassified && fetches.awaited(*key).next().is_none() =>
                {
                    self.reclassified.push(*key);
                }
                // A response that is still arriving may carry this partition's records, so fetching
                // again would transfer them twice.
                FollowerStep::Fetch { ticket, .. }
                    if is_receiving && fetches.awaited(*key).any(|sent| sent == ticket) => {}
                FollowerStep::Fetch { .. } if pause.is_some() => due_requests.pause = pause,
                FollowerStep::Fetch { .. }
                    if limit.is_some_and(|limit| limit.admit(now.monotonic).is_err()) =>
                {
                    due_requests.waiting = true;
                }
                FollowerStep::EpochEnd { leader, .. } if leader == self.shared.leader => {
                    due_requests.epochs.push(asked);
                }
                FollowerStep::Fetch { leader, .. } if leader == self.shared.leader => {
                    due_requests.fetches.push(asked);
                }
                // The partition has a new leader and is about to be handed to the fetcher for that
                // leader.
                FollowerStep::EpochEnd { .. } | FollowerStep::Fetch { .. } => {}
                FollowerStep::Nothing if flushing => due_requests.flushing.push(asked.hosted),
                FollowerStep::Nothing => due_requests.waiting = true,
            }
        }
        // The response size is limited, so only the partition listed first is sure to get records.
        (due_requests.fetches).sort_by_cached_key(|one| fetches.served_in(one.hosted.key()));
        if let Some(first) = self.turn.checked_rem(due_requests.epochs.len()) {
            due_requests.epochs.rotate_left(first);
        }
        due_requests.epochs.truncate(MAX_EPOCH_PARTITIONS);
        self.turn = self.turn.wrapping_add(1);
        due_requests
    }

    fn send(&mut self, lane: usize, session: i32, request: Request) {
        if std::mem::replace(&mut self.last_sent, Instant::now()).elapsed() > MAX_IDLE {
            for lane in &mut self.lanes {
                lane.connection = None;
            }
        }
        let place = &mut self.lanes[lane];
        place.busy = Some(session);
        let connection = place
            .connection
            .take()
            .filter(|connection| !connection.is_closed());
        let shared = Arc::clone(&self.shared);
        let dialer = self.dialer.clone();
        self.requests.push(Box::pin(async move {
            let began = Instant::now();
            let (connection, answer) = ask(connection, &dialer, &shared, lane, request).await;
            Completion {
                lane,
                connection,
                answer,
                took: began.elapsed(),
            }
        }));
    }

    fn fetch_request(&self, session_id: i32, asked: &[RequestedPartition]) -> FetchRequest {
        let wait = self.limits.wait_max;
        let mut topics: Vec<FetchTopic> = Vec::new();
        for one in asked {
            let FollowerStep::Fetch {
                offset,
                last_fetched_epoch,
                current_leader_epoch,
                log_start,
                ..
            } = one.step
            else {
                continue;
            };
            let partition = FetchPartition {
                partition: one.hosted.index,
                current_leader_epoch: current_leader_epoch.0,
                fetch_offset: offset.0,
                last_fetched_epoch: last_fetched_epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
                log_start_offset: log_start.0,
                partition_max_bytes: bounded(
                    self.limits.partition_max_bytes.min(self.fetch_size.bytes),
                ),
                replica_directory_id: match one.hosted.is_full() {
                    true => FULL_DIRECTORY.0,
                    false => one.hosted.directory.0,
                },
                high_watermark: one.high_watermark.unwrap_or(Offset::UNKNOWN).0,
            };
            match topics.last_mut() {
                Some(topic) if topic.topic_id == one.hosted.topic_id.0 => {
                    topic.partitions.push(partition)
                }
                _ => topics.push(FetchTopic {
                    topic_id: one.hosted.topic_id.0,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.membership.id.0,
                replica_epoch: self.broker_epoch.map_or(-1, |epoch| epoch.0),
            },
            max_wait_ms: bounded(usize::try_from(wait.as_millis()).unwrap_or(usize::MAX)),
            min_bytes: self.limits.min_bytes,
            max_bytes: bounded(self.fetch_size.bytes),
            session_id,
            topics,
            ..Default::default()
        }
    }

    fn epochs_request(&self, asked: &[RequestedPartition]) -> OffsetForLeaderEpochRequest {
        let mut topics: Vec<OffsetForLeaderTopic> = Vec::new();
        for one in asked {
            let FollowerStep::EpochEnd {
                epoch,
                current_leader_epoch,
                ..
            } = one.step
            else {
                continue;
            };
            let partition = OffsetForLeaderPartition {
                partition: one.hosted.index,
                current_leader_epoch: current_leader_epoch.0,
                leader_epoch: epoch.0,
            };
            match topics.last_mut() {
                Some(topic) if *topic.topic == *one.hosted.topic => {
                    topic.partitions.push(partition)
                }
                _ => topics.push(OffsetForLeaderTopic {
                    topic: one.hosted.topic.to_string(),
                    partitions: vec![partition],
                }),
            }
        }
        OffsetForLeaderEpochRequest {
            replica_id: self.membership.id.0,
            topics,
        }
    }

    /// Handles the outcome of a request and passes each partition its part of the response.
    fn take(&mut self, returned: Completion) {
        let Completion {
            lane,
            connection,
            answer,
            took,
        } = returned;
        self.lanes[lane].connection = connection;
        self.shared.reachability.lock().in_flight[lane] = None;
        let session = self.lanes[lane].busy.take().expect("a request was sent");
        self.parked_on.take_if(|parked_on| *parked_on == lane);
        let compared = match lane {
            EPOCHS_LANE => std::mem::take(&mut self.comparing),
            _ => Vec::new(),
        };
        match answer {
            Ok(LeaderResponse::Fetched(response))
                if response.error_code != ErrorCode::None.code() =>
            {
                let error = ErrorCode::from(response.error_code).name();
                warn!(
                    leader = self.shared.leader.0,
                    error, "a leader refused a whole fetch"
                );
                self.restart_session();
            }
            Ok(LeaderResponse::Fetched(response)) => {
                let (came, parked) = (records_in(&response), self.limits.wait_max);
                if self.fetch_size.is_saturated_by(came, took, parked) {
                    self.shared.reachability.lock().saturated = Some(Instant::now());
                }
                self.fetch_size.learn(came, took, parked);
                self.responded(lane);
                self.take_fetched(session, response);
            }
            Ok(LeaderResponse::Epochs(response)) => {
                self.responded(lane);
                self.take_epochs(&compared, &response);
            }
            Err(error) => {
                self.restart_session();
                if matches!(error, CallError::Closed(_) | CallError::Connect(_)) {
                    self.shared.reachability.lock().broke();
                }
                if self.backoff.tries() == 1 {
                    info!(leader = self.shared.leader.0, cause = %error, "cannot fetch from a leader");
                } else {
                    debug!(leader = self.shared.leader.0, cause = %error, "still cannot fetch from a leader");
                }
            }
        }
        let is_awaited = |session| self.lanes.iter().any(|lane| lane.busy == Some(session));
        self.shared.fetches.lock().keep_earlier(is_awaited);
    }

    /// Backs off and starts a new session, because requests or responses may have been lost.
    fn restart_session(&mut self) {
        let rest = self.backoff.next_wait(self.clock.random());
        self.backoff_until = Some(Instant::now() + rest);
        self.leader_keeps_fetches = false;
        self.shared.fetches.lock().renew();
    }

    fn responded(&mut self, lane: usize) {
        self.backoff.reset();
        let over = self.lanes[lane].connection.as_ref();
        self.shared.reachability.lock().responded(over);
    }

    fn take_fetched(&mut self, session: i32, response: FetchResponse) {
        let mut fetches = self.shared.fetches.lock();
        let mut arrived: Vec<FetchedPartition> = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let key = (TopicId(topic.topic_id), data.partition_index);
                if let Some((hosted, ticket)) = fetches.close(session, key) {
                    arrived.push((Arc::clone(hosted), ticket, data));
                }
            }
        }
        let served = arrived
            .iter()
            .filter(|(.., data)| size_of_records(data) > 0);
        fetches.served(served.map(|(hosted, ..)| hosted.key()));
        self.leader_keeps_fetches = response.session_id == session;
        if !self.leader_keeps_fetches && session == fetches.session() {
            fetches.renew();
        }
        drop(fetches);
        self.take_partitions(arrived);
    }

    fn take_partitions(&self, arrived: Vec<FetchedPartition>) {
        let handler = self.handler();
        if !self.limits.several_disks {
            handler.take_partitions(arrived, self.limits.own_threads);
            return;
        }
        let mut by_disk: HashMap<DirectoryId, Vec<FetchedPartition>> = HashMap::new();
        let mut appending = self.appending.lock();
        for one in arrived {
            appending.insert(one.0.key());
            by_disk.entry(one.0.directory).or_default().push(one);
        }
        drop(appending);
        for (_, arrived) in by_disk {
            let (handler, appending) = (handler.clone(), Arc::clone(&self.appending));
            let wake = Arc::clone(&self.shared.wake);
            self.supervisor.spawn_finite(FETCHER, async move {
                let keys: Vec<_> = arrived.iter().map(|(hosted, ..)| hosted.key()).collect();
                handler.take_partitions(arrived, false);
                for key in keys {
                    appending.lock().remove(&key);
                }
                wake.notify_one();
            });
        }
    }

    fn handler(&self) -> ResponseHandler {
        ResponseHandler {
            clock: self.clock.clone(),
            leader: self.shared.leader,
        }
    }

    fn failed(&self, hosted: &Arc<Hosted>, ticket: &Ticket, failure: FetchFailure) {
        self.handler().failed(hosted, ticket, failure);
    }

    fn take_epochs(&self, asked: &[RequestedPartition], response: &OffsetForLeaderEpochResponse) {
        let mut answers = HashMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                answers.insert((topic.topic.as_str(), partition.partition), partition);
            }
        }
        for one in asked {
            let FollowerStep::EpochEnd { ticket, .. } = one.step else {
                continue;
            };
            if !self.shared.fetches.lock().follows(one.hosted.key()) {
                continue;
            }
            let Some(end) = answers.get(&(&*one.hosted.topic, one.hosted.index)) else {
                self.failed(&one.hosted, &ticket, FetchFailure::Retry);
                continue;
            };
            if end.error_code != ErrorCode::None.code() {
                debug!(topic = %one.hosted.topic, partition = one.hosted.index, leader = self.shared.leader.0,
                       error = ErrorCode::from(end.error_code).name(), "an OffsetForLeaderEpoch request failed");
                self.failed(&one.hosted, &ticket, failure(end.error_code, None));
                continue;
            }
            let answer = (end.end_offset >= 0)
                .then_some((LeaderEpoch(end.leader_epoch), Offset(end.end_offset)));
            run_blocking(|| {
                // Truncating may first save a copy of the discarded records, under a time limit
                // that counts from `now`. Read the clock anew for each partition, so that each gets
                // the full limit.
                let now = self.clock.now();
                one.hosted.with(|partition, effects| {
                    partition.on_epoch_end(&ticket, answer, now, effects);
                });
            });
        }
    }
}

/// Notes in the fetch session that a fetch is being sent for each partition in `asked`, and returns
/// the session's id.
fn open(fetches: &mut FetcherSession<Arc<Hosted>>, asked: &[RequestedPartition]) -> i32 {
    for one in asked {
        if let FollowerStep::Fetch { ticket, .. } = one.step {
            fetches.open(one.hosted.key(), ticket);
        }
    }
    fetches.session()
}

enum Request {
    /// A Fetch request, and how long the leader may hold it.
    Fetch(FetchRequest, Duration),
    Epochs(OffsetForLeaderEpochRequest),
}

/// Sends one request and awaits its response, connecting first if necessary. Returns the connection
/// if it can be reused.
async fn ask(
    connection: Option<Connection>,
    dialer: &BrokerDialer,
    shared: &Shared,
    lane: usize,
    request: Request,
) -> (Option<Connection>, Result<LeaderResponse, CallError>) {
    let connection = match connection {
        Some(connection) => connection,
        None => {
            let deadline = Instant::now() + CONNECT_TIMEOUT;
            let address = shared.address.lock().clone();
            match dialer
                .dial(shared.leader, &address, &shared.client_id, deadline)
                .await
            {
                Ok(connection) => connection,
                Err(error) => return (None, Err(error)),
            }
        }
    };
    if let Request::Fetch(_, wait) = &request {
        let in_flight = InFlight::new(&connection, *wait + TARGET_RESPONSE_TIME);
        shared.reachability.lock().in_flight[lane] = Some(in_flight);
    }
    let answer = match request {
        Request::Fetch(request, wait) => connection
            .call_with_read_timeout(
                FETCH_VERSION,
                &request,
                Instant::now() + wait + RESPONSE_TIMEOUT,
                RESPONSE_TIMEOUT,
            )
            .await
            .map(LeaderResponse::Fetched),
        Request::Epochs(request) => connection
            .call(EPOCHS_VERSION, &request, Instant::now() + RESPONSE_TIMEOUT)
            .await
            .map(LeaderResponse::Epochs),
    };
    // Drop the connection after an error: a late response would delay the next request.
    let usable = answer.is_ok().then_some(connection);
    (usable, answer)
}

fn records_in(response: &FetchResponse) -> usize {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions.map(size_of_records).sum()
}

async fn wait(until: Option<Instant>) {
    match until {
        Some(until) => tokio::time::sleep_until(until).await,
        None => std::future::pending().await,
    }
}

fn bounded(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests;
