//! Log errors, grouped by how the caller can handle them.
//!
//! Invariant: an I/O error that reaches a log is never retried. It becomes a [`StorageFailure`]
//! that every later call in that log directory returns. A lack of descriptors, memory or space is
//! waited out before it reaches the log (`disk/shortage.rs`), and an unreadable block is not an
//! error but damage (`disk/bad_blocks.rs`).

use std::io;
use std::sync::Arc;

use kuorum_protocol::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, Sequence};
use rustix::io::Errno;
use thiserror::Error;

/// An I/O error. If it occurs in the files of a log or a log directory, it takes that log directory
/// offline.
#[derive(Clone, Debug, Error)]
#[error("{what} in {path}: {cause}")]
pub struct StorageFailure {
    /// The operation that failed.
    pub what: &'static str,
    /// The directory in which it failed.
    pub path: String,
    /// The underlying error.
    pub cause: Arc<io::Error>,
}

impl StorageFailure {
    pub(crate) fn new(path: String, what: &'static str, cause: io::Error) -> Self {
        Self {
            what,
            path,
            cause: Arc::new(cause),
        }
    }
}

/// A file could not be reopened, because it was removed or replaced after its descriptor was
/// closed.
#[derive(Clone, Copy, Debug, Error)]
#[error("the file was removed")]
pub(crate) struct Removed;

impl From<Removed> for io::Error {
    fn from(removed: Removed) -> Self {
        Self::new(io::ErrorKind::NotFound, removed)
    }
}

/// Returns whether the error means a shortage of descriptors, memory or threads.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    let short = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN];
    Errno::from_io_error(error).is_some_and(|code| short.contains(&code))
}

/// Returns whether the error means that the disk or a quota has no blocks or inodes left.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

/// Returns whether the error wraps `Removed`.
pub(crate) fn is_removed(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Removed>())
}

/// Treats an operation on a file that no longer exists as done.
pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound || is_removed(&error) => Ok(()),
        result => result,
    }
}

/// Why a batch was not appended. The log is unchanged, unless the error is `Storage`.
#[derive(Clone, Debug, Error)]
pub enum AppendError {
    /// The batch is larger than `max.message.bytes`.
    #[error("a batch of {size} bytes is larger than the {max} that max.message.bytes allows")]
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// The batch does not fit into a segment.
    #[error("a batch of {size} bytes is larger than a segment of {segment_bytes}")]
    LargerThanSegment {
        /// Bytes of the batch.
        size: usize,
        /// `segment.bytes`.
        segment_bytes: u64,
    },
    /// The bytes are not a valid batch.
    #[error("the batch for offset {offset} is damaged: {reason}")]
    Corrupt {
        /// The offset that the batch would have had.
        offset: Offset,
        /// A description of the problem.
        reason: &'static str,
    },
    /// The batch does not begin where the log ends.
    #[error("the log ends at {expected}, the batch begins at {found}")]
    OutOfSequence {
        /// The log's end.
        expected: Offset,
        /// The batch's base offset.
        found: Offset,
    },
    /// The batch's leader epoch is either newer than the leader epoch in which the follower fetched
    /// it (KAFKA-18723), or older than the latest epoch in the log.
    #[error(
        "a batch of leader epoch {batch} cannot follow epoch {last} while the current epoch is {current}"
    )]
    WrongEpoch {
        /// The batch's leader epoch.
        batch: LeaderEpoch,
        /// The last epoch of the log.
        last: LeaderEpoch,
        /// The epoch the append was made under.
        current: LeaderEpoch,
    },
    /// The producer skipped or repeated a sequence.
    #[error("sequence {found} where {expected} was expected")]
    OutOfOrderSequence {
        /// The expected sequence.
        expected: Sequence,
        /// The batch's first sequence.
        found: Sequence,
    },
    /// A transactional batch has a sequence that its producer has already used, and is not a retry
    /// of a batch in the open transaction.
    #[error(
        "sequence {found} was already used; abort the transaction and get a new producer epoch"
    )]
    ReusedSequence {
        /// The batch's first sequence.
        found: Sequence,
    },
    /// A newer incarnation of the producer has written.
    #[error("producer epoch {found} is older than {current}")]
    InvalidProducerEpoch {
        /// The newest epoch seen.
        current: ProducerEpoch,
        /// The batch's producer epoch.
        found: ProducerEpoch,
    },
    /// The marker is from a transaction coordinator that has since been replaced.
    #[error("coordinator epoch {found} is older than {current}")]
    CoordinatorFenced {
        /// The newest epoch seen.
        current: i32,
        /// The marker's coordinator epoch.
        found: i32,
    },
    /// The batch is not transactional, but its producer has an open transaction.
    #[error("the producer has an open transaction and the batch is not part of it")]
    InvalidTransactionState,
    /// The batch cannot be checked against its producer's state until the log is repaired.
    #[error("the producer state is incomplete until the log is repaired")]
    AwaitsRepair,
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
}

