//! What a log loses at its beginning: what retention no longer keeps, and what lies below a start
//! that was moved.
//! Law: before a segment is deleted, where the log begins is durable, and what the segment tells of
//! its producers.

use std::io;

use kuorum_protocol::{Now, Offset};

use super::Log;
use super::producers::{keep_snapshot, remove_snapshots};
use crate::dir::Dir;
use crate::error::LogError;
use crate::retention::{self, Candidate, Deletion};
use crate::segment::Segment;

impl<D: Dir> Log<D> {
    /// Moves the start up to `start`, never back, and touches no disk: nothing is deleted, and a
    /// restart may find the start where it was. [`Self::delete_expired`] makes it durable and
    /// deletes what lies below. For a follower, whose leader says it again. The caller keeps it at
    /// or below the high watermark.
    ///
    /// # Errors
    /// `OutOfRange` above the end; `Storage`.
    pub fn raise_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        self.may_start_at(start)?;
        self.start.at = self.start.at.max(start);
        Ok(self.start.at)
    }

    /// Moves the start up to `start` and deletes the segments below it; never back. Answers with
    /// the start, which is durable then. The caller keeps it at or below the high watermark.
    ///
    /// # Errors
    /// `OutOfRange` above the end; `Storage`.
    pub fn advance_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        self.may_start_at(start)?;
        let start = self.start.at.max(start);
        self.settle_start(start, self.count_below(start))?;
        Ok(self.start.at)
    }

    /// How many segments may go when the log begins at `start`.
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

    /// The log begins at `start`, durably, and loses its `count` oldest segments, which lie below.
    fn settle_start(&mut self, start: Offset, count: usize) -> Result<(), LogError> {
        let settled = self.try_settle_start(start, count);
        settled.map_err(|cause| self.fail("move the start", cause).into())
    }

    fn try_settle_start(&mut self, start: Offset, count: usize) -> io::Result<()> {
        let first = self.segments.get(count).base;
        if count > 0 {
            // Once the start is marked, a restart may delete them.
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

    /// Deletes segments that retention no longer keeps, and those below a start that was raised;
    /// never above `high_watermark`, never the active one. Rolls the active segment if all of it
    /// has expired, so that it can go the next time. Forgets expired producers. Answers with what
    /// was deleted; the start is durable then.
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
            .map_err(|cause| self.fail_or_pass("roll", cause))?;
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

    /// An active segment whose newest record has outlived its retention ends here.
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

    /// Nothing may be left below the start of a log that is about to lose its newest segments
    /// first: it would end before its start.
    pub(super) fn settle_raised_start(&mut self) -> io::Result<()> {
        let start = self.start.at;
        match self.segments.first().base < start {
            true => self.try_settle_start(start, self.count_below(start)),
            false => Ok(()),
        }
    }
}
