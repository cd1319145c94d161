//! Recovery of the aborted transaction index.
//!
//! The newest producer snapshot lists the index files and their checksums. An index file is rebuilt
//! from the log's batches if it is missing or malformed, has another checksum, or is not listed.
//!
//! Invariant: well-formed index entries are replaced only if all batches used for the rebuild are
//! valid.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use kuorum_protocol::Offset;
use kuorum_protocol::record::is_filler;

use super::Recoverer;
use crate::checkpoint::write_atomically;
use crate::disk::dir::{Dir, Entry};
use crate::log::producers::Producers;
use crate::producer_state::transactions::EndedTransaction;
use crate::segment::aborted_index::{AbortedIndex, TXN_INDEX, checksum, decode, encode};
use crate::segment::list::Segments;
use crate::segment::scan::{Scan, Step};
use crate::segment::{SegmentError, file_name, parse_name};

/// In a log of up to this size, files without a checksum are compared with the batches. Reading
/// larger logs at every start would take too long.
const SMALL_LOG_BYTES: u64 = 16 * 1024 * 1024;

/// The entries of the index files, by the offset in each file's name.
type Files = BTreeMap<Offset, Vec<EndedTransaction>>;

/// The aborted transactions that a scan of the batches found.
#[derive(Default)]
struct Replayed {
    aborted: Vec<EndedTransaction>,
    damaged_at: Option<Offset>,
    /// Whether records were removed, so that a correct index may have other entries.
    is_compacted: bool,
}

