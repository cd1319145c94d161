//! Finds the holes in a segment: the offsets for which its file has no valid batch.
//!
//! Invariant: a batch is valid only if its CRC matches and it starts where the one before it ends,
//! because the CRC does not cover the base offset.

use std::io;
use std::ops::{ControlFlow, Range};

use kuorum_protocol::record::batch::claimed_size;
use kuorum_protocol::record::{BatchView, HEADER_SIZE, LENGTH_OFFSET, LOG_OVERHEAD};
use kuorum_protocol::{LeaderEpoch, Offset};

use super::extent::header_at;
use super::scan::{Scan, Step};
use crate::disk::dir::DirFile;

/// The read size while searching for the next batch.
const SEARCH_CHUNK: usize = 256 * 1024;
/// The position of the format version within a batch.
const MAGIC_AT: usize = 16;
/// Larger holes are not read into memory to see whether they are a single batch.
const MAX_BATCH_BYTES: u64 = 128 * 1024 * 1024;

/// A boundary between batches in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boundary {
    pub(crate) offset: Offset,
    pub(crate) position: u64,
}

impl Boundary {
    pub(crate) fn new(offset: Offset, position: u64) -> Self {
        Self { offset, position }
    }
}

/// At least one offset without a valid batch, and the bytes in its place, if there are any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    pub(crate) start: Boundary,
    pub(crate) end: Boundary,
}

impl Hole {
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.start.offset..self.end.offset
    }

    pub(crate) fn size(&self) -> u64 {
        self.end.position - self.start.position
    }

    /// Returns the leader epoch in the hole's first header, if the hole is that one batch. At most
    /// one of the fields that show this may be wrong, as after a flipped bit.
    pub(crate) fn epoch(&self, file: &impl DirFile) -> io::Result<Option<LeaderEpoch>> {
        let stored = file.read_up_to(HEADER_SIZE.min(self.size() as usize), self.start.position)?;
        let mut header = stored.clone();
        let Some(batch) = reframe(&mut header, self.start.offset) else {
            return Ok(None);
        };
        let length = (self.size() - LOG_OVERHEAD as u64) as u32;
        let fields = [
            stored.starts_with(&self.start.offset.0.to_be_bytes()),
            stored[LENGTH_OFFSET..].starts_with(&length.to_be_bytes()),
            stored[MAGIC_AT] == 2,
            batch.next_offset() == self.end.offset,
        ];
        let wrong = fields.into_iter().filter(|agrees| !agrees).count();
        Ok((wrong <= 1).then(|| batch.leader_epoch()))
    }

    /// Returns the batch that fills the hole, if only fields outside its CRC were damaged.
    pub(crate) fn restore(&self, file: &impl DirFile) -> io::Result<Option<Vec<u8>>> {
        if self.size() > MAX_BATCH_BYTES {
            return Ok(None);
        }
        let mut bytes = file.read_up_to(self.size() as usize, self.start.position)?;
        let is_valid = reframe(&mut bytes, self.start.offset)
            .is_some_and(|batch| batch.crc_is_valid() && batch.next_offset() == self.end.offset);
        Ok(is_valid.then_some(bytes))
    }
}

/// Overwrites the base offset, length and format version, so that `bytes` parse as one batch.
fn reframe(bytes: &mut [u8], base: Offset) -> Option<BatchView<'_>> {
    let length = i32::try_from(bytes.len().checked_sub(LOG_OVERHEAD)?).ok()?;
    *bytes.get_mut(MAGIC_AT)? = 2;
    bytes[..LENGTH_OFFSET].copy_from_slice(&base.0.to_be_bytes());
    bytes[LENGTH_OFFSET..LOG_OVERHEAD].copy_from_slice(&length.to_be_bytes());
    BatchView::parse(bytes).ok()
}

