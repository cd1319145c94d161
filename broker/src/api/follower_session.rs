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
//! one's state. Each of a follower's fetchers has its own sessions, and is known by its client id.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use kuorum_protocol::BrokerEpoch;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use crate::api::fetch_session::{FetchPartitions, PendingFetch, Wanted};
use crate::api::follower_stream::FollowerStream;
use crate::replicas::parked_fetch::ParkedFetch;
use crate::replicas::replica_fetcher::FetcherId;
use kuorum_partition::ReadOutcome;

/// The state of each fetcher of each follower. Only a fetcher's first request locks out the others.
#[derive(Debug, Default)]
pub struct FollowerSessions(RwLock<HashMap<FetcherId, Mutex<Newest>>>);

/// The newest fetch session, Fetch request and replication stream of one follower's fetcher.
#[derive(Debug, Default)]
struct Newest {
    session: Option<Arc<FollowerSession>>,
    request: Option<CancellationToken>,
    /// Weak, so that the stream is dropped when its connection closes.
    stream: Weak<FollowerStream>,
}

impl FollowerSessions {
    /// Returns the fetch session `id` of `fetcher`, creating it if it is new. Returns `None` if the
    /// fetcher has already replaced that session with a newer one.
    pub(crate) fn find(
        &self,
        fetcher: FetcherId,
        broker_epoch: BrokerEpoch,
        id: i32,
    ) -> Option<Arc<FollowerSession>> {
        self.with(fetcher, |newest| {
            if let Some(known) = &newest.session
                && known.broker_epoch == broker_epoch
                && id.wrapping_sub(known.id) <= 0
            {
                return (id == known.id).then(|| Arc::clone(known));
            }
            let state = State::default();
            newest.session = Some(Arc::new(FollowerSession {
                broker_epoch,
                id,
                parked: Arc::clone(&state.open.parked),
                state: Mutex::new(state),
            }));
            newest.session.clone()
        })
    }

    /// Registers a Fetch request. If the fetcher's previous request is still waiting for data, it is
    /// answered at once, because the new request covers its partitions too. The returned token is
    /// cancelled when a later request supersedes this one.
    pub(crate) fn fetch_begins(&self, fetcher: FetcherId) -> CancellationToken {
        let request = CancellationToken::new();
        if let Some(older) = self.with(fetcher, |it| it.request.replace(request.clone())) {
            older.cancel();
        }
        request
    }

    /// Returns the stream that `fetcher` opened last, unless its connection has closed.
    pub(crate) fn stream(&self, fetcher: FetcherId) -> Option<Arc<FollowerStream>> {
        self.with(fetcher, |newest| newest.stream.upgrade())
    }

    pub(crate) fn set_stream(&self, fetcher: FetcherId, stream: &Arc<FollowerStream>) {
        self.with(fetcher, |newest| newest.stream = Arc::downgrade(stream));
    }

    fn with<R>(&self, fetcher: FetcherId, act: impl FnOnce(&mut Newest) -> R) -> R {
        if let Some(newest) = self.0.read().get(&fetcher) {
            return act(&mut newest.lock());
        }
        act(self.0.write().entry(fetcher).or_default().get_mut())
    }
}

/// One fetcher's pending fetches. Two of its requests may process them concurrently.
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
