//! Sequential scanning of a log file, by batch header or by whole batch.
//!
//! Invariant: a scan only reads, and buffers at most one batch or one chunk.

use std::io;

use kuorum_protocol::Offset;
use kuorum_protocol::record::batch::claimed_size;
use kuorum_protocol::record::{BatchView, HEADER_SIZE, LENGTH_OFFSET, LOG_OVERHEAD};

use crate::disk::dir::DirFile;

/// The read size when only headers are needed.
const HEADER_CHUNK: usize = 8 * 1024;
/// The read size when whole batches are needed.
const BATCH_CHUNK: usize = 256 * 1024;
/// The number of bytes per read in a scan that bypasses the page cache. It is large because such a
/// scan only reaches the disk's full throughput with large reads.
const UNCACHED_CHUNK: usize = 2 * 1024 * 1024;

/// A batch header with the batch's position and size in its file.
#[derive(Clone, Debug)]
pub(crate) struct BatchHeader {
    /// A copy of the header, with its length field changed to that of an empty batch so that it can
    /// be parsed without the records.
    bytes: [u8; HEADER_SIZE],
    pub(crate) position: u64,
    pub(crate) size: u64,
}

impl BatchHeader {
    /// Returns a view of the header fields. The view's size, payload and CRC check do not reflect
    /// the real batch.
    pub(crate) fn view(&self) -> BatchView<'_> {
        BatchView::parse(&self.bytes).expect("a header with its own length is a batch")
    }

    /// Reads the whole batch from `file`, and returns whether its CRC is valid.
    pub(crate) fn is_intact(&self, file: &impl DirFile) -> io::Result<bool> {
        let bytes = file.read_up_to(self.size as usize, self.position)?;
        Ok(BatchView::parse(&bytes).is_ok_and(|batch| batch.crc_is_valid()))
    }
}

/// A cursor over the batches between two positions of a file.
#[derive(Debug)]
pub(crate) struct Scan<'a, F> {
    pub(super) file: &'a F,
    position: u64,
    pub(super) end: u64,
    buffer: Vec<u8>,
    buffer_at: u64,
    read_bytes: u64,
    /// The read size for the next header. Reading a whole chunk only pays off when batches are
    /// small.
    header_chunk: usize,
    /// The read size for whole batches.
    batch_chunk: usize,
    /// Beyond this position, only the bytes that are needed are read.
    read_ahead_end: u64,
    is_uncached: bool,
}

/// The result of one step of a scan.
#[derive(Debug)]
pub(crate) enum Step<T> {
    Batch(T),
    /// The bytes at this position are not a complete, valid batch.
    Bad(&'static str),
    End,
}

impl<'a, F: DirFile> Scan<'a, F> {
    pub(crate) fn new(file: &'a F, position: u64, end: u64) -> Self {
        Self {
            file,
            position,
            end,
            buffer: Vec::new(),
            buffer_at: 0,
            read_bytes: 0,
            header_chunk: HEADER_SIZE,
            batch_chunk: BATCH_CHUNK,
            read_ahead_end: end,
            is_uncached: false,
        }
    }

    /// Scans the first `size` bytes of a file without caching them, for data that will not be read
    /// again soon.
    pub(crate) fn uncached(file: &'a F, size: u64) -> Self {
        Self {
            batch_chunk: UNCACHED_CHUNK,
            is_uncached: true,
            ..Self::new(file, 0, size)
        }
    }

    /// Limits the reads of an uncached scan to `bytes`, or to one batch if that is larger.
    pub(crate) fn limit_reads(&mut self, bytes: usize) {
        self.batch_chunk = UNCACHED_CHUNK.min(bytes);
    }

    /// Announces that the scan stops about `bytes` from here, so that it reads no further ahead.
    pub(crate) fn expect_only(&mut self, bytes: u64) {
        self.read_ahead_end = self.end.min(self.position.saturating_add(bytes));
    }

