//! The errors that the client returns to applications.
//!
//! Invariant: every producer error says whether the record may have been written anyway.

use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::ErrorCode;
use kuorum_protocol::record::RecordError;
use kuorum_transport::{CallError, Instant};
use thiserror::Error;

use crate::config::ConfigError;

/// A timeout is taken as a sign that a broker is down only if the client waited at least this long.
const MIN_CONCLUSIVE_WAIT: Duration = Duration::from_secs(1);

/// A failed request to the cluster.
///
/// ```
/// # use kuorum_client::*;
/// let error = ClientError::NoLeader { topic: "payments".into(), partition: 0 };
/// assert!(error.is_retriable());
/// ```
#[derive(Clone, Debug, Error)]
pub enum ClientError {
    /// No broker responded in time. The message includes the last failure.
    #[error("{}{last}",
        if .waited.is_zero() { String::new() } else { format!("no broker answered within {waited:.1?}: ") })]
    Unreachable {
        /// How long the client tried.
        waited: Duration,
        /// The last failure.
        last: String,
    },
    /// The topic does not exist.
    #[error("topic {0} does not exist; check its name, or create it")]
    UnknownTopic(String),
    /// The topic has no partition with this number.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The requested partition.
        partition: i32,
    },
    /// A partition has no leader at the moment.
    #[error("partition {topic}-{partition} has no leader")]
    NoLeader {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// The broker and this client have no version of an API in common.
    #[error("broker {broker} and this client have no version of {api} in common")]
    UnsupportedApi {
        /// The name of the API.
        api: &'static str,
        /// The broker id.
        broker: i32,
    },
    /// The broker returned an error code.
    #[error("{doing}: {}{}", .code.name(),
        if .message.is_empty() { String::new() } else { format!(" ({message})") })]
    Refused {
        /// The operation that failed.
        doing: String,
        /// The error code.
        code: ErrorCode,
        /// The error message, or empty if there is none.
        message: String,
    },
    /// The connection failed.
    #[error(transparent)]
    Call(CallError),
    /// A login or a certificate was rejected, the listener expects another `security.protocol`, or
    /// the security settings cannot be used. The request was not sent, and is not retried.
    #[error("{0}")]
    Authentication(String),
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> Self {
        match error {
            error if !error.is_authentication_failure() => Self::Call(error),
            CallError::Connect(cause) => Self::Authentication(cause.to_string()),
            CallError::Decode(cause) => Self::Authentication(cause.to_string()),
            error => Self::Authentication(error.to_string()),
        }
    }
}

/// Returns whether the code means that the ACLs do not allow the request.
pub(crate) fn is_unauthorized(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

impl ClientError {
    /// Builds a retriable error for a connection that could not be opened.
    pub(crate) fn cannot_connect(why: impl std::fmt::Display) -> Self {
        let cause = std::io::Error::other(why.to_string());
        Self::Call(CallError::Connect(Arc::new(cause)))
    }

    /// Builds the error for a topic whose metadata has a non-retriable error code.
    pub(crate) fn unusable_topic(topic: &str, code: ErrorCode) -> Self {
        Self::Refused {
            doing: format!("metadata of {topic}"),
            code,
            message: match is_unauthorized(code) {
                true => format!("not authorized to access topic {topic}"),
                false => "the topic cannot be used".to_owned(),
            },
        }
    }

    /// Returns whether authentication or authorization failed.
    pub fn is_access_denied(&self) -> bool {
        match self {
            Self::Authentication(_) => true,
            Self::Refused { code, .. } => is_unauthorized(*code),
            _ => false,
        }
    }

    /// If this is an `Unreachable` error, sets the waiting time that it reports to the total time
    /// since `begin`, so that the time covers all attempts and not just the last one.
    pub(crate) fn after(self, begin: Instant) -> Self {
        match self {
            Self::Unreachable { waited, last } if !waited.is_zero() => Self::Unreachable {
                waited: begin.elapsed(),
                last,
            },
            error => error,
        }
    }

    /// Chooses which error to report after retries. This is normally `self`, the last attempt's
    /// error. But if the last attempt timed out too quickly for any broker to respond, its error
    /// says nothing useful, so the previous attempt's error (`before`) is returned.
    pub(crate) fn or_earlier(self, before: Option<Self>) -> Self {
        match (self, before) {
            (Self::Unreachable { waited, .. }, Some(before)) if waited < MIN_CONCLUSIVE_WAIT => {
                before
            }
            (error, _) => error,
        }
    }

    /// Returns whether a retry may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::NoLeader { .. } => true,
            Self::Call(error) => !matches!(error, CallError::Encode(_)),
            Self::Refused { code, .. } => code.is_retriable(),
            Self::UnknownTopic(_)
            | Self::UnknownPartition { .. }
            | Self::UnsupportedApi { .. }
            | Self::Authentication(_) => false,
        }
    }
}

