//! Incremental fetch sessions (KIP-227). A client lists its partitions once, and later responses
//! include only those that changed.
//!
//! This is pure bookkeeping: a session remembers what was requested and returned, and never reads a
//! log.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::fetch::NO_SESSION;
use kuorum_protocol::{Monotonic, PartitionIndex, TopicId};
use parking_lot::Mutex;

/// The epoch of a request that uses no session, or closes the session it names.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// The epoch of a request that wants a new session.
const INITIAL_EPOCH: i32 = 0;

/// A fetch session that has been unused for this long may be evicted by any new session
/// (`min.incremental.fetch.session.eviction.ms`).
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// A request for more partitions than this gets no session, which bounds a session's memory.
pub(crate) const MAX_PARTITIONS: usize = 100_000;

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
}

/// The partitions to fetch for a request, in order, and the kind of response to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPlan {
    pub wanted: Vec<Wanted>,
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
}

/// All sessions of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    slots: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    sessions: HashMap<i32, Session>,
    evictions: u64,
}

#[derive(Debug)]
struct Session {
    /// The session epoch that the session's next request must carry.
    next_epoch: i32,
    by_id: bool,
    privileged: bool,
    last_used: Monotonic,
    partitions: HashMap<PartitionKey, CachedPartition>,
    /// The order in which the session's partitions are read, lowest key first. A partition is moved
    /// to the end by giving it `next_position` as its key.
    order: BTreeMap<u64, PartitionKey>,
    next_position: u64,
}

#[derive(Debug)]
struct CachedPartition {
    wanted: Wanted,
    position: u64,
    sent: Option<SentOffsets>,
}

impl FetchSessions {
    /// Creates a cache for `slots` sessions (`max.incremental.fetch.session.cache.slots`).
    pub fn new(slots: usize) -> Self {
        Self {
            slots,
            state: Mutex::default(),
        }
    }

    /// Returns the number of sessions and the total number of evictions.
    pub fn counts(&self) -> (usize, u64) {
        let state = self.state.lock();
        (state.sessions.len(), state.evictions)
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
        let mut state = self.state.lock();
        match ask.epoch {
            FINAL_EPOCH => {
                // This epoch means that the client wants no session. Close the session whose id is
                // in the request, if it exists, and send a full response.
                state.sessions.remove(&ask.id);
                Ok(FetchPlan {
                    wanted: named,
                    kind: Kind::Sessionless,
                })
            }
            INITIAL_EPOCH => {
                state.sessions.remove(&ask.id);
                let kind = match state.make_room(self.slots, ask.privileged, now) {
                    true if named.len() <= MAX_PARTITIONS => {
                        Kind::First(state.open(ask, &named, now, random))
                    }
                    _ => Kind::Sessionless,
                };
                Ok(FetchPlan {
                    wanted: named,
                    kind,
                })
            }
            _ => state.resume(ask, named, forgotten, now),
        }
    }

    /// Ends a fetch whose results are discarded, and returns the session id for its empty response.
    /// An existing session is left unchanged. A session that this fetch has just created is closed,
    /// because its client has not received the full response that a session starts with.
    pub fn discard(&self, plan: &FetchPlan) -> i32 {
        if let Kind::First(id) = plan.kind {
            self.state.lock().sessions.remove(&id);
            return NO_SESSION;
        }
        plan.session_id()
    }

    /// Updates the fetch session with the results of a fetch. `findings` has one result for each
    /// partition of `plan`, in the same order. Returns, for each partition, whether the response
    /// must include it. Partitions that returned records move to the end of the fetch order.
    pub fn finish(&self, plan: &FetchPlan, findings: &[FetchSummary]) -> Vec<bool> {
        assert_eq!(
            plan.wanted.len(),
            findings.len(),
            "one summary per partition"
        );
        let (id, all) = match plan.kind {
            Kind::Sessionless => return vec![true; findings.len()],
            Kind::First(id) => (id, true),
            Kind::Incremental(id) => (id, false),
        };
        let mut state = self.state.lock();
        // The session was evicted meanwhile. Include every partition; the next request finds that
        // the session is gone.
        let Some(session) = state.sessions.get_mut(&id) else {
            return vec![true; findings.len()];
        };
        plan.wanted
            .iter()
            .zip(findings)
            .map(|(wanted, finding)| session.settle(&wanted.key, finding) || all)
            .collect()
    }
}

