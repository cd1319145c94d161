//! The transactional ids of one partition of `__transaction_state`.
//!
//! Invariant: decisions use only committed state. While an id has a write or markers in flight,
//! further requests for it wait briefly.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::wire::WireError;
use kuorum_protocol::{Monotonic, Now, PartitionIndex, Timestamp};

use super::decide::{Decision, decide};
use super::{
    Answer, Ask, Event, Fenced, Markers, Partitions, Producer, Settings, State, Transaction, Why,
    records,
};
use crate::event_limiter::Ration;
use crate::machine::{self, Machine, Write};

/// How long a request waits for the previous operation before it fails with
/// CONCURRENT_TRANSACTIONS. A client's retry would take longer.
const PATIENCE: Duration = Duration::from_millis(100);

/// Maximum tombstones per batch when ids expire.
const EXPIRED_AT_ONCE: usize = 1000;

/// The output of one or more calls.
pub type Effects<T> = machine::Effects<T, Answer, Event>;

/// Requests that wait for the previous operation. Those that add partitions for the same producer
/// are merged.
#[derive(Clone, Debug)]
struct Waiting<T> {
    ask: Ask,
    tokens: Vec<T>,
    until: Monotonic,
}

/// What follows when a write is committed.
#[derive(Clone, Debug)]
enum Then<T> {
    Answer(Vec<T>, Answer),
    /// Process this request again, now that the blocking transaction is being aborted.
    AskAgain(Waiting<T>),
    /// Report the producer as fenced, and respond to any abort requests.
    Fence(Why, Vec<T>),
    Nothing,
}

/// A write that is not committed yet.
#[derive(Clone, Debug)]
struct Pending<T> {
    number: u64,
    changes: Vec<(String, Option<Transaction>)>,
    then: Then<T>,
}

/// The state of one transactional id.
#[derive(Clone, Debug)]
struct Place<T> {
    /// The committed state. `None` before the first record and after a tombstone.
    known: Option<Transaction>,
    is_being_written: bool,
    waiting: Vec<Waiting<T>>,
    /// Partitions whose marker is not written yet.
    unmarked: Partitions,
    /// Rate limit for this id's cluster events.
    events: Ration,
}

impl<T> Default for Place<T> {
    fn default() -> Self {
        Self {
            known: None,
            is_being_written: false,
            waiting: Vec::new(),
            unmarked: Partitions::new(),
            events: Ration::default(),
        }
    }
}

/// The transactional ids of one partition, while this broker leads it. `T` identifies a pending
/// request.
#[derive(Clone, Debug)]
pub struct Shard<T> {
    settings: Settings,
    places: BTreeMap<String, Place<T>>,
    pending: VecDeque<Pending<T>>,
    next_write: u64,
    /// Ids with waiting requests.
    crowded: BTreeSet<String>,
    /// Ids whose markers are all written, but whose completion record failed.
    unfinished: BTreeSet<String>,
    next_abort: Monotonic,
    next_expiry: Monotonic,
}

impl<T> Shard<T> {
    /// Without ids. What the log holds is to be [`replay`](Machine::replay)ed first.
    pub fn new(settings: Settings, now: Now) -> Self {
        Self {
            next_abort: now.monotonic + settings.abort_interval,
            next_expiry: now.monotonic + settings.expiry_interval,
            settings,
            places: BTreeMap::new(),
            pending: VecDeque::new(),
            next_write: 0,
            crowded: BTreeSet::new(),
            unfinished: BTreeSet::new(),
        }
    }

    /// Handles a request that has passed [`Ask::check`].
    pub fn ask(&mut self, id: &str, ask: Ask, token: T, now: Now, fx: &mut Effects<T>) {
        let waiting = Waiting {
            ask,
            tokens: vec![token],
            until: now.monotonic + PATIENCE,
        };
        self.take_up(id, waiting, now, fx);
    }

    fn take_up(&mut self, id: &str, waiting: Waiting<T>, now: Now, fx: &mut Effects<T>) {
        let place = self.places.get(id);
        let decision = match place {
            Some(place) if place.is_being_written => Decision::Wait,
            place => {
                let known = place.and_then(|place| place.known.as_ref());
                decide(known, &waiting.ask, now.wall)
            }
        };
        match decision {
            Decision::Answer(outcome) => {
                if outcome == Err(ErrorCode::ProducerFenced)
                    && let Some(producer) = waiting.ask.producer()
                    && !self.get(id).is_some_and(|known| known.is_of(producer))
                {
                    self.tell_fenced(id, producer, Why::Late, now.wall, fx);
                }
                let tokens = waiting.tokens.into_iter();
                fx.answers.extend(tokens.map(|token| (token, outcome)));
            }
            Decision::Record(next, answer) => {
                let then = match waiting.ask {
                    Ask::Abort => Then::Fence(Why::Aborted, waiting.tokens),
                    _ => Then::Answer(waiting.tokens, answer),
                };
                self.write(vec![(id.to_owned(), Some(next))], then, fx);
            }
            Decision::RecordFirst(next) => {
                let then = Then::AskAgain(waiting);
                self.write(vec![(id.to_owned(), Some(next))], then, fx);
            }
            Decision::Wait => self.let_wait(id, waiting),
        }
    }

