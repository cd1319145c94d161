//! Incremental fetch sessions (KIP-227). A client lists its partitions once, and later responses
//! include only those that changed.
//!
//! This is pure bookkeeping: a session remembers what was requested and returned, and never reads a
//! log.
//!
//! Invariant: a request reads only the partitions that it names, that have changed, or whose last
//! result had records or an error or was cut short. The exception is a sweep, which reads them all
//! to find what a replica does not report: see `SessionState::sweep_if_due`.

mod partitions;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::fetch::NO_SESSION;
use kuorum_protocol::{Monotonic, Offset, PartitionIndex, TopicId};
use kuorum_replication::stream::StreamId;
use parking_lot::{Mutex, RwLock};

pub use partitions::{FetchPartitions, PendingFetch};

/// The epoch of a request that uses no session, or closes the session it names.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// The epoch of a request that wants a new session.
pub(crate) const INITIAL_EPOCH: i32 = 0;

/// A fetch session that has been unused for this long may be evicted by any new session
/// (`min.incremental.fetch.session.eviction.ms`).
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// In a cache with this many sessions, a new session replaces an unused one even if slots are free.
/// Otherwise the sessions of clients that exit without closing them would fill every slot. This is
/// Kafka's default number of slots, so a client loses its session no sooner than it does there.
const REPLACE_UNUSED_FROM: usize = 1000;

/// How late a session's place in the order of eviction may be. The order has one lock, which most
/// requests must not need.
const ORDER_PRECISION: Duration = Duration::from_secs(10);

/// All sessions together hold at most this many partitions for each slot, or [`MIN_CACHED_PARTITIONS`]
/// if that is more. This bounds the cache's memory.
const PARTITIONS_PER_SLOT: usize = 100;
const MIN_CACHED_PARTITIONS: usize = 2_500_000;

/// A request for more partitions than this gets no session, which bounds a session's memory.
const MAX_PARTITIONS: usize = 100_000;

/// How often a session reads its idle partitions although nothing reported a change. This finds a
/// hung disk, and a follower that no longer hears from its leader.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How a Fetch request identifies a topic: by name up to version 12, and by id from version 13.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKey {
    Name(Arc<str>),
    Id(TopicId),
}

/// A partition as a request names it.
pub type PartitionKey = (TopicKey, PartitionIndex);

/// The fetch parameters for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub key: PartitionKey,
    /// −1 if the client does not send it.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// −1 if the client does not send it.
    pub last_fetched_epoch: i32,
    /// The follower's log start; −1 from consumers.
    pub log_start_offset: i64,
    /// The last high watermark that the follower received (KIP-1166), or `i64::MAX` if it sends
    /// none.
    pub high_watermark: i64,
    pub max_bytes: i32,
    /// Whether the follower says that its disk is full.
    pub is_full: bool,
    /// For a streaming follower, the id of its stream and the next offset to send. `fetch_offset`
    /// is then the end of the records that the follower has reported as stored.
    pub cursor: Option<(StreamId, Offset)>,
}

impl Wanted {
    /// Returns the offset at which to read.
    pub fn start(&self) -> Offset {
        (self.cursor).map_or(Offset(self.fetch_offset), |(_, cursor)| cursor)
    }

    /// Returns the most bytes to read from the partition.
    pub fn size_limit(&self) -> usize {
        usize::try_from(self.max_bytes).unwrap_or(0)
    }
}

/// The size and wait limits of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_wait: Duration,
}

/// The offsets returned for a partition. A change in any of them puts the partition in the next
/// incremental response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentOffsets {
    pub high_watermark: i64,
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
}

/// A summary of one partition's fetch result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSummary {
    pub sent: SentOffsets,
    /// The result has records, an error or a diverging epoch, so the response must include it.
    pub must_include: bool,
    /// The result has records, so the partition moves to the end of the fetch order.
    pub has_records: bool,
    /// The partition has nothing more for this reader until it changes.
    pub is_idle: bool,
}

