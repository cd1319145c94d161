//! A log segment: one log file with its offset index and time index.
//!
//! Invariant: the log file holds only batches followed by zeros, with no Kuorum-specific data.
//! Only recently written batches of the active segment are served without a CRC check. An index
//! entry is only used after checking the batch it points to.

pub(crate) mod aborted_index;
mod entry_file;
pub(crate) mod extent;
pub(crate) mod holes;
pub(crate) mod horizon;
pub(crate) mod list;
pub(crate) mod offset_index;
mod recent;
pub(crate) mod scan;
mod time_index;
pub(crate) mod times;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use kuorum_protocol::record::{BatchView, DecompressLimit, find_record};
use kuorum_protocol::{Offset, Timestamp};

use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile};
use crate::disk::space::check_room_to_copy;
use crate::error::{is_out_of_space, is_removed};
use crate::segment::offset_index::{IndexEntry, OffsetIndex};
use crate::segment::scan::{BatchHeader, Scan, Step};
use crate::segment::time_index::TimeIndex;
pub(crate) use extent::Extent;
use extent::header_at;
use holes::{Boundary, Hole};
use horizon::Horizon;
use recent::RecentBatches;

/// The buffer size for copying a segment.
const COPY_CHUNK: usize = 1024 * 1024;
/// While a segment's log file is being copied, the copy is synced each time this many bytes have
/// been written.
const COPY_SYNC: u64 = 8 * COPY_CHUNK as u64;
/// The number of bytes of disk space that are first preallocated for a segment. Each later
/// preallocation is twice as large, up to `LARGEST_STEP`.
const FIRST_STEP: u64 = 64 * 1024;
/// The largest step of preallocation.
const LARGEST_STEP: u64 = 16 * 1024 * 1024;
/// The most bytes at the end of the active segment that count as recently written.
const MAX_TRUSTED_BYTES: u64 = 256 * 1024 * 1024;

pub(crate) const LOG: &str = "log";
pub(crate) const INDEX: &str = "index";
pub(crate) const TIME_INDEX: &str = "timeindex";
pub(crate) const SNAPSHOT: &str = "snapshot";
pub(crate) const DAMAGED: &str = "damaged";
/// The extension of an empty file that marks a segment as damaged until it is repaired.
pub(crate) const SUSPECT: &str = "suspect";
/// The suffix of files that compaction is still writing.
pub(crate) const CLEANED: &str = ".cleaned";
/// The suffix of a segment that compaction has finished writing, and that is about to replace the
/// segments it was built from.
pub(crate) const SWAP: &str = ".swap";

/// Returns a file name such as `00000000000000000042.log`.
pub(crate) fn file_name(offset: Offset, extension: &str) -> String {
    format!("{:020}.{extension}", offset.0)
}

/// Parses a segment file name into its offset and extension.
pub(crate) fn parse_name(name: &str) -> Option<(Offset, &str)> {
    let (digits, extension) = name.split_once('.')?;
    let is_ours = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_ours
        .then(|| digits.parse().ok())
        .flatten()
        .map(|offset| (Offset(offset), extension))
}

/// Durably copies the bytes at `positions` of one file to position `at` of another.
pub(crate) fn copy_bytes<D: Dir>(
    dir: &D,
    from: &D::File,
    positions: Range<u64>,
    to: &D::File,
    at: u64,
) -> io::Result<()> {
    let size = positions.end - positions.start;
    for done in (0..size).step_by(COPY_CHUNK) {
        let wanted = COPY_CHUNK.min((size - done) as usize);
        check_room_to_copy(dir)?;
        to.write_at(&from.read_up_to(wanted, positions.start + done)?, at + done)?;
        // Sync as the copy grows, because one sync of a whole segment could take so long that the
        // disk counts as hung.
        if (done + wanted as u64).is_multiple_of(COPY_SYNC) {
            to.sync_data()?;
        }
    }
    to.sync_data()
}

fn open_or_create<D: Dir>(dir: &D, base: Offset, extension: &str) -> io::Result<D::File> {
    match dir.open(&file_name(base, extension)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            dir.create_file(&file_name(base, extension))
        }
        result => result,
    }
}

/// An error from reading a segment.
#[derive(Debug)]
pub(crate) enum SegmentError {
    /// The data is corrupt from this offset on.
    Corrupt(Offset),
    Io(io::Error),
}

