//! Validates a produced batch before the broker appends it.
//!
//! Invariant: the checks have no side effects and run in Kafka's order, so a batch with several
//! faults gets the error that clients expect.

use thiserror::Error;

use super::batch::{BatchError, BatchView, MAGIC, MAGIC_OFFSET};
use super::compression::{
    Codec, Compression, CompressionError, DecompressLimit, check_client_compatibility,
};
use super::record::{MIN_RECORD_SIZE, RecordError, RecordHeads};
use crate::error_code::ErrorCode;
use crate::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// Which timestamp a topic stores (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    /// The timestamp set by the producer.
    #[default]
    CreateTime,
    /// The leader's time at append.
    LogAppendTime,
}

/// The limits that the topic's config and the request place on a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceLimits {
    /// `max.message.bytes`: the maximum size of a batch after compression.
    pub max_message_bytes: usize,
    /// The version of the Produce request. Batches compressed with zstd are accepted only from
    /// version 7 on (KIP-110).
    pub produce_version: i16,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// The current wall-clock time.
    pub now: Timestamp,
    /// `message.timestamp.before.max.ms`: how old a record may be.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far in the future a timestamp may be.
    pub timestamp_after_max_ms: i64,
    /// `cleanup.policy` contains `compact`: every record needs a key.
    pub compacted: bool,
    /// The limit on the decompressed size of a batch.
    pub decompress: DecompressLimit,
    /// `compression.type`: the codec that batches are stored with. `None` keeps the producer's
    /// codec.
    pub compression: Option<Compression>,
}

impl Default for ProduceLimits {
    /// Returns Kafka's default limits. `now` is set to `i64::MAX`, so that no record timestamp
    /// counts as too far in the future.
    fn default() -> Self {
        Self {
            max_message_bytes: 1_048_588,
            produce_version: i16::MAX,
            timestamp_type: TimestampType::CreateTime,
            now: Timestamp(i64::MAX),
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compacted: false,
            decompress: DecompressLimit::PRODUCED,
            compression: None,
        }
    }
}

impl ProduceLimits {
    /// Returns the compression to convert `batch` to, or `None` if it can be stored as it is. A
    /// batch that already uses the topic's codec is not recompressed, even if its compression level
    /// differs.
    pub fn recompresses(&self, batch: &BatchView<'_>) -> Option<Compression> {
        self.compression
            .filter(|to| to.codec != batch.compression())
    }
}

/// The maximum number of invalid records listed in an error.
const MAX_RECORD_ERRORS: usize = 1_000;

/// A batch that passed validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Produced<'a> {
    /// The batch.
    pub batch: BatchView<'a>,
    /// The highest timestamp among the records, which may differ from the one in the batch header.
    /// Never below `Timestamp::NONE` (−1).
    pub max_timestamp: Timestamp,
    /// The uncompressed size of the records, in bytes.
    pub records_size: usize,
}

/// Why a produced batch was rejected. The `Display` text is sent to the producer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidBatch {
    /// The data does not contain a complete batch.
    #[error("the request contains no complete record batch for this partition")]
    NoBatch,
    /// The batch's magic byte (its format version) is not 2. For a value above 2, Kafka returns
    /// CORRUPT_MESSAGE, which makes producers retry. Kuorum does not treat that case as corruption,
    /// because a retry would not help.
    #[error("record format {0} is not accepted: format 2 is needed")]
    Magic(i8),
    /// Bytes follow the batch.
    #[error("a request must contain exactly one record batch per partition")]
    SeveralBatches,
    /// The data is not a batch, or was damaged in transit. The producer may retry.
    #[error("the record batch is corrupt: {0}")]
    Corrupt(&'static str),
    /// The batch uses zstd, but the request version is too old for it.
    #[error("zstd needs version 7 or later of the Produce request")]
    ZstdTooOld,
    /// The codec id is not recognized.
    #[error("unknown compression codec {0}")]
    UnknownCodec(u8),
    /// The base offset is not 0. Only the log assigns offsets.
    #[error("the base offset is {0} and must be 0")]
    BaseOffset(i64),
    /// The batch is larger than the topic allows.
    #[error("the record batch has {size} bytes and max.message.bytes is {max}")]
    TooLarge {
        /// The batch size, in bytes.
        size: usize,
        /// The topic's limit.
        max: usize,
    },
    /// The batch fits as produced, but is too large after recompression to the topic's
    /// `compression.type`.
    #[error(
        "the record batch exceeds max.message.bytes ({max}) after recompression \
         to the topic's compression.type ({codec})"
    )]
    TooLargeCompressed {
        /// The topic's codec.
        codec: Codec,
        /// The topic's limit.
        max: usize,
    },
    /// The header's record count is invalid or inconsistent with its last offset delta.
    #[error("the header claims {count} records and a last offset delta of {last_offset_delta}")]
    Count {
        /// The claimed number of records.
        count: i32,
        /// The claimed last offset delta.
        last_offset_delta: i32,
    },
    /// The batch is a control batch, which only brokers may write.
    #[error("a client may not write control batches")]
    Control,
    /// The producer id is below −1, or a valid producer id has a negative epoch.
    #[error("invalid combination of producer id {0} and epoch {1}")]
    Producer(ProducerId, ProducerEpoch),
    /// The batch has a producer id but no sequence number.
    #[error("a batch with producer id {0} needs a sequence")]
    NoSequence(ProducerId),
    /// The batch has the LogAppendTime flag, which only the broker may set.
    #[error("a client may not set LogAppendTime")]
    LogAppendTime,
    /// A record is malformed.
    #[error("{0}")]
    Records(RecordError),
    /// A record's offset delta differs from its index in the batch.
    #[error("record {index} has the offset delta {found}")]
    OffsetDelta {
        /// The record's index.
        index: i32,
        /// The record's offset delta.
        found: i32,
    },
    /// Timestamps outside what the topic allows.
    #[error("timestamps of {} records are outside the range the topic allows", .indexes.len())]
    TimestampOutOfRange {
        /// The indexes of the invalid records, up to 1,000.
        indexes: Vec<i32>,
    },
    /// The topic is compacted, and some records have no key.
    #[error("the topic is compacted, and needs a key for each record; records without one: {}", .indexes.len())]
    KeyMissing {
        /// The indexes of the invalid records, up to 1,000.
        indexes: Vec<i32>,
    },
}

