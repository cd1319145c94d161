//! Log compaction, which keeps the latest record of each key.
//!
//! Segments are read and rewritten into separate files without the log's lock. Each new segment
//! then replaces its sources if the log still has them.
//!
//! Invariant: a compacted log has no offset gaps, because an empty batch stands in for removed
//! batches.

mod horizon;
mod keys;
mod pace;
pub(crate) mod plan;
pub(crate) mod transactions;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;

use kuorum_protocol::record::{
    BatchMut, BatchView, Codec, EndMarker, RawRecord, RecordError, Retained, batches, filler,
    for_each_record, retain, without_records,
};
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};
use thiserror::Error;

use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile};
use crate::segment::aborted_index::{IndexExtent, aborted_between};
use crate::segment::scan::{Scan, Step};
use crate::segment::{CLEANED, INDEX, LOG, Segment, TIME_INDEX, file_name};
pub use horizon::HorizonScan;
use keys::{Keys, Survivors};
pub use pace::Pace;
use pace::step_limit;
pub use plan::DirtyBytes;
use transactions::TransactionOutcomes;

/// The number of bytes buffered before each write.
const RUN_BYTES: usize = 1024 * 1024;
/// The maximum number of segments that are merged into one. Their files stay open during the swap.
const MAX_SOURCES: usize = 64;

/// Why compaction failed. The log is left as it was.
#[derive(Debug, Error)]
pub enum CompactionError {
    /// The log is corrupt at this offset.
    #[error("the log cannot be read at offset {0}")]
    Damaged(Offset),
    /// The batch at this offset is as it was written, but its records cannot be decoded.
    #[error("the records at offset {0} cannot be decoded")]
    Undecodable(Offset),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A closed segment that can be read without the log's lock.
#[derive(Debug)]
pub(crate) struct Source<D: Dir> {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) size: u64,
    pub(crate) written: Timestamp,
    pub(crate) log: Arc<D::File>,
}

impl<D: Dir> Source<D> {
    pub(crate) fn of(segment: &Segment<D>) -> Self {
        Self {
            base: segment.base,
            next: segment.next,
            size: segment.size,
            written: segment.written(),
            log: Arc::clone(&segment.log),
        }
    }
}

/// One round of a log's compaction, from [`Log::plan_compaction`](crate::Log::plan_compaction).
#[derive(Debug)]
pub struct Compaction<D: Dir> {
    pub(crate) dir: D,
    pub(crate) config: LogConfig,
    pub(crate) history: u64,
    pub(crate) epochs: LeaderEpochs,
    pub(crate) outcomes: TransactionOutcomes,
    /// The aborted transaction indexes for the segments being compacted.
    pub(crate) aborted: Vec<IndexExtent>,
    pub(crate) sources: VecDeque<Source<D>>,
    pub(crate) cleaned: Offset,
    pub(crate) now: Timestamp,
    /// The time from which new delete horizons (the deadlines for removing tombstones and markers)
    /// are counted.
    pub(crate) horizons_from: Timestamp,
    pub(crate) dirty: f64,
    /// Whether the dirty ratio or `max.compaction.lag.ms` calls for compaction.
    pub(crate) is_due: bool,
    /// Whether any of the segments to compact has expired tombstones.
    pub(crate) has_expired: bool,
    /// Whether this round only rewrites already compacted segments to remove their expired
    /// tombstones. A normal round rewrites all segments from the start of the log.
    pub(crate) is_expiry_only: bool,
    pub(crate) may_remove_tombstones: bool,
}

/// A compaction round whose key map is built, ready to rewrite segments.
#[derive(Debug)]
pub struct Rewriting<D: Dir> {
    round: Compaction<D>,
    keys: Keys,
    survivors: Survivors,
    /// The input segments that can be dropped without being read again if all their records are
    /// superseded. Maps each one's base offset to the offset range that it would leave empty. A
    /// segment qualifies if it has a single leader epoch, no transaction marker and no producer's
    /// last batch.
    plain: HashMap<Offset, Gap>,
    /// Nothing at or above this offset is removed.
    until: Offset,
    is_map_full: bool,
}

/// A newly written compacted segment, ready to replace the segments that it was built from.
#[derive(Debug)]
pub struct Compacted<D: Dir> {
    pub(crate) segment: Segment<D>,
    /// The base offsets of the sources.
    pub(crate) bases: Vec<Offset>,
    /// The offsets of the transaction markers that were removed.
    pub(crate) removed_markers: Vec<Offset>,
    /// The end offset of the last batch from which this compaction removed an expired tombstone or
    /// transaction marker, or zero if there is none.
    pub(crate) purged: Offset,
    pub(crate) history: u64,
}