    fn let_wait(&mut self, id: &str, waiting: Waiting<T>) {
        self.crowded.insert(id.to_owned());
        let place = self.places.entry(id.to_owned()).or_default();
        let Ask::Add(add) = &waiting.ask else {
            return place.waiting.push(waiting);
        };
        // Partition leaders send these concurrently when a transaction begins, so merge them into
        // one write.
        for other in &mut place.waiting {
            if let Ask::Add(known) = &mut other.ask
                && (known.producer, known.version) == (add.producer, add.version)
            {
                for (topic, partitions) in &add.partitions {
                    let known = known.partitions.entry(topic.clone()).or_default();
                    known.extend(partitions);
                }
                return other.tokens.extend(waiting.tokens);
            }
        }
        place.waiting.push(waiting);
    }

    fn write(
        &mut self,
        changes: Vec<(String, Option<Transaction>)>,
        then: Then<T>,
        fx: &mut Effects<T>,
    ) {
        let records = changes
            .iter()
            .map(|(id, next)| records::encode(id, next.as_ref()));
        let Ok(records) = records.collect() else {
            // Not expected: strings decoded from a request always fit.
            return refuse(then, ErrorCode::InvalidRequest, fx);
        };
        for (id, _) in &changes {
            let place = self.places.entry(id.clone()).or_default();
            place.is_being_written = true;
        }
        let number = self.next_write;
        self.next_write += 1;
        fx.writes.push(Write {
            number,
            records,
            producer: None,
        });
        self.pending.push_back(Pending {
            number,
            changes,
            then,
        });
    }

    /// Runs the follow-up action of a committed write.
    fn follow(
        &mut self,
        changes: &[(String, Option<Transaction>)],
        then: Then<T>,
        now: Timestamp,
        fx: &mut Effects<T>,
    ) {
        match (then, changes) {
            (Then::Answer(tokens, answer), _) => {
                let tokens = tokens.into_iter();
                fx.answers.extend(tokens.map(|token| (token, Ok(answer))));
            }
            (Then::AskAgain(waiting), [(id, aborted), ..]) => {
                // A producer that bumps its own epoch is not reported as fenced.
                if waiting.ask.producer().is_none()
                    && let Some(aborted) = aborted
                {
                    self.tell_fenced(id, aborted.fenced(), Why::TakenOver, now, fx);
                }
                // Queue it ahead of later requests, which it may be about to fence.
                self.crowded.insert(id.clone());
                let place = self.places.entry(id.clone()).or_default();
                place.waiting.insert(0, waiting);
            }
            (Then::Fence(why, tokens), [(id, Some(aborted)), ..]) => {
                self.tell_fenced(id, aborted.fenced(), why, now, fx);
                let answer = Answer::Producer(aborted.producer);
                let tokens = tokens.into_iter();
                fx.answers.extend(tokens.map(|token| (token, Ok(answer))));
            }
            _ => {}
        }
    }

    fn tell_fenced(
        &mut self,
        id: &str,
        producer: Producer,
        why: Why,
        now: Timestamp,
        fx: &mut Effects<T>,
    ) {
        if let Some(place) = self.places.get_mut(id) {
            fx.events.push(Event::Fenced(Fenced {
                id: id.to_owned(),
                producer,
                why,
                worth: place.events.take(now),
            }));
        }
    }

    /// Resumes processing for an id after its write was committed or rejected.
    fn settle(&mut self, id: &str, is_written: bool, now: Now, fx: &mut Effects<T>) {
        let Some(place) = self.places.get_mut(id) else {
            return;
        };
        place.is_being_written = false;
        let is_prepared = place
            .known
            .as_ref()
            .is_some_and(|known| known.state.is_prepared());
        if is_prepared && is_written {
            self.tell_partitions(id, now, fx);
        } else if is_prepared {
            self.unfinished.insert(id.to_owned());
        }
        let place = self.places.get_mut(id);
        for waiting in place.map_or_else(Vec::new, |place| std::mem::take(&mut place.waiting)) {
            self.take_up(id, waiting, now, fx);
        }
        self.forget_if_unknown(id);
    }

