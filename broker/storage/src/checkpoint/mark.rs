//! Small files, called marks, that are stored beside a log's segments and each hold one offset. One
//! holds the log start offset. The other holds the offset to which the log was truncated since its
//! recovery point was last checkpointed.
//!
//! Invariant: a CRC detects damage to such a file, whichever version of Kuorum wrote it. The caller
//! decides how to handle a damaged file.

use std::io;

use kuorum_protocol::Offset;
use kuorum_protocol::crc::crc32c;

use crate::checkpoint::write_atomically;
use crate::disk::bad_blocks::ensure_readable;
use crate::disk::dir::{Dir, DirFile};

const VERSION: u16 = 1;

/// One kind of mark (a small file that stores a single offset), with its file name and magic bytes.
#[derive(Debug)]
pub(crate) struct Mark {
    pub(crate) name: &'static str,
    magic: &'static [u8; 4],
}

/// The truncation floor, which overrides a stale recovery-point checkpoint. The log was truncated
/// to this offset after the checkpoint was written, so nothing at or above it counts as flushed.
pub(crate) const FLOOR: Mark = Mark {
    name: "truncation-floor",
    magic: b"KUTF",
};

/// The file that stores the log start offset. It is updated before the segments below the new start
/// are deleted, so if the first segment begins above the stored offset, a segment has been lost.
pub(crate) const START: Mark = Mark {
    name: "log-start",
    magic: b"KULS",
};

/// The result of reading a mark, which is a small file that stores a single offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marked {
    /// There is no such file.
    Absent,
    /// The file is corrupt.
    Damaged,
    /// The disk failed to read the file.
    Unreadable,
    /// A newer version of Kuorum wrote the file.
    Newer {
        version: u16,
        known: u16,
    },
    At(Offset),
}

impl Mark {
    fn bytes(&self, offset: Offset) -> Vec<u8> {
        let mut bytes = self.magic.to_vec();
        bytes.extend_from_slice(&VERSION.to_be_bytes());
        bytes.extend_from_slice(&offset.0.to_be_bytes());
        bytes.extend_from_slice(&crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// Atomically and durably replaces this file with one that stores `offset`.
    pub(crate) fn write<D: Dir>(&self, dir: &D, offset: Offset) -> io::Result<()> {
        write_atomically(dir, self.name, &self.bytes(offset))
    }

    /// Writes this file without syncing it, for use when no valid one exists. A crash may leave it
    /// damaged or absent until both the file and the directory are synced.
    pub(crate) fn create<D: Dir>(&self, dir: &D, offset: Offset) -> io::Result<()> {
        dir.create_file(self.name)?.write_at(&self.bytes(offset), 0)
    }

    pub(crate) fn read<D: Dir>(&self, dir: &D) -> io::Result<Marked> {
        let Some(bytes) = dir.read_file(self.name)? else {
            return Ok(Marked::Absent);
        };
        if ensure_readable(&bytes).is_err() {
            return Ok(Marked::Unreadable);
        }
        let Some((content, crc)) = bytes.split_last_chunk::<4>() else {
            return Ok(Marked::Damaged);
        };
        let sound = u32::from_be_bytes(*crc) == crc32c(content);
        if !sound || content.len() < 6 || content[..4] != *self.magic {
            return Ok(Marked::Damaged);
        }
        let version = u16::from_be_bytes([content[4], content[5]]);
        if version > VERSION {
            return Ok(Marked::Newer {
                version,
                known: VERSION,
            });
        }
        let offset = content[6..].first_chunk::<8>();
        Ok(offset.map_or(Marked::Damaged, |bytes| {
            Marked::At(Offset(i64::from_be_bytes(*bytes)))
        }))
    }

    pub(crate) fn remove<D: Dir>(&self, dir: &D) -> io::Result<()> {
        match dir.remove(self.name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// The log start offset. It is persisted in the `log-start` file before anything below it is
/// deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Start {
    /// The first offset that may be read.
    pub(crate) at: Offset,
    /// The log start offset as stored in the `log-start` file. It is lower than the current log
    /// start offset, `at`, if that has since been raised only in memory.
    pub(crate) marked: Offset,
}

impl Start {
    /// Durably sets the log start to `to`. `outlasts` says whether the existing `log-start` file is
    /// known to survive a power loss. If it is not, the file is rewritten even if it already holds
    /// `to`.
    pub(crate) fn settle<D: Dir>(&mut self, dir: &D, to: Offset, outlasts: bool) -> io::Result<()> {
        if !self.is_settled_at(to, outlasts) {
            START.write(dir, to)?;
            self.marked = to;
        }
        self.at = to;
        Ok(())
    }

    /// Returns whether the `log-start` file durably holds `to`. `outlasts` is as for `settle`.
    pub(crate) fn is_settled_at(&self, to: Offset, outlasts: bool) -> bool {
        self.marked == to && outlasts
    }
}