/// Visits the batches of `scan` for `offsets`, until one is invalid or `visit` breaks. Returns the
/// boundary after the last batch that was visited.
pub(crate) fn visit_valid<F: DirFile>(
    scan: &mut Scan<'_, F>,
    offsets: Range<Offset>,
    mut visit: impl FnMut(&BatchView<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<Boundary> {
    let mut at = Boundary::new(offsets.start, scan.position());
    while at.offset < offsets.end
        && let Step::Batch(batch) = scan.next_batch()?
        && batch.base_offset() == at.offset
        && (at.offset..offsets.end).contains(&batch.last_offset())
    {
        at = Boundary::new(batch.next_offset(), at.position + batch.size() as u64);
        if visit(&batch)?.is_break() {
            break;
        }
    }
    Ok(at)
}

/// Visits every valid batch of `scan` for `offsets`, which must reach the end of the segment.
/// Returns the holes between them.
pub(crate) fn visit_all<F: DirFile>(
    scan: &mut Scan<'_, F>,
    mut offsets: Range<Offset>,
    mut visit: impl FnMut(&BatchView<'_>),
) -> io::Result<Vec<Hole>> {
    let mut holes = Vec::new();
    loop {
        let start = visit_valid(scan, offsets.clone(), |batch| {
            visit(batch);
            Ok(ControlFlow::Continue(()))
        })?;
        if start.offset >= offsets.end {
            return Ok(holes);
        }
        let end = next_valid(scan.file, start, scan.end, Some(offsets.end))?;
        let end = end.unwrap_or(Boundary::new(offsets.end, scan.end));
        holes.push(Hole { start, end });
        scan.step_back(end.position);
        offsets.start = end.offset;
    }
}

/// Finds the first valid batch after damage at `start`, in a file of `size` bytes. `top` is the
/// offset at which the segment ends, if that is known.
pub(crate) fn next_valid<F: DirFile>(
    file: &F,
    start: Boundary,
    size: u64,
    top: Option<Offset>,
) -> io::Result<Option<Boundary>> {
    let mut header = file.read_up_to(HEADER_SIZE, start.position)?;
    let has_base = header.starts_with(&start.offset.0.to_be_bytes());
    let claimed_end = claimed_size(&header).map_or(0, |it| start.position + it as u64);
    let claimed_end = (has_base || claimed_end <= size).then_some(claimed_end);
    let claimed_next = reframe(&mut header, start.offset).map(|it| it.next_offset());
    let candidate = |position: u64| -> io::Result<Option<Boundary>> {
        let Some(header) = header_at(file, position, size)? else {
            return Ok(None);
        };
        let (base, next) = (header.view().base_offset(), header.view().next_offset());
        if base <= start.offset || next <= base || top.is_some_and(|top| next > top) {
            return Ok(None);
        }
        let (end, after) = (Boundary::new(base, position), position + header.size);
        let is_later = position > start.position;
        let follows = is_later && Some(base) == claimed_next;
        let is_confirmed = if is_later && Some(position) < claimed_end {
            // A record's value may look like a batch. So within the damaged batch, only its CRC can
            // show that it is shorter than it claims.
            follows && (Hole { start, end }).restore(file)?.is_some()
        } else {
            // A neighbour must confirm the base offset.
            follows
                || (Some(next) == top && after == size)
                || header_at(file, after, size)?.is_some_and(|it| it.view().base_offset() == next)
        };
        let mut scan = Scan::new(file, position, after);
        Ok((is_confirmed && matches!(scan.next_batch()?, Step::Batch(_))).then_some(end))
    };
    for at in (start.position..size).step_by(SEARCH_CHUNK) {
        let chunk = file.read_up_to(SEARCH_CHUNK + HEADER_SIZE - 1, at)?;
        for (position, header) in (at..).zip(chunk.windows(HEADER_SIZE)) {
            if claimed_size(header).is_ok_and(|it| position + it as u64 <= size)
                && let Some(found) = candidate(position)?
            {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}
