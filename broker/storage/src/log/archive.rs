//! Describing a range of the log for an archive, and continuing a log from one.
//!
//! Invariant: a log that restarts at an offset has the producer state that the batches before that
//! offset would have given it, also after a crash.

use std::ops::ControlFlow;

use kuorum_protocol::record::batches;
use kuorum_protocol::{LeaderEpoch, Now, Offset, Timestamp};

use super::producers::snapshots;
use super::{AppendInfo, Log};
use crate::compaction::Source;
use crate::disk::dir::Dir;
use crate::error::{AppendError, ReadError};
use crate::producer_state::ProducerStates;
use crate::producer_state::transactions::EndedTransaction;
use crate::segment::aborted_index::aborted_between;
use crate::segment::extent::part_of_filler;
use crate::segment::holes::visit_valid;
use crate::segment::scan::{Scan, Step};
use crate::segment::{SNAPSHOT, SegmentError, file_name};

/// Rebuilds the producer state as of an earlier offset, without the log's lock.
#[derive(Debug)]
pub struct ProducerScan<D: Dir> {
    dir: D,
    at: Offset,
    /// The log's own state, if it ends at `at`.
    current: Option<ProducerStates>,
    segments: Vec<Source<D>>,
    first: Offset,
    history: u64,
    now: Timestamp,
}

/// A result that cannot be used until [`Log::finish_producer_scan`] has validated it.
#[derive(Debug)]
pub struct ScannedProducers(Result<ProducerStates, SegmentError>);

impl<D: Dir> ProducerScan<D> {
    /// Replays the batches since the nearest snapshot. Blocks on the disk.
    #[must_use]
    pub fn run(&self) -> ScannedProducers {
        ScannedProducers(self.current.clone().map_or_else(|| self.replay(), Ok))
    }

    fn replay(&self) -> Result<ProducerStates, SegmentError> {
        let (from, mut states) = self.nearest_snapshot()?;
        let is_needed = |segment: &&Source<D>| from < segment.next.min(self.at);
        for segment in self.segments.iter().filter(is_needed) {
            let mut scan = Scan::new(&*segment.log, 0, segment.size);
            let (mut base, mut position) = (segment.base, 0);
            while let Step::Batch(header) = scan.next_header()?
                && header.view().next_offset() <= from
            {
                (base, position) = (header.view().next_offset(), scan.position());
            }
            scan.step_back(position);
            let reached = visit_valid(&mut scan, base..segment.next, |batch| {
                states.apply(batch, self.now);
                states.settle(self.at);
                Ok(match batch.next_offset() < self.at {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                })
            })?;
            if reached.offset < segment.next.min(self.at) {
                return Err(SegmentError::Corrupt(reached.offset));
            }
        }
        Ok(states)
    }

    /// Skips unreadable snapshots without removing them, because the log may be writing one.
    fn nearest_snapshot(&self) -> Result<(Offset, ProducerStates), SegmentError> {
        let newest_first = snapshots(&self.dir)?.into_iter().rev();
        for at in newest_first.filter(|at| *at <= self.at) {
            let bytes = self.dir.read_file(&file_name(at, SNAPSHOT))?;
            let decoded = ProducerStates::from_snapshot(&bytes.unwrap_or_default(), self.now);
            if let Ok((states, _)) = decoded {
                return Ok((at, states));
            }
        }
        Ok((self.first, ProducerStates::new()))
    }
}

impl<D: Dir> Log<D> {
    /// Returns a counter that changes whenever existing batches are truncated or rewritten.
    pub fn history(&self) -> u64 {
        self.history
    }

    /// Returns the aborted transactions that overlap `from..until`, in marker order. Does no I/O.
    ///
    /// # Errors
    /// `Corrupt` while damage hides which transactions were aborted; `Storage`.
    pub fn aborted_between(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<EndedTransaction>, ReadError> {
        self.check_producers_complete()?;
        let indexes = self.aborted.extents(from, until);
        Ok(aborted_between(&indexes, from, until))
    }

    fn check_producers_complete(&self) -> Result<(), ReadError> {
        self.usable()?;
        match self.producers.states.incomplete_from {
            Some(offset) => Err(ReadError::Corrupt { offset }),
            None => Ok(()),
        }
    }

    /// Plans to rebuild the producer state as of the batch boundary `at`. Does no I/O.
    ///
    /// # Errors
    /// `OutOfRange`, `Corrupt`, `Storage`.
    pub fn plan_producer_scan(&self, at: Offset) -> Result<ProducerScan<D>, ReadError> {
        self.check_producers_complete()?;
        let (start, end) = (self.start.at, self.end_offset());
        if !(start..=end).contains(&at) {
            let offset = at;
            return Err(ReadError::OutOfRange { offset, start, end });
        }
        let below = self.segments.iter().take_while(|it| it.base < at);
        Ok(ProducerScan {
            dir: self.dir.clone(),
            at,
            current: (at == end).then(|| self.producers.states.clone()),
            segments: below.map(Source::of).collect(),
            first: self.segments.first().base,
            history: self.history,
            now: self.wall,
        })
    }

    /// Returns the scanned state for [`ProducerStates::from_snapshot`], or `None` if segments were
    /// deleted or rewritten meanwhile. The caller must then plan again.
    ///
    /// # Errors
    /// `Corrupt`, `Storage`.
    pub fn finish_producer_scan(
        &self,
        scan: &ProducerScan<D>,
        scanned: ScannedProducers,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        self.check_producers_complete()?;
        if scan.history != self.history || scan.first != self.segments.first().base {
            return Ok(None);
        }
        let failed = |error| self.read_error("read", scan.at.plus(-1), error);
        Ok(Some(
            self.archived_snapshot(scanned.0.map_err(failed)?, scan.at),
        ))
    }

    /// Encodes the producer state as of offset `at` for an archive.
    pub fn archived_snapshot(&self, mut states: ProducerStates, at: Offset) -> Vec<u8> {
        states.settle(at);
        states.expire(self.wall, self.config.producer_id_expiration_ms);
        states.to_snapshot(&[])
    }

    /// Appends those of the archived `records` that are between the log end and `until`. They keep
    /// their offsets and their leader epochs, which must be below `leader_epoch`.
    ///
    /// # Errors
    /// As [`Self::append_as_follower`].
    pub fn append_archived(
        &mut self,
        records: &[u8],
        until: Offset,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        let end = self.end_offset();
        let mut run = Vec::with_capacity(records.len());
        for batch in batches(records) {
            let batch = batch.map_err(|_| AppendError::Corrupt {
                offset: end,
                reason: "the batch is incomplete",
            })?;
            if batch.next_offset() > end && batch.base_offset() < until {
                let part = part_of_filler(&batch, end);
                run.extend_from_slice(part.as_deref().unwrap_or(batch.as_bytes()));
            }
        }
        self.append_as_follower(&run, LeaderEpoch(leader_epoch.0 - 1), now)
    }
}

#[cfg(test)]
mod tests;
