//! Kafka's `.txnindex` files, which list aborted transactions so that `read_committed` consumers
//! can skip their records. An entry is (version 0, producer id, first offset, marker offset, last
//! stable offset).
//!
//! A file is named after the segment that its first marker was written to. It may outlive that
//! segment, because compaction merges segments.
//!
//! Invariant: an entry is written before its marker becomes visible in the log, and is synced with
//! it. Marker offsets never decrease, within or across files.

use std::io;
use std::sync::Arc;

use kuorum_protocol::{Offset, ProducerId};

use crate::checkpoint::write_atomically;
use crate::disk::dir::{Dir, DirFile, Entry};
use crate::producer_state::transactions::EndedTransaction;
use crate::segment::entry_file::{written_entry, written_partition_point};
use crate::segment::{SegmentError, file_name, parse_name};

pub(crate) const TXN_INDEX: &str = "txnindex";

const ENTRY_SIZE: usize = 34;
/// The number of entries per read.
const BLOCK: u64 = 128;

type RawEntry = [u8; ENTRY_SIZE];

fn written(aborted: &EndedTransaction) -> RawEntry {
    let mut entry = [0; ENTRY_SIZE];
    let numbers = [
        aborted.producer_id.0,
        aborted.first.0,
        aborted.marker.0,
        aborted.stable.0,
    ];
    for (field, number) in entry[2..].chunks_exact_mut(8).zip(numbers) {
        field.copy_from_slice(&number.to_be_bytes());
    }
    entry
}

fn number(entry: &RawEntry, at: usize) -> i64 {
    let begin = 2 + at * 8;
    let bytes = entry[begin..begin + 8].try_into();
    i64::from_be_bytes(bytes.expect("the slice has eight bytes"))
}

fn marker(entry: &RawEntry) -> Offset {
    Offset(number(entry, 2))
}

/// Decodes an entry. Returns `None` if it is corrupt.
fn read(entry: &RawEntry) -> Option<EndedTransaction> {
    let aborted = EndedTransaction {
        producer_id: ProducerId(number(entry, 0)),
        first: Offset(number(entry, 1)),
        marker: marker(entry),
        stable: Offset(number(entry, 3)),
        committed: false,
    };
    let is_sound = entry[..2] == [0, 0]
        && aborted.first < aborted.marker
        && aborted.stable <= aborted.marker.plus(1);
    is_sound.then_some(aborted)
}

/// One aborted transaction index file, with at least one entry.
#[derive(Debug)]
struct IndexFile<F> {
    base: Offset,
    file: Arc<F>,
    count: u64,
    last: EndedTransaction,
}

/// The aborted transaction index files of one log.
#[derive(Debug)]
pub(crate) struct AbortedIndex<D: Dir> {
    files: Vec<IndexFile<D::File>>,
}

/// The first `count` entries of an index file. Written entries do not change, so they can be read
/// without the log's lock.
#[derive(Debug)]
pub(crate) struct IndexExtent<F> {
    pub(crate) file: Arc<F>,
    pub(crate) count: u64,
}

impl<D: Dir> AbortedIndex<D> {
    /// Opens the index files among the directory `entries`. A file whose last entry is missing or
    /// corrupt is deleted. If any file is deleted, also returns the offset from which index entries
    /// may be missing.
    pub(crate) fn open(dir: &D, entries: &[Entry]) -> io::Result<(Self, Option<Offset>)> {
        let (mut files, mut lost_from) = (Vec::new(), None);
        for entry in entries {
            let Some((base, TXN_INDEX)) = parse_name(&entry.name) else {
                continue;
            };
            let file = Arc::new(dir.open(&entry.name)?);
            let count = file.len()? / ENTRY_SIZE as u64;
            let last = count.checked_sub(1).map(|at| written_entry(&*file, at));
            match last.transpose()?.as_ref().and_then(read) {
                Some(last) => files.push(IndexFile {
                    base,
                    file,
                    count,
                    last,
                }),
                None => {
                    lost_from = lost_from.or(Some(base));
                    dir.remove(&entry.name)?;
                }
            }
        }
        Ok((Self { files }, lost_from))
    }

    /// Returns the base offsets of the files.
    pub(crate) fn bases(&self) -> Vec<Offset> {
        self.files.iter().map(|file| file.base).collect()
    }

