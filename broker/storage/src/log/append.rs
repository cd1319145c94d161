//! Appending batches as a leader, as a follower, or at preassigned offsets.
//!
//! Invariant: nothing is written until all of the input is validated and known to continue from the
//! log end.

use std::io;

use kuorum_protocol::record::{BatchMut, BatchView, batches};
use kuorum_protocol::{LeaderEpoch, Now, Offset, Timestamp};

use super::Log;
use crate::config::TimestampType;
use crate::disk::dir::Dir;
use crate::error::{AppendError, StorageFailure};
use crate::producer_state::SequenceCheck;
use crate::segment::Segment;

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// The offset of the first record, or the log end if there was nothing to append.
    pub first_offset: Offset,
    /// The offset of the last record, or the log end − 1 if there was nothing to append.
    pub last_offset: Offset,
    /// The timestamp assigned to the records, or `Timestamp::NONE` with `CreateTime`.
    pub log_append_time: Timestamp,
    /// Whether the batch was a duplicate. If so, nothing was appended and the offsets are those of
    /// the original.
    pub duplicate: bool,
    /// Bytes appended.
    pub bytes: usize,
}

impl AppendInfo {
    /// Describes an append of the offsets from `first` up to `next`, with no log append time.
    pub(super) fn new(first: Offset, next: Offset, bytes: usize) -> Self {
        Self {
            first_offset: first,
            last_offset: next.plus(-1),
            log_append_time: Timestamp::NONE,
            duplicate: false,
            bytes,
        }
    }
}

/// Checks that a fetched batch, which is meant for `offset`, is whole and has a valid CRC.
pub(super) fn valid_batch(
    batch: Option<BatchView<'_>>,
    offset: Offset,
) -> Result<BatchView<'_>, AppendError> {
    let reason = match batch {
        Some(batch) if batch.crc_is_valid() => return Ok(batch),
        Some(_) => "the CRC does not match",
        None => "the batch is incomplete",
    };
    Err(AppendError::Corrupt { offset, reason })
}

impl<D: Dir> Log<D> {
    /// Appends one validated batch as the leader of `epoch`. Sets its offsets, its leader epoch
    /// and, with `LogAppendTime`, its timestamp in place. For a duplicate from an idempotent
    /// producer, appends nothing and returns the original offsets.
    ///
    /// # Errors
    ///
    /// `TooLarge`, `LargerThanSegment` or `Corrupt` if the batch is invalid. `WrongEpoch` if
    /// `epoch` is older than the log's latest leader epoch. `OutOfOrderSequence`, `ReusedSequence`,
    /// `InvalidProducerEpoch` or `InvalidTransactionState` if the batch conflicts with its
    /// producer's state. `Storage` if the disk fails.
    pub fn append_as_leader(
        &mut self,
        batch: &mut [u8],
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.usable()?;
        let end = self.end_offset();
        let view = self.one_fitting_batch(batch)?;
        self.check_epoch(epoch)?;
        if let SequenceCheck::Duplicate(original) = self.producers.states.check(&view)? {
            let next = original.last_offset.plus(1);
            return Ok(AppendInfo {
                log_append_time: self.append_time(original.timestamp),
                duplicate: true,
                ..AppendInfo::new(original.first_offset, next, 0)
            });
        }
        let mut patched = BatchMut::parse(batch).expect("the batch was already parsed");
        patched.set_base_offset(end);
        patched.set_leader_epoch(epoch);
        if self.config.timestamp_type == TimestampType::LogAppendTime {
            patched.set_log_append_time(now.wall);
        }
        let view = patched.view();
        self.wall = now.wall;
        self.write_run(view.as_bytes())?;
        self.segments.active_mut().recent.push(&view);
        Ok(AppendInfo {
            log_append_time: self.append_time(now.wall),
            ..AppendInfo::new(end, view.next_offset(), view.size())
        })
    }

    /// Checks that the leader of `epoch` may append, because the log has no later epoch.
    pub(super) fn check_epoch(&self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        let last = self.epochs.known().latest().unwrap_or(LeaderEpoch::UNKNOWN);
        if epoch < last {
            return Err(AppendError::WrongEpoch {
                batch: epoch,
                last,
                current: epoch,
            });
        }
        Ok(())
    }

    fn append_time(&self, time: Timestamp) -> Timestamp {
        match self.config.timestamp_type {
            TimestampType::CreateTime => Timestamp::NONE,
            TimestampType::LogAppendTime => time,
        }
    }

    /// Appends records fetched from the leader of `fetch_epoch`. They must be whole batches that
    /// start exactly at the log end. Nothing is appended unless all of them are valid.
    ///
    /// # Errors
    /// `Corrupt` if a batch is invalid. `OutOfSequence` if a batch does not start at the log end.
    /// `WrongEpoch` if a batch's leader epoch is newer than `fetch_epoch` (KAFKA-18723) or older
    /// than the log's latest epoch. `Storage` if the disk fails.
    pub fn append_as_follower(
        &mut self,
        records: &[u8],
        fetch_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.usable()?;
        let end = self.end_offset();
        let mut expected = end;
        let mut last = self.epochs.known().latest().unwrap_or(LeaderEpoch::UNKNOWN);
        // An empty log accepts a first batch that begins before its end offset: if `DeleteRecords`
        // moved the leader's log start into a batch, the leader still sends that whole batch.
        let mut may_begin_before = self.is_empty();
        for batch in batches(records) {
            let batch = valid_batch(batch.ok(), expected)?;
            let (base, next) = (batch.base_offset(), batch.next_offset());
            let contains = may_begin_before && base <= expected && next > expected;
            let follows = base == expected;
            if batch.last_offset_delta() < 0 || !(follows || contains) {
                return Err(AppendError::OutOfSequence {
                    expected,
                    found: base,
                });
            }
            let epoch = batch.leader_epoch();
            if epoch > fetch_epoch || epoch < last {
                return Err(AppendError::WrongEpoch {
                    batch: epoch,
                    last,
                    current: fetch_epoch,
                });
            }
            may_begin_before = false;
            last = epoch;
            expected = next;
        }
        if records.is_empty() {
            return Ok(AppendInfo::new(end, end, 0));
        }
        let first = BatchView::parse(records).expect("every batch was already parsed");
        let first_offset = first.base_offset();
        if first_offset < end {
            self.restart_at(first_offset, self.start.at)
                .map_err(|cause| self.fail("append", cause))?;
        }
        self.wall = now.wall;
        self.write_run(records)?;
        Ok(AppendInfo::new(first_offset, expected, records.len()))
    }

