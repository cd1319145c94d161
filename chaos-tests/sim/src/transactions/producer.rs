//! A transactional producer that retries until it gets a response, and stops only when it is
//! fenced.

use std::collections::BTreeSet;

use kuorum_coordinator::transaction::{
    Add, End, Init, Partitions, Producer, RAISES_EPOCHS, Request, Response,
};
use kuorum_protocol::ProducerId;
use kuorum_protocol::error_code::ErrorCode;

use super::partitions::Written;
use super::{PARTITIONS, TOPIC};
use crate::random::Random;

/// A producer's next request.
#[derive(Clone, Debug)]
pub(super) enum Want {
    Request(Request),
    /// Records for a partition.
    Write(i32, Written),
}

#[derive(Clone, Debug)]
enum Phase {
    /// It needs a producer id, or the next epoch.
    Begins,
    /// Between two transactions.
    Rests,
    Writes {
        left: Vec<i32>,
    },
    Ends {
        is_commit: bool,
    },
}

#[derive(Debug)]
pub(super) struct Client {
    pub id: String,
    /// Its `transaction.version`.
    pub version: i16,
    /// Whether it has stopped, so that another producer must take over its transactional id.
    pub is_over: bool,
    producer: Option<Producer>,
    phase: Phase,
    /// The unique number of its current transaction.
    transaction: u64,
    added: BTreeSet<i32>,
}

impl Client {
    pub(super) fn new(id: String, version: i16) -> Self {
        Self {
            id,
            version,
            is_over: false,
            producer: None,
            phase: Phase::Begins,
            transaction: 0,
            added: BTreeSet::new(),
        }
    }

    /// Returns the next request. `numbers` supplies unique transaction numbers and producer ids. A
    /// new transaction starts only if `begins` is set.
    pub(super) fn next(
        &mut self,
        begins: bool,
        numbers: &mut u64,
        random: &mut Random,
    ) -> Option<Want> {
        let fresh = Some(ProducerId(*numbers as i64));
        *numbers += 1;
        let (Some(producer), false) = (self.producer, matches!(self.phase, Phase::Begins)) else {
            return Some(Want::Request(Request::Init(Init {
                timeout_ms: 10_000,
                expected: self.producer,
                fresh,
            })));
        };
        if let Phase::Rests = self.phase {
            if !begins {
                return None;
            }
            self.transaction = *numbers;
            self.added.clear();
            let mut left: Vec<i32> = (0..PARTITIONS).filter(|_| random.below(2) == 0).collect();
            left.push(random.below(PARTITIONS as usize) as i32);
            self.phase = Phase::Writes { left };
        }
        if let Phase::Writes { left } = &self.phase
            && left.is_empty()
        {
            let is_commit = random.below(4) > 0;
            self.phase = Phase::Ends { is_commit };
        }
        let raises = self.version >= RAISES_EPOCHS;
        Some(match &self.phase {
            Phase::Writes { left } => {
                let partition = left[0];
                if !raises && !self.added.contains(&partition) {
                    let partitions = Partitions::from([(TOPIC.to_owned(), [partition].into())]);
                    return Some(Want::Request(Request::Add(Add {
                        producer,
                        partitions,
                        version: self.version,
                    })));
                }
                let written = Written {
                    id: self.id.clone(),
                    producer,
                    transaction: self.transaction,
                    adds: raises,
                };
                Want::Write(partition, written)
            }
            Phase::Ends { is_commit } => Want::Request(Request::End(End {
                producer,
                is_commit: *is_commit,
                version: self.version,
                fresh,
            })),
            Phase::Begins | Phase::Rests => return None,
        })
    }

    /// Handles a response. If it ends a transaction, returns its number and whether it committed.
    pub(super) fn hear(
        &mut self,
        want: &Want,
        answer: Result<Response, ErrorCode>,
    ) -> Option<(u64, bool)> {
        match (want, answer) {
            (_, Err(error)) if error.is_retriable() => {}
            (_, Err(ErrorCode::TransactionAbortable)) => {
                self.phase = Phase::Ends { is_commit: false };
            }
            // The transaction may have timed out: the producer tries to get the next epoch.
            (Want::Write(..), Err(ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced)) => {
                self.phase = match self.version >= RAISES_EPOCHS {
                    true => Phase::Ends { is_commit: false },
                    false => Phase::Begins,
                };
            }
            (Want::Request(Request::End(end)), Err(ErrorCode::InvalidTxnState))
                if end.is_commit =>
            {
                self.phase = Phase::Ends { is_commit: false };
            }
            (_, Err(_)) => self.is_over = true,
            (Want::Request(Request::Init(init)), Ok(Response::Producer(producer))) => {
                self.producer = Some(producer);
                self.phase = Phase::Rests;
                return init.expected.map(|_| (self.transaction, false));
            }
            (Want::Request(Request::Add(add)), Ok(_)) => {
                self.added.extend(add.partitions.values().flatten());
            }
            (Want::Write(partition, _), Ok(_)) => {
                if let Phase::Writes { left } = &mut self.phase {
                    left.retain(|one| one != partition);
                }
            }
            (Want::Request(Request::End(end)), Ok(Response::Producer(producer))) => {
                self.producer = Some(producer);
                self.phase = Phase::Rests;
                return Some((self.transaction, end.is_commit));
            }
            (Want::Request(_), Ok(_)) => {}
        }
        None
    }
}