impl<D: Dir> Compaction<D> {
    /// Returns the log's dirty ratio.
    #[must_use]
    pub fn dirty(&self) -> f64 {
        self.dirty
    }

    /// Returns the size of the largest segment that this round may write. The disk holds that
    /// segment and its sources together until the swap.
    #[must_use]
    pub fn copy_bytes(&self) -> u64 {
        let sizes = || self.sources.iter().map(|source| source.size);
        let merged = self.config.segment_bytes.min(sizes().sum());
        sizes().fold(merged, u64::max)
    }

    /// Returns whether the topic's settings call for compaction now.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.is_due || (self.has_expired && self.may_remove_tombstones)
    }

    /// Makes this compaction keep all tombstones, however old. Use it while a replica is offline:
    /// that replica may still have the deleted records, and without the tombstones it would never
    /// delete them.
    #[must_use]
    pub fn with_all_tombstones(self) -> Self {
        Self {
            may_remove_tombstones: false,
            ..self
        }
    }

    /// Sets the time from which new delete horizons are counted. A delete horizon is the deadline
    /// for removing a batch's tombstones and transaction markers.
    ///
    /// `time` must not come from a clock that is behind. The horizon is stored in the batch, so the
    /// tombstones would be removed too early even after the clock is corrected.
    #[must_use]
    pub fn with_horizons_from(mut self, time: Timestamp) -> Self {
        self.horizons_from = time;
        self
    }

    /// Limits merged segments to `bytes`, for a disk that has no room for larger segments.
    #[must_use]
    pub fn with_segments_up_to(mut self, bytes: u64) -> Self {
        self.config.segment_bytes = self.config.segment_bytes.min(bytes);
        self
    }

    /// Reads the dirty records and maps each key to its latest offset, using at most `memory`
    /// bytes. The first dirty batch's keys are taken even if they need more, so that every round
    /// makes progress.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn learn_keys(
        mut self,
        memory: usize,
        mut pace: impl Pace,
    ) -> Result<Rewriting<D>, CompactionError> {
        self.load_outcomes();
        let end = self.sources.back().map_or(self.cleaned, |last| last.next);
        let records = usize::try_from(end.0 - self.cleaned.0).unwrap_or(0);
        let mut keys = Keys::new(memory, records);
        let (mut until, mut is_map_full) = (self.cleaned, false);
        let dirty = self.sources.iter().filter(|it| it.next > self.cleaned);
        let (mut found, mut plain) = (Vec::new(), HashMap::new());
        'all: for source in dirty {
            let (mut whole, mut is_plain) = (None::<Gap>, true);
            let mut scan = Scan::uncached(&*source.log, source.size);
            let mut reached = source.base;
            loop {
                scan.limit_reads(step_limit(&pace));
                let batch = match scan.next_batch()? {
                    Step::End if reached == source.next => break,
                    Step::Batch(batch) if batch.base_offset() == reached => batch,
                    _ => return Err(CompactionError::Damaged(reached)),
                };
                reached = batch.next_offset();
                pace.advance(batch.size() as u64)?;
                let counts = !batch.is_control() && !self.outcomes.is_aborted(&batch);
                if batch.next_offset() > self.cleaned && counts {
                    let looked = for_each_record(&batch, |offset, record| {
                        found.extend(record.key.map(|key| (keys.hashed(key), offset)));
                    });
                    looked.map_err(|error| damage(&batch, error))?;
                }
                // Insert the keys in a loop of their own, separate from parsing, so that the CPU
                // can overlap the hash table's cache misses.
                if until <= self.cleaned {
                    for (key, offset) in found.drain(..) {
                        keys.note_beyond_limit(key, offset);
                    }
                } else if !found.drain(..).all(|(key, offset)| keys.note(key, offset)) {
                    is_map_full = true;
                    break 'all;
                }
                until = batch.next_offset();
                let this = self.gap_of(&batch);
                let whole = whole.get_or_insert(this);
                whole.next = this.next;
                is_plain &= whole.epoch == this.epoch && self.can_drop_unread(&batch);
            }
            plain.extend(whole.filter(|_| is_plain).map(|gap| (source.base, gap)));
        }
        Ok(Rewriting {
            survivors: keys.survivors(self.cleaned..until),
            round: self,
            keys,
            plain,
            until,
            is_map_full,
        })
    }

    /// Returns the range of offsets that `batch` occupies, with the batch's leader epoch. If
    /// compaction removes the batch, an empty batch must cover this range.
    fn gap_of(&self, batch: &BatchView<'_>) -> Gap {
        Gap {
            base: batch.base_offset(),
            next: batch.next_offset(),
            epoch: self.epochs.epoch_of(batch).unwrap_or(batch.leader_epoch()),
        }
    }

    /// Returns whether compaction may drop a batch without reading it once newer records with the
    /// same keys have replaced all of its records. It may not drop a control batch or a producer's
    /// last batch this way.
    fn can_drop_unread(&self, header: &BatchView<'_>) -> bool {
        !header.is_control() && !self.outcomes.is_last_of_its_producer(header)
    }

    fn load_outcomes(&mut self) {
        if let Some((first, last)) = self.sources.front().zip(self.sources.back()) {
            self.outcomes
                .learn(&aborted_between(&self.aborted, first.base, last.next));
        }
    }
}

