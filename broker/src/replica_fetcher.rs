//! The follower's hands: one task per leader, which asks that leader about all partitions that
//! follow it.
//! Law: what to ask is each partition's decision (`Partition::next_step`), what an answer means
//! too; here requests are put together and carried. A partition whose disk is still flushing holds
//! the others up for a moment at most.
//!
//! ```text
//!            ┌── Fetch, parked at the leader until any open question has an answer
//! one leader ┼── Fetch of those that became ready meanwhile: the leader lets the other one go
//!            └── OffsetForLeaderEpoch, never parked
//! ```

mod questions;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData, ReplicaState,
};
use kuorum_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Now, Offset, TopicId};
use kuorum_replication::follower::FetchFailure;
use kuorum_replication::{FollowerStep, Ticket};
use kuorum_transport::{Backoff, CallError, Clock, Connection, Dialing, Supervisor, Watch};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::Membership;
use crate::disk_threads::with_patience;
use crate::partition::{Fetched, Partition};
use crate::replica_manager::{Hosted, Key};
use questions::Questions;

/// What is said to have ended when a fetcher does.
const FETCHER: &str = "fetcher of records from a leader";
/// The versions brokers speak among themselves.
const FETCH_VERSION: i16 = 18;
const EPOCHS_VERSION: i16 = 4;
/// How long those that are ready wait for those whose flush is under way, so that one request
/// carries them all.
const HOLD: Duration = Duration::from_millis(4);
/// How often partitions that wait out an error are looked at again.
const SECOND_LOOK: Duration = Duration::from_millis(50);
/// After the first failure in a row; no rest is shorter.
const FIRST_REST: Duration = Duration::from_millis(20);
/// Beyond the time a leader may park a request, how long it may be silent. An answer that comes
/// slowly is waited for.
const ANSWER_PATIENCE: Duration = Duration::from_secs(5);
/// How long an answer should take at most: those who need little of it wait for the others'
/// records.
const GOOD_PACE: Duration = Duration::from_secs(1);
/// No portion is smaller. A batch that is larger still comes whole.
const LEAST_PORTION: usize = 64 * 1024;
const CONNECT_PATIENCE: Duration = Duration::from_secs(2);
/// Partitions in one question about epochs.
const EPOCHS_MOST: usize = 4000;
/// Every partition is named again after so long, and six times within `replica.lag.time.max.ms`:
/// the leader measures lag from the last time that it was asked.
const LONGEST_SESSION: Duration = Duration::from_secs(5);

/// The bounds of a follower's fetches.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// `replica.fetch.wait.max.ms`: how long a leader may park a fetch that finds nothing.
    pub wait_max: Duration,
    /// `replica.fetch.min.bytes`: with how little a parked fetch is answered.
    pub min_bytes: i32,
    /// `replica.fetch.backoff.ms`: the longest rest after a failed fetch; the first is shorter.
    pub backoff: Duration,
    /// `replica.fetch.max.bytes`, for one partition.
    pub partition_max_bytes: usize,
    /// `replica.fetch.response.max.bytes`, for one answer.
    pub response_max_bytes: usize,
    /// `replica.lag.time.max.ms`
    pub lag_time_max: Duration,
    /// Whether there is more than one log directory: then what came is appended in each by itself,
    /// and none waits for another's disk.
    pub several_disks: bool,
}

/// How long clients are told that nobody leads where a leader has just been lost from sight. By
/// then it is fenced, or was found again; a leader that only this broker cannot reach is named
/// again.
const DOUBTED: Duration = Duration::from_secs(1);

/// All fetchers of this broker, one per leader that it follows.
#[derive(Debug)]
pub struct Fetchers {
    clock: Clock,
    membership: Arc<Membership>,
    limits: FetchLimits,
    network: Arc<dyn Dialing>,
    supervisor: Supervisor,
    runtime: Handle,
    stop: CancellationToken,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    addresses: HashMap<BrokerId, Arc<Mutex<String>>>,
    leaders: HashMap<BrokerId, Arc<Shared>>,
    /// Whom each partition follows.
    following: HashMap<Key, BrokerId>,
}