impl From<io::Error> for SegmentError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

#[derive(Debug)]
pub(crate) struct Segment<D: Dir> {
    pub(crate) base: Offset,
    pub(crate) log: Arc<D::File>,
    pub(crate) offsets: OffsetIndex<D::File>,
    pub(crate) times: TimeIndex<D::File>,
    /// The offset after the segment's last record.
    pub(crate) next: Offset,
    /// Bytes of the log file that hold batches.
    pub(crate) size: u64,
    /// The highest timestamp in the segment, and the last offset of the batch that has it. `None`
    /// if no record has a timestamp.
    pub(crate) max_timestamp: Option<(Timestamp, Offset)>,
    /// Whether `max_timestamp` depends on the time index, because some batches were not read.
    relies_on_time_index: bool,
    /// The timestamp of the segment's first batch, if that has one.
    first_timestamp: Option<Timestamp>,
    /// The wall-clock time of the first append. May be later than the true time if an earlier
    /// process wrote the segment.
    begun: Timestamp,
    /// The wall-clock time of the last write.
    written: Timestamp,
    /// The wall-clock time at which the last batch without a timestamp was written.
    untimed_write_at: Option<Timestamp>,
    /// The earliest time at which one of the segment's tombstones may be removed.
    pub(crate) horizon: Horizon,
    /// Whether `horizon` may be incomplete, because recovery skipped some batches without reading
    /// their delete horizons. A background scan reads those later.
    pub(crate) needs_horizon_scan: bool,
    /// Length of the log file.
    pub(crate) allocated: u64,
    step: u64,
    /// The position from which the data was written recently, and may be sent without a check.
    pub(crate) trusted_from: u64,
    /// The size at the last call of [`Self::age`].
    aged_size: u64,
    /// The damage that recovery or a survey has found, in order.
    pub(crate) holes: Vec<Hole>,
    /// Whether the segment's files must be written again, even if it has no holes.
    pub(crate) needs_rewrite: bool,
    /// Whether the file may be a copy from before a compaction. Its batches are then valid, but may
    /// hold keys whose tombstones are gone.
    pub(crate) may_be_stale: bool,
    /// Zero-copy sends may still reference the file's pages before this byte position. A truncation
    /// below it must therefore switch to a copy of the file instead of changing it in place.
    pub(crate) protected: u64,
    pub(crate) recent: RecentBatches,
    bytes_since_entry: u64,
}

impl<D: Dir> Segment<D> {
    /// Creates an empty segment. Its directory entries are durable once the directory is synced.
    pub(crate) fn create(dir: &D, base: Offset, now: Timestamp) -> io::Result<Self> {
        Self::create_files(dir, base, "", now)
    }

    /// Creates an empty segment as the target of an optional copy. On a full disk, its writes fail
    /// instead of waiting for space. Its file names have the suffix `ending` until the segment is
    /// [renamed](Self::renamed).
    pub(crate) fn create_as(
        dir: &D,
        base: Offset,
        ending: &str,
        now: Timestamp,
    ) -> io::Result<Self> {
        Self::create_files(&dir.without_space_wait(), base, ending, now)
    }

    fn create_files(dir: &D, base: Offset, ending: &str, now: Timestamp) -> io::Result<Self> {
        let create =
            |extension| dir.create_file(&format!("{}{ending}", file_name(base, extension)));
        let files = [create(LOG)?, create(INDEX)?, create(TIME_INDEX)?];
        Self::new(base, files, now)
    }

    /// Opens an existing segment, creating its indexes if they are missing.
    pub(crate) fn open(dir: &D, base: Offset, now: Timestamp) -> io::Result<Self> {
        let log = dir.open(&file_name(base, LOG))?;
        let written = log.modified()?.unwrap_or(now);
        let index = |extension| open_or_create(dir, base, extension);
        let files = [log, index(INDEX)?, index(TIME_INDEX)?];
        Self::new(base, files, written)
    }