fn damage(batch: &BatchView<'_>, _: RecordError) -> CompactionError {
    CompactionError::Undecodable(batch.base_offset())
}

impl<D: Dir> Rewriting<D> {
    /// Returns the offset up to which the log is compacted once the round completes.
    #[must_use]
    pub fn until(&self) -> Offset {
        self.until
    }

    /// Returns whether the round leaves dirty records because their keys did not fit into the map.
    #[must_use]
    pub fn is_map_full(&self) -> bool {
        self.is_map_full
    }

    /// Returns the value that the log's `history` counter, which counts truncations and segment
    /// replacements, must have for this compaction to be valid. Any other value means that the log
    /// has changed since compaction read it.
    pub(crate) fn history(&self) -> u64 {
        self.round.history
    }

    /// Writes the next compacted segment, merging as many input segments as fit into it. Returns
    /// `None` when all input segments are done. The segment returned by the previous call must
    /// already have been installed in the log.
    ///
    /// # Errors
    ///
    /// If the log cannot be read or the write fails. Partial output is removed.
    pub fn next(&mut self, mut pace: impl Pace) -> Result<Option<Compacted<D>>, CompactionError> {
        let Some(first) = self.next_source(None) else {
            return Ok(None);
        };
        let base = first.base;
        let compacted = self.rewrite(first, &mut pace);
        if compacted.is_err() {
            discard(&self.round.dir, base);
        }
        compacted.map(Some)
    }

    /// Takes the next segment to compact. `into` holds the output segment and the end offset of the
    /// segments already merged into it. If `into` is given, the next segment is taken only if it
    /// starts at that offset and fits into the output segment.
    fn next_source(&mut self, into: Option<(&Output<D>, Offset)>) -> Option<Source<D>> {
        let source = self.round.sources.front()?;
        let fits = into.is_none_or(|(output, end)| {
            let range = source.next.0 - output.segment.base.0;
            source.base == end
                && output.size() + source.size <= self.round.config.segment_bytes
                && range <= i64::from(i32::MAX)
        });
        let is_next = source.base < self.until && fits;
        is_next.then(|| self.round.sources.pop_front()).flatten()
    }

    fn rewrite(
        &mut self,
        first: Source<D>,
        pace: &mut impl Pace,
    ) -> Result<Compacted<D>, CompactionError> {
        let segment = Segment::create_as(&self.round.dir, first.base, CLEANED, first.written)?;
        let mut output = Output::new(segment, &self.round.config);
        let mut bases = Vec::new();
        let mut source = Some(first);
        while let Some(this) = source {
            bases.push(this.base);
            output.written = output.written.max(this.written);
            self.copy(&this, &mut output, pace)?;
            source = match bases.len() < MAX_SOURCES {
                true => self.next_source(Some((&output, this.next))),
                false => None,
            };
        }
        output.finish()?;
        let history = self.round.history;
        // Installing this segment increments the log's `history` change counter. Increment the
        // expected value too, so that the next segment from this compaction is not rejected as
        // being based on an outdated log.
        self.round.history += 1;
        Ok(Compacted {
            segment: output.segment,
            bases,
            removed_markers: output.removed_markers,
            purged: output.purged,
            history,
        })
    }

