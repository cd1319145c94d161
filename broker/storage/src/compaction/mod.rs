//! Compaction: of the records with the same key the last one stays.
//! Law: reading and writing happen without the log's lock, into files of their own; under the lock
//! one segment takes the place of those that it was made of, if the log still has them. A compacted
//! log has no gaps: where whole batches are gone stands one without records.

pub(crate) mod fates;
mod horizon;
mod keys;
pub(crate) mod plan;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;

use kuorum_protocol::record::{
    BatchMut, BatchView, Codec, EndMarker, RawRecord, RecordError, Retained, batches, filler,
    is_filler, look_at_records, retain, without_records,
};
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};
use thiserror::Error;

use crate::aborted_index::{IndexExtent, aborted_between};
use crate::config::LogConfig;
use crate::dir::{Dir, DirFile};
use crate::leader_epochs::LeaderEpochs;
use crate::scan::{Scan, Step};
use crate::segment::{INDEX, LOG, Segment, SegmentError, TIME_INDEX, file_name};
use fates::Fates;
pub use horizon::{Horizon, HorizonScan};
use keys::{Keys, Survivors};
pub use plan::Dirt;

/// The ending of files that are being written.
pub(crate) const CLEANED: &str = ".cleaned";
/// The ending of a whole segment that is to take the place of those it was made of.
pub(crate) const SWAP: &str = ".swap";

/// So much is written at once.
const RUN_BYTES: usize = 1024 * 1024;

/// Why a log is not compacted. It stays as it is.
#[derive(Debug, Error)]
pub enum CompactionError {
    /// Its bytes are not what was written.
    #[error("the log cannot be read at offset {0}")]
    Damaged(Offset),
    /// One segment alone has more keys than fit into memory.
    #[error("the keys of {0} bytes of records do not fit into log.cleaner.dedupe.buffer.size")]
    TooManyKeys(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A segment that is read.
#[derive(Debug)]
pub(crate) struct Source<D: Dir> {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) size: u64,
    pub(crate) written: Timestamp,
    pub(crate) log: Arc<D::File>,
}

/// One round of a log's compaction, from [`Log::plan_compaction`](crate::Log::plan_compaction).
#[derive(Debug)]
pub struct Compaction<D: Dir> {
    pub(crate) dir: D,
    pub(crate) config: LogConfig,
    pub(crate) history: u64,
    pub(crate) epochs: LeaderEpochs,
    pub(crate) fates: Fates,
    /// Where it is told which transactions were given up.
    pub(crate) aborted: Vec<IndexExtent<D::File>>,
    pub(crate) sources: VecDeque<Source<D>>,
    pub(crate) cleaned: Offset,
    pub(crate) now: Timestamp,
    pub(crate) dirty: f64,
    /// Whether the dirty ratio or `max.compaction.lag.ms` asks for it.
    pub(crate) is_due: bool,
    /// Whether a source has expired tombstones.
    pub(crate) has_expired: bool,
    /// The sources are just the compacted segments with expired tombstones, not all the oldest.
    pub(crate) is_expiry_only: bool,
    pub(crate) tombstones_may_go: bool,
}

/// The same when it is known which records stay.
#[derive(Debug)]
pub struct Rewriting<D: Dir> {
    round: Compaction<D>,
    keys: Keys,
    survivors: Survivors,
    /// By the base of their source: the gap that is left if none of its records stays. Only for
    /// sources of one epoch, without a marker or a producer's last batch.
    plain: HashMap<Offset, Gap>,
    /// Of what lies from here on nothing goes.
    until: Offset,
}

/// One segment in the place of others, on the disk.
#[derive(Debug)]
pub struct Compacted<D: Dir> {
    pub(crate) segment: Segment<D>,
    /// Where those begin.
    pub(crate) bases: Vec<Offset>,
    /// Markers of transactions that are not in it any more.
    pub(crate) gone_markers: Vec<Offset>,
    pub(crate) history: u64,
}

impl<D: Dir> Compaction<D> {
    /// The part of the log that was never compacted.
    #[must_use]
    pub fn dirty(&self) -> f64 {
        self.dirty
    }

