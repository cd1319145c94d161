//! Partition errors. There is a separate variant for each case that the caller must handle
//! differently.
//!
//! Each error maps to one Kafka error code, and this module is the only place that defines that
//! mapping.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, LeaderEpoch, Monotonic, Offset};
use kuorum_storage::{AppendError, ReadError as LogReadError, StorageFailure};
use thiserror::Error;

/// The current leader as far as this replica knows. Clients receive it with NOT_LEADER_OR_FOLLOWER
/// (KIP-951).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    /// `None` if the partition has no leader.
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
}

/// Why a produce request failed.
#[derive(Clone, Debug, Error)]
pub enum ProduceError {
    /// This replica is not the leader, or lost leadership before the produce completed. If the
    /// batch was already appended, its outcome is unknown.
    #[error("not the leader")]
    NotLeader(LeaderHint),
    /// Fewer than min.insync.replicas are in sync; nothing was appended.
    #[error("not enough replicas are in sync")]
    NotEnoughReplicas,
    /// The leader is delaying `acks=1` writes, because its leadership may be changing. `since` is
    /// when the delay began. Nothing was appended.
    #[error("the leader is being replaced, or may have been; nothing was appended")]
    Held { since: Monotonic },
    /// The batch was appended and replicated, but the ISR has since shrunk below
    /// `min.insync.replicas`.
    #[error("not enough in-sync replicas after the append")]
    NotEnoughReplicasAfterAppend,
    /// The batch was appended, but was not replicated within the request's timeout. It may still be
    /// replicated later.
    #[error("not replicated in time")]
    TimedOut,
    /// The partition takes its records from a mirror's source.
    #[error("the topic is a mirror, and takes no writes until it is promoted or failed over")]
    Mirrored,
    /// The partition was restored, or its mirror was promoted or failed over. It will take writes in
    /// a moment.
    #[error("the topic was restored or was a mirror, and is being opened for writes")]
    Opening,
    /// The disk of the leader, or of a follower that it needs, is full. Nothing was appended.
    #[error("a replica's disk is full; writes resume when it has space")]
    DiskFull,
    /// The last restore point before the topic's deletion is being taken.
    #[error("the topic is being deleted")]
    Closed,
    /// The log refused the batch.
    #[error(transparent)]
    Refused(AppendError),
    /// The disk failed; the partition is offline here.
    #[error("the disk failed: {0}")]
    Storage(StorageFailure),
}

impl ProduceError {
    /// Whether the batch was rejected for a gap in its producer's sequence numbers. The client may
    /// be told so only after the controllers confirm that this replica still leads, because a
    /// deposed leader's log may lack batches that its successor accepted.
    pub fn is_gap(&self) -> bool {
        matches!(self, Self::Refused(AppendError::OutOfOrderSequence { .. }))
    }
}

impl From<&ProduceError> for ErrorCode {
    fn from(error: &ProduceError) -> Self {
        match error {
            ProduceError::NotLeader(_) => Self::NotLeaderOrFollower,
            // Every client retries after `NOT_ENOUGH_REPLICAS`, and knows that nothing was
            // appended.
            ProduceError::NotEnoughReplicas | ProduceError::Held { .. } => Self::NotEnoughReplicas,
            ProduceError::NotEnoughReplicasAfterAppend => Self::NotEnoughReplicasAfterAppend,
            ProduceError::TimedOut => Self::RequestTimedOut,
            ProduceError::Mirrored => Self::PolicyViolation,
            ProduceError::Opening | ProduceError::Closed => Self::LeaderNotAvailable,
            ProduceError::DiskFull
            | ProduceError::Storage(_)
            | ProduceError::Refused(AppendError::AwaitsRepair | AppendError::Storage(_)) => {
                Self::KafkaStorageError
            }
            ProduceError::Refused(AppendError::TooLarge { .. }) => Self::MessageTooLarge,
            ProduceError::Refused(AppendError::LargerThanSegment { .. }) => {
                Self::RecordListTooLarge
            }
            ProduceError::Refused(AppendError::OutOfOrderSequence { .. }) => {
                Self::OutOfOrderSequenceNumber
            }
            // After `UNKNOWN_PRODUCER_ID`, clients abort the transaction and get a new producer
            // epoch. OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal to librdkafka.
            ProduceError::Refused(AppendError::ReusedSequence { .. }) => Self::UnknownProducerId,
            ProduceError::Refused(AppendError::InvalidProducerEpoch { .. }) => {
                Self::InvalidProducerEpoch
            }
            ProduceError::Refused(AppendError::CoordinatorFenced { .. }) => {
                Self::TransactionCoordinatorFenced
            }
            ProduceError::Refused(AppendError::InvalidTransactionState) => Self::InvalidTxnState,
            ProduceError::Refused(
                AppendError::Corrupt { .. }
                | AppendError::OutOfSequence { .. }
                | AppendError::WrongEpoch { .. },
            ) => Self::CorruptMessage,
        }
    }
}

