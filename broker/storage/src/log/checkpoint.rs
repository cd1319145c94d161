//! The files that a log writes for a checkpoint, so that recovery can skip the records before it.
//!
//! Invariant: the leader epochs below a recovery point are durable before that point is returned.

use std::io;

use kuorum_protocol::Offset;

use super::producers::{create_snapshot, remove_old_snapshots};
use super::{Log, RecoveryPoint};
use crate::checkpoint::epochs_file::EPOCHS;
use crate::checkpoint::write_atomically;
use crate::disk::dir::Dir;
use crate::error::{LogError, is_transient};

const WRITE_EPOCHS: &str = "write the leader epoch checkpoint";
const WRITE_SNAPSHOT: &str = "write a snapshot";

impl<D: Dir> Log<D> {
    /// Plans a [job](Self::next_job) that writes the leader epochs if they have changed, so that
    /// [`Self::begin_checkpoint`] need not sync them under the lock.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_writing_epochs(&mut self) -> Result<(), LogError> {
        self.finish_jobs()?;
        let Some((text, stale_from)) = self.epochs.begin_write(self.flushed.end) else {
            return Ok(());
        };
        self.defer(WRITE_EPOCHS, move |dir| {
            let written = unless_transient(write_atomically(dir, EPOCHS, text.as_bytes()))?;
            Ok(move |log: &mut Self| {
                if written.is_none() {
                    log.epochs.mark_stale(stale_from);
                }
            })
        });
        Ok(())
    }

    /// Returns the flushed end for the recovery-point checkpoint, after writing the leader epochs
    /// if necessary. Plans a [job](Self::next_job) that writes a producer snapshot. Pass the result
    /// to `checkpointed` once the checkpoint is written.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_checkpoint(&mut self) -> Result<RecoveryPoint, LogError> {
        self.finish_jobs()?;
        let written = self.epochs.write_below(&self.dir, self.flushed.end);
        written.map_err(|cause| self.fail_unless_transient(WRITE_EPOCHS, cause))?;
        let written = self.segments.active_mut().write_hints();
        written.map_err(|cause| self.fail_unless_transient(WRITE_SNAPSHOT, cause))?;
        let end = self.end_offset();
        let snapshot = self.producers.begin_snapshot(end, &self.aborted);
        let bases: Vec<Offset> = self.segments.iter().map(|segment| segment.base).collect();
        self.defer(WRITE_SNAPSHOT, move |dir| {
            // The state can be rebuilt from the batches, so a snapshot may be left out.
            let written = snapshot.map(|bytes| unless_transient(create_snapshot(dir, end, &bytes)));
            let written = written.transpose()?;
            unless_transient(remove_old_snapshots(dir, &bases, end))?;
            Ok(move |log: &mut Self| match written {
                Some(Some(file)) => log.unsynced.add_files([file]),
                Some(None) => log.producers.snapshot_failed(end),
                None => {}
            })
        });
        Ok(self.flushed_point())
    }

    /// Like [`Self::begin_checkpoint`], but also runs the job.
    ///
    /// # Errors
    /// `Storage`.
    pub fn prepare_checkpoint(&mut self) -> Result<RecoveryPoint, LogError> {
        let point = self.begin_checkpoint()?;
        self.finish_jobs()?;
        Ok(point)
    }
}

/// Turns a transient error into `None`, so that it does not fail the log.
fn unless_transient<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(cause) if is_transient(&cause) => Ok(None),
        result => result.map(Some),
    }
}
