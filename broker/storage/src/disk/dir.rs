//! The interface for all disk access: directories, files, and the syncs that make them durable.
//!
//! It uses only positioned reads and writes, no mmap, and contains no policy. [`RealDir`] is the
//! real file system and [`crate::SimDir`] a simulated one that loses unsynced data. Both pass the
//! same conformance suite.

use std::fmt::Debug;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use kuorum_protocol::Timestamp;
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, FallocateFlags, FsWord, fadvise, fallocate, fstatfs, fstatvfs, sendfile};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use crate::disk::open_files::{CachedFile, OpenFiles};
use crate::disk::space::{Space, SpaceLevel};

/// Preallocation stops when less than `1 / MIN_FREE_DIVISOR` of the disk is free, because reserving
/// the remaining space could make writes to other logs fail.
const MIN_FREE_DIVISOR: u64 = 16;

/// The chunk size for non-blocking reads from the page cache.
const NONBLOCKING_CHUNK: usize = 128 * 1024;

/// The `RWF_DONTCACHE` flag (Linux 6.14 and later), which keeps a read's data from staying in the
/// page cache.
const DONTCACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);

/// The `statfs` type of tmpfs, whose files are all in memory.
const TMPFS: FsWord = 0x0102_1994;

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The name, without its directory.
    pub name: String,
    /// Whether it is a directory, or a symbolic link to one.
    pub is_dir: bool,
}

/// A handle to a directory, which need not exist. Cheap to clone.
pub trait Dir: Clone + Send + Sync + Debug + 'static {
    /// An open file of this directory.
    type File: DirFile;
    /// An exclusive lock, held until it is dropped or the process ends.
    type Lock: Send + Sync + Debug + 'static;

    /// Returns the path, for use in messages.
    fn path(&self) -> String;
    /// Returns a handle to the subdirectory `name`.
    fn subdirectory(&self, name: &str) -> Self;
    /// Creates the directory and its parents. Returns `true` if it did not exist. Durable after
    /// `sync_parent`.
    fn create(&self) -> io::Result<bool>;
    /// Returns whether the directory exists.
    fn exists(&self) -> io::Result<bool>;
    /// Lists the entries, sorted by name.
    fn list(&self) -> io::Result<Vec<Entry>>;
    /// Opens a file that exists, for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates a file, or empties an existing one. The directory entry is durable after `sync`.
    fn create_file(&self, name: &str) -> io::Result<Self::File>;
    /// Removes a file. Durable after `sync`.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Removes the directory called `name` and all it holds.
    fn remove_all(&self, name: &str) -> io::Result<()>;
    /// Renames a file or directory, replacing a file called `to`; durable after `sync`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Hard-links the file `name` as `as_name` in the directory `to`. Durable after `to.sync`. Not
    /// every file system supports this.
    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()>;
    /// Moves the file `name` to the directory `to`. That directory must be on the same file system,
    /// and must not have a file of this name. The move is durable after `to.sync`.
    fn move_to(&self, name: &str, to: &Self) -> io::Result<()> {
        self.link(name, to, name)?;
        self.remove(name)
    }
    /// Makes this directory's entries durable.
    fn sync(&self) -> io::Result<()>;
    /// Makes this directory's entry in its parent durable.
    fn sync_parent(&self) -> io::Result<()>;
    /// Takes the exclusive lock called `name`. Returns `None` if it is already held.
    fn lock(&self, name: &str) -> io::Result<Option<Self::Lock>>;
    /// Returns a handle that creates this directory again if it vanishes from the log directory
    /// `parent`. The lost files then count as deleted, and the other logs are not affected.
    #[must_use]
    fn pinned_in(self, _parent: &Self) -> Self {
        self
    }
    /// Makes all clones of a [pinned](Self::pinned_in) handle act as if the directory were gone:
    /// they open, create, rename and remove no more files. Call this before renaming or removing the
    /// directory, because a new log may take its path while background work still holds a handle.
    fn unpin(&self) {}
    /// Returns a handle whose writes fail at once on a full disk instead of waiting for space. Use
    /// it for a copy that can be abandoned. Such a copy may itself be what fills the disk, so
    /// waiting would not help.
    #[must_use]
    fn without_space_wait(&self) -> Self {
        self.clone()
    }
    /// Returns whether a watchdog considers the disk hung.
    fn is_hung(&self) -> bool {
        false
    }
    /// Measures the space of the directory's file system.
    fn space(&self) -> io::Result<Space> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns how full the disk is known to be, without accessing it.
    fn space_level(&self) -> SpaceLevel {
        SpaceLevel::Ample
    }
    /// Returns the kernel's boot id. The page cache survives for as long as this is unchanged.
    fn boot_id(&self) -> io::Result<String>;

    /// Reads a whole small file. Returns `None` if it does not exist.
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let file = match self.open(name) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(file.read_up_to(file.len()? as usize, 0)?))
    }
}

