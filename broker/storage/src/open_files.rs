//! Which files of the disk are open: a bounded cache of descriptors that every log of the process
//! shares.
//! Law: a file keeps its descriptor for as long as it holds bytes that no sync has covered, or is
//! synced before it gives it back: an error of the disk must reach whoever wrote. Using an open
//! file takes no lock but its own.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::error::{Removed, is_removed, is_shortage};
use crate::reclaim;

/// The part of the process's descriptors that log files may take. Connections have half of them.
const SHARE: u64 = 4;
/// [`OpenFiles::close_unused`] closes what was not used for so many of its rounds.
const UNUSED_ROUNDS: u8 = 12;
/// So many files are synced in one round at most, to be closed: each may take as long as the disk
/// likes.
const SYNCS_PER_ROUND: usize = 256;
/// So many are closed at once when the system has no descriptor left.
const MADE_ROOM: usize = 16;
/// How long to wait until somebody returns a descriptor, and how often, when there is nothing to
/// close here.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSES: usize = 100;

/// The cache. Files that are open because they wait for a sync, or are in use this moment, may
/// exceed its bound.
#[derive(Debug)]
pub struct OpenFiles {
    limit: usize,
    ring: Mutex<Ring>,
}

/// The open files, and a hand that goes round them: whoever was not used since it came by last is
/// closed.
#[derive(Debug, Default)]
struct Ring {
    places: Vec<Option<Arc<Shared>>>,
    free: Vec<usize>,
    hand: usize,
}

/// What a handle and the cache both know of a file.
#[derive(Debug)]
struct Shared {
    path: PathBuf,
    state: RwLock<State>,
    /// How often the hand has come by since the last use.
    idle: AtomicU8,
    /// Changes made so far, and how many of them a sync has covered.
    written: AtomicU64,
    synced: AtomicU64,
    /// The error of a sync that failed, 0 if none has: the kernel says it once, and what it could
    /// not write stays lost.
    lost: AtomicI32,
    /// Its device, once it is being deleted and is large.
    retired: OnceLock<u64>,
}

#[derive(Debug)]
enum State {
    Open { file: File, place: usize },
    Closed(Option<Identity>),
}

/// Tells a file from a later one of the same name.
type Identity = (u64, Option<SystemTime>);

fn identity(file: &File) -> io::Result<Identity> {
    let metadata = file.metadata()?;
    // Numbers of removed files are given to new ones.
    Ok((metadata.ino(), metadata.created().ok()))
}

/// A file that is opened when it is used, and may be closed when it is not.
#[derive(Debug)]
pub(crate) struct CachedFile {
    shared: Arc<Shared>,
    files: Arc<OpenFiles>,
}

impl OpenFiles {
    /// A cache that keeps about `limit` files open.
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit: limit.max(1),
            ring: Mutex::default(),
        })
    }

    /// The cache of this process, as large as its limit on open files allows when the first log is
    /// opened.
    pub fn of_process() -> &'static Arc<Self> {
        static OURS: OnceLock<Arc<OpenFiles>> = OnceLock::new();
        OURS.get_or_init(|| {
            let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
            Self::new(usize::try_from(descriptors / SHARE).unwrap_or(usize::MAX))
        })
    }

    /// How many files are open.
    pub fn len(&self) -> usize {
        self.ring.lock().len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Closes what nobody has used for a while. To be called every few seconds, by a thread that
    /// may wait for the disk.
    pub fn close_unused(&self) {
        let unsynced = {
            let mut ring = self.ring.lock();
            let all = ring.places.len();
            ring.go_round(all, usize::MAX, UNUSED_ROUNDS)
        };
        for file in unsynced.unsynced.iter().take(SYNCS_PER_ROUND) {
            self.sync_and_close(file);
        }
    }

    /// Opens a file, after making room for it.
    pub(crate) fn open(
        self: &Arc<Self>,
        path: PathBuf,
        options: &OpenOptions,
    ) -> io::Result<CachedFile> {
        self.make_room();
        let file = self.patiently(|| open_without_atime(&path, options))?;
        let shared = Arc::new(Shared {
            path,
            state: RwLock::new(State::Closed(None)),
            idle: AtomicU8::new(0),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            lost: AtomicI32::new(0),
            retired: OnceLock::new(),
        });
        let place = self.ring.lock().enter(&shared);
        *shared.state.write() = State::Open { file, place };
        Ok(CachedFile {
            shared,
            files: Arc::clone(self),
        })
    }

    fn make_room(&self) {
        let found = {
            let mut ring = self.ring.lock();
            let excess = (ring.len() + 1).saturating_sub(self.limit);
            if excess == 0 {
                return;
            }
            // Twice round: the first time it may only see that everybody was used.
            let steps = 2 * ring.places.len();
            ring.go_round(steps, excess, 1)
        };
        if found.closed.is_empty()
            && let Some(file) = found.unsynced.first()
        {
            self.sync_and_close(file);
        }
    }

    fn sync_and_close(&self, file: &Arc<Shared>) {
        let synced = match &*file.state.read() {
            State::Open { file: open, .. } => file.sync(open),
            State::Closed(_) => return,
        };
        // An error waits for whoever writes or syncs next, and the file stays open.
        if synced.is_ok() {
            let closed = self.ring.lock().close(file);
            drop(closed);
        }
    }

    /// Does something that takes a descriptor. If the system has none left it closes files that are
    /// not in use, and tries again: a process that is short of something says nothing about a disk.
    pub(crate) fn patiently<R>(&self, mut take: impl FnMut() -> io::Result<R>) -> io::Result<R> {
        for _ in 0..PAUSES {
            match take() {
                Err(error) if is_shortage(&error) => {
                    let found = {
                        let mut ring = self.ring.lock();
                        let all = ring.places.len();
                        ring.go_round(all, MADE_ROOM, 0)
                    };
                    if found.closed.is_empty() {
                        std::thread::sleep(PAUSE);
                    }
                }
                done => return done,
            }
        }
        take()
    }
}