impl<D: Dir> Recoverer<'_, D> {
    /// Opens the log's aborted transaction index, and makes its files correct and durable.
    pub(super) fn open_aborted(
        &mut self,
        entries: &[Entry],
        segments: &Segments<D>,
        producers: &mut Producers,
    ) -> io::Result<AbortedIndex<D>> {
        let (first, end) = (segments.first().base, segments.active().next);
        let mut stored = BTreeMap::new();
        for entry in entries {
            if let Some((base, TXN_INDEX)) = parse_name(&entry.name) {
                stored.insert(base, self.dir.read_file(&entry.name)?.unwrap_or_default());
            }
        }
        let (mut files, mut wrong) = parse(&stored);
        let unsynced = restore_unsettled(&mut files, segments, producers)?;
        wrong.extend(differing(&files, producers, first));
        wrong.extend(unlisted(&files, producers, first..unsynced));
        let mut doubtful = wrong.clone();
        if producers.checksums.is_empty() && segments.size_bytes() <= SMALL_LOG_BYTES {
            doubtful.extend(stored.keys());
        }
        let damaged_at = self.rebuild(&mut files, &doubtful, segments)?;
        if let Some((damaged_at, base)) = damaged_at.zip(wrong.first()) {
            // The wrong files can be rebuilt only after the log is repaired.
            producers.distrust(self.dir, damaged_at.min(*base).max(first))?;
        }
        files.retain(|_, entries| entries.last().is_some_and(|last| last.marker >= first));
        let active = segments.active().base;
        // A replay of earlier segments may differ from a correct index, because of compaction.
        if producers.snapshot_at.unwrap_or(first) >= active
            && producers.states.incomplete_from.is_none()
            && let Some(entries) = files.get(&active)
        {
            self.check_flushed(
                active,
                entries,
                stored.get(&active).map_or(&[], Vec::as_slice),
            );
        }

        for (base, entries) in &files {
            let bytes = encode(entries);
            let is_synced = self.known.clean || entries.iter().all(|it| it.marker < unsynced);
            if !is_synced || stored.get(base) != Some(&bytes) {
                write_atomically(self.dir, &file_name(*base, TXN_INDEX), &bytes)?;
            }
        }
        for base in stored.keys().filter(|base| !files.contains_key(base)) {
            self.dir.remove(&file_name(*base, TXN_INDEX))?;
            self.dir.sync()?;
        }
        let aborted = AbortedIndex::open(self.dir, files, self.config.index_checksums)?;
        if !wrong.is_empty() && producers.states.incomplete_from.is_none() {
            // Otherwise every start would rebuild the files that compaction has changed.
            producers.correct(self.dir, end, &aborted)?;
        }
        Ok(aborted)
    }

    /// Reports the file at `base` as rebuilt if its `stored` bytes lack flushed `entries`. No
    /// checksum covers those that are newer than the snapshot.
    fn check_flushed(&mut self, base: Offset, entries: &[EndedTransaction], stored: &[u8]) {
        let flushed = entries.partition_point(|it| it.marker < self.claims.flushed);
        let (name, rebuilt) = (file_name(base, TXN_INDEX), &mut self.recovery.rebuilt);
        if !stored.starts_with(&encode(&entries[..flushed])) && !rebuilt.contains(&name) {
            rebuilt.push(name);
        }
    }

    /// Takes the entries of the `doubtful` files from the batches. Returns the base offset of the
    /// first damaged segment that it met.
    fn rebuild(
        &mut self,
        files: &mut Files,
        doubtful: &BTreeSet<Offset>,
        segments: &Segments<D>,
    ) -> io::Result<Option<Offset>> {
        let (Some(from), Some(last)) = (doubtful.first(), doubtful.last()) else {
            return Ok(None);
        };
        let (first, end) = (segments.first().base, segments.active().next);
        for base in doubtful {
            files.entry(*base).or_default();
        }
        // A file holds the markers from its own offset up to that of the next file.
        let until = files
            .keys()
            .copied()
            .find(|base| base > last)
            .unwrap_or(end);
        let mut replayed = self.replay_aborts(segments, first.max(*from)..until.min(end))?;
        // Drop what an earlier file holds of these offsets, so that no marker is listed twice.
        if let Some((_, earlier)) = files.range(..*from).next_back() {
            let listed = earlier.last().map(|last| last.marker);
            replayed.aborted.retain(|it| Some(it.marker) > listed);
        }
        for (base, entries) in files.range_mut(*from..=*last).rev() {
            let earlier = replayed.aborted.partition_point(|it| it.marker < *base);
            let found = replayed.aborted.split_off(earlier);
            if replayed.damaged_at.is_some() && !entries.is_empty() {
                continue;
            }
            let effect = |it: &EndedTransaction| (it.producer_id, it.first.max(first), it.marker);
            let listed = entries.iter().filter(|it| it.marker >= first);
            if !replayed.is_compacted && !listed.map(effect).eq(found.iter().map(effect)) {
                self.recovery.rebuilt.push(file_name(*base, TXN_INDEX));
            }
            *entries = found;
        }
        Ok(replayed.damaged_at)
    }

    /// Finds the aborted transactions whose markers are in `markers`.
    fn replay_aborts(
        &mut self,
        segments: &Segments<D>,
        markers: Range<Offset>,
    ) -> io::Result<Replayed> {
        let Producers {
            mut states,
            snapshot_at,
            ..
        } = Producers::from_snapshots(self.dir, markers.start, self.now)?;
        let from = snapshot_at.unwrap_or(segments.first().base);
        let segments = segments.from(from);
        let (mut replayed, mut expected) = (Replayed::default(), segments[0].base);
        for segment in segments.iter().take_while(|it| it.base < markers.end) {
            let mut scan = Scan::new(&*segment.log, 0, segment.size);
            while let Step::Batch(batch) = scan.next_batch()?
                && batch.base_offset() == expected
            {
                replayed.is_compacted |= batch.record_count() == 0;
                expected = batch.next_offset();
                if expected > from {
                    let ended = states.ended_by(&batch).filter(|it| !it.committed);
                    replayed
                        .aborted
                        .extend(ended.filter(|it| markers.contains(&it.marker)));
                    states.apply(&batch, self.now);
                    states.settle(expected);
                }
            }
            if std::mem::replace(&mut expected, segment.next) != segment.next
                || segment.may_be_stale
            {
                replayed.damaged_at.get_or_insert(segment.base);
            }
            self.recovery.scanned_bytes += scan.read_bytes();
        }
        Ok(replayed)
    }
}

