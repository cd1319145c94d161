//! Flushing a log through its directory's [`Journal`].
//!
//! Invariant: journaled records count as flushed only once all records before them are flushed.

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use kuorum_protocol::{Offset, TopicId};

use super::Log;
use crate::disk::dir::Dir;
use crate::disk::space::SpaceLevel;
use crate::error::LogError;
use crate::journal::{ALL_SEGMENTS, Journal};

/// A log with more unflushed bytes than this syncs its own file, which is then cheaper than writing
/// them twice.
const MAX_JOURNALED_BYTES: u64 = 64 * 1024;

/// A log's journal, and the latest unbroken run of appends that it gave to it.
#[derive(Debug)]
pub(super) struct Journaled<D: Dir> {
    journal: Arc<Journal<D>>,
    /// The name of the log's directory.
    name: Arc<str>,
    topic_id: TopicId,
    /// The first offset of the run.
    from: Offset,
    /// The frames that the run waits for, each with the offset at which its records end.
    frames: VecDeque<(u64, Offset)>,
}

impl<D: Dir> Journaled<D> {
    fn end(&self) -> Option<Offset> {
        self.frames.back().map(|(_, end)| *end)
    }

    #[cfg_attr(feature = "mutations", without(JournalSkipsGaps => true))]
    fn continues(&self, flushed_end: Offset) -> bool {
        self.from <= flushed_end
    }
}

impl<D: Dir> Log<D> {
    pub(crate) fn use_journal(&mut self, journal: &Arc<Journal<D>>, name: &str, topic_id: TopicId) {
        self.journaled = Some(Journaled {
            journal: Arc::clone(journal),
            name: name.into(),
            topic_id,
            from: Offset::ZERO,
            frames: VecDeque::new(),
        });
    }

    /// Offers the journal the `bytes` that were just appended, beginning at offset `from`.
    pub(super) fn journal(&mut self, from: Offset, bytes: &[u8]) {
        let is_eligible = self.config.journal
            && self.unsynced.bytes <= MAX_JOURNALED_BYTES
            && self.unsynced.has_only_records()
            && self.dir.space_level() < SpaceLevel::Full;
        let Some(run) = self.journaled.as_mut().filter(|_| is_eligible) else {
            return;
        };
        let active = self.segments.active();
        let (log, segment) = ((&run.name, run.topic_id), (active.base, &active.log));
        let position = active.size - bytes.len() as u64;
        let Some(frame) = run.journal.append(log, segment, position, bytes) else {
            return;
        };
        if run.end() != Some(from) {
            run.from = from;
            run.frames.clear();
        }
        run.frames.pop_back_if(|(last, _)| *last == frame);
        run.frames.push_back((frame, active.next));
    }

    /// Returns the last frame with records of this log, unless it is known to be durable. Call
    /// [`Self::journal_committed`] once it is.
    pub fn awaited_frame(&self) -> Option<u64> {
        let (frame, _) = self.journaled.as_ref()?.frames.back()?;
        Some(*frame)
    }

    /// Returns whether some unflushed records need [`Self::begin_flush`], because no commit of the
    /// journal will cover them.
    pub fn needs_direct_flush(&self) -> bool {
        let (flushed, end) = (self.flushed.end, self.end_offset());
        let covers = |run: &Journaled<D>| run.continues(flushed) && run.end() == Some(end);
        flushed < end && !self.journaled.as_ref().is_some_and(covers)
    }

    /// Advances the flushed end over the records in durable frames, and returns it.
    ///
    /// # Errors
    /// `Storage`, also if the journal has failed.
    pub fn journal_committed(&mut self) -> Result<Offset, LogError> {
        self.usable()?;
        let mut covered = self.flushed.end;
        if let Some(run) = self.journaled.as_mut().filter(|run| run.continues(covered)) {
            while let Some((_, end)) = run.frames.pop_front_if(|it| run.journal.is_durable(it.0)) {
                covered = covered.max(end);
            }
        }
        if covered > self.flushed.end {
            let written = self.epochs.flushed(&self.dir, covered);
            written.map_err(|cause| self.fail("flush", cause))?;
            self.flushed.set(covered);
            if !self.needs_direct_flush() {
                self.unsynced.bytes = 0;
            }
        }
        Ok(self.flushed.end)
    }

    /// Syncs the journaled segments and cancels their entries, so that the files may change.
    pub(super) fn release_journal(&mut self) -> io::Result<()> {
        if let Some(run) = &mut self.journaled {
            run.frames.clear();
        }
        self.plan_release(ALL_SEGMENTS)()
    }

    /// Like [`Self::release_journal`], for the closed segments at `bases`. The returned function
    /// does the work, and needs no lock.
    pub(super) fn plan_release(
        &self,
        bases: RangeInclusive<Offset>,
    ) -> impl FnOnce() -> io::Result<()> + Send + use<D> {
        let run = self.journaled.as_ref();
        let target = run.map(|run| (Arc::clone(&run.journal), Arc::clone(&run.name)));
        move || target.map_or(Ok(()), |(journal, name)| journal.release(&name, bases))
    }
}
