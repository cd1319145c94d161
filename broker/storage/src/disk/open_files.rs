//! A bounded cache of file descriptors, shared by all logs in the process. Using an open file takes
//! only that file's lock.
//!
//! Invariant: a descriptor is never closed while the file has unsynced writes, so that a disk error
//! always reaches the writer.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::disk::reclaim;
use crate::error::{Removed, is_removed, is_shortage};

/// Log files may use a quarter of the process's descriptor limit. Connections get half of it.
const LIMIT_DIVISOR: u64 = 4;
/// How many scans of the descriptor cache ([`OpenFiles::close_unused`]) must find a file unused
/// before its descriptor is closed.
const UNUSED_ROUNDS: u8 = 12;
/// The maximum number of files that one scan for idle files may sync. A file must be synced before
/// its descriptor is closed, and each sync can be slow.
const SYNCS_PER_ROUND: usize = 256;
/// The number of files to close when the system runs out of descriptors.
const EVICTION_BATCH: usize = 16;
/// An open passes at most this many idle files that cannot be closed, so that its cost does not
/// depend on the size of the cache.
const MAX_PASSED: usize = 64;

/// The descriptor cache. It can exceed its limit while files are unsynced, retired or in use.
#[derive(Debug)]
pub struct OpenFiles {
    limit: usize,
    ring: Mutex<Ring>,
}

/// The open files, in a circular list for the clock (second-chance) eviction algorithm. A cursor,
/// called the hand, moves around the list and closes files that have not been used since it last
/// passed them.
#[derive(Debug, Default)]
struct Ring {
    slots: Vec<Option<Arc<Shared>>>,
    free: Vec<usize>,
    cursor: usize,
}

/// Per-file state, shared between the file's handle and the cache.
#[derive(Debug)]
struct Shared {
    path: PathBuf,
    state: RwLock<State>,
    /// The number of times that the cache's eviction scan has visited this file since the file was
    /// last used.
    idle: AtomicU8,
    /// The number of changes made to the file so far. The file has unsynced changes while this is
    /// greater than `synced`.
    written: AtomicU64,
    synced: AtomicU64,
    /// Held during a sync. Of two concurrent syncs, only one would see an error.
    syncing: Mutex<()>,
    /// The errno of a failed sync, or 0. It is kept because the kernel reports it only once, while
    /// the unwritten data stays lost.
    lost: AtomicI32,
    /// Whether the file is about to be deleted, after which it could not be reopened.
    is_retired: AtomicBool,
    /// The id of the device that holds the file. It is set only when a large file is about to be
    /// deleted, so that the file's space can be freed gradually by that device's background thread.
    reclaim_device: OnceLock<u64>,
}

#[derive(Debug)]
enum State {
    Open { file: File, slot: usize },
    Closed(Option<Identity>),
}

/// The inode number and creation time, which distinguish a file from a later one of the same name.
type Identity = (u64, Option<SystemTime>);

fn identity(file: &File) -> io::Result<Identity> {
    let metadata = file.metadata()?;
    // Inode numbers are reused, so include the creation time.
    Ok((metadata.ino(), metadata.created().ok()))
}

/// A file that is opened when it is used, and may be closed when it is not.
#[derive(Debug)]
pub(crate) struct CachedFile {
    shared: Arc<Shared>,
    files: Arc<OpenFiles>,
}

