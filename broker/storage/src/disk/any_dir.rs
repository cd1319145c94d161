//! A type-erased directory, chosen at startup: the real disk in production, or a simulated one.
//!
//! Each call is forwarded exactly once, except if it meets a bad block or a vanished directory. The cost per
//! system call is one dynamic dispatch, plus tracking the operation in [`DiskActivity`].

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kuorum_protocol::Timestamp;
use parking_lot::Mutex;

use crate::disk::activity::DiskActivity;
use crate::disk::bad_blocks;
use crate::disk::dir::{Dir, DirFile, Entry};
use crate::disk::space::{Space, SpaceLevel};
use crate::disk::space_wait::SpaceWaitGuard;
use crate::disk::spare;
use crate::meta_properties::META_PROPERTIES;

/// A type-erased directory. It shares its disk's `DiskActivity` with its subdirectories.
#[derive(Clone, Debug)]
pub struct AnyDir {
    inner: Arc<dyn Directory>,
    activity: Arc<DiskActivity>,
    pinned_in: Option<Arc<Parent>>,
}

/// The log directory in which a directory is [pinned](Dir::pinned_in), until it is unpinned.
type Parent = Mutex<Option<Arc<dyn Directory>>>;

/// A type-erased open file.
#[derive(Debug)]
pub struct AnyFile {
    inner: Box<dyn DirFile>,
    activity: Arc<DiskActivity>,
    has_logged_bad_block: AtomicBool,
}

/// A type-erased lock.
#[derive(Debug)]
pub struct AnyLock {
    _lock: Box<dyn Lock>,
}

trait Lock: Send + Sync + Debug {}

impl<L: Send + Sync + Debug> Lock for L {}

/// [`Dir`] without its associated types.
trait Directory: Send + Sync + Debug {
    fn path(&self) -> String;
    fn subdirectory(&self, name: &str) -> Arc<dyn Directory>;
    fn create(&self) -> io::Result<bool>;
    fn exists(&self) -> io::Result<bool>;
    fn list(&self) -> io::Result<Vec<Entry>>;
    fn open(&self, name: &str) -> io::Result<Box<dyn DirFile>>;
    fn create_file(&self, name: &str) -> io::Result<Box<dyn DirFile>>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn remove_all(&self, name: &str) -> io::Result<()>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn link(&self, name: &str, to: &AnyDir, as_name: &str) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
    fn sync_parent(&self) -> io::Result<()>;
    fn lock(&self, name: &str) -> io::Result<Option<AnyLock>>;
    fn boot_id(&self) -> io::Result<String>;
    fn space(&self) -> io::Result<Space>;
    fn as_any(&self) -> &dyn Any;
}

impl<D: Dir> Directory for D {
    fn path(&self) -> String {
        Dir::path(self)
    }

    fn subdirectory(&self, name: &str) -> Arc<dyn Directory> {
        Arc::new(Dir::subdirectory(self, name))
    }

    fn create(&self) -> io::Result<bool> {
        Dir::create(self)
    }