/// What a fetcher shares with those who give it work.
#[derive(Debug)]
struct Shared {
    leader: BrokerId,
    nudge: Arc<Notify>,
    questions: Mutex<Questions<Arc<Hosted>>>,
    address: Arc<Mutex<String>>,
    sight: Mutex<Sight>,
}

/// Whether a leader can be fetched from, as far as connections tell. That an answer is late does
/// not count: it may be a slow disk's.
#[derive(Debug, Default)]
struct Sight {
    /// The connection over which the last answer came.
    last: Option<Watch>,
    /// When it came.
    heard: Option<Instant>,
    /// Since when connections break, or are refused.
    lost: Option<Instant>,
}

impl Sight {
    fn answered(&mut self, over: Option<&Connection>) {
        self.last = over.map(Connection::watch);
        self.heard = Some(Instant::now());
        self.lost = None;
    }

    fn broke(&mut self) {
        self.lost.get_or_insert_with(Instant::now);
    }

    /// Since when it is lost, if that was a moment ago. Clients ask within a millisecond, maybe
    /// between two fetches.
    fn just_lost(&mut self) -> Option<Instant> {
        if self.last.as_ref().is_some_and(Watch::is_broken) {
            self.broke();
        }
        self.lost.filter(|since| since.elapsed() < DOUBTED)
    }
}

impl Fetchers {
    /// Follows nobody yet. Leaders are reached over `network`; tasks are the supervisor's and run
    /// on that runtime, until `stop` is cancelled.
    pub fn new(
        clock: Clock,
        membership: Arc<Membership>,
        limits: FetchLimits,
        network: Arc<dyn Dialing>,
        (supervisor, runtime): (Supervisor, Handle),
        stop: CancellationToken,
    ) -> Self {
        Self {
            clock,
            membership,
            limits,
            network,
            supervisor,
            runtime,
            stop,
            state: Mutex::new(State::default()),
        }
    }

    /// Where brokers listen for each other.
    pub fn know(&self, addresses: impl Iterator<Item = (BrokerId, String)>) {
        let mut state = self.state.lock();
        for (broker, address) in addresses {
            let known = state.addresses.entry(broker).or_default();
            let mut known = known.lock();
            if *known != address {
                *known = address;
            }
        }
    }

    /// `hosted` follows `leader` in `epoch` from now on. In a new epoch it begins anew: it is asked
    /// for at once, whatever request of the epoch before is still under way.
    pub fn follow(&self, hosted: &Arc<Hosted>, leader: BrokerId, epoch: LeaderEpoch) {
        let mut state = self.state.lock();
        let before = state.following.insert(hosted.key(), leader);
        if let Some(before) = before
            && before != leader
            && let Some(shared) = state.leaders.get(&before)
        {
            shared.questions.lock().leave(hosted.key());
            shared.nudge.notify_one();
        }
        let shared = self.fetcher_of(&mut state, leader);
        let mut questions = shared.questions.lock();
        questions.follow(hosted.key(), Arc::clone(hosted), epoch);
        drop(questions);
        hosted.set_fetcher(Some(Arc::clone(&shared.nudge)));
        shared.nudge.notify_one();
    }

    /// `hosted` follows nobody.
    pub fn leave(&self, hosted: &Arc<Hosted>) {
        let mut state = self.state.lock();
        if let Some(leader) = state.following.remove(&hosted.key())
            && let Some(shared) = state.leaders.get(&leader)
        {
            shared.questions.lock().leave(hosted.key());
            shared.nudge.notify_one();
            hosted.set_fetcher(None);
        }
    }

