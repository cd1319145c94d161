//! The coordinator state of the transactional ids that belong to one partition of
//! `__transaction_state`.
//!
//! Invariant: requests are handled using only state that a new coordinator would reach too. That is
//! the state committed in the log, or its completion once all markers are written. While a state
//! change or transaction markers are still being written for a transactional id, further requests
//! for that id wait.
//!
//! Invariant: a transaction's completion is in the log before the id's next state, so markers are
//! never resent once the next transaction is open (docs/adr/0031-completion-is-recorded-later.md).

mod points;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::wire::WireError;
use kuorum_protocol::{Monotonic, Now, PartitionIndex, Timestamp};

use super::decide::{Decision, decide};
use super::{
    Event, FenceReason, Fenced, Markers, Partitions, Producer, Request, Response, Settings, State,
    Transaction, records,
};
use crate::event_limiter::EventLimiter;
use crate::machine::{self, Machine, Write};
pub use points::UnfinishedCommit;

/// How long a request waits for the previous operation on its transactional id before it fails with
/// CONCURRENT_TRANSACTIONS. Waiting here is faster than the client's backoff and retry. The wait is
/// long because writing the previous transaction's markers takes several round trips, which are
/// slow between distant brokers.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// How long a request that adds a closed topic is delayed before it fails. The delay only slows the
/// client's retries, because nothing wakes the request when the topic reopens.
const CLOSED_TOPIC_WAIT: Duration = Duration::from_millis(100);

/// How long a `CompleteCommit` or `CompleteAbort` record waits to share a write with the id's next
/// state. If the coordinator moves meanwhile, its successor sends the markers again.
pub(super) const COMPLETION_DELAY: Duration = Duration::from_millis(500);

/// Maximum number of ids in a batch that a timer writes.
const MAX_BATCH_IDS: usize = 1000;

/// The responses, log writes and events that the transaction coordinator produces for its caller to
/// act on.
pub type Effects<T> = machine::Effects<T, Response, Event>;

/// A request that waits until the previous operation on its transactional id has finished. Several
/// requests that add partitions for the same producer are merged into one, which then has several
/// `tokens` to respond to.
#[derive(Clone, Debug)]
struct Waiting<T> {
    request: Request,
    tokens: Vec<T>,
    until: Monotonic,
}

/// The action to take when a write is committed.
#[derive(Clone, Debug)]
enum Then<T> {
    Response(Vec<T>, Response),
    /// Process the request again. It was blocked by an open transaction, which this write has
    /// started to abort.
    Retry(Waiting<T>),
    /// Report that the producer was fenced for the given reason. If a request caused the abort, the
    /// vector holds the token with which to respond to it.
    Fence(FenceReason, Vec<T>),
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
struct IdState<T> {
    /// The state of this transactional id according to the committed records in
    /// `__transaction_state`, or its completion if the id is in `Shard::unrecorded`. `None` before
    /// its first record and after its tombstone.
    known: Option<Transaction>,
    is_being_written: bool,
    waiting: Vec<Waiting<T>>,
    /// Partitions whose marker is not written yet.
    awaiting_marker: Partitions,
    /// Rate limit for this id's cluster events.
    events: EventLimiter,
}

impl<T> Default for IdState<T> {
    fn default() -> Self {
        Self {
            known: None,
            is_being_written: false,
            waiting: Vec::new(),
            awaiting_marker: Partitions::new(),
            events: EventLimiter::default(),
        }
    }
}

/// The transaction coordinator's state for one partition of `__transaction_state`, kept while this
/// broker leads that partition. `T` identifies a request that awaits its response.
#[derive(Clone, Debug)]
pub struct Shard<T> {
    settings: Settings,
    ids: BTreeMap<String, IdState<T>>,
    pending: VecDeque<Pending<T>>,
    next_write: u64,
    /// Ids with waiting requests.
    with_waiters: BTreeSet<String>,
    /// Ids whose transaction is complete, but whose `CompleteCommit` or `CompleteAbort` record is
    /// not committed yet. Each has the time from which that record is written on its own.
    unrecorded: BTreeMap<String, Monotonic>,
    next_abort: Monotonic,
    next_expiry: Monotonic,
    /// Set while commits wait for a restore point.
    paused_until: Option<Monotonic>,
    /// The topics that no further transaction may include, and until when.
    closed_topics: BTreeMap<String, Monotonic>,
    /// The topics of all transactions in this coordinator's log, including transactions that have
    /// ended.
    used_topics: BTreeSet<String>,
}

impl<T> Shard<T> {
    /// Creates an empty shard. The caller must [`replay`](Machine::replay) the log first.
    pub fn new(settings: Settings, now: Now) -> Self {
        Self {
            next_abort: now.monotonic + settings.abort_interval,
            next_expiry: now.monotonic + settings.expiry_interval,
            settings,
            ids: BTreeMap::new(),
            pending: VecDeque::new(),
            next_write: 0,
            with_waiters: BTreeSet::new(),
            unrecorded: BTreeMap::new(),
            paused_until: None,
            closed_topics: BTreeMap::new(),
            used_topics: BTreeSet::new(),
        }
    }

