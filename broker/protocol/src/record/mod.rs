//! Record batches, format 2: the bytes that clients send, logs keep and followers copy, always the
//! same ones.
//! Law: pure and bounded. A view never copies; only reading single records of a compressed batch
//! allocates, and never more than the caller's limit.

pub mod batch;
pub mod compression;
pub mod control;
pub mod recompress;
#[allow(clippy::module_inception)]
pub mod record;
pub mod retain;
pub mod validate;
pub mod varint;
pub mod writer;

pub use batch::{
    BatchError, BatchMut, BatchView, Batches, HEADER_SIZE, LENGTH_OFFSET, LOG_OVERHEAD, batches,
};
pub use compression::{Codec, Compression, CompressionError, DecompressLimit};
pub use control::{ControlType, EndMarker, TransactionEnd, end_marker};
pub use recompress::recompress;
pub use record::{RawRecord, RawRecords, Record, RecordError, RecordsReader, find_record};
pub use retain::{Retained, filler, is_filler, look_at_records, retain, without_records};
pub use validate::{
    InvalidBatch, ProduceLimits, Produced, TimestampType, validate_produced, validate_within,
};
pub use writer::{BatchBuilder, Header};

#[cfg(test)]
mod tests;