impl OpenFiles {
    /// Creates a cache that keeps about `limit` files open.
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit: limit.max(1),
            ring: Mutex::default(),
        })
    }

    /// Returns the process-wide cache, sized from `RLIMIT_NOFILE` on first use.
    pub fn of_process() -> &'static Arc<Self> {
        static GLOBAL: OnceLock<Arc<OpenFiles>> = OnceLock::new();
        GLOBAL.get_or_init(|| {
            let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
            Self::new(usize::try_from(descriptors / LIMIT_DIVISOR).unwrap_or(usize::MAX))
        })
    }

    /// Returns how many files the cache aims to keep open at most.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the number of open files.
    pub fn len(&self) -> usize {
        self.ring.lock().len()
    }

    /// Returns whether no file is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Closes files that have been idle for a while. Call it every few seconds from a thread that
    /// may block on the disk.
    pub fn close_unused(&self) {
        let unsynced = {
            let mut ring = self.ring.lock();
            let all = ring.slots.len();
            ring.sweep(all, usize::MAX, usize::MAX, UNUSED_ROUNDS)
        };
        for file in unsynced.unsynced.iter().take(SYNCS_PER_ROUND) {
            self.sync_and_close(file);
        }
    }

    /// Opens a file, first evicting another if the cache is full.
    pub(crate) fn open(
        self: &Arc<Self>,
        path: PathBuf,
        options: &OpenOptions,
    ) -> io::Result<CachedFile> {
        self.evict_idle();
        let file = self.retry_on_shortage(|| open_without_atime(&path, options))?;
        let shared = Arc::new(Shared {
            path,
            state: RwLock::new(State::Closed(None)),
            idle: AtomicU8::new(0),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            syncing: Mutex::new(()),
            lost: AtomicI32::new(0),
            is_retired: AtomicBool::new(false),
            reclaim_device: OnceLock::new(),
        });
        let slot = self.ring.lock().insert(&shared);
        *shared.state.write() = State::Open { file, slot };
        Ok(CachedFile {
            shared,
            files: Arc::clone(self),
        })
    }

    fn evict_idle(&self) {
        let (found, excess) = {
            let mut ring = self.ring.lock();
            let excess = (ring.len() + 1).saturating_sub(self.limit);
            if excess == 0 {
                return;
            }
            // Go around the list of open files twice. The first pass may find that every file was
            // recently used, and then only marks them as idle.
            let steps = 2 * ring.slots.len();
            (ring.sweep(steps, excess, MAX_PASSED, 1), excess)
        };
        // Wait for a sync only after so many opens have closed nothing that their scans have gone
        // around the whole list.
        if found.closed.is_empty()
            && excess > self.limit / MAX_PASSED
            && let Some(file) = found.unsynced.first()
        {
            self.sync_and_close(file);
        }
    }

    /// Syncs `file` and closes its descriptor. Returns whether the file was closed.
    fn sync_and_close(&self, file: &Arc<Shared>) -> bool {
        let synced = match &*file.state.read() {
            State::Open { file: open, .. } => file.sync(open),
            State::Closed(_) => return false,
        };
        // On error the file stays open, and the next write or sync reports the error.
        let closed = synced.ok().and_then(|()| self.ring.lock().close(file));
        closed.is_some()
    }

    /// Runs an operation that needs a descriptor. If descriptors run out, closes idle files and
    /// retries until no file is left to close. Any waiting is left to the caller, so that no file's
    /// lock is held during the wait.
    pub(crate) fn retry_on_shortage<R>(
        &self,
        mut take: impl FnMut() -> io::Result<R>,
    ) -> io::Result<R> {
        loop {
            match take() {
                Err(error) if is_shortage(&error) && self.close_some() => {}
                done => return done,
            }
        }
    }

    /// Closes a few files that are not in use, and returns whether there were any.
    fn close_some(&self) -> bool {
        let found = {
            let mut ring = self.ring.lock();
            let all = ring.slots.len();
            ring.sweep(all, EVICTION_BATCH, usize::MAX, 0)
        };
        // If no synced file could be closed, sync some unsynced files and close them. This cannot
        // be left to the usual flushes, because they may be waiting for a descriptor themselves.
        let unsynced = found.unsynced.iter().take(EVICTION_BATCH);
        let wanted = unsynced.filter(|_| found.closed.is_empty());
        let closed = wanted.filter(|file| self.sync_and_close(file)).count();
        closed + found.closed.len() > 0
    }
}

