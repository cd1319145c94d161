//! The follower side of a fetch session: which partitions have a pending fetch at the leader,
//! which need a new one, and which are streamed. The leader side is `follower_session`.
//!
//! Invariant: a partition has at most one pending fetch per session, so a response is never
//! ambiguous. Cancelling a pending fetch requires a new session.

use std::collections::{BTreeSet, HashMap};

use kuorum_protocol::LeaderEpoch;
use kuorum_replication::stream::StreamId;
use kuorum_replication::{FollowerStep, Ticket};

use kuorum_partition::replica_set::Key;
use kuorum_protocol::messages::fetch::NO_SESSION;

/// The replicas `R` of one fetcher.
#[derive(Debug)]
pub(super) struct FetcherSession<R> {
    following: HashMap<Key, R>,
    session: i32,
    /// The partitions for which a fetch has been sent to the leader and not answered yet, each with
    /// the token that identifies that fetch. Every followed partition is here, in `idle` or in
    /// `streamed`.
    open: HashMap<Key, Ticket>,
    idle: BTreeSet<Key>,
    streamed: HashMap<Key, Streamed>,
    /// The streamed partitions that may need a new progress report to the leader.
    changed: BTreeSet<Key>,
    /// The partitions that this follower has stopped streaming. The next progress report tells the
    /// leader to stop sending them.
    forgotten: Vec<Key>,
    /// The unanswered fetches of earlier sessions, by session id. Their responses are still
    /// accepted, because on a slow link every response might arrive only after its session was
    /// replaced.
    earlier: HashMap<i32, HashMap<Key, Ticket>>,
    /// For each partition, the number of the last response that had records for it.
    served_in: HashMap<Key, u64>,
    responses: u64,
}

/// The follower's state for one partition that the leader streams to it.
#[derive(Debug)]
pub(super) struct Streamed {
    id: StreamId,
    pub(super) last_report: Option<FollowerStep>,
    /// Whether to send a progress report for this partition even if it equals the previous one.
    pub(super) must_report: bool,
}

impl Streamed {
    /// Whether the progress report `report` has this stream's id. If not, the stream has ended.
    pub(super) fn continues_with(&self, report: &FollowerStep) -> bool {
        report.ticket().map(|ticket| ticket.stream()) == Some(self.id)
    }
}

impl<R> Default for FetcherSession<R> {
    fn default() -> Self {
        Self {
            following: HashMap::new(),
            session: 1,
            open: HashMap::new(),
            idle: BTreeSet::new(),
            streamed: HashMap::new(),
            changed: BTreeSet::new(),
            forgotten: Vec::new(),
            earlier: HashMap::new(),
            served_in: HashMap::new(),
            responses: 0,
        }
    }
}

impl<R> FetcherSession<R> {
    /// Starts with no replicas, in the session that follows `session`.
    pub(super) fn after(session: i32) -> Self {
        let mut next = Self {
            session,
            ..Self::default()
        };
        next.renew();
        next
    }

    /// Adds a partition that follows this leader in `epoch`.
    pub(super) fn follow(&mut self, key: Key, replica: R, epoch: LeaderEpoch) {
        self.following.insert(key, replica);
        match self.open.get(&key) {
            Some(ticket) if ticket.leader_epoch == epoch => {}
            Some(_) => self.renew(),
            None => match self.streamed.get(&key) {
                Some(stream) if stream.id.leader_epoch == epoch => drop(self.changed.insert(key)),
                Some(_) => self.end_stream(key),
                None => drop(self.idle.insert(key)),
            },
        }
    }

    /// Removes a partition. Any late responses for it are ignored.
    pub(super) fn leave(&mut self, key: Key) {
        if self.open.contains_key(&key) {
            self.renew();
        }
        self.end_stream(key);
        self.following.remove(&key);
        self.idle.remove(&key);
        self.served_in.remove(&key);
        for open in self.earlier.values_mut() {
            open.remove(&key);
        }
    }

