//! A type-erased directory, chosen at startup: the real disk in production, or a simulated one.
//!
//! Each call is forwarded exactly once, except if it meets a resource shortage (of file
//! descriptors, memory or space), a bad block or a vanished directory. The cost per system call is
//! one dynamic dispatch, plus tracking the operation in [`DiskActivity`].

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kuorum_protocol::Timestamp;
use parking_lot::RwLock;

use crate::disk::activity::DiskActivity;
use crate::disk::bad_blocks;
use crate::disk::dir::{Dir, DirFile, Entry};
use crate::disk::shortage::ShortageWaitGuard;
use crate::disk::space::{Space, SpaceLevel};
use crate::disk::spare;
use crate::error::{Removed, is_shortage};
use crate::meta_properties::META_PROPERTIES;

/// A type-erased directory. It shares its disk's `DiskActivity` with its subdirectories.
#[derive(Clone, Debug)]
pub struct AnyDir {
    inner: Arc<dyn Directory>,
    disk: Disk,
    pinned_in: Option<Arc<Parent>>,
}

/// Runs the operations of a directory and its files.
#[derive(Clone, Debug)]
struct Disk {
    activity: Arc<DiskActivity>,
    /// See [`Dir::without_space_wait`].
    waits_for_space: bool,
}

impl Disk {
    /// Runs and tracks an operation that is safe to repeat. If the operation waits for file
    /// descriptors, memory or space, the disk watchdog sees that wait as a hung disk.
    fn run<R>(&self, operation: impl FnMut() -> io::Result<R>) -> io::Result<R> {
        self.activity.track(|| self.run_untracked(operation))
    }

    fn run_untracked<R>(&self, operation: impl FnMut() -> io::Result<R>) -> io::Result<R> {
        (self.activity.shortage).run(self.waits_for_space, operation)
    }

    /// Runs and tracks a sync. The sync is retried only if its file could not be opened.
    fn sync(&self, sync: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let activity = &self.activity;
        sync_once(|| activity.track_sync(|| activity.shortage.run(false, &sync)))
    }
}

/// The log directory in which a [pinned](Dir::pinned_in) directory is created again if it vanishes.
/// Holds `None` after the directory has been unpinned. Operations on names hold the read lock.
type Parent = RwLock<Option<Arc<dyn Directory>>>;

/// A type-erased open file.
#[derive(Debug)]
pub struct AnyFile {
    inner: Box<dyn DirFile>,
    disk: Disk,
    has_failed_reads: AtomicBool,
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
    fn move_to(&self, name: &str, to: &AnyDir) -> io::Result<()>;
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

    fn move_to(&self, name: &str, to: &AnyDir) -> io::Result<()> {
        match to.inner.as_any().downcast_ref::<D>() {
            Some(to) => Dir::move_to(self, name, to),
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
        let activity = match dir.as_any().is::<crate::RealDir>() {
            true => DiskActivity::of_real_disk(),
            false => DiskActivity::default(),
        };
        Self {
            inner: Arc::new(dir),
            disk: Disk {
                activity: Arc::new(activity),
                waits_for_space: true,
            },
            pinned_in: None,
        }
    }

    /// Returns the tracker of in-flight operations in this directory and its subdirectories.
    pub fn activity(&self) -> &Arc<DiskActivity> {
        &self.disk.activity
    }

    /// Measures the disk, updates [`Dir::space_level`], and holds spare space if there is enough.
    /// Without `reserve`, the reserve follows from the disk's size.
    ///
    /// # Errors
    /// If the file system does not report its space.
    pub fn check_space(&self, reserve: Option<u64>) -> io::Result<Space> {
        let space = Dir::space(self)?;
        self.activity().space().measured(space, reserve);
        if let Some(path) = self.as_path() {
            spare::adjust(path, space);
        }
        Ok(space)
    }

    /// Makes operations keep retrying through a long shortage of file descriptors, memory or space,
    /// instead of failing after a few seconds. Returns `None` for a simulated directory, whose
    /// shortage cannot end while its thread waits.
    pub fn wait_out_shortages(&self) -> Option<ShortageWaitGuard> {
        self.as_path()?;
        Some(self.activity().shortage.enable())
    }

    /// Notes that the node has finished starting. During startup, a failed read is retried after a
    /// delay. From now on there is no delay, so that a failure is reported promptly and another
    /// replica can take over.
    pub fn finish_recovery(&self) {
        self.activity().shortage.finish_recovery();
    }

    /// Runs and tracks an operation on a name in this directory, unless the directory has been
    /// unpinned. Its path may then belong to another log.
    fn on_name<R>(&self, operation: impl Fn() -> io::Result<R>) -> io::Result<R> {
        self.disk.run(|| {
            let parent = self.pinned_in.as_ref().map(|parent| parent.read());
            match parent.as_deref() {
                Some(None) => Err(Removed.into()),
                Some(Some(_)) | None => operation(),
            }
        })
    }

    /// Runs `operation`. If it fails because the directory is gone, and the directory can be
    /// created again, runs `operation` a second time.
    fn in_existing<R>(&self, operation: impl Fn() -> io::Result<R>) -> io::Result<R> {
        match operation() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.recreate()? => {
                operation()
            }
            result => result,
        }
    }

    /// Creates this directory again after it has vanished, if the directory is pinned. Returns
    /// `true` if the directory is pinned and now exists.
    fn recreate(&self) -> io::Result<bool> {
        let parent = self.pinned_in.as_ref().map(|parent| parent.read());
        let Some(Some(parent)) = parent.as_deref() else {
            return Ok(false);
        };
        // Create nothing if the whole log directory is gone, because its disk may be unmounted.
        if self.disk.run(|| parent.open(META_PROPERTIES)).is_err() {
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
            disk: self.disk.clone(),
            has_failed_reads: AtomicBool::new(false),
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
            disk: self.disk.clone(),
            pinned_in: None,
        }
    }

