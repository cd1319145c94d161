//! Puts stray logs back into use during a cluster recovery. A stray is a log that was taken out of
//! use but kept on disk, in a directory with the `-stray` suffix.

use std::io;
use std::sync::atomic::Ordering;

use kuorum_protocol::{DirectoryId, PartitionIndex, TopicId};

use super::{
    FoundLog, LogDirs, MAX_NAME_BYTES, STRAY, directory_name, parse_directory_name, read_offsets,
    topic_id_of,
};
use crate::checkpoint::{CLEANED, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use crate::disk::dir::{Dir, DirFile};
use crate::journal::ALL_SEGMENTS;
use crate::log::CheckpointedState;

/// A stray log (kept on disk, but no longer in use) that has records and whose topic and partition
/// are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorableLog {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The log directory that contains it.
    pub directory: DirectoryId,
    /// The name of its own directory.
    pub name: String,
    /// The size of its segment files.
    pub bytes: u64,
}

impl<D: Dir> LogDirs<D> {
    /// Lists the stray logs (kept on disk, but no longer in use) that [`Self::restore`] can put
    /// back into use, ordered by directory and name.
    ///
    /// # Errors
    ///
    /// If a directory cannot be read.
    pub fn restorable(&self) -> io::Result<Vec<RestorableLog>> {
        let mut strays = Vec::new();
        for directory in self.responsive() {
            for entry in directory.dir.list()?.into_iter().filter(|it| it.is_dir) {
                let Some((topic, partition)) = parse_stray_name(&entry.name) else {
                    continue;
                };
                let dir = directory.dir.subdirectory(&entry.name);
                let mut bytes = 0;
                for segment in dir.list()?.iter().filter(|it| it.name.ends_with(".log")) {
                    bytes += dir.open(&segment.name)?.len()?;
                }
                if let Some(topic_id) = topic_id_of(&dir)?.filter(|_| bytes > 0) {
                    strays.push(RestorableLog {
                        topic: topic.to_owned(),
                        topic_id,
                        partition,
                        directory: directory.id,
                        name: entry.name.clone(),
                        bytes,
                    });
                }
            }
        }
        strays.sort_by(|a, b| (a.directory, &a.name).cmp(&(b.directory, &b.name)));
        Ok(strays)
    }

    /// Renames the stray log directory `stray` back to `TOPIC-PARTITION`, and returns the log so
    /// that the caller can open it. No log of that name may be open.
    ///
    /// # Errors
    ///
    /// If there is no such stray, or the disk fails.
    pub fn restore(&self, id: DirectoryId, stray: &str) -> io::Result<FoundLog<D>> {
        let directory = self.directory(id).map_err(io::Error::other)?;
        let unknown =
            || io::Error::new(io::ErrorKind::NotFound, format!("{stray} is no stray log"));
        let (topic, partition) = parse_stray_name(stray).ok_or_else(unknown)?;
        let topic_id = topic_id_of(&directory.dir.subdirectory(stray))?.ok_or_else(unknown)?;
        let name = directory_name(topic, partition);
        let dir = directory.dir.subdirectory(&name);
        let _names = directory.names.lock();
        if dir.exists()? {
            self.rename_conflicting(directory, &name, topic_id)?;
        }
        // Remove this partition's checkpoint entries, which may describe another log that had the
        // same name. Otherwise the next startup would apply that log's start offset to the restored
        // log and delete its first records.
        for file in [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS, CLEANED] {
            let mut lines = read_offsets(&directory.dir, file)?.unwrap_or_default();
            let before = lines.len();
            lines.retain(|line| (&*line.0, line.1) != (topic, partition));
            if lines.len() < before {
                self.checkpoint(id, file, &lines)
                    .map_err(io::Error::other)?;
            }
        }
        directory.journal.release(&name, ALL_SEGMENTS)?;
        directory.dir.rename(stray, &name)?;
        directory.dir.sync()?;
        directory.partitions.fetch_add(1, Ordering::Relaxed);
        Ok(FoundLog {
            topic: topic.to_owned(),
            partition,
            topic_id: Some(topic_id),
            directory: id,
            dir,
            known: CheckpointedState::default(),
        })
    }
}

/// Parses a directory name of the form `TOPIC-PARTITION.NUMBER-stray` into its topic and partition.
/// Returns `None` for a name of the maximum length, because it may have been shortened to fit and
/// so cannot be trusted.
fn parse_stray_name(name: &str) -> Option<(&str, PartitionIndex)> {
    let (log, _) = name.strip_suffix(STRAY)?.rsplit_once('.')?;
    parse_directory_name(log).filter(|_| name.len() < MAX_NAME_BYTES && !name.contains('/'))
}
