//! Recompresses a batch with the codec that the topic's `compression.type` requires.
//!
//! Invariant: the uncompressed records, and the header fields that describe them, are unchanged.

use std::io::{self, Write};

use bytes::BytesMut;

use super::batch::{HEADER_SIZE, update_header};
use super::compression::{Codec, CompressionError, DecompressLimit, Decompressor, compress_into};
use super::validate::{InvalidBatch, ProduceLimits, Produced};

/// Returns the batch in the topic's codec, or `None` if it needs no recompression.
///
/// # Errors
/// `TooLargeCompressed` if the result would exceed the topic's size limit. The output buffer never
/// grows beyond that limit.
pub fn recompress(
    produced: &Produced<'_>,
    limits: &ProduceLimits,
) -> Result<Option<BytesMut>, InvalidBatch> {
    let (batch, size) = (&produced.batch, produced.records_size);
    let Some(to) = limits.recompresses(batch) else {
        return Ok(None);
    };
    let mut out = Bounded {
        bytes: BytesMut::from(&batch.as_bytes()[..HEADER_SIZE]),
        max: limits.max_message_bytes,
        full: to.codec == Codec::None && HEADER_SIZE + size > limits.max_message_bytes,
    };
    if !out.full {
        // The batch was already decompressed once during validation, so its uncompressed size is
        // known and can serve as the limit.
        let limit = DecompressLimit::bytes(size);
        let compressed = Decompressor::new(batch.compression(), batch.payload(), limit)
            .map_err(io::Error::other)
            .and_then(|mut records| compress_into(to, &mut records, size, &mut out));
        if let Err(error) = compressed
            && !out.full
        {
            let error = CompressionError::from_io(to.codec, error);
            return Err(InvalidBatch::Records(error.into()));
        }
    }
    if out.full {
        return Err(InvalidBatch::TooLargeCompressed {
            codec: to.codec,
            max: limits.max_message_bytes,
        });
    }
    update_header(&mut out.bytes, to.codec);
    Ok(Some(out.bytes))
}

/// An output buffer that fails any write that would take it beyond `max` bytes.
struct Bounded {
    bytes: BytesMut,
    max: usize,
    full: bool,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.full |= self.bytes.len() + bytes.len() > self.max;
        if self.full {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
