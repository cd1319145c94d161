//! Reads and modifies record batch headers in place.
//!
//! Invariant: nothing is copied or allocated. A batch's CRC does not cover its base offset, length,
//! leader epoch or magic byte, so the log can assign the offset and epoch without recomputing the
//! CRC.

use std::ops::Range;

use thiserror::Error;

use super::compression::Codec;
use crate::crc::crc32c;
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// The size of the batch header, which precedes the first record.
pub const HEADER_SIZE: usize = 61;
/// The combined size of a batch's base offset and length fields. The value in the length field
/// excludes these bytes.
pub const LOG_OVERHEAD: usize = 12;
/// The position of the length field.
pub const LENGTH_OFFSET: usize = 8;
/// The only magic value (format version) that is written or served.
pub const MAGIC: i8 = 2;

/// The position of the magic byte, which is the same in format 2 and in the legacy formats 0 and 1.
pub const MAGIC_OFFSET: usize = 16;
/// The position of the first byte that the CRC covers.
pub const CRC_BEGIN: usize = 21;

const BASE_OFFSET: Range<usize> = 0..8;
const LENGTH: Range<usize> = LENGTH_OFFSET..LOG_OVERHEAD;
const LEADER_EPOCH: Range<usize> = 12..16;
const CRC: Range<usize> = 17..CRC_BEGIN;
const ATTRIBUTES: Range<usize> = CRC_BEGIN..23;
const LAST_OFFSET_DELTA: Range<usize> = 23..27;
const BASE_TIMESTAMP: Range<usize> = 27..35;
const MAX_TIMESTAMP: Range<usize> = 35..43;
const PRODUCER_ID: Range<usize> = 43..51;
const PRODUCER_EPOCH: Range<usize> = 51..53;
const BASE_SEQUENCE: Range<usize> = 53..57;
const RECORD_COUNT: Range<usize> = 57..HEADER_SIZE;

/// The bits of a batch's attributes.
pub mod attributes {
    /// The bits that select the compression codec.
    pub const CODEC_MASK: i16 = 0b111;
    /// The timestamp type is LogAppendTime instead of CreateTime (KIP-32).
    pub const LOG_APPEND_TIME: i16 = 1 << 3;
    /// The batch belongs to a transaction (KIP-98).
    pub const TRANSACTIONAL: i16 = 1 << 4;
    /// The batch holds a control record written by the broker instead of client records (KIP-98).
    pub const CONTROL: i16 = 1 << 5;
    /// The base timestamp is the delete horizon, after which compaction may drop tombstones
    /// (KIP-534).
    pub const DELETE_HORIZON: i16 = 1 << 6;
}

/// An error from parsing a batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BatchError {
    /// The input ends before the batch does. More bytes may complete it.
    #[error("the batch is truncated: expected {needed} bytes, found {available}")]
    Truncated {
        /// The number of bytes that the batch needs. Only a lower bound if the header itself is cut
        /// off.
        needed: usize,
        /// The number of bytes available.
        available: usize,
    },
    /// The magic is not 2.
    #[error("unsupported magic byte {0}, expected 2")]
    BadMagic(i8),
    /// The length field is invalid for this format.
    #[error("invalid batch length {0}")]
    BadLength(i32),
}

/// Returns a fixed-size field from a slice that is known to be long enough.
fn field<const N: usize>(bytes: &[u8], range: Range<usize>) -> [u8; N] {
    bytes[range]
        .try_into()
        .expect("the range of a field has the field's size")
}

/// A zero-copy view of one complete batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct BatchView<'a> {
    bytes: &'a [u8],
}

impl std::fmt::Debug for BatchView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BatchView")
            .field("base_offset", &self.base_offset())
            .field("last_offset", &self.last_offset())
            .field("leader_epoch", &self.leader_epoch())
            .field("size", &self.size())
            .field("attributes", &self.attributes())
            .field("producer_id", &self.producer_id())
            .field("base_sequence", &self.base_sequence())
            .finish_non_exhaustive()
    }
}