    /// Lets go of every partition. The tasks must have ended.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.following.clear();
        for (_, shared) in state.leaders.drain() {
            *shared.questions.lock() = Questions::default();
        }
    }

    /// Leaders that could be fetched from until a moment ago, and since when they cannot. Before a
    /// controller may call one of them dead a client asks who leads, and if it were told the same
    /// name again, some would not ask a second time for a second.
    pub fn just_lost(&self) -> Vec<(BrokerId, Instant)> {
        let state = self.state.lock();
        let followed = state.leaders.values();
        let followed = followed.filter(|shared| !shared.questions.lock().follows_nothing());
        let lost = followed.filter_map(|shared| {
            let since = shared.sight.lock().just_lost()?;
            Some((shared.leader, since))
        });
        lost.collect()
    }

    /// Whether `leader` has answered within that time.
    pub fn hears_from(&self, leader: BrokerId, within: Duration) -> bool {
        let state = self.state.lock();
        let shared = state.leaders.get(&leader);
        let heard = shared.and_then(|shared| shared.sight.lock().heard);
        heard.is_some_and(|at| at.elapsed() < within)
    }

    /// The task of a leader, begun when it is first followed. There are never more than there are
    /// brokers.
    fn fetcher_of(&self, state: &mut State, leader: BrokerId) -> Arc<Shared> {
        if let Some(shared) = state.leaders.get(&leader) {
            return Arc::clone(shared);
        }
        let shared = Arc::new(Shared {
            leader,
            nudge: Arc::new(Notify::new()),
            questions: Mutex::default(),
            address: Arc::clone(state.addresses.entry(leader).or_default()),
            sight: Mutex::default(),
        });
        state.leaders.insert(leader, Arc::clone(&shared));
        let fetcher = LeaderFetcher::new(self, Arc::clone(&shared));
        let running = fetcher.run(self.stop.clone());
        self.supervisor.spawn_on(FETCHER, running, &self.runtime);
        shared
    }
}

/// One partition of one request.
#[derive(Clone, Debug)]
struct Asked {
    hosted: Arc<Hosted>,
    step: FollowerStep,
    /// What the leader has last told it.
    high_watermark: Option<Offset>,
}

/// A request that has been sent, and what came of it.
struct Returned {
    lane: usize,
    /// The connection, unless it is broken.
    connection: Option<Connection>,
    answer: Result<Answer, CallError>,
    took: Duration,
}

enum Answer {
    Fetched(FetchResponse),
    Epochs(OffsetForLeaderEpochResponse),
}

/// The lane of questions about epochs; those before it carry fetches.
const EPOCHS_LANE: usize = 2;

/// How much a leader is asked for at once: as much as its disk and the link to it carry in
/// [`GOOD_PACE`].
#[derive(Clone, Copy, Debug)]
struct Portion {
    bytes: usize,
    /// `replica.fetch.response.max.bytes`.
    most: usize,
}

impl Portion {
    fn new(most: usize) -> Self {
        Self { bytes: most, most }
    }

    /// So many bytes came within that time, of which the leader may have parked the request for
    /// `parked`.
    fn learn(&mut self, came: usize, took: Duration, parked: Duration) {
        if took > parked + GOOD_PACE {
            self.bytes = (self.bytes / 2).max(LEAST_PORTION).min(self.most);
        } else if took < GOOD_PACE / 2 && came >= self.bytes / 2 {
            self.bytes = self.bytes.saturating_mul(2).min(self.most);
        }
    }
}

/// One connection, on which one request at a time is under way.
#[derive(Debug, Default)]
struct Lane {
    /// The session of the request that is under way.
    busy: Option<i32>,
    connection: Option<Connection>,
}

struct LeaderFetcher {
    shared: Arc<Shared>,
    clock: Clock,
    membership: Arc<Membership>,
    limits: FetchLimits,
    portion: Portion,
    network: Arc<dyn Dialing>,
    lanes: [Lane; 3],
    /// The lane of the newest fetch, until it is answered.
    parked_on: Option<usize>,
    /// Those that the request on the lane of epochs asks about.
    comparing: Vec<Asked>,
    /// Whether the leader keeps questions from one fetch to the next. An older program does not.
    leader_keeps_questions: bool,
    /// When all partitions are named again.
    renew_at: Instant,
    /// Under which the questions were asked.
    broker_epoch: Option<BrokerEpoch>,
    requests: FuturesUnordered<BoxFuture<'static, Returned>>,
    backoff: Backoff,
    /// Nobody is connected to before this.
    rest_until: Option<Instant>,
    supervisor: Supervisor,
    /// Those whose records are being appended elsewhere.
    appending: Arc<Mutex<HashSet<Key>>>,
    /// Since when somebody ready has been held back for the sake of a flush.
    held_since: Option<Instant>,
    turn: usize,
}

