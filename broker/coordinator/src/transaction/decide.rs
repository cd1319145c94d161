//! Decides how each producer request changes the state of a transaction.
//!
//! Invariant: the result depends only on state that follows from the committed log, so a new
//! coordinator handles a request in the same way after a failover.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::{
    LAST_EPOCH, NO_EPOCH, Partitions, Producer, RAISES_EPOCHS, Settings, State, Transaction,
};

/// A request to the transaction coordinator. `Init` and `End` may need a new producer id, which the
/// caller supplies in their `fresh` field. If a new id is needed and `fresh` is `None`, the result
/// is [`Response::NeedsId`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Init(Init),
    Add(Add),
    End(End),
    /// An operator aborts the open transaction.
    Abort,
}

impl Request {
    /// Returns the producer id and epoch in the request, if any.
    pub(super) fn producer(&self) -> Option<Producer> {
        match self {
            Self::Init(init) => init.expected,
            Self::Add(add) => Some(add.producer),
            Self::End(end) => Some(end.producer),
            Self::Abort => None,
        }
    }
}

impl Request {
    /// Validates the request without consulting coordinator state.
    ///
    /// # Errors
    /// INVALID_REQUEST without an id; INVALID_TRANSACTION_TIMEOUT.
    pub fn check(&self, id: &str, settings: &Settings) -> Result<(), ErrorCode> {
        match self {
            _ if id.is_empty() => Err(ErrorCode::InvalidRequest),
            Self::Init(init) if !settings.allows(init.timeout_ms) => {
                Err(ErrorCode::InvalidTransactionTimeout)
            }
            _ => Ok(()),
        }
    }

    /// Supplies an unused producer id.
    pub fn set_fresh_id(&mut self, id: ProducerId) {
        match self {
            Self::Init(init) => init.fresh = Some(id),
            Self::End(end) => end.fresh = Some(id),
            Self::Add(_) | Self::Abort => {}
        }
    }
}

/// InitProducerId: a producer takes over a transactional id, or bumps its epoch (KIP-360).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Init {
    pub timeout_ms: i32,
    /// The producer's current id and epoch, if it has any.
    pub expected: Option<Producer>,
    pub fresh: Option<ProducerId>,
}

/// A request to add partitions to a producer's transaction. If no transaction is open, it starts
/// one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Add {
    pub producer: Producer,
    pub partitions: Partitions,
    pub version: i16,
}

/// EndTxn: commits or aborts the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub producer: Producer,
    pub is_commit: bool,
    pub version: i16,
    pub fresh: Option<ProducerId>,
}

/// A successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The producer id and epoch to use from now on.
    Producer(Producer),
    /// The partitions are part of the transaction.
    Added,
    /// The request needs a new producer id. The caller must allocate one and submit the request
    /// again with it.
    NeedsId,
}

/// For this many milliseconds after a transaction ends, a commit with no open transaction gets the
/// retriable CONCURRENT_TRANSACTIONS instead of a fatal error. Kafka responds that way while it is
/// still writing the previous transaction's markers.
const JUST_ENDED_MS: std::ops::Range<i64> = 0..1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Response(Result<Response, ErrorCode>),
    /// Write this state, then respond.
    Record(Transaction, Response),
    /// Write this transaction state to the log, and process the request again once it is committed.
    RecordFirst(Transaction),
    /// The request must wait until the previous operation on its transactional id has finished.
    Wait,
}

impl Decision {
    fn refuse(error: ErrorCode) -> Self {
        Self::Response(Err(error))
    }
}

