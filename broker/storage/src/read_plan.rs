//! A read in three steps: under the log's lock it is decided, from memory alone, what is to be
//! read; without the lock it is read; and under the lock again the log says whether that is still
//! what it has ([`Log::finish_read`]).
//! Law: carrying out a plan touches the log's files and nothing else of it.
//!
//! [`Log::finish_read`]: crate::Log::finish_read

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::record::batches;
use kuorum_protocol::{Offset, Timestamp};

use crate::aborted_index::{IndexExtent, aborted_between};
use crate::dir::{Dir, DirFile};
use crate::file_range::FileRange;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::{Extent, SegmentError};
use crate::transactions::EndedTransaction;

/// Whole batches from the one that contains `from`, none that reaches beyond `until`, about
/// `max_bytes` of them; with `at_least_one` the first even if it alone is larger.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) from: Offset,
    pub(crate) until: Offset,
    pub(crate) max_bytes: usize,
    pub(crate) at_least_one: bool,
}

/// What is to be read, and where it is.
#[derive(Debug)]
pub struct ReadPlan<D: Dir> {
    pub(crate) wanted: Wanted,
    pub(crate) extent: Extent,
    pub(crate) log: Arc<D::File>,
    pub(crate) index: Arc<D::File>,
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
        self.wanted.max_bytes.min(self.extent.size as usize)
    }

    /// Lets [`Self::read_at_once`] find a [`FileRange`] instead of reading the batches.
    #[must_use]
    pub fn unread(mut self) -> Self {
        self.may_stay_unread = self.log.can_send();
        self
    }

    /// Reads it. May wait for the disk.
    #[must_use]
    pub fn read(&self) -> Unconfirmed {
        let indexes = self.aborted.iter().map(|extent| &*extent.file);
        Unconfirmed(self.read_from(&*self.log, &*self.index, indexes, None))
    }

    /// Reads it if all of that is in memory.
    #[must_use]
    pub fn read_at_once(&self) -> Option<Unconfirmed> {
        let in_memory = |file: &Arc<D::File>| InMemory(Arc::clone(file));
        let (log, index) = (in_memory(&self.log), in_memory(&self.index));
        let indexes = self.aborted.iter().map(|extent| in_memory(&extent.file));
        let indexes: Vec<_> = indexes.collect();
        let sender = self.may_stay_unread.then(|| Arc::clone(&self.log) as _);
        match self.read_from(&log, &index, indexes.iter(), sender) {
            Err(SegmentError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => None,
            read => Some(Unconfirmed(read)),
        }
    }

    /// Of the files that tell of aborted transactions there are as many `indexes`.
    fn read_from<'a, F: DirFile>(
        &self,
        log: &F,
        index: &F,
        indexes: impl Iterator<Item = &'a F>,
        sender: Option<Arc<dyn DirFile>>,
    ) -> Result<FoundRecords, SegmentError> {
        let mut found = self
            .extent
            .read(log, index, &self.wanted, &self.epochs, sender)?;
        if self.aborted.is_empty() {
            return Ok(found);
        }
        let last = batches(&found.batches).filter_map(Result::ok).last();
        let after_range = found.range.as_ref().map(|range| range.next);
        if let Some(until) = last.map(|last| last.next_offset()).or(after_range) {
            let counts = self.aborted.iter().map(|extent| extent.count);
            found.aborted = aborted_between(indexes.zip(counts), self.wanted.from, until)?;
        }
        Ok(found)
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
