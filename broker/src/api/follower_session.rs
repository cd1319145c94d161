//! The leader's fetch sessions for its followers. When a follower asks for a partition, the session
//! stores that as a `PendingFetch`. A session has at most one pending fetch per partition.
//!
//! Invariant: a pending fetch stays open across requests until it is answered, and is answered
//! exactly once. A follower's next request therefore lists only the partitions that were answered,
//! and idle partitions cause no work on either side.
//!
//! Unlike a client's fetch session (KIP-227), a follower's session accepts requests in any order,
//! because the follower uses two connections. The follower chooses the `session_id` itself and
//! sends a `session_epoch` of −1. It starts a new session whenever it is unsure of the current
//! one's state.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kuorum_protocol::{BrokerEpoch, BrokerId};
use parking_lot::Mutex;

use crate::api::fetch_session::{MAX_PARTITIONS, PartitionKey, Wanted};
use crate::replicas::parked_fetch::ParkedFetch;
use kuorum_partition::ReadOutcome;

/// The newest session of each follower.
#[derive(Debug, Default)]
pub struct FollowerSessions(Mutex<HashMap<BrokerId, Arc<FollowerSession>>>);

impl FollowerSessions {
    /// Returns the fetch session `id` of the follower `broker`, creating it if it is new. Returns
    /// `None` if the follower has already replaced that session with a newer one.
    pub fn find(
        &self,
        broker: BrokerId,
        broker_epoch: BrokerEpoch,
        id: i32,
    ) -> Option<Arc<FollowerSession>> {
        let mut sessions = self.0.lock();
        if let Some(known) = sessions.get(&broker)
            && known.broker_epoch == broker_epoch
            && id.wrapping_sub(known.id) <= 0
        {
            return (id == known.id).then(|| Arc::clone(known));
        }
        let session = Arc::new(FollowerSession {
            broker_epoch,
            id,
            parked: Arc::default(),
            state: Mutex::default(),
        });
        sessions.insert(broker, Arc::clone(&session));
        Some(session)
    }
}

/// A follower's pending fetch for one partition.
#[derive(Clone, Debug)]
pub struct PendingFetch {
    /// The partition's index in the session.
    pub position: usize,
    /// Distinguishes this fetch from later ones for the same partition.
    serial: u64,
    pub wanted: Wanted,
}

/// One follower's pending fetches. Two of its requests may process them concurrently.
#[derive(Debug)]
pub struct FollowerSession {
    broker_epoch: BrokerEpoch,
    id: i32,
    /// Tracks, across requests, which partitions have changed and need to be read.
    pub parked: Arc<ParkedFetch>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    positions: HashMap<PartitionKey, usize>,
    /// Pending fetches, indexed by `PendingFetch::position`.
    open: Vec<Option<PendingFetch>>,
    /// Fetch results that contain no records, such as a new high watermark. They do not trigger a
    /// response, but are included in the next one.
    notes: BTreeMap<usize, (PendingFetch, ReadOutcome)>,
    asked: u64,
}

impl State {
    fn is_open(&self, pending: &PendingFetch) -> bool {
        let open = self.open[pending.position].as_ref();
        open.is_some_and(|open| open.serial == pending.serial)
    }
}

impl FollowerSession {
    /// Adds a pending fetch for each partition. Returns `false` if the session has too many
    /// partitions.
    #[must_use]
    pub fn ask(&self, named: Vec<Wanted>) -> bool {
        let state = &mut *self.state.lock();
        for wanted in named {
            if state.open.len() > MAX_PARTITIONS {
                return false;
            }
            let position = *state
                .positions
                .entry(wanted.key.clone())
                .or_insert_with(|| {
                    state.open.push(None);
                    state.open.len() - 1
                });
            state.asked += 1;
            state.open[position] = Some(PendingFetch {
                position,
                serial: state.asked,
                wanted,
            });
            self.parked.wake(position);
        }
        true
    }

    /// Returns the pending fetches that are new or whose partitions have changed, oldest first. A
    /// fetch is not returned again unless its partition is marked as changed again. So the caller
    /// must either answer each fetch, register it to be woken by its partition's next change, or
    /// mark it as changed.
    pub fn take_due(&self) -> Vec<PendingFetch> {
        let state = self.state.lock();
        let news = self.parked.take_changed().into_iter();
        let mut due: Vec<PendingFetch> = news
            .filter_map(|position| state.open[position].clone())
            .collect();
        due.sort_unstable_by_key(|pending| pending.serial);
        due.dedup_by_key(|pending| pending.serial);
        due
    }

    /// Stores a result that has no records, such as a new high watermark. It is not worth a
    /// response of its own, so it is sent with the next one.
    pub fn note(&self, pending: PendingFetch, outcome: ReadOutcome) {
        let mut state = self.state.lock();
        if state.is_open(&pending) {
            state.notes.insert(pending.position, (pending, outcome));
        }
    }

    /// Completes pending fetches, and returns the partition and result of each for the response.
    /// This covers the fetches in `answers`, and the fetches for which `note` has stored a result.
    /// They are removed from the session. A fetch that a concurrent request has already answered is
    /// left out.
    pub fn close<A: From<ReadOutcome>>(&self, answers: Vec<(PendingFetch, A)>) -> Vec<(Wanted, A)> {
        let mut state = self.state.lock();
        let notes = std::mem::take(&mut state.notes).into_values();
        let notes = notes.map(|(pending, outcome)| (pending, outcome.into()));
        let mut closed = Vec::new();
        for (pending, answer) in answers.into_iter().chain(notes) {
            if state.is_open(&pending) {
                state.open[pending.position] = None;
                closed.push((pending.wanted, answer));
            }
        }
        closed
    }
}
