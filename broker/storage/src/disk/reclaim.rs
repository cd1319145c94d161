//! Frees the space of deleted segments gradually. Freeing a gigabyte at once stalls every sync on
//! that disk, as well as the thread that closes the file.
//!
//! Invariant: a file is only shrunk once its last link is durably removed and this process has
//! finished with it. Another process that has it open sees it shrink.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

/// The log target. Operators set log levels by this name, so it does not follow the module's path.
const LOGGER: &str = "kuorum_storage::reclaim";
/// A deleted file is truncated in steps, each time to a multiple of this size. Such a truncation
/// drops whole huge pages from the page cache. Truncating inside a page would zero the rest of it,
/// while a socket may still be sending from that page.
pub(crate) const STEP: u64 = 4 * 1024 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(5);
/// The maximum number of deleted files per device that can wait for their space to be freed
/// gradually. When the queue is full, the space of further files is freed all at once.
const QUEUE_CAPACITY: usize = 64;

type Queue = SyncSender<(File, PathBuf)>;

/// Queues a file deleted from `directory` on `device` for gradual freeing. `file` must be its last
/// descriptor.
pub(crate) fn enqueue(file: File, directory: PathBuf, device: u64) {
    // One queue per device, so that a hung disk does not delay freeing space on the others.
    static QUEUES: Mutex<BTreeMap<u64, Queue>> = Mutex::new(BTreeMap::new());
    let start = || {
        let (sender, files) = sync_channel(QUEUE_CAPACITY);
        // If the thread cannot be spawned, the queue's receiver is dropped. Sending to the queue
        // then fails, and each file's space is freed at once instead.
        let _ = thread::Builder::new()
            .name("reclaim".to_owned())
            .spawn(|| work(files));
        sender
    };
    let queue = QUEUES.lock().entry(device).or_insert_with(start).clone();
    // If the queue is full or closed, the file is dropped here. That closes it, and frees all its
    // space at once.
    let _ = queue.try_send((file, directory));
}

fn work(files: Receiver<(File, PathBuf)>) {
    for (file, directory) in files {
        if let Err(cause) = shrink(&file, &directory) {
            tracing::debug!(target: LOGGER, %cause, "could not shrink a deleted segment gradually; freeing it at once");
        }
    }
}

fn shrink(file: &File, directory: &Path) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    File::open(directory)?.sync_all()?;
    for steps in (0..metadata.len().div_ceil(STEP)).rev() {
        file.set_len(steps * STEP)?;
        thread::sleep(STEP_PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_stays_whole_while_it_has_any_name() {
        let home = tempfile::tempdir().unwrap();
        let (segment, backup) = (home.path().join("segment"), home.path().join("backup"));
        let file = File::create(&segment).unwrap();
        file.set_len(STEP + 1).unwrap();
        fs::hard_link(&segment, &backup).unwrap();
        for (removed, left) in [(segment, STEP + 1), (backup, 0)] {
            fs::remove_file(removed).unwrap();
            shrink(&file, home.path()).unwrap();
            assert_eq!(file.metadata().unwrap().len(), left);
        }
    }
}