    pub(super) fn follows(&self, key: Key) -> bool {
        self.following.contains_key(&key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.following.is_empty()
    }

    pub(super) fn session(&self) -> i32 {
        self.session
    }

    /// Returns the partition's fetches in earlier sessions that may still bring records.
    pub(super) fn awaited(&self, key: Key) -> impl Iterator<Item = Ticket> + '_ {
        let sessions = self.earlier.values();
        sessions.filter_map(move |open| open.get(&key).copied())
    }

    /// Records that a new response had records for these partitions. See [`Self::served_in`].
    pub(super) fn served(&mut self, keys: impl Iterator<Item = Key>) {
        self.responses += 1;
        self.served_in.extend(keys.map(|key| (key, self.responses)));
    }

    /// Returns a number that is lowest for the partition that has gone without records the longest.
    pub(super) fn served_in(&self, key: Key) -> u64 {
        self.served_in.get(&key).copied().unwrap_or(0)
    }

    pub(super) fn any_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the partitions without a pending fetch, ordered by topic and partition.
    pub(super) fn idle(&self) -> impl Iterator<Item = (&Key, &R)> {
        self.idle.iter().map(|key| (key, &self.following[key]))
    }

    /// Notes that a fetch is being sent for the partition.
    pub(super) fn open(&mut self, key: Key, ticket: Ticket) {
        assert!(self.idle.remove(&key), "one pending fetch per partition");
        self.open.insert(key, ticket);
    }

    /// Marks the partition's outstanding fetch in the fetch session `session` as answered. Returns
    /// the replica and the `Ticket` by which the replica recognizes that fetch, or `None` if no
    /// such fetch is outstanding.
    pub(super) fn close(&mut self, session: i32, key: Key) -> Option<(&R, Ticket)> {
        let ticket = if session == self.session {
            let ticket = self.open.remove(&key)?;
            self.idle.insert(key);
            ticket
        } else {
            self.earlier.get_mut(&session)?.remove(&key)?
        };
        Some((&self.following[&key], ticket))
    }

    /// Starts a new session, in which no partition has a pending fetch.
    pub(super) fn renew(&mut self) {
        if self.any_open() {
            self.idle.extend(self.open.keys());
            self.earlier
                .insert(self.session, std::mem::take(&mut self.open));
        }
        self.session = match self.session.wrapping_add(1) {
            NO_SESSION => NO_SESSION + 1,
            next => next,
        };
    }

    /// Drops each earlier session that has no request in flight. `is_awaited` tells whether the
    /// session with a given id has such a request.
    pub(super) fn keep_earlier(&mut self, is_awaited: impl Fn(i32) -> bool) {
        self.earlier.retain(|session, _| is_awaited(*session));
    }

    /// Switches an idle partition from fetching to streaming, with the stream id `id`. The leader
    /// starts sending when it gets the partition's first progress report.
    pub(super) fn start_stream(&mut self, key: Key, id: StreamId) {
        assert!(self.idle.remove(&key), "a partition is fetched or streamed");
        let stream = Streamed {
            id,
            last_report: None,
            must_report: true,
        };
        self.streamed.insert(key, stream);
        self.changed.insert(key);
    }

    /// Returns a streamed partition to ordinary fetches.
    pub(super) fn end_stream(&mut self, key: Key) {
        if self.streamed.remove(&key).is_some() {
            self.changed.remove(&key);
            self.idle.insert(key);
            self.forgotten.push(key);
        }
    }

    /// Returns all partitions to ordinary fetches, because the stream's connection is closed.
    pub(super) fn end_streams(&mut self) {
        self.idle.extend(self.streamed.drain().map(|(key, _)| key));
        self.changed.clear();
        self.forgotten.clear();
    }

    /// Records that a streamed response includes this partition, and returns the partition's
    /// replica. Returns `None` if the stream `id` has ended. If the response has no records for the
    /// partition (`is_empty`), a progress report becomes due even though nothing has changed.
    pub(super) fn on_frame(&mut self, key: Key, id: StreamId, is_empty: bool) -> Option<&R> {
        let stream = self.streamed.get_mut(&key)?;
        if stream.id != id {
            return None;
        }
        stream.must_report |= is_empty;
        self.changed.insert(key);
        self.following.get(&key)
    }