pub(super) fn decide(known: Option<&Transaction>, request: &Request, now: Timestamp) -> Decision {
    match (known, request) {
        (None, Request::Init(init)) => match init.fresh {
            Some(id) => begin(id, init.timeout_ms, now),
            None => Decision::Response(Ok(Response::NeedsId)),
        },
        (None, Request::Abort) => Decision::refuse(ErrorCode::TransactionalIdNotFound),
        (None, _) => Decision::refuse(ErrorCode::InvalidProducerIdMapping),
        (Some(known), _) if request.producer().is_some_and(|it| known.is_next(it)) => {
            Decision::Wait
        }
        (Some(known), Request::Init(init)) => known.init(init, now),
        (Some(known), Request::Add(add)) => known.add(add, now),
        (Some(known), Request::End(end)) if end.version < RAISES_EPOCHS => known.end(end, now),
        (Some(known), Request::End(end)) => known.end_and_raise(end, now),
        (Some(known), Request::Abort) if known.state == State::Ongoing => {
            let next = known.fence(false, now);
            let response = Response::Producer(next.producer);
            Decision::Record(next, response)
        }
        (Some(_), Request::Abort) => Decision::refuse(ErrorCode::InvalidTxnState),
    }
}

fn begin(id: ProducerId, timeout_ms: i32, now: Timestamp) -> Decision {
    let producer = Producer {
        id,
        epoch: ProducerEpoch(0),
    };
    let new = Transaction {
        producer,
        previous_id: ProducerId::NONE,
        next_id: ProducerId::NONE,
        last_epoch: NO_EPOCH,
        timeout_ms,
        state: State::Empty,
        partitions: Partitions::new(),
        started_at: Timestamp::NONE,
        updated_at: now,
        version: 0,
    };
    Decision::Record(new, Response::Producer(producer))
}

impl Transaction {
    /// Whether `expected` is the current producer, at its current or previous epoch.
    pub(super) fn is_of(&self, expected: Producer) -> bool {
        let is_last = expected.epoch == self.last_epoch;
        match expected.id == self.producer.id {
            true => is_last || expected.epoch == self.producer.epoch,
            // A producer gets a new producer id when it has used the last epoch of its old one.
            // Accept the old id too, because the producer may have missed the response that gave it
            // the new one.
            false => is_last && expected.id == self.previous_id && expected.epoch >= LAST_EPOCH,
        }
    }

    /// Whether `producer` already uses the next producer id, which will replace the current id
    /// because that one has run out of epochs. The producer learns the next id as soon as its
    /// transaction's outcome is decided, but may use it only after the transaction's markers are
    /// written.
    fn is_next(&self, producer: Producer) -> bool {
        self.next_id != ProducerId::NONE && producer.id == self.next_id
    }