    /// Repairs and syncs the index of aborted transactions after a possible power loss.
    ///
    /// `ended` lists all transactions that ended since the index was last known to be complete.
    /// `end` is the log end offset. `segment_of` maps a transaction marker's offset to the base
    /// offset of its segment, or to `None` if the marker is no longer in the log.
    pub(crate) fn restore<'a>(
        &mut self,
        dir: &D,
        ended: impl Iterator<Item = &'a EndedTransaction>,
        end: Offset,
        segment_of: impl Fn(Offset) -> io::Result<Option<Offset>>,
    ) -> io::Result<()> {
        let mut ended = ended.peekable();
        let known = ended.peek().map_or(end, |first| first.marker.min(end));
        self.truncate(dir, known)?;
        let mut is_new = false;
        for aborted in ended.filter(|ended| !ended.committed) {
            if let Some(segment) = segment_of(aborted.marker)? {
                is_new |= self.push(dir, segment, aborted)?.1;
            }
        }
        for file in self.files.iter().rev() {
            if file.last.marker < known {
                break;
            }
            file.file.sync_data()?;
        }
        match is_new {
            true => dir.sync(),
            false => Ok(()),
        }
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
            let at = newest.count * ENTRY_SIZE as u64;
            newest.file.write_at(&entry, at)?;
            newest.count += 1;
            newest.last = *aborted;
            return Ok((Arc::clone(&newest.file), false));
        }
        let file = Arc::new(dir.create_file(&file_name(segment, TXN_INDEX))?);
        file.write_at(&entry, 0)?;
        self.files.push(IndexFile {
            base: segment,
            file: Arc::clone(&file),
            count: 1,
            last: *aborted,
        });
        Ok((file, true))
    }

    /// Durably removes the entries whose markers are at or above `end`.
    pub(crate) fn truncate(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        let mut is_fewer = false;
        while let Some(newest) = self.files.last_mut()
            && newest.last.marker >= end
        {
            let keep =
                written_partition_point(&*newest.file, newest.count, |entry| marker(entry) < end)?;
            let last = keep.checked_sub(1);
            let last = last
                .map(|at| written_entry(&*newest.file, at))
                .transpose()?;
            match last.as_ref().and_then(read) {
                Some(last) => {
                    newest.file.set_len(keep * ENTRY_SIZE as u64)?;
                    newest.file.sync_data()?;
                    (newest.count, newest.last) = (keep, last);
                }
                None => {
                    dir.remove(&file_name(newest.base, TXN_INDEX))?;
                    self.files.pop();
                    is_fewer = true;
                }
            }
        }
        match is_fewer {
            true => dir.sync(),
            false => Ok(()),
        }
    }

    /// Deletes the aborted transaction index files in which every transaction's abort marker is
    /// below offset `start`.
    pub(crate) fn forget_below(&mut self, dir: &D, start: Offset) -> io::Result<()> {
        for file in self.take_below(start).files {
            dir.remove(&file_name(file.base, TXN_INDEX))?;
        }
        Ok(())
    }

    /// Splits off the files that [`Self::forget_below`] would delete. Does no I/O.
    pub(crate) fn take_below(&mut self, start: Offset) -> Self {
        let gone = self.files.partition_point(|file| file.last.marker < start);
        let files = self.files.drain(..gone).collect();
        Self { files }
    }

    /// Returns second handles to the files that are named after a segment below `end`. If the
    /// active segment is not one of those, the files get no more entries, and so can be rewritten
    /// without the log's lock.
    pub(crate) fn share_below(&self, end: Offset) -> Self {
        let below = self.files.iter().take_while(|file| file.base < end);
        let shared = below.map(|file| IndexFile {
            file: Arc::clone(&file.file),
            ..*file
        });
        let files = shared.collect();
        Self { files }
    }

    /// Puts back the files from [`Self::share_below`], and returns the handles that they replace.
    pub(crate) fn replace_below(&mut self, end: Offset, rewritten: Self) -> Self {
        let count = self.files.partition_point(|file| file.base < end);
        let files = self.files.splice(..count, rewritten.files).collect();
        Self { files }
    }

    /// Removes the aborted transactions whose abort markers are at the offsets in `markers`, which
    /// must be in ascending order.
    pub(crate) fn forget(&mut self, dir: &D, markers: &[Offset]) -> io::Result<()> {
        for mut file in std::mem::take(&mut self.files) {
            let known = file.base..=file.last.marker;
            let mut entries = match markers.iter().any(|marker| known.contains(marker)) {
                true => vec![[0; ENTRY_SIZE]; file.count as usize],
                false => Vec::new(),
            };
            file.file.read_full_at(entries.as_flattened_mut(), 0)?;
            let all = entries.len();
            entries.retain(|entry| markers.binary_search(&marker(entry)).is_err());
            let name = file_name(file.base, TXN_INDEX);
            if entries.len() < all {
                file.file.retire();
                let Some(last) = entries.last().and_then(read) else {
                    dir.remove(&name)?;
                    continue;
                };
                write_atomically(dir, &name, entries.as_flattened())?;
                file = IndexFile {
                    base: file.base,
                    file: Arc::new(dir.open(&name)?),
                    count: entries.len() as u64,
                    last,
                };
            }
            self.files.push(file);
        }
        Ok(())
    }

    /// Returns the files that may list transactions overlapping `from..until`. Does no I/O.
    pub(crate) fn extents(&self, from: Offset, until: Offset) -> Vec<IndexExtent<D::File>> {
        let first = self.files.partition_point(|file| file.last.marker < from);
        let mut extents = Vec::new();
        for file in &self.files[first..] {
            extents.push(IndexExtent {
                file: Arc::clone(&file.file),
                count: file.count,
            });
            if file.last.stable >= until {
                break;
            }
        }
        extents
    }
}

/// Returns the aborted transactions that overlap `from..until`, in marker order. `files` yields
/// each index file with its entry count.
pub(crate) fn aborted_between<'a, F: DirFile>(
    files: impl Iterator<Item = (&'a F, u64)>,
    from: Offset,
    until: Offset,
) -> Result<Vec<EndedTransaction>, SegmentError> {
    let mut found = Vec::new();
    for (file, count) in files {
        let mut at = written_partition_point(file, count, |entry| marker(entry) < from)?;
        while at < count {
            let mut block = vec![[0; ENTRY_SIZE]; BLOCK.min(count - at) as usize];
            file.read_full_at(block.as_flattened_mut(), at * ENTRY_SIZE as u64)?;
            for entry in &block {
                let aborted = read(entry).ok_or(SegmentError::Corrupt(from))?;
                if aborted.first < until {
                    found.push(aborted);
                }
                if aborted.stable >= until {
                    return Ok(found);
                }
            }
            at += BLOCK;
        }
    }
    Ok(found)
}
