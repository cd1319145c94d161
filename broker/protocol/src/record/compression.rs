//! The four compression codecs for record batches.
//!
//! Invariant: decompressed output never exceeds the caller's limit. Anything accepted from a
//! producer is readable by librdkafka, the Java client and franz-go. Each codec's module lists the
//! format options that at least one of these clients cannot read.

mod gzip;
mod lz4;
mod snappy;
mod zstd;

use std::cell::Cell;
use std::io::{self, BufRead, Read, Write};
use std::rc::Rc;

use bytes::Bytes;
use thiserror::Error;

use super::batch::attributes::CODEC_MASK;

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// Gzip (RFC 1952).
    Gzip,
    /// Snappy blocks. Written with Xerial framing; read with or without it.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard frames (KIP-110).
    Zstd,
    /// An unrecognized codec id.
    Unknown(u8),
}

impl Codec {
    /// An older name for [`Self::from_attributes`], kept because released client code uses it.
    pub fn of_attributes(attributes: i16) -> Self {
        Self::from_attributes(attributes)
    }

    /// Returns the codec selected by a batch's attributes.
    pub fn from_attributes(attributes: i16) -> Self {
        match attributes & CODEC_MASK {
            0 => Self::None,
            1 => Self::Gzip,
            2 => Self::Snappy,
            3 => Self::Lz4,
            4 => Self::Zstd,
            other => Self::Unknown(other as u8),
        }
    }

    /// Returns the codec's id in the batch attributes.
    pub fn id(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
            Self::Unknown(id) => i16::from(id),
        }
    }

    /// Returns the codec's name in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
            Self::Unknown(_) => "unknown",
        }
    }

    /// Parses a codec name as used in `compression.type`.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "none" | "uncompressed" => Self::None,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => return None,
        })
    }
}

impl std::fmt::Display for Codec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Why bytes could not be compressed or decompressed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CompressionError {
    /// The codec id is not recognized.
    #[error("unknown compression codec {0}")]
    UnknownCodec(u8),
    /// The data is invalid for the codec, or not every client can read it.
    #[error("the {codec} data cannot be read: {reason}")]
    Malformed {
        /// The codec that rejected the data.
        codec: Codec,
        /// A description of the problem.
        reason: String,
    },
    /// The decompressed data would exceed the caller's limit.
    #[error("decompresses to more than {limit} bytes")]
    TooLarge {
        /// The limit that was exceeded.
        limit: usize,
    },
}

/// A codec and its compression level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression {
    /// The codec.
    pub codec: Codec,
    /// The compression level, on Kafka's scale. Snappy has no levels.
    pub level: i32,
}

impl Compression {
    /// Returns `codec` at Kafka's default level.
    pub fn of(codec: Codec) -> Self {
        let level = match codec {
            Codec::Gzip => gzip::DEFAULT_LEVEL,
            Codec::Lz4 => lz4::DEFAULT_LEVEL,
            Codec::Zstd => ::zstd::DEFAULT_COMPRESSION_LEVEL,
            Codec::None | Codec::Snappy | Codec::Unknown(_) => 0,
        };
        Self { codec, level }
    }
}

/// Limits the size of decompressed data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecompressLimit {
    /// The absolute maximum, in bytes.
    pub max_bytes: usize,
    /// The maximum ratio of decompressed to compressed size.
    pub max_ratio: usize,
    /// The `max_ratio` limit does not apply to a batch that decompresses to at most this many
    /// bytes. `max_bytes` still applies.
    pub any_ratio_bytes: usize,
}

impl DecompressLimit {
    /// The broker's limit on the decompressed size of a produced batch. The broker decompresses the
    /// batch as a stream and does not keep the output, so the limit bounds CPU time rather than
    /// memory.
    pub const PRODUCED: Self = Self {
        max_bytes: Self::CONSUMED.max_bytes,
        max_ratio: 64,
        any_ratio_bytes: 256 * 1024 * 1024,
    };
    /// The limit on the decompressed size of a batch that a broker has already accepted. Consumers
    /// use it, and so does the broker when it reads its own logs.
    pub const CONSUMED: Self = Self::bytes(1024 * 1024 * 1024);

    /// Returns this limit capped at `bytes`.
    #[must_use]
    pub fn within(self, bytes: usize) -> Self {
        Self {
            max_bytes: self.max_bytes.min(bytes),
            ..self
        }
    }

    /// Returns a limit on size only, with no maximum ratio.
    pub const fn bytes(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            max_ratio: usize::MAX,
            any_ratio_bytes: max_bytes,
        }
    }

    /// Returns the maximum decompressed size allowed for an input of `compressed` bytes.
    pub fn for_input(self, compressed: usize) -> usize {
        compressed
            .saturating_mul(self.max_ratio)
            .max(self.any_ratio_bytes)
            .min(self.max_bytes)
    }
}

/// Compresses `input` at the codec's default level.
///
/// # Errors
/// If the codec is unknown. The libraries do not fail when writing to memory.
pub fn compress(codec: Codec, input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let mut out = Vec::new();
    compress_into(Compression::of(codec), &mut &*input, input.len(), &mut out)
        .map_err(|error| CompressionError::from_io(codec, error))?;
    Ok(out)
}

