//! The state of one log's idempotent and transactional producers, and the snapshot files that store
//! it.
//!
//! As long as the batches before a snapshot's offset exist, the state can be rebuilt from them, and
//! the snapshot merely speeds up recovery. Once they are deleted, the snapshot is the only record
//! of their producers.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use kuorum_protocol::{Monotonic, Offset, Timestamp};

use crate::checkpoint::write_atomically;
use crate::compaction::Source;
use crate::disk::dir::{Dir, DirFile};
use crate::disk::rewrite::rewrite;
use crate::error::ignore_missing;
use crate::flush::unsynced::Unsynced;
use crate::producer_state::{BadSnapshot, ProducerStates};
use crate::recovery::newer;
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::holes::visit_all;
use crate::segment::list::Segments;
use crate::segment::scan::{Scan, Step};
use crate::segment::{SNAPSHOT, SegmentError, file_name, parse_name};

/// The producer state as of the log end.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    pub(crate) states: ProducerStates,
    /// Offset of the newest snapshot.
    pub(crate) snapshot_at: Option<Offset>,
    /// The size of the batches after the newest snapshot.
    pub(super) replay_bytes: u64,
    /// The size of the newest snapshot, or 0 if another one is required whatever it costs.
    pub(super) snapshot_bytes: u64,
    /// When the next snapshot is due, if one is scheduled.
    pub(super) due_at: Option<Monotonic>,
    /// The aborted transaction index files that existed when the loaded snapshot was written, by
    /// base offset. Recovery uses the list to notice a missing file.
    pub(crate) indexes: Vec<Offset>,
    /// The checksums that those files had then. Empty if the snapshot has none.
    pub(crate) checksums: Vec<u32>,
}

impl Producers {
    /// Loads the newest valid producer snapshot at or below offset `end`, and replays the batches
    /// after it. The times at which those batches were appended are unknown, so `now` is used,
    /// which can only delay the expiry of their producers. Also returns the number of bytes read.
    pub(crate) fn load<D: Dir>(
        dir: &D,
        segments: &Segments<D>,
        end: Offset,
        now: Timestamp,
    ) -> io::Result<(Self, u64)> {
        let mut loaded = Self::from_snapshots(dir, end, now)?;
        let from = loaded.snapshot_at.unwrap_or(segments.first().base);
        let read_bytes = replay(segments, from, end, now, &mut loaded.states)?;
        loaded.replay_bytes = read_bytes;
        Ok((loaded, read_bytes))
    }

    /// Notes that the state may be wrong from `from` on. No later snapshot is kept or written, so
    /// that every load replays those batches until they are repaired.
    pub(crate) fn distrust<D: Dir>(&mut self, dir: &D, from: Offset) -> io::Result<()> {
        let known = self.states.incomplete_from.unwrap_or(from);
        self.states.incomplete_from = Some(known.min(from));
        remove_snapshots(dir, |at| at > from)?;
        dir.sync()
    }

    /// Loads the newest valid snapshot at or below `end`.
    pub(crate) fn from_snapshots<D: Dir>(dir: &D, end: Offset, now: Timestamp) -> io::Result<Self> {
        for at in snapshots(dir)?.into_iter().rev().filter(|at| *at <= end) {
            let file = file_name(at, SNAPSHOT);
            let bytes = dir.read_file(&file)?.unwrap_or_default();
            match ProducerStates::decode(&bytes, now) {
                Ok((states, indexes, checksums)) => {
                    let snapshot_at = Some(at);
                    return Ok(Self {
                        states,
                        snapshot_at,
                        snapshot_bytes: bytes.len() as u64,
                        indexes,
                        checksums,
                        ..Self::default()
                    });
                }
                Err(BadSnapshot::Damaged) => {
                    let dir_path = dir.path();
                    tracing::warn!(
                        dir = dir_path,
                        file,
                        "a damaged producer snapshot is dropped"
                    );
                    dir.remove(&file)?;
                }
                Err(BadSnapshot::Newer { version, known }) => {
                    return Err(newer(dir, &file, version, known));
                }
            }
        }
        Ok(Self::default())
    }