/// An open file. The implementation may close the file descriptor while the file is idle, and later
/// reopen the file by path. A deleted file cannot be reopened, so it remains usable only while its
/// descriptor stays open. The descriptor stays open while the file is in use or has unsynced
/// changes.
pub trait DirFile: Send + Sync + Debug + 'static {
    /// Reads at a position and returns the byte count, which may be short. Returns 0 at the end of
    /// the file.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;
    /// Like `read_at`, but fails with `WouldBlock` unless the data is in the page cache.
    fn read_at_once(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at(buf, at)
    }
    /// Like `read_full_at`, for data that will not be read again. Avoids adding it to the page
    /// cache, where it would evict data that consumers read.
    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_full_at(buf, at)
    }
    /// Drops the file's synced pages from the page cache.
    fn evict(&self) {}
    /// Like `evict`, for the pages that lie entirely within `len` bytes from `at`.
    fn evict_range(&self, _at: u64, _len: u64) {}
    /// Writes all of `buf` at a position, growing the file if need be.
    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()>;
    /// Like `write_at`, for data such as indexes, which readers validate and can rebuild. Losing
    /// such a write is harmless, so the descriptor may be closed before the write is synced.
    fn write_hint_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.write_at(buf, at)
    }
    /// Returns the file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes the file's contents and length durable. Never call it again after an error.
    fn sync_data(&self) -> io::Result<()>;
    /// Preallocates space up to `len`, so that a later sync need not allocate. Fails if the disk is
    /// nearly full. The file's length is unchanged, so a tool reading a live log finds the last
    /// batch at the end.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Returns the modification time, or `None` if the disk does not record one.
    fn modified(&self) -> io::Result<Option<Timestamp>>;
    /// Announces that the file will be deleted or replaced. It stays readable through this handle,
    /// and its space is freed gradually once the handle is dropped.
    fn retire(&self) {}
    /// Returns whether a read through this handle has ever replaced an unreadable block with
    /// filler bytes.
    fn has_failed_reads(&self) -> bool {
        false
    }
    /// Returns whether `send_at` is supported.
    fn can_send(&self) -> bool {
        false
    }
    /// Sends up to `len` bytes from a position to a socket without copying. Returns the byte count,
    /// or 0 at the end of the file. The socket references the file's pages until the peer has
    /// received them, even after this returns.
    fn send_at(&self, _to: BorrowedFd<'_>, _len: usize, _at: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads until `buf` is full or the file ends. Returns the byte count.
    fn read_full_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.read_at(&mut buf[done..], at + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    /// Reads `wanted` bytes from a position, or fewer if the file ends first.
    fn read_up_to(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; wanted];
        let read = self.read_full_at(&mut bytes, at)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Like `read_up_to`, but fails with `WouldBlock` unless the data is in the page cache.
    fn read_up_to_at_once(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(wanted);
        while bytes.len() < wanted {
            let begin = bytes.len();
            // Grow and zero the buffer one chunk at a time, so that each chunk is still in the CPU
            // cache when the read overwrites it.
            bytes.resize(wanted.min(begin + NONBLOCKING_CHUNK), 0);
            let read = match self.read_at_once(&mut bytes[begin..], at + begin as u64) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => None,
                read => Some(read?),
            };
            bytes.truncate(begin + read.unwrap_or(0));
            if read == Some(0) {
                break;
            }
        }
        Ok(bytes)
    }
}