/// Why a record was not acknowledged.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(delivery: Delivery) -> Result<(), ordered::BoxError> {
/// match delivery.await {
///     Ok(stored) => println!("stored at offset {}", stored.offset),
///     Err(error) if error.possibly_persisted() => println!("resend with the same event id"),
///     Err(error) => println!("not written: {error}"),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Error)]
pub enum ProduceError {
    /// The record is larger than `max.request.size` or `buffer.memory` allows. Nothing was sent.
    #[error(
        "the record takes {size} bytes and {limit} are allowed: \
         make it smaller, or raise max.request.size and buffer.memory"
    )]
    RecordTooLarge {
        /// The record's size as a single-record batch.
        size: usize,
        /// The limit it exceeds.
        limit: usize,
    },
    /// `buffer.memory` stayed full for `max.block.ms`. Nothing was sent.
    #[error(
        "the buffer has been full for {0:.1?}: \
         send more slowly, or raise buffer.memory or max.block.ms"
    )]
    BufferFull(Duration),
    /// The topic's metadata was not available within `max.block.ms`. Nothing was sent.
    #[error("the partitions of {topic} are not known after {waited:.1?}: {reason}")]
    NoMetadata {
        /// The topic.
        topic: String,
        /// How long the producer waited.
        waited: Duration,
        /// The last failure.
        reason: String,
    },
    /// The record names a partition the topic does not have. Nothing was sent.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// `delivery.timeout.ms` expired.
    #[error("not acknowledged in time (the record {}; last: {last})",
        if *.possibly_persisted { "may be in the log" } else { "is not in the log" })]
    Timeout {
        /// Whether the record may have been written anyway.
        possibly_persisted: bool,
        /// The last failure.
        last: String,
    },
    /// The batch failed with a non-retriable error, or ran out of retries.
    #[error("{}: {message}{}{}", .code.name(), remedy(*.code),
        if *.possibly_persisted { " (the record may be in the log)" } else { "" })]
    Refused {
        /// The error code.
        code: ErrorCode,
        /// The error message.
        message: String,
        /// Whether one of the attempts may have written the record.
        possibly_persisted: bool,
    },
    /// The broker rejected the batch because of another record in it.
    #[error("the batch was rejected because of another record in it")]
    InvalidNeighbour,
    /// The producer was fenced: its id or epoch is no longer accepted, and it cannot continue.
    #[error("the producer is fenced: {0}")]
    Fenced(String),
    /// The producer was closed or dropped before the record was acknowledged.
    #[error("the producer was closed")]
    Closed,
    /// No connection could be opened, for one of the reasons listed under
    /// [`ClientError::Authentication`].
    #[error("{reason}{}", if *.possibly_persisted { " (the record may be in the log)" } else { "" })]
    Authentication {
        /// The cause.
        reason: String,
        /// Whether an attempt on an earlier connection may have written the record.
        possibly_persisted: bool,
    },
}

/// Returns advice to append to the message of a "too large" error. The producer normally splits an
/// oversized batch by itself, but cannot if an earlier attempt may have written the whole batch.
fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::MessageTooLarge => {
            "; keep records and batch.size below the topic's max.message.bytes, or raise that"
        }
        ErrorCode::RecordListTooLarge => "; lower batch.size, or raise the topic's segment.bytes",
        _ => "",
    }
}

impl ProduceError {
    /// Converts a `ClientError` that is a broker's error code or an authentication failure. Returns
    /// `None` for any other error.
    pub(crate) fn rejected(error: &ClientError, possibly_persisted: bool) -> Option<Self> {
        match error.clone() {
            ClientError::Refused { code, message, .. } => Some(Self::Refused {
                code,
                message,
                possibly_persisted,
            }),
            ClientError::Authentication(reason) => Some(Self::Authentication {
                reason,
                possibly_persisted,
            }),
            _ => None,
        }
    }

    /// Returns whether the record may be in the log although it was not acknowledged.
    pub fn possibly_persisted(&self) -> bool {
        match self {
            Self::Timeout {
                possibly_persisted, ..
            }
            | Self::Refused {
                possibly_persisted, ..
            }
            | Self::Authentication {
                possibly_persisted, ..
            } => *possibly_persisted,
            Self::Fenced(_) | Self::Closed => true,
            Self::RecordTooLarge { .. }
            | Self::BufferFull(_)
            | Self::NoMetadata { .. }
            | Self::UnknownPartition { .. }
            | Self::InvalidNeighbour => false,
        }
    }
}