impl InvalidBatch {
    /// Returns the indexes of the records that caused the error, if any (`record_errors`, KIP-467).
    pub fn record_errors(&self) -> &[i32] {
        match self {
            Self::TimestampOutOfRange { indexes } | Self::KeyMissing { indexes } => indexes,
            _ => &[],
        }
    }

    /// Whether the batch exceeded the decompression limit.
    pub fn is_decompressed_too_large(&self) -> bool {
        let Self::Records(RecordError::Compression(error)) = self else {
            return false;
        };
        matches!(error, CompressionError::TooLarge { .. })
    }
}

impl From<&InvalidBatch> for ErrorCode {
    fn from(error: &InvalidBatch) -> Self {
        match error {
            InvalidBatch::Corrupt(_) => Self::CorruptMessage,
            // On MESSAGE_TOO_LARGE, producers that support KIP-126 split the batch and retry.
            InvalidBatch::TooLarge { .. }
            | InvalidBatch::TooLargeCompressed { .. }
            | InvalidBatch::Records(RecordError::Compression(CompressionError::TooLarge {
                ..
            })) => Self::MessageTooLarge,
            InvalidBatch::ZstdTooOld | InvalidBatch::UnknownCodec(_) => {
                Self::UnsupportedCompressionType
            }
            InvalidBatch::LogAppendTime | InvalidBatch::TimestampOutOfRange { .. } => {
                Self::InvalidTimestamp
            }
            InvalidBatch::Producer(id, _) if *id > ProducerId::NONE => Self::InvalidProducerEpoch,
            InvalidBatch::NoBatch
            | InvalidBatch::Magic(_)
            | InvalidBatch::SeveralBatches
            | InvalidBatch::BaseOffset(_)
            | InvalidBatch::Count { .. }
            | InvalidBatch::Control
            | InvalidBatch::Producer(..)
            | InvalidBatch::NoSequence(_)
            | InvalidBatch::Records(_)
            | InvalidBatch::OffsetDelta { .. }
            | InvalidBatch::KeyMissing { .. } => Self::InvalidRecord,
        }
    }
}

/// Validates one partition's data in a Produce request. Applies Kafka's batch and record checks,
/// but does not check leadership. Every record is parsed, even in compressed batches, so that
/// acknowledged data is always readable. The caller should write the highest timestamp found into
/// the header, as Kafka does.
///
/// # Errors
/// The first failed check, in Kafka's order.
pub fn validate_produced<'a>(
    bytes: &'a [u8],
    limits: &ProduceLimits,
) -> Result<Produced<'a>, InvalidBatch> {
    let mut budget = usize::MAX;
    validate_within(bytes, limits, &mut budget)
}

/// Validates a produced batch when several batches share one limit on their total decompressed
/// size. `budget` is the number of bytes that remain of that limit, and is reduced by what this
/// batch uses.
///
/// # Errors
///
/// As [`validate_produced`]. A batch that exceeds `budget` is reported as too large.
pub fn validate_within<'a>(
    bytes: &'a [u8],
    limits: &ProduceLimits,
    budget: &mut usize,
) -> Result<Produced<'a>, InvalidBatch> {
    let batch = exactly_one(bytes)?;
    if batch.compression() == Codec::Zstd && limits.produce_version < 7 {
        return Err(InvalidBatch::ZstdTooOld);
    }
    if batch.base_offset() != Offset::ZERO {
        return Err(InvalidBatch::BaseOffset(batch.base_offset().0));
    }
    if batch.size() > limits.max_message_bytes {
        return Err(InvalidBatch::TooLarge {
            size: batch.size(),
            max: limits.max_message_bytes,
        });
    }
    if !batch.crc_is_valid() {
        return Err(InvalidBatch::Corrupt("its CRC does not match"));
    }
    header(&batch, limits)?;
    check_client_compatibility(batch.compression(), batch.payload())
        .map_err(|error| InvalidBatch::Records(error.into()))?;
    let heads = RecordHeads::new(&batch, limits.decompress.within(*budget));
    let mut heads = heads.map_err(InvalidBatch::Records)?;
    let max_timestamp = records(&batch, limits, &mut heads);
    *budget = budget.saturating_sub(heads.decompressed_bytes());
    Ok(Produced {
        batch,
        max_timestamp: max_timestamp?,
        records_size: match batch.compression() {
            Codec::None => batch.payload().len(),
            _ => heads.decompressed_bytes(),
        },
    })
}