    fn copy(
        &mut self,
        source: &Source<D>,
        output: &mut Output<D>,
        pace: &mut impl Pace,
    ) -> Result<(), CompactionError> {
        // When keys are updated frequently, most segments and batches contain only superseded
        // records, and can be dropped without being read a second time.
        let is_overwritten = |gap: &Gap| self.survivors.none_within(gap.base, gap.next.plus(-1));
        if let Some(gap) = self.plain.remove(&source.base).filter(is_overwritten) {
            output.skip(gap);
            return Ok(pace.advance(0)?);
        }
        let mut scan = Scan::uncached(&*source.log, source.size);
        let mut reached = source.base;
        loop {
            let limit = step_limit(&*pace);
            scan.limit_reads(limit);
            output.run_limit = RUN_BYTES.min(limit);
            if let Step::Batch(header) = scan.next_header()? {
                let batch = header.view();
                if batch.base_offset() == reached && self.is_overwritten(&batch) {
                    reached = batch.next_offset();
                    pace.advance(batch.size() as u64)?;
                    output.skip(self.round.gap_of(&batch));
                    continue;
                }
                scan.step_back(header.position);
            }
            let batch = match scan.next_batch()? {
                Step::End if reached == source.next => return Ok(()),
                Step::Batch(batch) if batch.base_offset() == reached => batch,
                _ => return Err(CompactionError::Damaged(reached)),
            };
            reached = batch.next_offset();
            pace.advance(batch.size() as u64)?;
            let gap @ Gap { epoch, .. } = self.round.gap_of(&batch);
            let stays = match batch.is_control() {
                true => self.retained_part_of_marker(&batch)?,
                false => self.retained_part(&batch)?,
            };
            if self.is_past_horizon(&batch) && !matches!(stays, Retained::Unchanged) {
                output.purged = reached;
            }
            match stays {
                Retained::Unchanged => output.push(batch.as_bytes(), epoch)?,
                Retained::Rewritten(bytes) => output.push(&bytes, epoch)?,
                Retained::Nothing if self.round.outcomes.is_last_of_its_producer(&batch) => {
                    output.push(&without_records(&batch), epoch)?;
                }
                Retained::Nothing => {
                    if batch.is_control() {
                        output.removed_markers.push(gap.base);
                    }
                    output.skip(gap);
                    continue;
                }
            }
            self.round.outcomes.stays(&batch);
        }
    }

    /// Returns whether the header alone shows that the whole batch can be dropped.
    fn is_overwritten(&self, header: &BatchView<'_>) -> bool {
        let (first, last) = (header.base_offset(), header.last_offset());
        self.survivors.none_within(first, last) && self.round.can_drop_unread(header)
    }

    /// Decides whether compaction keeps a transaction marker. Once none of the transaction's
    /// records remain, the marker expires like a tombstone.
    fn retained_part_of_marker(
        &mut self,
        batch: &BatchView<'_>,
    ) -> Result<Retained, CompactionError> {
        let is_needed = self.round.outcomes.is_needed(batch) || batch.base_offset() >= self.until;
        // Also keep the transaction marker if this compaction only removes expired tombstones. Such
        // a compaction skips some segments, and those may still hold records of the marker's
        // transaction.
        if is_needed || self.round.is_expiry_only || EndMarker::of(batch).is_none() {
            return Ok(Retained::Unchanged);
        }
        if self.is_past_horizon(batch) {
            return Ok(Retained::Nothing);
        }
        retain(batch, self.horizon(), |_, _| true).map_err(|error| damage(batch, error))
    }

    /// Returns the delete horizon (the time after which a tombstone may be removed) for tombstones
    /// that are being compacted for the first time.
    fn horizon(&self) -> Timestamp {
        let keep = self.round.config.delete_retention_ms;
        Timestamp(self.round.horizons_from.0.saturating_add(keep))
    }

    /// Returns whether a batch's delete horizon has passed and its tombstones may be removed.
    fn is_past_horizon(&self, batch: &BatchView<'_>) -> bool {
        let has_horizon = self.round.may_remove_tombstones && batch.has_delete_horizon();
        has_horizon && self.round.now >= batch.base_timestamp()
    }