/// The session fields of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    pub id: i32,
    pub epoch: i32,
    /// Topics are named by id (version 13 and later).
    pub by_id: bool,
    /// Whether the request is from a follower. If the session cache is full, a follower's new
    /// session may evict a consumer's session.
    pub privileged: bool,
    pub read_committed: bool,
    /// A hash of the active brokers in the consumer's rack.
    pub nearby_hash: u64,
}

/// The partitions to fetch for a request, and the kind of response to send. It holds the state of
/// the request's session until [`FetchSessions::finish`] returns that to the cache.
#[derive(Debug)]
pub struct FetchPlan {
    state: SessionState,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Sessionless,
    /// A full response that starts a session.
    First(i32),
    /// A response with only the partitions that changed.
    Incremental(i32),
}

impl FetchPlan {
    fn sessionless(named: Vec<Wanted>) -> Self {
        Self {
            state: SessionState {
                partitions: FetchPartitions::sessionless(named),
                ..SessionState::default()
            },
            kind: Kind::Sessionless,
        }
    }

    pub fn partitions(&self) -> &FetchPartitions {
        &self.state.partitions
    }

    /// Whether the partition order rotates between requests, as it does in an incremental session.
    pub fn rotates(&self) -> bool {
        matches!(self.kind, Kind::Incremental(_))
    }

    /// Returns the session id for the response.
    pub fn session_id(&self) -> i32 {
        match self.kind {
            Kind::Sessionless => NO_SESSION,
            Kind::First(id) | Kind::Incremental(id) => id,
        }
    }

    /// Notes the result of the partition at `position`, and returns whether the response must
    /// include it. A partition that returned records moves to the end of the fetch order.
    pub fn settle(&mut self, position: usize, summary: FetchSummary) -> bool {
        if self.kind == Kind::Sessionless {
            return true;
        }
        let state = &mut self.state;
        if summary.has_records {
            state.partitions.move_to_end(position);
        }
        if !summary.is_idle {
            state.partitions.parked.wake(position);
        }
        state.sent.insert(position, summary.sent) != Some(summary.sent) || summary.must_include
    }
}

/// All sessions of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    /// Locked for writing only to open, enlarge or close a session.
    state: RwLock<State>,
}

#[derive(Debug, Default)]
struct State {
    slots: usize,
    max_partitions: usize,
    sessions: HashMap<i32, Mutex<Session>>,
    /// The order of eviction: each session's `privileged`, `ordered_at` and id. No session is locked
    /// while this is.
    order: Mutex<BTreeSet<(bool, Monotonic, i32)>>,
    /// The sum of the sessions' sizes.
    partitions: usize,
    evictions: u64,
}

#[derive(Debug)]
struct Session {
    /// The session epoch that the session's next request must carry.
    next_epoch: i32,
    by_id: bool,
    privileged: bool,
    last_used: Monotonic,
    /// The value of `last_used` in [`State::order`].
    ordered_at: Monotonic,
    /// The number of partitions that the session has room for.
    size: usize,
    /// `None` while a request uses the session, and for good if that request was cancelled.
    state: Option<SessionState>,
}

#[derive(Debug, Default)]
struct SessionState {
    partitions: FetchPartitions,
    /// The offsets that the client has received, by the partition's position.
    sent: HashMap<usize, SentOffsets>,
    /// The request that last read every partition, and when it arrived.
    swept: Option<(SessionRequest, Monotonic)>,
}

impl FetchSessions {
    /// Creates a cache for `slots` sessions (`max.incremental.fetch.session.cache.slots`).
    pub fn new(slots: usize) -> Self {
        let state = State {
            slots,
            max_partitions: (slots.saturating_mul(PARTITIONS_PER_SLOT)).max(MIN_CACHED_PARTITIONS),
            ..State::default()
        };
        Self {
            state: RwLock::new(state),
        }
    }

    /// Returns the number of sessions and the total number of evictions.
    pub fn counts(&self) -> (usize, u64) {
        let state = self.state.read();
        (state.sessions.len(), state.evictions)
    }

    /// Returns the number of partitions in all sessions.
    pub fn cached_partitions(&self) -> usize {
        self.state.read().partitions
    }