/// What the hand found on its way.
#[derive(Default)]
struct Found {
    /// Closed as soon as this is dropped, which must not be under the lock.
    closed: Vec<File>,
    /// Unused for as long, and not synced.
    unsynced: Vec<Arc<Shared>>,
}

impl Ring {
    fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }

    fn enter(&mut self, file: &Arc<Shared>) -> usize {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() - 1
        });
        self.places[place] = Some(Arc::clone(file));
        place
    }

    fn leave(&mut self, place: usize) {
        self.places[place] = None;
        self.free.push(place);
    }

    /// Goes so many steps, and closes up to `most` files that were not used the last `rounds` times
    /// it came by.
    fn go_round(&mut self, steps: usize, most: usize, rounds: u8) -> Found {
        let mut found = Found::default();
        for _ in 0..steps {
            if found.closed.len() >= most {
                break;
            }
            self.hand = (self.hand + 1) % self.places.len();
            let Some(file) = self.places[self.hand].clone() else {
                continue;
            };
            let idle = file.idle.load(Ordering::Relaxed);
            file.idle.store(idle.saturating_add(1), Ordering::Relaxed);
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

    /// Takes the descriptor of a file that is not in use and has nothing left to sync.
    fn close(&mut self, file: &Shared) -> Option<File> {
        let mut state = file.state.try_write()?;
        let State::Open { file: open, place } = &*state else {
            return None;
        };
        if !file.is_synced() {
            return None;
        }
        let identity = identity(open).ok()?;
        self.leave(*place);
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

    /// What a failed sync could not write is lost: whoever comes next must not be told that all is
    /// well.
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
        self.check()?;
        // What is written while the sync runs may not be covered.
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
                    // Not of the kind that passes: nobody knows what was written.
                    true => self.check(),
                    false => Err(error),
                }
            }
        }
    }
}

impl CachedFile {
    /// Uses the file, which is opened if need be.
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

    /// Uses the file if it is open; to open it may have to wait for the disk, and then this fails
    /// with `WouldBlock`.
    pub(crate) fn with_open<R>(&self, act: impl FnOnce(&File) -> io::Result<R>) -> io::Result<R> {
        match self.shared.state.try_read().as_deref() {
            Some(State::Open { file, .. }) => {
                self.shared.idle.store(0, Ordering::Relaxed);
                act(file)
            }
            Some(State::Closed(_)) | None => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Changes the file: it keeps its descriptor until the change is synced.
    pub(crate) fn change<R>(&self, act: impl FnOnce(&File) -> io::Result<R>) -> io::Result<R> {
        self.shared.check()?;
        let changed = self.with(|file| {
            let changed = act(file);
            // Not before: a sync that began meanwhile may have missed it.
            self.shared.written.fetch_add(1, Ordering::Release);
            changed
        });
        changed.map_err(|error| match is_removed(&error) {
            // Nobody writes to what was removed on purpose.
            true => {
                let path = self.shared.path.display();
                io::Error::new(io::ErrorKind::NotFound, format!("{path} is gone"))
            }
            false => error,
        })
    }

    /// Makes every change durable that was made so far.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match self.with(|file| self.shared.sync(file)) {
            // It was closed, so all of it had been synced before it was removed.
            Err(error) if is_removed(&error) => Ok(()),
            synced => synced,
        }
    }

    /// The file is about to be deleted. Opening it keeps its space until [`reclaim`] frees it.
    pub(crate) fn retire(&self) {
        if let Ok(metadata) = self.with(File::metadata)
            && metadata.nlink() == 1
            && metadata.len() > reclaim::STEP
        {
            self.shared.retired.get_or_init(|| metadata.dev());
        }
    }

    fn reopen(&self) -> io::Result<RwLockReadGuard<'_, State>> {
        self.files.make_room();
        let mut state = self.shared.state.write();
        if let State::Closed(known) = &*state {
            let path: &Path = &self.shared.path;
            let mut options = OpenOptions::new();
            options.read(true).write(true);
            let file = match self.files.patiently(|| open_without_atime(path, &options)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Removed.into()),
                opened => opened?,
            };
            if *known != Some(identity(&file)?) {
                return Err(Removed.into());
            }
            let place = self.files.ring.lock().enter(&self.shared);
            *state = State::Open { file, place };
        }
        Ok(RwLockWriteGuard::downgrade(state))
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *self.shared.state.write(), State::Closed(None));
        if let State::Open { place, file } = state {
            self.files.ring.lock().leave(place);
            if let Some(device) = self.shared.retired.get()
                && let Some(directory) = self.shared.path.parent()
            {
                reclaim::later(file, directory.to_owned(), *device);
            }
        }
    }
}

/// Each read after a write would update the access time, and wait for the file system's journal.
fn open_without_atime(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let file = options.open(path)?;
    // Only the file's owner may; for others it works as it is.
    let _ = fcntl_setfl(&file, OFlags::NOATIME);
    Ok(file)
}

#[cfg(test)]
mod tests;
