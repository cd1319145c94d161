//! A file of fixed-size entries in ascending order, used by the offset and time indexes.
//!
//! Invariant: an index is only a hint. It is written lazily and no request waits for it. Readers
//! verify the batch that an entry points to, and recovery rebuilds missing entries. A file that
//! was deleted meanwhile reads as zeros and ignores writes.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use crate::disk::dir::DirFile;
use crate::error::ignore_missing;

/// Entries kept in memory before they are written together.
const PENDING_ENTRIES: usize = 64;
/// Once a binary search has narrowed the range to this many index entries, it reads them all in one
/// call.
const SEARCH_BLOCK: u64 = 64;

/// A file of fixed-size entries of `N` bytes each.
#[derive(Debug)]
pub(crate) struct EntryFile<F, const N: usize> {
    file: Arc<F>,
    written: u64,
    pending: Vec<[u8; N]>,
    last: Option<[u8; N]>,
    /// The entries that are still in the file after a [rewind](Self::rewind), and that recovery has
    /// not derived from the batches again yet.
    unconfirmed: VecDeque<[u8; N]>,
}

impl<F: DirFile, const N: usize> EntryFile<F, N> {
    /// Opens the entries in `file`, ignoring a partial entry at the end.
    pub(crate) fn open(file: Arc<F>) -> io::Result<Self> {
        let written = file.len()? / N as u64;
        let mut entries = Self {
            file,
            written,
            pending: Vec::new(),
            last: None,
            unconfirmed: VecDeque::new(),
        };
        entries.last = entries
            .len()
            .checked_sub(1)
            .map(|at| entries.get(at))
            .transpose()?;
        Ok(entries)
    }

    pub(crate) fn len(&self) -> u64 {
        self.written + self.pending.len() as u64
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.len() * N as u64
    }

    pub(crate) fn last(&self) -> Option<[u8; N]> {
        self.last
    }

    pub(crate) fn get(&self, at: u64) -> io::Result<[u8; N]> {
        if let Some(pending) = at.checked_sub(self.written) {
            return Ok(self.pending[pending as usize]);
        }
        written_entry(&*self.file, at)
    }

    pub(crate) fn push(&mut self, entry: [u8; N]) -> io::Result<()> {
        self.last = Some(entry);
        match self.unconfirmed.pop_front() {
            Some(stored) if stored == entry => {
                self.written += 1;
                return Ok(());
            }
            Some(_) => self.drop_unconfirmed()?,
            None => {}
        }
        self.pending.push(entry);
        if self.pending.len() >= PENDING_ENTRIES {
            self.write_pending()?;
        }
        Ok(())
    }

    pub(crate) fn write_pending(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let at = self.written * N as u64;
        ignore_missing(self.file.write_hint_at(self.pending.as_flattened(), at))?;
        self.written += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }

    /// Returns the number of leading entries that satisfy `keep`, which must be true for a prefix
    /// only.
    pub(crate) fn partition_point(&self, keep: impl Fn(&[u8; N]) -> bool) -> io::Result<u64> {
        if let Some(first) = self.pending.first()
            && keep(first)
        {
            return Ok(self.written + self.pending.partition_point(keep) as u64);
        }
        written_partition_point(&*self.file, self.written, keep)
    }

    /// Returns the number of entries in the file. Any later entries are buffered in memory.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Returns the first entry that has not been written yet.
    pub(crate) fn first_pending(&self) -> Option<&[u8; N]> {
        self.pending.first()
    }

    /// Keeps the first `count` entries.
    pub(crate) fn truncate(&mut self, count: u64) -> io::Result<()> {
        if count >= self.len() {
            return Ok(());
        }
        if count >= self.written {
            self.pending.truncate((count - self.written) as usize);
        } else {
            self.pending.clear();
            self.written = count;
        }
        ignore_missing(self.file.set_len(self.written * N as u64))?;
        self.last = count.checked_sub(1).map(|at| self.get(at)).transpose()?;
        match self.file.has_failed_reads() {
            // A failed read returns filler bytes, so `self.last` may now be garbage. New entries
            // would then seem out of order and be refused. Empty the file to prevent that.
            true => self.truncate(0),
            false => Ok(()),
        }
    }

    /// Like [`Self::truncate`] for a file that was just opened, but leaves the file unchanged for as
    /// long as the same entries are pushed again. Call [`Self::drop_unconfirmed`] after the last one.
    pub(crate) fn rewind(&mut self, count: u64) -> io::Result<()> {
        if count >= self.written {
            return Ok(());
        }
        let mut later = vec![[0; N]; (self.written - count) as usize];
        let read = self
            .file
            .read_full_at(later.as_flattened_mut(), count * N as u64);
        ignore_missing(read.map(drop))?;
        let last = count.checked_sub(1).map(|at| self.get(at)).transpose()?;
        if self.file.has_failed_reads() {
            // A failed read returns filler bytes, which must not count as entries.
            return self.truncate(0);
        }
        (self.written, self.last, self.unconfirmed) = (count, last, later.into());
        Ok(())
    }

    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Removes from the file whatever follows the written entries.
    pub(crate) fn drop_unconfirmed(&mut self) -> io::Result<()> {
        self.unconfirmed = VecDeque::new();
        let size = self.written * N as u64;
        ignore_missing(self.file.len().and_then(|len| match len > size {
            true => self.file.set_len(size),
            false => Ok(()),
        }))
    }

    /// Returns whether `rises` holds for every pair of adjacent entries. Reads the whole file.
    pub(crate) fn all_rise(&self, rises: impl Fn(&[u8; N], &[u8; N]) -> bool) -> io::Result<bool> {
        let mut entries = vec![[0; N]; self.written as usize];
        self.file.read_full_at(entries.as_flattened_mut(), 0)?;
        entries.extend_from_slice(&self.pending);
        Ok(entries.windows(2).all(|pair| rises(&pair[0], &pair[1])))
    }

    /// Writes the buffered entries, drops any partial entry and syncs the file.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        self.write_pending()?;
        ignore_missing(self.file.set_len(self.written * N as u64))?;
        self.file.sync_data()
    }

    pub(crate) fn file(&self) -> &Arc<F> {
        &self.file
    }
}

/// Returns how many of a file's first `written` entries satisfy `keep`, which must be true for a
/// prefix only.
pub(crate) fn written_partition_point<F: DirFile, const N: usize>(
    file: &F,
    written: u64,
    keep: impl Fn(&[u8; N]) -> bool,
) -> io::Result<u64> {
    let (mut low, mut high) = (0, written);
    while high - low > SEARCH_BLOCK {
        let middle = low + (high - low) / 2;
        if keep(&written_entry(file, middle)?) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    let mut block = vec![[0; N]; (high - low) as usize];
    ignore_missing(
        file.read_full_at(block.as_flattened_mut(), low * N as u64)
            .map(drop),
    )?;
    Ok(low + block.partition_point(keep) as u64)
}

/// Reads the entry at index `at`.
pub(crate) fn written_entry<F: DirFile, const N: usize>(file: &F, at: u64) -> io::Result<[u8; N]> {
    let mut entry = [0; N];
    ignore_missing(file.read_full_at(&mut entry, at * N as u64).map(drop))?;
    Ok(entry)
}