    /// Determines which partitions a request fetches. `random` seeds the id if a session is
    /// created.
    pub fn begin(
        &self,
        ask: SessionRequest,
        named: Vec<Wanted>,
        forgotten: &[PartitionKey],
        now: Monotonic,
        random: u64,
    ) -> Result<FetchPlan, ErrorCode> {
        let (mut state, kind) = match ask.epoch {
            // Both epochs close the session that the request names, and get a full response.
            FINAL_EPOCH | INITIAL_EPOCH => {
                if ask.id != NO_SESSION {
                    self.state.write().close(ask.id);
                }
                // A client that is refused asks again with each fetch, so a refusal must not lock
                // out other requests.
                let may_open = ask.epoch == INITIAL_EPOCH
                    && named.len() <= MAX_PARTITIONS
                    && self.state.read().may_open(named.len(), ask.privileged, now);
                let open = || self.state.write().open(ask, named.len(), now, random);
                let Some(id) = may_open.then(open).flatten() else {
                    return Ok(FetchPlan::sessionless(named));
                };
                (SessionState::default(), Kind::First(id))
            }
            _ => (
                self.state.read().resume(ask, now)?,
                Kind::Incremental(ask.id),
            ),
        };
        state.sweep_if_due(ask, now);
        let old_size = state.partitions.size();
        for wanted in named {
            state.partitions.update(wanted);
        }
        if let Kind::Incremental(id) = kind {
            forgotten.iter().for_each(|key| state.forget(key));
            let size = state.partitions.size();
            let fits = || size == old_size || self.state.write().enlarge(ask, size, now);
            if state.partitions.is_empty() || state.partitions.is_too_large() || !fits() {
                self.state.write().close(id);
                return match state.partitions.is_empty() {
                    true => Ok(FetchPlan::sessionless(Vec::new())),
                    false => Err(ErrorCode::FetchSessionIdNotFound),
                };
            }
        }
        Ok(FetchPlan { state, kind })
    }

    /// Ends a fetch whose results are discarded, and returns the session id for its empty response.
    /// The partitions at the positions in `read` are due again. A session that this fetch has just
    /// created is closed, because its client has not received the full response that a session
    /// starts with.
    pub fn discard(&self, plan: FetchPlan, read: impl IntoIterator<Item = usize>) -> i32 {
        if let Kind::First(id) = plan.kind {
            self.state.write().close(id);
            return NO_SESSION;
        }
        for position in read {
            plan.partitions().parked.wake(position);
        }
        self.finish(plan)
    }

    /// Ends a fetch whose results are settled, and returns the session id for its response. If the
    /// session was evicted meanwhile, the client's next request finds that out.
    pub fn finish(&self, plan: FetchPlan) -> i32 {
        let id = plan.session_id();
        if id != NO_SESSION
            && let Some(session) = self.state.read().sessions.get(&id)
        {
            session.lock().state = Some(plan.state);
        }
        id
    }
}

impl State {
    fn has_room(&self, sessions: usize, partitions: usize) -> bool {
        self.sessions.len() + sessions <= self.slots
            && self.partitions + partitions <= self.max_partitions
    }

    fn may_open(&self, size: usize, privileged: bool, now: Monotonic) -> bool {
        self.has_room(1, size) || self.evictable(privileged, now).is_some()
    }

    /// Returns a session that a request may evict: one that has been unused for [`EVICTION_AGE`], or
    /// a consumer's if the request is `privileged`. Only the oldest of each kind is examined.
    fn evictable(&self, privileged: bool, now: Monotonic) -> Option<i32> {
        let [consumer, follower] = [false, true].map(|kind| {
            let first = (kind, Monotonic(Duration::ZERO), i32::MIN);
            let oldest = self.order.lock().range(first..).next().copied();
            oldest.and_then(|(found, _, id)| (found == kind).then_some(id))
        });
        let is_unused = |id: &i32| now.since(self.sessions[id].lock().last_used) > EVICTION_AGE;
        let unused = consumer.into_iter().chain(follower).find(is_unused);
        unused.or(consumer.filter(|_| privileged))
    }