    fn retained_part(&self, batch: &BatchView<'_>) -> Result<Retained, CompactionError> {
        let is_opaque = matches!(batch.compression(), Codec::Unknown(_));
        let is_aborted = self.round.outcomes.is_aborted(batch);
        if batch.base_offset() >= self.until || (is_opaque && !is_aborted) {
            return Ok(Retained::Unchanged);
        }
        if is_aborted {
            return Ok(Retained::Nothing);
        }
        let is_past_horizon = self.is_past_horizon(batch);
        let stays = |offset: Offset, record: &RawRecord<'_>| {
            // Like Kafka, drop records without a key, since nothing could ever replace them.
            record.key.is_some_and(|key| {
                let by_key = || self.keys.last(key).is_none_or(|last| offset >= last);
                let is_last = self.survivors.is_last(offset).unwrap_or_else(by_key);
                is_last && !(is_past_horizon && record.value.is_none())
            })
        };
        retain(batch, self.horizon(), stays).map_err(|error| damage(batch, error))
    }
}

/// A range of offsets whose batches were removed.
#[derive(Clone, Copy, Debug)]
struct Gap {
    base: Offset,
    next: Offset,
    epoch: LeaderEpoch,
}

/// A segment that is being written to replace others.
pub(crate) struct Output<D: Dir> {
    pub(crate) segment: Segment<D>,
    /// Batches that are not written yet.
    run: Vec<u8>,
    /// The size at which `run` is written and synced.
    run_limit: usize,
    gap: Option<Gap>,
    removed_markers: Vec<Offset>,
    purged: Offset,
    written: Timestamp,
    config: LogConfig,
}

impl<D: Dir> Output<D> {
    pub(crate) fn new(segment: Segment<D>, config: &LogConfig) -> Self {
        Self {
            written: segment.written(),
            segment,
            run: Vec::new(),
            run_limit: RUN_BYTES,
            gap: None,
            removed_markers: Vec::new(),
            purged: Offset::ZERO,
            config: LogConfig {
                preallocate: false,
                ..config.clone()
            },
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.segment.size + self.run.len() as u64
    }

    pub(crate) fn push(&mut self, batch: &[u8], epoch: LeaderEpoch) -> io::Result<()> {
        self.fill_gap();
        let begin = self.run.len();
        self.run.extend_from_slice(batch);
        let mut batch = BatchMut::parse(&mut self.run[begin..]).expect("a whole batch is copied");
        batch.set_leader_epoch(epoch);
        if self.run.len() >= self.run_limit {
            self.write_run()?;
            // Sync as the segment grows, because a single sync of all of it would stall the
            // producers that write to this disk.
            self.segment.log.sync_data()?;
            self.segment.log.evict();
        }
        Ok(())
    }

    fn skip(&mut self, Gap { base, next, epoch }: Gap) {
        match &mut self.gap {
            Some(gap) if gap.epoch == epoch && next.0 - gap.base.0 <= i64::from(i32::MAX) => {
                gap.next = next;
            }
            _ => {
                self.fill_gap();
                self.gap = Some(Gap { base, next, epoch });
            }
        }
    }

    fn fill_gap(&mut self) {
        if let Some(gap) = self.gap.take() {
            self.run
                .extend_from_slice(&filler(gap.base, gap.next, gap.epoch));
        }
    }

    pub(crate) fn write_run(&mut self) -> io::Result<()> {
        let run = std::mem::take(&mut self.run);
        self.segment.write(&run, &self.config, self.written)?;
        let end = self.segment.size + run.len() as u64;
        for batch in batches(&run) {
            let batch = batch.expect("only whole batches are written");
            // An index entry for the last batch lets recovery tell this file from an older copy.
            let is_last = self.segment.size + batch.size() as u64 == end;
            let interval = if is_last {
                0
            } else {
                self.config.index_interval_bytes
            };
            self.segment.note(&batch, batch.size() as u64, interval)?;
        }
        Ok(())
    }

    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.fill_gap();
        self.write_run()?;
        self.segment.write_last_hints()?;
        self.segment.close()
    }
}

/// Removes the files of a compacted segment that will not be installed.
pub(crate) fn discard<D: Dir>(dir: &D, base: Offset) {
    discard_as(dir, base, CLEANED);
}

/// Removes the files of the segment at `base` whose names end in `suffix`.
pub(crate) fn discard_as<D: Dir>(dir: &D, base: Offset, suffix: &str) {
    for extension in [LOG, INDEX, TIME_INDEX] {
        // Ignore errors: recovery removes any file that is left.
        let _ = dir.remove(&format!("{}{suffix}", file_name(base, extension)));
    }
}

#[cfg(test)]
mod tests;