    /// Changes how long an idle transactional id is kept.
    pub fn set_expiration(&mut self, expiration: Duration) {
        self.settings.expiration = expiration;
    }

    /// Handles a request that has passed [`Request::check`].
    pub fn request(&mut self, id: &str, request: Request, token: T, now: Now, fx: &mut Effects<T>) {
        let waiting = Waiting {
            request,
            tokens: vec![token],
            until: now.monotonic + MAX_WAIT,
        };
        self.process(id, waiting, now, fx);
    }

    fn process(&mut self, id: &str, waiting: Waiting<T>, now: Now, fx: &mut Effects<T>) {
        let entry = self.ids.get(id);
        let decision = match entry {
            Some(entry) if entry.is_being_written => Decision::Wait,
            entry => {
                let known = entry.and_then(|entry| entry.known.as_ref());
                decide(known, &waiting.request, now.wall)
            }
        };
        match decision {
            Decision::Response(outcome) => {
                if outcome == Err(ErrorCode::ProducerFenced)
                    && let Some(producer) = waiting.request.producer()
                    && !self.get(id).is_some_and(|known| known.is_of(producer))
                {
                    self.report_fenced(id, producer, FenceReason::StaleRequest, now.wall, fx);
                }
                let tokens = waiting.tokens.into_iter();
                fx.responses.extend(tokens.map(|token| (token, outcome)));
            }
            Decision::Record(next, _) if self.is_delayed(&next) => {
                let until = self.paused_until.unwrap_or(now.monotonic) + MAX_WAIT;
                self.enqueue(id, Waiting { until, ..waiting });
            }
            Decision::Record(next, _) if self.enters_closed_topic(id, &next) => {
                let until = waiting.until.min(now.monotonic + CLOSED_TOPIC_WAIT);
                self.enqueue(id, Waiting { until, ..waiting });
            }
            Decision::Record(next, response) => {
                let then = match waiting.request {
                    Request::Abort => Then::Fence(FenceReason::Aborted, waiting.tokens),
                    _ => Then::Response(waiting.tokens, response),
                };
                self.write(vec![(id.to_owned(), Some(next))], then, fx);
            }
            Decision::RecordFirst(next) => {
                let then = Then::Retry(waiting);
                self.write(vec![(id.to_owned(), Some(next))], then, fx);
            }
            Decision::Wait => self.enqueue(id, waiting),
        }
    }

    fn enqueue(&mut self, id: &str, waiting: Waiting<T>) {
        self.with_waiters.insert(id.to_owned());
        let entry = self.ids.entry(id.to_owned()).or_default();
        let Request::Add(add) = &waiting.request else {
            return entry.waiting.push(waiting);
        };
        // When a transaction begins, several partition leaders send AddPartitionsToTxn for it at
        // once. Merge requests from the same producer, so that they need only one write.
        for other in &mut entry.waiting {
            if let Request::Add(known) = &mut other.request
                && (known.producer, known.version) == (add.producer, add.version)
            {
                for (topic, partitions) in &add.partitions {
                    let known = known.partitions.entry(topic.clone()).or_default();
                    known.extend(partitions);
                }
                return other.tokens.extend(waiting.tokens);
            }
        }
        entry.waiting.push(waiting);
    }

