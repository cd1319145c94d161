//! Keeps the directories of deleted topics for `file.delete.delay.ms`.
//!
//! The topic's settings are deleted with it, so the directory's name holds the deadline:
//! `TOPIC-PARTITION.NUMBER.until-MILLISECONDS-delete`.

use std::collections::BTreeSet;
use std::io;

use kuorum_protocol::{DirectoryId, PartitionIndex, Timestamp, TopicId};

use super::{DELETED, LogDirs, PendingDeletion, topic_id_of};
use crate::disk::dir::Dir;
use crate::error::{LogError, ignore_missing};
use crate::journal::Renamed;

const UNTIL: &str = ".until-";

impl<D: Dir> LogDirs<D> {
    /// Like [`Self::rename_for_deletion`], but keeps the files until `deadline`, across restarts.
    ///
    /// # Errors
    /// `Storage`; the directory is then offline.
    pub fn delete_at(
        &self,
        topic: &str,
        partition: PartitionIndex,
        topic_id: TopicId,
        directory: DirectoryId,
        deadline: Timestamp,
    ) -> Result<(), LogError> {
        let ending = format!("{UNTIL}{}{DELETED}", deadline.0);
        let renamed = self.rename_with_suffix(topic, partition, topic_id, directory, &ending)?;
        let mut deleted = self.directory(directory)?.deleted.lock();
        deleted.extend(renamed.map(|name| (deadline, name)));
        Ok(())
    }

    /// Takes the next deleted log in `directory` whose deadline is not after `now`.
    pub fn next_deletion(&self, directory: DirectoryId, now: Timestamp) -> Option<PendingDeletion> {
        let mut deleted = self.directory(directory).ok()?.deleted.lock();
        deleted.first().filter(|(deadline, _)| *deadline <= now)?;
        let (_, name) = deleted.pop_first()?;
        Some(PendingDeletion { directory, name })
    }
}

/// Returns the deleted logs in `dir` that have a deadline, and removes the others.
pub(super) fn find<D: Dir>(dir: &D) -> io::Result<BTreeSet<(Timestamp, String)>> {
    let mut kept = BTreeSet::new();
    for entry in dir.list()?.into_iter().filter(|entry| entry.is_dir) {
        let Some(name) = entry.name.strip_suffix(DELETED) else {
            continue;
        };
        if let Some(deadline) = name.rsplit_once(UNTIL).and_then(|(_, ms)| ms.parse().ok()) {
            kept.insert((Timestamp(deadline), entry.name));
        } else {
            tracing::info!(
                dir = dir.path(),
                log = entry.name,
                "finishing the deletion of a log"
            );
            remove(dir, &entry.name)?;
        }
    }
    Ok(kept)
}

/// Returns the names of the deleted logs in `dir` that have a deadline.
pub(super) fn kept<D: Dir>(dir: &D) -> io::Result<Renamed> {
    let mut kept = Renamed::new();
    for entry in dir.list()?.into_iter().filter(|entry| entry.is_dir) {
        if let Some(name) = entry.name.strip_suffix(DELETED)
            && let Some((numbered, _)) = name.rsplit_once(UNTIL)
            && let Some((former, _)) = numbered.rsplit_once('.')
            && let Some(id) = topic_id_of(&dir.subdirectory(&entry.name))?
        {
            kept.insert((former.to_owned(), id), entry.name.clone());
        }
    }
    Ok(kept)
}

/// Removes a deleted log, unless an operator has moved it away.
pub(super) fn remove<D: Dir>(dir: &D, name: &str) -> io::Result<()> {
    ignore_missing(dir.remove_all(name))
}