/// A directory of the file system.
#[derive(Clone, Debug)]
pub struct RealDir {
    path: PathBuf,
    files: Arc<OpenFiles>,
}

impl RealDir {
    /// Returns a handle to `path`, which need not exist.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            files: Arc::clone(OpenFiles::of_process()),
        }
    }

    #[cfg(test)]
    pub(crate) fn with_files(path: impl Into<PathBuf>, files: Arc<OpenFiles>) -> Self {
        Self {
            path: path.into(),
            files,
        }
    }

    /// Returns the path.
    pub fn as_path(&self) -> &Path {
        &self.path
    }

    fn sync_names(&self, path: &Path) -> io::Result<()> {
        let dir = self.files.retry_on_shortage(|| File::open(path))?;
        // Wrap the error to hide its errno. Callers retry an operation whose errno shows a lack of
        // memory or space, but a failed sync must never be retried.
        dir.sync_all()
            .map_err(|cause| io::Error::new(cause.kind(), cause))
    }
}

impl Dir for RealDir {
    type File = RealFile;
    type Lock = RealLock;

    fn path(&self) -> String {
        self.path.display().to_string()
    }

    fn subdirectory(&self, name: &str) -> Self {
        Self {
            path: self.path.join(name),
            files: Arc::clone(&self.files),
        }
    }

    fn create(&self) -> io::Result<bool> {
        if self.path.is_dir() {
            return Ok(false);
        }
        // Create missing parent directories with default permissions, because other programs may
        // share them.
        if let Some(parent) = self.path.parent().filter(|parent| !parent.exists()) {
            fs::create_dir_all(parent)?;
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)?;
        Ok(true)
    }

    fn exists(&self) -> io::Result<bool> {
        self.path.try_exists()
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in self.files.retry_on_shortage(|| fs::read_dir(&self.path))? {
            let entry = entry?;
            // Skip names that are not UTF-8, since Kuorum never creates them.
            if let Ok(name) = entry.file_name().into_string() {
                let kind = entry.file_type()?;
                let is_dir = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
                entries.push(Entry { name, is_dir });
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        let file = self.files.open(self.path.join(name), &options)?;
        Ok(RealFile::new(file))
    }

    fn create_file(&self, name: &str) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600);
        let file = self.files.open(self.path.join(name), &options)?;
        Ok(RealFile::new(file))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        if path.is_symlink() {
            // Only the link is removed below, which would leave a deleted topic's records behind.
            // The target may be a mount point, so it and its subdirectories stay.
            let target = self.subdirectory(name);
            for entry in target.list()?.iter().filter(|entry| !entry.is_dir) {
                target.remove(&entry.name)?;
            }
        }
        self.files.retry_on_shortage(|| fs::remove_dir_all(&path))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        fs::hard_link(self.path.join(name), to.path.join(as_name))
    }

