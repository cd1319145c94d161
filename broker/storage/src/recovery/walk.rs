//! The recovery scan, which reads as much of each segment as necessary and finds invalid data.
//!
//! Invariant: before bytes that may include valid batches are truncated, they are saved in a
//! separate file.

use std::io;
use std::sync::Arc;

use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};

use super::{Damage, Recoverer};
use crate::disk::dir::{Dir, DirFile, Entry};
use crate::log::producers::remove_snapshots;
use crate::segment::holes::{Boundary, next_valid};
use crate::segment::list::remove_files;
use crate::segment::offset_index::IndexEntry;
use crate::segment::scan::{Remainder, Scan, Step, remainder};
use crate::segment::{DAMAGED, LOG, SUSPECT, Segment, copy_bytes, file_name, parse_name};

/// How the scan of one segment ended.
enum Ending {
    /// The log continues in the next segment.
    Sound,
    /// Invalid data at the end of the segment was truncated, so all later segments must be removed
    /// too.
    Cut,
    /// A batch's epoch disagrees with the epoch file or the previous batch. Nothing was truncated.
    OtherEpochs,
}

/// Whether a segment ends at `top` and agrees with the last entries that its indexes had, as one
/// that compaction wrote does.
fn is_as_compacted<D: Dir>(
    segment: &Segment<D>,
    top: Offset,
    (entry, time): (Option<IndexEntry>, Option<(Timestamp, Offset)>),
) -> io::Result<bool> {
    let header = entry.map(|it| segment.header_at(it.position)).transpose()?;
    // An index may lack its last entries, so only one that is there counts as evidence.
    let times = time.zip(segment.max_timestamp);
    Ok(segment.next == top
        && header.flatten().map(|it| it.view().last_offset()) == entry.map(|it| it.last)
        && times.is_none_or(|(entry, highest)| highest.0 <= entry.0 || highest.1 > entry.1))
}