    /// Whether the topic's settings ask for it now.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.is_due || (self.has_expired && self.tombstones_may_go)
    }

    /// Keeps every tombstone, however old: a replica that is away may still have what they delete,
    /// and would bring it back.
    #[must_use]
    pub fn with_all_tombstones(self) -> Self {
        Self {
            tombstones_may_go: false,
            ..self
        }
    }

    /// Reads what is new and learns where each key's last record is, in `memory` bytes. `pace` is
    /// told of the bytes that are read, and may end it.
    ///
    /// # Errors
    /// If the log cannot be read, or not even one segment's keys fit.
    pub fn learn_keys(
        mut self,
        memory: usize,
        mut pace: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<Rewriting<D>, CompactionError> {
        self.learn_fates()?;
        let end = self.sources.back().map_or(self.cleaned, |last| last.next);
        let records = usize::try_from(end.0 - self.cleaned.0).unwrap_or(0);
        let mut keys = Keys::new(memory, records);
        let mut until = self.cleaned;
        let dirty = self.sources.iter().filter(|it| it.next > self.cleaned);
        let (mut found, mut plain) = (Vec::new(), HashMap::new());
        'all: for source in dirty {
            let (mut whole, mut is_plain) = (None::<Gap>, true);
            let mut scan = Scan::uncached(&*source.log, source.size);
            loop {
                let batch = match scan.next_batch()? {
                    Step::End => break,
                    Step::Bad(_) => return Err(CompactionError::Damaged(until)),
                    Step::Batch(batch) => batch,
                };
                pace(batch.size() as u64)?;
                let counts = !batch.is_control() && !self.fates.is_aborted(&batch);
                if batch.next_offset() > self.cleaned && counts {
                    let looked = look_at_records(&batch, |offset, record| {
                        found.extend(record.key.map(|key| (keys.hashed(key), offset)));
                    });
                    looked.map_err(|error| damage(&batch, error))?;
                }
                // In a loop of their own, the table's cache misses overlap.
                if !found.drain(..).all(|(key, offset)| keys.note(key, offset)) {
                    break 'all;
                }
                until = batch.next_offset();
                let this = self.gap_of(&batch);
                let whole = whole.get_or_insert(this);
                whole.next = this.next;
                is_plain &= whole.epoch == this.epoch && self.may_go_unread(&batch);
            }
            plain.extend(whole.filter(|_| is_plain).map(|gap| (source.base, gap)));
        }
        if until <= self.cleaned && !self.is_expiry_only {
            let size = self.sources.iter().map(|source| source.size).sum();
            return Err(CompactionError::TooManyKeys(size));
        }
        Ok(Rewriting {
            survivors: keys.survivors(self.cleaned..until),
            round: self,
            keys,
            plain,
            until,
        })
    }

    /// The offsets of a batch, and its epoch.
    fn gap_of(&self, batch: &BatchView<'_>) -> Gap {
        Gap {
            base: batch.base_offset(),
            next: batch.next_offset(),
            epoch: self.epochs.epoch_of(batch).unwrap_or(batch.leader_epoch()),
        }
    }

    /// Whether nothing of a batch is needed once all its records are overwritten.
    fn may_go_unread(&self, header: &BatchView<'_>) -> bool {
        !header.is_control() && !self.fates.is_last_of_its_producer(header)
    }

    fn learn_fates(&mut self) -> Result<(), CompactionError> {
        let (first, last) = (self.sources.front(), self.sources.back());
        let Some((first, last)) = first.zip(last) else {
            return Ok(());
        };
        let files = self.aborted.iter().map(|it| (&*it.file, it.count));
        match aborted_between(files, first.base, last.next) {
            Ok(aborted) => self.fates.learn(&aborted),
            Err(SegmentError::Corrupt(offset)) => return Err(CompactionError::Damaged(offset)),
            Err(SegmentError::Io(error)) => return Err(error.into()),
        }
        Ok(())
    }
}

fn damage(batch: &BatchView<'_>, _: RecordError) -> CompactionError {
    CompactionError::Damaged(batch.base_offset())
}

impl<D: Dir> Rewriting<D> {
    /// The log is compacted up to here when all of it is done.
    #[must_use]
    pub fn until(&self) -> Offset {
        self.until
    }