    /// Returns the position of the next batch.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of bytes that have been read from the file so far.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Returns the buffered bytes from `at` on: at least `wanted`, unless the scan ends sooner.
    fn bytes(&mut self, at: u64, wanted: usize, chunk: usize) -> io::Result<&[u8]> {
        let left = (self.end - at).min(usize::MAX as u64) as usize;
        let wanted = wanted.min(left);
        let buffered =
            self.buffer_at <= at && at + wanted as u64 <= self.buffer_at + self.buffer.len() as u64;
        if !buffered {
            // Reuse the buffered bytes from `at` on and read only the rest. They may no longer be
            // in the page cache, so reading them again could cost disk I/O.
            let before = at.checked_sub(self.buffer_at).unwrap_or(u64::MAX);
            let kept = (self.buffer.len() as u64).saturating_sub(before) as usize;
            let stale = self.buffer.len() - kept;
            self.buffer.copy_within(stale.., 0);
            let ahead = self.read_ahead_end.saturating_sub(at).min(chunk as u64);
            self.buffer.resize(wanted.max(ahead as usize), 0);
            let (rest, from) = (&mut self.buffer[kept..], at + kept as u64);
            let read = match self.is_uncached {
                true => self.file.read_uncached_at(rest, from),
                false => self.file.read_full_at(rest, from),
            };
            let read = read.inspect_err(|_| self.buffer.clear())?;
            self.buffer.truncate(kept + read);
            self.buffer_at = at;
            self.read_bytes += read as u64;
        }
        Ok(&self.buffer[(at - self.buffer_at) as usize..])
    }

    fn size_here(&mut self) -> io::Result<Step<usize>> {
        let (position, end) = (self.position, self.end);
        if position >= end {
            return Ok(Step::End);
        }
        let bytes = self.bytes(position, HEADER_SIZE, self.header_chunk)?;
        if bytes.len() < HEADER_SIZE {
            return Ok(Step::Bad("the file ends inside a batch's header"));
        }
        Ok(match claimed_size(bytes) {
            Ok(size) if position + size as u64 > end => Step::Bad("the file ends inside a batch"),
            Ok(size) => {
                let is_small = size < HEADER_CHUNK / 2;
                self.header_chunk = if is_small { HEADER_CHUNK } else { HEADER_SIZE };
                Step::Batch(size)
            }
            Err(_) => Step::Bad("no batch begins here"),
        })
    }

    /// Reads the next batch's header.
    pub(crate) fn next_header(&mut self) -> io::Result<Step<BatchHeader>> {
        let size = match self.size_here()? {
            Step::Batch(size) => size,
            Step::Bad(reason) => return Ok(Step::Bad(reason)),
            Step::End => return Ok(Step::End),
        };
        let position = self.position;
        let mut header = [0; HEADER_SIZE];
        header.copy_from_slice(&self.bytes(position, HEADER_SIZE, HEADER_CHUNK)?[..HEADER_SIZE]);
        let own_length = (HEADER_SIZE - LOG_OVERHEAD) as i32;
        header[LENGTH_OFFSET..LOG_OVERHEAD].copy_from_slice(&own_length.to_be_bytes());
        self.position += size as u64;
        Ok(Step::Batch(BatchHeader {
            bytes: header,
            position,
            size: size as u64,
        }))
    }

    /// Returns the whole batch for the `header` just read, if it is a valid transaction marker. The
    /// header alone does not distinguish commit from abort.
    pub(crate) fn marker(&mut self, header: &BatchHeader) -> io::Result<Option<BatchView<'_>>> {
        let size = header.size as usize;
        if !header.view().is_control() || size > HEADER_CHUNK {
            return Ok(None);
        }
        let bytes = self.bytes(header.position, size, HEADER_CHUNK)?;
        let batch = BatchView::parse(bytes).ok();
        Ok(batch.filter(BatchView::crc_is_valid))
    }

