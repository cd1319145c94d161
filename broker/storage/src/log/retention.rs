//! Deleting from the start of a log, for retention or because the log start offset advanced.
//!
//! Invariant: the new log start offset and a producer snapshot are durable before a segment is
//! deleted. Except through [`Log::raise_start`], the start moves only once it is durable.

use std::io;

use kuorum_protocol::{Now, Offset, Timestamp};

use super::Log;
use super::deleted::keep;
use super::producers::{keep_snapshot, remove_snapshots};
use crate::checkpoint::mark::{START, Start};
use crate::compaction::Source;
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile};
use crate::disk::space::SpaceLevel;
use crate::error::LogError;
use crate::retention::{self, Candidate, Deletion};
use crate::segment::Segment;
use crate::segment::list::remove_files;
use crate::segment::times::TimeCheck;

const ADVANCE_START: &str = "advance the log start offset";

impl<D: Dir> Log<D> {
    /// Raises the log start to `start` in memory only, so a restart may lose the change. Never
    /// lowers it. [`Self::delete_expired`] later persists it and deletes the segments below. Meant
    /// for followers, which can learn the offset from the leader again. `start` must not exceed the
    /// high watermark.
    ///
    /// # Errors
    /// `OutOfRange` above the end; `Storage`.
    pub fn raise_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        self.may_start_at(start)?;
        self.start.at = self.start.at.max(start);
        Ok(self.start.at)
    }

    /// Plans the [jobs](Self::next_job) that durably raise the log start to `start` and delete the
    /// segments below it. Never lowers it. Returns the log start that they will leave. `start` must
    /// not exceed the high watermark.
    ///
    /// # Errors
    /// `OutOfRange` above the end; `Storage`.
    pub fn begin_advance_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        self.finish_jobs()?;
        self.may_start_at(start)?;
        let start = self.start.at.max(start);
        self.begin_settle_start(start, self.count_below(start));
        Ok(start)
    }

    /// Like [`Self::begin_advance_start`], but also runs the jobs.
    ///
    /// # Errors
    /// `OutOfRange` above the end; `Storage`.
    pub fn advance_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        let start = self.begin_advance_start(start)?;
        self.finish_jobs()?;
        Ok(start)
    }

    /// Returns how many segments can be deleted if the log starts at `start`.
    fn count_below(&self, start: Offset) -> usize {
        let below = self.segments.iter().take_while(|it| it.next <= start);
        below.count().min(self.segments.len() - 1)
    }

    fn may_start_at(&self, start: Offset) -> Result<(), LogError> {
        self.usable()?;
        let end = self.end_offset();
        if start <= end {
            return Ok(());
        }
        Err(LogError::OutOfRange {
            offset: start,
            start: self.start.at,
            end,
        })
    }

    /// Plans the job that persists `start` as the log start. The `count` oldest segments, which
    /// must be below it, are deleted by the job after that.
    fn begin_settle_start(&mut self, start: Offset, count: usize) {
        let is_marked = self.start.is_settled_at(start, self.is_named());
        if is_marked && count == 0 {
            return self.apply_start(start, count);
        }
        let below: Vec<_> = self.segments.iter().take(count).map(Source::of).collect();
        let (first, now) = (self.segments.get(count).base, self.wall);
        self.defer(ADVANCE_START, move |dir| {
            if count > 0 {
                // Make the producer snapshot durable before persisting the new log start. Once the
                // start is persisted, recovery may delete these segments, and their producer state
                // could no longer be rebuilt.
                keep_snapshot(dir, &below, first, now)?;
            }
            if !is_marked {
                START.write(dir, start)?;
            }
            Ok(move |log: &mut Self| log.apply_start(start, count))
        });
    }

    /// Moves the log start to `start`, which is durable, and plans the job that deletes the `count`
    /// oldest segments.
    fn apply_start(&mut self, start: Offset, count: usize) {
        // A follower may have raised its start further while the job ran.
        self.start = Start {
            at: self.start.at.max(start),
            marked: start,
        };
        self.epochs.truncate_from_start(start);
        if count == 0 {
            return;
        }
        let segments = self.segments.take_oldest(count);
        let first = self.segments.first().base;
        let mut aborted = self.aborted.take_below(first);
        let is_delayed = self.delay_deletion();
        self.defer_cleanup(ADVANCE_START, move |dir| {
            for segment in segments {
                segment.log.retire();
                if is_delayed {
                    keep(dir, segment.base)?;
                }
                remove_files(dir, segment.base)?;
            }
            aborted.forget_below(dir, first)?;
            remove_snapshots(dir, |at| at < first).map(drop)
        });
    }

    /// Returns the log start offset that a restart would find.
    pub fn durable_start(&self) -> Offset {
        self.start.marked.min(self.start.at)
    }

    /// Plans a scan of the next segment that has expired only according to its time index, which
    /// has no checksum. Retention keeps such a segment until [`Self::finish_time_check`].
    pub fn plan_time_check(&self, now: Timestamp) -> Option<TimeCheck<D>> {
        self.usable().ok()?;
        let retention = self.config.retention_ms.filter(|_| self.config.delete)?;
        let is_old =
            |time: Option<Timestamp>| time.is_none_or(|it| now.millis_since(it) > retention);
        let segments = self.segments.from(self.start.at).iter();
        let mut expired = segments.take_while(|it| is_old(it.newest()));
        let segment = expired.find(|it| !is_old(it.confirmed_newest()))?;
        Some(TimeCheck::of(segment, self.history))
    }

    /// Applies the result of [`TimeCheck::run`]. Returns `false` if it has failed or is outdated.
    pub fn finish_time_check(
        &mut self,
        check: &TimeCheck<D>,
        highest: io::Result<Option<(Timestamp, Offset)>>,
    ) -> bool {
        if self.usable().is_err()
            || check.history != self.history
            || check.base < self.segments.first().base
        {
            return false;
        }
        let segment = self.segments.holding_mut(check.base);
        let confirmed = highest.and_then(|highest| segment.confirm_time(highest));
        if let Err(cause) = &confirmed {
            tracing::warn!(dir = self.dir.path(), %cause, "cannot check the age of a segment");
        }
        confirmed.is_ok()
    }

    /// Runs the checks of [`Self::plan_time_check`] without releasing the lock.
    pub fn check_times(&mut self, now: Timestamp) {
        while let Some(check) = self.plan_time_check(now)
            && self.finish_time_check(&check, check.run())
        {}
    }

    /// Like [`Self::begin_delete_expired`], but also runs the jobs.
    ///
    /// # Errors
    /// `Storage`.
    pub fn delete_expired(
        &mut self,
        now: Now,
        high_watermark: Offset,
    ) -> Result<Option<Deletion>, LogError> {
        self.check_times(now.wall);
        let deletion = self.begin_delete_expired(now, high_watermark)?;
        self.finish_jobs()?;
        Ok(deletion)
    }

    /// Plans the [jobs](Self::next_job) that persist the log start and delete the segments that are
    /// past retention or below it. Never deletes the active segment or records above
    /// `high_watermark`.
    ///
    /// Also expires producers, and rolls a fully expired active segment so that it can be deleted.
    /// Returns what the jobs will delete.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_delete_expired(
        &mut self,
        now: Now,
        high_watermark: Offset,
    ) -> Result<Option<Deletion>, LogError> {
        self.finish_jobs()?;
        self.wall = now.wall;
        let expiration = self.config.producer_id_expiration_ms;
        self.producers.states.expire(now.wall, expiration);
        self.roll_expired(now)
            .map_err(|cause| self.fail("roll", cause))?;
        let expired = self.expired(now, high_watermark);
        let (count, start) = expired.map_or((0, self.start.at), |(count, deletion)| {
            (count, self.start.at.max(deletion.end))
        });
        self.begin_settle_start(start, count);
        Ok(expired.map(|(_, deletion)| deletion))
    }

    /// Returns how many closed segments are past retention, and what they hold. Changes nothing.
    pub fn expired(&self, now: Now, high_watermark: Offset) -> Option<(usize, Deletion)> {
        // The timestamps in a damaged segment are uncertain, so retention normally stops there and
        // waits for the repair. It does not wait if the disk is full or the damage is an unreadable
        // block. It then dates the segment by its newest known timestamp or its last write,
        // whichever is later.
        let damaged_at = self.retention_limit().filter(|_| !self.is_disk_full());
        let newest = |segment: &Segment<D>| match segment.is_damaged() {
            true => segment.newest().max(Some(segment.written())),
            false => segment.confirmed_newest(),
        };
        retention::expired(
            &self.candidates(newest),
            &self.config,
            high_watermark.min(damaged_at.unwrap_or(high_watermark)),
            self.start.at,
            now.wall,
        )
    }

    /// Returns what retention would delete now if it had these limits. Changes nothing.
    pub fn would_delete(
        &self,
        retention_ms: Option<i64>,
        retention_bytes: Option<i64>,
        now: Now,
        high_watermark: Offset,
    ) -> Option<Deletion> {
        self.preview(
            Segment::newest,
            retention_ms,
            retention_bytes,
            now,
            high_watermark,
        )
    }

    /// Like [`Self::would_delete`], for records that stay in the archive. A segment is no newer than
    /// its last write, so that one future timestamp does not keep all later segments on the disk.
    pub fn would_delete_locally(
        &self,
        retention_ms: Option<i64>,
        retention_bytes: Option<i64>,
        now: Now,
        high_watermark: Offset,
    ) -> Option<Deletion> {
        let newest = |it: &Segment<D>| it.newest().min(Some(it.written()));
        self.preview(newest, retention_ms, retention_bytes, now, high_watermark)
    }

    fn preview(
        &self,
        newest: fn(&Segment<D>) -> Option<Timestamp>,
        retention_ms: Option<i64>,
        retention_bytes: Option<i64>,
        now: Now,
        high_watermark: Offset,
    ) -> Option<Deletion> {
        let config = LogConfig {
            retention_ms,
            retention_bytes,
            delete: true,
            ..LogConfig::default()
        };
        let mut candidates = self.candidates(newest);
        if self.has_active_expired(&config, now) {
            // Stands for the empty segment that retention would roll to.
            candidates.push(Candidate {
                size: 0,
                ..*candidates.last()?
            });
        }
        retention::expired(
            &candidates,
            &config,
            high_watermark,
            self.start.at,
            now.wall,
        )
        .map(|(_, deletion)| deletion)
    }

    fn candidates(&self, newest: fn(&Segment<D>) -> Option<Timestamp>) -> Vec<Candidate> {
        let candidate = |segment: &Segment<D>| Candidate {
            base: segment.base,
            end: segment.next,
            size: segment.size,
            newest: newest(segment),
            max_timestamp: segment.max_timestamp.map(|(highest, _)| highest),
        };
        self.segments.iter().map(candidate).collect()
    }

    fn has_active_expired(&self, config: &LogConfig, now: Now) -> bool {
        let active = self.segments.active();
        let age = active.newest().map(|newest| now.wall.millis_since(newest));
        let is_too_old = age
            .zip(config.retention_ms)
            .is_some_and(|(age, keep)| age > keep);
        let is_too_large = self.dir.space_level() >= SpaceLevel::Low
            && (config.retention_bytes).is_some_and(|keep| active.size as i64 > keep);
        let is_deleted = active.next <= self.start.at;
        active.size > 0 && (is_deleted || (config.delete && (is_too_old || is_too_large)))
    }

    /// Rolls the active segment if all its records are deleted or too old, or if it exceeds
    /// `retention.bytes` on a disk that is short of space. On a full disk no append would roll it.
    fn roll_expired(&mut self, now: Now) -> io::Result<()> {
        let active = self.segments.active();
        if self.has_active_expired(&self.config, now) {
            self.roll(active.next)
        } else {
            Ok(())
        }
    }

    /// Deletes any segments that remain below the log start. Must be called before an operation
    /// that removes segments newest first, such as a truncation. Otherwise a crash midway could
    /// leave only those old segments, and so a log that ends before its start.
    pub(super) fn settle_raised_start(&mut self) -> io::Result<()> {
        self.try_finish_jobs()?;
        let start = self.start.at;
        if self.segments.first().base < start {
            self.begin_settle_start(start, self.count_below(start));
        }
        self.try_finish_jobs()
    }
}
