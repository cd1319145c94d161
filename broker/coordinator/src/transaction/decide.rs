//! What a producer asks for, and what becomes of its transaction.
//! Law: decided from what is committed alone, so that a new coordinator decides the same.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::{
    LAST_EPOCH, NO_EPOCH, Partitions, Producer, RAISES_EPOCHS, Settings, State, Transaction,
};

/// What a producer asks for. `fresh` is an id that nobody has; without one the answer may be
/// [`Answer::NeedsId`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    Init(Init),
    Add(Add),
    End(End),
    /// An operator wants its transaction aborted.
    Abort,
}

impl Ask {
    /// Who its sender thinks to be.
    pub(super) fn producer(&self) -> Option<Producer> {
        match self {
            Self::Init(init) => init.expected,
            Self::Add(add) => Some(add.producer),
            Self::End(end) => Some(end.producer),
            Self::Abort => None,
        }
    }
}

impl Ask {
    /// Whether it makes sense, whoever coordinates the transactional id.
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

    /// Hands over an id that nobody has.
    pub fn give(&mut self, id: ProducerId) {
        match self {
            Self::Init(init) => init.fresh = Some(id),
            Self::End(end) => end.fresh = Some(id),
            Self::Add(_) | Self::Abort => {}
        }
    }
}

/// A producer takes over a transactional id, or goes on in a new epoch (KIP-360).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Init {
    pub timeout_ms: i32,
    /// Who it thinks that it is.
    pub expected: Option<Producer>,
    pub fresh: Option<ProducerId>,
}

/// Partitions become part of its transaction, which begins with the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Add {
    pub producer: Producer,
    pub partitions: Partitions,
    pub version: i16,
}

/// The transaction is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub producer: Producer,
    pub is_commit: bool,
    pub version: i16,
    pub fresh: Option<ProducerId>,
}

/// What it hears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It goes on as this one.
    Producer(Producer),
    /// The partitions are part of the transaction.
    Added,
    /// It is to be asked again, with an id that nobody has.
    NeedsId,
}

/// For so long after a transaction, an empty commit gets the answer that Kafka gives while it is
/// still writing the markers.
const JUST_ENDED_MS: std::ops::Range<i64> = 0..1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Answer(Result<Answer, ErrorCode>),
    /// This is recorded, then the answer is given.
    Record(Transaction, Answer),
    /// This is recorded, then it is asked again.
    RecordFirst(Transaction),
    /// What was before is not over yet.
    Wait,
}

impl Decision {
    fn refuse(error: ErrorCode) -> Self {
        Self::Answer(Err(error))
    }
}

