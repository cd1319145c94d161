//! Kafka's `.timeindex` file, which maps timestamps to offsets in a segment. An entry is a
//! timestamp (8 bytes) and an offset relative to the base (4 bytes). No record before an entry's
//! offset has a higher timestamp than the entry.
//!
//! The index is only a hint, see [`crate::segment::entry_file`].

use std::io;
use std::sync::Arc;

use kuorum_protocol::{Offset, Timestamp};

use crate::disk::dir::DirFile;
use crate::segment::entry_file::EntryFile;

#[derive(Debug)]
pub(crate) struct TimeIndex<F: DirFile> {
    base: Offset,
    pub(crate) entries: EntryFile<F, 12>,
}

fn timestamp(entry: &[u8; 12]) -> i64 {
    i64::from_be_bytes(entry[..8].try_into().expect("eight bytes of twelve"))
}

fn relative(entry: &[u8; 12]) -> u32 {
    u32::from_be_bytes(
        entry[8..]
            .try_into()
            .expect("the last four bytes of twelve"),
    )
}

impl<F: DirFile> TimeIndex<F> {
    pub(crate) fn open(file: Arc<F>, base: Offset) -> io::Result<Self> {
        Ok(Self {
            base,
            entries: EntryFile::open(file)?,
        })
    }

    fn point(&self, entry: &[u8; 12]) -> (Timestamp, Offset) {
        (
            Timestamp(timestamp(entry)),
            self.base.plus(i64::from(relative(entry))),
        )
    }

    /// Returns whether the entries are plausible. With `deep`, checks every entry.
    pub(crate) fn is_plausible(&self, deep: bool) -> io::Result<bool> {
        let Some(last) = self.entries.last() else {
            return Ok(true);
        };
        let first = self.entries.get(0)?;
        let ends =
            last != [0; 12] && (self.entries.len() == 1 || timestamp(&first) < timestamp(&last));
        let rises =
            |a: &[u8; 12], b: &[u8; 12]| timestamp(a) < timestamp(b) && relative(a) <= relative(b);
        Ok(ends && (!deep || self.entries.all_rise(rises)?))
    }

    /// Returns the last entry whose timestamp is below `wanted`. A search for `wanted` can skip all
    /// records up to that entry's offset.
    pub(crate) fn last_before(&self, wanted: Timestamp) -> io::Result<Option<(Timestamp, Offset)>> {
        let after = self
            .entries
            .partition_point(|entry| timestamp(entry) < wanted.0)?;
        after
            .checked_sub(1)
            .map(|at| Ok(self.point(&self.entries.get(at)?)))
            .transpose()
    }

    /// Returns the last entry below `offset` and the entry after it, if they exist.
    pub(crate) fn around(&self, offset: Offset) -> io::Result<Vec<(Timestamp, Offset)>> {
        let after = self.count_before(offset)?;
        let both = after.saturating_sub(1)..self.entries.len().min(after + 1);
        both.map(|at| Ok(self.point(&self.entries.get(at)?)))
            .collect()
    }

    pub(crate) fn last(&self) -> Option<(Timestamp, Offset)> {
        self.entries.last().map(|entry| self.point(&entry))
    }

    /// Adds an entry if its timestamp is higher than that of the last entry.
    pub(crate) fn push(&mut self, at: Timestamp, offset: Offset) -> io::Result<()> {
        if self
            .last()
            .is_some_and(|(last, last_offset)| last >= at || last_offset > offset)
        {
            return Ok(());
        }
        let mut entry = [0; 12];
        entry[..8].copy_from_slice(&at.0.to_be_bytes());
        entry[8..].copy_from_slice(&((offset.0 - self.base.0) as u32).to_be_bytes());
        self.entries.push(entry)
    }

    /// Returns the number of entries whose offsets are below `end`.
    pub(crate) fn count_before(&self, end: Offset) -> io::Result<u64> {
        self.entries
            .partition_point(|entry| self.point(entry).1 < end)
    }
}
