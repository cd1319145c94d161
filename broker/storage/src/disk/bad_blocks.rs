//! Reads around blocks that the disk cannot return, so that they count as damage to one file.
//!
//! A worn sector, or a checksum error on btrfs or ZFS, gives `EIO` for one block while the disk
//! works. Such a block is read as [`FILL`], which the file's own checks then reject like any other
//! wrong bytes. If the whole disk has failed, the repair's first write takes it offline.
//!
//! Invariant: this module is never used for reads whose bytes are sent on without being validated.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;

use super::dir::DirFile;

const BLOCK_BYTES: u64 = 4096;
/// The byte that replaces unreadable data. It is not zero, because recovery treats zeros as space
/// that was never written.
const FILL: u8 = 0xFF;

/// Whether a read may have failed because of a bad block.
#[cfg_attr(feature = "mutations", without(BadBlockFailsDirectory => false))]
pub(super) fn is_cause_of(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// Repeats a failed read one block at a time, and fills in the blocks that fail again. Sets
/// `has_failed` if any block was filled in. Returns the byte count, like [`DirFile::read_full_at`].
pub(super) fn read_around(
    file: &dyn DirFile,
    buf: &mut [u8],
    at: u64,
    has_failed: &AtomicBool,
) -> io::Result<usize> {
    let length = (buf.len() as u64).min(file.len()?.saturating_sub(at)) as usize;
    let mut done = 0;
    while done < length {
        let position = at + done as u64;
        let size = (length - done).min((BLOCK_BYTES - position % BLOCK_BYTES) as usize);
        let block = &mut buf[done..done + size];
        match file.read_full_at(block, position) {
            Ok(read) if read < size => return Ok(done + read),
            Ok(_) => {}
            Err(error) if is_cause_of(&error) => {
                block.fill(FILL);
                if !has_failed.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, at = position, "a read failed; blocks that stay unreadable count as damage");
                }
            }
            Err(error) => return Err(error),
        }
        done += size;
    }
    Ok(done)
}

/// Fails if a file's `contents` are all filler bytes, which means that no block could be read.
pub(crate) fn ensure_readable(contents: &[u8]) -> io::Result<()> {
    match !contents.is_empty() && contents.iter().all(|byte| *byte == FILL) {
        true => Err(Errno::IO.into()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnyDir, Dir, SimDir};

    #[test]
    fn every_checked_read_fills_in_the_bad_block_and_nothing_else() {
        let (disk, block) = (SimDir::new(1), BLOCK_BYTES as usize);
        let dir = AnyDir::new(disk.clone());
        let file = dir.create_file("a").unwrap();
        let mut expected = vec![7; 2 * block + 100];
        file.write_at(&expected, 0).unwrap();
        disk.fail_reads("a", BLOCK_BYTES..2 * BLOCK_BYTES).unwrap();
        expected[block..2 * block].fill(FILL);
        for (at, wanted) in [
            (0, 4 * block),
            (10, block),
            (block + 5, 9),
            (2 * block - 1, 500),
        ] {
            let expected = &expected[at..expected.len().min(at + wanted)];
            assert_eq!(file.read_up_to(wanted, at as u64).unwrap(), expected);
            for read in [DirFile::read_full_at, DirFile::read_uncached_at] {
                let mut bytes = vec![0; wanted];
                let count = read(&file, &mut bytes, at as u64).unwrap();
                assert_eq!(&bytes[..count], expected, "{wanted} at {at}");
            }
        }
        assert!(file.read_at(&mut [0], BLOCK_BYTES).is_err());
        let at_once = file.read_up_to_at_once(1, BLOCK_BYTES).unwrap_err();
        assert_eq!(at_once.kind(), io::ErrorKind::WouldBlock);
    }
}