impl<D: Dir> Recoverer<'_, D> {
    /// Scans the segments with the base offsets `bases` in order and returns them, with an empty
    /// segment for each gap that a crash cannot explain. Returns `None` if a batch's leader
    /// epoch disagrees with the epoch checkpoint file or with the previous batch.
    pub(super) fn walk_all(&mut self, bases: &[Offset]) -> io::Result<Option<Vec<Segment<D>>>> {
        let mut list: Vec<Segment<D>> = Vec::new();
        let start = self.marked_start.map(|_| self.claims.start);
        for (at, base) in bases.iter().enumerate() {
            let first = start.unwrap_or(*base).min(*base);
            let expected = list.last().map_or(first, |before| before.next);
            if *base > expected && (at == 0 || self.should_have_survived(expected)) {
                self.add_missing(&mut list, expected, *base)?;
            } else if *base != expected {
                let reason = format!("a segment begins at {base} where {expected} was expected");
                let rest = self.quarantine_segments(&bases[at..])?;
                self.note_damage(expected, rest, reason);
                break;
            }
            let mut segment = Segment::open(self.dir, *base, self.now)?;
            let top = bases.get(at + 1).copied();
            let indexed = (segment.offsets.last(), segment.times.last());
            let ending = self.walk(&mut segment, top, at == 0)?;
            if let Some(top) = top.filter(|_| *base < self.known.cleaned) {
                segment.may_be_stale =
                    segment.size > 0 && !is_as_compacted(&segment, top, indexed)?;
                segment.write_last_hints()?;
            } else if top.is_some() {
                // Nothing else writes a closed segment's rebuilt entries.
                segment.write_hints()?;
            }
            if matches!(ending, Ending::OtherEpochs) {
                return Ok(None);
            }
            list.push(segment);
            if matches!(ending, Ending::Cut) {
                let at_offset = list.last().map_or(*base, |segment| segment.next);
                let rest = self.quarantine_segments(&bases[at + 1..])?;
                if rest {
                    self.note_damage(at_offset, true, "later segments hold batches".to_owned());
                }
                break;
            }
        }
        let end = list.last().map(|last| last.next).or(start);
        if let Some((end, closed_at)) = end.zip(self.closed_at)
            && self.recovery.corruption.is_none()
        {
            if end < closed_at {
                self.add_missing(&mut list, end, closed_at)?;
            }
            if list.last().is_some_and(Segment::ends_in_hole) {
                list.push(Segment::create(self.dir, closed_at, self.now)?);
                self.names_dirty = true;
            }
        }
        Ok(Some(list))
    }

    /// Whether a crash cannot explain invalid data at `at` with valid data after it.
    fn should_have_survived(&self, at: Offset) -> bool {
        at < self.claims.flushed || self.known.same_boot
    }

    fn add_missing(
        &self,
        list: &mut Vec<Segment<D>>,
        start: Offset,
        end: Offset,
    ) -> io::Result<()> {
        // An empty segment already has the name.
        list.pop_if(|last| last.base == start);
        list.push(Segment::missing(self.dir, start..end, self.now)?);
        Ok(())
    }

    /// Reports the holes that the scan found, and the segments that an earlier process marked.
    pub(super) fn note_holes(
        &mut self,
        list: &mut [Segment<D>],
        entries: &[Entry],
    ) -> io::Result<()> {
        for entry in entries {
            if let Some((base, SUSPECT)) = parse_name(&entry.name)
                && let Ok(at) = list.binary_search_by_key(&base, |segment| segment.base)
            {
                list[at].needs_rewrite = true;
                list[at].may_be_stale |= base < self.known.cleaned;
            }
        }
        for hole in list.iter().flat_map(|segment| &segment.holes) {
            let (at, last) = (hole.start.offset, hole.end.offset.plus(-1));
            let reason = format!("offsets {at} to {last} are damaged or missing");
            tracing::error!(dir = self.dir.path(), reason, "the log is damaged");
            self.recovery.range.get_or_insert(Damage { at, reason });
            if last >= self.claims.flushed {
                // These batches may never have reached any disk, so a retry is no duplicate.
                self.names_dirty |= remove_snapshots(self.dir, |snapshot| snapshot > at)?;
            }
        }
        Ok(())
    }

    /// Scans the batches of one segment. If the segment is known to be flushed, the scan starts at
    /// its last index entry. If not, it starts at the recovery point. If the segment's indexes are
    /// unusable, the whole segment is scanned. `top` is the next segment's base offset.
    fn walk(
        &mut self,
        segment: &mut Segment<D>,
        top: Option<Offset>,
        is_first: bool,
    ) -> io::Result<Ending> {
        let flushed = top.is_some_and(|top| top <= self.claims.recovery_point) || self.known.clean;
        let learn_epochs = self.epochs_lost || !flushed;
        let interval = self.config.index_interval_bytes;
        let indexed = !self.epochs_lost && self.trust_indexes(segment, !flushed)?;
        let begin_at = if !indexed {
            None
        } else if flushed {
            segment.offsets.last()
        } else {
            segment
                .offsets
                .lookup(self.claims.recovery_point.plus(-1))?
        };
        // Start the scan at the batch that the offset index entry points to, provided that the
        // batch's last offset matches the entry. Otherwise start at the beginning of the segment.
        let landing = match begin_at {
            Some(entry) => {
                segment.size = segment.allocated;
                let header = segment.header_at(entry.position)?;
                header.filter(|header| header.view().last_offset() == entry.last)
            }
            None => None,
        };
        let landing = self.check_time_index(segment, landing)?;
        let (position, mut expected) = match &landing {
            Some(header) => (header.position, header.view().base_offset()),
            None => (0, segment.base),
        };
        segment.begin_at(position, expected)?;
        if learn_epochs && !self.epochs_lost {
            self.epochs.truncate_from_end(expected);
        }
        // Look up the leader epoch of the preceding batch in the epoch file. Ignore the result if
        // the scan starts at the log's very first batch, because the file's entries for earlier
        // offsets may be left over from before the log was reset.
        let before = self.epochs.epoch_at(expected.plus(-1));
        let mut last_epoch = before
            .filter(|_| position > 0 || !is_first)
            .unwrap_or(LeaderEpoch::UNKNOWN);
        // Track whether `last_epoch` came from the epoch file rather than from a batch. The file
        // may be wrong, so a batch that only contradicts the file must not be truncated.
        let mut is_from_file = !self.epochs_lost;
        let file_end = segment.allocated;
        let log = Arc::clone(&segment.log);
        let mut scan = Scan::new(&*log, position, file_end);
        let reason = loop {
            let checked = match scan.next_batch()? {
                Step::End => break None,
                Step::Bad(reason) => Err(reason),
                Step::Batch(it) if it.last_offset_delta() < 0 || it.base_offset() != expected => {
                    Err("the batch's offset does not follow the one before")
                }
                Step::Batch(it) if top.is_some_and(|top| it.next_offset() > top) => {
                    Err("the batch reaches into the next segment")
                }
                Step::Batch(batch) => Ok(batch),
            };
            let batch = match checked {
                Ok(batch) => batch,
                Err(reason) => {
                    let Some(end) = self.end_of_hole(segment, top)? else {
                        break Some(reason);
                    };
                    segment.skip_to(end);
                    scan.step_back(end.position);
                    expected = end.offset;
                    continue;
                }
            };
            let base = batch.base_offset();
            let is_other = match self.epoch_on_file(&batch) {
                Some(recorded) => batch.leader_epoch() != recorded,
                None => {
                    batch.leader_epoch() < last_epoch && (is_from_file || !self.searched_for_flip)
                }
            };
            if is_other {
                return Ok(Ending::OtherEpochs);
            }
            is_from_file = false;
            if batch.leader_epoch() < last_epoch {
                break Some("the batch's epoch is older than the one before");
            }
            last_epoch = batch.leader_epoch();
            expected = batch.next_offset();
            if learn_epochs {
                self.epochs.assign(last_epoch, base);
            }
            segment.note(&batch, batch.size() as u64, interval)?;
        };
        self.recovery.scanned_bytes += segment.size - position;
        segment.finish_walk()?;
        let Some(reason) = reason else {
            return Ok(Ending::Sound);
        };
        self.end_segment(segment, expected, file_end, top, reason)
    }

    /// Returns where the log continues after the invalid data at the end of `segment`, or `None` if
    /// it ends there.
    fn end_of_hole(
        &self,
        segment: &Segment<D>,
        top: Option<Offset>,
    ) -> io::Result<Option<Boundary>> {
        let (start, size) = (Boundary::new(segment.next, segment.size), segment.allocated);
        if !self.should_have_survived(start.offset) {
            return Ok(None);
        }
        let end = top.or(self.closed_at).filter(|end| *end > start.offset);
        let valid = next_valid(&*segment.log, start, size, top.or(end))?;
        Ok(valid.or(end.map(|end| Boundary::new(end, size))))
    }

    /// Handles bytes after the segment's last valid batch.
    fn end_segment(
        &mut self,
        segment: &mut Segment<D>,
        expected: Offset,
        file_end: u64,
        top: Option<Offset>,
        reason: &str,
    ) -> io::Result<Ending> {
        let rest = remainder(&*segment.log, segment.size, file_end, expected)?;
        if rest.used == 0 {
            // Only zeros follow the last batch, which means unused preallocated space. That space
            // is trimmed when a segment is rolled, so if this is not the last segment, a crash must
            // have undone the trimming. Trim it again.
            if top.is_some() {
                segment.trim()?;
            }
            return Ok(Ending::Sound);
        }
        if top == Some(expected) {
            // The extra bytes stand for no offset, so the later segments stay.
            self.quarantine_bytes(segment, expected, file_end - segment.size)?;
            segment.trim()?;
            return Ok(Ending::Sound);
        }
        self.cut_tail(segment, expected, file_end, &rest, reason)
    }

    /// Truncates the bytes after the last valid batch. If they may be more than an interrupted
    /// write, a copy of them is saved first.
    #[cfg_attr(feature = "mutations", without(
        TornTailStays if expected >= self.claims.flushed && !rest.valid_batch
            => { segment.size = file_end; Ok(Ending::Sound) }
    ))]
    fn cut_tail(
        &mut self,
        segment: &mut Segment<D>,
        expected: Offset,
        file_end: u64,
        rest: &Remainder,
        reason: &str,
    ) -> io::Result<Ending> {
        if segment.log.has_failed_reads() {
            // A crash leaves torn writes, but not unreadable bytes. So this is real damage, and the
            // unreadable bytes may hold acknowledged records.
            self.note_corruption(expected, "the end of the log cannot be read");
            // Keep the original file under a `.damaged` name. Copying the unreadable bytes would
            // save only filler.
            segment.replace_by_copy(self.dir, Some(&file_name(expected, DAMAGED)))?;
        } else if rest.valid_batch || expected < self.claims.flushed {
            self.quarantine_bytes(segment, expected, file_end - segment.size)?;
        }
        self.recovery.truncated_bytes += rest.used;
        self.note_damage(expected, rest.valid_batch, reason.to_owned());
        segment.trim()?;
        segment.log.sync_data()?;
        Ok(Ending::Cut)
    }

    /// Classifies damage at offset `at` as either corruption or a write that a crash interrupted.
    /// Damage below the flushed offset is always corruption. Above it, valid batches after the
    /// damage indicate corruption only if the machine has not rebooted, because a power loss can
    /// keep later writes while losing earlier ones.
    fn note_damage(&mut self, at: Offset, valid_after: bool, reason: String) {
        if at < self.claims.flushed || (self.known.same_boot && valid_after) {
            return self.note_corruption(at, &reason);
        }
        tracing::info!(
            dir = self.dir.path(),
            offset = at.0,
            reason,
            "truncated an incomplete write at the end of the log"
        );
        self.recovery.torn.get_or_insert(Damage { at, reason });
    }

    fn note_corruption(&mut self, at: Offset, reason: &str) {
        let (dir, offset, reason) = (self.dir.path(), at.0, reason.to_owned());
        tracing::error!(dir, offset, reason, "the log is damaged");
        (self.recovery.corruption).get_or_insert(Damage { at, reason });
    }

    /// Saves a copy of bytes that are about to be truncated.
    fn quarantine_bytes(&self, segment: &Segment<D>, at: Offset, used: u64) -> io::Result<()> {
        let copy = self.dir.create_file(&file_name(at, DAMAGED))?;
        copy_bytes(
            self.dir,
            &*segment.log,
            segment.size..segment.size + used,
            &copy,
            0,
        )
    }

    /// Removes the given segments from the log, newest first. A segment that may have a valid batch
    /// is renamed to `.damaged`, and any other segment is deleted. Returns whether a valid batch
    /// was found.
    fn quarantine_segments(&mut self, bases: &[Offset]) -> io::Result<bool> {
        let mut valid_batch = false;
        for base in bases.iter().rev() {
            let name = file_name(*base, LOG);
            let file = self.dir.open(&name)?;
            let found = remainder(&file, 0, file.len()?, Offset::ZERO)?;
            valid_batch |= found.valid_batch;
            self.recovery.truncated_bytes += found.used;
            if found.valid_batch || file.has_failed_reads() {
                self.dir.rename(&name, &file_name(*base, DAMAGED))?;
            }
            remove_files(self.dir, *base)?;
            self.names_dirty = true;
        }
        Ok(valid_batch)
    }

    /// Returns whether the indexes are plausible. If they are not, the scan rebuilds them.
    fn trust_indexes(&self, segment: &mut Segment<D>, deep: bool) -> io::Result<bool> {
        let offsets = segment.offsets.is_plausible(segment.allocated, deep)?;
        let times = segment.times.is_plausible(deep)?;
        // Entries are added to both indexes together, so if only one of them is empty, it has lost
        // its entries.
        Ok(offsets && times && segment.offsets.last().is_some() == segment.times.last().is_some())
    }
}
