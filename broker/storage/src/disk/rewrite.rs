//! Writes bytes again that an earlier process may have failed to sync.
//!
//! After a failed sync, Linux keeps the pages and marks them clean. They can be read, and later
//! syncs succeed without storing them.

use std::io;

use crate::disk::dir::DirFile;

/// The bytes per step. A multiple of the largest page size, since only whole pages are evicted.
const CHUNK: u64 = 4 * 1024 * 1024;

/// Writes the file's contents from position `from` on again, and syncs them.
#[cfg_attr(feature = "mutations", without(CachedTailCounts => file.sync_data()))]
pub(crate) fn rewrite(file: &impl DirFile, mut from: u64) -> io::Result<()> {
    let end = file.len()?;
    while from < end {
        let chunk = from - from % CHUNK;
        let until = end.min(chunk + CHUNK);
        let bytes = file.read_up_to((until - from) as usize, from)?;
        if has_filler(file) {
            // A block could not be read, and was replaced with filler bytes. Stop here, because
            // writing the filler would destroy data that may still be on the disk.
            return file.sync_data();
        }
        // Use new pages, in case the file system has left the failed write's state on the old ones.
        file.evict_range(chunk, CHUNK);
        file.write_at(&bytes, from)?;
        file.sync_data()?;
        from = until;
    }
    Ok(())
}

#[cfg_attr(feature = "mutations", without(FailedReadsAreWrittenBack => false))]
fn has_filler(file: &impl DirFile) -> bool {
    file.has_failed_reads()
}
