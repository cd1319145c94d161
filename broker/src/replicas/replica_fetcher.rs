//! A replica fetcher: a task that fetches some of the local replicas that follow one leader. `pool`
//! starts the fetchers and divides the replicas among them.
//!
//! Each partition decides what to request (`Partition::next_step`) and how to handle the response.
//! This module sends the requests. A partition that the flusher is still syncing delays the others
//! by `FLUSH_LINGER` at most. After a successful fetch, a partition switches to streamed
//! replication (see `stream`), if the leader offers it.
//!
//! A broker with one disk gives each fetcher its own thread. While the disk is fast, the fetcher
//! commits the journal itself, so that one wake-up carries a response from the socket to the disk
//! and on to the next fetch.
//!
//! ```text
//!            ┌── Fetch, held by the leader until any pending partition has a result
//! one leader ┼── Fetch for partitions that became ready meanwhile; releases the held one
//!            ├── OffsetForLeaderEpoch, never held
//!            └── the stream: responses pushed by the leader, progress reports from the follower
//! ```

mod appender;
mod fetch_size;
mod flush_wait;
mod pool;
mod reachability;
mod request;
mod response;
mod session;
mod stream;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_process::Supervisor;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::fetch::FetchResponse;
use kuorum_protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochResponse;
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
use appender::Appender;
use fetch_size::FetchSize;
use flush_wait::FlushWait;
use kuorum_partition::Partition;
use kuorum_partition::replica_set::Key;
pub(crate) use pool::FetcherId;
pub use pool::Fetchers;
use reachability::Reachability;
use request::{Request, ask};
use response::{FetchedPartition, ResponseHandler, failure, size_of_records};
use session::FetcherSession;
use stream::LeaderStream;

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
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that was unused for this long is replaced, because a firewall may have dropped it
/// silently.
const MAX_IDLE: Duration = Duration::from_secs(60);
/// While a fetcher streams, it keeps a second connection to the leader open by sending an empty
/// request this often. After an election, the fetcher can then send OffsetForLeaderEpoch to that
/// broker without connecting first.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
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
    /// `num.replica.fetchers` if the broker's file sets it.
    pub fetchers: Option<usize>,
    /// The cores that the broker may use.
    pub cores: usize,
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
    /// Used only in a streaming follower's progress report: whether the leader may send more
    /// records before the follower has reported the previous ones as stored.
    is_pipelined: bool,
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
/// The index of the streaming connection in [`Reachability`]'s `in_flight` array. It follows the
/// indexes of the ordinary connections.
const STREAM_LANE: usize = LANES;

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
    stream: Option<LeaderStream>,
    appender: Appender,
    /// When the fetcher started to delay a due Fetch request in order to wait for partitions that
    /// are still flushing.
    held_since: Option<Instant>,
    flush_wait: FlushWait,
    /// The partitions that must move between a small and a bulk fetcher, and have no fetch in
    /// flight.
    reclassified: Vec<Key>,
    turn: usize,
    keepalive_at: Instant,
}

