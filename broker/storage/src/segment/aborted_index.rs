//! Kafka's `.txnindex` files, which list aborted transactions so that `read_committed` consumers
//! can skip their records. An entry is (version 0, producer id, first offset, marker offset, last
//! stable offset).
//!
//! A file is named after the segment that its first marker was written to. It may outlive that
//! segment, because compaction merges segments.
//!
//! The format has no checksum. Only recovery, which checks the files, reads them. Afterwards the
//! entries come from memory.
//!
//! Invariant: an entry is written before its marker becomes visible in the log, and is synced with
//! it. Marker offsets never decrease, within or across files.

use std::io;
use std::sync::Arc;

use kuorum_protocol::crc::crc32c_concat;
use kuorum_protocol::{Offset, ProducerId};

use crate::checkpoint::write_atomically;
use crate::disk::dir::{Dir, DirFile};
use crate::error::ignore_missing;
use crate::producer_state::transactions::EndedTransaction;
use crate::segment::file_name;

pub(crate) const TXN_INDEX: &str = "txnindex";

const ENTRY_SIZE: usize = 34;

type RawEntry = [u8; ENTRY_SIZE];

fn written(aborted: &EndedTransaction) -> RawEntry {
    let mut entry = [0; ENTRY_SIZE];
    let numbers = [
        aborted.producer_id.0,
        aborted.first.0,
        aborted.marker.0,
        aborted.stable.0,
    ];
    for (field, number) in entry[2..].as_chunks_mut().0.iter_mut().zip(numbers) {
        *field = number.to_be_bytes();
    }
    entry
}

fn number(entry: &RawEntry, at: usize) -> i64 {
    let begin = 2 + at * 8;
    let bytes = entry[begin..begin + 8].try_into();
    i64::from_be_bytes(bytes.expect("the slice has eight bytes"))
}

/// Decodes an entry. Returns `None` if it is corrupt.
fn read(entry: &RawEntry) -> Option<EndedTransaction> {
    let aborted = EndedTransaction {
        producer_id: ProducerId(number(entry, 0)),
        first: Offset(number(entry, 1)),
        marker: Offset(number(entry, 2)),
        stable: Offset(number(entry, 3)),
        committed: false,
    };
    let is_sound = entry[..2] == [0, 0]
        && aborted.first < aborted.marker
        && aborted.stable.0 <= aborted.marker.0.saturating_add(1);
    is_sound.then_some(aborted)
}

/// Returns the contents of a file with `entries`.
pub(crate) fn encode(entries: &[EndedTransaction]) -> Vec<u8> {
    entries.iter().flat_map(written).collect()
}

/// Decodes a file's entries, with `None` for each that is malformed or incomplete.
pub(crate) fn decode(bytes: &[u8]) -> impl Iterator<Item = Option<EndedTransaction>> {
    bytes
        .chunks(ENTRY_SIZE)
        .map(|entry| read(entry.try_into().ok()?))
}

/// Extends the checksum `before`, which is 0 for an empty file, by `entries`.
pub(crate) fn checksum(before: u32, entries: &[EndedTransaction]) -> u32 {
    let extend = |sum: u32, entry| crc32c_concat(&sum.to_be_bytes(), &written(entry));
    entries.iter().fold(before, extend)
}

/// The entries of one index file, which can be read without the log's lock.
pub(crate) type IndexExtent = Arc<Vec<EndedTransaction>>;

/// One aborted transaction index file, with at least one entry.
#[derive(Debug)]
struct IndexFile<F> {
    base: Offset,
    file: Arc<F>,
    entries: IndexExtent,
    checksum: u32,
}

impl<F> IndexFile<F> {
    fn new(base: Offset, file: F, entries: Vec<EndedTransaction>) -> Self {
        Self {
            base,
            file: Arc::new(file),
            checksum: checksum(0, &entries),
            entries: Arc::new(entries),
        }
    }

    /// Durably replaces the file named after `base`.
    fn write(
        dir: &impl Dir<File = F>,
        base: Offset,
        entries: Vec<EndedTransaction>,
    ) -> io::Result<Self> {
        let name = file_name(base, TXN_INDEX);
        write_atomically(dir, &name, &encode(&entries))?;
        Ok(Self::new(base, dir.open(&name)?, entries))
    }

    fn last(&self) -> &EndedTransaction {
        self.entries.last().expect("an index file has an entry")
    }
}

/// The aborted transaction index files of one log.
#[derive(Debug)]
pub(crate) struct AbortedIndex<D: Dir> {
    files: Vec<IndexFile<D::File>>,
    /// Whether producer snapshots hold the files' checksums.
    pub(crate) has_checksums: bool,
}

impl<D: Dir> AbortedIndex<D> {
    /// Opens the files with the given base offsets, which must hold the given entries.
    pub(crate) fn open(
        dir: &D,
        files: impl IntoIterator<Item = (Offset, Vec<EndedTransaction>)>,
        has_checksums: bool,
    ) -> io::Result<Self> {
        let open = |(base, entries)| {
            let file = dir.open(&file_name(base, TXN_INDEX))?;
            Ok(IndexFile::new(base, file, entries))
        };
        let files = files.into_iter().map(open).collect::<io::Result<_>>()?;
        Ok(Self {
            files,
            has_checksums,
        })
    }

    /// Returns the base offsets of the files.
    pub(crate) fn bases(&self) -> Vec<Offset> {
        self.files.iter().map(|file| file.base).collect()
    }