/// Returns the size that the first batch in `bytes` declares. Validates the magic and the length,
/// but does not check that the whole batch is present.
///
/// # Errors
/// `Truncated` if the input ends before the magic byte, `BadMagic`, or `BadLength`.
pub fn claimed_size(bytes: &[u8]) -> Result<usize, BatchError> {
    if bytes.len() <= MAGIC_OFFSET {
        return Err(BatchError::Truncated {
            needed: HEADER_SIZE,
            available: bytes.len(),
        });
    }
    let magic = bytes[MAGIC_OFFSET] as i8;
    if magic != MAGIC {
        return Err(BatchError::BadMagic(magic));
    }
    let length = i32::from_be_bytes(field(bytes, LENGTH));
    let after_header = usize::try_from(length).map_err(|_| BatchError::BadLength(length))?;
    if after_header < HEADER_SIZE - LOG_OVERHEAD {
        return Err(BatchError::BadLength(length));
    }
    Ok(LOG_OVERHEAD + after_header)
}

impl<'a> BatchView<'a> {
    /// Parses the first batch in `bytes`, ignoring whatever follows it. Does not verify the CRC.
    ///
    /// # Errors
    /// If the input is truncated, the magic is not 2, or the length is invalid.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let size = claimed_size(bytes)?;
        match bytes.get(..size) {
            Some(bytes) => Ok(Self { bytes }),
            None => Err(BatchError::Truncated {
                needed: size,
                available: bytes.len(),
            }),
        }
    }

    /// The offset of the first record.
    pub fn base_offset(&self) -> Offset {
        Offset(i64::from_be_bytes(field(self.bytes, BASE_OFFSET)))
    }

    /// The offset of the last record.
    pub fn last_offset(&self) -> Offset {
        Offset(
            self.base_offset()
                .0
                .wrapping_add(i64::from(self.last_offset_delta())),
        )
    }

    /// The offset after the last record.
    pub fn next_offset(&self) -> Offset {
        Offset(self.last_offset().0.wrapping_add(1))
    }

    /// The length field: the number of bytes that follow it.
    pub fn batch_length(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, LENGTH))
    }

    /// The size of the whole batch, in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The epoch of the leader that appended the batch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(i32::from_be_bytes(field(self.bytes, LEADER_EPOCH)))
    }

    /// The format version, always 2.
    pub fn magic(&self) -> i8 {
        self.bytes[MAGIC_OFFSET] as i8
    }

    /// The CRC-32C that the batch carries.
    pub fn crc(&self) -> u32 {
        u32::from_be_bytes(field(self.bytes, CRC))
    }

    /// Whether the stored CRC matches the bytes that it covers.
    pub fn crc_is_valid(&self) -> bool {
        crc32c(&self.bytes[CRC_BEGIN..]) == self.crc()
    }

    /// The attributes, see [`attributes`].
    pub fn attributes(&self) -> i16 {
        i16::from_be_bytes(field(self.bytes, ATTRIBUTES))
    }

    /// The compression codec. An unrecognized id yields [`Codec::Unknown`].
    pub fn compression(&self) -> Codec {
        Codec::from_attributes(self.attributes())
    }

    /// Whether the timestamp type is LogAppendTime.
    pub fn is_log_append_time(&self) -> bool {
        self.attributes() & attributes::LOG_APPEND_TIME != 0
    }

    /// Whether the batch belongs to a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes() & attributes::TRANSACTIONAL != 0
    }

    /// Whether this is a control batch.
    pub fn is_control(&self) -> bool {
        self.attributes() & attributes::CONTROL != 0
    }

    /// Whether the base timestamp field holds the delete horizon: the time after which compaction
    /// may remove the batch's tombstones (KIP-534).
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes() & attributes::DELETE_HORIZON != 0
    }

    /// The batch's last offset minus its base offset. The value stays the same even if compaction
    /// removes the records at the end of the batch.
    pub fn last_offset_delta(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, LAST_OFFSET_DELTA))
    }

    /// The timestamp that the records' timestamp deltas are relative to.
    pub fn base_timestamp(&self) -> Timestamp {
        Timestamp(i64::from_be_bytes(field(self.bytes, BASE_TIMESTAMP)))
    }

    /// The highest record timestamp, or the append time under LogAppendTime.
    pub fn max_timestamp(&self) -> Timestamp {
        Timestamp(i64::from_be_bytes(field(self.bytes, MAX_TIMESTAMP)))
    }

    /// The producer id, or [`ProducerId::NONE`].
    pub fn producer_id(&self) -> ProducerId {
        ProducerId(i64::from_be_bytes(field(self.bytes, PRODUCER_ID)))
    }

    /// The producer epoch.
    pub fn producer_epoch(&self) -> ProducerEpoch {
        ProducerEpoch(i16::from_be_bytes(field(self.bytes, PRODUCER_EPOCH)))
    }

    /// The sequence of the first record, or [`Sequence::NONE`].
    pub fn base_sequence(&self) -> Sequence {
        Sequence(i32::from_be_bytes(field(self.bytes, BASE_SEQUENCE)))
    }

    /// The sequence number of the last record, or [`Sequence::NONE`]. It may be lower than that of
    /// the first record, because sequence numbers wrap around to 0.
    pub fn last_sequence(&self) -> Sequence {
        match self.base_sequence() {
            Sequence::NONE => Sequence::NONE,
            base => base.plus(self.last_offset_delta()),
        }
    }

    /// How many records the header claims.
    pub fn record_count(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, RECORD_COUNT))
    }

    /// The records, compressed with the codec that [`compression`](Self::compression) returns.
    pub fn payload(&self) -> &'a [u8] {
        &self.bytes[HEADER_SIZE..]
    }

    /// The whole batch.
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }
}