/// Returns the well-formed entries of the `stored` files, and the files that have others or none.
fn parse(stored: &BTreeMap<Offset, Vec<u8>>) -> (Files, BTreeSet<Offset>) {
    let (mut files, mut malformed) = (Files::new(), BTreeSet::new());
    for (base, bytes) in stored {
        let entries = files.entry(*base).or_default();
        let mut is_whole = !bytes.is_empty();
        for entry in decode(bytes) {
            let least = entries.last().map_or(*base, |last| last.marker);
            let entry = entry.filter(|entry| entry.marker >= least);
            is_whole &= entry.is_some();
            entries.extend(entry);
        }
        if !is_whole {
            malformed.insert(*base);
        }
    }
    (files, malformed)
}

/// Takes the entries that may not have been synced from the producer state, and returns the offset
/// at which they begin.
fn restore_unsettled<D: Dir>(
    files: &mut Files,
    segments: &Segments<D>,
    producers: &Producers,
) -> io::Result<Offset> {
    let end = segments.active().next;
    let from = producers
        .states
        .ended()
        .next()
        .map_or(end, |first| first.marker.min(end));
    for entries in files.values_mut() {
        entries.retain(|entry| entry.marker < from);
    }
    for aborted in producers.states.ended().filter(|it| !it.committed) {
        if let Some(segment) = segment_of(segments, aborted.marker)? {
            let file = files.range(..=aborted.marker).next_back();
            let base = file.map_or(segment, |(base, _)| segment.max(*base));
            files.entry(base).or_default().push(*aborted);
        }
    }
    Ok(from)
}

/// Returns the files that the snapshot lists and that are missing or have another checksum.
fn differing(files: &Files, snapshot: &Producers, first: Offset) -> Vec<Offset> {
    let differs = |(at, base): &(usize, &Offset)| match files.get(base) {
        None => **base >= first,
        Some(entries) => {
            let covered = entries.partition_point(|it| Some(it.marker) < snapshot.snapshot_at);
            let stored = snapshot.checksums.get(*at);
            stored.is_some_and(|stored| *stored != checksum(0, &entries[..covered]))
        }
    };
    let listed = snapshot.indexes.iter().enumerate();
    listed.filter(differs).map(|(_, base)| *base).collect()
}

/// Returns the transaction index files that the producer snapshot should list, but does not. The
/// snapshot should list a file if one of its markers is in the `settled` range and older than the
/// snapshot.
///
/// Unlisted files are left over when a directory is copied over an older copy of itself. They refer
/// to markers that compaction has since removed.
fn unlisted(files: &Files, snapshot: &Producers, settled: Range<Offset>) -> Vec<Offset> {
    let is_covered = |entry: &EndedTransaction| {
        settled.contains(&entry.marker) && Some(entry.marker) < snapshot.snapshot_at
    };
    files
        .iter()
        .filter(|(base, _)| snapshot.indexes.binary_search(base).is_err())
        .filter(|(_, entries)| entries.iter().any(is_covered))
        .map(|(base, _)| *base)
        .collect()
}

/// Returns the base offset of the segment that holds the transaction marker at offset `marker`, or
/// `None` if there is no marker there. A producer snapshot may list a marker that compaction has
/// since removed.
pub(crate) fn segment_of<D: Dir>(
    segments: &Segments<D>,
    marker: Offset,
) -> io::Result<Option<Offset>> {
    let segment = &segments.from(marker)[0];
    let is_there = match segment.find(marker) {
        Err(SegmentError::Io(error)) => return Err(error),
        // A repair will bring the marker back.
        Err(SegmentError::Corrupt(_)) => true,
        Ok(found) => marker >= segment.base && found.is_some_and(|it| !is_filler(&it.view())),
    };
    Ok(is_there.then_some(segment.base))
}
