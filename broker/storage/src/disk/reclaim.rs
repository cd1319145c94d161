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
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::fstatvfs;

/// The log target. Operators set log levels by this name, so it does not follow the module's path.
const LOGGER: &str = "kuorum_storage::reclaim";
/// A deleted file is truncated in steps, each time to a multiple of this size. Such a truncation
/// drops whole huge pages from the page cache. Truncating inside a page would zero the rest of it,
/// while a socket may still be sending from that page.
pub(crate) const STEP: u64 = 4 * 1024 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// Steps grow by [`STEP`] after this many without a break, which take about a minute. The rate
/// therefore rises until it matches the rate of deletion.
const STEPS_PER_INCREASE: u64 = 4_096;
/// The largest step, which is taken without pauses when space or the queue runs short.
const LARGEST_STEP: u64 = 16 * STEP;
/// The maximum number of deleted files per device that can wait for their space to be freed
/// gradually. When the queue is full, the space of further files is freed all at once.
const QUEUE_CAPACITY: u64 = 256;

#[derive(Clone)]
struct Queue {
    files: SyncSender<(File, PathBuf)>,
    /// The number of files that are queued or being shrunk.
    pending: Arc<AtomicU64>,
}

/// The work that a device's thread has, from which it chooses its speed.
#[derive(Clone, Copy, Debug)]
struct Load {
    /// The number of files that are queued or being shrunk.
    files: u64,
    /// The original size of the file being shrunk, which is taken to be typical.
    file_bytes: u64,
    available_bytes: u64,
    /// The number of steps since the queue was last empty.
    steps: u64,
}

impl Load {
    /// Returns how many bytes to free next, and how long to pause afterwards.
    fn next_step(self) -> (u64, Duration) {
        // Producers write about as much as retention deletes, so keep room for several times that.
        let wanted = self.file_bytes.saturating_mul(4 * self.files);
        if self.available_bytes < wanted || self.files > QUEUE_CAPACITY / 2 {
            return (LARGEST_STEP, Duration::ZERO);
        }
        let step = STEP * (1 + self.steps / STEPS_PER_INCREASE);
        (step.min(LARGEST_STEP), STEP_PAUSE)
    }
}

/// Queues a file deleted from `directory` on `device` for gradual freeing. `file` must be its last
/// descriptor.
pub(crate) fn enqueue(file: File, directory: PathBuf, device: u64) {
    // One queue per device, so that a hung disk does not delay freeing space on the others.
    static QUEUES: Mutex<BTreeMap<u64, Queue>> = Mutex::new(BTreeMap::new());
    let start = || {
        let (files, receiver) = sync_channel(QUEUE_CAPACITY as usize);
        let pending = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&pending);
        // If the thread cannot be spawned, the queue's receiver is dropped. Sending to the queue
        // then fails, and each file's space is freed at once instead.
        let _ = thread::Builder::new()
            .name("reclaim".to_owned())
            .spawn(move || work(receiver, &counted));
        Queue { files, pending }
    };
    let queue = QUEUES.lock().entry(device).or_insert_with(start).clone();
    queue.pending.fetch_add(1, Ordering::Relaxed);
    // If the queue is full or closed, the file is dropped here. That closes it, and frees all its
    // space at once.
    if queue.files.try_send((file, directory)).is_err() {
        queue.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

fn work(files: Receiver<(File, PathBuf)>, pending: &AtomicU64) {
    let mut steps = 0;
    for (file, directory) in files {
        if let Err(cause) = shrink(&file, &directory, pending, &mut steps) {
            tracing::debug!(target: LOGGER, %cause, "could not shrink a deleted segment gradually; freeing it at once");
        }
        if pending.fetch_sub(1, Ordering::Relaxed) == 1 {
            steps = 0;
        }
    }
}

fn shrink(file: &File, directory: &Path, pending: &AtomicU64, steps: &mut u64) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    File::open(directory)?.sync_all()?;
    let mut len = metadata.len().next_multiple_of(STEP);
    while len > 0 {
        let space = fstatvfs(file)?;
        let load = Load {
            files: pending.load(Ordering::Relaxed),
            file_bytes: metadata.len(),
            available_bytes: space.f_bavail.saturating_mul(space.f_frsize),
            steps: *steps,
        };
        let (step, pause) = load.next_step();
        len = len.saturating_sub(step);
        file.set_len(len)?;
        // A journaling file system discards freed blocks when it commits. Commit each step, or many
        // would be discarded together. On a slow disk this also slows the steps down.
        file.sync_data()?;
        *steps += 1;
        thread::sleep(pause);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn steps_grow_when_freeing_cannot_keep_up() {
        // Columns: files of 1 GiB, available GiB, steps so far; then MiB to free and whether to pause.
        let rows = [
            ("one segment",            1,   100,   0,         4,  true),
            ("a burst, with room",     60,  1_000, 100,       4,  true),
            ("a minute of work",       60,  1_000, 4_096,     8,  true),
            ("hours of work",          60,  1_000, 1_000_000, 64, true),
            ("a burst, without room",  60,  200,   0,         64, false),
            ("a nearly full disk",     1,   3,     0,         64, false),
            ("the queue is half full", 129, 1_000, 0,         64, false),
        ];
        for (name, files, available, steps, mib, pauses) in rows {
            let load = Load { files, file_bytes: 1 << 30, available_bytes: available << 30, steps };
            let (step, pause) = load.next_step();
            assert_eq!((step >> 20, !pause.is_zero()), (mib, pauses), "{name}");
        }
    }

    #[test]
    fn a_file_stays_whole_while_it_has_any_name() {
        let home = tempfile::tempdir().unwrap();
        let (segment, backup) = (home.path().join("segment"), home.path().join("backup"));
        let file = File::create(&segment).unwrap();
        file.set_len(STEP + 1).unwrap();
        fs::hard_link(&segment, &backup).unwrap();
        for (removed, left) in [(segment, STEP + 1), (backup, 0)] {
            fs::remove_file(removed).unwrap();
            shrink(&file, home.path(), &AtomicU64::new(1), &mut 0).unwrap();
            assert_eq!(file.metadata().unwrap().len(), left);
        }
    }
}
