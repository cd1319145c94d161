//! Transactions as replicated state machines, one for each partition of `__transaction_state`
//! (KIP-98, KIP-360, KIP-890).
//! Law: an outcome is committed here before any partition hears of it, and never changes after
//! that.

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
pub use decide::{Add, Answer, Ask, End, Init};
pub use events::{Event, Fenced, Markers, Why};
pub use filter::Filter;
pub use settings::Settings;
pub use shard::{Effects, Shard};

/// The last epoch that a producer is given. The one after it only fences.
pub const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

const NO_EPOCH: ProducerEpoch = ProducerEpoch(-1);

/// From this version of transactions on every end of one raises the producer's epoch (KIP-890).
pub const RAISES_EPOCHS: i16 = 2;

/// Partitions by topic. No topic is without any.
pub type Partitions = BTreeMap<String, BTreeSet<PartitionIndex>>;

/// Where a transactional id stands, with Kafka's numbers and names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Its producer has begun nothing yet.
    Empty = 0,
    Ongoing = 1,
    /// The outcome is decided, and partitions are being told.
    PrepareCommit = 2,
    PrepareAbort = 3,
    /// Every partition knows.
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

    /// As Kafka's tools call it.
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

    /// The outcome, once there is one: whether it is a commit.
    pub fn outcome(self) -> Option<bool> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
        }
    }

    /// Whether consumers of committed records wait for it.
    pub fn is_open(self) -> bool {
        self == Self::Ongoing || self.is_prepared()
    }

    /// Whether partitions are still being told.
    pub fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// What is recorded of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer: Producer,
    /// The id with which the last transaction ended.
    pub previous_id: ProducerId,
    /// The id that follows when this transaction is complete, because the epochs of this one are
    /// used up.
    pub next_id: ProducerId,
    /// The epoch that the same producer had before: it may not have heard of the one that it has
    /// now.
    pub last_epoch: ProducerEpoch,
    /// Of one transaction.
    pub timeout_ms: i32,
    pub state: State,
    /// Those that the transaction has written to, or is about to.
    pub partitions: Partitions,
    pub started_at: Timestamp,
    pub updated_at: Timestamp,
    /// The version of transactions that the client speaks.
    pub version: i16,
}

impl Transaction {
    /// Whether a partition is part of the transaction.
    pub fn has(&self, topic: &str, partition: PartitionIndex) -> bool {
        let partitions = self.partitions.get(topic);
        partitions.is_some_and(|partitions| partitions.contains(&partition))
    }
}
