//! Builds record batches.
//!
//! Invariant: the batches are well-formed, as checked by
//! [`validate_produced`](super::validate_produced).

use bytes::Bytes;

use super::batch::{HEADER_SIZE, HeaderFields, attributes, write_header};
use super::compression::{Codec, compress};
use super::varint::{long_size, write_long};
use crate::ids::{ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// A record header: a name and an optional value.
pub type Header = (String, Option<Bytes>);

/// Builds one batch from records, with base offset 0.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    codec: Codec,
    attributes: i16,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: Sequence,
    base_timestamp: Timestamp,
    max_timestamp: Timestamp,
    count: i32,
    /// Space for the header, followed by the uncompressed records.
    bytes: Vec<u8>,
}

impl BatchBuilder {
    /// Creates an empty batch that will be compressed with `codec`.
    pub fn new(codec: Codec) -> Self {
        Self {
            codec,
            attributes: 0,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: Sequence::NONE,
            base_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            count: 0,
            bytes: vec![0; HEADER_SIZE],
        }
    }

    /// Sets the id, epoch and base sequence of an idempotent producer (KIP-98).
    #[must_use]
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base: Sequence) -> Self {
        self.set_producer(id, epoch, base);
        self
    }

    /// Like [`producer`](Self::producer), but by mutable reference.
    pub fn set_producer(&mut self, id: ProducerId, epoch: ProducerEpoch, base: Sequence) {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base;
    }

    /// Marks the batch as transactional.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.attributes |= attributes::TRANSACTIONAL;
        self
    }

    /// Marks the batch as a control batch, which only a broker may write.
    #[must_use]
    pub(crate) fn control(mut self) -> Self {
        self.attributes |= attributes::CONTROL;
        self
    }

    /// Reserves capacity for a total [`size`](Self::size), to avoid reallocating while records are
    /// added.
    #[must_use]
    pub fn with_capacity(mut self, size: usize) -> Self {
        self.bytes.reserve_exact(size.saturating_sub(self.size()));
        self
    }

    /// Adds a record.
    #[must_use]
    pub fn push(
        mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) -> Self {
        self.append(timestamp, key, value, headers);
        self
    }

    /// Like [`push`](Self::push), but by mutable reference.
    pub fn append(
        &mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) {
        if self.count == 0 {
            self.base_timestamp = timestamp;
            self.max_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let timestamp_delta = timestamp.0.wrapping_sub(self.base_timestamp.0);
        let offset_delta = i64::from(self.count);
        let body = body_size(timestamp_delta, offset_delta, key, value, headers);
        let out = &mut self.bytes;
        out.reserve(body + 5);
        write_long(out, body as i64);
        out.push(0);
        write_long(out, timestamp_delta);
        write_long(out, offset_delta);
        write_nullable(out, key);
        write_nullable(out, value);
        write_long(out, headers.len() as i64);
        for (name, value) in headers {
            write_nullable(out, Some(name.as_bytes()));
            write_nullable(out, value.as_deref());
        }
        self.count += 1;
    }

    /// Returns the number of records.
    pub fn count(&self) -> i32 {
        self.count
    }

    /// Whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the current uncompressed size of the batch, in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns an upper bound on the bytes that a record adds to any batch.
    pub fn record_size_bound(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) -> usize {
        5 + body_size(i64::MIN, i64::from(i32::MIN), key, value, headers)
    }

    /// Compresses the records, writes the header and returns the batch.
    ///
    /// # Panics
    /// If the batch is empty, is 2 GiB or larger, or has an unknown codec.
    pub fn build(mut self) -> Bytes {
        assert!(self.count > 0, "a batch has at least one record");
        if self.codec != Codec::None {
            let compressed = compress(self.codec, &self.bytes[HEADER_SIZE..])
                .expect("writing to memory does not fail and the codec is one of ours");
            self.bytes.truncate(HEADER_SIZE);
            self.bytes.extend_from_slice(&compressed);
        }
        write_header(
            &mut self.bytes,
            &HeaderFields {
                attributes: self.attributes | self.codec.id(),
                last_offset_delta: self.count - 1,
                base_timestamp: self.base_timestamp,
                max_timestamp: self.max_timestamp,
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                base_sequence: self.base_sequence,
                record_count: self.count,
            },
        );
        self.bytes.into()
    }
}

/// Returns the encoded size of a record, excluding its length prefix.
fn body_size(
    timestamp_delta: i64,
    offset_delta: i64,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[Header],
) -> usize {
    let headers_size: usize = headers
        .iter()
        .map(|(name, value)| nullable_size(Some(name.as_bytes())) + nullable_size(value.as_deref()))
        .sum();
    1 + long_size(timestamp_delta)
        + long_size(offset_delta)
        + nullable_size(key)
        + nullable_size(value)
        + long_size(headers.len() as i64)
        + headers_size
}

pub(super) fn nullable_size(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| long_size(bytes.len() as i64) + bytes.len())
}

pub(super) fn write_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => write_long(out, -1),
        Some(bytes) => {
            write_long(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}