/// The files that one eviction scan of the descriptor cache selected for closing.
#[derive(Default)]
struct Found {
    /// Evicted descriptors. Dropping them closes them, which must not happen under the lock.
    closed: Vec<File>,
    /// Files that are idle long enough to close, but must be synced first.
    unsynced: Vec<Arc<Shared>>,
}

impl Ring {
    fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    fn insert(&mut self, file: &Arc<Shared>) -> usize {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(Arc::clone(file));
        slot
    }

    fn remove(&mut self, slot: usize) {
        self.slots[slot] = None;
        self.free.push(slot);
    }

    /// Visits the next `steps` slots of the circular list, and closes up to `max_closed` files that
    /// have not been used during the last `rounds` visits. Stops early after `max_passed` such files
    /// that cannot be closed.
    fn sweep(&mut self, steps: usize, max_closed: usize, max_passed: usize, rounds: u8) -> Found {
        let (mut found, mut idle_files) = (Found::default(), 0);
        for _ in 0..steps {
            if found.closed.len() >= max_closed || idle_files - found.closed.len() >= max_passed {
                break;
            }
            self.cursor = (self.cursor + 1) % self.slots.len();
            let Some(file) = self.slots[self.cursor].clone() else {
                continue;
            };
            let idle = file.idle.load(Ordering::Relaxed);
            file.idle.store(idle.saturating_add(1), Ordering::Relaxed);
            idle_files += usize::from(idle >= rounds);
            if idle < rounds || file.lost.load(Ordering::Relaxed) != 0 {
                continue;
            }
            if file.is_synced() {
                found.closed.extend(self.close(&file));
            } else {
                found.unsynced.push(file);
            }
        }
        found
    }

    /// Takes a file's descriptor, unless the file is in use, retired or has unsynced changes.
    fn close(&mut self, file: &Shared) -> Option<File> {
        let mut state = file.state.try_write()?;
        let State::Open { file: open, slot } = &*state else {
            return None;
        };
        if !file.is_synced() || file.is_retired.load(Ordering::SeqCst) {
            return None;
        }
        let identity = identity(open).ok()?;
        self.remove(*slot);
        match std::mem::replace(&mut *state, State::Closed(Some(identity))) {
            State::Open { file, .. } => Some(file),
            State::Closed(_) => None,
        }
    }
}

impl Shared {
    fn is_synced(&self) -> bool {
        self.synced.load(Ordering::Acquire) == self.written.load(Ordering::Acquire)
    }

    /// Fails if an earlier sync failed. That data is lost, so later operations must not report
    /// success.
    fn check(&self) -> io::Result<()> {
        match self.lost.load(Ordering::Relaxed) {
            0 => Ok(()),
            code => {
                let cause = io::Error::from_raw_os_error(code);
                Err(io::Error::other(format!("an earlier sync failed: {cause}")))
            }
        }
    }

    fn sync(&self, open: &File) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        self.check()?;
        // Read the write counter before syncing, because the sync may miss writes that are made
        // while it runs.
        let covered = self.written.load(Ordering::Acquire);
        match open.sync_data() {
            Ok(()) => {
                self.synced.fetch_max(covered, Ordering::Release);
                Ok(())
            }
            Err(error) => {
                let code = error.raw_os_error().unwrap_or(Errno::IO.raw_os_error());
                self.lost.store(code, Ordering::Relaxed);
                match is_shortage(&error) {
                    // An operation that lacks descriptors or memory is normally repeated. But after
                    // a failed sync it is unknown what reached the disk, so return the permanent
                    // error from `check` instead.
                    true => self.check(),
                    false => Err(error),
                }
            }
        }
    }
}

impl CachedFile {
    /// Runs `act` on the file, reopening it if necessary.
    pub(crate) fn with<R>(&self, act: impl FnOnce(&File) -> io::Result<R>) -> io::Result<R> {
        let mut state = self.shared.state.read();
        if matches!(*state, State::Closed(_)) {
            drop(state);
            state = self.reopen()?;
        }
        if self.shared.idle.load(Ordering::Relaxed) != 0 {
            self.shared.idle.store(0, Ordering::Relaxed);
        }
        match &*state {
            State::Open { file, .. } => act(file),
            State::Closed(_) => Err(Removed.into()),
        }
    }