    /// Returns whether there is room for more sessions and partitions, after evicting eligible
    /// sessions if necessary.
    fn make_room(
        &mut self,
        sessions: usize,
        partitions: usize,
        privileged: bool,
        now: Monotonic,
    ) -> bool {
        while !self.has_room(sessions, partitions) {
            let Some(id) = self.evictable(privileged, now) else {
                return false;
            };
            self.evict(id);
        }
        true
    }

    fn evict(&mut self, id: i32) {
        self.close(id);
        self.evictions += 1;
    }

    /// Opens a session for `size` partitions and returns its id, if there is room.
    fn open(
        &mut self,
        ask: SessionRequest,
        size: usize,
        now: Monotonic,
        random: u64,
    ) -> Option<i32> {
        if self.sessions.len() >= REPLACE_UNUSED_FROM
            && let Some(unused) = self.evictable(false, now)
        {
            self.evict(unused);
        }
        if !self.make_room(1, size, ask.privileged, now) {
            return None;
        }
        let mut id = ((random % (i32::MAX as u64 - 1)) + 1) as i32;
        while self.sessions.contains_key(&id) {
            id = id.checked_add(1).unwrap_or(1);
        }
        let session = Session {
            next_epoch: INITIAL_EPOCH + 1,
            by_id: ask.by_id,
            privileged: ask.privileged,
            last_used: now,
            ordered_at: now,
            size,
            state: None,
        };
        self.sessions.insert(id, Mutex::new(session));
        self.order.get_mut().insert((ask.privileged, now, id));
        self.partitions += size;
        Some(id)
    }

    /// Makes room for `size` partitions in the session of `ask`. Returns `false` if there is none, or
    /// the session has been evicted.
    fn enlarge(&mut self, ask: SessionRequest, size: usize, now: Monotonic) -> bool {
        let Some(session) = self.sessions.get_mut(&ask.id) else {
            return false;
        };
        let added = size.saturating_sub(session.get_mut().size);
        session.get_mut().size += added;
        self.partitions += added;
        self.make_room(0, 0, ask.privileged, now)
    }

    fn close(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id).map(Mutex::into_inner) {
            let entry = (session.privileged, session.ordered_at, id);
            self.order.get_mut().remove(&entry);
            self.partitions -= session.size;
        }
    }

    fn resume(&self, ask: SessionRequest, now: Monotonic) -> Result<SessionState, ErrorCode> {
        let session = self.sessions.get(&ask.id);
        let mut session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?.lock();
        if session.next_epoch != ask.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != ask.by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        // A client that has not received the previous response does not know the session's state.
        // The error makes it start a new session.
        let state = session.state.take();
        let state = state.ok_or(ErrorCode::InvalidFetchSessionEpoch)?;
        session.next_epoch = ask.epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1);
        session.last_used = now;
        if now.since(session.ordered_at) >= ORDER_PRECISION {
            let mut order = self.order.lock();
            order.remove(&(session.privileged, session.ordered_at, ask.id));
            order.insert((session.privileged, now, ask.id));
            session.ordered_at = now;
        }
        Ok(state)
    }
}

impl SessionState {
    /// Makes every partition due if its result may have changed although its replica reported
    /// nothing: after a change of the isolation level or of the brokers in the consumer's rack, and
    /// after [`SWEEP_INTERVAL`]. A replica reports the changes of the metadata that concern it,
    /// including ACLs. A follower's partitions are always due, because each read reports its
    /// progress.
    fn sweep_if_due(&mut self, ask: SessionRequest, now: Monotonic) {
        let is_current = self.swept.is_some_and(|(then, at)| {
            then.nearby_hash == ask.nearby_hash
                && then.read_committed == ask.read_committed
                && now.since(at) < SWEEP_INTERVAL
        });
        if ask.privileged || !is_current {
            self.partitions.mark_all_due();
            self.swept = Some((ask, now));
        }
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(position) = self.partitions.position(key) {
            self.partitions.remove(position);
            self.sent.remove(&position);
        }
    }
}

#[cfg(test)]
mod tests;
