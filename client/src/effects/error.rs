//! Why an effect did not happen.
//! Law: whatever is said here, the effect and its event id are both kept or both not. The same call
//! again finds out.

use thiserror::Error;

use super::{BoxError, EventIdError};
use crate::consumer::TopicPartition;
use crate::error::ConsumeError;

/// Why an effect did not happen. Nothing of it is kept, unless the store was lost while the
/// transaction ended: then all of it may be. Calling again is right in both cases.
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
    /// The effect itself says so.
    #[error("the effect failed: {0}")]
    Effect(#[source] BoxError),
    /// The record has no valid event id. Trying again does not help.
    #[error(transparent)]
    EventId(#[from] EventIdError),
    /// The effect panicked.
    #[error("the effect panicked: {0}; it was rolled back, so fix it and process the event again")]
    Panicked(String),
    /// The disk, or what the store may take of it, is full.
    #[error("the store is full: {0}; free some space, then handle the event again")]
    Full(#[source] BoxError),
    /// The connection to the store broke, or there is none.
    #[error("the store cannot be reached: {0}")]
    Unreachable(#[source] BoxError),
    /// Others held what was needed for too long.
    #[error("the store is busy: {0}")]
    Busy(#[source] BoxError),
    /// The record lies before the position of its partition and its event id is not known: it might
    /// have been done.
    #[error(
        "{partition} is done up to {position}, but the event id of record {offset} is not known: \
         ids are kept for less time than records are read again, or records are not worked on in order \
         (then Source::Group is right), or the log has changed (then resume or forget_position)"
    )]
    Behind {
        /// The partition.
        partition: TopicPartition,
        /// The record.
        offset: i64,
        /// What should come next.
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
        /// The newest one known.
        known: i64,
    },
    /// A value is larger than the store keeps safely.
    #[error("a value of {size} bytes is too large for the store: {limit} is the limit")]
    TooLarge {
        /// Its size.
        size: usize,
        /// The largest.
        limit: usize,
    },
    /// A topic cannot be read from the saved positions.
    #[error(transparent)]
    Consume(ConsumeError),
    /// Anything else that the store says.
    #[error("the store failed: {0}")]
    Store(#[source] BoxError),
}

impl DedupError {
    /// What an effect returned. The store's own troubles are told apart there, too.
    pub(super) fn of_effect(error: BoxError) -> Self {
        let error = match error.downcast::<Self>() {
            Ok(known) => return *known,
            Err(error) => error,
        };
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        let error = match error.downcast::<sqlx::Error>() {
            Ok(error) => match Self::from(*error) {
                // What the effect asked for was wrong, and not the store.
                Self::Store(error) => error,
                known => return known,
            },
            Err(error) => error,
        };
        Self::Effect(error)
    }
}
