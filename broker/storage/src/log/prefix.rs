//! Extends a log backwards with earlier batches, which are first collected in a log of their own,
//! the prefix.
//!
//! Invariant: the log start is lowered last. Recovery deletes the files below the log start, so a
//! crash leaves the log with all of the earlier batches or none. An error in the prefix's files
//! fails only the prefix.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use kuorum_protocol::{LeaderEpoch, Now, Offset};

use super::{CheckpointedState, Log};
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile};
use crate::disk::health::DirHealth;
use crate::error::{AppendError, LogError, StorageFailure, ignore_missing};
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::{Segment, parse_name};

/// A temporary log that collects the batches to prepend to another log. Both logs must be on the
/// same file system.
#[derive(Debug)]
pub struct Prefix<D: Dir> {
    log: Log<D>,
    until: Offset,
}

impl<D: Dir> Prefix<D> {
    /// Opens a temporary log in `dir` that collects the batches in `offsets`. Batches that an
    /// earlier attempt left in `dir` are kept if they fit that range.
    ///
    /// # Errors
    /// `Storage`.
    pub fn open(
        dir: &D,
        config: LogConfig,
        offsets: Range<Offset>,
        now: Now,
    ) -> Result<Self, LogError> {
        let (dir, health) = (dir.without_space_wait(), Arc::new(DirHealth::of_copy()));
        let (mut log, _) = Log::open_in(dir, config, CheckpointedState::default(), now, health)?;
        let fits = log.start_offset() <= offsets.start
            && (offsets.start..=offsets.end).contains(&log.end_offset())
            && log.damaged_at().is_none();
        if !fits {
            log.reset_to(offsets.start)?;
        }
        let until = offsets.end;
        Ok(Self { log, until })
    }

    /// Returns the offset of the next batch that is needed.
    pub fn end_offset(&self) -> Offset {
        self.log.end_offset()
    }

    /// Appends the batches that this prefix still lacks. `records` were read from the archive.
    pub fn append(&mut self, records: &[u8], now: Now) -> Result<(), AppendError> {
        let any_epoch = LeaderEpoch(i32::MAX);
        (self.log).append_archived(records, self.until, any_epoch, now)?;
        // Sync after each append, because one large sync at the end would delay the syncs of all
        // other logs on the disk.
        let synced = self.log.segments.active().log.sync_data();
        synced.map_err(|cause| AppendError::Storage(self.log.fail("flush", cause)))
    }

    /// Makes the files durable, so that [`Log::prepend`] has little to wait for.
    ///
    /// # Errors
    /// `Storage`.
    pub fn seal(&mut self) -> Result<(), LogError> {
        self.log.finish_jobs()?;
        let closed = self.log.try_close();
        closed.map_err(|cause| self.log.fail("close", cause).into())
    }
}

/// The parts of a `Prefix` after its files have been moved into the directory of the log that it
/// extends.
struct Moved<D: Dir> {
    segments: Vec<Segment<D>>,
    aborted: AbortedIndex<D>,
    epochs: LeaderEpochs,
}

impl<D: Dir> Log<D> {
    /// Returns the offset at which a [`Prefix`] of this log must end.
    pub fn first_segment_offset(&self) -> Offset {
        let first = self.segments.iter().next();
        first.map_or(self.start.at, |segment| segment.base)
    }

    /// Durably puts `prefix` before the first segment, and lowers the log start to `start`. Returns
    /// `false` if the prefix does not cover the offsets from `start` up to that segment.
    ///
    /// # Errors
    /// `Storage`. After an error, the log is either unchanged or has a [failure](Self::failure).
    pub fn prepend(&mut self, mut prefix: Prefix<D>, start: Offset) -> Result<bool, LogError> {
        self.finish_jobs()?;
        let until = self.first_segment_offset();
        let fits = (prefix.log.start_offset()..until).contains(&start)
            && prefix.end_offset() == until
            && self.aborted.bases().iter().all(|base| *base >= until);
        if fits {
            prefix.seal()?;
            let moved = self.move_prefix(prefix.log, until);
            let moved = moved.map_err(|cause| self.abandon_prefix(until, cause))?;
            let installed = self.install_prefix(moved, start, until);
            installed.map_err(|cause| self.fail("prepend", cause))?;
        }
        Ok(fits)
    }

    /// Moves the files of `prefix` into the log's directory, where they are ignored until the log
    /// start is lowered. This needs no hard links, which some file systems lack.
    fn move_prefix(&self, mut prefix: Self, until: Offset) -> io::Result<Moved<D>> {
        for entry in prefix.dir.list()? {
            if parse_name(&entry.name).is_some_and(|(base, _)| base < until) {
                ignore_missing(self.dir.remove(&entry.name))?;
                prefix.dir.move_to(&entry.name, &self.dir)?;
            }
        }
        let mut segments = Vec::new();
        for segment in prefix.segments.replace(0, prefix.segments.len(), []) {
            if segment.base < until {
                segments.push(segment.renamed(&self.dir)?);
            }
        }
        let entries = prefix.aborted.extents(Offset::ZERO, Offset(i64::MAX));
        let files = (prefix.aborted.bases().into_iter())
            .zip(entries.iter().map(|entries| entries.to_vec()));
        let aborted = AbortedIndex::open(&self.dir, files, self.aborted.has_checksums)?;
        Ok(Moved {
            segments,
            aborted,
            epochs: prefix.epochs.known().clone(),
        })
    }

    /// Cleans up after [`Self::move_prefix`] has failed, by removing the files that it had already
    /// moved.
    #[cfg_attr(feature = "mutations", without(RefillFailsLog => self.fail("prepend", cause)))]
    fn abandon_prefix(&self, until: Offset, cause: io::Error) -> StorageFailure {
        for entry in self.dir.list().unwrap_or_default() {
            if parse_name(&entry.name).is_some_and(|(base, _)| base < until) {
                // Ignore errors: the next attempt, or recovery, removes any leftover file.
                let _ = self.dir.remove(&entry.name);
            }
        }
        StorageFailure::new(self.dir.path(), "move the downloaded segments", cause)
    }

    fn install_prefix(&mut self, moved: Moved<D>, start: Offset, until: Offset) -> io::Result<()> {
        self.dir.sync()?;
        self.epochs.merge(&moved.epochs);
        self.epochs.write(&self.dir)?;
        self.start.settle(&self.dir, start, false)?;
        self.epochs.truncate_from_start(start);
        self.segments.replace(0, 0, moved.segments);
        self.aborted.replace_below(until, moved.aborted);
        // Require a new producer snapshot, because the newest one does not list the prepended
        // segments' transaction indexes.
        self.producers.require_snapshot();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
