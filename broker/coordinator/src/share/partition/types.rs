//! The arguments and results of a share-partition's methods. Ranges include both ends.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Offset};

use crate::share::state::Cause;

/// The leader's log when a share-partition is loaded.
#[derive(Clone, Debug)]
pub struct LogPosition {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// The log's leader epoch history, in ascending order.
    pub epoch_starts: Vec<(LeaderEpoch, Offset)>,
    /// Where the stored data epoch ends in this log, or the log end offset if the log cannot tell.
    /// Never the high watermark, which lags after an election.
    pub data_epoch_end: Offset,
    /// The result of `share.auto.offset.reset`. Used only if no start offset is stored.
    pub initial_offset: Offset,
}

/// A batch of the log that the group's isolation level may read.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    pub first: Offset,
    pub last: Offset,
    pub leader_epoch: LeaderEpoch,
    /// False for markers, empty batches and, under `read_committed`, aborted records.
    pub deliverable: bool,
    /// Each record's offset and key hash, in ascending order. Only ordered groups need them.
    pub keys: &'a [(Offset, u128)],
}

/// How much one fetch of an unordered group asks for.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub max_records: usize,
    /// The preferred number of records in one acquired range.
    pub batch_size: usize,
    /// Whether `max_records` is exact. Otherwise it is rounded up to the end of a batch.
    pub record_limit: bool,
}

/// Says whether a record that is added to this fetch would be alone in the application's poll. A
/// record must be alone in its poll on its last delivery attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The fetch response already has records of another partition, so the record would share its
    /// poll.
    None,
    /// The record would be alone in this response, but perhaps not in the application's poll,
    /// because the client can merge responses from several brokers. This matters for a member that
    /// has just started. It may be in a crash loop, and another broker may be sending it the record
    /// that causes the crashes.
    Response,
    /// The record counts as alone in its poll: the response has no other records, and the member
    /// has been running for a while.
    Poll,
}

/// The expired locks and discarded records that have not yet been passed to the metrics and health
/// checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Incidents {
    /// The number of records whose lock expired while their member was connected.
    pub expired_locks: u64,
    /// The number of failed records that were discarded because the group has no dead-letter topic.
    pub discarded: u64,
    pub first_discarded: Option<Offset>,
}

/// A point in the sequence of state writes. A response waits until its ticket is committed.
#[must_use]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The records that one fetch has locked.
#[must_use]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquired {
    /// Ascending and disjoint.
    pub ranges: Vec<AcquiredRange>,
    pub ticket: Ticket,
}

/// Consecutive records with the same delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub first: Offset,
    pub last: Offset,
    pub delivery_count: i16,
}

/// An acknowledgement batch as the client sent it.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement<'a> {
    pub first: Offset,
    pub last: Offset,
    /// One type for all offsets, or one for each.
    pub types: &'a [i8],
}

impl Acknowledgement<'_> {
    /// The offset has no record.
    pub const GAP: i8 = 0;
    pub const ACCEPT: i8 = 1;
    pub const RELEASE: i8 = 2;
    pub const REJECT: i8 = 3;
    pub const RENEW: i8 = 4;
}

/// Why a request's acknowledgements for a partition were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("acknowledgements must ascend, with one valid type for each batch or each offset")]
    Malformed,
    #[error("offset {0} has not been delivered")]
    NotDelivered(Offset),
    #[error("this member does not hold offset {0}; its lock may have expired")]
    NotHeld(Offset),
    #[error("share.renew.acknowledge.enable is false for this group")]
    RenewalDisabled,
}

impl From<AcknowledgeError> for ErrorCode {
    fn from(error: AcknowledgeError) -> Self {
        match error {
            AcknowledgeError::Malformed | AcknowledgeError::NotDelivered(_) => Self::InvalidRequest,
            AcknowledgeError::NotHeld(_) | AcknowledgeError::RenewalDisabled => {
                Self::InvalidRecordState
            }
        }
    }
}

/// A record whose dead letter must be written. The log may no longer have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueLetter {
    pub offset: Offset,
    pub delivery_count: i16,
    pub cause: Cause,
}

/// What an operator does with a blocked record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Delivers it again, counting from zero.
    Retry,
    /// Finishes it, after its dead letter if the group has a topic for them.
    Skip,
}

/// What a share-partition is waiting for. The counts are of offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub start_offset: Offset,
    /// Finished offsets above the start, which are no part of the lag.
    pub finished: u64,
    pub acquired: u64,
    pub backing_off: u64,
    pub letters_due: u64,
    pub blocked: u64,
    /// The lowest blocked records, at most 100.
    pub blocked_records: Vec<BlockedRecord>,
    /// Set while an ordered group's window is full and none of its records is available.
    pub window_full: Option<LargestKey>,
}

/// A failed record that holds up its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockedRecord {
    pub offset: Offset,
    pub delivery_count: i16,
    pub cause: Cause,
    /// Whether the record is still delivered again after each backoff.
    pub retrying: bool,
    /// The number of later records with the same key, among the records that the share-partition is
    /// tracking.
    pub waiting: u64,
}

/// The key with the most records in the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargestKey {
    pub head: Offset,
    pub records: u64,
}
