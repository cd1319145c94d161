//! What can go wrong for an application, and what it may conclude.
//! Law: an error of the producer says whether the record may be in the log all the same.

use std::time::Duration;

use kuorum_protocol::ErrorCode;
use kuorum_protocol::record::RecordError;
use kuorum_transport::{CallError, Instant};
use thiserror::Error;

use crate::config::ConfigError;

/// A broker that had less time than this may well be alive.
const TIME_TO_ANSWER: Duration = Duration::from_secs(1);

/// Why the cluster could not be asked.
///
/// ```
/// # use kuorum_client::*;
/// let error = ClientError::NoLeader { topic: "payments".into(), partition: 0 };
/// assert!(error.is_retriable());
/// ```
#[derive(Clone, Debug, Error)]
pub enum ClientError {
    /// Nobody answered in time. The display names the last thing that went wrong.
    #[error("{}{last}",
        if .waited.is_zero() { String::new() } else { format!("no broker answered within {waited:.1?}: ") })]
    Unreachable {
        /// How long was tried.
        waited: Duration,
        /// The last failure.
        last: String,
    },
    /// The topic does not exist.
    #[error("topic {0} does not exist; check its name, or create it")]
    UnknownTopic(String),
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The partition asked for.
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
    /// The broker speaks no version of an API that this client speaks.
    #[error("broker {broker} serves no version of {api} that this client knows")]
    UnsupportedApi {
        /// Which API.
        api: &'static str,
        /// Which broker.
        broker: i32,
    },
    /// The broker refused.
    #[error("{doing}: {}{}", .code.name(),
        if .message.is_empty() { String::new() } else { format!(" ({message})") })]
    Refused {
        /// What was asked.
        doing: String,
        /// Why, as a code.
        code: ErrorCode,
        /// Why, in words; empty if nothing more is known.
        message: String,
    },
    /// The connection failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl ClientError {
    /// The same after all that was tried since `begin`, of which the last question had only a
    /// share.
    pub(crate) fn after(self, begin: Instant) -> Self {
        match self {
            Self::Unreachable { waited, last } if !waited.is_zero() => Self::Unreachable {
                waited: begin.elapsed(),
                last,
            },
            error => error,
        }
    }

    /// What was found before, if nobody had the time to answer since.
    pub(crate) fn or_before(self, before: Option<Self>) -> Self {
        match (self, before) {
            (Self::Unreachable { waited, .. }, Some(before)) if waited < TIME_TO_ANSWER => before,
            (error, _) => error,
        }
    }

    /// Whether the same thing may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::NoLeader { .. } => true,
            Self::Call(error) => !matches!(error, CallError::Encode(_)),
            Self::Refused { code, .. } => code.is_retriable(),
            Self::UnknownTopic(_) | Self::UnknownPartition { .. } | Self::UnsupportedApi { .. } => {
                false
            }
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
        /// Its size as a batch of its own.
        size: usize,
        /// The limit it exceeds.
        limit: usize,
    },
    /// `max.block.ms` went by while `buffer.memory` was full. Nothing was sent.
    #[error(
        "the buffer has been full for {0:.1?}: \
         send more slowly, or raise buffer.memory or max.block.ms"
    )]
    BufferFull(Duration),
    /// `max.block.ms` went by before the topic's partitions were known. Nothing was sent.
    #[error("the partitions of {topic} are not known after {waited:.1?}: {reason}")]
    NoMetadata {
        /// The topic.
        topic: String,
        /// How long was waited.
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
    /// `delivery.timeout.ms` went by.
    #[error("not acknowledged in time (the record {}; last: {last})",
        if *.possibly_persisted { "may be in the log" } else { "is not in the log" })]
    Timeout {
        /// Whether the record may be in the log all the same.
        possibly_persisted: bool,
        /// The last failure.
        last: String,
    },
    /// The broker refused the batch for good.
    #[error("{}: {message}{}{}", .code.name(), remedy(*.code),
        if *.possibly_persisted { " (the record may be in the log)" } else { "" })]
    Refused {
        /// Why, as a code.
        code: ErrorCode,
        /// Why, in words.
        message: String,
        /// Whether an earlier try may have brought the record into the log.
        possibly_persisted: bool,
    },
    /// Another record of the same batch was refused, and this one with it.
    #[error("part of a batch in which other records were refused")]
    InvalidNeighbour,
    /// The producer cannot go on: its identity is no longer accepted.
    #[error("the producer's identity is no longer accepted: {0}")]
    Fenced(String),
    /// The producer was closed or dropped before the record was acknowledged.
    #[error("the producer was closed")]
    Closed,
}

/// A batch that is too large is split, unless an earlier try may have written it whole.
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
    /// Whether the record may be in the log although it was not acknowledged.
    pub fn possibly_persisted(&self) -> bool {
        match self {
            Self::Timeout {
                possibly_persisted, ..
            }
            | Self::Refused {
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

/// What became of a transaction, or of its producer.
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
    /// Nothing of the transaction counts, now or ever. Its producer can begin another one and do
    /// the work again.
    #[error("nothing of the transaction counts: {0}")]
    Abortable(String),
    /// Nobody has said in time whether the transaction counts. [`TransactionalProducer::outcome`]
    /// asks again.
    ///
    /// [`TransactionalProducer::outcome`]: crate::TransactionalProducer::outcome
    #[error("it is not known yet whether the transaction counts: {0}")]
    Unknown(String),
    /// The producer can do nothing more. [`TransactionalProducer::new`] makes another one, which
    /// aborts what this one has left open.
    ///
    /// [`TransactionalProducer::new`]: crate::TransactionalProducer::new
    #[error("the producer can do nothing more: {reason}{}",
        if *.possibly_committed { " (its last transaction may count all the same)" } else { "" })]
    Fatal {
        /// Why.
        reason: String,
        /// Whether a commit that was never answered may have come first.
        possibly_committed: bool,
    },
    /// Nobody who could begin a transaction has answered in time. None was begun.
    #[error("no transaction can begin yet: {0}")]
    Unavailable(String),
    /// The settings contradict each other.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// For a record whose outcome was waited for. The transaction has taken note of it already.
impl From<ProduceError> for TransactionError {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Fenced(_) | ProduceError::Closed => Self::Fatal {
                reason: error.to_string(),
                possibly_committed: false,
            },
            error => Self::Abortable(error.to_string()),
        }
    }
}

/// Why a consumer cannot go on by itself.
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
    /// Records that were consumed are no longer in the log, after an unclean election, and
    /// `auto.offset.reset` is `none`.
    #[error("{topic}-{partition} was cut to offset {end_offset} below the position {offset}")]
    LogTruncation {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The position.
        offset: i64,
        /// Where the log that was consumed ends now.
        end_offset: i64,
    },
    /// The topic was deleted and created again, and `auto.offset.reset` is `none`. After a `seek`
    /// the new topic is read.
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
        /// What is wrong.
        reason: String,
    },
    /// The group has committed nothing of a partition and `auto.offset.reset` is `none`.
    #[error("the group has committed no offset of {topic}-{partition}")]
    NoCommittedOffset {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// Nothing is assigned.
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
    /// The cluster could not be asked.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Words for a batch that cannot be read.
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
    fn who_had_no_time_to_answer_says_less_than_what_was_found_before() {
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
            assert_eq!(error.or_before(before).to_string(), said);
        }
    }
}