pub(super) fn decide(known: Option<&Transaction>, ask: &Ask, now: Timestamp) -> Decision {
    match (known, ask) {
        (None, Ask::Init(init)) => match init.fresh {
            Some(id) => begin(id, init.timeout_ms, now),
            None => Decision::Answer(Ok(Answer::NeedsId)),
        },
        (None, Ask::Abort) => Decision::refuse(ErrorCode::TransactionalIdNotFound),
        (None, _) => Decision::refuse(ErrorCode::InvalidProducerIdMapping),
        (Some(known), _) if ask.producer().is_some_and(|it| known.is_next(it)) => Decision::Wait,
        (Some(known), Ask::Init(init)) => known.init(init, now),
        (Some(known), Ask::Add(add)) => known.add(add, now),
        (Some(known), Ask::End(end)) if end.version < RAISES_EPOCHS => known.end(end, now),
        (Some(known), Ask::End(end)) => known.end_and_raise(end, now),
        (Some(known), Ask::Abort) if known.state == State::Ongoing => {
            let next = known.fence(false, now);
            let answer = Answer::Producer(next.producer);
            Decision::Record(next, answer)
        }
        (Some(_), Ask::Abort) => Decision::refuse(ErrorCode::InvalidTxnState),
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
    Decision::Record(new, Answer::Producer(producer))
}

impl Transaction {
    /// Whether somebody who thinks to be this producer is the one who has the id now, or was when
    /// it last heard.
    pub(super) fn is_of(&self, expected: Producer) -> bool {
        let is_last = expected.epoch == self.last_epoch;
        match expected.id == self.producer.id {
            true => is_last || expected.epoch == self.producer.epoch,
            // The epochs of that id are used up, and the answer that named the next may be lost.
            false => is_last && expected.id == self.previous_id && expected.epoch >= LAST_EPOCH,
        }
    }

    /// Whether `producer` has the id that follows the last epoch. It learns that id when its
    /// transaction is prepared, but can use it only once that is complete.
    fn is_next(&self, producer: Producer) -> bool {
        self.next_id != ProducerId::NONE && producer.id == self.next_id
    }

    fn init(&self, init: &Init, now: Timestamp) -> Decision {
        let is_fenced = match init.expected {
            None => false,
            // What is late from before the transaction does not end it.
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
            // It asks again because it did not hear the answer.
        } else if current.epoch >= LAST_EPOCH {
            let Some(id) = init.fresh else {
                return Decision::Answer(Ok(Answer::NeedsId));
            };
            next.previous_id = current.id;
            next.producer = Producer {
                id,
                epoch: ProducerEpoch(0),
            };
        } else {
            next.producer.epoch.0 += 1;
        }
        let answer = Answer::Producer(next.producer);
        Decision::Record(next, answer)
    }

    fn add(&self, add: &Add, now: Timestamp) -> Decision {
        if let Err(error) = self.is_from(add.producer) {
            return Decision::refuse(error);
        }
        let mut next = self.clone();
        match self.state {
            State::PrepareCommit | State::PrepareAbort => return Decision::Wait,
            State::Ongoing if self.has_all(&add.partitions) => {
                return Decision::Answer(Ok(Answer::Added));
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
        Decision::Record(next, Answer::Added)
    }

    fn has_all(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, partitions)| {
            let known = self.partitions.get(topic);
            known.is_some_and(|known| partitions.is_subset(known))
        })
    }

    /// # Errors
    /// If the id has another producer, or this one in another epoch.
    pub(super) fn is_from(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(())
        }
    }

    /// Ends it for a client that keeps its epoch. An end that comes twice cannot be told from the
    /// next.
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

    /// Ends it for a client that gets a new epoch with each end, so that one that comes twice is
    /// known by its epoch.
    fn end_and_raise(&self, end: &End, now: Timestamp) -> Decision {
        let (asks, current) = (end.producer, self.producer);
        let is_over = !self.state.is_prepared() && self.state.outcome().is_some();
        let is_again = match asks.id == current.id {
            true => asks.epoch.0.checked_add(1) == Some(current.epoch.0),
            // The epochs of that id were used up, and this one followed.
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
            // A successor or an operator has ended it.
            Some(_) if is_again && asks.epoch != self.last_epoch => {
                Decision::refuse(ErrorCode::ProducerFenced)
            }
            Some(outcome) if is_again && outcome == end.is_commit => self.is_ended_already(end),
            Some(_) if is_again => Decision::refuse(ErrorCode::InvalidTxnState),
            _ if asks != current => Decision::refuse(ErrorCode::ProducerFenced),
            // It ends a transaction that never got here, while the one before is still ending.
            _ if self.state.is_prepared() => Decision::Wait,
            // Right after a transaction, Java's producer can send the next commit ahead of its
            // records. Told to retry, it sends the records first.
            Some(_)
                if end.is_commit && JUST_ENDED_MS.contains(&now.millis_since(self.updated_at)) =>
            {
                Decision::refuse(ErrorCode::ConcurrentTransactions)
            }
            // Without a partition there is nothing to commit, but a client that lost count may
            // begin anew.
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
            return Decision::Answer(Ok(Answer::Producer(self.producer)));
        }
        // A timeout used up the epochs of this producer id.
        let Some(id) = end.fresh else {
            return Decision::Answer(Ok(Answer::NeedsId));
        };
        let producer = Producer {
            id,
            epoch: ProducerEpoch(0),
        };
        let next = Self {
            producer,
            ..self.clone()
        };
        Decision::Record(next, Answer::Producer(producer))
    }

    /// The outcome is decided.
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
                    None => return Decision::Answer(Ok(Answer::NeedsId)),
                }
            }
            next.last_epoch = self.producer.epoch;
            next.producer.epoch = raised(self.producer.epoch);
        }
        let answer = Answer::Producer(next.complete(now).producer);
        Decision::Record(next, answer)
    }

    /// With a new epoch for each transaction, a late end cannot end the next one (KAFKA-17754).
    #[cfg_attr(feature = "mutations", without(LateEndsCount => false))]
    fn raises_epoch(end: &End) -> bool {
        end.version >= RAISES_EPOCHS
    }

    /// Aborts the open transaction in an epoch that nobody has. A producer that `goes_on` can get
    /// that epoch by presenting its old one, in InitProducerId or in an abort of version 2.
    pub(super) fn fence(&self, goes_on: bool, now: Timestamp) -> Self {
        let mut next = self.clone();
        next.state = State::PrepareAbort;
        next.shut_out_producer();
        next.last_epoch = match goes_on {
            true => self.producer.epoch,
            false => NO_EPOCH,
        };
        next.updated_at = now;
        next.version = RAISES_EPOCHS;
        next
    }

    /// What the producer still sends in its epoch is refused from now on (KAFKA-6119).
    #[cfg_attr(feature = "mutations", without(LateProducersGoOn => {}))]
    fn shut_out_producer(&mut self) {
        self.producer.epoch = raised(self.producer.epoch);
    }

    /// Who was cut off by [`Self::fence`].
    pub(super) fn fenced(&self) -> Producer {
        let epoch = ProducerEpoch(self.producer.epoch.0 - 1);
        Producer {
            epoch,
            ..self.producer
        }
    }

    /// Every partition knows the outcome.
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