    /// Reads the next whole batch and checks its CRC.
    pub(crate) fn next_batch(&mut self) -> io::Result<Step<BatchView<'_>>> {
        let size = match self.size_here()? {
            Step::Batch(size) => size,
            Step::Bad(reason) => return Ok(Step::Bad(reason)),
            Step::End => return Ok(Step::End),
        };
        let position = self.position;
        let bytes = self.bytes(position, size, self.batch_chunk)?;
        let valid = BatchView::parse(bytes).is_ok_and(|batch| batch.crc_is_valid());
        if !valid {
            return Ok(Step::Bad("the batch's CRC does not match its bytes"));
        }
        self.position += size as u64;
        let bytes = &self.buffer[(position - self.buffer_at) as usize..];
        Ok(Step::Batch(
            BatchView::parse(bytes).expect("the batch was already parsed"),
        ))
    }

    /// Rewinds to the batch at `position`.
    pub(crate) fn step_back(&mut self, position: u64) {
        self.position = position;
    }
}

/// A summary of the bytes after a file's last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Remainder {
    /// The number of bytes after the last valid batch, not counting trailing zeros, which are
    /// preallocated space.
    pub(crate) used: u64,
    /// Whether these bytes contain a complete, valid batch.
    pub(crate) valid_batch: bool,
}

/// Examines the bytes from `position` to `end`. Only batches with a base offset of at least
/// `expected` count as valid.
pub(crate) fn remainder<F: DirFile>(
    file: &F,
    position: u64,
    end: u64,
    expected: Offset,
) -> io::Result<Remainder> {
    let mut used = 0;
    let mut chunk = vec![0; BATCH_CHUNK];
    let mut at = position;
    while at < end {
        let wanted = chunk.len().min((end - at) as usize);
        let read = file.read_full_at(&mut chunk[..wanted], at)?;
        if read == 0 {
            break;
        }
        if let Some(last) = chunk[..read].iter().rposition(|byte| *byte != 0) {
            used = at + last as u64 + 1 - position;
        }
        at += read as u64;
    }
    let valid_batch = used > 0 && find_batch(file, position, end, expected)?;
    Ok(Remainder { used, valid_batch })
}

/// Returns whether a valid batch starts anywhere in the range.
fn find_batch<F: DirFile>(file: &F, from: u64, end: u64, expected: Offset) -> io::Result<bool> {
    let mut chunk = vec![0; BATCH_CHUNK];
    let mut at = from;
    while at + HEADER_SIZE as u64 <= end {
        let wanted = chunk.len().min((end - at) as usize);
        let read = file.read_full_at(&mut chunk[..wanted], at)?;
        if read < HEADER_SIZE {
            break;
        }
        let starts = read - HEADER_SIZE + 1;
        for start in 0..starts {
            let Ok(size) = claimed_size(&chunk[start..read]) else {
                continue;
            };
            let position = at + start as u64;
            if position + size as u64 > end {
                continue;
            }
            let mut batch = vec![0; size];
            file.read_full_at(&mut batch, position)?;
            let valid = BatchView::parse(&batch)
                .is_ok_and(|batch| batch.base_offset() >= expected && batch.crc_is_valid());
            if valid {
                return Ok(true);
            }
        }
        at += starts as u64;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::LeaderEpoch;
    use kuorum_protocol::record::filler;

    use super::*;
    use crate::{Dir, SimDir};

    #[test]
    fn a_short_scan_reads_no_more_than_its_batches() {
        let file = SimDir::new(1).create_file("a").unwrap();
        let bytes = filler(Offset(0), Offset(1), LeaderEpoch(0)).repeat(100);
        file.write_at(&bytes, 0).unwrap();
        let mut scan = Scan::uncached(&file, bytes.len() as u64);
        scan.expect_only(1_000);
        while scan.position() < 1_000 {
            assert!(matches!(scan.next_batch().unwrap(), Step::Batch(_)));
        }
        assert_eq!(scan.read_bytes(), scan.position());
    }
}