    /// Builds a segment from its log file and its two index files, without reading any batches. The
    /// segment appears empty (`size` is 0 and `next` is the base offset) until `note` is called for
    /// its batches.
    fn new(base: Offset, files: [D::File; 3], written: Timestamp) -> io::Result<Self> {
        let [log, offsets, times] = files.map(Arc::new);
        let allocated = log.len()?;
        Ok(Self {
            base,
            log,
            offsets: OffsetIndex::open(offsets, base)?,
            times: TimeIndex::open(times, base)?,
            next: base,
            size: 0,
            max_timestamp: None,
            relies_on_time_index: false,
            first_timestamp: None,
            begun: written,
            written,
            untimed_write_at: None,
            horizon: Horizon::default(),
            needs_horizon_scan: false,
            allocated,
            step: FIRST_STEP,
            trusted_from: allocated,
            aged_size: 0,
            holes: Vec::new(),
            needs_rewrite: false,
            may_be_stale: false,
            protected: 0,
            recent: RecentBatches::default(),
            bytes_since_entry: 0,
        })
    }

    /// Reopens the segment's files after they were renamed to their final names.
    pub(crate) fn renamed(self, dir: &D) -> io::Result<Self> {
        let open = |extension| dir.open(&file_name(self.base, extension)).map(Arc::new);
        Ok(Self {
            log: open(LOG)?,
            offsets: OffsetIndex::open(open(INDEX)?, self.base)?,
            times: TimeIndex::open(open(TIME_INDEX)?, self.base)?,
            ..self
        })
    }

    /// Creates an empty segment that stands for missing `offsets` until they are repaired.
    pub(crate) fn missing(dir: &D, offsets: Range<Offset>, now: Timestamp) -> io::Result<Self> {
        let mut segment = Self::create(dir, offsets.start, now)?;
        segment.skip_to(Boundary::new(offsets.end, 0));
        Ok(segment)
    }

    /// Extends the segment to `end` with a hole.
    pub(crate) fn skip_to(&mut self, end: Boundary) {
        let start = Boundary::new(self.next, self.size);
        self.holes.push(Hole { start, end });
        (self.next, self.size) = (end.offset, end.position);
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.needs_rewrite || self.may_be_stale || !self.holes.is_empty()
    }

    pub(crate) fn hole_at(&self, offset: Offset) -> Option<Hole> {
        let mut holes = self.holes.iter().copied();
        holes.find(|hole| hole.offsets().contains(&offset))
    }

    pub(crate) fn ends_in_hole(&self) -> bool {
        self.hole_at(self.next.plus(-1)).is_some()
    }

    /// Returns the batches between the holes on either side of `offset`, or those just before the
    /// hole that contains it.
    pub(crate) fn valid_around(&self, offset: Offset) -> Range<Boundary> {
        let at = self.holes.partition_point(|hole| hole.end.offset <= offset);
        let (before, after) = (self.holes[..at].last(), self.holes.get(at));
        let start = before.map_or(Boundary::new(self.base, 0), |hole| hole.end);
        start..after.map_or(Boundary::new(self.next, self.size), |hole| hole.start)
    }

    /// Replaces the handles of files that were deleted or replaced while their descriptors were
    /// closed.
    pub(crate) fn reopen_lost_files(&mut self, dir: &D) -> io::Result<()> {
        let is_lost = |file: Arc<D::File>| file.len().is_err_and(|error| is_removed(&error));
        let [log, offsets, times] = self.files().map(is_lost);
        if log {
            self.log = Arc::new(open_or_create(dir, self.base, LOG)?);
        }
        if offsets || times {
            let create = |extension| dir.create_file(&file_name(self.base, extension));
            self.offsets = OffsetIndex::open(Arc::new(create(INDEX)?), self.base)?;
            self.times = TimeIndex::open(Arc::new(create(TIME_INDEX)?), self.base)?;
            self.needs_rewrite = true;
        }
        Ok(())
    }

    /// Frees the batches in memory, and stops trusting the bytes from before the previous call.
    pub(crate) fn age(&mut self) {
        self.recent.clear();
        let aged = std::mem::replace(&mut self.aged_size, self.size);
        self.trusted_from = self.trusted_from.max(aged.min(self.size));
    }

    /// Returns the wall-clock time of the last write.
    pub(crate) fn written(&self) -> Timestamp {
        self.written
    }

    /// Returns the time from which `max.compaction.lag.ms` is measured. That is the first batch's
    /// timestamp or the time at which the batch was written, whichever is earlier. If the batch has
    /// no timestamp, its write time is used. Returns `None` if the segment is empty.
    pub(crate) fn first_time(&self) -> Option<Timestamp> {
        let highest = self.max_timestamp.map(|(highest, _)| highest);
        // Ignore a timestamp of 0, which some producers send to mean that there is no timestamp.
        let first = self.first_timestamp.or(highest).filter(|time| time.0 > 0);
        (self.size > 0).then(|| first.map_or(self.begun, |first| first.min(self.begun)))
    }