/// What the partitions want.
#[derive(Default)]
struct Wishes {
    epochs: Vec<Asked>,
    fetches: Vec<Asked>,
    /// A flush is under way somewhere; its end will nudge.
    flushing: bool,
    /// Somebody waits out an error.
    waiting: bool,
}

impl LeaderFetcher {
    fn new(fetchers: &Fetchers, shared: Arc<Shared>) -> Self {
        Self {
            shared,
            clock: fetchers.clock.clone(),
            membership: Arc::clone(&fetchers.membership),
            limits: fetchers.limits,
            portion: Portion::new(fetchers.limits.response_max_bytes),
            network: Arc::clone(&fetchers.network),
            lanes: Default::default(),
            parked_on: None,
            comparing: Vec::new(),
            leader_keeps_questions: false,
            renew_at: Instant::now(),
            broker_epoch: None,
            requests: FuturesUnordered::new(),
            backoff: Backoff::new(FIRST_REST, fetchers.limits.backoff.max(FIRST_REST)),
            rest_until: None,
            supervisor: fetchers.supervisor.clone(),
            appending: Arc::default(),
            held_since: None,
            turn: 0,
        }
    }

    async fn run(mut self, stop: CancellationToken) {
        let nudge = Arc::clone(&self.shared.nudge);
        loop {
            let look_again = self.send_what_is_due();
            tokio::select! {
                () = stop.cancelled() => return,
                () = nudge.notified() => {}
                Some(returned) = self.requests.next(), if !self.requests.is_empty() => self.take(returned),
                () = wait(look_again), if look_again.is_some() => {}
            }
        }
    }

    /// Sends what can be sent now; returns when to look again if nothing happens before.
    fn send_what_is_due(&mut self) -> Option<Instant> {
        let instant = Instant::now();
        if let Some(until) = self.rest_until {
            if instant < until {
                return Some(until);
            }
            self.rest_until = None;
        }
        let shared = Arc::clone(&self.shared);
        let questions = &mut *shared.questions.lock();
        let broker_epoch = self.membership.epoch();
        if instant >= self.renew_at || broker_epoch != self.broker_epoch {
            self.renew_at = instant + LONGEST_SESSION.min(self.limits.lag_time_max / 6);
            self.broker_epoch = broker_epoch;
            questions.renew();
        }
        let mut wishes = self.wishes(questions, self.clock.now());
        if !self.leader_keeps_questions && !wishes.fetches.is_empty() && questions.any_open() {
            questions.renew();
            wishes = self.wishes(questions, self.clock.now());
        }
        let look_again = wishes.waiting.then(|| instant + SECOND_LOOK);
        if !wishes.epochs.is_empty() && self.lanes[EPOCHS_LANE].busy.is_none() {
            let request = Request::Epochs(self.epochs_request(&wishes.epochs));
            self.comparing = wishes.epochs;
            self.send(EPOCHS_LANE, questions.session(), request);
        }
        // The leader can answer open questions only while a fetch waits there.
        let is_unheard = questions.any_open() && self.parked_on.is_none();
        if wishes.fetches.is_empty() && !is_unheard {
            self.held_since = None;
            return look_again;
        }
        let Some(lane) = (0..EPOCHS_LANE).find(|lane| self.lanes[*lane].busy.is_none()) else {
            return look_again;
        };
        let held_until = *self.held_since.get_or_insert(instant) + HOLD;
        if wishes.flushing && instant < held_until {
            return Some(held_until);
        }
        self.held_since = None;
        self.parked_on = Some(lane);
        let session = open(questions, &wishes.fetches);
        let request = self.fetch_request(session, &wishes.fetches);
        self.send(lane, session, Request::Fetch(request, self.limits.wait_max));
        look_again
    }