    /// Writes a snapshot at `end`, which must be the log end. It becomes durable with the next
    /// flush, and its CRC detects a torn write.
    pub(super) fn write<D: Dir>(
        &mut self,
        dir: &D,
        end: Offset,
        aborted: &AbortedIndex<D>,
        unsynced: &mut Unsynced<D>,
    ) -> io::Result<()> {
        if self.snapshot_at == Some(end) || self.states.incomplete_from.is_some() {
            return Ok(());
        }
        let bytes = self.states.encode(&aborted.bases(), &aborted.checksums());
        unsynced.add_files([create_snapshot(dir, end, &bytes)?]);
        self.note_snapshot(end, &bytes);
        Ok(())
    }

    fn note_snapshot(&mut self, at: Offset, contents: &[u8]) {
        (self.snapshot_at, self.replay_bytes, self.due_at) = (Some(at), 0, None);
        self.snapshot_bytes = contents.len() as u64;
    }

    /// Makes a snapshot due at once, even if the log has not grown.
    pub(super) fn require_snapshot(&mut self) {
        (self.snapshot_at, self.due_at) = (None, Some(Monotonic::default()));
        self.snapshot_bytes = 0;
    }

    /// Like [`Self::write`], but returns the contents for the caller to write without the log's
    /// lock, or `None` if the snapshot exists.
    pub(super) fn begin_snapshot<D: Dir>(
        &mut self,
        end: Offset,
        aborted: &AbortedIndex<D>,
    ) -> Option<Vec<u8>> {
        if self.snapshot_at == Some(end) || self.states.incomplete_from.is_some() {
            return None;
        }
        let bytes = self.states.encode(&aborted.bases(), &aborted.checksums());
        self.note_snapshot(end, &bytes);
        Some(bytes)
    }

    /// Requires a new snapshot, unless the loaded one has the current checksums.
    pub(super) fn indexes_changed<D: Dir>(&mut self, aborted: &AbortedIndex<D>) {
        let checksums = aborted.checksums();
        if !checksums.is_empty() && checksums != self.checksums {
            self.require_snapshot();
        }
    }

    /// Durably writes a producer snapshot at `end`. Used when the previous snapshot lists aborted
    /// transaction index files that no longer exist.
    pub(crate) fn correct<D: Dir>(
        &mut self,
        dir: &D,
        end: Offset,
        aborted: &AbortedIndex<D>,
    ) -> io::Result<()> {
        let bytes = self.states.encode(&aborted.bases(), &aborted.checksums());
        write_atomically(dir, &file_name(end, SNAPSHOT), &bytes)?;
        self.checksums = aborted.checksums();
        self.note_snapshot(end, &bytes);
        Ok(())
    }
}

/// Applies to `states` every batch from `from` on that starts before `end`. Returns the number of
/// bytes read. Damaged batches are skipped, which marks the state as incomplete.
pub(crate) fn replay<D: Dir>(
    segments: &Segments<D>,
    from: Offset,
    end: Offset,
    now: Timestamp,
    states: &mut ProducerStates,
) -> io::Result<u64> {
    let mut read_bytes = 0;
    for segment in segments.from(from) {
        if segment.next <= from || segment.base >= end {
            continue;
        }
        let (position, base) = match segment.find(from) {
            Ok(Some(header)) => (header.position, header.view().base_offset()),
            Ok(None) => continue,
            Err(SegmentError::Corrupt(_)) => (0, segment.base),
            Err(SegmentError::Io(error)) => return Err(error),
        };
        let mut scan = Scan::new(&*segment.log, position, segment.size);
        let holes = visit_all(&mut scan, base..segment.next, |batch| {
            if batch.last_offset() >= from && batch.base_offset() < end {
                states.apply(batch, now);
            }
        })?;
        let skipped = holes.iter().find(|hole| hole.end.offset > from);
        let skipped = skipped.map(|hole| hole.start.offset.max(from));
        let skipped = segment.may_be_stale.then_some(base.max(from)).or(skipped);
        states.incomplete_from = states.incomplete_from.or(skipped.filter(|at| *at < end));
        read_bytes += scan.read_bytes();
    }
    Ok(read_bytes)
}

