//! The parts of flushing and checkpointing that run under the log's lock.
//!
//! Invariant: a flush does not advance the flushed end if the log was truncated after it began.

use std::io;
use std::sync::Arc;

use kuorum_protocol::Offset;

use super::Log;
use crate::disk::dir::Dir;
use crate::error::LogError;
use crate::flush::FlushJob;

/// A log is flushed after this many bytes even if no request waits for it. Otherwise the kernel
/// would accumulate them and write them all at once, stalling every sync on that disk.
const WRITE_BEHIND_BYTES: u64 = 4 * 1024 * 1024;

/// An offset below which the log is flushed, ready to be written to the recovery point checkpoint.
/// See [`Log::begin_checkpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// The offset below which all records are durable.
    pub offset: Offset,
    history: u64,
}

impl<D: Dir> Log<D> {
    /// Returns whether a flush has anything to make durable. For a new log, that includes its
    /// directory and initial files even if it has no records.
    pub fn is_dirty(&self) -> bool {
        self.flushed.end < self.end_offset() || self.unsynced.is_log_new()
    }

    /// Returns whether the log should be flushed although no producer is waiting for that, because
    /// many bytes have been written or a segment was rolled. A rolled segment must be flushed
    /// before it can be compacted, or skipped by recovery.
    pub fn is_flush_due(&self) -> bool {
        self.unsynced.bytes >= WRITE_BEHIND_BYTES || self.flushed.end < self.segments.active().base
    }

    /// Returns whether the log's existence would survive a power loss, even if it is empty.
    pub fn is_named(&self) -> bool {
        self.unsynced.is_named()
    }

    /// Returns a job that flushes the currently dirty data without the lock, or `None` if the log
    /// is clean, has failed or is already being flushed. Every job must be passed to
    /// [`finish_flush`](Self::finish_flush).
    pub fn begin_flush(&mut self) -> Option<FlushJob<D>> {
        if self.unsynced.is_taken() || !self.is_dirty() || self.usable().is_err() {
            return None;
        }
        let active = Arc::clone(&self.segments.active().log);
        Some(FlushJob {
            dir: self.dir.clone(),
            upto: self.end_offset(),
            history: self.history,
            dirty: self.unsynced.take(active),
        })
    }

    /// Records the result of a flush and returns the flushed end. The flush is ignored if the log
    /// was truncated after it began.
    ///
    /// # Errors
    /// `Storage`. A failed flush means lost data, so it fails the log permanently.
    #[allow(clippy::needless_pass_by_value)] // Taking the job by value ensures that it is finished only once.
    pub fn finish_flush(
        &mut self,
        job: FlushJob<D>,
        result: io::Result<()>,
    ) -> Result<Offset, LogError> {
        self.usable()?;
        let covered = match job.history == self.history {
            true => job.upto.max(self.flushed.end),
            false => self.flushed.end,
        };
        let flushed = result.and_then(|()| self.epochs.flushed(&self.dir, covered));
        flushed.map_err(|cause| self.fail("flush", cause))?;
        self.flushed.set(covered);
        self.unsynced.finish();
        // Later records may have been waiting in the journal for this flush.
        self.journal_committed()
    }

    /// Returns the offset below which the log is flushed. This is for a caller that does not use
    /// the recovery point checkpoint, but stores the offset elsewhere and reads the whole log on
    /// restart. Once the offset is stored, pass the result to `checkpointed`.
    pub fn flushed_point(&self) -> RecoveryPoint {
        RecoveryPoint {
            offset: self.flushed.end,
            history: self.history,
        }
    }

    /// Notes that the checkpoint containing `point` is durable.
    ///
    /// # Errors
    /// `Storage`.
    pub fn checkpointed(&mut self, point: RecoveryPoint) -> Result<(), LogError> {
        self.usable()?;
        let start = self.start.at;
        // Decide whether to keep the truncation floor, a file that tells recovery not to treat
        // offsets above it as flushed. It must stay if the batch that contains the log start offset
        // may be unflushed. Without it, recovery would infer from the checkpointed log start offset
        // that this batch had been flushed.
        let is_more = self.flushed.end <= start && self.segments.first().base < start;
        if point.history != self.history || is_more {
            return Ok(());
        }
        let noted = self.flushed.checkpointed(&self.dir);
        Ok(noted.map_err(|cause| self.fail("remove the flushed-offset mark", cause))?)
    }
}
