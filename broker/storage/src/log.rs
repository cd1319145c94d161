//! One partition's log: what it consists of, how it is opened and closed, and what it says of
//! itself.
//! Law: offsets have no gaps and epochs never go back. What is not flushed is not claimed. After an
//! IO error every call answers with that error. The caller holds the lock; only
//! [`FlushJob::run`](crate::FlushJob::run) works without it.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use kuorum_protocol::{Now, Offset, Timestamp};

use crate::aborted_index::AbortedIndex;
use crate::config::LogConfig;
use crate::dir::Dir;
use crate::epochs_file::EpochsFile;
use crate::error::{LogError, StorageFailure, is_passing};
use crate::flushed::Flushed;
use crate::leader_epochs::LeaderEpochs;
use crate::log_dirs::DirHealth;
use crate::mark::Start;
use crate::producer_state::ProducerStates;
use crate::recovery::{self, Recovery};
use crate::segment::{Segment, SegmentError};
use crate::segments::Segments;
use crate::unsynced::Unsynced;

mod append;
mod backlog;
mod compaction;
mod cut;
mod epochs;
mod flush;
pub(crate) mod producers;
mod read;
mod retention;
mod transactions;

pub use append::AppendInfo;
pub use backlog::{Backlog, BacklogScan};
pub use flush::RecoveryPoint;
use producers::Producers;

/// What is known about a log before it is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// Where it begins, from the log-start checkpoint.
    pub log_start: Offset,
    /// Everything below was flushed, from the recovery-point checkpoint.
    pub recovery_point: Offset,
    /// The high watermark checkpoint, as far as this replica had flushed.
    pub high_watermark: Offset,
    /// Up to where it was compacted.
    pub cleaned: Offset,
    /// The directory was closed in an orderly way.
    pub clean: bool,
    /// The page cache can have lost nothing: the log was closed in an orderly way, or the kernel
    /// has not booted since it was written.
    pub same_boot: bool,
}

/// One segment, for DescribeLogDirs and tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Its first offset.
    pub base_offset: Offset,
    /// Bytes of its log file that hold records.
    pub size_bytes: u64,
    /// The highest timestamp in it, if any record has a time.
    pub max_timestamp: Option<Timestamp>,
}

/// One partition's log.
#[derive(Debug)]
pub struct Log<D: Dir> {
    dir: D,
    config: LogConfig,
    /// The directory's, or the log's own once it has failed.
    health: Arc<DirHealth>,
    segments: Segments<D>,
    start: Start,
    flushed: Flushed,
    unsynced: Unsynced<D>,
    epochs: EpochsFile,
    producers: Producers,
    /// Up to here it is compacted: nothing below has an older record of its key below it.
    cleaned: Offset,
    aborted: AbortedIndex<D>,
    /// Raised by every truncation: a flush that began before says nothing about what came after.
    history: u64,
    /// What the wall clock said last.
    wall: Timestamp,
    /// What the last batch with a time says of it; a transaction's marker has the broker's time.
    latest: Option<Timestamp>,
    /// Where reads found other bytes than were written.
    damaged: Mutex<BTreeSet<Offset>>,
}

impl<D: Dir> Log<D> {
    /// Opens the log in `dir`, which is created if need be. What is found is made durable before
    /// this returns, so the flushed end is the end.
    ///
    /// # Errors
    /// `Storage` if the disk fails, `NewerVersion` if a newer program wrote a file of ours.
    pub fn open(
        dir: D,
        config: LogConfig,
        known: Known,
        now: Now,
    ) -> Result<(Self, Recovery), LogError> {
        Self::open_in(dir, config, known, now, Arc::default())
    }

    /// As [`open`](Self::open), sharing the health of the directory it lies in.
    ///
    /// # Errors
    /// As `open`; a failure is noted in `health`.
    pub fn open_in(
        dir: D,
        config: LogConfig,
        known: Known,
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
        let mut log = Self {
            dir,
            config,
            health,
            segments: opened.segments,
            start: opened.start,
            flushed: opened.flushed,
            unsynced: opened.unsynced,
            epochs: opened.epochs,
            producers: opened.producers,
            cleaned: known.cleaned.min(cut_back_to).min(opened.flushed.end),
            aborted: opened.aborted,
            history: 0,
            wall: now.wall,
            latest: latest.map(|(time, _)| time),
            damaged: Mutex::default(),
        };
        let expiration = log.config.producer_id_expiration_ms;
        log.producers.states.expire(now.wall, expiration);
        Ok((log, opened.recovery))
    }