    /// Updates the segment's size, next offset and timestamps for the next batch in its file. Adds
    /// index entries if more than `interval` bytes have been added since the last ones.
    pub(crate) fn note(
        &mut self,
        batch: &BatchView<'_>,
        size: u64,
        interval: u64,
    ) -> io::Result<()> {
        let last = batch.last_offset();
        if self.size == 0 {
            self.first_timestamp = batch.max_timestamp().known();
            self.begun = self.written;
        }
        self.learn_time(batch);
        self.horizon.note(batch);
        if self.bytes_since_entry > interval {
            self.offsets.push(IndexEntry {
                last,
                position: self.size,
            })?;
            let (timestamp, offset) = self.max_timestamp.unwrap_or((Timestamp::NONE, last));
            self.times.push(timestamp, offset)?;
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += size;
        self.size += size;
        self.next = last.plus(1);
        Ok(())
    }

    fn learn_time(&mut self, batch: &BatchView<'_>) {
        if batch.record_count() == 0 {
            return;
        }
        match batch.max_timestamp().known() {
            None => self.untimed_write_at = Some(self.written),
            Some(time) if self.max_timestamp.is_none_or(|(known, _)| time > known) => {
                self.max_timestamp = Some((time, batch.last_offset()));
            }
            Some(_) => {}
        }
    }

    /// Initializes the segment's timestamps from the time index, so that a scan need not read the
    /// batches that the index already covers.
    fn learn_indexed_times(&mut self) {
        let last = self.times.last();
        self.relies_on_time_index = self.size > 0;
        self.max_timestamp = last.filter(|(time, _)| time.known().is_some());
        self.untimed_write_at = match (last, self.max_timestamp) {
            (Some(_), None) => Some(self.written),
            _ => None,
        };
    }

    /// Returns the time from which the segment's age is measured, which is its highest timestamp. A
    /// record without a timestamp counts with the time at which it was written. Returns `None` if
    /// the segment has no records.
    pub(crate) fn newest(&self) -> Option<Timestamp> {
        self.max_timestamp
            .map(|(time, _)| time)
            .max(self.untimed_write_at)
    }

    /// Writes batches at the end of the file. The caller must then call `note` for each.
    pub(crate) fn write(
        &mut self,
        bytes: &[u8],
        config: &LogConfig,
        now: Timestamp,
    ) -> io::Result<()> {
        self.written = now;
        let end = self.size + bytes.len() as u64;
        if end > self.allocated {
            self.allocated = end;
            if config.preallocate {
                self.preallocate(end, config);
            }
        }
        self.log.write_at(bytes, self.size)
    }

    /// Preallocates space past `end`. Failure, such as no support or no space, is ignored.
    fn preallocate(&mut self, end: u64, config: &LogConfig) {
        // A segment rolls when the next batch does not fit, so up to one batch's worth of space
        // below `segment_bytes` stays unused. Do not preallocate that margin: freeing it at the
        // roll would make the append wait for the disk.
        let margin = (config.max_message_bytes as u64).min(config.segment_bytes / 2);
        let ahead = (end + self.step).min(config.segment_bytes - margin);
        if ahead > end && self.log.allocate(ahead).is_ok() {
            self.allocated = ahead;
        }
        self.step = (self.step * 2).min(LARGEST_STEP);
    }

    /// Rewinds the segment's state to `position`, where offset `next` starts, so that recovery can
    /// scan from there.
    pub(crate) fn begin_at(&mut self, position: u64, next: Offset) -> io::Result<()> {
        self.size = position;
        self.next = next;
        self.needs_horizon_scan = position > 0;
        let (offsets, times) = (
            self.offsets.count_before(position)?,
            self.times.count_before(next)?,
        );
        self.offsets.entries.rewind(offsets)?;
        self.times.entries.rewind(times)?;
        self.learn_indexed_times();
        // A scan that starts in the middle of the file starts at a batch that had an index entry,
        // and rewinding has just removed that entry. Pretend that a huge number of bytes has been
        // written since the last entry, so that the next `note` call adds it again.
        self.bytes_since_entry = if position > 0 { u64::MAX / 2 } else { 0 };
        Ok(())
    }

    /// Finishes a recovery scan. Removes the index entries that the scan did not confirm, and reads
    /// the first batch's timestamp, which the scan may have skipped.
    pub(crate) fn finish_walk(&mut self) -> io::Result<()> {
        if self.times.entries.has_unconfirmed() {
            // The remaining entry may be the one that sealing the segment added.
            self.index_highest_time()?;
        }
        self.offsets.entries.drop_unconfirmed()?;
        self.times.entries.drop_unconfirmed()?;
        let first = self.header_at(0)?;
        self.first_timestamp = first.and_then(|first| first.view().max_timestamp().known());
        Ok(())
    }

    /// Returns whether `batch` needs a new segment.
    pub(crate) fn is_full(
        &self,
        batch: &BatchView<'_>,
        config: &LogConfig,
        now: Timestamp,
    ) -> bool {
        if self.size == 0 {
            return false;
        }
        // Measure the segment's age with record timestamps if both its first batch and the new
        // batch have one. If either has none, use wall-clock times. Never compare a record
        // timestamp with the wall clock, because producers can set any timestamp.
        let age = match (self.first_timestamp, batch.max_timestamp().known()) {
            (Some(first), Some(this)) => this.millis_since(first),
            _ => now.millis_since(self.begun),
        };
        self.size + batch.size() as u64 > config.segment_bytes.min(i32::MAX as u64)
            || !self.can_index(batch)
            || self.offsets.entries.size_bytes() + 8 > config.segment_index_bytes
            || age > config.segment_ms
    }

    /// Returns whether the indexes, which store offsets relative to the segment's base in 32 bits,
    /// can hold those of `batch`.
    pub(crate) fn can_index(&self, batch: &BatchView<'_>) -> bool {
        batch.last_offset().0 - self.base.0 <= i64::from(i32::MAX)
    }

    /// Finishes a segment that takes no more appends: trims the file and writes out the indexes.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        self.recent.clear();
        self.trusted_from = self.size;
        if let Some((timestamp, offset)) = self.max_timestamp {
            self.times.push(timestamp, offset)?;
        }
        self.trim()?;
        self.write_hints()
    }

