//! Events that the transaction coordinator reports to the broker, such as markers to write and
//! producers that were fenced.

use super::{Partitions, Producer};
use crate::event_limiter::EventDecision;

/// An event for the shard's caller to act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The decision to commit or abort a transaction is now replicated in `__transaction_state`.
    /// The caller must write a marker to each of the transaction's partitions, and report each
    /// written marker to [`Shard::marked`](super::Shard::marked).
    Decided(Markers),
    Fenced(Fenced),
}

/// A producer was fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    pub id: String,
    pub producer: Producer,
    pub reason: FenceReason,
    /// Whether to record this as a cluster event.
    pub decision: EventDecision,
}

/// Why a producer was fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceReason {
    /// The transaction exceeded its timeout, given here in milliseconds, and was aborted. The
    /// producer may continue with the next producer epoch.
    TimedOut(i32),
    /// Another producer initialized the same transactional id, which aborted the open transaction.
    TakenOver,
    /// An operator aborted the transaction.
    Aborted,
    /// The transaction did not end before the deletion of one of its archived topics.
    TopicDeleted,
    /// A request arrived from a producer that had already been fenced and no longer owns its
    /// transactional id.
    StaleRequest,
}

impl FenceReason {
    /// Returns a human-readable reason.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::TimedOut(_) => "the transaction exceeded its producer's transaction.timeout.ms",
            Self::TakenOver => {
                "another producer started with the same transactional.id, and the open transaction was aborted"
            }
            Self::Aborted => "an operator aborted its transaction",
            Self::TopicDeleted => {
                "its transaction was aborted, because one of its topics is being deleted"
            }
            Self::StaleRequest => "it sent a request after it had lost its transactional.id",
        }
    }
}

/// The markers to write to a transaction's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    pub id: String,
    pub producer: Producer,
    pub is_commit: bool,
    pub partitions: Partitions,
    /// The transaction version with which the transaction ended.
    pub version: i16,
}