/// Compresses all of `input` into `out`. `size` is the length of `input` in bytes. A returned error
/// is either an I/O error from `input` or `out`, or a wrapped [`CompressionError`].
pub(crate) fn compress_into(
    to: Compression,
    input: &mut impl Read,
    size: usize,
    out: &mut impl Write,
) -> io::Result<()> {
    match to.codec {
        Codec::None => io::copy(input, out).map(drop),
        Codec::Gzip => gzip::compress(to.level, input, out),
        Codec::Snappy => snappy::compress(input, out),
        Codec::Lz4 => lz4::compress(to.level, input, out),
        Codec::Zstd => zstd::compress(to.level, input, size, out),
        Codec::Unknown(id) => Err(io::Error::other(CompressionError::UnknownCodec(id))),
    }
}

/// Checks that librdkafka, the Java client and franz-go all support the options that `input` was
/// compressed with. Logs written before this check existed may use other options, which can still
/// be decompressed. Only decompression verifies that the data is complete and valid.
///
/// # Errors
/// `Malformed` if any of these clients would reject the options.
pub(crate) fn check_client_compatibility(
    codec: Codec,
    input: &[u8],
) -> Result<(), CompressionError> {
    let readable = match codec {
        Codec::Gzip => gzip::check_client_compatibility(input),
        Codec::Lz4 => lz4::check_client_compatibility(input),
        // These codecs need no separate compatibility check: our decompressor already rejects
        // everything that Kafka clients cannot read.
        Codec::None | Codec::Snappy | Codec::Zstd | Codec::Unknown(_) => Ok(()),
    };
    readable.map_err(|reason| CompressionError::malformed(codec, &reason))
}

/// Decompresses `input`, which must be complete.
///
/// # Errors
/// If the input is malformed or truncated, or the output would exceed `limit`.
pub fn decompress(
    codec: Codec,
    input: &[u8],
    limit: DecompressLimit,
) -> Result<Bytes, CompressionError> {
    let mut reader = Decompressor::new(codec, input, limit)?;
    let mut out = Vec::new();
    let read = reader.read_to_end(&mut out);
    read.map_err(|error| CompressionError::from_io(codec, error))?;
    Ok(out.into())
}

impl CompressionError {
    /// Converts an I/O error returned by a [`Decompressor`].
    pub(crate) fn from_io(codec: Codec, error: io::Error) -> Self {
        let malformed = |error: io::Error| Self::malformed(codec, &error);
        error.downcast::<Self>().unwrap_or_else(malformed)
    }

    fn malformed(codec: Codec, reason: &impl ToString) -> Self {
        Self::Malformed {
            codec,
            reason: reason.to_string(),
        }
    }
}

/// The part of the compressed input that the decompression library has not read yet. Anything left
/// in it after decompression is trailing garbage. That is checked here because some libraries
/// silently ignore such bytes, while others reject them.
#[derive(Clone, Debug)]
struct Rest<'a>(Rc<Cell<&'a [u8]>>);

impl Read for Rest<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut rest = self.0.get();
        let read = rest.read(buffer)?;
        self.0.set(rest);
        Ok(read)
    }
}

impl BufRead for Rest<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        Ok(self.0.get())
    }

    fn consume(&mut self, amount: usize) {
        self.0.set(&self.0.get()[amount..]);
    }
}

/// A streaming decompressor, which holds only the codec's own buffers in memory. Its errors are the
/// library's, or [`CompressionError`]s wrapped in an `io::Error`.
pub(crate) struct Decompressor<'a> {
    codec: Codec,
    input: Box<dyn Read + 'a>,
    rest: Rest<'a>,
    limit: usize,
    left: usize,
}

impl<'a> Decompressor<'a> {
    /// Creates a streaming decompressor.
    ///
    /// # Errors
    /// If the codec is unknown, or its library rejects the input up front.
    pub(crate) fn new(
        codec: Codec,
        input: &'a [u8],
        limit: DecompressLimit,
    ) -> Result<Self, CompressionError> {
        let limit = limit.for_input(input.len());
        let rest = Rest(Rc::new(Cell::new(input)));
        let of_rest = rest.clone();
        let input: Box<dyn Read + 'a> = match codec {
            Codec::None => Box::new(of_rest),
            Codec::Gzip => Box::new(flate2::bufread::GzDecoder::new(of_rest)),
            Codec::Zstd => Box::new(zstd::reader(of_rest)?),
            // The Snappy and LZ4 readers check for trailing bytes themselves. Mark their input as
            // fully consumed, so that the shared check for trailing bytes passes.
            Codec::Snappy => {
                rest.0.set(&[]);
                Box::new(snappy::Reader::new(input, limit)?)
            }
            Codec::Lz4 => {
                rest.0.set(&[]);
                Box::new(lz4::reader(input)?)
            }
            Codec::Unknown(id) => return Err(CompressionError::UnknownCodec(id)),
        };
        Ok(Self {
            codec,
            input,
            rest,
            limit,
            left: limit,
        })
    }

    /// Returns the number of bytes decompressed so far.
    pub(crate) fn decompressed_bytes(&self) -> usize {
        self.limit - self.left
    }
}

impl Read for Decompressor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        match self.left.checked_sub(read) {
            Some(left) => self.left = left,
            None => {
                self.left = 0;
                let limit = self.limit;
                return Err(io::Error::other(CompressionError::TooLarge { limit }));
            }
        }
        let behind = self.rest.0.get().len();
        if read == 0 && !buffer.is_empty() && behind > 0 {
            let reason = format!("{behind} bytes follow the compressed data");
            return Err(io::Error::other(CompressionError::malformed(
                self.codec, &reason,
            )));
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests;
