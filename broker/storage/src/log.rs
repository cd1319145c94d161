//! The log of one partition: its state, opening and closing, and accessors.
//!
//! Invariant: offsets have no gaps and leader epochs never decrease. Unflushed data is never
//! reported as durable. After a fatal I/O error every call returns that error. The caller holds the
//! lock, except for [`FlushJob::run`](crate::FlushJob::run) and [`FileJob::run`].

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use kuorum_protocol::{Now, Offset, Timestamp};
use parking_lot::Mutex;

use crate::checkpoint::epochs_file::EpochsFile;
use crate::checkpoint::flushed::Flushed;
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::checkpoint::mark::Start;
use crate::config::LogConfig;
use crate::disk::dir::Dir;
use crate::disk::health::DirHealth;
use crate::disk::space::SpaceLevel;
use crate::error::{LogError, StorageFailure};
use crate::flush::unsynced::Unsynced;
use crate::producer_state::ProducerStates;
use crate::recovery::{self, Recovery};
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::list::Segments;
use crate::segment::{Segment, SegmentError};

mod append;
mod archive;
mod backlog;
mod checkpoint;
mod compaction;
mod damage;
pub(crate) mod deleted;
mod epochs;
mod flush;
mod job;
mod journal;
mod mirror;
mod outcome_check;
mod prefix;
pub(crate) mod producers;
mod read;
pub(crate) mod read_plan;
pub mod repair;
mod retention;
mod split;
mod transactions;
mod truncate;

pub use append::AppendInfo;
pub use archive::{ProducerScan, ScannedProducers};
pub use backlog::{Backlog, BacklogScan};
pub use damage::{Verification, Verified};
use deleted::DeletedFiles;
pub use flush::RecoveryPoint;
pub use job::FileJob;
use journal::Journaled;
pub use outcome_check::OutcomeCheck;
pub use prefix::Prefix;
use producers::Producers;
pub use split::{Split, SplitTail};

/// Checkpointed state that is known before a log is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointedState {
    /// The log start offset, from its checkpoint.
    pub log_start: Offset,
    /// The checkpointed recovery point. All earlier records were flushed.
    pub recovery_point: Offset,
    /// The checkpointed high watermark, capped at what this replica had flushed.
    pub high_watermark: Offset,
    /// The offset up to which the log was compacted.
    pub cleaned: Offset,
    /// Whether the log directory was shut down cleanly.
    pub clean: bool,
    /// Whether the page cache cannot have lost data, because the log was closed cleanly or the
    /// machine has not rebooted since it was written.
    pub same_boot: bool,
}

/// A summary of one segment, for `DescribeLogDirs` and tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The segment's first offset.
    pub base_offset: Offset,
    /// The bytes of the log file that hold records.
    pub size_bytes: u64,
    /// The highest timestamp in the segment, if any record has one.
    pub max_timestamp: Option<Timestamp>,
}

/// One partition's log.
#[derive(Debug)]
pub struct Log<D: Dir> {
    dir: D,
    config: LogConfig,
    /// Whether the log directory is online, shared with the other logs in it. A log has no failed
    /// state of its own, because only a directory's failure is reported to the controllers.
    health: Arc<DirHealth>,
    segments: Segments<D>,
    start: Start,
    flushed: Flushed,
    unsynced: Unsynced<D>,
    /// `None` for a log outside a broker's log directories.
    journaled: Option<Journaled<D>>,
    epochs: EpochsFile,
    producers: Producers,
    /// The offset up to which the log is compacted. Below it, each key has at most one record.
    cleaned: Offset,
    /// See [`Self::purged`]. The offset is not stored on disk, so a log that was just opened
    /// assumes that any committed tombstone or marker may have been removed.
    purged: Offset,
    aborted: AbortedIndex<D>,
    deleted: DeletedFiles,
    /// The disk work that is planned, or running without the lock.
    job: Option<FileJob<D>>,
    /// A counter that is incremented whenever the log is truncated or compaction replaces a
    /// segment. A flush or read that runs without the lock remembers the counter's value. If the
    /// value has changed by the time it finishes, its result is out of date.
    history: u64,
    /// The most recently seen wall-clock time.
    wall: Timestamp,
    /// The maximum timestamp of the most recent batch that had a timestamp. Transaction markers are
    /// ignored, because their timestamp is the broker's time and not a producer's.
    latest: Option<Timestamp>,
    /// The offsets at which damage was met, until their segments are surveyed.
    suspects: Mutex<BTreeSet<Offset>>,
    /// Unset only if no segment is damaged, which saves looking at each.
    may_have_holes: bool,
    retries: repair::Retries,
}

