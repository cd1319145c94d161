//! Validates a produced batch, and recompresses it if its topic requires.
//!
//! Invariant: a thread that is shared with other requests never compresses or decompresses a large
//! batch.

use bytes::{Bytes, BytesMut};
use kuorum_protocol::record::{
    BatchMut, BatchView, Codec, DecompressLimit, InvalidBatch, ProduceLimits, TimestampType,
    recompress, validate_within,
};

/// The largest batch that is compressed or decompressed directly on a request thread. Larger ones
/// are handled where blocking is allowed.
const MAX_INLINE_BATCH_BYTES: usize = 16 * 1024;

/// The most bytes that one request may decompress directly on a shared request thread.
const INLINE_DECOMPRESS_BYTES: usize = 1024 * 1024;

/// The most bytes that one Produce request may decompress on a thread that is allowed to block.
const MAX_DECOMPRESS_BYTES: usize = DecompressLimit::PRODUCED.max_bytes;

/// Where batches are decompressed and compressed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RunOn {
    /// On a runtime thread that is shared with other requests, and so must not be blocked for long.
    RequestThread,
    /// Batches are processed on a thread that is allowed to block.
    BlockingThread,
}

/// Validates the batches of one request on one thread.
pub(super) struct Validator {
    run_on: RunOn,
    /// How many more bytes the request may decompress on this thread.
    budget: usize,
}

/// The result of [`Validator::validate`].
pub(super) enum Validated {
    Ready(ValidBatch),
    /// The batch is too costly for a request thread. It is returned unchanged, and must be
    /// validated on a thread that may block.
    TooHeavy(Bytes),
}

/// A batch that is ready to be appended.
pub(super) struct ValidBatch {
    pub(super) bytes: BytesMut,
    /// The size of the batch as the client sent it.
    pub(super) received_size: usize,
    pub(super) record_count: u64,
    pub(super) is_transactional: bool,
}

impl Validator {
    pub(super) fn new(run_on: RunOn) -> Self {
        let budget = match run_on {
            RunOn::RequestThread => INLINE_DECOMPRESS_BYTES,
            RunOn::BlockingThread => MAX_DECOMPRESS_BYTES,
        };
        Self { run_on, budget }
    }

    pub(super) fn validate(
        &mut self,
        records: Bytes,
        limits: &ProduceLimits,
    ) -> Result<Validated, InvalidBatch> {
        let is_shared = self.run_on == RunOn::RequestThread;
        let is_heavy = |batch: &BatchView<'_>, size: usize| {
            let works = batch.compression() != Codec::None || limits.recompresses(batch).is_some();
            is_shared && works && size > MAX_INLINE_BATCH_BYTES
        };
        if BatchView::parse(&records).is_ok_and(|batch| is_heavy(&batch, batch.size())) {
            return Ok(Validated::TooHeavy(records));
        }
        let produced = match validate_within(&records, limits, &mut self.budget) {
            Err(invalid) if is_shared && invalid.is_decompressed_too_large() => {
                return Ok(Validated::TooHeavy(records));
            }
            produced => produced?,
        };
        let batch = produced.batch;
        if limits.recompresses(&batch).is_some() && is_heavy(&batch, produced.records_size) {
            return Ok(Validated::TooHeavy(records));
        }
        let recompressed = recompress(&produced, limits)?;
        // Correct the batch header's max timestamp if it differs from the highest record timestamp.
        // A value that is too high would keep retention from deleting the batch.
        let is_wrong = limits.timestamp_type == TimestampType::CreateTime
            && batch.max_timestamp() != produced.max_timestamp;
        let corrected = is_wrong.then_some(produced.max_timestamp);
        let mut valid = ValidBatch {
            received_size: records.len(),
            record_count: batch.record_count().max(0) as u64,
            is_transactional: batch.is_transactional(),
            bytes: recompressed.unwrap_or_else(|| writable(records)),
        };
        if let Some(timestamp) = corrected {
            BatchMut::parse(&mut valid.bytes)
                .expect("the batch has been validated")
                .set_max_timestamp(timestamp);
        }
        Ok(Validated::Ready(valid))
    }
}

/// Makes the batch mutable, copying it only if its buffer is shared.
fn writable(records: Bytes) -> BytesMut {
    records
        .try_into_mut()
        .unwrap_or_else(|shared| BytesMut::from(&shared[..]))
}