/// Iterates over the batches in `bytes`. Ends after the last complete batch or after the first
/// error.
pub fn batches(bytes: &[u8]) -> Batches<'_> {
    Batches { rest: bytes }
}

/// An iterator over the consecutive record batches in a byte slice, created by [`batches`].
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    rest: &'a [u8],
}

impl<'a> Batches<'a> {
    /// Returns the bytes that have not been parsed yet.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<BatchView<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        match BatchView::parse(self.rest) {
            Ok(batch) => {
                self.rest = &self.rest[batch.size()..];
                Some(Ok(batch))
            }
            Err(error) => {
                self.rest = &[];
                Some(Err(error))
            }
        }
    }
}

/// A mutable view of one complete batch, for patching it in place.
#[derive(Debug)]
pub struct BatchMut<'a> {
    bytes: &'a mut [u8],
}

impl<'a> BatchMut<'a> {
    /// Parses the first batch in `bytes`.
    ///
    /// # Errors
    /// As [`BatchView::parse`].
    pub fn parse(bytes: &'a mut [u8]) -> Result<Self, BatchError> {
        let size = BatchView::parse(bytes)?.size();
        Ok(Self {
            bytes: &mut bytes[..size],
        })
    }

    /// Returns a read-only view of the batch.
    pub fn view(&self) -> BatchView<'_> {
        BatchView { bytes: self.bytes }
    }

    /// Sets the base offset, which the CRC does not cover.
    pub fn set_base_offset(&mut self, offset: Offset) {
        self.bytes[BASE_OFFSET].copy_from_slice(&offset.0.to_be_bytes());
    }

    /// Sets the leader epoch, which the CRC does not cover.
    pub fn set_leader_epoch(&mut self, epoch: LeaderEpoch) {
        self.bytes[LEADER_EPOCH].copy_from_slice(&epoch.0.to_be_bytes());
    }

    /// Switches the batch to LogAppendTime, so that `timestamp` applies to every record, and
    /// recomputes the CRC. The records themselves are not modified, so a compressed batch need not
    /// be decompressed.
    pub fn set_log_append_time(&mut self, timestamp: Timestamp) {
        let attributes = self.view().attributes() | attributes::LOG_APPEND_TIME;
        self.bytes[ATTRIBUTES].copy_from_slice(&attributes.to_be_bytes());
        self.bytes[MAX_TIMESTAMP].copy_from_slice(&timestamp.0.to_be_bytes());
        self.update_crc();
    }

    /// Sets the maximum timestamp and recomputes the CRC. The records are not modified.
    pub fn set_max_timestamp(&mut self, timestamp: Timestamp) {
        self.bytes[MAX_TIMESTAMP].copy_from_slice(&timestamp.0.to_be_bytes());
        self.update_crc();
    }

    /// Sets the producer id, epoch and base sequence, and recomputes the CRC. Only the producer
    /// that built the batch may call this, and only if the batch has not been appended to any log.
    pub fn set_producer(&mut self, id: ProducerId, epoch: ProducerEpoch, base: Sequence) {
        self.bytes[PRODUCER_ID].copy_from_slice(&id.0.to_be_bytes());
        self.bytes[PRODUCER_EPOCH].copy_from_slice(&epoch.0.to_be_bytes());
        self.bytes[BASE_SEQUENCE].copy_from_slice(&base.0.to_be_bytes());
        self.update_crc();
    }

    /// Recomputes and stores the CRC.
    pub fn update_crc(&mut self) {
        let crc = crc32c(&self.bytes[CRC_BEGIN..]);
        self.bytes[CRC].copy_from_slice(&crc.to_be_bytes());
    }
}

