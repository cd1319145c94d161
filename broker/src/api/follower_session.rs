//! Follower fetch sessions on the leader. A session holds at most one pending fetch (a `PendingFetch`)
//! per partition.
//!
//! Invariant: a pending fetch stays open until it is answered, and is answered exactly once. A
//! follower therefore lists only the partitions that it has had a response for, and idle partitions
//! cost neither side anything.
//!
//! Unlike a client's session (KIP-227), a follower session accepts requests in any order, because
//! the follower uses two connections. The follower numbers its own sessions (`session_id`, with a
//! `session_epoch` of −1), and starts a new one whenever it is unsure of the session's state.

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
    /// Returns a follower's session `id`, creating it if it is new. Returns `None` if a later
    /// session has replaced it.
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
    /// Tracks, across requests, which partitions need to be read.
    pub parked: Arc<ParkedFetch>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    positions: HashMap<PartitionKey, usize>,
    /// Pending fetches, indexed by `PendingFetch::position`.
    open: Vec<Option<PendingFetch>>,
    /// Results without records, to be included in the next response.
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

    /// Returns the pending fetches that are new or whose partitions have changed, oldest first. The
    /// caller must close each one, leave it watching its partition, or wake it again.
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

    /// Closes the fetches for `answers` and for all held-back results. Returns the entries for the
    /// response, omitting those that another request has already answered.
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