    fn forget_if_unknown(&mut self, id: &str) {
        let is_unknown = |place: &Place<T>| {
            place.known.is_none() && !place.is_being_written && place.waiting.is_empty()
        };
        if self.places.get(id).is_some_and(is_unknown) {
            self.places.remove(id);
        }
    }

    /// Requests markers for every partition of a transaction whose outcome is committed.
    fn tell_partitions(&mut self, id: &str, now: Now, fx: &mut Effects<T>) {
        let Some(place) = self.places.get_mut(id) else {
            return;
        };
        let Some(known) = &place.known else {
            return;
        };
        place.unmarked.clone_from(&known.partitions);
        if !place.unmarked.is_empty() {
            fx.events.push(Event::Decided(Markers {
                id: id.to_owned(),
                producer: known.producer,
                is_commit: known.state == State::PrepareCommit,
                partitions: known.partitions.clone(),
                version: known.version,
            }));
        }
        self.finish(id, now, fx);
    }

    /// Records that a partition has written the producer's marker, or no longer exists.
    pub fn marked(
        &mut self,
        id: &str,
        producer: Producer,
        (topic, partition): (&str, PartitionIndex),
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let Some(place) = self.places.get_mut(id) else {
            return;
        };
        let is_of = |known: &Transaction| known.producer == producer && known.state.is_prepared();
        if !place.known.as_ref().is_some_and(is_of) {
            return;
        }
        let Some(partitions) = place.unmarked.get_mut(topic) else {
            return;
        };
        partitions.remove(&partition);
        if partitions.is_empty() {
            place.unmarked.remove(topic);
        }
        self.finish(id, now, fx);
    }

    /// Completes the transaction once all markers are written.
    fn finish(&mut self, id: &str, now: Now, fx: &mut Effects<T>) {
        let Some(place) = self.places.get_mut(id) else {
            return;
        };
        let known = place.known.as_ref().filter(|known| {
            known.state.is_prepared() && place.unmarked.is_empty() && !place.is_being_written
        });
        let Some(complete) = known.map(|known| known.complete(now.wall)) else {
            return;
        };
        // The next transaction often waits already. Opening it here saves a replicated write.
        let first = place.waiting.first().map(|waiting| &waiting.ask);
        let add = first.filter(|ask| matches!(ask, Ask::Add(_)));
        let opening = add.map(|add| decide(Some(&complete), add, now.wall));
        let mut changes = vec![(id.to_owned(), Some(complete))];
        let mut then = Then::Nothing;
        if let Some(Decision::Record(next, answer)) = opening {
            changes.push((id.to_owned(), Some(next)));
            then = Then::Answer(place.waiting.remove(0).tokens, answer);
        }
        self.write(changes, then, fx);
    }

    /// Fails requests that have waited too long with CONCURRENT_TRANSACTIONS.
    fn tell_the_patient(&mut self, now: Monotonic, fx: &mut Effects<T>) {
        let places = &mut self.places;
        self.crowded.retain(|id| {
            let Some(place) = places.get_mut(id) else {
                return false;
            };
            for waiting in place.waiting.extract_if(.., |waiting| waiting.until <= now) {
                let tokens = waiting.tokens.into_iter();
                let late = tokens.map(|token| (token, Err(ErrorCode::ConcurrentTransactions)));
                fx.answers.extend(late);
            }
            !place.waiting.is_empty()
        });
    }

    /// Aborts transactions that have exceeded their timeout.
    fn abort_late(&mut self, now: Timestamp, fx: &mut Effects<T>) {
        let is_late = |known: &Transaction| {
            let age = now.millis_since(known.started_at);
            known.state == State::Ongoing && age > i64::from(known.timeout_ms)
        };
        for (id, known) in self.settled(is_late) {
            // No other producer has claimed the id, so this one may continue (KIP-588).
            let next = known.fence(true, now);
            let why = Why::TimedOut(next.timeout_ms);
            self.write(vec![(id, Some(next))], Then::Fence(why, Vec::new()), fx);
        }
    }

    /// Deletes ids that have been idle for `transactional.id.expiration.ms`.
    fn expire(&mut self, now: Timestamp, fx: &mut Effects<T>) {
        let expiration = self.settings.expiration.as_millis() as i64;
        let is_over = |known: &Transaction| {
            let is_idle = known.state != State::Ongoing && !known.state.is_prepared();
            is_idle && now.millis_since(known.updated_at) >= expiration
        };
        let ids: Vec<_> = self
            .settled(is_over)
            .into_iter()
            .map(|(id, _)| id)
            .collect();
        for ids in ids.chunks(EXPIRED_AT_ONCE) {
            let changes = ids.iter().map(|id| (id.clone(), None));
            self.write(changes.collect(), Then::Nothing, fx);
        }
    }