    fn wishes(&mut self, questions: &Questions<Arc<Hosted>>, now: Now) -> Wishes {
        let mut wishes = Wishes::default();
        for (key, hosted) in questions.unasked() {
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
                wishes.waiting = true;
                continue;
            };
            let asked = Asked {
                hosted: Arc::clone(hosted),
                step,
                high_watermark,
            };
            let limit = hosted.fetching_limit();
            match step {
                FollowerStep::Fetch { .. }
                    if limit.is_some_and(|limit| limit.admit(now.monotonic).is_err()) =>
                {
                    wishes.waiting = true;
                }
                FollowerStep::EpochEnd { leader, .. } if leader == self.shared.leader => {
                    wishes.epochs.push(asked);
                }
                FollowerStep::Fetch { leader, .. } if leader == self.shared.leader => {
                    wishes.fetches.push(asked);
                }
                // About to be given to another leader's fetcher.
                FollowerStep::EpochEnd { .. } | FollowerStep::Fetch { .. } => {}
                FollowerStep::Nothing if flushing => wishes.flushing = true,
                FollowerStep::Nothing => wishes.waiting = true,
            }
        }
        for list in [&mut wishes.epochs, &mut wishes.fetches] {
            if !list.is_empty() {
                // The first partitions of a request are the ones whose records are sure to fit.
                let first = self.turn % list.len();
                list.rotate_left(first);
            }
        }
        wishes.epochs.truncate(EPOCHS_MOST);
        self.turn = self.turn.wrapping_add(1);
        wishes
    }

    fn send(&mut self, lane: usize, session: i32, request: Request) {
        let place = &mut self.lanes[lane];
        place.busy = Some(session);
        let connection = place
            .connection
            .take()
            .filter(|connection| !connection.is_closed());
        let address = self.shared.address.lock().clone();
        let client_id = format!("broker-{}-fetcher", self.membership.id);
        let network = Arc::clone(&self.network);
        self.requests.push(Box::pin(async move {
            let began = Instant::now();
            let (connection, answer) =
                ask(connection, &*network, &address, &client_id, request).await;
            Returned {
                lane,
                connection,
                answer,
                took: began.elapsed(),
            }
        }));
    }

    fn fetch_request(&self, session_id: i32, asked: &[Asked]) -> FetchRequest {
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
                    self.limits.partition_max_bytes.min(self.portion.bytes),
                ),
                replica_directory_id: one.hosted.directory.0,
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
            max_bytes: bounded(self.portion.bytes),
            session_id,
            topics,
            ..Default::default()
        }
    }

    fn epochs_request(&self, asked: &[Asked]) -> OffsetForLeaderEpochRequest {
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

    /// Hands each partition what the leader said about it.
    fn take(&mut self, returned: Returned) {
        let Returned {
            lane,
            connection,
            answer,
            took,
        } = returned;
        self.lanes[lane].connection = connection;
        let session = self.lanes[lane].busy.take().expect("a request was sent");
        self.parked_on.take_if(|parked_on| *parked_on == lane);
        let compared = match lane {
            EPOCHS_LANE => std::mem::take(&mut self.comparing),
            _ => Vec::new(),
        };
        match answer {
            Ok(Answer::Fetched(response)) if response.error_code != ErrorCode::None.code() => {
                let error = ErrorCode::from(response.error_code).name();
                warn!(
                    leader = self.shared.leader.0,
                    error, "a leader refused a whole fetch"
                );
                self.start_over();
            }
            Ok(Answer::Fetched(response)) => {
                let came = records_in(&response);
                self.portion.learn(came, took, self.limits.wait_max);
                self.answered(lane);
                self.take_fetched(session, response);
            }
            Ok(Answer::Epochs(response)) => {
                self.answered(lane);
                self.take_epochs(&compared, &response);
            }
            Err(error) => {
                self.start_over();
                if matches!(error, CallError::Closed(_) | CallError::Connect(_)) {
                    self.shared.sight.lock().broke();
                }
                if self.backoff.tries() == 1 {
                    info!(leader = self.shared.leader.0, cause = %error, "cannot fetch from a leader");
                } else {
                    debug!(leader = self.shared.leader.0, cause = %error, "still cannot fetch from a leader");
                }
            }
        }
        let is_awaited = |session| self.lanes.iter().any(|lane| lane.busy == Some(session));
        self.shared.questions.lock().keep_earlier(is_awaited);
    }

    /// Questions or answers may be lost: everything is asked again, after a rest.
    fn start_over(&mut self) {
        let rest = self.backoff.next_wait(self.clock.random());
        self.rest_until = Some(Instant::now() + rest);
        self.leader_keeps_questions = false;
        self.shared.questions.lock().renew();
    }

    fn answered(&mut self, lane: usize) {
        self.backoff.reset();
        let over = self.lanes[lane].connection.as_ref();
        self.shared.sight.lock().answered(over);
    }

    fn take_fetched(&mut self, session: i32, response: FetchResponse) {
        let mut questions = self.shared.questions.lock();
        let mut arrived: Vec<Arrived> = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let key = (TopicId(topic.topic_id), data.partition_index);
                if let Some((hosted, ticket)) = questions.close(session, key) {
                    arrived.push((Arc::clone(hosted), ticket, data));
                }
            }
        }
        self.leader_keeps_questions = response.session_id == session;
        if !self.leader_keeps_questions && session == questions.session() {
            questions.renew();
        }
        drop(questions);
        self.take_partitions(arrived);
    }

    fn take_partitions(&self, arrived: Vec<Arrived>) {
        let hands = self.hands();
        if !self.limits.several_disks {
            for (hosted, ticket, data) in arrived {
                hands.take_partition(&hosted, &ticket, data);
            }
            return;
        }
        let mut by_disk: HashMap<DirectoryId, Vec<Arrived>> = HashMap::new();
        let mut appending = self.appending.lock();
        for one in arrived {
            appending.insert(one.0.key());
            by_disk.entry(one.0.directory).or_default().push(one);
        }
        drop(appending);
        for (_, arrived) in by_disk {
            let (hands, appending) = (hands.clone(), Arc::clone(&self.appending));
            let nudge = Arc::clone(&self.shared.nudge);
            self.supervisor.spawn_errand(FETCHER, async move {
                for (hosted, ticket, data) in arrived {
                    hands.take_partition(&hosted, &ticket, data);
                    appending.lock().remove(&hosted.key());
                }
                nudge.notify_one();
            });
        }
    }

    fn hands(&self) -> Hands {
        Hands {
            clock: self.clock.clone(),
            leader: self.shared.leader,
        }
    }

    fn failed(&self, hosted: &Arc<Hosted>, ticket: &Ticket, failure: FetchFailure) {
        self.hands().failed(hosted, ticket, failure);
    }

    fn take_epochs(&self, asked: &[Asked], response: &OffsetForLeaderEpochResponse) {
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
            if !self.shared.questions.lock().follows(one.hosted.key()) {
                continue;
            }
            let Some(end) = answers.get(&(&*one.hosted.topic, one.hosted.index)) else {
                self.failed(&one.hosted, &ticket, FetchFailure::Retry);
                continue;
            };
            if end.error_code != ErrorCode::None.code() {
                debug!(topic = %one.hosted.topic, partition = one.hosted.index, leader = self.shared.leader.0,
                       error = ErrorCode::from(end.error_code).name(), "a leader did not say where an epoch ends");
                self.failed(&one.hosted, &ticket, failure(end.error_code, None));
                continue;
            }
            let answer = (end.end_offset >= 0)
                .then_some((LeaderEpoch(end.leader_epoch), Offset(end.end_offset)));
            with_patience(|| {
                // Each has all of its own time to set aside what it cuts.
                let now = self.clock.now();
                one.hosted.with(|partition, effects| {
                    partition.on_epoch_end(&ticket, answer, now, effects);
                });
            });
        }
    }
}

