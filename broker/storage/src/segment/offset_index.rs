//! Kafka's `.index` file, which maps offsets to byte positions in a segment. An entry holds a
//! batch's last offset, relative to the segment's base offset, and the batch's position, in 4 bytes
//! each.
//!
//! The index is only a hint, see [`crate::segment::entry_file`]. No entry is ever written for the
//! batch at position 0, so a file full of zeros can be recognized as damaged.

use std::io;
use std::sync::Arc;

use kuorum_protocol::Offset;

use crate::disk::dir::DirFile;
use crate::segment::entry_file::{EntryFile, written_entry, written_partition_point};

/// One entry: the batch whose last record is at `last` begins at byte `position`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub(crate) last: Offset,
    pub(crate) position: u64,
}

#[derive(Debug)]
pub(crate) struct OffsetIndex<F: DirFile> {
    base: Offset,
    pub(crate) entries: EntryFile<F, 8>,
}

fn relative(entry: &[u8; 8]) -> u32 {
    u32::from_be_bytes([entry[0], entry[1], entry[2], entry[3]])
}

fn position(entry: &[u8; 8]) -> u32 {
    u32::from_be_bytes([entry[4], entry[5], entry[6], entry[7]])
}

fn index_entry(base: Offset, entry: &[u8; 8]) -> IndexEntry {
    IndexEntry {
        last: base.plus(i64::from(relative(entry))),
        position: position(entry).into(),
    }
}

/// The result of searching the in-memory part of the offset index: either the entry itself, or the
/// part of the index file that still has to be searched.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Hint {
    /// The entry was found in memory. It is the last one whose batch ends at or before the
    /// requested offset.
    Known(IndexEntry),
    /// The index file has to be searched. The value is the number of entries to search, counted
    /// from the start of the file.
    Among(u64),
}

impl Hint {
    /// Completes the lookup, reading the index `file` if necessary.
    pub(crate) fn look<F: DirFile>(
        self,
        file: &F,
        base: Offset,
        offset: Offset,
    ) -> io::Result<Option<IndexEntry>> {
        let written = match self {
            Self::Known(index_entry) => return Ok(Some(index_entry)),
            Self::Among(written) => written,
        };
        let ends = |entry: &[u8; 8]| index_entry(base, entry).last <= offset;
        let after = written_partition_point(file, written, ends)?;
        let entry = after.checked_sub(1).map(|at| written_entry(file, at));
        Ok(entry.transpose()?.map(|entry| index_entry(base, &entry)))
    }
}

impl<F: DirFile> OffsetIndex<F> {
    pub(crate) fn open(file: Arc<F>, base: Offset) -> io::Result<Self> {
        Ok(Self {
            base,
            entries: EntryFile::open(file)?,
        })
    }

    /// Returns whether the entries are plausible for a log file of `log_size` bytes. With `deep`,
    /// checks every entry.
    pub(crate) fn is_plausible(&self, log_size: u64, deep: bool) -> io::Result<bool> {
        let Some(last) = self.entries.last() else {
            return Ok(true);
        };
        let first = self.entries.get(0)?;
        let ends = position(&first) > 0
            && u64::from(position(&last)) < log_size
            && (self.entries.len() == 1 || (relative(&first) < relative(&last)));
        let rises =
            |a: &[u8; 8], b: &[u8; 8]| relative(a) < relative(b) && position(a) < position(b);
        Ok(ends && (!deep || self.entries.all_rise(rises)?))
    }

    /// Starts a lookup of the last entry whose batch ends at or before `offset`. Does no I/O.
    pub(crate) fn hint(&self, offset: Offset) -> io::Result<Hint> {
        let ends = |entry: &[u8; 8]| index_entry(self.base, entry).last <= offset;
        if !self.entries.first_pending().is_some_and(ends) {
            return Ok(Hint::Among(self.entries.written()));
        }
        let after = self.entries.partition_point(ends)?;
        Ok(Hint::Known(index_entry(
            self.base,
            &self.entries.get(after - 1)?,
        )))
    }

    /// Returns the last entry whose batch ends at or before `offset`.
    pub(crate) fn lookup(&self, offset: Offset) -> io::Result<Option<IndexEntry>> {
        self.hint(offset)?
            .look(&**self.entries.file(), self.base, offset)
    }

    pub(crate) fn last(&self) -> Option<IndexEntry> {
        self.entries
            .last()
            .map(|entry| index_entry(self.base, &entry))
    }

    /// Adds an entry. The caller must roll the segment before an offset or position would overflow.
    pub(crate) fn push(&mut self, index_entry: IndexEntry) -> io::Result<()> {
        if self
            .last()
            .is_some_and(|last| last.last >= index_entry.last)
        {
            return Ok(());
        }
        let mut entry = [0; 8];
        entry[..4].copy_from_slice(&((index_entry.last.0 - self.base.0) as u32).to_be_bytes());
        entry[4..].copy_from_slice(&(index_entry.position as u32).to_be_bytes());
        self.entries.push(entry)
    }

    /// Returns the number of entries whose batches begin before byte `size`.
    pub(crate) fn count_before(&self, size: u64) -> io::Result<u64> {
        self.entries
            .partition_point(|entry| u64::from(position(entry)) < size)
    }
}
