//! Share sessions (KIP-932): the partitions that one member of a share group reads on this broker.
//!
//! Invariant: a session ends with the connection that opened it, and has given up its records
//! before the member's next session begins.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kuorum_coordinator::share::partition::Ticket;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::api::fetch_session::FINAL_EPOCH;
use crate::coordinators::shares::led_partition::{LedPartition, Subscription};

/// A listener's name and the number of a connection to it.
pub type ConnectionId = (Arc<str>, u64);

/// A broker's share sessions, by group and member id.
#[derive(Debug)]
pub struct ShareSessions {
    capacity: usize,
    sessions: Mutex<BTreeMap<(String, String), Arc<ShareSession>>>,
}

#[derive(Debug)]
pub struct ShareSession {
    pub member: String,
    pub ended: CancellationToken,
    connection: ConnectionId,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next_epoch: i32,
    /// The time at which the session's last fetch ended. While a fetch is running, this holds the
    /// fetch's deadline instead.
    fetched_until: Option<Instant>,
    partitions: BTreeMap<Key, Slot>,
    /// The ordered share-partitions in which the member may hold locks, and until when.
    ordered: BTreeMap<Key, (Weak<LedPartition>, Instant)>,
}

#[derive(Debug, Default)]
struct Slot {
    subscription: Option<Arc<Subscription>>,
    /// Whether the last response for this partition had no error.
    is_confirmed: bool,
}

/// Why a session ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Closed,
    Disconnected,
    /// The member continues in a new session, where it can acknowledge unordered records.
    Replaced,
}

impl ShareSessions {
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            sessions: Mutex::default(),
        }
    }

    pub fn count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Returns the members of `group` that have been fetching after `since`.
    pub fn fetching_members(&self, group: &str, since: Instant) -> Vec<String> {
        let sessions = self.sessions.lock();
        let of_group = sessions
            .range((group.to_owned(), String::new())..)
            .take_while(|(key, _)| key.0 == group);
        let fetching =
            of_group.filter(|(_, session)| session.state.lock().fetched_until > Some(since));
        fetching.map(|(key, _)| key.1.clone()).collect()
    }

    /// Opens a session, which replaces the member's previous one.
    pub fn open(
        &self,
        group: &str,
        member: &str,
        connection: ConnectionId,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let (mut sessions, key) = (self.sessions.lock(), (group.to_owned(), member.to_owned()));
        if let Some(previous) = sessions.remove(&key) {
            previous.invalidate();
        }
        if sessions.len() >= self.capacity {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let session = Arc::new(ShareSession {
            member: member.to_owned(),
            ended: CancellationToken::new(),
            connection,
            state: Mutex::new(State {
                next_epoch: 1,
                ..State::default()
            }),
        });
        sessions.insert(key, Arc::clone(&session));
        Ok(session)
    }

    /// Returns the session that a request with `epoch` continues or closes.
    pub fn resume(
        &self,
        group: &str,
        member: &str,
        epoch: i32,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let key = (group.to_owned(), member.to_owned());
        let session = self.sessions.lock().get(&key).cloned();
        let session = session
            .filter(|it| !it.ended.is_cancelled())
            .ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != FINAL_EPOCH {
            let mut state = session.state.lock();
            if epoch != state.next_epoch {
                return Err(ErrorCode::InvalidShareSessionEpoch);
            }
            state.next_epoch = epoch.checked_add(1).unwrap_or(1);
        }
        Ok(session)
    }

    /// Closes a session at its member's request. Returns the writes that release its records.
    pub fn close(&self, session: &Arc<ShareSession>) -> Vec<(Arc<LedPartition>, Ticket)> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, it| !Arc::ptr_eq(it, session));
        session.end(End::Closed)
    }

    /// Ends the sessions that were opened on a connection.
    pub fn disconnected(&self, connection: &ConnectionId) {
        self.sessions.lock().retain(|_, session| {
            let is_lost = session.connection == *connection;
            if is_lost {
                session.end(End::Disconnected);
            }
            !is_lost
        });
    }
}

impl ShareSession {
    pub fn set_fetched_until(&self, until: Instant) {
        self.state.lock().fetched_until = Some(until);
    }

    /// Adds and removes partitions, and returns all that the session then has.
    pub fn update(&self, added: impl Iterator<Item = Key>, forgotten: &[Key]) -> Vec<Key> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        for key in added {
            state.partitions.entry(key).or_default();
        }
        for key in forgotten {
            state.partitions.remove(key);
        }
        state
            .ordered
            .retain(|_, (it, until)| it.strong_count() > 0 || now < *until);
        state.partitions.keys().copied().collect()
    }

    /// Returns the subscription to a partition, for which it calls `open` if necessary.
    pub fn subscribe(
        &self,
        key: Key,
        open: impl FnOnce() -> Result<Arc<LedPartition>, ErrorCode>,
    ) -> Result<Arc<Subscription>, ErrorCode> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let slot = state
            .partitions
            .get_mut(&key)
            .ok_or(ErrorCode::NotLeaderOrFollower)?;
        if let Some(known) = slot
            .subscription
            .as_ref()
            .filter(|it| !it.partition.has_ended())
        {
            return Ok(Arc::clone(known));
        }
        let partition = open()?;
        if let Some((previous, until)) = state.ordered.get(&key)
            && !previous.ptr_eq(&Arc::downgrade(&partition))
            && Instant::now() < *until
        {
            // The reloaded share-partition would deliver held records again. A client that fetches
            // ahead could then acknowledge the first copy, and process the second without a lock.
            drop(guard);
            self.invalidate();
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let subscription = Arc::new(Subscription::new(partition));
        Ok(Arc::clone(slot.subscription.insert(subscription)))
    }

    /// Notes that the member has acquired or renewed locks of an ordered share-partition.
    pub fn hold_ordered(&self, partition: &Arc<LedPartition>, until: Instant) {
        let key = (partition.key.topic_id, partition.key.partition);
        self.state
            .lock()
            .ordered
            .insert(key, (Arc::downgrade(partition), until));
    }

    /// Notes a partition's result, and returns whether it must be sent even without records.
    pub fn must_report(&self, key: Key, has_failed: bool) -> bool {
        let mut state = self.state.lock();
        let Some(slot) = state.partitions.get_mut(&key) else {
            return true;
        };
        slot.subscription.take_if(|it| it.partition.has_ended());
        !std::mem::replace(&mut slot.is_confirmed, !has_failed) || has_failed
    }

    /// Makes the member open a new session.
    pub fn invalidate(&self) {
        self.end(End::Replaced);
    }

    fn end(&self, why: End) -> Vec<(Arc<LedPartition>, Ticket)> {
        let mut state = self.state.lock();
        let State {
            partitions,
            ordered,
            ..
        } = std::mem::take(&mut *state);
        let mut writes = Vec::new();
        if self.ended.is_cancelled() {
            return writes;
        }
        self.ended.cancel();
        let subscribed = partitions
            .values()
            .filter_map(|it| it.subscription.as_ref());
        let subscribed = subscribed.map(|it| Arc::clone(&it.partition));
        for partition in subscribed.chain(ordered.values().filter_map(|(it, _)| it.upgrade())) {
            if why == End::Closed {
                let ticket = partition.session_closed(&self.member).ok();
                writes.extend(ticket.map(|ticket| (partition, ticket)));
            } else if why == End::Disconnected || partition.is_ordered() {
                partition.connection_lost(&self.member);
            }
        }
        writes
    }
}
