//! The `compacted-segments` file, which lists the offsets and sizes of the segments that compaction
//! wrote. An older copy of such a segment has valid batches, but may hold deleted keys and aborted
//! records whose tombstones and markers are gone.
//!
//! Invariant: a segment's entry is durably removed before the segment changes.

use std::io;
use std::ops::Range;

use kuorum_protocol::Offset;
use kuorum_protocol::crc::crc32c;

use super::write_atomically;
use crate::disk::dir::Dir;
use crate::segment::Segment;

const FILE: &str = "compacted-segments";

/// A segment's base offset, next offset and size.
type Entry = (Offset, Offset, u64);

/// Returns the entries. A damaged file is removed, and compaction fills a new one.
fn read(dir: &impl Dir) -> io::Result<Vec<Entry>> {
    let Some(bytes) = dir.read_file(FILE)? else {
        return Ok(Vec::new());
    };
    if let Some((json, crc)) = bytes.split_last_chunk()
        && crc32c(json).to_be_bytes() == *crc
        && let Ok(entries) = serde_json::from_slice(json)
    {
        return Ok(entries);
    }
    dir.remove(FILE).map(|()| Vec::new())
}

fn write(dir: &impl Dir, entries: &[Entry]) -> io::Result<()> {
    let mut bytes = serde_json::to_vec(entries)?;
    bytes.extend(crc32c(&bytes).to_be_bytes());
    write_atomically(dir, FILE, &bytes)
}

/// Lists a segment that was just swapped in, and drops the entries below `log_start`.
pub(crate) fn add<D: Dir>(dir: &D, segment: &Segment<D>, log_start: Offset) -> io::Result<()> {
    let mut entries = read(dir)?;
    entries.retain(|(_, next, _)| *next > log_start);
    entries.push((segment.base, segment.next, segment.size));
    write(dir, &entries)
}

/// Removes the entries that overlap `offsets`.
pub(crate) fn forget(dir: &impl Dir, offsets: Range<Offset>) -> io::Result<()> {
    let mut entries = read(dir)?;
    let count = entries.len();
    entries.retain(|(base, next, _)| *next <= offsets.start || *base >= offsets.end);
    match entries.len() < count {
        true => write(dir, &entries),
        false => Ok(()),
    }
}

/// Marks the segments that are listed with another size, so that a repair fetches them again.
pub(crate) fn mark_stale<D: Dir>(dir: &D, segments: &mut [Segment<D>]) -> io::Result<()> {
    for (base, next, size) in read(dir)? {
        if let Ok(at) = segments.binary_search_by_key(&(base, next), |it| (it.base, it.next)) {
            segments[at].may_be_stale |= segments[at].size > 0 && segments[at].size != size;
        }
    }
    Ok(())
}

/// Detects a backup that was copied over a newer log, and marks the closed segments below
/// `closed_at` as possibly stale.
///
/// `closed_at` is the log end offset that a clean shutdown recorded. The active segment cannot
/// begin after that offset, unless the shutdown record comes from an older backup. In that case the
/// stored list of compacted segments comes from the backup too, and cannot be trusted.
pub(crate) fn mark_overwritten<D: Dir>(
    dir: &D,
    segments: &mut [Segment<D>],
    closed_at: Offset,
) -> io::Result<()> {
    if let Some((active, closed)) = segments.split_last_mut()
        && active.base > closed_at
        && !read(dir)?.is_empty()
    {
        for segment in closed.iter_mut().take_while(|it| it.base < closed_at) {
            segment.may_be_stale |= segment.size > 0;
        }
    }
    Ok(())
}
