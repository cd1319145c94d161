//! Errors of deduplication stores.
//!
//! Invariant: after any error, the application's writes for an event (its effect) and the event's
//! id are either both stored or both absent. Repeating the call is therefore safe, and its result
//! shows whether the failed call had stored them.

use thiserror::Error;

use super::{BoxError, EventIdError};
use crate::consumer::TopicPartition;
use crate::error::ConsumeError;

/// An error from applying an effect.
///
/// Nothing was stored, unless the store became unreachable during the commit, in which case
/// everything may have been. Retrying is safe in both cases.
///
/// ```
/// # use kuorum_client::*;
/// fn may_pass_by_itself(error: &DedupError) -> bool {
///     matches!(error, DedupError::Busy(_) | DedupError::Unreachable(_))
/// }
/// ```
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DedupError {
    /// The effect returned an error.
    #[error("the effect failed: {0}")]
    Effect(#[source] BoxError),
    /// The record has no valid event id. Trying again does not help.
    #[error(transparent)]
    EventId(#[from] EventIdError),
    /// The effect panicked.
    #[error("the effect panicked: {0}; it was rolled back, so fix it and process the event again")]
    Panicked(String),
    /// The disk is full, or the store has reached its quota.
    #[error("the store is full: {0}; free some space, then handle the event again")]
    Full(#[source] BoxError),
    /// The connection to the store broke or could not be opened.
    #[error("the store cannot be reached: {0}")]
    Unreachable(#[source] BoxError),
    /// The operation timed out or conflicted with other transactions.
    #[error("the store is busy: {0}")]
    Busy(#[source] BoxError),
    /// The record's offset is below the position stored for its partition, but the store does not
    /// know its event id. The id may have expired, so the record may or may not have been processed
    /// already.
    #[error(
        "{partition} is done up to {position}, but the event id of record {offset} is not known: \
         the ids expired before the records were redelivered, or records are not processed in order \
         (then Source::Group is right), or the log has changed (then resume or forget_position)"
    )]
    Behind {
        /// The partition.
        partition: TopicPartition,
        /// The record's offset.
        offset: i64,
        /// The stored position: the next expected offset.
        position: i64,
    },
    /// A newer version of this library has written the store.
    #[error(
        "the store has format {found} and this version knows {known}: \
         update this program, or give it a store of its own"
    )]
    Newer {
        /// The store's format.
        found: i64,
        /// The newest format that this library supports.
        known: i64,
    },
    /// A key or value exceeds the size that the store can safely hold.
    #[error("a value of {size} bytes is too large for the store: {limit} is the limit")]
    TooLarge {
        /// The size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A topic cannot be read from the saved positions.
    #[error(transparent)]
    Consume(ConsumeError),
    /// Any other error from the store.
    #[error("the store failed: {0}")]
    Store(#[source] BoxError),
}

impl DedupError {
    /// Converts an error returned by the application's closure that processes an event. An error
    /// that comes from the deduplication store, such as a full disk or a lost connection, keeps its
    /// specific variant. Any other error becomes `Effect`.
    pub(super) fn of_effect(error: BoxError) -> Self {
        let error = match error.downcast::<Self>() {
            Ok(known) => return *known,
            Err(error) => error,
        };
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        let error = match error.downcast::<sqlx::Error>() {
            Ok(error) => match Self::from(*error) {
                // A SQL error that is not recognized as a full disk, a lost connection or a
                // conflict comes from the application's own statement, so do not report it as a
                // failure of the store.
                Self::Store(error) => error,
                known => return known,
            },
            Err(error) => error,
        };
        Self::Effect(error)
    }
}