impl<D: Dir> Log<D> {
    /// Opens the log in `dir`, creating the directory if needed. Recovered data is flushed before
    /// this returns, so the flushed end equals the log end.
    ///
    /// # Errors
    /// `Storage` if the disk fails, or `NewerVersion` if a newer version of Kuorum wrote one of the
    /// files.
    pub fn open(
        dir: D,
        config: LogConfig,
        known: CheckpointedState,
        now: Now,
    ) -> Result<(Self, Recovery), LogError> {
        Self::open_in(dir, config, known, now, Arc::default())
    }

    /// Like [`open`](Self::open), but shares the `health` of the enclosing log directory.
    ///
    /// # Errors
    /// As for `open`. A storage failure is also recorded in `health`.
    pub fn open_in(
        dir: D,
        config: LogConfig,
        known: CheckpointedState,
        now: Now,
        health: Arc<DirHealth>,
    ) -> Result<(Self, Recovery), LogError> {
        health.check()?;
        let opened = recovery::recover(&dir, &config, &known, now.wall).inspect_err(|error| {
            if let LogError::Storage(failure) = error {
                health.fail(failure);
            }
        })?;
        let mut newest_first = opened.segments.iter().rev();
        let latest = newest_first.find_map(|segment| segment.max_timestamp);
        let cut_back_to = opened.recovery.cut_back_to.unwrap_or(known.cleaned);
        let committed = opened.recovery.high_watermark(known.high_watermark);
        let cleaned = known.cleaned.min(cut_back_to).min(opened.flushed.end);
        let mut log = Self {
            dir,
            config,
            health,
            may_have_holes: opened.segments.iter().any(Segment::is_damaged),
            segments: opened.segments,
            start: opened.start,
            flushed: opened.flushed,
            unsynced: opened.unsynced,
            journaled: None,
            epochs: opened.epochs,
            producers: opened.producers,
            cleaned,
            purged: committed.min(opened.flushed.end).max(cleaned),
            aborted: opened.aborted,
            deleted: DeletedFiles::Unknown,
            job: None,
            history: 0,
            wall: now.wall,
            latest: latest.map(|(time, _)| time),
            suspects: Mutex::default(),
            retries: repair::Retries::default(),
        };
        let expiration = log.config.producer_id_expiration_ms;
        log.producers.states.expire(now.wall, expiration);
        Ok((log, opened.recovery))
    }

    /// Returns the log start offset, the first that may be read.
    pub fn start_offset(&self) -> Offset {
        self.start.at
    }

    /// Returns the log end offset, which follows the last record.
    pub fn end_offset(&self) -> Offset {
        // There may be no segments: resetting the log deletes them all, and can fail before it
        // creates a new one. This method can still be called on such a failed log.
        self.segments
            .last()
            .map_or(self.start.at, |segment| segment.next)
    }

    /// Returns the offset below which all records are durable.
    pub fn flushed_end(&self) -> Offset {
        self.flushed.end
    }