    fn write(
        &mut self,
        changes: Vec<(String, Option<Transaction>)>,
        then: Then<T>,
        fx: &mut Effects<T>,
    ) {
        let records = changes.iter().flat_map(|(id, next)| {
            // A completion that is not in the log yet goes first, unless it is the change itself.
            let completion = self.unrecorded.get(id).and_then(|_| self.get(id));
            let completion = completion.filter(|complete| Some(*complete) != next.as_ref());
            let states = completion.map(Some).into_iter().chain([next.as_ref()]);
            states.map(move |state| records::encode(id, state))
        });
        let Ok(records) = records.collect() else {
            // Not expected: strings decoded from a request always fit.
            return refuse(then, ErrorCode::InvalidRequest, fx);
        };
        for (id, next) in &changes {
            next.iter().for_each(|next| self.note_topics(next));
            let entry = self.ids.entry(id.clone()).or_default();
            entry.is_being_written = true;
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
            (Then::Response(tokens, response), _) => {
                let tokens = tokens.into_iter();
                fx.responses
                    .extend(tokens.map(|token| (token, Ok(response))));
            }
            (Then::Retry(waiting), [(id, aborted), ..]) => {
                // Report the old producer as fenced only if a new producer took over, in which case
                // the InitProducerId carries no producer id. If it carries one, the old producer
                // merely bumped its own epoch.
                if waiting.request.producer().is_none()
                    && let Some(aborted) = aborted
                {
                    self.report_fenced(id, aborted.fenced(), FenceReason::TakenOver, now, fx);
                }
                // Put this InitProducerId at the front of the queue. Requests that arrived later
                // may come from the producer that it is about to fence.
                self.with_waiters.insert(id.clone());
                let entry = self.ids.entry(id.clone()).or_default();
                entry.waiting.insert(0, waiting);
            }
            (Then::Fence(reason, tokens), [(id, Some(aborted)), ..]) => {
                self.report_fenced(id, aborted.fenced(), reason, now, fx);
                let response = Response::Producer(aborted.producer);
                let tokens = tokens.into_iter();
                fx.responses
                    .extend(tokens.map(|token| (token, Ok(response))));
            }
            _ => {}
        }
    }

    fn report_fenced(
        &mut self,
        id: &str,
        producer: Producer,
        reason: FenceReason,
        now: Timestamp,
        fx: &mut Effects<T>,
    ) {
        if let Some(entry) = self.ids.get_mut(id) {
            fx.events.push(Event::Fenced(Fenced {
                id: id.to_owned(),
                producer,
                reason,
                decision: entry.events.take(now),
            }));
        }
    }

    /// Called after a state change of the transactional id `id` was committed to the log or
    /// rejected. Requests transaction markers if the change decided a transaction's outcome, then
    /// processes the requests that were waiting.
    fn settle(&mut self, id: &str, now: Now, fx: &mut Effects<T>) {
        let Some(entry) = self.ids.get_mut(id) else {
            return;
        };
        entry.is_being_written = false;
        if self.get(id).is_some_and(|known| known.state.is_prepared()) {
            self.request_markers(id, now, fx);
        }
        self.process_waiting(id, now, fx);
        self.forget_if_unknown(id);
    }

    fn process_waiting(&mut self, id: &str, now: Now, fx: &mut Effects<T>) {
        let entry = self.ids.get_mut(id);
        for waiting in entry.map_or_else(Vec::new, |entry| std::mem::take(&mut entry.waiting)) {
            self.process(id, waiting, now, fx);
        }
    }

    fn forget_if_unknown(&mut self, id: &str) {
        let is_unknown = |entry: &IdState<T>| {
            entry.known.is_none() && !entry.is_being_written && entry.waiting.is_empty()
        };
        if self.ids.get(id).is_some_and(is_unknown) {
            self.ids.remove(id);
        }
    }