    /// Runs `act` if the file is open. Otherwise fails with `WouldBlock`, since opening it may
    /// block on the disk.
    pub(crate) fn with_open<R>(&self, act: impl FnOnce(&File) -> io::Result<R>) -> io::Result<R> {
        match self.shared.state.try_read().as_deref() {
            Some(State::Open { file, .. }) => {
                self.shared.idle.store(0, Ordering::Relaxed);
                act(file)
            }
            Some(State::Closed(_)) | None => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Runs `act` to modify the file, which then keeps its descriptor until the change is synced.
    pub(crate) fn change<R>(&self, act: impl FnOnce(&File) -> io::Result<R>) -> io::Result<R> {
        self.shared.check()?;
        let changed = self.with(|file| {
            let changed = act(file);
            // Increment the write counter only after the write. Otherwise a concurrent sync could
            // run before the write, see the incremented counter, and wrongly mark the write as
            // synced.
            self.shared.written.fetch_add(1, Ordering::Release);
            changed
        });
        changed.map_err(|error| match is_removed(&error) {
            // The broker never writes to a file that it has deleted, so something else removed this
            // file. For a read, a removed file counts only as damage to one log. A failed write
            // must count as a disk failure, so convert the error to an ordinary I/O error.
            true => {
                let path = self.shared.path.display();
                io::Error::new(io::ErrorKind::NotFound, format!("{path} is gone"))
            }
            false => error,
        })
    }

    /// Makes all changes so far durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match self.with(|file| self.shared.sync(file)) {
            // The file was deleted and cannot be reopened. That is not an error here, because a
            // descriptor is closed only after all of the file's changes are synced.
            Err(error) if is_removed(&error) => Ok(()),
            synced => synced,
        }
    }

    /// Prepares the file for deletion, by keeping its descriptor open until it is dropped. Readers
    /// can then finish, and [`reclaim`] can free a large file's space gradually. Deleting a closed
    /// file frees all its space at once, which stalls the disk.
    pub(crate) fn retire(&self) {
        self.shared.is_retired.store(true, Ordering::SeqCst);
        if let Ok(metadata) = self.with(File::metadata)
            && metadata.nlink() == 1
            && metadata.len() > reclaim::STEP
        {
            self.shared.reclaim_device.get_or_init(|| metadata.dev());
        }
    }

    fn reopen(&self) -> io::Result<RwLockReadGuard<'_, State>> {
        self.files.evict_idle();
        let mut state = self.shared.state.write();
        if let State::Closed(known) = &*state {
            let path: &Path = &self.shared.path;
            let mut options = OpenOptions::new();
            options.read(true).write(true);
            let file = match self
                .files
                .retry_on_shortage(|| open_without_atime(path, &options))
            {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Removed.into()),
                opened => opened?,
            };
            if *known != Some(identity(&file)?) {
                return Err(Removed.into());
            }
            let slot = self.files.ring.lock().insert(&self.shared);
            *state = State::Open { file, slot };
        }
        Ok(RwLockWriteGuard::downgrade(state))
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *self.shared.state.write(), State::Closed(None));
        if let State::Open { slot, file } = state {
            self.files.ring.lock().remove(slot);
            if let Some(device) = self.shared.reclaim_device.get()
                && let Some(directory) = self.shared.path.parent()
            {
                reclaim::enqueue(file, directory.to_owned(), *device);
            }
        }
    }
}

/// Opens a file with `O_NOATIME`. Otherwise each read after a write would update the access time
/// and wait for the file system's journal.
fn open_without_atime(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let file = options.open(path)?;
    // Only the file's owner may set this flag. The file works without it too.
    let _ = fcntl_setfl(&file, OFlags::NOATIME);
    Ok(file)
}

#[cfg(test)]
mod tests;
