//! A read in three steps: under the log's lock it is decided, from memory alone, what is to be
//! read; without the lock it is read; and under the lock again the log says whether that is still
//! what it has ([`Log::finish_read`]).
//! Law: carrying out a plan touches the log's files and nothing else of it.
//!
//! [`Log::finish_read`]: crate::Log::finish_read

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::record::{HEADER_SIZE, batches, filler};
use kuorum_protocol::{Offset, Timestamp};

use crate::aborted_index::{IndexExtent, aborted_between};
use crate::dir::{Dir, DirFile};
use crate::file_range::FileRange;
use crate::leader_epochs::LeaderEpochs;
use crate::scan::BatchHeader;
use crate::segment::{Extent, Segment, SegmentError};
use crate::transactions::EndedTransaction;

/// Whole batches from the one that contains `from`, none that reaches beyond `until`, about
/// `max_bytes` of them; with `at_least_one` the first even if it alone is larger.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) from: Offset,
    pub(crate) until: Offset,
    pub(crate) max_bytes: usize,
    pub(crate) at_least_one: bool,
    /// Batches without records are left out, as consumers need it.
    pub(crate) omits_empty: bool,
}

/// A segment that a read may use.
#[derive(Debug)]
pub(crate) struct PlannedSegment<D: Dir> {
    pub(crate) extent: Extent,
    pub(crate) log: Arc<D::File>,
    pub(crate) index: Arc<D::File>,
}

impl<D: Dir> PlannedSegment<D> {
    /// For a read from `from` on.
    pub(crate) fn new(segment: &Segment<D>, from: Offset) -> io::Result<Self> {
        Ok(Self {
            extent: segment.extent(from.max(segment.base))?,
            log: Arc::clone(&segment.log),
            index: Arc::clone(segment.offsets.entries.file()),
        })
    }
}

/// What is to be read, and where it is.
#[derive(Debug)]
pub struct ReadPlan<D: Dir> {
    pub(crate) wanted: Wanted,
    /// The one that contains `wanted.from`, then those into which a gap may extend. Records come
    /// from only one of them.
    pub(crate) segments: Vec<PlannedSegment<D>>,
    /// For batches that this process has not written; none otherwise.
    pub(crate) epochs: LeaderEpochs,
    /// Which history of the log it is of: a truncation begins another.
    pub(crate) history: u64,
    /// Where it is told which transactions were given up, for one who asks for that.
    pub(crate) aborted: Vec<IndexExtent<D::File>>,
    /// The reader takes a [`FileRange`] too.
    pub(crate) may_stay_unread: bool,
}

/// What a read has found.
#[derive(Clone, Debug, Default)]
pub struct FoundRecords {
    /// Whole batches.
    pub batches: Bytes,
    /// Instead of `batches`, if they were left [unread](ReadPlan::unread).
    pub range: Option<FileRange>,
    /// The transactions among them that were given up, if that was asked for.
    pub aborted: Vec<EndedTransaction>,
}

/// What has been read: nobody may have it before the log has said that it is still so.
#[derive(Debug)]
pub struct Unconfirmed(pub(crate) Result<FoundRecords, SegmentError>);

impl<D: Dir> ReadPlan<D> {
    /// No more comes than this, or than the first batch has.
    #[must_use]
    pub fn most_bytes(&self) -> usize {
        let largest = self.segments.iter().map(|it| it.extent.size).max();
        self.wanted.max_bytes.min(largest.unwrap_or(0) as usize)
    }

    /// Lets [`Self::read_at_once`] find a [`FileRange`] instead of reading the batches.
    #[must_use]
    pub fn unread(mut self) -> Self {
        self.may_stay_unread = true;
        self
    }

    /// Reads it. May wait for the disk.
    #[must_use]
    pub fn read(&self) -> Unconfirmed {
        Unconfirmed(self.read_through(Arc::clone, false))
    }

    /// Reads it if all of that is in memory.
    #[must_use]
    pub fn read_at_once(&self) -> Option<Unconfirmed> {
        let in_memory = |file: &Arc<D::File>| Arc::new(InMemory(Arc::clone(file)));
        match self.read_through(in_memory, self.may_stay_unread) {
            Err(SegmentError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => None,
            read => Some(Unconfirmed(read)),
        }
    }

    /// Accesses every file through `access`.
    fn read_through<F: DirFile>(
        &self,
        access: impl Fn(&Arc<D::File>) -> Arc<F>,
        may_stay_unread: bool,
    ) -> Result<FoundRecords, SegmentError> {
        let mut found = self.read_batches(&access, may_stay_unread)?;
        if self.aborted.is_empty() {
            return Ok(found);
        }
        let last = batches(&found.batches).filter_map(Result::ok).last();
        let after_range = found.range.as_ref().map(|range| range.next);
        if let Some(until) = last.map(|last| last.next_offset()).or(after_range) {
            let indexes = self.aborted.iter().map(|it| (access(&it.file), it.count));
            let indexes: Vec<_> = indexes.collect();
            let indexes = indexes.iter().map(|(file, count)| (&**file, *count));
            found.aborted = aborted_between(indexes, self.wanted.from, until)?;
        }
        Ok(found)
    }

    fn read_batches<F: DirFile>(
        &self,
        access: impl Fn(&Arc<D::File>) -> Arc<F>,
        may_stay_unread: bool,
    ) -> Result<FoundRecords, SegmentError> {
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
            let is_sent = may_stay_unread && segment.log.can_send();
            let sender = is_sent.then(|| Arc::clone(&segment.log) as _);
            return extent.read(&*log, &first, wanted, &self.epochs, sender);
        }
        let fits = wanted.at_least_one || wanted.max_bytes >= HEADER_SIZE;
        let last = skipped.filter(|_| fits);
        Ok(FoundRecords {
            batches: last.map_or_else(Bytes::new, |last| self.end_of_gap(&last)),
            ..FoundRecords::default()
        })
    }

    /// An empty batch that moves a consumer's position to the end of a gap that no record follows.
    /// `last` is the gap's last batch; its epoch is what the consumer validates that position with.
    fn end_of_gap(&self, last: &BatchHeader) -> Bytes {
        let last = last.view();
        let epoch = self.epochs.epoch_of(&last).unwrap_or(last.leader_epoch());
        let base = last.base_offset().max(self.wanted.from);
        filler(base, last.next_offset().min(self.wanted.until), epoch).into()
    }
}

/// A file of which only that is read which is in memory.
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
