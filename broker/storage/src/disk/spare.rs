//! Disk space that is held back in case another program fills the disk.
//!
//! The process holds one unnamed file on each file system. Closing it makes room for the writes in
//! progress, for commits and for the metadata log.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};

use super::space::{Space, floor};

/// A disk with less than this has no space at all. Freeing the spare space any sooner would give it
/// to the program that is still filling the disk.
const NO_SPACE_BYTES: u64 = 64 * 1024;

/// The file of each device, or `None` if its file system cannot provide one.
type Files = Mutex<BTreeMap<u64, Option<OwnedFd>>>;

static FILES: Files = Mutex::new(BTreeMap::new());

/// Holds spare space on the file system of `directory`, or frees it if the disk needs it.
pub(super) fn adjust(directory: &Path, space: Space) {
    adjust_in(&FILES, directory, space);
}

fn adjust_in(files: &Files, directory: &Path, space: Space) {
    let reserve = space.default_reserve();
    let Ok(device) = directory.metadata().map(|it| it.dev()) else {
        return;
    };
    if space.available_bytes < NO_SPACE_BYTES {
        files.lock().remove(&device);
    }
    if space.available_bytes < 2 * reserve || files.lock().contains_key(&device) {
        return;
    }
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = open(directory, flags, Mode::WUSR).and_then(|file| {
        // Twice the floor, so that internal topics can be written once the file is closed.
        fallocate(&file, FallocateFlags::empty(), 0, 2 * floor(reserve)).map(|()| file)
    });
    files.lock().insert(device, file.ok());
}

/// Frees the spare space of every disk. Those with room hold it again at their next measurement.
pub(super) fn release() {
    FILES.lock().clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spare_space_is_kept_until_the_disk_has_no_other() {
        let (files, dir) = (Files::default(), tempfile::tempdir().unwrap());
        // The reserve is 1,000,000 bytes, and its floor 250,000.
        let steps = [
            (5_000_000, true),
            (100_000, true),
            (0, false),
            (500_000, false),
            (2_000_000, true),
        ];
        for (available_bytes, is_held) in steps {
            let space = Space {
                total_bytes: 10_000_000,
                available_bytes,
            };
            adjust_in(&files, dir.path(), space);
            assert_eq!(files.lock().len(), usize::from(is_held), "{space:?}");
        }
    }
}