    fn move_to(&self, name: &str, to: &Self) -> io::Result<()> {
        fs::rename(self.path.join(name), to.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_names(&self.path)
    }

    fn sync_parent(&self) -> io::Result<()> {
        match self.path.parent() {
            Some(parent) if parent.as_os_str().is_empty() => self.sync_names(Path::new(".")),
            Some(parent) => self.sync_names(parent),
            None => Ok(()),
        }
    }

    fn lock(&self, name: &str) -> io::Result<Option<RealLock>> {
        let path = self.path.join(name);
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600);
        // Bypass the descriptor cache, because closing the file would release the lock.
        let file = self.files.retry_on_shortage(|| options.open(&path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(RealLock { _file: file })),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn space(&self) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(&self.path)?;
        // Some virtual file systems report zeros, which must not be taken for a full disk.
        if stat.f_blocks == 0 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let used = stat.f_blocks.saturating_sub(stat.f_bfree);
        Ok(Space {
            total_bytes: used
                .saturating_add(stat.f_bavail)
                .saturating_mul(stat.f_frsize),
            available_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }

    fn boot_id(&self) -> io::Result<String> {
        let read = || fs::read_to_string("/proc/sys/kernel/random/boot_id");
        Ok(self.files.retry_on_shortage(read)?.trim().to_owned())
    }
}

/// A file of the real file system, whose descriptor is opened on demand.
#[derive(Debug)]
pub struct RealFile {
    file: CachedFile,
    /// Set when `sendfile` failed because of the file. Later fetches use ordinary reads, which
    /// find the damage.
    is_unsendable: AtomicBool,
}

impl RealFile {
    fn new(file: CachedFile) -> Self {
        Self {
            file,
            is_unsendable: AtomicBool::new(false),
        }
    }
}

/// An exclusive lock (`flock`), released by the kernel when the process ends, however it ends.
#[derive(Debug)]
pub struct RealLock {
    _file: File,
}

impl DirFile for RealFile {
    fn can_send(&self) -> bool {
        !self.is_unsendable.load(Ordering::Relaxed)
    }

    fn send_at(&self, to: BorrowedFd<'_>, len: usize, mut at: u64) -> io::Result<usize> {
        self.file.with(|file| {
            let sent = sendfile(to, file, Some(&mut at), len);
            if matches!(sent, Err(Errno::IO | Errno::INVAL | Errno::NOSYS)) {
                self.is_unsendable.store(true, Ordering::Relaxed);
            }
            Ok(sent?)
        })
    }

    fn retire(&self) {
        self.file.retire();
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.with(|file| file.read_at(buf, at))
    }

    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let into = &mut [io::IoSliceMut::new(buf)];
        let read = self
            .file
            .with(|file| match preadv2(file, into, at, DONTCACHE) {
                // The kernel or file system does not support the flag. Fall back to an ordinary
                // read.
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR) => Ok(0),
                read => Ok(read?),
            })?;
        Ok(read + self.read_full_at(&mut buf[read..], at + read as u64)?)
    }

    fn evict(&self) {
        // A length of zero means the rest of the file.
        self.evict_range(0, 0);
    }

    fn evict_range(&self, at: u64, len: u64) {
        // This is only advice, so ignore errors.
        let _ = self
            .file
            .with(|file| Ok(fadvise(file, at, NonZeroU64::new(len), Advice::DontNeed)?));
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.file.change(|file| file.write_all_at(buf, at))
    }

    fn write_hint_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.file.with(|file| file.write_all_at(buf, at))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.with(|file| Ok(file.metadata()?.len()))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.change(|file| file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.with(|file| {
            let space = fstatvfs(file)?;
            if space.f_bavail < space.f_blocks / MIN_FREE_DIVISOR {
                return Err(Errno::NOSPC.into());
            }
            Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, len)?)
        })
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        let modified = self.file.with(|file| file.metadata()?.modified())?;
        let since_1970 = modified.duration_since(UNIX_EPOCH).ok();
        Ok(since_1970.map(|since| Timestamp(since.as_millis() as i64)))
    }

    fn read_at_once(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.with_open(|file| {
            let into = &mut [io::IoSliceMut::new(buf)];
            let read = preadv2(file, into, at, ReadWriteFlags::NOWAIT);
            if read == Err(Errno::OPNOTSUPP) && fstatfs(file)?.f_type == TMPFS {
                return file.read_at(buf, at);
            }
            read.map_err(|error| match error {
                // Without `RWF_NOWAIT` support, assume that the read would block.
                Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL => io::ErrorKind::WouldBlock.into(),
                error => error.into(),
            })
        })
    }

    /// Reads into uninitialized memory, to avoid zeroing the buffer first.
    fn read_up_to(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(wanted);
        self.file.with(|file| {
            while bytes.len() < wanted {
                let position = at + bytes.len() as u64;
                match rustix::io::pread(file, spare_capacity(&mut bytes), position) {
                    Ok(0) => break,
                    Ok(_) | Err(Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        })?;
        // The read fills the buffer's whole capacity, which may be more than `wanted`, so drop any
        // excess.
        bytes.truncate(wanted);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests;
