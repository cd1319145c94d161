//! The files that a log writes for a checkpoint, so that recovery can skip the records before it.
//!
//! Invariant: the leader epochs below a recovery point are durable before that point is returned.
//! Nothing here adds to what the next flush must sync.

use std::time::Duration;

use kuorum_protocol::crc::crc32c;
use kuorum_protocol::{Monotonic, Offset};

use super::producers::remove_old_snapshots;
use super::{Log, RecoveryPoint};
use crate::checkpoint::epochs_file::EPOCHS;
use crate::checkpoint::write_atomically;
use crate::disk::dir::Dir;
use crate::error::LogError;
use crate::segment::{SNAPSHOT, file_name};

const WRITE_EPOCHS: &str = "write the leader epoch checkpoint";
const WRITE_SNAPSHOT: &str = "write a snapshot";

/// A producer snapshot is due once recovery would have to replay this much of a log.
const SNAPSHOT_BYTES: u64 = 16 * 1024 * 1024;
/// A snapshot of up to this size costs little more than its sync.
const SMALL_SNAPSHOT_BYTES: u64 = 64 * 1024;
/// A larger snapshot waits until the log has grown by this multiple of its size, which bounds the
/// snapshots' share of the writes.
const GROWTH_PER_SNAPSHOT: u64 = 16;

impl<D: Dir> Log<D> {
    /// Plans a [job](Self::next_job) that writes the leader epochs if they have changed, so that
    /// [`Self::begin_checkpoint`] need not sync them under the lock.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_writing_epochs(&mut self) -> Result<(), LogError> {
        self.finish_jobs()?;
        let Some(text) = self.epochs.begin_write(self.flushed.end) else {
            return Ok(());
        };
        self.defer_cleanup(WRITE_EPOCHS, move |dir| {
            write_atomically(dir, EPOCHS, text.as_bytes())
        });
        Ok(())
    }

    /// Returns the flushed end for the recovery-point checkpoint, after writing the leader epochs
    /// if necessary. Pass the result to `checkpointed` once the checkpoint is written.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_checkpoint(&mut self) -> Result<RecoveryPoint, LogError> {
        self.finish_jobs()?;
        let written = self.epochs.write_below(&self.dir, self.flushed.end);
        written.map_err(|cause| self.fail(WRITE_EPOCHS, cause))?;
        let written = self.segments.active_mut().write_hints();
        written.map_err(|cause| self.fail("write the indexes", cause))?;
        Ok(self.flushed_point())
    }

    /// If a producer snapshot is due, returns the bytes of replay that it would save. A log that
    /// has grown is due once per `interval`, at a time that depends on its path, so that logs take
    /// turns. A log with many producers is due less often.
    pub fn snapshot_due(&mut self, now: Monotonic, interval: Duration) -> Option<u64> {
        let producers = &mut self.producers;
        let bytes = producers.replay_bytes;
        let size = producers.snapshot_bytes;
        if size > SMALL_SNAPSHOT_BYTES && bytes < size * GROWTH_PER_SNAPSHOT {
            return None;
        }
        if bytes > 0 && producers.due_at.is_none() {
            let phase = crc32c(self.dir.path().as_bytes());
            producers.due_at = Some(next_slot(now, interval, phase));
        }
        (producers.due_at? <= now || bytes >= SNAPSHOT_BYTES).then_some(bytes)
    }

    /// Plans a [job](Self::next_job) that durably writes a producer snapshot at the log end, and
    /// then removes older ones.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_snapshot(&mut self) -> Result<(), LogError> {
        self.finish_jobs()?;
        let end = self.end_offset();
        let Some(bytes) = self.producers.begin_snapshot(end, &self.aborted) else {
            return Ok(());
        };
        let bases: Vec<Offset> = self.segments.iter().map(|segment| segment.base).collect();
        self.defer_cleanup(WRITE_SNAPSHOT, move |dir| {
            write_atomically(dir, &file_name(end, SNAPSHOT), &bytes)?;
            remove_old_snapshots(dir, &bases, end)
        });
        Ok(())
    }

    /// Like [`Self::begin_checkpoint`], but also writes a producer snapshot, due or not.
    ///
    /// # Errors
    /// `Storage`.
    pub fn prepare_checkpoint(&mut self) -> Result<RecoveryPoint, LogError> {
        let point = self.begin_checkpoint()?;
        self.begin_snapshot()?;
        self.finish_jobs()?;
        Ok(point)
    }
}

/// Returns the first time after `now` that is `phase` milliseconds before a multiple of `interval`.
fn next_slot(now: Monotonic, interval: Duration, phase: u32) -> Monotonic {
    let elapsed = (now.0.as_millis() + u128::from(phase)) % interval.as_millis().max(1);
    Monotonic(now.0 + interval.saturating_sub(Duration::from_millis(elapsed as u64)))
}

#[cfg(test)]
mod tests;
