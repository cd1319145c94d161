//! The background work that completes deletions: persisting the followers' log starts, and removing
//! files once `file.delete.delay.ms` has passed.

use kuorum_protocol::{DirectoryId, Now, Timestamp};
use tracing::warn;

use super::{ReplicaSet, Shell};
use crate::LOGGER;

impl<S: Shell> ReplicaSet<S> {
    /// Completes the deletions in one log directory that are due by `now`. If its disk `is_short`
    /// of space, files are removed without the usual deletion delay. Blocks on the disk.
    pub fn complete_deletions(&self, shell: &S, directory: DirectoryId, now: Now, is_short: bool) {
        if self.hangs(directory) || self.log_dirs.failure(directory).is_some() {
            return;
        }
        let due_by = |time| self.log_dirs.next_deletion(directory, time);
        let early = || {
            let deletion = is_short.then_some(Timestamp(i64::MAX)).and_then(due_by)?;
            warn!(target: LOGGER, log = deletion.name,
                  "space is short: removing a deleted log before file.delete.delay.ms");
            Some(deletion)
        };
        while let Some(deletion) = due_by(now.wall).or_else(early) {
            if let Err(cause) = self.log_dirs.finish_deletion(&deletion) {
                warn!(target: LOGGER, %cause, "a deleted log could not be removed");
                return;
            }
        }
        for (_, (_, hosted)) in self.select(|_, location| location.directory == directory) {
            shell.maintain(&hosted, |replica, fx| replica.begin_persist_start(fx));
            shell.maintain(&hosted, |replica, fx| {
                replica.begin_purge(now, is_short, fx)
            });
        }
    }
}