/// Why a read or an offset lookup failed.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// This replica does not lead.
    #[error("not the leader")]
    NotLeader(LeaderHint),
    /// The caller's leader epoch is older than this replica's.
    #[error("the requested leader epoch is older than the current one")]
    FencedLeaderEpoch(LeaderHint),
    /// The caller's leader epoch is newer than this replica's, or the leader does not yet know the
    /// caller as a replica.
    #[error("the requested leader epoch is newer than the current one")]
    UnknownLeaderEpoch,
    /// The fetch carries an outdated broker epoch: the fetching broker has registered again since,
    /// for example after a restart.
    #[error("a later incarnation of the broker is registered")]
    StaleBrokerEpoch,
    /// The offset is below the log start or beyond the log end. A Fetch response to a *replica*
    /// must carry `log_start` as its `log_start_offset`, because a follower whose log ends before
    /// that offset restarts its log there.
    #[error("outside of the log, which is [{log_start}, {log_end}]")]
    OffsetOutOfRange { log_start: Offset, log_end: Offset },
    /// A follower asks for records that its leader has only in the archive.
    #[error("the offset is below the leader's local log")]
    MovedToArchive { log_start: Offset },
    /// The records are in the archive, which cannot be read.
    #[error("{0}")]
    Archive(String),
    #[error("the archive has not answered in time")]
    ArchiveTimedOut,
    /// This replica has only just become leader, and its high watermark may still be below the one
    /// that the previous leader reported. ListOffsets up to v4 returns this as
    /// LEADER_NOT_AVAILABLE.
    #[error("the high watermark is not known yet")]
    OffsetNotAvailable,
    /// Records cannot be deleted, because the log start follows a mirror's source.
    #[error("the topic is a mirror, whose log start follows its source")]
    Mirrored,
    /// The data on disk is corrupt.
    #[error("the log is damaged at offset {offset}")]
    Corrupt { offset: Offset },
    /// The disk failed; the partition is offline here.
    #[error("the disk failed: {0}")]
    Storage(StorageFailure),
}

impl From<&ReadError> for ErrorCode {
    fn from(error: &ReadError) -> Self {
        match error {
            ReadError::NotLeader(_) => Self::NotLeaderOrFollower,
            ReadError::FencedLeaderEpoch(_) => Self::FencedLeaderEpoch,
            ReadError::UnknownLeaderEpoch => Self::UnknownLeaderEpoch,
            ReadError::StaleBrokerEpoch => Self::StaleBrokerEpoch,
            ReadError::OffsetOutOfRange { .. } => Self::OffsetOutOfRange,
            ReadError::MovedToArchive { .. } => Self::OffsetMovedToTieredStorage,
            ReadError::ArchiveTimedOut => Self::RequestTimedOut,
            ReadError::OffsetNotAvailable => Self::OffsetNotAvailable,
            ReadError::Mirrored => Self::PolicyViolation,
            // Consumers stop at CORRUPT_MESSAGE. This makes them retry, and find the new leader.
            ReadError::Corrupt { .. } | ReadError::Archive(_) | ReadError::Storage(_) => {
                Self::KafkaStorageError
            }
        }
    }
}

impl From<LogReadError> for ReadError {
    fn from(error: LogReadError) -> Self {
        match error {
            LogReadError::OutOfRange { start, end, .. } => Self::OffsetOutOfRange {
                log_start: start,
                log_end: end,
            },
            LogReadError::Corrupt { offset } => Self::Corrupt { offset },
            LogReadError::Storage(failure) => Self::Storage(failure),
        }
    }
}
