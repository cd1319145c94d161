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

use crate::api::fetch_session::{FetchPartitions, PendingFetch, Wanted};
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
        let state = State::default();
        let session = Arc::new(FollowerSession {
            broker_epoch,
            id,
            parked: Arc::clone(&state.open.parked),
            state: Mutex::new(state),
        });
        sessions.insert(broker, Arc::clone(&session));
        Some(session)
    }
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
    open: FetchPartitions,
    /// Fetch results that contain no records, such as a new high watermark. They do not trigger a
    /// response, but are included in the next one.
    notes: BTreeMap<usize, (PendingFetch, ReadOutcome)>,
}

impl FollowerSession {
    /// Adds a pending fetch for each partition. Returns `false` if the session has too many
    /// partitions.
    #[must_use]
    pub fn ask(&self, named: Vec<Wanted>) -> bool {
        let open = &mut self.state.lock().open;
        for wanted in named {
            if open.is_too_large() {
                return false;
            }
            open.insert(wanted);
        }
        true
    }

    /// See [`FetchPartitions::take_due`].
    pub fn take_due(&self) -> Vec<PendingFetch> {
        self.state.lock().open.take_due()
    }

    /// Stores a result that has no records, such as a new high watermark. It is not worth a
    /// response of its own, so it is sent with the next one.
    pub fn note(&self, pending: PendingFetch, outcome: ReadOutcome) {
        let mut state = self.state.lock();
        if state.open.contains(&pending) {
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
            if state.open.contains(&pending) {
                state.open.remove(pending.position);
                closed.push((pending.wanted, answer));
            }
        }
        closed
    }
}