    /// The first offset that may be read.
    pub fn start_offset(&self) -> Offset {
        self.start.at
    }

    /// The offset after the last record.
    pub fn end_offset(&self) -> Offset {
        // A reset that failed half-way leaves no segment. The log has failed then, and may still be
        // asked.
        self.segments
            .last()
            .map_or(self.start.at, |segment| segment.next)
    }

    /// Everything below is durable.
    pub fn flushed_end(&self) -> Offset {
        self.flushed.end
    }

    /// Bytes of all batches.
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// About how many of them come after `offset`: to the size of a segment, for a progress bar.
    pub fn bytes_after(&self, offset: Offset) -> u64 {
        if offset >= self.end_offset() {
            return 0;
        }
        let segments = self.segments.from(offset).iter();
        segments
            .map(|segment| {
                // Within the first one, as if all its records were of one size.
                let records = (segment.next.0 - segment.base.0).max(1) as u64;
                let left = (segment.next.0 - offset.0.max(segment.base.0)).max(0) as u64;
                (u128::from(segment.size) * u128::from(left) / u128::from(records)) as u64
            })
            .sum()
    }

    /// Which epoch began where.
    pub fn leader_epochs(&self) -> &LeaderEpochs {
        self.epochs.known()
    }

    /// The idempotent producers.
    pub fn producers(&self) -> &ProducerStates {
        &self.producers.states
    }

    /// The configuration.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Changes the configuration, from the next call on.
    pub fn set_config(&mut self, config: LogConfig) {
        self.config = config;
    }

    /// Every segment, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let info = |segment: &Segment<D>| SegmentInfo {
            base_offset: segment.base,
            size_bytes: segment.size,
            max_timestamp: segment.max_timestamp.map(|(highest, _)| highest),
        };
        self.segments.iter().map(info).collect()
    }

    /// The time that records of late have, also if retention has taken them since.
    pub fn latest_timestamp(&self) -> Option<Timestamp> {
        self.latest
    }

    /// The directory it lies in.
    pub fn dir(&self) -> &D {
        &self.dir
    }

    /// The IO error that ended this log or its directory, if any.
    pub fn failure(&self) -> Option<StorageFailure> {
        self.usable().err()
    }

    fn usable(&self) -> Result<(), StorageFailure> {
        self.health.check()
    }

    /// An IO error: the log ends here, and its directory with it.
    fn fail(&mut self, what: &'static str, cause: io::Error) -> StorageFailure {
        let failure = StorageFailure::new(self.dir.path(), what, cause);
        self.health.fail(&failure);
        self.health = Arc::new(DirHealth::failed(failure.clone()));
        failure
    }

    /// As [`Self::fail`], where nothing is half done: what says nothing about the disk fails this
    /// call, and the log goes on.
    fn fail_or_pass(&mut self, what: &'static str, cause: io::Error) -> StorageFailure {
        match is_passing(&cause) {
            true => StorageFailure::new(self.dir.path(), what, cause),
            false => self.fail(what, cause),
        }
    }

    fn fail_segment(&mut self, what: &'static str, error: SegmentError) -> LogError {
        match error {
            SegmentError::Io(cause) => self.fail(what, cause).into(),
            SegmentError::Corrupt(offset) => LogError::Corrupt { offset },
        }
    }

    /// Flushes and trims everything, with a snapshot of the producers, so that the next opening
    /// reads next to nothing. Answers with the end, which is the recovery point.
    ///
    /// # Errors
    /// `Storage`.
    pub fn close(mut self) -> Result<Offset, LogError> {
        self.usable()?;
        self.try_close()
            .map_err(|cause| self.fail("close", cause))?;
        // One that was only raised so far: whoever opens the log next may have no leader to hear it
        // from again.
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

    /// Deletes every file of the log; the directory itself stays.
    ///
    /// # Errors
    /// `Storage`.
    pub fn delete(mut self) -> Result<(), LogError> {
        self.usable()?;
        let dir = self.dir.clone();
        let delete = || -> io::Result<()> {
            for entry in dir.list()?.into_iter().rev().filter(|entry| !entry.is_dir) {
                dir.remove(&entry.name)?;
            }
            dir.sync()
        };
        delete().map_err(|cause| self.fail("delete", cause).into())
    }
}

#[cfg(test)]
mod tests;