    fn pinned_in(self, parent: &Self) -> Self {
        let pinned_in = Some(Arc::new(RwLock::new(Some(Arc::clone(&parent.inner)))));
        Self { pinned_in, ..self }
    }

    fn unpin(&self) {
        if let Some(parent) = &self.pinned_in {
            *parent.write() = None;
        }
    }

    #[cfg_attr(feature = "mutations", without(CopiesWaitForSpace => self.clone()))]
    fn without_space_wait(&self) -> Self {
        let mut dir = self.clone();
        dir.disk.waits_for_space = false;
        dir
    }

    fn create(&self) -> io::Result<bool> {
        self.disk.run(|| self.inner.create())
    }

    fn exists(&self) -> io::Result<bool> {
        self.disk.run(|| self.inner.exists())
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        self.in_existing(|| self.disk.run(|| self.inner.list()))
    }

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        let opened = self.on_name(|| self.inner.open(name))?;
        Ok(self.opened(opened))
    }

    fn create_file(&self, name: &str) -> io::Result<AnyFile> {
        let create = || self.on_name(|| self.inner.create_file(name));
        Ok(self.opened(self.in_existing(create)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.on_name(|| self.inner.remove(name))
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        // Bypass the tracking that detects a hung disk, because removing many files is slow even on
        // a healthy one.
        self.disk.run_untracked(|| self.inner.remove_all(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.on_name(|| self.inner.rename(from, to))
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        to.on_name(|| self.inner.link(name, to, as_name))
    }

    fn move_to(&self, name: &str, to: &Self) -> io::Result<()> {
        self.on_name(|| self.inner.move_to(name, to))
    }

    fn sync(&self) -> io::Result<()> {
        self.in_existing(|| self.disk.sync(|| self.inner.sync()))
    }

    fn sync_parent(&self) -> io::Result<()> {
        self.disk.sync(|| self.inner.sync_parent())
    }

    fn lock(&self, name: &str) -> io::Result<Option<AnyLock>> {
        self.disk.run_untracked(|| self.inner.lock(name))
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.run(|| self.inner.space())
    }

    fn space_level(&self) -> SpaceLevel {
        self.activity().space().level()
    }

    fn is_hung(&self) -> bool {
        self.activity().is_hung()
    }

    fn boot_id(&self) -> io::Result<String> {
        self.disk.run_untracked(|| self.inner.boot_id())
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
        self.disk.activity.shortage.pause_after_failed_read();
        let (file, has_failed) = (&*self.inner, &self.has_failed_reads);
        self.disk
            .run(|| bad_blocks::read_around(file, buf, at, has_failed))
    }
}

/// Turns an error from a bad block or a resource shortage into `WouldBlock`, so that the caller
/// falls back to a blocking read, which handles both cases.
fn leave_to_blocking_read(error: io::Error) -> io::Error {
    match bad_blocks::is_cause_of(&error) || is_shortage(&error) {
        true => io::ErrorKind::WouldBlock.into(),
        false => error,
    }
}

impl DirFile for AnyFile {
    fn can_send(&self) -> bool {
        self.inner.can_send()
    }

    fn send_at(&self, to: BorrowedFd<'_>, len: usize, at: u64) -> io::Result<usize> {
        // Do not wait and retry as for a resource shortage: here `EAGAIN` means that the socket's
        // buffer is full.
        (self.disk.activity).track(|| self.inner.send_at(to, len, at))
    }

    fn has_failed_reads(&self) -> bool {
        self.has_failed_reads.load(Ordering::Relaxed)
    }

    fn retire(&self) {
        self.disk.activity.track(|| self.inner.retire());
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.disk.run(|| self.inner.read_at(buf, at))
    }

    fn read_at_once(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner
            .read_at_once(buf, at)
            .map_err(leave_to_blocking_read)
    }

    fn read_full_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let read = self.disk.run(|| self.inner.read_full_at(buf, at));
        read.or_else(|error| self.read_around_bad_blocks(error, buf, at))
    }

    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let read = self.disk.run(|| self.inner.read_uncached_at(buf, at));
        read.or_else(|error| self.read_around_bad_blocks(error, buf, at))
    }

    fn evict(&self) {
        self.disk.activity.track(|| self.inner.evict());
    }

    fn evict_range(&self, at: u64, len: u64) {
        self.disk.activity.track(|| self.inner.evict_range(at, len));
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.disk.activity.space().charge(buf.len() as u64);
        self.disk.run(|| self.inner.write_at(buf, at))
    }

    fn write_hint_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.disk.run(|| self.inner.write_hint_at(buf, at))
    }

    fn len(&self) -> io::Result<u64> {
        self.disk.run(|| self.inner.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.run(|| self.inner.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.sync(|| self.inner.sync_data())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let (space, more) = (self.disk.activity.space(), len.saturating_sub(self.len()?));
        if space.level_after(more) > SpaceLevel::Ample {
            return Err(io::ErrorKind::StorageFull.into());
        }
        space.charge(more);
        self.disk.activity.track(|| self.inner.allocate(len))
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        self.disk.run(|| self.inner.modified())
    }

    fn read_up_to(&self, wanted: usize, at: u64) -> io::Result<Vec<u8>> {
        let read = self.disk.run(|| self.inner.read_up_to(wanted, at));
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
            .map_err(leave_to_blocking_read)
    }
}