/// One partition's part of an answer, and the question.
type Arrived = (Arc<Hosted>, Ticket, PartitionData);

/// Gives partitions what their leader said of them.
#[derive(Clone, Debug)]
struct Hands {
    clock: Clock,
    leader: BrokerId,
}

impl Hands {
    fn take_partition(&self, hosted: &Arc<Hosted>, ticket: &Ticket, data: PartitionData) {
        let now = self.clock.now();
        if data.error_code != ErrorCode::None.code() {
            let log_start = (data.log_start_offset >= 0).then_some(Offset(data.log_start_offset));
            debug!(topic = %hosted.topic, partition = hosted.index, leader = self.leader.0,
                   error = ErrorCode::from(data.error_code).name(), offset = ticket.offset.0, "a leader refused a fetch");
            self.failed(hosted, ticket, failure(data.error_code, log_start));
            return;
        }
        let diverging = (data.diverging_epoch.end_offset >= 0).then_some((
            LeaderEpoch(data.diverging_epoch.epoch),
            Offset(data.diverging_epoch.end_offset),
        ));
        let fetched = Fetched {
            records: data.records.unwrap_or_default(),
            high_watermark: Offset(data.high_watermark),
            log_start: Offset(data.log_start_offset),
            diverging,
        };
        hosted.count_fetched(fetched.records.len());
        if let Some(limit) = hosted.fetching_limit() {
            limit.charge(fetched.records.len(), now.monotonic);
        }
        let act = || {
            hosted.with(|partition, effects| partition.on_fetched(ticket, &fetched, now, effects));
        };
        // The leader's log may begin inside a batch, and this log anew with it.
        let begins_anew = !fetched.records.is_empty()
            && fetched.log_start > Offset::ZERO
            && fetched.log_start >= ticket.offset;
        match fetched.diverging {
            None if !begins_anew => act(),
            _ => with_patience(act),
        }
    }