    /// Returns the total size of all batches.
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// Estimates the bytes after `offset`, for progress reporting. Accurate to within one segment.
    pub fn bytes_after(&self, offset: Offset) -> u64 {
        if offset >= self.end_offset() {
            return 0;
        }
        let segments = self.segments.from(offset).iter();
        segments
            .map(|segment| {
                // For the segment that contains `offset`, prorate its size as if all records were
                // equally large. Later segments count in full.
                let records = (segment.next.0 - segment.base.0).max(1) as u64;
                let left = (segment.next.0 - offset.0.max(segment.base.0)).max(0) as u64;
                (u128::from(segment.size) * u128::from(left) / u128::from(records)) as u64
            })
            .sum()
    }

    /// Returns the leader epochs and their start offsets.
    pub fn leader_epochs(&self) -> &LeaderEpochs {
        self.epochs.known()
    }

    /// Returns the state of the idempotent producers.
    pub fn producers(&self) -> &ProducerStates {
        &self.producers.states
    }

    /// Returns the configuration.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configuration. It takes effect from the next call.
    pub fn set_config(&mut self, config: LogConfig) {
        if config.index_checksums != self.aborted.has_checksums {
            self.aborted.has_checksums = config.index_checksums;
            self.producers.indexes_changed(&self.aborted);
        }
        self.config = config;
    }

    /// Returns a summary of every segment, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let info = |segment: &Segment<D>| SegmentInfo {
            base_offset: segment.base,
            size_bytes: segment.size,
            max_timestamp: segment.max_timestamp.map(|(highest, _)| highest),
        };
        self.segments.iter().map(info).collect()
    }

    /// Returns the timestamp of the most recently appended records, even if retention has since
    /// deleted them.
    pub fn latest_timestamp(&self) -> Option<Timestamp> {
        self.latest
    }

    /// Returns the log's directory.
    pub fn dir(&self) -> &D {
        &self.dir
    }

    /// Returns the I/O error that failed this log or its log directory, if any.
    pub fn failure(&self) -> Option<StorageFailure> {
        self.usable().err()
    }

    fn is_disk_full(&self) -> bool {
        self.dir.space_level() >= SpaceLevel::Full
    }

    fn usable(&self) -> Result<(), StorageFailure> {
        self.health.check()
    }

    /// Takes the log directory offline after an I/O error.
    fn fail(&self, what: &'static str, cause: io::Error) -> StorageFailure {
        let failure = StorageFailure::new(self.dir.path(), what, cause);
        self.health.fail(&failure);
        failure
    }

    fn fail_segment(&self, what: &'static str, error: SegmentError) -> LogError {
        match error {
            SegmentError::Io(cause) => self.fail(what, cause).into(),
            SegmentError::Corrupt(offset) => LogError::Corrupt { offset },
        }
    }

    /// Like [`Self::fail_segment`], for an operation that failed after partly changing the log. The
    /// log is then inconsistent, so even a corruption error takes the log directory offline.
    fn fail_halfway(&self, what: &'static str, error: SegmentError) -> LogError {
        match self.fail_segment(what, error) {
            damage @ LogError::Corrupt { .. } => self.fail(what, io::Error::other(damage)).into(),
            failure => failure,
        }
    }

    /// Flushes and trims the log and writes a producer snapshot, so that the next open reads almost
    /// nothing. Returns the log end, which is the new recovery point.
    ///
    /// # Errors
    /// `Storage`.
    pub fn close(mut self) -> Result<Offset, LogError> {
        self.finish_jobs()?;
        self.try_close()
            .map_err(|cause| self.fail("close", cause))?;
        // Persist a start offset that was only raised in memory. After reopening there may be no
        // leader to learn it from again.
        self.advance_start(self.start.at)?;
        Ok(self.end_offset())
    }

    fn try_close(&mut self) -> io::Result<()> {
        self.segments.active_mut().close()?;
        let end = self.end_offset();
        self.producers
            .write(&self.dir, end, &self.aborted, &mut self.unsynced)?;
        self.epochs.write(&self.dir)?;
        self.unsynced.sync(&self.dir)
    }
}

#[cfg(test)]
mod tests;