    /// Asks the caller to write a commit or abort marker to every partition of `id`'s transaction.
    /// The decision to commit or abort must already be replicated in `__transaction_state`.
    fn request_markers(&mut self, id: &str, now: Now, fx: &mut Effects<T>) {
        let Some(entry) = self.ids.get_mut(id) else {
            return;
        };
        let Some(known) = &entry.known else {
            return;
        };
        entry.awaiting_marker.clone_from(&known.partitions);
        if !entry.awaiting_marker.is_empty() {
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

    /// Called when one partition of `id`'s transaction has written its commit or abort marker, or
    /// needs none because the partition no longer exists.
    pub fn marked(
        &mut self,
        id: &str,
        producer: Producer,
        (topic, partition): (&str, PartitionIndex),
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let Some(entry) = self.ids.get_mut(id) else {
            return;
        };
        let is_of = |known: &Transaction| known.producer == producer && known.state.is_prepared();
        if !entry.known.as_ref().is_some_and(is_of) {
            return;
        }
        let Some(partitions) = entry.awaiting_marker.get_mut(topic) else {
            return;
        };
        partitions.remove(&partition);
        if partitions.is_empty() {
            entry.awaiting_marker.remove(topic);
        }
        self.finish(id, now, fx);
    }

    /// Completes the transaction once all of its markers are written. The record of that is left
    /// to the id's next write, which saves a replication round for each transaction.
    fn finish(&mut self, id: &str, now: Now, fx: &mut Effects<T>) {
        let entry = self.ids.get_mut(id);
        let entry = entry.filter(|entry| entry.awaiting_marker.is_empty());
        let Some(known) = entry.and_then(|entry| entry.known.as_mut()) else {
            return;
        };
        *known = known.complete(now.wall);
        let due = now.monotonic + COMPLETION_DELAY;
        self.unrecorded.insert(id.to_owned(), due);
        self.process_waiting(id, now, fx);
    }

    /// Writes the completions that no other write has taken along within [`COMPLETION_DELAY`].
    fn record_completions(&mut self, now: Monotonic, fx: &mut Effects<T>) {
        let overdue = self.unrecorded.iter().filter_map(|(id, due)| {
            let entry = self.ids.get(id)?;
            (*due <= now && !entry.is_being_written).then(|| (id.clone(), entry.known.clone()))
        });
        let overdue: Vec<_> = overdue.collect();
        for changes in overdue.chunks(MAX_BATCH_IDS) {
            self.write(changes.to_vec(), Then::Nothing, fx);
        }
    }

    /// Fails requests that have waited too long with CONCURRENT_TRANSACTIONS.
    fn expire_waiters(&mut self, now: Monotonic, fx: &mut Effects<T>) {
        let ids = &mut self.ids;
        self.with_waiters.retain(|id| {
            let Some(entry) = ids.get_mut(id) else {
                return false;
            };
            for waiting in entry.waiting.extract_if(.., |waiting| waiting.until <= now) {
                let tokens = waiting.tokens.into_iter();
                let late = tokens.map(|token| (token, Err(ErrorCode::ConcurrentTransactions)));
                fx.responses.extend(late);
            }
            !entry.waiting.is_empty()
        });
    }

    /// Aborts transactions that have exceeded their timeout.
    fn abort_timed_out(&mut self, now: Timestamp, fx: &mut Effects<T>) {
        let is_late = |known: &Transaction| {
            let age = now.millis_since(known.started_at);
            known.state == State::Ongoing && age > i64::from(known.timeout_ms)
        };
        for (id, known) in self.settled(is_late) {
            // The transaction timed out, but no other producer has claimed the transactional id.
            // The same producer may therefore continue in the next epoch (KIP-588).
            let next = known.fence(true, now);
            let reason = FenceReason::TimedOut(next.timeout_ms);
            self.write(vec![(id, Some(next))], Then::Fence(reason, Vec::new()), fx);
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
        for ids in ids.chunks(MAX_BATCH_IDS) {
            let changes = ids.iter().map(|id| (id.clone(), None));
            self.write(changes.collect(), Then::Nothing, fx);
        }
    }

    /// Returns the transactional ids whose transaction satisfies `is_wanted`, each with that
    /// transaction. Skips an id if a change to its state is still being written to the log.
    fn settled(&self, is_wanted: impl Fn(&Transaction) -> bool) -> Vec<(String, Transaction)> {
        let ids = self.ids.iter();
        let settled = ids.filter(|(_, entry)| !entry.is_being_written);
        let known = settled.filter_map(|(id, entry)| Some((id, entry.known.as_ref()?)));
        let wanted = known.filter(|(_, known)| is_wanted(known));
        wanted
            .map(|(id, known)| (id.clone(), known.clone()))
            .collect()
    }

    /// Whether a partition is part of a producer's transaction.
    ///
    /// # Errors
    /// TRANSACTION_ABORTABLE if it is not; CONCURRENT_TRANSACTIONS if the transaction is ending;
    /// the same errors as [`Request::Add`] if the producer does not own the transactional id.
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

    /// Returns the state of an id, without a change that is still being written.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id)?.known.as_ref()
    }

    /// Iterates over all ids and their states, as [`Self::get`] returns them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        let ids = self.ids.iter();
        ids.filter_map(|(id, entry)| Some((id.as_str(), entry.known.as_ref()?)))
    }
}

impl<T> Machine for Shard<T> {
    type Token = T;
    type Response = Response;
    type Event = Event;

    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>, _: Now) -> Result<(), WireError> {
        match records::decode(key, value)? {
            Some((id, Some(known))) => {
                self.note_topics(&known);
                self.ids.entry(id).or_default().known = Some(known);
            }
            Some((id, None)) => {
                self.ids.remove(&id);
            }
            None => {}
        }
        Ok(())
    }

