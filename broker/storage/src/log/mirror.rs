//! Appending batches that were copied from another cluster, and ending the copy.
//!
//! Invariant: a copied batch keeps its offsets and every byte under its CRC. Offsets that the source
//! no longer has are covered by empty batches, as after compaction, so the log still has no gaps.

use kuorum_protocol::record::{
    BatchMut, ControlType, HEADER_SIZE, batches, end_marker, filler, forget_producers,
};
use kuorum_protocol::{LeaderEpoch, Now, Offset, ProducerId};

use super::append::valid_batch;
use super::{AppendInfo, Log};
use crate::disk::dir::Dir;
use crate::error::{AppendError, ReadError};
use crate::producer_state::transactions::EndedTransaction;
use crate::segment::aborted_index::aborted_between;

/// The most offsets that one batch, and also one segment, can cover.
const MAX_BATCH_OFFSETS: i64 = 1 << 31;

/// How far one append may move the log end. Every 2³¹ offsets need a segment of their own, so an
/// absurd offset from the source would otherwise fill the disk with files.
const MAX_APPEND_OFFSETS: i64 = 1 << 43;

impl<D: Dir> Log<D> {
    /// Appends whole batches from a mirror's source at their own offsets, as the leader of `epoch`,
    /// which replaces their leader epoch. Limits on sizes, timestamps and sequences do not apply,
    /// because the source has accepted the batches. Nothing is appended unless all are valid.
    ///
    /// # Errors
    /// `Corrupt`, `OutOfSequence` if a batch has records for offsets that the log already covers,
    /// `WrongEpoch`; `Storage`.
    #[cfg_attr(feature = "mutations", without(
        MirrorClosesGaps if let Some(Ok(first)) = batches(records).next()
            => self.append_as_leader(&mut first.as_bytes().to_vec(), epoch, now)
    ))]
    pub fn append_mirrored(
        &mut self,
        records: &[u8],
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.usable()?;
        self.check_epoch(epoch)?;
        let first = self.end_offset();
        let mut end = first;
        let mut run = Vec::with_capacity(records.len() + HEADER_SIZE);
        for batch in batches(records) {
            let batch = valid_batch(batch.ok(), end)?;
            let (base, next) = (batch.base_offset(), batch.next_offset());
            if base.0.saturating_sub(first.0) > MAX_APPEND_OFFSETS {
                return Err(AppendError::Corrupt {
                    offset: end,
                    reason: "its offset is too far beyond the log end",
                });
            }
            if next <= end.max(base) || (base < end && batch.record_count() > 0) {
                return Err(AppendError::OutOfSequence {
                    expected: end,
                    found: base,
                });
            }
            if base < end {
                // Replicas of the source may divide the same gap into different empty batches.
                fill(&mut run, end, next, epoch);
            } else {
                fill(&mut run, end, base, epoch);
                let at = run.len();
                run.extend_from_slice(batch.as_bytes());
                let mut copy = BatchMut::parse(&mut run[at..]).expect("a whole batch was copied");
                copy.set_leader_epoch(epoch);
            }
            end = next;
        }
        self.wall = now.wall;
        self.write_run(&run)?;
        Ok(AppendInfo::new(first, end, run.len()))
    }

    /// Aborts every open transaction, as the leader of `epoch`. For a mirror that stops copying or
    /// skips records, and so may never get the markers from the source.
    ///
    /// # Errors
    /// As [`Self::append_as_leader`].
    pub fn abort_open_transactions(
        &mut self,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        let (first, mut bytes) = (self.end_offset(), 0);
        let open = self.producers().open_transactions();
        let markers = open.map(|(_, id, producer)| {
            let coordinator_epoch = producer.coordinator_epoch.max(0);
            let kind = ControlType::Abort;
            end_marker(kind, id, producer.epoch, coordinator_epoch, now.wall).to_vec()
        });
        for mut marker in markers.collect::<Vec<_>>() {
            bytes += self.append_as_leader(&mut marker, epoch, now)?.bytes;
        }
        Ok(AppendInfo::new(first, self.end_offset(), bytes))
    }

    /// Appends the control batch that makes every replica forget the producers that it knows. Ids
    /// are unique only within a cluster, so the batches of a local producer could otherwise be
    /// taken for retries of a source producer's, and dropped.
    ///
    /// # Errors
    /// As [`Self::append_as_leader`].
    pub fn forget_producers(
        &mut self,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.append_as_leader(&mut forget_producers(), epoch, now)
    }

    /// Appends the first batch that is not a copy, after the batch that forgets the source's
    /// producers. A refused batch appends neither, so the log still ends with the source's last record.
    ///
    /// # Errors
    /// As [`Self::append_as_leader`].
    pub fn append_after_copies(
        &mut self,
        batch: &mut [u8],
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.usable()?;
        let has_producer = self.one_fitting_batch(batch)?.producer_id() != ProducerId::NONE;
        if has_producer && self.producers().incomplete_from.is_some() {
            return Err(AppendError::AwaitsRepair);
        }
        // A repair may have restored a transaction that was unknown when the partition was opened.
        self.abort_open_transactions(epoch, now)?;
        self.forget_producers(epoch, now)?;
        self.append_as_leader(batch, epoch, now)
    }

    /// Returns the aborted transactions whose markers are at or after `from`. Reads the disk.
    ///
    /// # Errors
    /// `Corrupt`, `Storage`.
    pub fn aborted_since(&self, from: Offset) -> Result<Vec<EndedTransaction>, ReadError> {
        self.usable()?;
        let end = self.end_offset();
        let indexes = self.aborted.extents(from, end);
        Ok(aborted_between(&indexes, from, end))
    }
}

/// Adds empty batches that cover the offsets `from..until` to `run`.
fn fill(run: &mut Vec<u8>, mut from: Offset, until: Offset, epoch: LeaderEpoch) {
    while from < until {
        let next = until.min(from.plus(MAX_BATCH_OFFSETS));
        run.extend_from_slice(&filler(from, next, epoch));
        from = next;
    }
}

#[cfg(test)]
mod tests;