    fn init(&self, init: &Init, now: Timestamp) -> Decision {
        let is_fenced = match init.expected {
            None => false,
            // InitProducerId aborts an open transaction, so require the exact epoch. A delayed
            // request from before the transaction began must not abort it.
            Some(expected) if self.state == State::Ongoing => expected != self.producer,
            Some(expected) => !self.is_of(expected),
        };
        if is_fenced {
            return Decision::refuse(ErrorCode::ProducerFenced);
        }
        match self.state {
            State::PrepareCommit | State::PrepareAbort => return Decision::Wait,
            State::Ongoing => {
                let goes_on = init.expected.is_some();
                return Decision::RecordFirst(self.fence(goes_on, now));
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort => {}
        }
        let current = self.producer;
        let mut next = Self {
            last_epoch: init.expected.map_or(NO_EPOCH, |expected| expected.epoch),
            timeout_ms: init.timeout_ms,
            state: State::Empty,
            started_at: Timestamp::NONE,
            updated_at: now,
            ..self.clone()
        };
        let is_current = init.expected.is_none_or(|expected| expected == current);
        if !is_current && current.epoch <= LAST_EPOCH {
            // The producer sent its previous epoch, so it is retrying after a lost response. The
            // epoch was already bumped for it, and is not bumped again.
        } else if current.epoch >= LAST_EPOCH {
            let Some(id) = init.fresh else {
                return Decision::Response(Ok(Response::NeedsId));
            };
            next.previous_id = current.id;
            next.producer = Producer {
                id,
                epoch: ProducerEpoch(0),
            };
        } else {
            next.producer.epoch.0 += 1;
        }
        let response = Response::Producer(next.producer);
        Decision::Record(next, response)
    }

    fn add(&self, add: &Add, now: Timestamp) -> Decision {
        if let Err(error) = self.is_from(add.producer) {
            return Decision::refuse(error);
        }
        let mut next = self.clone();
        match self.state {
            State::PrepareCommit | State::PrepareAbort => return Decision::Wait,
            State::Ongoing if self.has_all(&add.partitions) => {
                return Decision::Response(Ok(Response::Added));
            }
            State::Ongoing => {}
            State::Empty | State::CompleteCommit | State::CompleteAbort => next.started_at = now,
        }
        for (topic, partitions) in &add.partitions {
            let known = next.partitions.entry(topic.clone()).or_default();
            known.extend(partitions);
        }
        next.state = State::Ongoing;
        next.updated_at = now;
        next.version = add.version;
        Decision::Record(next, Response::Added)
    }

    fn has_all(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, partitions)| {
            let known = self.partitions.get(topic);
            known.is_some_and(|known| partitions.is_subset(known))
        })
    }

    /// Checks that `producer` has the current id and epoch of this transactional id.
    ///
    /// # Errors
    /// INVALID_PRODUCER_ID_MAPPING for another id; PRODUCER_FENCED for another epoch.
    pub(super) fn is_from(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(())
        }
    }

    /// Handles EndTxn for transaction versions before 2, which do not bump the producer epoch. A
    /// duplicate of the request then looks exactly like the EndTxn of the producer's next
    /// transaction.
    fn end(&self, end: &End, now: Timestamp) -> Decision {
        if let Err(error) = self.is_from(end.producer) {
            return Decision::refuse(error);
        }
        match self.state.outcome() {
            None if self.state == State::Ongoing => self.prepare(end, now),
            Some(outcome) if outcome == end.is_commit => self.is_ended_already(end),
            _ => Decision::refuse(ErrorCode::InvalidTxnState),
        }
    }

    /// Handles EndTxn for transaction version 2, which bumps the producer epoch (KIP-890). A
    /// duplicate of the request can then be recognized, because it carries the old epoch.
    fn end_and_raise(&self, end: &End, now: Timestamp) -> Decision {
        let (asks, current) = (end.producer, self.producer);
        let is_over = !self.state.is_prepared() && self.state.outcome().is_some();
        let is_again = match asks.id == current.id {
            true => asks.epoch.0.checked_add(1) == Some(current.epoch.0),
            // The request's producer id is not the current one. It can still be a retry, if the
            // original EndTxn used the last epoch of the previous producer id, so that the
            // coordinator switched to the current id at epoch 0.
            false => {
                is_over
                    && (asks.id, asks.epoch) == (self.previous_id, LAST_EPOCH)
                    && current.epoch.0 == 0
            }
        };
        if asks.id != current.id && !is_again {
            return Decision::refuse(ErrorCode::InvalidProducerIdMapping);
        }
        match self.state.outcome() {
            // The request is one epoch behind, as a retried EndTxn would be. But the epoch was
            // bumped by a newer producer or by an operator, not by this producer's own EndTxn, so
            // this producer is fenced.
            Some(_) if is_again && asks.epoch != self.last_epoch => {
                Decision::refuse(ErrorCode::ProducerFenced)
            }
            Some(outcome) if is_again && outcome == end.is_commit => self.is_ended_already(end),
            Some(_) if is_again => Decision::refuse(ErrorCode::InvalidTxnState),
            _ if asks != current => Decision::refuse(ErrorCode::ProducerFenced),
            // The previous transaction's markers are still being written. This request already has
            // the new epoch, so it is not a retry: it ends the next transaction, which has no
            // partitions. It must wait until the markers are written.
            _ if self.state.is_prepared() => Decision::Wait,
            // Right after a transaction ends, the Java producer can send the next commit before
            // that transaction's records, so no transaction is open yet. Return a retriable error,
            // which makes it send the records first and then commit again.
            Some(_)
                if end.is_commit && JUST_ENDED_MS.contains(&now.millis_since(self.updated_at)) =>
            {
                Decision::refuse(ErrorCode::ConcurrentTransactions)
            }
            // No transaction is open, so there is nothing to commit. An abort is still accepted,
            // because a client that is unsure of its state may send one.
            _ if self.state != State::Ongoing && end.is_commit => {
                Decision::refuse(ErrorCode::InvalidTxnState)
            }
            _ => self.prepare(end, now),
        }
    }

    fn is_ended_already(&self, end: &End) -> Decision {
        if self.state.is_prepared() {
            return Decision::Wait;
        }
        if self.producer.epoch <= LAST_EPOCH {
            return Decision::Response(Ok(Response::Producer(self.producer)));
        }
        // The producer needs a new id, because a transaction timeout bumped the current id's epoch
        // past the last usable one.
        let Some(id) = end.fresh else {
            return Decision::Response(Ok(Response::NeedsId));
        };
        let producer = Producer {
            id,
            epoch: ProducerEpoch(0),
        };
        let next = Self {
            producer,
            ..self.clone()
        };
        Decision::Record(next, Response::Producer(producer))
    }

    /// Moves the transaction to `PrepareCommit` or `PrepareAbort`.
    fn prepare(&self, end: &End, now: Timestamp) -> Decision {
        let mut next = self.clone();
        next.state = match end.is_commit {
            true => State::PrepareCommit,
            false => State::PrepareAbort,
        };
        if self.state != State::Ongoing {
            next.started_at = now;
        }
        next.updated_at = now;
        next.version = end.version;
        if Self::raises_epoch(end) {
            if self.producer.epoch >= LAST_EPOCH {
                match end.fresh {
                    Some(id) => next.next_id = id,
                    None => return Decision::Response(Ok(Response::NeedsId)),
                }
            }
            next.last_epoch = self.producer.epoch;
            next.producer.epoch = raised(self.producer.epoch);
        }
        let response = Response::Producer(next.complete(now).producer);
        Decision::Record(next, response)
    }

    /// Whether this EndTxn bumps the producer epoch. The bump keeps a delayed EndTxn from ending
    /// the producer's next transaction (KAFKA-17754).
    #[cfg_attr(feature = "mutations", without(LateEndsCount => false))]
    fn raises_epoch(end: &End) -> bool {
        end.version >= RAISES_EPOCHS
    }

    /// Aborts the open transaction and bumps the epoch. If `goes_on` is true, the same producer may
    /// continue: it obtains the new epoch by sending InitProducerId with its old epoch. Under
    /// transaction version 2, it can instead send an aborting EndTxn with its old epoch.
    pub(super) fn fence(&self, goes_on: bool, now: Timestamp) -> Self {
        let mut next = self.clone();
        next.state = State::PrepareAbort;
        next.fence_producer();
        next.last_epoch = match goes_on {
            true => self.producer.epoch,
            false => NO_EPOCH,
        };
        next.updated_at = now;
        next.version = RAISES_EPOCHS;
        next
    }

    /// Bumps the epoch, so that the producer's in-flight requests are rejected (KAFKA-6119).
    #[cfg_attr(feature = "mutations", without(LateProducersGoOn => {}))]
    fn fence_producer(&mut self) {
        self.producer.epoch = raised(self.producer.epoch);
    }

    /// Returns the id and epoch that the producer had before [`Self::fence`] bumped the epoch.
    pub(super) fn fenced(&self) -> Producer {
        let epoch = ProducerEpoch(self.producer.epoch.0 - 1);
        Producer {
            epoch,
            ..self.producer
        }
    }

    /// Returns the state after all markers are written.
    pub(super) fn complete(&self, now: Timestamp) -> Self {
        let mut next = self.clone();
        next.state = match self.state {
            State::PrepareCommit => State::CompleteCommit,
            _ => State::CompleteAbort,
        };
        next.previous_id = self.producer.id;
        if self.next_id != ProducerId::NONE {
            next.producer = Producer {
                id: self.next_id,
                epoch: ProducerEpoch(0),
            };
            next.next_id = ProducerId::NONE;
        }
        next.partitions.clear();
        next.updated_at = now;
        next
    }
}

fn raised(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.0.saturating_add(1))
}