impl State {
    /// Returns whether a slot is free, after evicting an eligible session if necessary.
    fn make_room(&mut self, slots: usize, privileged: bool, now: Monotonic) -> bool {
        if self.sessions.len() < slots {
            return true;
        }
        let oldest = |of: &dyn Fn(&Session) -> bool| {
            self.sessions
                .iter()
                .filter(|(_, session)| of(session))
                .min_by_key(|(_, session)| session.last_used)
                .map(|(id, _)| *id)
        };
        let victim = oldest(&|session| now.since(session.last_used) > EVICTION_AGE).or_else(|| {
            privileged
                .then(|| oldest(&|session| !session.privileged))
                .flatten()
        });
        match victim {
            Some(id) => {
                self.sessions.remove(&id);
                self.evictions += 1;
                true
            }
            None => false,
        }
    }

    fn open(&mut self, ask: SessionRequest, named: &[Wanted], now: Monotonic, random: u64) -> i32 {
        let mut id = ((random % (i32::MAX as u64 - 1)) + 1) as i32;
        while self.sessions.contains_key(&id) {
            id = id.checked_add(1).unwrap_or(1);
        }
        let mut session = Session {
            next_epoch: INITIAL_EPOCH + 1,
            by_id: ask.by_id,
            privileged: ask.privileged,
            last_used: now,
            partitions: HashMap::with_capacity(named.len()),
            order: BTreeMap::new(),
            next_position: 0,
        };
        for wanted in named {
            session.want(wanted.clone());
        }
        self.sessions.insert(id, session);
        id
    }

    fn resume(
        &mut self,
        ask: SessionRequest,
        named: Vec<Wanted>,
        forgotten: &[PartitionKey],
        now: Monotonic,
    ) -> Result<FetchPlan, ErrorCode> {
        let session = self
            .sessions
            .get_mut(&ask.id)
            .ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.next_epoch != ask.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != ask.by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        session.next_epoch = ask.epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1);
        session.last_used = now;
        for wanted in named {
            session.want(wanted);
        }
        for key in forgotten {
            session.forget(key);
        }
        if session.partitions.is_empty() || session.partitions.len() > MAX_PARTITIONS {
            let wanted = session.in_order();
            self.sessions.remove(&ask.id);
            return Ok(FetchPlan {
                wanted,
                kind: Kind::Sessionless,
            });
        }
        Ok(FetchPlan {
            wanted: session.in_order(),
            kind: Kind::Incremental(ask.id),
        })
    }
}

impl Session {
    fn want(&mut self, wanted: Wanted) {
        if let Some(known) = self.partitions.get_mut(&wanted.key) {
            known.wanted = wanted;
            return;
        }
        let position = self.take_position();
        self.order.insert(position, wanted.key.clone());
        let key = wanted.key.clone();
        self.partitions.insert(
            key,
            CachedPartition {
                wanted,
                position,
                sent: None,
            },
        );
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(gone) = self.partitions.remove(key) {
            self.order.remove(&gone.position);
        }
    }

    fn in_order(&self) -> Vec<Wanted> {
        self.order
            .values()
            .filter_map(|key| self.partitions.get(key))
            .map(|known| known.wanted.clone())
            .collect()
    }

    fn settle(&mut self, key: &PartitionKey, finding: &FetchSummary) -> bool {
        let position = self.next_position;
        let Some(known) = self.partitions.get_mut(key) else {
            return true;
        };
        let news = finding.must_include || known.sent != Some(finding.sent);
        known.sent = Some(finding.sent);
        if finding.has_records {
            self.order.remove(&known.position);
            known.position = position;
            self.order.insert(position, key.clone());
            self.next_position += 1;
        }
        news
    }

    fn take_position(&mut self) -> u64 {
        let position = self.next_position;
        self.next_position += 1;
        position
    }
}

#[cfg(test)]
mod tests;