    /// Resends the markers of transactions in `PrepareCommit` or `PrepareAbort`, because the
    /// previous coordinator may not have written all of those markers.
    #[cfg_attr(feature = "mutations", without(OutcomesAreToldOnce => {}))]
    fn loaded(&mut self, now: Now, fx: &mut Effects<T>) {
        for (id, _) in self.settled(|known| known.state.is_prepared()) {
            self.request_markers(&id, now, fx);
        }
    }

    fn written(
        &mut self,
        number: u64,
        result: Result<(), ErrorCode>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let Some(index) = self.pending.iter().position(|write| write.number == number) else {
            return;
        };
        let Pending { changes, then, .. } = self
            .pending
            .remove(index)
            .expect("the entry was just found");
        match result {
            Ok(()) => self.follow(&changes, then, now.wall, fx),
            Err(error) => refuse(then, error, fx),
        }
        for (id, next) in changes {
            if result.is_ok() {
                self.unrecorded.remove(&id);
                self.ids.entry(id.clone()).or_default().known = next;
            }
            self.settle(&id, now, fx);
        }
    }

    fn tick(&mut self, now: Now, fx: &mut Effects<T>) {
        self.expire_restrictions(now, fx);
        self.expire_waiters(now.monotonic, fx);
        // A transaction must not time out because its commit is being delayed.
        if self.next_abort <= now.monotonic && self.paused_until.is_none() {
            self.next_abort = now.monotonic + self.settings.abort_interval;
            self.abort_timed_out(now.wall, fx);
        }
        if self.next_expiry <= now.monotonic {
            self.next_expiry = now.monotonic + self.settings.expiry_interval;
            self.expire(now.wall, fx);
        }
        self.record_completions(now.monotonic, fx);
    }

    fn resign(self, fx: &mut Effects<T>) {
        for write in self.pending {
            refuse(write.then, ErrorCode::NotCoordinator, fx);
        }
        let waiting = self.ids.into_values().flat_map(|entry| entry.waiting);
        for waiting in waiting {
            refuse(Then::Retry(waiting), ErrorCode::NotCoordinator, fx);
        }
    }

    fn len(&self) -> usize {
        self.ids.len()
    }
}

fn refuse<T>(then: Then<T>, error: ErrorCode, fx: &mut Effects<T>) {
    let tokens = match then {
        Then::Response(tokens, _) | Then::Fence(_, tokens) => tokens,
        Then::Retry(waiting) => waiting.tokens,
        Then::Nothing => Vec::new(),
    };
    let tokens = tokens.into_iter();
    fx.responses.extend(tokens.map(|token| (token, Err(error))));
}