    /// Completes the indexes of a compacted segment. Even one without records gets a time entry,
    /// which an older copy of the log file would contradict.
    pub(crate) fn write_last_hints(&mut self) -> io::Result<()> {
        self.index_highest_time()?;
        self.write_hints()
    }

    fn index_highest_time(&mut self) -> io::Result<()> {
        let none = (Timestamp::NONE, self.next.plus(-1));
        let (timestamp, offset) = self.max_timestamp.unwrap_or(none);
        match self.size > 0 {
            true => self.times.push(timestamp, offset),
            false => Ok(()),
        }
    }

    /// Writes the buffered index entries.
    pub(crate) fn write_hints(&mut self) -> io::Result<()> {
        self.offsets.entries.write_pending()?;
        self.times.entries.write_pending()
    }

    /// Returns the segment's files, so that the caller can sync them later.
    pub(crate) fn files(&self) -> [Arc<D::File>; 3] {
        let (offsets, times) = (self.offsets.entries.file(), self.times.entries.file());
        [&self.log, offsets, times].map(Arc::clone)
    }

    /// Trims preallocated space from the log file.
    pub(crate) fn trim(&mut self) -> io::Result<()> {
        if self.allocated != self.size {
            self.log.set_len(self.size)?;
            self.allocated = self.size;
        }
        Ok(())
    }

