//! Disk space that is held back in case another program fills the disk.
//!
//! The process holds one unnamed file on each file system. A write that finds no space closes these
//! files and is tried again, so the node has time to notice the full disk instead of failing.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};

use super::space::{Space, floor};

/// The file of each device, or `None` if its file system cannot provide one.
static FILES: Mutex<BTreeMap<u64, Option<OwnedFd>>> = Mutex::new(BTreeMap::new());

/// Holds spare space on the file system of `directory`, if it has enough and none is held yet.
pub(super) fn hold(directory: &Path, space: Space) {
    let reserve = space.default_reserve();
    let Ok(device) = directory.metadata().map(|it| it.dev()) else {
        return;
    };
    if space.available_bytes < 2 * reserve || FILES.lock().contains_key(&device) {
        return;
    }
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = open(directory, flags, Mode::WUSR).and_then(|file| {
        // Twice the floor, so that internal topics can be written once the file is closed.
        fallocate(&file, FallocateFlags::empty(), 0, 2 * floor(reserve)).map(|()| file)
    });
    FILES.lock().insert(device, file.ok());
}

/// Runs `write`, and once more with the spare space if the disk is full. Never use this for a
/// sync, whose second attempt would succeed without writing anything.
pub(super) fn retry<R>(write: impl Fn() -> io::Result<R>) -> io::Result<R> {
    match write() {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            FILES.lock().clear();
            write()
        }
        result => result,
    }
}