    /// Returns the matching transactions that have no write in flight.
    fn settled(&self, is_wanted: impl Fn(&Transaction) -> bool) -> Vec<(String, Transaction)> {
        let places = self.places.iter();
        let settled = places.filter(|(_, place)| !place.is_being_written);
        let known = settled.filter_map(|(id, place)| Some((id, place.known.as_ref()?)));
        let wanted = known.filter(|(_, known)| is_wanted(known));
        wanted
            .map(|(id, known)| (id.clone(), known.clone()))
            .collect()
    }

    /// Whether a partition is part of a producer's transaction.
    ///
    /// # Errors
    /// TRANSACTION_ABORTABLE if it is not; CONCURRENT_TRANSACTIONS if the transaction is ending;
    /// what [`Ask::Add`] hears of a producer that does not have the id.
    pub fn verify(
        &self,
        id: &str,
        producer: Producer,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(), ErrorCode> {
        let known = self.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        known.is_from(producer)?;
        match known.state {
            State::PrepareCommit | State::PrepareAbort => Err(ErrorCode::ConcurrentTransactions),
            _ if known.has(topic, partition) => Ok(()),
            _ => Err(ErrorCode::TransactionAbortable),
        }
    }

    /// Returns the committed state of an id.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.places.get(id)?.known.as_ref()
    }

    /// Iterates over all ids and their committed states.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        let places = self.places.iter();
        places.filter_map(|(id, place)| Some((id.as_str(), place.known.as_ref()?)))
    }
}

impl<T> Machine for Shard<T> {
    type Token = T;
    type Answer = Answer;
    type Event = Event;

    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>, _: Now) -> Result<(), WireError> {
        match records::decode(key, value)? {
            Some((id, Some(known))) => {
                self.places.entry(id).or_default().known = Some(known);
            }
            Some((id, None)) => {
                self.places.remove(&id);
            }
            None => {}
        }
        Ok(())
    }

    /// Resends the markers of prepared transactions, since some may not have been written.
    #[cfg_attr(feature = "mutations", without(OutcomesAreToldOnce => {}))]
    fn loaded(&mut self, now: Now, fx: &mut Effects<T>) {
        for (id, _) in self.settled(|known| known.state.is_prepared()) {
            self.tell_partitions(&id, now, fx);
        }
    }

    fn written(
        &mut self,
        number: u64,
        result: Result<(), ErrorCode>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let Some(place) = self.pending.iter().position(|write| write.number == number) else {
            return;
        };
        let Pending { changes, then, .. } = self.pending.remove(place).expect("it was found there");
        match result {
            Ok(()) => self.follow(&changes, then, now.wall, fx),
            Err(error) => refuse(then, error, fx),
        }
        // An id is settled once, with its last change.
        let mut latest = BTreeMap::new();
        latest.extend(changes);
        for (id, next) in latest {
            if result.is_ok() {
                self.places.entry(id.clone()).or_default().known = next;
            }
            self.settle(&id, result.is_ok(), now, fx);
        }
    }

    fn tick(&mut self, now: Now, fx: &mut Effects<T>) {
        for id in std::mem::take(&mut self.unfinished) {
            self.finish(&id, now, fx);
        }
        self.tell_the_patient(now.monotonic, fx);
        if self.next_abort <= now.monotonic {
            self.next_abort = now.monotonic + self.settings.abort_interval;
            self.abort_late(now.wall, fx);
        }
        if self.next_expiry <= now.monotonic {
            self.next_expiry = now.monotonic + self.settings.expiry_interval;
            self.expire(now.wall, fx);
        }
    }

    fn resign(self, fx: &mut Effects<T>) {
        for write in self.pending {
            refuse(write.then, ErrorCode::NotCoordinator, fx);
        }
        let waiting = self.places.into_values().flat_map(|place| place.waiting);
        for waiting in waiting {
            refuse(Then::AskAgain(waiting), ErrorCode::NotCoordinator, fx);
        }
    }

    fn len(&self) -> usize {
        self.places.len()
    }
}

fn refuse<T>(then: Then<T>, error: ErrorCode, fx: &mut Effects<T>) {
    let tokens = match then {
        Then::Answer(tokens, _) | Then::Fence(_, tokens) => tokens,
        Then::AskAgain(waiting) => waiting.tokens,
        Then::Nothing => Vec::new(),
    };
    let tokens = tokens.into_iter();
    fx.answers.extend(tokens.map(|token| (token, Err(error))));
}
