//! The one door to the disk: a directory, the files in it, and what it takes to make either
//! durable.
//! Law: positioned reads and writes only, no mmap; nothing here decides anything. [`RealDir`] is
//! the disk, and [`crate::SimDir`] its lossy twin; both pass the same conformance suite.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use kuorum_protocol::Timestamp;
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, FallocateFlags, FsWord, fadvise, fallocate, fstatfs, fstatvfs, sendfile};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use crate::open_files::{CachedFile, OpenFiles};

/// The last part of a disk is for data: whoever reserves it ahead takes it from others, who would
/// fail to write.
const LEFT_TO_DATA: u64 = 16;

/// So much is read at once of what is in memory.
const AT_ONCE: usize = 128 * 1024;

/// `RWF_DONTCACHE`, from Linux 6.14 on.
const DONTCACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);

/// The type of a file system that is all memory.
const TMPFS: FsWord = 0x0102_1994;

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The name, without its directory.
    pub name: String,
    /// Whether it is a directory itself.
    pub is_dir: bool,
}

/// A directory. A handle is cheap to clone and says nothing about whether the directory exists.
pub trait Dir: Clone + Send + Sync + Debug + 'static {
    /// An open file of this directory.
    type File: DirFile;
    /// An exclusive lock, held until it is dropped or the process ends.
    type Lock: Send + Sync + Debug + 'static;

    /// Where it is, for messages.
    fn path(&self) -> String;
    /// The directory called `name` inside this one.
    fn subdirectory(&self, name: &str) -> Self;
    /// Makes the directory and those above it; `true` if it did not exist. Durable after
    /// `sync_parent`.
    fn create(&self) -> io::Result<bool>;
    /// Whether the directory exists.
    fn exists(&self) -> io::Result<bool>;
    /// Every name in it, in the order of the names.
    fn list(&self) -> io::Result<Vec<Entry>>;
    /// Opens a file that exists, for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates a file, or empties the one that is there. The name is durable after `sync`.
    fn create_file(&self, name: &str) -> io::Result<Self::File>;
    /// Removes a file; its name is gone for good after `sync`.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Removes the directory called `name` and all it holds.
    fn remove_all(&self, name: &str) -> io::Result<()>;
    /// Renames a file or directory, replacing a file called `to`; durable after `sync`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Gives a file a second name, `as_name` in the directory `to`: the same bytes under both,
    /// until one of them is removed. The name is durable after `to.sync`. Not every file system
    /// can.
    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()>;
    /// Makes the names in this directory durable.
    fn sync(&self) -> io::Result<()>;
    /// Makes this directory's own name durable.
    fn sync_parent(&self) -> io::Result<()>;
    /// Takes the exclusive lock called `name`; `None` if somebody else holds it.
    fn lock(&self, name: &str) -> io::Result<Option<Self::Lock>>;
    /// Whether its disk has stopped answering, as far as somebody watches it.
    fn hangs(&self) -> bool {
        false
    }
    /// What the running kernel is called since it booted: the page cache lives as long as this.
    fn boot_id(&self) -> io::Result<String>;

    /// The whole of a small file; `None` if there is none.
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let file = match self.open(name) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(file.read_up_to(file.len()? as usize, 0)?))
    }
}

