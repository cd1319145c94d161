//! Writes the checkpoint files, from which the broker reads each log's offsets when it next starts.
//!
//! Invariant: only one thread at a time writes a log directory's checkpoint files. Recovery points
//! and log start offsets are written together with the high watermarks, so that all three stay
//! consistent.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{DirectoryId, Offset, PartitionIndex};
use kuorum_storage::{Dir, LogError, RecoveryPoint, SpaceLevel};
use tracing::warn;

use super::{ReplicaSet, Shell};
use crate::LOGGER;

/// How long a checkpoint waits for the previous checkpoint to finish. If the wait times out, for
/// example because a disk is hung, the new checkpoint is skipped.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one round may write producer snapshots. The rest stay due, so that a slow disk does not
/// delay the next checkpoint.
const SNAPSHOT_BUDGET: Duration = Duration::from_secs(2);

/// One line of a checkpoint file: the topic name, the partition and the offset.
type Line = (String, PartitionIndex, Offset);

/// The lines to write to one log directory's checkpoint files, and the logs that must be told once
/// their new recovery point is on disk.
struct Checkpoints<H> {
    high_watermarks: Vec<Line>,
    recovery_points: Vec<Line>,
    log_starts: Vec<Line>,
    cleaned: Vec<Line>,
    prepared: Vec<(Arc<H>, RecoveryPoint)>,
}

impl<H> Default for Checkpoints<H> {
    fn default() -> Self {
        Self {
            high_watermarks: Vec::new(),
            recovery_points: Vec::new(),
            log_starts: Vec::new(),
            cleaned: Vec::new(),
            prepared: Vec::new(),
        }
    }
}

impl<S: Shell> ReplicaSet<S> {
    /// Writes the checkpoint files of every healthy log directory.
    pub fn checkpoint(&self, shell: &S) {
        for (directory, _) in self.log_dirs.roots() {
            self.checkpoint_directory(shell, directory);
        }
    }

    /// Writes the checkpoint files of `directory`, unless its disk has no space left. On such a
    /// disk, the write would wait for space and block reads meanwhile.
    pub fn checkpoint_if_room(&self, shell: &S, directory: DirectoryId) {
        if !self.is_exhausted(directory) {
            self.checkpoint_directory(shell, directory);
        }
    }

    /// Writes the producer snapshots that are due in `directory`, starting with those that shorten
    /// recovery most. A log that has grown gets a snapshot at least once per `interval`.
    pub fn snapshot_producers(&self, shell: &S, directory: DirectoryId, interval: Duration) {
        if !self.log_dirs.is_settled() || self.is_exhausted(directory) || self.hangs(directory) {
            return;
        }
        let (now, mut due) = (shell.now(), Vec::new());
        for (_, (_, hosted)) in self.select(|_, location| location.directory == directory) {
            let bytes = shell.with(&hosted, |replica, _| replica.snapshot_due(now, interval));
            due.extend(bytes.map(|bytes| (bytes, hosted)));
        }
        due.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let started = shell.now().monotonic;
        for (_, hosted) in due {
            shell.maintain(&hosted, |replica, fx| replica.begin_snapshot(fx));
            if shell.now().monotonic.since(started) >= SNAPSHOT_BUDGET {
                break;
            }
        }
    }

    fn is_exhausted(&self, directory: DirectoryId) -> bool {
        let mut roots = self.log_dirs.roots();
        roots.any(|(known, dir)| known == directory && dir.space_level() == SpaceLevel::Exhausted)
    }

    /// Writes the checkpoint files of `directory`. The files are written even if the directory has
    /// no replicas, to clear the entries of its former replicas.
    ///
    /// Does nothing until the controllers know which logs were found damaged at startup
    /// (`LogDirs::settle`), because a new checkpoint would erase the evidence of the damage.
    fn checkpoint_directory(&self, shell: &S, directory: DirectoryId) {
        let works = self.log_dirs.failure(directory).is_none() && !self.hangs(directory);
        if !works || !self.log_dirs.is_settled() {
            return;
        }
        let Some(_round) = self.checkpoints[&directory].try_lock_for(LOCK_TIMEOUT) else {
            return;
        };
        let mut checkpoints = Checkpoints::default();
        let replicas = self.select(|_, location| location.directory == directory);
        for ((_, index), (location, hosted)) in replicas {
            shell.maintain(&hosted, |replica, fx| replica.begin_writing_epochs(fx));
            let says = shell.maintain(&hosted, |replica, fx| replica.begin_checkpoint(fx));
            let line = |offset| (location.topic.to_string(), index, offset);
            checkpoints.high_watermarks.push(line(says.high_watermark));
            checkpoints.recovery_points.push(line(says.recovery_point));
            checkpoints.log_starts.push(line(says.log_start));
            checkpoints.cleaned.push(line(says.cleaned));
            let prepared = says.prepared.map(|point| (hosted, point));
            checkpoints.prepared.extend(prepared);
        }
        if let Err(error) = self.write(directory, &checkpoints) {
            warn!(target: LOGGER, %directory, cause = %error, "a directory's checkpoints could not be written");
            return;
        }
        for (hosted, point) in checkpoints.prepared {
            shell.with(&hosted, |replica, fx| replica.finish_checkpoint(point, fx));
        }
    }

    fn write(
        &self,
        directory: DirectoryId,
        checkpoints: &Checkpoints<S::Hosted>,
    ) -> Result<(), LogError> {
        let log_dirs = &self.log_dirs;
        log_dirs.checkpoint_recovery_points(directory, &checkpoints.recovery_points)?;
        log_dirs.checkpoint_log_starts(directory, &checkpoints.log_starts)?;
        log_dirs.checkpoint_cleaned(directory, &checkpoints.cleaned)?;
        log_dirs.checkpoint_high_watermarks(directory, &checkpoints.high_watermarks)
    }
}