    /// That of the log that its segments are for.
    pub(crate) fn history(&self) -> u64 {
        self.round.history
    }

    /// Writes the next segment, out of as many as fit into one; `None` when all is done. The one
    /// before must have been installed.
    ///
    /// # Errors
    /// If the log cannot be read, or the disk takes no more. What was written is removed.
    pub fn next(
        &mut self,
        mut pace: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<Option<Compacted<D>>, CompactionError> {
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

    /// The next source, if it may go into the same segment, whose sources end at the given offset.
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
        pace: &mut impl FnMut(u64) -> io::Result<()>,
    ) -> Result<Compacted<D>, CompactionError> {
        let config = LogConfig {
            preallocate: false,
            ..self.round.config.clone()
        };
        let segment = Segment::create_as(&self.round.dir, first.base, CLEANED, first.written)?;
        let mut output = Output {
            segment,
            run: Vec::new(),
            gap: None,
            gone_markers: Vec::new(),
            written: first.written,
            config,
        };
        let mut bases = Vec::new();
        let mut source = Some(first);
        while let Some(this) = source {
            bases.push(this.base);
            output.written = output.written.max(this.written);
            self.copy(&this, &mut output, pace)?;
            source = self.next_source(Some((&output, this.next)));
        }
        output.finish()?;
        let history = self.round.history;
        // Installing it begins another history.
        self.round.history += 1;
        Ok(Compacted {
            segment: output.segment,
            bases,
            gone_markers: output.gone_markers,
            history,
        })
    }

    fn copy(
        &mut self,
        source: &Source<D>,
        output: &mut Output<D>,
        pace: &mut impl FnMut(u64) -> io::Result<()>,
    ) -> Result<(), CompactionError> {
        // Of a log with many updates most segments and batches go whole, and are not read again.
        let is_overwritten = |gap: &Gap| self.survivors.none_within(gap.base, gap.next.plus(-1));
        if let Some(gap) = self.plain.remove(&source.base).filter(is_overwritten) {
            output.skip(gap);
            return Ok(pace(0)?);
        }
        let mut scan = Scan::uncached(&*source.log, source.size);
        let mut reached = source.base;
        loop {
            if let Step::Batch(header) = scan.next_header()? {
                let batch = header.view();
                if self.is_overwritten(&batch) {
                    reached = batch.next_offset();
                    pace(batch.size() as u64)?;
                    output.skip(self.round.gap_of(&batch));
                    continue;
                }
                scan.step_back(header.position);
            }
            let batch = match scan.next_batch()? {
                Step::End => return Ok(()),
                Step::Bad(_) => return Err(CompactionError::Damaged(reached)),
                Step::Batch(batch) => batch,
            };
            reached = batch.next_offset();
            pace(batch.size() as u64)?;
            let gap @ Gap { epoch, .. } = self.round.gap_of(&batch);
            let stays = match batch.is_control() {
                true => self.what_stays_of_marker(&batch)?,
                false => self.what_stays(&batch)?,
            };
            match stays {
                Retained::Unchanged => output.push(batch.as_bytes(), epoch)?,
                Retained::Rewritten(bytes) => output.push(&bytes, epoch)?,
                Retained::Nothing if self.round.fates.is_last_of_its_producer(&batch) => {
                    output.push(&without_records(&batch), epoch)?;
                }
                Retained::Nothing => {
                    if batch.is_control() {
                        output.gone_markers.push(gap.base);
                    }
                    output.skip(gap);
                    continue;
                }
            }
            self.round.fates.stays(&batch);
        }
    }

    /// Whether its header is enough to tell that nothing of a batch stays.
    fn is_overwritten(&self, header: &BatchView<'_>) -> bool {
        let (first, last) = (header.base_offset(), header.last_offset());
        self.survivors.none_within(first, last) && self.round.may_go_unread(header)
    }

    /// A marker goes like a tombstone when nothing of its transaction is left.
    fn what_stays_of_marker(&mut self, batch: &BatchView<'_>) -> Result<Retained, CompactionError> {
        let is_needed = self.round.fates.is_needed(batch) || batch.base_offset() >= self.until;
        // Records of its transaction may lie in a segment that an expiry round does not read.
        if is_needed || self.round.is_expiry_only || EndMarker::of(batch).is_none() {
            return Ok(Retained::Unchanged);
        }
        if self.is_over(batch) {
            return Ok(Retained::Nothing);
        }
        retain(batch, self.horizon(), |_, _| true).map_err(|error| damage(batch, error))
    }

    /// Until when tombstones stay that are new.
    fn horizon(&self) -> Timestamp {
        let keep = self.round.config.delete_retention_ms;
        Timestamp(self.round.now.0.saturating_add(keep))
    }

    /// Whether the tombstones of a batch have stayed for long enough.
    fn is_over(&self, batch: &BatchView<'_>) -> bool {
        let has_horizon = self.round.tombstones_may_go && batch.has_delete_horizon();
        has_horizon && self.round.now >= batch.base_timestamp()
    }

    fn what_stays(&self, batch: &BatchView<'_>) -> Result<Retained, CompactionError> {
        let is_opaque = matches!(batch.compression(), Codec::Unknown(_));
        let is_aborted = self.round.fates.is_aborted(batch);
        if batch.base_offset() >= self.until || (is_opaque && !is_aborted) {
            return Ok(Retained::Unchanged);
        }
        if is_aborted {
            return Ok(Retained::Nothing);
        }
        let is_over = self.is_over(batch);
        let stays = |offset: Offset, record: &RawRecord<'_>| {
            // Kafka drops what has no key, too: nothing could ever replace it.
            record.key.is_some_and(|key| {
                let by_key = || self.keys.last(key).is_none_or(|last| offset >= last);
                let is_last = self.survivors.is_last(offset).unwrap_or_else(by_key);
                is_last && !(is_over && record.value.is_none())
            })
        };
        retain(batch, self.horizon(), stays).map_err(|error| damage(batch, error))
    }
}

