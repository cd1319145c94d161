//! Reads that do their I/O without the log's lock. A read is planned from memory under the lock,
//! executed without it, and then validated under the lock again ([`Log::finish_read`]).
//!
//! Invariant: executing a plan accesses only the log's files, not its in-memory state.
//!
//! [`Log::finish_read`]: crate::Log::finish_read

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::record::{HEADER_SIZE, batches, filler};
use kuorum_protocol::{Offset, Timestamp};

use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::disk::dir::{Dir, DirFile};
use crate::segment::aborted_index::{IndexExtent, aborted_between};
use crate::segment::extent::{FoundRecords, Wanted};
use crate::segment::scan::BatchHeader;
use crate::segment::{Extent, Segment, SegmentError};

/// A segment that a read may use.
#[derive(Debug)]
pub(crate) struct PlannedSegment<D: Dir> {
    pub(crate) extent: Extent,
    pub(crate) log: Arc<D::File>,
    pub(crate) index: Arc<D::File>,
}

impl<D: Dir> PlannedSegment<D> {
    /// Collects the file handles and the state of `segment` that a read starting at offset `from`
    /// needs, so that the read can run without the log's lock.
    pub(crate) fn new(segment: &Segment<D>, from: Offset) -> io::Result<Self> {
        Ok(Self {
            extent: segment.extent(from.max(segment.base))?,
            log: Arc::clone(&segment.log),
            index: Arc::clone(segment.offsets.entries.file()),
        })
    }
}

/// A planned read: the requested range and the files that hold it.
#[derive(Debug)]
pub struct ReadPlan<D: Dir> {
    pub(crate) wanted: Wanted,
    /// The batches, if the log still had them in memory.
    pub(crate) recent: Option<Bytes>,
    /// The segment that contains `wanted.from`, followed by later segments in case compaction has
    /// removed all the remaining records from it. The records that are returned all come from a
    /// single segment.
    pub(crate) segments: Vec<PlannedSegment<D>>,
    /// The log's leader epochs. No checksum covers a batch's epoch field, so the read uses these
    /// epochs to correct that field. Empty if the batches are in memory.
    pub(crate) epochs: LeaderEpochs,
    /// The log's `history` counter when the read was planned. A truncation changes it.
    pub(crate) history: u64,
    /// The aborted transaction indexes to consult. Empty unless the read is `read_committed`.
    pub(crate) aborted: Vec<IndexExtent>,
    /// Whether the caller accepts a [`FileRange`](crate::FileRange) instead of bytes.
    pub(crate) allows_file_range: bool,
}

/// A read result that cannot be used until `Log::finish_read` has validated it.
#[derive(Debug)]
pub struct UnvalidatedRead(pub(crate) Result<FoundRecords, SegmentError>);

impl<D: Dir> ReadPlan<D> {
    /// Returns an upper bound on the result's size. Only an oversized first batch can exceed it.
    #[must_use]
    pub fn size_bound(&self) -> usize {
        let largest = self.segments.iter().map(|it| it.extent.size).max();
        self.wanted.max_bytes.min(largest.unwrap_or(0) as usize)
    }

    /// Allows [`Self::read_at_once`] to return a [`FileRange`](crate::FileRange) instead of reading the batches.
    #[must_use]
    pub fn unread(mut self) -> Self {
        self.allows_file_range = true;
        self
    }

    /// Undoes [`Self::unread`], for a caller that looks into the batches.
    #[must_use]
    pub fn in_memory(mut self) -> Self {
        self.allows_file_range = false;
        self
    }

    /// Executes the read. May block on the disk.
    #[must_use]
    pub fn read(&self) -> UnvalidatedRead {
        UnvalidatedRead(self.read_through(Arc::clone, false))
    }

    /// Executes the read without blocking. Returns `None` unless all the data is in the page cache.
    #[must_use]
    pub fn read_at_once(&self) -> Option<UnvalidatedRead> {
        let in_memory = |file: &Arc<D::File>| Arc::new(InMemory(Arc::clone(file)));
        match self.read_through(in_memory, self.allows_file_range) {
            Err(SegmentError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => None,
            read => Some(UnvalidatedRead(read)),
        }
    }

    /// Executes the read, passing each file through `access` first. This lets the caller choose
    /// between blocking reads and reads that use only the page cache.
    fn read_through<F: DirFile>(
        &self,
        access: impl Fn(&Arc<D::File>) -> Arc<F>,
        allows_file_range: bool,
    ) -> Result<FoundRecords, SegmentError> {
        let mut found = self.read_batches(&access, allows_file_range)?;
        if self.aborted.is_empty() {
            return Ok(found);
        }
        let last = batches(&found.batches).filter_map(Result::ok).last();
        let after_range = found.range.as_ref().map(|range| range.next);
        if let Some(until) = last.map(|last| last.next_offset()).or(after_range) {
            found.aborted = aborted_between(&self.aborted, self.wanted.from, until);
        }
        Ok(found)
    }

    fn read_batches<F: DirFile>(
        &self,
        access: impl Fn(&Arc<D::File>) -> Arc<F>,
        allows_file_range: bool,
    ) -> Result<FoundRecords, SegmentError> {
        if let Some(batches) = self.recent.clone() {
            return Ok(FoundRecords {
                batches,
                ..FoundRecords::default()
            });
        }
        let wanted = &self.wanted;
        let mut skipped = None;
        for segment in &self.segments {
            let (extent, log) = (&segment.extent, access(&segment.log));
            let from = wanted.from.max(extent.base);
            let first = extent.batch_at(&*log, &*access(&segment.index), from)?;
            let first = match wanted.omits_empty {
                true => extent.skip_gap(&*log, first, wanted, &mut skipped)?,
                false => Some(first),
            };
            let Some(first) = first else {
                continue;
            };
            if skipped.is_some() && first.view().base_offset() >= wanted.until {
                break;
            }
            let is_sent = allows_file_range && segment.log.can_send();
            let sender = is_sent.then(|| Arc::clone(&segment.log) as _);
            let mut found = extent.read(&*log, &first, wanted, &self.epochs, sender)?;
            found.location = Some((extent.base, first.position));
            return Ok(found);
        }
        let fits = wanted.at_least_one || wanted.max_bytes >= HEADER_SIZE;
        let last = skipped.filter(|_| fits);
        Ok(FoundRecords {
            batches: last.map_or_else(Bytes::new, |last| self.end_of_gap(&last)),
            ..FoundRecords::default()
        })
    }

    /// Builds an empty batch that moves a consumer's position past a range of offsets whose records
    /// compaction has removed. It is used when no record follows that range. `last` is the last
    /// batch in the range. The new batch carries the leader epoch of `last`, which the consumer
    /// uses to validate its new position.
    fn end_of_gap(&self, last: &BatchHeader) -> Bytes {
        let last = last.view();
        let epoch = self.epochs.epoch_of(&last).unwrap_or(last.leader_epoch());
        let base = last.base_offset().max(self.wanted.from);
        filler(base, last.next_offset().min(self.wanted.until), epoch).into()
    }
}

/// A file wrapper whose reads fail with `WouldBlock` unless the data is in the page cache.
#[derive(Debug)]
struct InMemory<F>(Arc<F>);

impl<F: DirFile> DirFile for InMemory<F> {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.0.read_at_once(buf, at)
    }

    fn read_up_to(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        self.0.read_up_to_at_once(wanted, at)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        self.0.modified()
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