    fn exists(&self) -> io::Result<bool> {
        Dir::exists(self)
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        Dir::list(self)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DirFile>> {
        Ok(Box::new(Dir::open(self, name)?))
    }

    fn create_file(&self, name: &str) -> io::Result<Box<dyn DirFile>> {
        Ok(Box::new(Dir::create_file(self, name)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Dir::remove(self, name)
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        Dir::remove_all(self, name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Dir::rename(self, from, to)
    }

    fn link(&self, name: &str, to: &AnyDir, as_name: &str) -> io::Result<()> {
        match to.inner.as_any().downcast_ref::<D>() {
            Some(to) => Dir::link(self, name, to, as_name),
            None => Err(io::ErrorKind::CrossesDevices.into()),
        }
    }

    fn sync(&self) -> io::Result<()> {
        Dir::sync(self)
    }

    fn sync_parent(&self) -> io::Result<()> {
        Dir::sync_parent(self)
    }

    fn lock(&self, name: &str) -> io::Result<Option<AnyLock>> {
        let lock = Dir::lock(self, name)?;
        Ok(lock.map(|lock| AnyLock {
            _lock: Box::new(lock),
        }))
    }

    fn boot_id(&self) -> io::Result<String> {
        Dir::boot_id(self)
    }

    fn space(&self) -> io::Result<Space> {
        Dir::space(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl AnyDir {
    /// Wraps `dir`, erasing its type.
    pub fn new(dir: impl Dir) -> Self {
        Self {
            inner: Arc::new(dir),
            activity: Arc::default(),
            pinned_in: None,
        }
    }

    /// Returns the tracker of in-flight operations in this directory and its subdirectories.
    pub fn activity(&self) -> &Arc<DiskActivity> {
        &self.activity
    }

    /// Measures the disk, updates [`Dir::space_level`], and holds spare space if there is enough.
    /// Without `reserve`, the reserve follows from the disk's size.
    ///
    /// # Errors
    /// If the file system does not report its space.
    pub fn check_space(&self, reserve: Option<u64>) -> io::Result<Space> {
        let space = Dir::space(self)?;
        self.activity.space().measured(space, reserve);
        if let Some(path) = self.as_path() {
            spare::adjust(path, space);
        }
        Ok(space)
    }

    /// Makes writes wait while the disk is full. Returns `None` for a simulated directory.
    pub fn wait_when_full(&self) -> Option<SpaceWaitGuard> {
        let dir = super::dir::RealDir::new(self.as_path()?);
        Some(self.activity.space_wait.enable(dir))
    }

    /// Runs `operation`, and once more if it found the directory gone and that could be created again.
    fn in_existing<R>(&self, operation: impl Fn() -> io::Result<R>) -> io::Result<R> {
        match operation() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.recreate()? => {
                operation()
            }
            result => result,
        }
    }

    /// Returns whether the directory is pinned, and exists now.
    fn recreate(&self) -> io::Result<bool> {
        let parent = self.pinned_in.as_ref().map(|parent| parent.lock());
        let Some(Some(parent)) = parent.as_deref() else {
            return Ok(false);
        };
        // If the whole log directory is gone, its disk may be unmounted.
        if self
            .activity
            .track(|| parent.open(META_PROPERTIES))
            .is_err()
        {
            return Ok(false);
        }
        if Dir::create(self)? {
            tracing::error!(
                dir = Dir::path(self),
                "a partition's directory has vanished; its files will be repaired"
            );
            Dir::sync_parent(self)?;
        }
        Ok(true)
    }

    fn opened(&self, inner: Box<dyn DirFile>) -> AnyFile {
        AnyFile {
            inner,
            has_logged_bad_block: AtomicBool::new(false),
            activity: Arc::clone(&self.activity),
        }
    }

    /// Returns the file system path, or `None` for a simulated directory.
    pub fn as_path(&self) -> Option<&Path> {
        let real = self.inner.as_any().downcast_ref::<crate::RealDir>();
        real.map(crate::RealDir::as_path)
    }
}

/// Runs a sync without retrying. After a failure the kernel discards the unwritten data, so a retry
/// would falsely succeed.
#[cfg_attr(feature = "mutations", without(FailedSyncIsRepeated => sync().or_else(|_| sync())))]
fn sync_once(sync: impl Fn() -> io::Result<()>) -> io::Result<()> {
    sync()
}

impl Dir for AnyDir {
    type File = AnyFile;
    type Lock = AnyLock;

    fn path(&self) -> String {
        self.inner.path()
    }

    fn subdirectory(&self, name: &str) -> Self {
        Self {
            inner: self.inner.subdirectory(name),
            activity: Arc::clone(&self.activity),
            pinned_in: None,
        }
    }

    fn pinned_in(self, parent: &Self) -> Self {
        let pinned_in = Some(Arc::new(Mutex::new(Some(Arc::clone(&parent.inner)))));
        Self { pinned_in, ..self }
    }

    fn unpin(&self) {
        if let Some(parent) = &self.pinned_in {
            *parent.lock() = None;
        }
    }

    fn create(&self) -> io::Result<bool> {
        self.activity.track_write(|| self.inner.create())
    }

    fn exists(&self) -> io::Result<bool> {
        self.activity.track(|| self.inner.exists())
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        self.in_existing(|| self.activity.track(|| self.inner.list()))
    }

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        let opened = self.activity.track(|| self.inner.open(name))?;
        Ok(self.opened(opened))
    }

    fn create_file(&self, name: &str) -> io::Result<AnyFile> {
        let create = || self.activity.track_write(|| self.inner.create_file(name));
        Ok(self.opened(self.in_existing(create)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.activity.track(|| self.inner.remove(name))
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        // Bypass the tracking that detects a hung disk, because removing many files is slow even on
        // a healthy one.
        self.inner.remove_all(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.activity.track_write(|| self.inner.rename(from, to))
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        self.activity
            .track_write(|| self.inner.link(name, to, as_name))
    }

    fn sync(&self) -> io::Result<()> {
        self.in_existing(|| sync_once(|| self.activity.track_sync(|| self.inner.sync())))
    }

    fn sync_parent(&self) -> io::Result<()> {
        sync_once(|| self.activity.track_sync(|| self.inner.sync_parent()))
    }

    fn lock(&self, name: &str) -> io::Result<Option<AnyLock>> {
        self.inner.lock(name)
    }

    fn space(&self) -> io::Result<Space> {
        self.activity.track(|| self.inner.space())
    }

    fn space_level(&self) -> SpaceLevel {
        self.activity.space().level()
    }

    fn is_hung(&self) -> bool {
        self.activity.is_hung()
    }

    fn boot_id(&self) -> io::Result<String> {
        self.inner.boot_id()
    }
}

impl AnyFile {
    fn read_around_bad_blocks(
        &self,
        error: io::Error,
        buf: &mut [u8],
        at: u64,
    ) -> io::Result<usize> {
        if !bad_blocks::is_cause_of(&error) {
            return Err(error);
        }
        if !self.has_logged_bad_block.swap(true, Ordering::Relaxed) {
            tracing::warn!(%error, at, "a read failed; blocks that stay unreadable count as damage");
        }
        (self.activity).track(|| bad_blocks::read_around(&*self.inner, buf, at))
    }
}

/// Leaves a bad block to the blocking read that follows.
fn block_on_bad_blocks(error: io::Error) -> io::Error {
    match bad_blocks::is_cause_of(&error) {
        true => io::ErrorKind::WouldBlock.into(),
        false => error,
    }
}

impl DirFile for AnyFile {
    fn can_send(&self) -> bool {
        self.inner.can_send()
    }

    fn send_at(&self, to: BorrowedFd<'_>, len: usize, at: u64) -> io::Result<usize> {
        self.activity.track(|| self.inner.send_at(to, len, at))
    }

    fn retire(&self) {
        self.activity.track(|| self.inner.retire());
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.activity.track(|| self.inner.read_at(buf, at))
    }

    fn read_at_once(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner
            .read_at_once(buf, at)
            .map_err(block_on_bad_blocks)
    }

    fn read_full_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let read = self.activity.track(|| self.inner.read_full_at(buf, at));
        read.or_else(|error| self.read_around_bad_blocks(error, buf, at))
    }

    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let read = self.activity.track(|| self.inner.read_uncached_at(buf, at));
        read.or_else(|error| self.read_around_bad_blocks(error, buf, at))
    }

    fn evict(&self) {
        self.activity.track(|| self.inner.evict());
    }

    fn evict_range(&self, at: u64, len: u64) {
        self.activity.track(|| self.inner.evict_range(at, len));
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.activity.space().charge(buf.len() as u64);
        self.activity.track_write(|| self.inner.write_at(buf, at))
    }

    fn write_hint_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.activity
            .track_write(|| self.inner.write_hint_at(buf, at))
    }

    fn len(&self) -> io::Result<u64> {
        self.activity.track(|| self.inner.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.activity.track(|| self.inner.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        sync_once(|| self.activity.track_sync(|| self.inner.sync_data()))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let (space, more) = (self.activity.space(), len.saturating_sub(self.len()?));
        if space.level_after(more) > SpaceLevel::Ample {
            return Err(io::ErrorKind::StorageFull.into());
        }
        space.charge(more);
        self.activity.track(|| self.inner.allocate(len))
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        self.activity.track(|| self.inner.modified())
    }

    fn read_up_to(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let read = self.activity.track(|| self.inner.read_up_to(wanted, at));
        read.or_else(|error| {
            let mut bytes = vec![0; wanted];
            let count = self.read_around_bad_blocks(error, &mut bytes, at)?;
            bytes.truncate(count);
            Ok(bytes)
        })
    }

    fn read_up_to_at_once(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        self.inner
            .read_up_to_at_once(wanted, at)
            .map_err(block_on_bad_blocks)
    }
}