/// The header fields that the writer of a new batch supplies. The length and CRC are computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeaderFields {
    pub(crate) attributes: i16,
    pub(crate) last_offset_delta: i32,
    pub(crate) base_timestamp: Timestamp,
    pub(crate) max_timestamp: Timestamp,
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    pub(crate) base_sequence: Sequence,
    pub(crate) record_count: i32,
}

/// Writes the header into the first [`HEADER_SIZE`] bytes of `batch`, whose records must already be
/// in place. The base offset is 0 and the leader epoch is unknown.
pub(crate) fn write_header(batch: &mut [u8], fields: &HeaderFields) {
    let length = i32::try_from(batch.len() - LOG_OVERHEAD).expect("a batch is smaller than 2 GiB");
    batch[BASE_OFFSET].copy_from_slice(&0i64.to_be_bytes());
    batch[LENGTH].copy_from_slice(&length.to_be_bytes());
    batch[LEADER_EPOCH].copy_from_slice(&LeaderEpoch::UNKNOWN.0.to_be_bytes());
    batch[MAGIC_OFFSET] = MAGIC as u8;
    batch[ATTRIBUTES].copy_from_slice(&fields.attributes.to_be_bytes());
    batch[LAST_OFFSET_DELTA].copy_from_slice(&fields.last_offset_delta.to_be_bytes());
    batch[BASE_TIMESTAMP].copy_from_slice(&fields.base_timestamp.0.to_be_bytes());
    batch[MAX_TIMESTAMP].copy_from_slice(&fields.max_timestamp.0.to_be_bytes());
    batch[PRODUCER_ID].copy_from_slice(&fields.producer_id.0.to_be_bytes());
    batch[PRODUCER_EPOCH].copy_from_slice(&fields.producer_epoch.0.to_be_bytes());
    batch[BASE_SEQUENCE].copy_from_slice(&fields.base_sequence.0.to_be_bytes());
    batch[RECORD_COUNT].copy_from_slice(&fields.record_count.to_be_bytes());
    BatchMut { bytes: batch }.update_crc();
}

/// Updates the length, codec and CRC of a header copied from another batch, after the records have
/// been recompressed with `codec`.
///
/// # Panics
/// If the batch is 2 GiB or larger.
pub(crate) fn update_header(batch: &mut [u8], codec: Codec) {
    let length = i32::try_from(batch.len() - LOG_OVERHEAD).expect("a batch is smaller than 2 GiB");
    batch[LENGTH].copy_from_slice(&length.to_be_bytes());
    let mut batch = BatchMut { bytes: batch };
    let attributes = batch.view().attributes() & !attributes::CODEC_MASK | codec.id();
    batch.bytes[ATTRIBUTES].copy_from_slice(&attributes.to_be_bytes());
    batch.update_crc();
}

/// Updates a batch header for a new payload of `count` uncompressed records.
///
/// # Panics
/// If the batch is 2 GiB or larger.
pub(crate) fn update_record_count(batch: &mut [u8], count: i32) {
    batch[RECORD_COUNT].copy_from_slice(&count.to_be_bytes());
    update_header(batch, Codec::None);
}

/// Updates a batch header after compaction has removed records; `count` is the number that remain.
/// Also sets the base and maximum timestamps. If `sets_delete_horizon` is true, flags the base
/// timestamp as the delete horizon, after which tombstones may be removed.
///
/// # Panics
/// If the batch is 2 GiB or larger.
pub(crate) fn update_record_fields(
    batch: &mut [u8],
    count: i32,
    (base, highest): (Timestamp, Timestamp),
    sets_delete_horizon: bool,
) {
    batch[RECORD_COUNT].copy_from_slice(&count.to_be_bytes());
    batch[BASE_TIMESTAMP].copy_from_slice(&base.0.to_be_bytes());
    batch[MAX_TIMESTAMP].copy_from_slice(&highest.0.to_be_bytes());
    let mut kept = i16::from_be_bytes(field(batch, ATTRIBUTES));
    let codec = match count {
        0 => {
            kept &= !attributes::DELETE_HORIZON;
            Codec::None
        }
        _ => Codec::from_attributes(kept),
    };
    if sets_delete_horizon {
        kept |= attributes::DELETE_HORIZON;
    }
    batch[ATTRIBUTES].copy_from_slice(&kept.to_be_bytes());
    update_header(batch, codec);
}