/// Why a read failed.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// The offset is below the log's start or above its end.
    #[error("offset {offset} is outside of [{start}, {end}]")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log's start.
        start: Offset,
        /// The log's end.
        end: Offset,
    },
    /// The data on disk is corrupt and is not returned.
    #[error("the log is damaged at offset {offset}")]
    Corrupt {
        /// The first offset that cannot be read.
        offset: Offset,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
}

/// Why a log could not be opened, truncated or maintained.
#[derive(Clone, Debug, Error)]
pub enum LogError {
    /// The offset is outside of what the operation allows.
    #[error("offset {offset} is outside of [{start}, {end}]")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The lowest offset that the operation allows.
        start: Offset,
        /// The highest offset that the operation allows.
        end: Offset,
    },
    /// A newer version of Kuorum wrote one of the log's files.
    #[error("{file} has version {version}, but only versions up to {known} are supported")]
    NewerVersion {
        /// The file.
        file: String,
        /// The file's format version.
        version: u16,
        /// The newest supported version.
        known: u16,
    },
    /// The data on disk is corrupt.
    #[error("the log is damaged at offset {offset}")]
    Corrupt {
        /// The first offset that cannot be read.
        offset: Offset,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
}

impl From<&AppendError> for ErrorCode {
    fn from(error: &AppendError) -> Self {
        match error {
            AppendError::TooLarge { .. } => Self::MessageTooLarge,
            AppendError::LargerThanSegment { .. } => Self::RecordListTooLarge,
            AppendError::Corrupt { .. } => Self::CorruptMessage,
            // These errors are internal to replication. No client can cause them.
            AppendError::OutOfSequence { .. } | AppendError::WrongEpoch { .. } => {
                Self::UnknownServerError
            }
            AppendError::OutOfOrderSequence { .. } => Self::OutOfOrderSequenceNumber,
            AppendError::ReusedSequence { .. } => Self::UnknownProducerId,
            AppendError::InvalidProducerEpoch { .. } => Self::InvalidProducerEpoch,
            AppendError::CoordinatorFenced { .. } => Self::TransactionCoordinatorFenced,
            AppendError::InvalidTransactionState => Self::InvalidTxnState,
            AppendError::AwaitsRepair | AppendError::Storage(_) => Self::KafkaStorageError,
        }
    }
}

impl From<&ReadError> for ErrorCode {
    fn from(error: &ReadError) -> Self {
        match error {
            ReadError::OutOfRange { .. } => Self::OffsetOutOfRange,
            ReadError::Corrupt { .. } => Self::CorruptMessage,
            ReadError::Storage(_) => Self::KafkaStorageError,
        }
    }
}

impl From<&LogError> for ErrorCode {
    fn from(error: &LogError) -> Self {
        match error {
            LogError::OutOfRange { .. } => Self::OffsetOutOfRange,
            LogError::Corrupt { .. } => Self::CorruptMessage,
            LogError::NewerVersion { .. } | LogError::Storage(_) => Self::KafkaStorageError,
        }
    }
}

impl From<ReadError> for LogError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OutOfRange { offset, start, end } => Self::OutOfRange { offset, start, end },
            ReadError::Corrupt { offset } => Self::Corrupt { offset },
            ReadError::Storage(failure) => Self::Storage(failure),
        }
    }
}