/// A file that can be used until it is dropped, also when it was removed meanwhile: as long as it
/// is in use, or holds changes that were not synced. Whether it holds a descriptor is its own
/// business.
pub trait DirFile: Send + Sync + Debug + 'static {
    /// Reads at a position; fewer bytes than asked for only at the end or by the system's whim, 0
    /// at the end.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;
    /// The same, of what is in memory: fails with `WouldBlock` where it would have to wait for the
    /// disk.
    fn read_at_once(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at(buf, at)
    }
    /// As `read_full_at`, for bytes that will not be read again: those that were not in memory do
    /// not stay there, where they would push out what consumers read.
    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_full_at(buf, at)
    }
    /// Lets go of the memory that holds what is synced of the file.
    fn evict(&self) {}
    /// Writes all of `buf` at a position, growing the file if need be.
    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()>;
    /// As `write_at`, for bytes that are checked by whoever reads them and can be made again:
    /// nobody need hear that they were lost.
    fn write_hint_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.write_at(buf, at)
    }
    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Cuts or grows the file; new bytes are zero.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes everything written to the file so far durable, and its length. Never call it again
    /// after an error.
    fn sync_data(&self) -> io::Result<()>;
    /// Reserves space up to `len`, so that a later sync need not; refused where little is left. The
    /// file stays as long as it is: whoever reads a log while it is being written finds its last
    /// batch at the end.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// When the file was last written to; `None` on a disk that keeps no times.
    fn modified(&self) -> io::Result<Option<Timestamp>>;
    /// Announces that the file will be deleted, and that its space may be freed at leisure.
    fn retire(&self) {}
    /// Whether `send_at` works.
    fn can_send(&self) -> bool {
        false
    }
    /// Sends up to `len` bytes from a position on, without a copy; how many, 0 at the end. The
    /// socket shares the file's pages until its peer has them, also after this has returned.
    fn send_at(&self, _to: BorrowedFd<'_>, _len: usize, _at: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads until `buf` is full or the file ends; how many bytes were read.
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

    /// The `wanted` bytes from a position on, or those up to the end of the file.
    fn read_up_to(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; wanted];
        let read = self.read_full_at(&mut bytes, at)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// The same, of what is in memory, or `WouldBlock`.
    fn read_up_to_at_once(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(wanted);
        while bytes.len() < wanted {
            let begin = bytes.len();
            // The zeros are still in the processor's cache when they are overwritten.
            bytes.resize(wanted.min(begin + AT_ONCE), 0);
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
    /// The directory at `path`, whether it exists or not.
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

    /// Where it is.
    pub fn as_path(&self) -> &Path {
        &self.path
    }

    fn sync_names(&self, path: &Path) -> io::Result<()> {
        self.files.patiently(|| File::open(path))?.sync_all()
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
        fs::create_dir_all(&self.path)?;
        Ok(true)
    }

    fn exists(&self) -> io::Result<bool> {
        self.path.try_exists()
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in self.files.patiently(|| fs::read_dir(&self.path))? {
            let entry = entry?;
            // A name that is not UTF-8 cannot be one of ours.
            if let Ok(name) = entry.file_name().into_string() {
                entries.push(Entry {
                    name,
                    is_dir: entry.file_type()?.is_dir(),
                });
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
        options.read(true).write(true).create(true).truncate(true);
        let file = self.files.open(self.path.join(name), &options)?;
        Ok(RealFile::new(file))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        self.files.patiently(|| fs::remove_dir_all(&path))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        fs::hard_link(self.path.join(name), to.path.join(as_name))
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
        options.read(true).write(true).create(true).truncate(false);
        // Not one of the cache's: whoever closes it gives the lock away.
        let file = self.files.patiently(|| options.open(&path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(RealLock { _file: file })),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn boot_id(&self) -> io::Result<String> {
        let read = || fs::read_to_string("/proc/sys/kernel/random/boot_id");
        Ok(self.files.patiently(read)?.trim().to_owned())
    }
}

/// A file of the file system, open while it is used.
#[derive(Debug)]
pub struct RealFile {
    file: CachedFile,
    /// Sending failed because of the file. It is read from then on, which reports a bad disk.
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
                // The kernel or the file system does not know the flag.
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR) => Ok(0),
                read => Ok(read?),
            })?;
        Ok(read + self.read_full_at(&mut buf[read..], at + read as u64)?)
    }

    fn evict(&self) {
        // It is only advice.
        let _ = self
            .file
            .with(|file| Ok(fadvise(file, 0, None, Advice::DontNeed)?));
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
            if space.f_bavail < space.f_blocks / LEFT_TO_DATA {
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
                // A file system that cannot tell may wait.
                Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL => io::ErrorKind::WouldBlock.into(),
                error => error.into(),
            })
        })
    }

    /// Into memory that nobody has written zeros to before.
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
        // The memory may have room for more than was wanted.
        bytes.truncate(wanted);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests;