/// Applies to `states` the batches of `scan` that overlap `offsets`. Returns the number of bytes
/// read.
fn apply_batches<F: DirFile>(
    mut scan: Scan<'_, F>,
    offsets: Range<Offset>,
    now: Timestamp,
    states: &mut ProducerStates,
) -> io::Result<u64> {
    while let Step::Batch(header) = scan.next_header()? {
        if header.view().base_offset() >= offsets.end {
            break;
        }
        if header.view().last_offset() >= offsets.start {
            let marker = scan.marker(&header)?;
            states.apply(&marker.unwrap_or_else(|| header.view()), now);
        }
    }
    Ok(scan.read_bytes())
}

/// Writes the snapshot at offset `at` without syncing it.
fn create_snapshot<D: Dir>(dir: &D, at: Offset, bytes: &[u8]) -> io::Result<Arc<D::File>> {
    let file = dir.create_file(&file_name(at, SNAPSHOT))?;
    // Unlike `write_at`, `write_hint_at` lets the descriptor be closed before the next flush.
    // Otherwise thousands of idle logs would each hold their snapshot open.
    file.write_hint_at(bytes, 0)?;
    Ok(Arc::new(file))
}

/// Returns the offsets of the existing snapshots in ascending order.
pub(crate) fn snapshots<D: Dir>(dir: &D) -> io::Result<Vec<Offset>> {
    let at = |name: &str| match parse_name(name) {
        Some((at, SNAPSHOT)) => Some(at),
        _ => None,
    };
    let entries = dir.list()?;
    let mut offsets: Vec<Offset> = entries.iter().filter_map(|entry| at(&entry.name)).collect();
    offsets.sort();
    Ok(offsets)
}

/// Removes the snapshots for which `goes` returns true, newest first. Returns whether any were
/// removed.
pub(crate) fn remove_snapshots<D: Dir>(dir: &D, goes: impl Fn(Offset) -> bool) -> io::Result<bool> {
    let mut removed = false;
    for at in snapshots(dir)?.into_iter().rev().filter(|at| goes(*at)) {
        dir.remove(&file_name(at, SNAPSHOT))?;
        removed = true;
    }
    Ok(removed)
}

/// Removes the snapshots up to offset `end` that are not at one of the segments' `bases`, except
/// the newest two. A later snapshot belongs to a segment that was created since `bases` was taken.
pub(super) fn remove_old_snapshots<D: Dir>(
    dir: &D,
    bases: &[Offset],
    end: Offset,
) -> io::Result<()> {
    let is_between = |at: &Offset| *at <= end && bases.binary_search(at).is_err();
    let between = snapshots(dir)?.into_iter().filter(is_between);
    // Of the producer snapshots that are not at a segment boundary, keep the newest two, because
    // a power loss or a truncation may end the log before the newest one.
    for at in between.rev().skip(2) {
        dir.remove(&file_name(at, SNAPSHOT))?;
    }
    Ok(())
}

/// Ensures that a durable producer snapshot exists at offset `first`, before the segments `below`
/// it are deleted. Normally one was written when the segment at `first` was created, and only needs a
/// sync. If a power loss destroyed it, it is rebuilt from the batches that are about to be deleted.
pub(super) fn keep_snapshot<D: Dir>(
    dir: &D,
    below: &[Source<D>],
    first: Offset,
    now: Timestamp,
) -> io::Result<()> {
    let name = file_name(first, SNAPSHOT);
    let kept = dir.read_file(&name)?;
    if kept.is_some_and(|bytes| ProducerStates::from_snapshot(&bytes, now).is_ok()) {
        rewrite(&dir.open(&name)?, 0)?;
        return dir.sync();
    }
    let mut producers = Producers::from_snapshots(dir, first, now)?;
    let from = producers.snapshot_at.unwrap_or(Offset(i64::MIN));
    for segment in below.iter().filter(|segment| segment.next > from) {
        let scan = Scan::new(&*segment.log, 0, segment.size);
        // A segment whose file is gone is about to be deleted, so the missing file must not take
        // the log offline.
        ignore_missing(apply_batches(scan, from..first, now, &mut producers.states).map(drop))?;
    }
    // The snapshot lists no aborted transaction index files, since all those below `first` are
    // about to be deleted.
    write_atomically(dir, &name, &producers.states.to_snapshot(&[]))
}