/// The requests that the partitions need next.
#[derive(Default)]
struct DueRequests {
    epochs: Vec<RequestedPartition>,
    fetches: Vec<RequestedPartition>,
    /// The partitions that switch from fetching to streaming, each with the `Ticket` that
    /// identifies its new stream.
    streams: Vec<(Key, Ticket)>,
    /// The partitions that are flushing. Each wakes the fetcher when it is done.
    flushing: Vec<Arc<Hosted>>,
    /// How soon to check the partitions that are backing off, paused, throttled or busy.
    recheck: Option<Duration>,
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
            stream: None,
            appender: Appender::default(),
            held_since: None,
            flush_wait: FlushWait::default(),
            reclassified: Vec::new(),
            turn: 0,
            keepalive_at: Instant::now(),
        }
    }

    async fn run(mut self, stop: CancellationToken) {
        let wake = Arc::clone(&self.shared.wake);
        while !stop.is_cancelled() {
            let look_again = [self.send_what_is_due(), self.send_reports()];
            let look_again = look_again.into_iter().flatten().min();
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
                frame = stream::next_frame(&mut self.stream) => self.take_frames(frame),
                () = wait(look_again), if look_again.is_some() => {}
            }
        }
    }

    /// Sends the requests that are due. Returns when to check again if nothing wakes the fetcher
    /// sooner.
    fn send_what_is_due(&mut self) -> Option<Instant> {
        let instant = Instant::now();
        if let Some(until) = self.flush_wait.until(instant) {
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
        if broker_epoch != self.broker_epoch || fetches.is_empty() {
            self.close_stream(fetches);
        }
        if instant >= self.renew_at || broker_epoch != self.broker_epoch {
            self.renew_at = instant + self.session_age();
            self.broker_epoch = broker_epoch;
            fetches.renew();
        }
        let mut due_requests = self.due_requests(fetches, self.clock.now());
        if !self.leader_keeps_fetches && !due_requests.fetches.is_empty() && fetches.any_open() {
            fetches.renew();
            due_requests = self.due_requests(fetches, self.clock.now());
        }
        for (key, ticket) in &due_requests.streams {
            fetches.start_stream(*key, ticket.stream());
        }
        let look_again = due_requests.recheck.map(|wait| instant + wait);
        let needs_keepalive = self.stream.is_some() && instant >= self.keepalive_at;
        if (needs_keepalive || !due_requests.epochs.is_empty())
            && self.lanes[EPOCHS_LANE].busy.is_none()
        {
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
            self.flush_wait = FlushWait::new(due_requests.flushing, held_until);
            return Some(held_until);
        }
        self.held_since = None;
        self.parked_on = Some(lane);
        let session = open(fetches, &due_requests.fetches);
        let request = self.fetch_request(session, &due_requests.fetches);
        self.send(lane, session, Request::Fetch(request, self.limits.wait_max));
        look_again
    }

    /// Returns how often the fetcher lists all its partitions to the leader again, either by
    /// starting a new fetch session or, while streaming, in a progress report.
    fn session_age(&self) -> Duration {
        MAX_SESSION_AGE.min(self.limits.lag_time_max / 6)
    }

    fn due_requests(&mut self, fetches: &FetcherSession<Arc<Hosted>>, now: Now) -> DueRequests {
        let mut due_requests = DueRequests::default();
        let class = *self.shared.class.lock();
        let is_receiving = self.shared.reachability.lock().is_receiving();
        let mut recheck = None;
        let mut recheck_in = |wait: Duration| recheck = Some(wait.min(recheck.unwrap_or(wait)));
        for (key, hosted) in fetches.idle() {
            let look = |partition: &mut Partition<_>, _: &mut _| {
                let log = partition.log_view();
                (
                    partition.next_step(now),
                    partition.next_report().is_some(),
                    partition.leaders_high_watermark(),
                    log.flushed_end < log.log_end,
                )
            };
            let is_free = !hosted.hangs() && !self.appender.is_appending(*key);
            let seen = is_free.then(|| hosted.try_with(look)).flatten();
            let Some((step, may_stream, high_watermark, flushing)) = seen else {
                recheck_in(RECHECK_INTERVAL);
                continue;
            };
            let wants_stream =
                self.stream.is_some() && step.ticket().is_some_and(|ticket| !ticket.compares);
            let asked = RequestedPartition {
                hosted: Arc::clone(hosted),
                step,
                // A partition can switch to streaming only after a Fetch response for it. Omit the
                // known high watermark, so that the leader responds at once even if the partition
                // is idle.
                high_watermark: high_watermark.filter(|_| !wants_stream),
                is_pipelined: false,
            };
            let delay = fetch_delay(hosted, now);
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
                FollowerStep::Fetch { .. } if delay.is_some() => {
                    recheck_in(delay.unwrap_or(RECHECK_INTERVAL));
                }
                FollowerStep::Fetch { leader, ticket, .. }
                    if leader == self.shared.leader
                        && wants_stream
                        && may_stream
                        && fetches.awaited(*key).next().is_none() =>
                {
                    due_requests.streams.push((*key, ticket));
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
                FollowerStep::Nothing => recheck_in(RECHECK_INTERVAL),
            }
        }
        due_requests.recheck = recheck;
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
        self.keepalive_at = Instant::now() + KEEPALIVE_INTERVAL;
        self.lanes[lane].busy = Some(session);
        let is_usable = |connection: &Connection| {
            let last_read = connection.watch().last_read();
            !connection.is_closed() && last_read.is_some_and(|at| at.elapsed() <= MAX_IDLE)
        };
        // If this lane (connection slot) has no connection, take another lane's idle connection
        // rather than wait for a new one.
        let idle = (lane..LANES).chain(0..lane);
        let connection = idle
            .filter_map(|lane| self.lanes[lane].connection.take())
            .find(is_usable);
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
                self.measure(records_in(&response), took);
                self.responded(lane);
                if response.can_stream
                    && self.stream.is_none()
                    && let Some(connection) = self.lanes[lane].connection.take()
                {
                    self.open_stream(connection);
                }
                self.take_fetched(session, response);
            }
            Ok(LeaderResponse::Epochs(response)) => {
                self.responded(lane);
                self.take_epochs(&compared, &response);
            }
            Err(error) => self.request_failed(&error),
        }
        let is_awaited = |session| self.lanes.iter().any(|lane| lane.busy == Some(session));
        self.shared.fetches.lock().keep_earlier(is_awaited);
    }

    /// Adapts the fetch size after a response, whether requested or streamed. `came` is the size of
    /// its records in bytes, and `took` is how long the response took to arrive.
    fn measure(&mut self, came: usize, took: Duration) {
        let parked = self.limits.wait_max;
        if self.fetch_size.is_saturated_by(came, took, parked) {
            self.shared.reachability.lock().saturated = Some(Instant::now());
        }
        self.fetch_size.learn(came, took, parked);
    }

    fn request_failed(&mut self, error: &CallError) {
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
        match self.limits.several_disks {
            true => (self.appender).submit(arrived, &handler, &self.supervisor, &self.shared.wake),
            false => handler.take_partitions(arrived, self.limits.own_threads),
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

/// Returns how long the replica must delay its next fetch or progress report, because of a
/// replication throttle or to leave the disks to producers.
fn fetch_delay(hosted: &Hosted, now: Now) -> Option<Duration> {
    let pause = hosted.pacing.copy_pause(now);
    let is_throttled =
        || (hosted.fetching_limit()).is_some_and(|limit| limit.admit(now.monotonic).is_err());
    (pause.filter(|_| !hosted.is_damaged())).or_else(|| is_throttled().then_some(RECHECK_INTERVAL))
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

#[cfg(test)]
mod stream_tests;
#[cfg(test)]
mod tests;
