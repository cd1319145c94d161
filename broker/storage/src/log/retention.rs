//! Deleting from the start of a log, for retention or because the log start offset advanced.
//!
//! Invariant: the new log start offset and a producer snapshot are durable before a segment is
//! deleted.

use std::io;

use kuorum_protocol::{Now, Offset};

use super::Log;
use super::producers::{keep_snapshot, remove_snapshots};
use crate::disk::dir::Dir;
use crate::error::LogError;
use crate::retention::{self, Candidate, Deletion};
use crate::segment::Segment;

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

    /// Durably raises the log start to `start` and deletes the segments below it. Never lowers it.
    /// Returns the new log start. `start` must not exceed the high watermark.
    ///
    /// # Errors
    /// `OutOfRange` above the end; `Storage`.
    pub fn advance_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        self.may_start_at(start)?;
        let start = self.start.at.max(start);
        self.settle_start(start, self.count_below(start))?;
        Ok(self.start.at)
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

    /// Persists `start` as the log start and deletes the `count` oldest segments, which must be
    /// below it.
    fn settle_start(&mut self, start: Offset, count: usize) -> Result<(), LogError> {
        let settled = self.try_settle_start(start, count);
        settled.map_err(|cause| self.fail("advance the log start offset", cause).into())
    }

    fn try_settle_start(&mut self, start: Offset, count: usize) -> io::Result<()> {
        let first = self.segments.get(count).base;
        if count > 0 {
            // Make the producer snapshot durable before persisting the new log start. Once the
            // start is persisted, recovery may delete these segments, and their producer state
            // could no longer be rebuilt.
            keep_snapshot(&self.dir, &self.segments, first, self.wall)?;
        }
        self.start.settle(&self.dir, start, self.is_named())?;
        self.epochs.truncate_from_start(start);
        if count > 0 {
            self.segments.remove_oldest(&self.dir, count)?;
            self.aborted.forget_below(&self.dir, first)?;
            remove_snapshots(&self.dir, |at| at < first)?;
        }
        Ok(())
    }

    /// Deletes segments that are past retention or below the log start, and persists the log start.
    /// Never deletes the active segment or records above `high_watermark`.
    ///
    /// Also expires producers, and rolls a fully expired active segment so that it can be deleted.
    /// Returns what was deleted.
    ///
    /// # Errors
    /// `Storage`.
    pub fn delete_expired(
        &mut self,
        now: Now,
        high_watermark: Offset,
    ) -> Result<Option<Deletion>, LogError> {
        self.usable()?;
        self.wall = now.wall;
        let expiration = self.config.producer_id_expiration_ms;
        self.producers.states.expire(now.wall, expiration);
        self.roll_expired(now)
            .map_err(|cause| self.fail_unless_transient("roll", cause))?;
        let candidate = |segment: &Segment<D>| Candidate {
            base: segment.base,
            end: segment.next,
            size: segment.size,
            newest: segment.newest(),
            max_timestamp: segment.max_timestamp.map(|(highest, _)| highest),
        };
        let candidates: Vec<Candidate> = self.segments.iter().map(candidate).collect();
        let expired = retention::expired(
            &candidates,
            &self.config,
            high_watermark,
            self.start.at,
            now.wall,
        );
        let (count, start) = expired.map_or((0, self.start.at), |(count, deletion)| {
            (count, self.start.at.max(deletion.end))
        });
        self.settle_start(start, count)?;
        Ok(expired.map(|(_, deletion)| deletion))
    }

    /// Rolls the active segment if its newest record is past retention.
    fn roll_expired(&mut self, now: Now) -> io::Result<()> {
        let active = self.segments.active();
        let outlived = self.config.delete
            && self.config.retention_ms.is_some_and(|keep| {
                let newest = active.newest();
                newest.is_some_and(|newest| now.wall.millis_since(newest) > keep)
            });
        if active.size > 0 && outlived {
            self.roll(active.next)
        } else {
            Ok(())
        }
    }

    /// Deletes any segments that remain below the log start. Must be called before an operation
    /// that removes segments newest first, such as a truncation. Otherwise a crash midway could
    /// leave only those old segments, and so a log that ends before its start.
    pub(super) fn settle_raised_start(&mut self) -> io::Result<()> {
        let start = self.start.at;
        match self.segments.first().base < start {
            true => self.try_settle_start(start, self.count_below(start)),
            false => Ok(()),
        }
    }
}
