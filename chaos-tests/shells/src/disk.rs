//! A disk that loses unsynced data. It can also lie about syncs, to show that the checks notice.

use std::io;

use kuorum_protocol::Timestamp;
use kuorum_storage::journal::JOURNAL;
use kuorum_storage::{Dir, DirFile, Entry, SimDir, Space};

/// The error number that `link` returns on a file system without hard links.
const EPERM: i32 = 1;

/// Which syncs a disk reports as done without doing them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lie {
    /// Syncs of the metadata log, as if entries were acknowledged before being flushed.
    LogIsSynced,
    /// Syncs of the Raft vote, as if it were granted before being flushed.
    VoteIsSynced,
    /// Syncs of the brokers' segments and journals, as if records were acknowledged before being
    /// flushed.
    RecordsAreSynced,
}

/// The disk of a controller or of a broker.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    inner: SimDir,
    pub(crate) lie: Option<Lie>,
    /// Whether the disk's file system supports hard links. A change takes effect at the node's next
    /// start.
    pub(crate) has_links: bool,
}

/// An open file of a [`Disk`].
#[derive(Clone, Debug)]
pub(crate) struct DiskFile {
    inner: <SimDir as Dir>::File,
    /// Whether its syncs are skipped.
    skips_syncs: bool,
}

impl Disk {
    pub(crate) fn new(seed: u64, lie: Option<Lie>) -> Self {
        Self {
            inner: SimDir::new(seed),
            lie,
            has_links: true,
        }
    }

    /// Returns the underlying disk, for injecting faults.
    pub(crate) fn simulated(&self) -> &SimDir {
        &self.inner
    }

    fn file(&self, name: &str, inner: <SimDir as Dir>::File) -> DiskFile {
        let skips_syncs = match self.lie {
            None => false,
            Some(Lie::LogIsSynced) => name.ends_with(".log"),
            Some(Lie::RecordsAreSynced) => name.ends_with(".log") || name == JOURNAL,
            Some(Lie::VoteIsSynced) => name.starts_with("vote"),
        };
        DiskFile { inner, skips_syncs }
    }
}

impl Dir for Disk {
    type File = DiskFile;
    type Lock = <SimDir as Dir>::Lock;

    fn path(&self) -> String {
        self.inner.path()
    }

    fn subdirectory(&self, name: &str) -> Self {
        Self {
            inner: self.inner.subdirectory(name),
            ..*self
        }
    }

    fn create(&self) -> io::Result<bool> {
        self.inner.create()
    }

    fn exists(&self) -> io::Result<bool> {
        self.inner.exists()
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        self.inner.list()
    }

    fn open(&self, name: &str) -> io::Result<DiskFile> {
        Ok(self.file(name, self.inner.open(name)?))
    }

    fn create_file(&self, name: &str) -> io::Result<DiskFile> {
        Ok(self.file(name, self.inner.create_file(name)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        self.inner.remove_all(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        if !self.has_links {
            return Err(io::Error::from_raw_os_error(EPERM));
        }
        self.inner.link(name, &to.inner, as_name)
    }

    fn move_to(&self, name: &str, to: &Self) -> io::Result<()> {
        self.inner.move_to(name, &to.inner)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn sync_parent(&self) -> io::Result<()> {
        self.inner.sync_parent()
    }

    fn lock(&self, name: &str) -> io::Result<Option<Self::Lock>> {
        self.inner.lock(name)
    }

    fn space(&self) -> io::Result<Space> {
        self.inner.space()
    }

    fn boot_id(&self) -> io::Result<String> {
        self.inner.boot_id()
    }
}

impl DirFile for DiskFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at(buf, at)
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.inner.write_at(buf, at)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.skips_syncs {
            return Ok(());
        }
        self.inner.sync_data()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.inner.allocate(len)
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        self.inner.modified()
    }
}
