//! The transaction coordinator: one replicated state machine for each partition of
//! `__transaction_state` (KIP-98, KIP-360, KIP-890).
//!
//! Invariant: the decision to commit or abort a transaction is replicated in that topic before any
//! transaction marker is written, and never changes afterwards.

mod decide;
mod events;
mod filter;
pub mod records;
mod settings;
pub mod shard;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{PartitionIndex, ProducerEpoch, ProducerId, Timestamp};

pub use crate::machine::TransactionalProducer as Producer;
pub use decide::{Add, End, Init, Request, Response};
pub use events::{Event, FenceReason, Fenced, Markers};
pub use filter::Filter;
pub use settings::Settings;
pub use shard::{Effects, Shard};

/// The highest epoch that is handed out to a producer. The one epoch above it is reserved for
/// fencing the producer.
pub const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

const NO_EPOCH: ProducerEpoch = ProducerEpoch(-1);

/// From this transaction version on, every commit or abort bumps the producer epoch (KIP-890).
pub const RAISES_EPOCHS: i16 = 2;

/// Partitions by topic. The sets are never empty.
pub type Partitions = BTreeMap<String, BTreeSet<PartitionIndex>>;

/// The state of a transactional id, with Kafka's numbers and names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The producer has not started a transaction yet.
    Empty = 0,
    Ongoing = 1,
    /// The outcome is decided, and markers are being written.
    PrepareCommit = 2,
    PrepareAbort = 3,
    /// All markers are written.
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl State {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Returns Kafka's name for the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Returns whether the transaction commits, or `None` if its outcome is not decided.
    pub fn outcome(self) -> Option<bool> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
        }
    }

    /// Whether the transaction blocks `read_committed` consumers.
    pub fn is_open(self) -> bool {
        self == Self::Ongoing || self.is_prepared()
    }

    /// Whether markers are still being written.
    pub fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The persistent state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer: Producer,
    /// The producer id with which the last transaction ended. If the producer has since been given
    /// a new id, a request that carries this old one can still be recognized as a retry.
    pub previous_id: ProducerId,
    /// The producer id to switch to after this transaction, because the current id's epochs are
    /// exhausted.
    pub next_id: ProducerId,
    /// The producer's previous epoch. A retried request still carries it if the producer missed the
    /// response that gave it the current epoch.
    pub last_epoch: ProducerEpoch,
    /// The transaction timeout.
    pub timeout_ms: i32,
    pub state: State,
    /// The partitions added to the transaction.
    pub partitions: Partitions,
    pub started_at: Timestamp,
    pub updated_at: Timestamp,
    /// The transaction version that the client uses.
    pub version: i16,
}

impl Transaction {
    /// Whether a partition is part of the transaction.
    pub fn has(&self, topic: &str, partition: PartitionIndex) -> bool {
        let partitions = self.partitions.get(topic);
        partitions.is_some_and(|partitions| partitions.contains(&partition))
    }
}
