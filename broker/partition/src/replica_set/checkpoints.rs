//! Writes the checkpoint files, from which the broker reads each log's offsets when it next starts.
//!
//! Invariant: only one checkpoint is in progress at a time. Recovery points and log start offsets
//! are written together with the high watermarks, so that all three stay consistent.

use std::cmp::Reverse;
use std::collections::BTreeMap;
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
    /// Writes the checkpoint files of every healthy log directory. Does nothing until the
    /// controllers know which logs were found damaged at startup (`LogDirs::settle`), because a new
    /// checkpoint would erase the evidence.
    pub fn checkpoint(&self, shell: &S) {
        self.checkpoint_except(shell, &[]);
    }

    /// Like [`Self::checkpoint`], for a checkpoint that can be left out. It skips the disks that
    /// have no space, where a waiting write would stop reads too.
    pub fn checkpoint_if_room(&self, shell: &S) {
        self.checkpoint_except(shell, &self.exhausted_directories());
    }

    /// Writes the producer snapshots that are due, starting with those that shorten recovery most.
    /// A log that has grown is due at least once per `interval`.
    pub fn snapshot_producers(&self, shell: &S, interval: Duration) {
        if !self.log_dirs.is_settled() {
            return;
        }
        let (now, exhausted) = (shell.now(), self.exhausted_directories());
        let mut due = Vec::new();
        for (_, (location, hosted)) in self.select(|_, _| true) {
            if !exhausted.contains(&location.directory) && !self.hangs(location.directory) {
                let bytes = shell.with(&hosted, |replica, _| replica.snapshot_due(now, interval));
                due.extend(bytes.map(|bytes| (bytes, hosted)));
            }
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

    fn exhausted_directories(&self) -> Vec<DirectoryId> {
        let roots = self.log_dirs.roots();
        let exhausted = roots.filter(|(_, dir)| dir.space_level() == SpaceLevel::Exhausted);
        exhausted.map(|(directory, _)| directory).collect()
    }

    fn checkpoint_except(&self, shell: &S, skipped: &[DirectoryId]) {
        if !self.log_dirs.is_settled() {
            return;
        }
        let Some(_round) = self.checkpoints.try_lock_for(LOCK_TIMEOUT) else {
            return;
        };
        // Also write checkpoint files for log directories that have no replicas, so that entries
        // left by their former replicas are cleared.
        let working = self.log_dirs.directories().into_iter();
        let working = working.filter(|(directory, works)| *works && !self.hangs(*directory));
        let working = working.filter(|(directory, _)| !skipped.contains(directory));
        let mut directories: BTreeMap<DirectoryId, Checkpoints<S::Hosted>> = working
            .map(|(directory, _)| (directory, Checkpoints::default()))
            .collect();
        for ((_, index), (location, hosted)) in self.select(|_, _| true) {
            let Some(checkpoints) = directories.get_mut(&location.directory) else {
                continue;
            };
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
        for (directory, checkpoints) in directories {
            if let Err(error) = self.write(directory, &checkpoints) {
                warn!(target: LOGGER, %directory, cause = %error, "a directory's checkpoints could not be written");
                continue;
            }
            for (hosted, point) in checkpoints.prepared {
                shell.with(&hosted, |replica, fx| replica.finish_checkpoint(point, fx));
            }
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