    /// Makes a progress report due for every streamed partition, even if nothing has changed.
    pub(super) fn report_all(&mut self) {
        for (key, stream) in &mut self.streamed {
            stream.must_report = true;
            self.changed.insert(*key);
        }
    }

    /// Returns the streamed partitions that may need a new progress report, ordered by topic and
    /// partition.
    pub(super) fn changed(&self) -> impl Iterator<Item = (Key, &R, &Streamed)> {
        let keys = self.changed.iter();
        keys.map(|key| (*key, &self.following[key], &self.streamed[key]))
    }

    pub(super) fn forgotten(&self) -> &[Key] {
        &self.forgotten
    }

    /// Records that the progress reports in `reports`, and the list of [forgotten](Self::forgotten)
    /// partitions, have been sent to the leader.
    pub(super) fn reported(&mut self, reports: impl Iterator<Item = (Key, FollowerStep)>) {
        self.forgotten.clear();
        for (key, report) in reports {
            if let Some(stream) = self.streamed.get_mut(&key) {
                (stream.last_report, stream.must_report) = (Some(report), false);
            }
        }
    }

    /// Stops checking these partitions for progress to report, until the leader sends them
    /// something.
    pub(super) fn settle(&mut self, keys: &[Key]) {
        for key in keys {
            self.changed.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::{Offset, TopicId};

    use super::*;

    const A: Key = (TopicId::ZERO, 0);
    const B: Key = (TopicId::ZERO, 1);

    fn ticket(epoch: i32) -> Ticket {
        Ticket {
            leader_epoch: LeaderEpoch(epoch),
            generation: 1,
            offset: Offset(0),
            compares: false,
            epoch: LeaderEpoch::UNKNOWN,
        }
    }

    /// Returns a follower's fetch session with id 1, in which two partitions have a pending fetch
    /// in leader epoch 5.
    fn asked() -> FetcherSession<char> {
        let mut fetches = FetcherSession::default();
        for (key, name) in [(A, 'a'), (B, 'b')] {
            fetches.follow(key, name, LeaderEpoch(5));
            fetches.open(key, ticket(5));
        }
        fetches
    }

    #[test]
    fn which_partitions_fetch_next_and_in_which_session() {
        type Row = (
            &'static str,
            fn(&mut FetcherSession<char>),
            &'static str,
            i32,
        );
        let rows: [Row; 6] = [
            ("an answer", |it| assert!(it.close(1, A).is_some()), "a", 1),
            ("a stray", |it| assert!(it.close(7, A).is_none()), "", 1),
            ("same epoch", |it| it.follow(A, 'a', LeaderEpoch(5)), "", 1),
            ("new epoch", |it| it.follow(A, 'a', LeaderEpoch(6)), "ab", 2),
            ("one leaves", |it| it.leave(A), "b", 2),
            ("renewal", FetcherSession::renew, "ab", 2),
        ];
        for (name, event, idle, session) in rows {
            let mut fetches = asked();
            event(&mut fetches);
            let names: String = fetches.idle().map(|(_, name)| name).collect();
            assert_eq!((&*names, fetches.session()), (idle, session), "{name}");
        }
    }

    #[test]
    fn a_late_response_matches_the_fetch_of_its_own_session() {
        let mut fetches = asked();
        fetches.follow(A, 'a', LeaderEpoch(6));
        fetches.open(A, ticket(6));
        fetches.leave(B);
        fetches.follow(B, 'c', LeaderEpoch(5));
        assert_eq!(fetches.close(1, B), None, "that was another replica");
        assert_eq!(fetches.close(1, A), Some((&'a', ticket(5))));
        assert_eq!(fetches.close(1, A), None);
        assert_eq!(fetches.close(2, A), Some((&'a', ticket(6))));
    }
}
