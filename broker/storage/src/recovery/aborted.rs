//! Recovery of the aborted transaction index.

use std::io;

use kuorum_protocol::{Offset, Timestamp};

use crate::disk::dir::{Dir, Entry};
use crate::log::producers::{Producers, replay};
use crate::segment::SegmentError;
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::list::Segments;

/// Opens the log's aborted transaction index. Entries that were lost to a power loss, corruption or
/// a deleted file are rebuilt from the log's batches. Also returns the number of bytes read.
pub(super) fn open<D: Dir>(
    dir: &D,
    entries: &[Entry],
    segments: &Segments<D>,
    producers: &mut Producers,
    now: Timestamp,
) -> io::Result<(AbortedIndex<D>, u64)> {
    let (mut aborted, damaged_from) = AbortedIndex::open(dir, entries)?;
    let (first, end) = (segments.first().base, segments.active().next);
    let there = aborted.bases();
    let is_missing = |base: &Offset| *base >= first && !there.contains(base);
    let missing = producers.indexes.iter().copied().filter(is_missing);
    let lost_from = missing.chain(damaged_from).min();
    let segment_of = |marker| segment_of(segments, marker);
    let mut read_bytes = 0;
    if let Some(from) = lost_from {
        let from = from.max(first);
        let (mut all, before) = Producers::load(dir, segments, from, now)?;
        read_bytes = before + replay(segments, from, end, now, &mut all.states)?;
        aborted.restore(dir, all.states.ended(), end, segment_of)?;
        // Rewrite the producer snapshot, which lists the index files that should exist. Otherwise
        // the next restart would again try to rebuild files that compaction made unnecessary.
        producers.correct(dir, end, &aborted)?;
    } else {
        aborted.restore(dir, producers.states.ended(), end, segment_of)?;
    }
    aborted.forget_below(dir, first)?;
    Ok((aborted, read_bytes))
}

/// Returns the base offset of the segment that holds the transaction marker at offset `marker`, or
/// `None` if there is no marker there. A producer snapshot may list a marker that compaction has
/// since removed.
fn segment_of<D: Dir>(segments: &Segments<D>, marker: Offset) -> io::Result<Option<Offset>> {
    let segment = &segments.from(marker)[0];
    let found = match segment.find(marker) {
        Err(SegmentError::Io(error)) => return Err(error),
        found => found.ok().flatten(),
    };
    let is_there = found.is_some_and(|batch| batch.view().is_control());
    Ok(is_there.then_some(segment.base))
}