/// Checks that `bytes` is exactly one complete batch of format 2.
fn exactly_one(bytes: &[u8]) -> Result<BatchView<'_>, InvalidBatch> {
    if let Some(&magic) = bytes.get(MAGIC_OFFSET)
        && magic as i8 != MAGIC
    {
        return Err(InvalidBatch::Magic(magic as i8));
    }
    let batch = BatchView::parse(bytes).map_err(|error| match error {
        BatchError::Truncated { .. } => InvalidBatch::NoBatch,
        BatchError::BadMagic(magic) => InvalidBatch::Magic(magic),
        BatchError::BadLength(_) => InvalidBatch::Corrupt("its length is invalid"),
    })?;
    match batch.size() == bytes.len() {
        true => Ok(batch),
        false => Err(InvalidBatch::SeveralBatches),
    }
}

/// Checks the header: the codec, record count, control flag, producer fields and timestamp type.
fn header(batch: &BatchView<'_>, limits: &ProduceLimits) -> Result<(), InvalidBatch> {
    if let Codec::Unknown(id) = batch.compression() {
        return Err(InvalidBatch::UnknownCodec(id));
    }
    let (count, last_offset_delta) = (batch.record_count(), batch.last_offset_delta());
    // Before decompressing anything, reject a record count that is too high to fit within the
    // decompression limit.
    let budget = limits.decompress.for_input(batch.payload().len());
    let fits = usize::try_from(count).is_ok_and(|count| count <= budget / MIN_RECORD_SIZE);
    if last_offset_delta < 0 || count <= 0 || count - 1 != last_offset_delta || !fits {
        return Err(InvalidBatch::Count {
            count,
            last_offset_delta,
        });
    }
    if batch.is_control() {
        return Err(InvalidBatch::Control);
    }
    let (id, epoch) = (batch.producer_id(), batch.producer_epoch());
    if id < ProducerId::NONE || (id > ProducerId::NONE && epoch < ProducerEpoch(0)) {
        return Err(InvalidBatch::Producer(id, epoch));
    }
    if batch.producer_id() > ProducerId::NONE && batch.base_sequence() < Sequence(0) {
        return Err(InvalidBatch::NoSequence(batch.producer_id()));
    }
    if batch.is_log_append_time() && limits.timestamp_type == TimestampType::CreateTime {
        return Err(InvalidBatch::LogAppendTime);
    }
    Ok(())
}

/// Checks every record's offset delta, timestamp and key. Returns the highest timestamp.
fn records(
    batch: &BatchView<'_>,
    limits: &ProduceLimits,
    heads: &mut RecordHeads<'_>,
) -> Result<Timestamp, InvalidBatch> {
    let check_time = limits.timestamp_type == TimestampType::CreateTime;
    // `i64::MAX`, the default, means that records may be of any age. Even negative timestamps are
    // then accepted.
    let earliest = match limits.timestamp_before_max_ms {
        i64::MAX => i64::MIN,
        before => limits.now.0.saturating_sub(before),
    };
    let latest = limits.now.0.saturating_add(limits.timestamp_after_max_ms);
    let in_range =
        |timestamp: i64| timestamp == Timestamp::NONE.0 || (earliest..=latest).contains(&timestamp);

    let mut max_timestamp = Timestamp::NONE;
    let mut bad_time = Vec::new();
    let mut no_key = Vec::new();
    for (index, head) in (0..).zip(heads) {
        let head = head.map_err(InvalidBatch::Records)?;
        if head.offset_delta != index {
            return Err(InvalidBatch::OffsetDelta {
                index,
                found: head.offset_delta,
            });
        }
        let timestamp = batch.base_timestamp().0.wrapping_add(head.timestamp_delta);
        max_timestamp = max_timestamp.max(Timestamp(timestamp));
        if check_time && !in_range(timestamp) && bad_time.len() < MAX_RECORD_ERRORS {
            bad_time.push(index);
        }
        if limits.compacted && !head.has_key && no_key.len() < MAX_RECORD_ERRORS {
            no_key.push(index);
        }
    }
    // If some records lack a key and others have a bad timestamp, report the missing keys, because
    // Kafka checks a record's key before its timestamp.
    if !no_key.is_empty() {
        return Err(InvalidBatch::KeyMissing { indexes: no_key });
    }
    if !bad_time.is_empty() {
        return Err(InvalidBatch::TimestampOutOfRange { indexes: bad_time });
    }
    Ok(max_timestamp)
}
