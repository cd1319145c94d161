//! What a log needs its lock for when it is flushed, and when a checkpoint is to say how far it
//! was.
//! Law: what a flush covers is of one history; if the log was cut since, it has covered nothing.

use std::io;
use std::sync::Arc;

use kuorum_protocol::Offset;

use super::Log;
use super::producers::remove_old_snapshots;
use crate::dir::Dir;
use crate::error::{LogError, is_passing};
use crate::flush::FlushJob;

/// A log is flushed after so many bytes even if nobody waits for it. Left to the kernel, they would
/// pile up and go all at once, and every sync on the same disk would wait for them.
const WRITE_BEHIND_BYTES: u64 = 4 * 1024 * 1024;

/// A flushed end that may be written into the recovery-point checkpoint; see
/// [`Log::prepare_checkpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// Everything below is durable.
    pub offset: Offset,
    history: u64,
}

impl<D: Dir> Log<D> {
    /// Whether there is something that a flush would make durable, be it only that there is a log.
    pub fn is_dirty(&self) -> bool {
        self.flushed.end < self.end_offset() || self.unsynced.is_log_new()
    }

    /// Whether to flush even if no acknowledgement needs it: much was written, or a segment was
    /// sealed. Only flushed segments are compacted, and skipped by a restart.
    pub fn is_flush_due(&self) -> bool {
        self.unsynced.bytes >= WRITE_BEHIND_BYTES || self.flushed.end < self.segments.active().base
    }

    /// Whether the log's being there outlasts a power cut, also if nothing is in it.
    pub fn is_named(&self) -> bool {
        self.unsynced.is_named()
    }

    /// What is dirty now, to be made durable without the lock; `None` when nothing is, or a flush
    /// is under way already. Every job must come back through [`finish_flush`](Self::finish_flush).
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

    /// Takes note of how a flush ended, and answers with the flushed end. A truncation since it
    /// began makes it count for nothing.
    ///
    /// # Errors
    /// `Storage`: a failed flush is data lost, and ends the log for good.
    #[allow(clippy::needless_pass_by_value)] // a job is finished once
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
        match result.and_then(|()| self.epochs.flushed(&self.dir, covered)) {
            Ok(()) => self.flushed.set(covered),
            Err(cause) if is_passing(&cause) => self.unsynced.put_back(),
            Err(cause) => return Err(self.fail("flush", cause).into()),
        }
        self.unsynced.finish();
        Ok(self.flushed.end)
    }

    /// The flushed end, for the recovery-point checkpoint, after writing the epochs and a snapshot
    /// of the producers so that the next restart need not read what lies below. Once the checkpoint
    /// is written, hand it to `checkpointed`.
    ///
    /// # Errors
    /// `Storage`.
    pub fn prepare_checkpoint(&mut self) -> Result<RecoveryPoint, LogError> {
        self.usable()?;
        self.epochs
            .write_below(&self.dir, self.flushed.end)
            .map_err(|cause| self.fail_or_pass("write the epochs", cause))?;
        self.write_hints()
            .map_err(|cause| self.fail_or_pass("write a snapshot", cause))?;
        Ok(self.flushed_point())
    }

    fn write_hints(&mut self) -> io::Result<()> {
        self.segments.active_mut().write_hints()?;
        let end = self.end_offset();
        self.producers
            .write(&self.dir, end, &self.aborted, &mut self.unsynced)?;
        remove_old_snapshots(&self.dir, &self.segments)
    }

    /// The flushed end, for one who keeps it elsewhere and reads all of the log at a restart. Once
    /// that is written, hand it to `checkpointed`.
    pub fn flushed_point(&self) -> RecoveryPoint {
        RecoveryPoint {
            offset: self.flushed.end,
            history: self.history,
        }
    }

    /// The checkpoint with `point` has been written and is durable.
    ///
    /// # Errors
    /// `Storage`.
    pub fn checkpointed(&mut self, point: RecoveryPoint) -> Result<(), LogError> {
        self.usable()?;
        let start = self.start.at;
        // The batch that holds the start may not be flushed, although nothing above the start is
        // claimed: a checkpoint cannot say that.
        let is_more = self.flushed.end <= start && self.segments.first().base < start;
        if point.history != self.history || is_more {
            return Ok(());
        }
        let noted = self.flushed.checkpointed(&self.dir);
        Ok(noted.map_err(|cause| self.fail("remove the floor", cause))?)
    }
}