    fn failed(&self, hosted: &Arc<Hosted>, ticket: &Ticket, failure: FetchFailure) {
        let now = self.clock.now();
        let act = || {
            hosted
                .with(|partition, effects| partition.on_fetch_error(ticket, failure, now, effects));
        };
        match failure {
            FetchFailure::OutOfRange { .. } => with_patience(act),
            _ => act(),
        }
    }
}

/// Notes that these are being fetched; returns in which session.
fn open(questions: &mut Questions<Arc<Hosted>>, asked: &[Asked]) -> i32 {
    for one in asked {
        if let FollowerStep::Fetch { ticket, .. } = one.step {
            questions.open(one.hosted.key(), ticket);
        }
    }
    questions.session()
}

enum Request {
    /// And how long the leader may park it.
    Fetch(FetchRequest, Duration),
    Epochs(OffsetForLeaderEpochRequest),
}

/// One exchange, on a new connection if there is none. The connection is returned if it can be used
/// again.
async fn ask(
    connection: Option<Connection>,
    network: &dyn Dialing,
    address: &str,
    client_id: &str,
    request: Request,
) -> (Option<Connection>, Result<Answer, CallError>) {
    let connection = match connection {
        Some(connection) => connection,
        None => {
            let deadline = Instant::now() + CONNECT_PATIENCE;
            match network.dial(address, Some(client_id), deadline).await {
                Ok(connection) => connection,
                Err(error) => return (None, Err(error)),
            }
        }
    };
    let answer = match request {
        Request::Fetch(request, wait) => connection
            .call_while_heard(
                FETCH_VERSION,
                &request,
                Instant::now() + wait + ANSWER_PATIENCE,
                ANSWER_PATIENCE,
            )
            .await
            .map(Answer::Fetched),
        Request::Epochs(request) => connection
            .call(EPOCHS_VERSION, &request, Instant::now() + ANSWER_PATIENCE)
            .await
            .map(Answer::Epochs),
    };
    // An answer that is late would still come, in the way of the next.
    let usable = answer.is_ok().then_some(connection);
    (usable, answer)
}

fn records_in(response: &FetchResponse) -> usize {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let records = partitions.filter_map(|partition| partition.records.as_ref());
    records.map(Bytes::len).sum()
}

/// A leader that does not know the partition, or that it leads it, mostly has not heard of it yet:
/// it is asked again soon.
fn failure(code: i16, leader_log_start: Option<Offset>) -> FetchFailure {
    match ErrorCode::from(code) {
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId => FetchFailure::Retry,
        _ => FetchFailure::from_error(code, leader_log_start),
    }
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