/// A failure of a transaction or of its producer.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(mut producer: TransactionalProducer) -> Result<(), ordered::BoxError> {
/// # let transaction = producer.begin().await?;
/// match transaction.commit().await {
///     Err(TransactionError::Abortable(why)) => println!("do the work again: {why}"),
///     Err(TransactionError::Unknown(_)) => producer.outcome().await?,
///     outcome => outcome?,
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction will never commit. The producer can begin a new one and redo the work.
    #[error("the transaction will not commit: {0}")]
    Abortable(String),
    /// The outcome of the commit was not known in time. Call [`TransactionalProducer::outcome`] to
    /// keep waiting for it.
    ///
    /// [`TransactionalProducer::outcome`]: crate::TransactionalProducer::outcome
    #[error("it is not known yet whether the transaction committed: {0}")]
    Unknown(String),
    /// The producer cannot be used any more. Create a new one with [`TransactionalProducer::new`],
    /// which aborts any transaction that this one left open.
    ///
    /// [`TransactionalProducer::new`]: crate::TransactionalProducer::new
    #[error("the producer has failed and must be recreated: {reason}{}",
        if *.possibly_committed { " (its last transaction may still have committed)" } else { "" })]
    Fatal {
        /// The cause.
        reason: String,
        /// Whether an earlier commit request that got no response may have succeeded.
        possibly_committed: bool,
    },
    /// The transaction coordinator did not respond in time. No transaction was started.
    #[error("no transaction can begin yet: {0}")]
    Unavailable(String),
    /// The settings contradict each other.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// Lets an application use `?` on an awaited `Delivery` inside a transaction. This only converts
/// the error: the producer has already marked the transaction as failed.
impl From<ProduceError> for TransactionError {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Fenced(_)
            | ProduceError::Closed
            | ProduceError::Authentication { .. } => Self::Fatal {
                reason: error.to_string(),
                possibly_committed: false,
            },
            error => Self::Abortable(error.to_string()),
        }
    }
}

/// An error that the consumer cannot recover from by itself.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(mut consumer: Consumer) -> Result<(), ordered::BoxError> {
/// match consumer.poll(std::time::Duration::from_secs(1)).await {
///     Err(ConsumeError::LogTruncation { topic, partition, end_offset, .. }) => {
///         consumer.seek(&TopicPartition::new(topic, partition), StartAt::Offset(end_offset))?;
///     }
///     records => println!("{} records", records?.len()),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Error)]
pub enum ConsumeError {
    /// The position is not in the log and `auto.offset.reset` is `none`.
    #[error("offset {offset} of {topic}-{partition} is not in the log")]
    OffsetOutOfRange {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The position.
        offset: i64,
    },
    /// An unclean election truncated records that were already consumed, and `auto.offset.reset` is
    /// `none`.
    #[error(
        "{topic}-{partition} was truncated to offset {end_offset}, below the position {offset}"
    )]
    LogTruncation {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The position.
        offset: i64,
        /// The offset at which the log diverges from what was consumed.
        end_offset: i64,
    },
    /// The topic was deleted and recreated, and `auto.offset.reset` is `none`. Call `seek` to read
    /// the new topic.
    #[error(
        "topic {topic} was deleted and created again, so offset {offset} of partition {partition} \
         is not in its log; read the new topic from its beginning"
    )]
    TopicRecreated {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The position in the deleted topic.
        offset: i64,
    },
    /// The broker sent bytes that are not valid batches.
    #[error("{topic}-{partition} at offset {offset}: {reason}; check the broker, or seek past it")]
    Corrupt {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The position.
        offset: i64,
        /// A description of the corruption.
        reason: String,
    },
    /// The group has no committed offset for a partition, and `auto.offset.reset` is `none`.
    #[error("the group has no committed offset for {topic}-{partition}")]
    NoCommittedOffset {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// No partitions are assigned.
    #[error("no partition is assigned")]
    NothingAssigned,
    /// The partition is not assigned.
    #[error("{topic}-{partition} is not assigned")]
    NotAssigned {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Builds the `Corrupt` error for a batch that cannot be decoded.
pub(crate) fn corrupt(
    topic: &str,
    partition: i32,
    offset: i64,
    error: &RecordError,
) -> ConsumeError {
    ConsumeError::Corrupt {
        topic: topic.to_owned(),
        partition,
        offset,
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_error_beats_a_very_short_timeout() {
        let unreachable = |millis| ClientError::Unreachable {
            waited: Duration::from_millis(millis),
            last: "refused".to_owned(),
        };
        let unknown = || ClientError::UnknownTopic("payments".to_owned());
        for (error, before, said) in [
            (
                unreachable(3),
                Some(unknown()),
                "topic payments does not exist; check its name, or create it",
            ),
            (
                unreachable(3),
                None,
                "no broker answered within 3.0ms: refused",
            ),
            (
                unreachable(9_000),
                Some(unknown()),
                "no broker answered within 9.0s: refused",
            ),
        ] {
            assert_eq!(error.or_earlier(before).to_string(), said);
        }
    }
}