/// Offsets whose batches are gone.
#[derive(Clone, Copy, Debug)]
struct Gap {
    base: Offset,
    next: Offset,
    epoch: LeaderEpoch,
}

struct Output<D: Dir> {
    segment: Segment<D>,
    /// Batches that are not written yet.
    run: Vec<u8>,
    gap: Option<Gap>,
    gone_markers: Vec<Offset>,
    written: Timestamp,
    config: LogConfig,
}

impl<D: Dir> Output<D> {
    fn size(&self) -> u64 {
        self.segment.size + self.run.len() as u64
    }

    fn push(&mut self, batch: &[u8], epoch: LeaderEpoch) -> io::Result<()> {
        self.fill_gap();
        let begin = self.run.len();
        self.run.extend_from_slice(batch);
        let mut batch = BatchMut::parse(&mut self.run[begin..]).expect("a whole batch is copied");
        batch.set_leader_epoch(epoch);
        if self.run.len() >= RUN_BYTES {
            self.write_run()?;
            // One sync of a whole segment would make the producers of this disk wait for it.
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

    fn write_run(&mut self) -> io::Result<()> {
        let run = std::mem::take(&mut self.run);
        self.segment.write(&run, &self.config, self.written)?;
        for batch in batches(&run) {
            let batch = batch.expect("only whole batches are written");
            let interval = self.config.index_interval_bytes;
            self.segment.note(&batch, batch.size() as u64, interval)?;
        }
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.fill_gap();
        self.write_run()?;
        self.segment.close()
    }
}

/// Removes what was written of a segment.
pub(crate) fn discard<D: Dir>(dir: &D, base: Offset) {
    for extension in [LOG, INDEX, TIME_INDEX] {
        // What is left of it goes at the next start.
        let _ = dir.remove(&format!("{}{CLEANED}", file_name(base, extension)));
    }
}

/// The part of a batch without records from `from` on, for one who has all before; `None` if the
/// batch is another, or begins there.
pub(crate) fn part_of_filler(batch: &BatchView<'_>, from: Offset) -> Option<Vec<u8>> {
    let is_inside = batch.base_offset() < from && from < batch.next_offset();
    (is_filler(batch) && is_inside).then(|| filler(from, batch.next_offset(), batch.leader_epoch()))
}

#[cfg(test)]
mod tests;