    /// Appends one batch whose preassigned base offset must equal the log end. Used for the Raft
    /// log, which has no use for leader epoch or producer checks.
    ///
    /// # Errors
    /// `Corrupt`, `OutOfSequence`, `LargerThanSegment`; `Storage`.
    pub fn append_at(&mut self, batch: &[u8]) -> Result<AppendInfo, AppendError> {
        self.usable()?;
        let view = self.one_batch(batch)?;
        self.fits_segment(view.size())?;
        let end = self.end_offset();
        if view.base_offset() != end || view.last_offset_delta() < 0 {
            return Err(AppendError::OutOfSequence {
                expected: end,
                found: view.base_offset(),
            });
        }
        self.write_run(batch)?;
        Ok(AppendInfo::new(end, view.next_offset(), view.size()))
    }

    /// Parses exactly one batch, and checks it against the size limits.
    pub(super) fn one_fitting_batch<'a>(
        &self,
        bytes: &'a [u8],
    ) -> Result<BatchView<'a>, AppendError> {
        let view = self.one_batch(bytes)?;
        match view.is_control() {
            true => self.fits_segment(view.size())?,
            false => self.fits(view.size())?,
        }
        Ok(view)
    }

    fn one_batch<'a>(&self, bytes: &'a [u8]) -> Result<BatchView<'a>, AppendError> {
        let corrupt = |reason| AppendError::Corrupt {
            offset: self.end_offset(),
            reason,
        };
        let view = BatchView::parse(bytes).map_err(|_| corrupt("the batch is incomplete"))?;
        if view.size() != bytes.len() || view.last_offset_delta() < 0 {
            return Err(corrupt("not exactly one batch"));
        }
        Ok(view)
    }

    fn fits(&self, size: usize) -> Result<(), AppendError> {
        if size > self.config.max_message_bytes {
            return Err(AppendError::TooLarge {
                size,
                max: self.config.max_message_bytes,
            });
        }
        self.fits_segment(size)
    }

    fn fits_segment(&self, size: usize) -> Result<(), AppendError> {
        let segment_bytes = self.config.segment_bytes;
        if size as u64 > segment_bytes {
            return Err(AppendError::LargerThanSegment {
                size,
                segment_bytes,
            });
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.segments.len() == 1 && self.segments.active().size == 0
    }

    /// Writes the validated batches in `bytes` at the log end, rolling segments as needed.
    /// Consecutive batches that fit into the active segment are written with a single call.
    pub(super) fn write_run(&mut self, bytes: &[u8]) -> Result<(), StorageFailure> {
        let written = self.try_write_run(bytes);
        written.map_err(|cause| self.fail("append", cause))
    }

    fn try_write_run(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let first = BatchView::parse(rest).expect("only valid batches are written");
            let active = self.segments.active();
            if active.is_full(&first, &self.config, self.wall) {
                self.roll(first.base_offset())?;
            }
            let active = self.segments.active_mut();
            let room = self.config.segment_bytes.saturating_sub(active.size);
            let mut run = first.size();
            for batch in batches(&rest[run..]) {
                let batch = batch.expect("only valid batches are written");
                if (run + batch.size()) as u64 > room || !active.can_index(&batch) {
                    break;
                }
                run += batch.size();
            }
            active.write(&rest[..run], &self.config, self.wall)?;
            self.unsynced.bytes += run as u64;
            for batch in batches(&rest[..run]) {
                let batch = batch.expect("only valid batches are written");
                self.index_aborted(&batch)?;
                self.segments.active_mut().note(
                    &batch,
                    batch.size() as u64,
                    self.config.index_interval_bytes,
                )?;
                if !batch.is_control() {
                    self.latest = batch.max_timestamp().known().or(self.latest);
                }
                self.producers.states.apply(&batch, self.wall);
                self.producers.replay_bytes += batch.size() as u64;
                self.assign_epoch(batch.leader_epoch(), batch.base_offset());
            }
            self.journal(first.base_offset(), &rest[..run]);
            rest = &rest[run..];
        }
        Ok(())
    }

    /// Seals the active segment, writes a producer snapshot and starts a new segment at `base`.
    pub(super) fn roll(&mut self, base: Offset) -> io::Result<()> {
        let active = self.segments.active_mut();
        active.seal()?;
        self.unsynced.add_files(active.files());
        self.producers
            .write(&self.dir, base, &self.aborted, &mut self.unsynced)?;
        let segment = Segment::create(&self.dir, base, self.wall)?;
        self.segments.push(segment);
        Ok(())
    }
}