    /// Returns the checksums that a producer snapshot holds: those of all files, or none.
    pub(crate) fn checksums(&self) -> Vec<u32> {
        let files = self.files.iter().filter(|_| self.has_checksums);
        files.map(|file| file.checksum).collect()
    }

    /// Adds a transaction whose marker goes into `segment`. Returns the file, which the caller must
    /// sync with the log, and whether it was newly created.
    pub(crate) fn push(
        &mut self,
        dir: &D,
        segment: Offset,
        aborted: &EndedTransaction,
    ) -> io::Result<(Arc<D::File>, bool)> {
        let entry = written(aborted);
        let newest = self.files.last_mut();
        if let Some(newest) = newest.filter(|newest| newest.base >= segment) {
            let at = (newest.entries.len() * ENTRY_SIZE) as u64;
            // If the file was deleted, the next start rebuilds it.
            ignore_missing(newest.file.write_at(&entry, at))?;
            newest.checksum = checksum(newest.checksum, &[*aborted]);
            Arc::make_mut(&mut newest.entries).push(*aborted);
            return Ok((Arc::clone(&newest.file), false));
        }
        let file = dir.create_file(&file_name(segment, TXN_INDEX))?;
        file.write_at(&entry, 0)?;
        let new = IndexFile::new(segment, file, vec![*aborted]);
        let file = Arc::clone(&new.file);
        self.files.push(new);
        Ok((file, true))
    }

    /// Durably removes the entries whose markers are at or above `end`.
    pub(crate) fn truncate(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        while let Some(newest) = self.files.pop_if(|file| file.last().marker >= end) {
            let count = newest.entries.partition_point(|entry| entry.marker < end);
            if count == 0 {
                ignore_missing(dir.remove(&file_name(newest.base, TXN_INDEX)))?;
                dir.sync()?;
                continue;
            }
            ignore_missing(newest.file.set_len((count * ENTRY_SIZE) as u64))?;
            newest.file.sync_data()?;
            let entries = Arc::new(newest.entries[..count].to_vec());
            self.files.push(IndexFile {
                checksum: checksum(0, &entries),
                entries,
                ..newest
            });
        }
        Ok(())
    }

    /// Deletes the aborted transaction index files in which every transaction's abort marker is
    /// below offset `start`.
    pub(crate) fn forget_below(&mut self, dir: &D, start: Offset) -> io::Result<()> {
        for file in self.take_below(start).files {
            ignore_missing(dir.remove(&file_name(file.base, TXN_INDEX)))?;
        }
        Ok(())
    }

    /// Splits off the files that [`Self::forget_below`] would delete. Does no I/O.
    pub(crate) fn take_below(&mut self, start: Offset) -> Self {
        let gone = self
            .files
            .partition_point(|file| file.last().marker < start);
        let files = self.files.drain(..gone).collect();
        Self { files, ..*self }
    }

    /// Returns second handles to the files that are named after a segment below `end`. If the
    /// active segment is not one of those, the files get no more entries, and so can be rewritten
    /// without the log's lock.
    pub(crate) fn share_below(&self, end: Offset) -> Self {
        let below = self.files.iter().take_while(|file| file.base < end);
        let shared = below.map(|file| IndexFile {
            file: Arc::clone(&file.file),
            entries: Arc::clone(&file.entries),
            ..*file
        });
        let files = shared.collect();
        Self { files, ..*self }
    }

    /// Puts back the files from [`Self::share_below`], and returns the handles that they replace.
    pub(crate) fn replace_below(&mut self, end: Offset, rewritten: Self) -> Self {
        let count = self.files.partition_point(|file| file.base < end);
        let files = self.files.splice(..count, rewritten.files).collect();
        Self { files, ..*self }
    }

    /// Removes the aborted transactions whose abort markers are at the offsets in `markers`, which
    /// must be in ascending order.
    pub(crate) fn forget(&mut self, dir: &D, markers: &[Offset]) -> io::Result<()> {
        let stays = |entry: &EndedTransaction| markers.binary_search(&entry.marker).is_err();
        for file in std::mem::take(&mut self.files) {
            let entries: Vec<_> = file.entries.iter().copied().filter(stays).collect();
            if entries.len() == file.entries.len() {
                self.files.push(file);
            } else if entries.is_empty() {
                ignore_missing(dir.remove(&file_name(file.base, TXN_INDEX)))?;
            } else {
                self.files.push(IndexFile::write(dir, file.base, entries)?);
            }
        }
        Ok(())
    }

    /// Returns the entries of the files that may list transactions overlapping `from..until`.
    pub(crate) fn extents(&self, from: Offset, until: Offset) -> Vec<IndexExtent> {
        let first = self.files.partition_point(|file| file.last().marker < from);
        let mut extents = Vec::new();
        for file in &self.files[first..] {
            extents.push(Arc::clone(&file.entries));
            if file.last().stable >= until {
                break;
            }
        }
        extents
    }
}

/// Returns the aborted transactions that overlap `from..until`, in marker order.
pub(crate) fn aborted_between(
    extents: &[IndexExtent],
    from: Offset,
    until: Offset,
) -> Vec<EndedTransaction> {
    let mut found = Vec::new();
    for entries in extents {
        for aborted in &entries[entries.partition_point(|entry| entry.marker < from)..] {
            if aborted.first < until {
                found.push(*aborted);
            }
            if aborted.stable >= until {
                return found;
            }
        }
    }
    found
}