    /// Seals the segment and syncs all its files.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        self.seal()?;
        self.log.sync_data()?;
        self.offsets.entries.close()?;
        self.times.entries.close()
    }

    /// Durably removes the batch that contains `end` and all later ones.
    pub(crate) fn truncate(&mut self, dir: &D, end: Offset) -> Result<(), SegmentError> {
        self.recent.clear();
        let cut = match self.hole_at(end) {
            Some(hole) => hole.start,
            None if end >= self.next => return Ok(()),
            None => match self.find(end)? {
                Some(first) => Boundary::new(first.view().base_offset(), first.position),
                None => return Ok(()),
            },
        };
        let is_in_hole = self.hole_at(end).is_some() && cut.offset < end;
        self.holes.retain(|hole| hole.end.offset <= cut.offset);
        (self.next, self.size) = (cut.offset, cut.position);
        if is_in_hole {
            self.skip_to(Boundary::new(end, cut.position));
        }
        self.allocated = self.size;
        self.trusted_from = self.trusted_from.min(self.size);
        if self.size < self.protected {
            self.replace_by_copy(dir, None)?;
        }
        self.log.set_len(self.size)?;
        self.log.sync_data()?;
        self.truncate_indexes(self.size, self.next)?;
        self.step = FIRST_STEP;
        self.learn_timestamps()?;
        Ok(())
    }

    /// Removes the index entries from byte `position` on, where offset `next` starts.
    pub(crate) fn truncate_indexes(&mut self, position: u64, next: Offset) -> io::Result<()> {
        let offsets = self.offsets.count_before(position)?;
        self.offsets.entries.truncate(offsets)?;
        let times = self.times.count_before(next)?;
        self.times.entries.truncate(times)
    }

    /// Copies the log file's batches to a new file, and makes the segment use the copy. Sockets
    /// that are still sending from the original file therefore see no change. If `kept_as` is
    /// given, the original is kept under that name. Does nothing if the disk has no room.
    pub(crate) fn replace_by_copy(&mut self, dir: &D, kept_as: Option<&str>) -> io::Result<()> {
        let name = file_name(self.base, LOG);
        // Recovery removes leftover files with this suffix.
        let mut temporary = format!("{name}.cut{CLEANED}");
        let copy = dir.without_space_wait().create_file(&temporary);
        let copied = copy.and_then(|copy| copy_bytes(dir, &*self.log, 0..self.size, &copy, 0));
        if let Err(cause) = copied {
            let _ = dir.remove(&temporary);
            if !is_out_of_space(&cause) {
                return Err(cause);
            }
            tracing::warn!(
                dir = dir.path(),
                "not enough space to copy a segment before truncating it; a fetch response in flight may fail its CRC check"
            );
            return Ok(());
        }
        if let Some(kept_as) = kept_as {
            // After a crash, recovery renames a file with the `SWAP` suffix to its final name.
            let swap = format!("{name}{SWAP}");
            dir.rename(&temporary, &swap)?;
            dir.sync()?;
            dir.rename(&name, kept_as)?;
            temporary = swap;
        }
        dir.rename(&temporary, &name)?;
        dir.sync()?;
        self.log = Arc::new(dir.open(&name)?);
        self.protected = 0;
        Ok(())
    }

    /// Recomputes the highest timestamp from the time index and the batches after its last entry.
    fn learn_timestamps(&mut self) -> Result<(), SegmentError> {
        self.learn_indexed_times();
        let indexed = self.offsets.last().map_or(0, |last| last.position);
        self.bytes_since_entry = self.size.saturating_sub(indexed);
        if self.size == 0 {
            return Ok(());
        }
        let from = match self.times.last().map(|(_, offset)| self.find(offset)) {
            Some(Ok(Some(header))) => header.position,
            Some(Err(error @ SegmentError::Io(_))) => return Err(error),
            // Damage must not fail a truncation. Its repair computes the timestamps again.
            _ => 0,
        };
        let log = Arc::clone(&self.log);
        let mut scan = Scan::new(&*log, from, self.size);
        while let Step::Batch(header) = scan.next_header()? {
            self.learn_time(&header.view());
        }
        Ok(())
    }

    /// Reads the header of the batch at `position`.
    pub(crate) fn header_at(&self, position: u64) -> io::Result<Option<BatchHeader>> {
        header_at(&*self.log, position, self.size)
    }

    /// Finds the first batch whose last offset is at least `offset`.
    pub(crate) fn find(&self, offset: Offset) -> Result<Option<BatchHeader>, SegmentError> {
        self.extent(offset)?
            .find(&*self.log, &**self.offsets.entries.file(), offset)
    }

    /// Returns a snapshot of the segment's bounds and an index hint for `offset`, so that the
    /// caller can look up the offset later without holding the log's lock. Does no I/O.
    pub(crate) fn extent(&self, offset: Offset) -> io::Result<Extent> {
        let valid = self.valid_around(offset);
        let recent = self.size.saturating_sub(MAX_TRUSTED_BYTES);
        Ok(Extent {
            base: self.base,
            next: self.next,
            start: valid.start,
            size: valid.end.position,
            trusted_from: self.trusted_from.max(recent),
            hint: self.offsets.hint(offset)?,
        })
    }

    /// Fails if a hole overlaps `from..until`, because its timestamps are unknown.
    fn check_whole(&self, from: Offset, until: Offset) -> Result<(), SegmentError> {
        match self.holes.iter().find(|hole| hole.end.offset > from) {
            Some(Hole { start, .. }) if start.offset < until => {
                Err(SegmentError::Corrupt(start.offset))
            }
            _ => Ok(()),
        }
    }

    /// Finds the first record in `from..until` whose timestamp is at least `wanted`.
    pub(crate) fn first_at_or_after(
        &self,
        wanted: Timestamp,
        from: Offset,
        until: Offset,
    ) -> Result<Option<(Timestamp, Offset)>, SegmentError> {
        self.check_whole(from, until)?;
        if self
            .max_timestamp
            .is_none_or(|(highest, _)| highest < wanted)
        {
            return Ok(None);
        }
        let begin = self.search_start(wanted)?.max(from);
        let Some(first) = self.find(begin)? else {
            return Ok(None);
        };
        let mut scan = Scan::new(&*self.log, first.position, self.size);
        let mut reached = first.view().base_offset();
        loop {
            // Read whole batches, because a damaged timestamp would make the search skip records.
            let batch = match scan.next_batch()? {
                Step::End => return Ok(None),
                Step::Batch(batch) if batch.base_offset() == reached => batch,
                _ => return Err(SegmentError::Corrupt(reached)),
            };
            if batch.base_offset() >= until {
                return Ok(None);
            }
            reached = batch.next_offset();
            if batch.max_timestamp() < wanted {
                continue;
            }
            let matches = |timestamp: Timestamp, offset: Offset| {
                timestamp >= wanted && offset >= from && offset < until
            };
            let found = find_record(&batch, DecompressLimit::CONSUMED, matches);
            if let Some(found) = found.map_err(|_| SegmentError::Corrupt(batch.base_offset()))? {
                return Ok(Some(found));
            }
        }
    }

    /// Finds the first record with the highest timestamp among the batches in `from..until`.
    pub(crate) fn highest(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<Option<(Timestamp, Offset)>, SegmentError> {
        self.check_whole(from, until)?;
        let Some((highest, last)) = self.max_timestamp else {
            return Ok(None);
        };
        let best = if from <= self.base && last < until {
            self.find(last)?.map(|header| (highest, header))
        } else {
            self.highest_header(from, until)?
        };
        let Some((highest, header)) = best else {
            return Ok(None);
        };
        let matches = |timestamp, offset| timestamp >= highest && offset >= from;
        self.first_record(&header, matches)
    }

    fn highest_header(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<Option<(Timestamp, BatchHeader)>, SegmentError> {
        let Some(first) = self.find(from)? else {
            return Ok(None);
        };
        let mut scan = Scan::new(&*self.log, first.position, self.size);
        let mut reached = first.view().base_offset();
        let mut best: Option<(Timestamp, BatchHeader)> = None;
        loop {
            let header = match scan.next_header()? {
                Step::End => return Ok(best),
                Step::Batch(header) if header.view().base_offset() == reached => header,
                _ => return Err(SegmentError::Corrupt(reached)),
            };
            reached = header.view().next_offset();
            if reached > until {
                return Ok(best);
            }
            if let Some(timestamp) = header.view().max_timestamp().known()
                && header.view().record_count() > 0
                && best.as_ref().is_none_or(|(known, _)| timestamp > *known)
            {
                best = Some((timestamp, header));
            }
        }
    }

    fn first_record(
        &self,
        header: &BatchHeader,
        matches: impl Fn(Timestamp, Offset) -> bool,
    ) -> Result<Option<(Timestamp, Offset)>, SegmentError> {
        let corrupt = || SegmentError::Corrupt(header.view().base_offset());
        let bytes = self.log.read_up_to(header.size as usize, header.position)?;
        let batch = BatchView::parse(&bytes).map_err(|_| corrupt())?;
        if !batch.crc_is_valid() {
            return Err(corrupt());
        }
        find_record(&batch, DecompressLimit::CONSUMED, matches).map_err(|_| corrupt())
    }
}
