//! What happened in a shard, for others to act on.

use super::{Partitions, Producer};
use crate::ration::Worth;

/// What others are to act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The outcome of a transaction is committed. [`Shard::marked`](super::Shard::marked) is to
    /// hear of each partition that has taken it.
    Decided(Markers),
    Fenced(Fenced),
}

/// A producer is cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    pub id: String,
    pub producer: Producer,
    pub why: Why,
    /// Whether the cluster is to remember it.
    pub worth: Worth,
}

/// Why a producer is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// It did not end its transaction in so many milliseconds, and that was aborted. It may
    /// continue in the next epoch.
    TimedOut(i32),
    /// Another one began with its id, and what it had not ended was aborted.
    TakenOver,
    /// An operator had its transaction aborted.
    Aborted,
    /// It asked for something when it had lost its id already.
    Late,
}

impl Why {
    /// For people.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::TimedOut(_) => "transaction.timeout.ms of its producer was over",
            Self::TakenOver => {
                "another producer began with the same transactional.id, and what this one had not ended was aborted"
            }
            Self::Aborted => "an operator had its transaction aborted",
            Self::Late => "it asked for something after it had lost its transactional.id",
        }
    }
}

/// What the partitions of a transaction are to be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    pub id: String,
    pub producer: Producer,
    pub is_commit: bool,
    pub partitions: Partitions,
    /// The version of transactions that it was ended with.
    pub version: i16,
}
