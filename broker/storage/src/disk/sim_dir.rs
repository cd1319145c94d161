//! A simulated in-memory disk. After [`SimDir::crash`], unsynced data may be lost or partly
//! written.
//!
//! In a power loss, each unsynced sector of a file is kept or lost separately. Unsynced directory
//! changes are kept in order up to some point, and the rest are lost. Only what was made durable
//! with `sync_data` (contents and length) or `sync` (directory entries) is sure to survive.
//!
//! As on Linux, the writes that a failed sync covered stay readable, but no later sync stores them.
//!
//! Invariant: the same seed and the same calls produce the same losses.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kuorum_protocol::Timestamp;
use parking_lot::Mutex;
use rustix::io::Errno;

use crate::disk::dir::{Dir, DirFile, Entry};
use crate::disk::space::Space;

const SECTOR: usize = 512;
const ROOT: u64 = 0;
/// The number of failed attempts that simulates 2.5 s without file descriptors.
const ATTEMPTS_WITHOUT_DESCRIPTORS: u64 = 25;

/// A transient error: it leaves the disk unchanged, and a later attempt may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassingError {
    /// `EMFILE`. Any operation can fail with it, because idle files are closed and opened again.
    ProcessDescriptors,
    /// `ENFILE`, with which any operation can fail.
    SystemDescriptors,
    /// `ENOMEM`, from any operation.
    Memory,
    /// `ENOSPC`, from an operation that changes a file or a directory.
    Space,
    /// `EIO`, from a read.
    Read,
}

/// The kind of a disk operation, which decides whether a [`PassingError`] can hit it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Read,
    Change,
    Other,
}

impl PassingError {
    fn of(self, operation: Operation) -> Option<Errno> {
        match self {
            Self::ProcessDescriptors => Some(Errno::MFILE),
            Self::SystemDescriptors => Some(Errno::NFILE),
            Self::Memory => Some(Errno::NOMEM),
            Self::Space => (operation == Operation::Change).then_some(Errno::NOSPC),
            Self::Read => (operation == Operation::Read).then_some(Errno::IO),
        }
    }
}

/// An injected [`PassingError`], and the sequence numbers of the attempts that fail with it.
struct Passing {
    error: PassingError,
    failing: Range<u64>,
    /// How many attempts so far were of a kind that can fail with this error.
    attempts: u64,
}

/// A directory of a simulated disk. Clones, and the directories inside it, share the disk.
#[derive(Clone)]
pub struct SimDir {
    disk: Arc<Mutex<Disk>>,
    path: Vec<String>,
}

impl std::fmt::Debug for SimDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SimDir").field(&self.path()).finish()
    }
}

/// An open file of a simulated disk. A crash invalidates it.
#[derive(Clone)]
pub struct SimFile {
    disk: Arc<Mutex<Disk>>,
    node: u64,
    generation: u64,
    /// As in `RealDir`, every later sync through this handle then fails too.
    has_failed_sync: Arc<AtomicBool>,
}

impl std::fmt::Debug for SimFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SimFile").field(&self.node).finish()
    }
}

/// A lock on a simulated disk; a crash releases it.
pub struct SimLock {
    disk: Arc<Mutex<Disk>>,
    generation: u64,
    path: String,
}

impl std::fmt::Debug for SimLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SimLock").field(&self.path).finish()
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut disk = self.disk.lock();
        if disk.generation == self.generation {
            disk.locks.remove(&self.path);
        }
    }
}

struct Disk {
    random: SplitMix,
    /// Incremented by every crash or kill, which invalidates older handles.
    generation: u64,
    /// Incremented by every power loss.
    boot: u64,
    nodes: BTreeMap<u64, Node>,
    next_node: u64,
    locks: BTreeSet<String>,
    failing_syncs: u32,
    /// The next sync of a file whose name has this suffix fails.
    failing_suffix: Option<String>,
    /// The sync that raises `syncs` to this number fails.
    failing_number: Option<u64>,
    failed_syncs: u64,
    failing_writes: u32,
    full: bool,
    /// The number of attempts to open a file that have failed since the last successful one. `None`
    /// unless the disk is simulating a lack of file descriptors.
    refused_opens: Option<u64>,
    passing: Option<Passing>,
    has_hard_links: bool,
    /// The number of writes, syncs and directory changes that may still happen before the simulated
    /// power loss. `None` if no power loss is scheduled.
    fuse: Option<u64>,
    space: Option<Space>,
    syncs: u64,
    changes: u64,
}

enum Node {
    File(FileNode),
    Dir(DirNode),
}

#[derive(Default)]
struct FileNode {
    live: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<FileChange>,
    /// Reads of these bytes fail, until they are overwritten or cut off.
    unreadable: Range<usize>,
}

enum FileChange {
    Write { at: usize, bytes: Vec<u8> },
    SetLen(usize),
}

#[derive(Default)]
struct DirNode {
    live: BTreeMap<String, u64>,
    durable: BTreeMap<String, u64>,
    pending: Vec<NameChange>,
}

enum NameChange {
    Link(String, u64),
    Unlink(String),
    Rename(String, String),
}

/// A small, well-known generator whose sequence never changes (splitmix64).
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound.max(1) as u64) as usize
    }

    fn coin(&mut self) -> bool {
        self.next() & 1 == 0
    }
}

fn names_after(mut names: BTreeMap<String, u64>, changes: &[NameChange]) -> BTreeMap<String, u64> {
    for change in changes {
        match change {
            NameChange::Link(name, node) => {
                names.insert(name.clone(), *node);
            }
            NameChange::Unlink(name) => {
                names.remove(name);
            }
            NameChange::Rename(from, to) => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
        }
    }
    names
}

fn write_into(bytes: &mut Vec<u8>, at: usize, data: &[u8]) {
    bytes.resize(bytes.len().max(at), 0);
    let (inside, beyond) = data.split_at(data.len().min(bytes.len() - at));
    bytes[at..at + inside.len()].copy_from_slice(inside);
    bytes.extend_from_slice(beyond);
}

impl FileNode {
    fn is_unreadable(&self, positions: Range<usize>) -> bool {
        positions.start.max(self.unreadable.start) < positions.end.min(self.unreadable.end)
    }

    /// Returns the file's contents after a power loss.
    fn after_power_cut(&self, random: &mut SplitMix) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        let style = random.below(4);
        let whole = match style {
            0 => 0,
            1 => self.pending.len(),
            2 => random.below(self.pending.len() + 1),
            _ => 0,
        };
        for (index, change) in self.pending.iter().enumerate() {
            match change {
                _ if style < 2 && index >= whole => {}
                FileChange::SetLen(len) => {
                    if index < whole || (style == 3 && random.coin()) {
                        bytes.resize(*len, 0);
                    }
                }
                FileChange::Write { at, bytes: data } => {
                    if index < whole {
                        write_into(&mut bytes, *at, data);
                    } else if style == 3 || index == whole {
                        Self::write_some_sectors(&mut bytes, *at, data, random);
                    }
                }
            }
        }
        bytes
    }

    fn write_some_sectors(bytes: &mut Vec<u8>, at: usize, data: &[u8], random: &mut SplitMix) {
        let mut done = 0;
        while done < data.len() {
            let until = data.len().min((at + done) / SECTOR * SECTOR + SECTOR - at);
            if random.coin() {
                write_into(bytes, at + done, &data[done..until]);
            }
            done = until;
        }
    }
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{name} does not exist"))
}

fn power_is_off() -> io::Error {
    io::Error::other("the power is off")
}

fn input_output_error() -> io::Error {
    io::Error::other("input/output error")
}

impl Disk {
    /// Counts one change toward the scheduled power loss, and fails if the power is off.
    fn count_change(&mut self) -> io::Result<()> {
        match &mut self.fuse {
            Some(0) => Err(power_is_off()),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Counts one attempt of `operation`, and fails if a transient error was injected for this
    /// attempt.
    fn attempt(&mut self, operation: Operation) -> io::Result<()> {
        if let Some(passing) = &mut self.passing
            && let Some(errno) = passing.error.of(operation)
        {
            passing.attempts += 1;
            if passing.failing.contains(&(passing.attempts - 1)) {
                return Err(errno.into());
            }
        }
        Ok(())
    }

    fn change(&mut self) -> io::Result<()> {
        self.attempt(Operation::Change)?;
        self.changes += 1;
        self.count_change()
    }

    fn write_allowed(&mut self, grows: bool) -> io::Result<()> {
        self.change()?;
        if self.failing_writes > 0 {
            self.failing_writes -= 1;
            return Err(input_output_error());
        }
        if self.full && grows {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "no space left on device",
            ));
        }
        Ok(())
    }

    fn sync_allowed(&mut self) -> io::Result<()> {
        self.count_change()?;
        self.syncs += 1;
        self.failing_syncs += u32::from(self.failing_number == Some(self.syncs));
        if self.failing_syncs > 0 {
            self.failing_syncs -= 1;
            self.failed_syncs += 1;
            return Err(input_output_error());
        }
        Ok(())
    }

    fn open_allowed(&mut self) -> io::Result<()> {
        if let Some(refused) = &mut self.refused_opens {
            *refused = (*refused + 1) % (ATTEMPTS_WITHOUT_DESCRIPTORS + 1);
            if *refused > 0 {
                return Err(Errno::MFILE.into());
            }
        }
        self.attempt(Operation::Other)
    }

    fn has_failing_suffix(&self, file: u64) -> bool {
        let Some(suffix) = &self.failing_suffix else {
            return false;
        };
        let matches = |(name, node): (&String, &u64)| *node == file && name.ends_with(suffix);
        let mut nodes = self.nodes.values();
        nodes.any(|node| matches!(node, Node::Dir(dir) if dir.live.iter().any(matches)))
    }

    fn find(&self, path: &[String]) -> io::Result<u64> {
        let mut at = ROOT;
        for name in path {
            let Some(Node::Dir(dir)) = self.nodes.get(&at) else {
                return Err(not_found(name));
            };
            at = *dir.live.get(name).ok_or_else(|| not_found(name))?;
        }
        Ok(at)
    }

    fn dir(&mut self, path: &[String]) -> io::Result<&mut DirNode> {
        let node = self.find(path)?;
        match self.nodes.get_mut(&node) {
            Some(Node::Dir(dir)) => Ok(dir),
            _ => Err(io::Error::new(
                io::ErrorKind::NotADirectory,
                "not a directory",
            )),
        }
    }

    fn file(&mut self, node: u64, generation: u64) -> io::Result<&mut FileNode> {
        if self.generation != generation {
            return Err(io::Error::other("the file was opened before the crash"));
        }
        match self.nodes.get_mut(&node) {
            Some(Node::File(file)) => Ok(file),
            _ => Err(io::Error::new(io::ErrorKind::IsADirectory, "not a file")),
        }
    }

    fn add(&mut self, node: Node) -> u64 {
        let id = self.next_node;
        self.next_node += 1;
        self.nodes.insert(id, node);
        id
    }

    /// Creates the hard link `to` for the file `from`. Each argument has a directory's path and a
    /// file name in that directory.
    fn add_name(&mut self, from: (&[String], &str), to: (&[String], &str)) -> io::Result<()> {
        let ((source, name), (target, as_name)) = (from, to);
        let node = self.dir(source)?.live.get(name).copied();
        let node = node.ok_or_else(|| not_found(name))?;
        self.change()?;
        let dir = self.dir(target)?;
        if dir.live.contains_key(as_name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        dir.live.insert(as_name.to_owned(), node);
        dir.pending.push(NameChange::Link(as_name.to_owned(), node));
        Ok(())
    }

    fn forget_unreachable(&mut self) {
        let mut reachable = BTreeSet::from([ROOT]);
        let mut queue = vec![ROOT];
        while let Some(node) = queue.pop() {
            if let Some(Node::Dir(dir)) = self.nodes.get(&node) {
                for child in dir.live.values() {
                    if reachable.insert(*child) {
                        queue.push(*child);
                    }
                }
            }
        }
        self.nodes.retain(|node, _| reachable.contains(node));
    }
}

impl SimDir {
    /// Creates an empty disk and returns its root directory.
    pub fn new(seed: u64) -> Self {
        let disk = Disk {
            random: SplitMix(seed),
            generation: 0,
            boot: 0,
            nodes: BTreeMap::from([(ROOT, Node::Dir(DirNode::default()))]),
            next_node: ROOT + 1,
            locks: BTreeSet::new(),
            failing_syncs: 0,
            failing_suffix: None,
            failing_number: None,
            failed_syncs: 0,
            failing_writes: 0,
            full: false,
            refused_opens: None,
            passing: None,
            has_hard_links: true,
            fuse: None,
            space: None,
            syncs: 0,
            changes: 0,
        };
        Self {
            disk: Arc::new(Mutex::new(disk)),
            path: Vec::new(),
        }
    }

    /// Simulates a power loss and reboot. The seed decides whether unsynced data is lost, kept or
    /// torn. Open files become invalid.
    pub fn crash(&self) {
        let mut disk = self.disk.lock();
        let disk = &mut *disk;
        disk.generation += 1;
        disk.boot += 1;
        disk.locks.clear();
        disk.fuse = None;
        for node in disk.nodes.values_mut() {
            match node {
                Node::File(file) => {
                    file.live = file.after_power_cut(&mut disk.random);
                    file.durable = file.live.clone();
                    file.pending.clear();
                }
                Node::Dir(dir) => {
                    let kept = disk.random.below(dir.pending.len() + 1);
                    dir.live = names_after(std::mem::take(&mut dir.durable), &dir.pending[..kept]);
                    dir.durable = dir.live.clone();
                    dir.pending.clear();
                }
            }
        }
        disk.forget_unreachable();
    }

    /// Like [`Self::crash`], but every file loses all its unsynced writes, whatever the seed.
    pub fn crash_losing_unsynced(&self) {
        for node in self.disk.lock().nodes.values_mut() {
            if let Node::File(file) = node {
                file.pending.clear();
            }
        }
        self.crash();
    }

    /// Simulates killing the process. Open files become invalid and locks are released, but the
    /// page cache keeps all data.
    pub fn kill(&self) {
        let mut disk = self.disk.lock();
        disk.generation += 1;
        disk.locks.clear();
        disk.fuse = None;
    }

    /// Makes the next sync fail. If that is a file's, a crash loses the writes that it covered,
    /// unless they are repeated.
    pub fn fail_next_sync(&self) {
        self.disk.lock().failing_syncs += 1;
    }

    /// Like [`Self::fail_next_sync`], for the next sync of a file whose name ends with `suffix`.
    pub fn fail_next_sync_of(&self, suffix: &str) {
        self.disk.lock().failing_suffix = Some(suffix.to_owned());
    }

    /// Like [`Self::fail_next_sync`], after this many more syncs.
    pub fn fail_sync_after(&self, syncs: u64) {
        let mut disk = self.disk.lock();
        disk.failing_number = Some(disk.syncs + syncs + 1);
    }

    /// Returns the number of injected sync failures that have occurred.
    pub fn failed_syncs(&self) -> u64 {
        self.disk.lock().failed_syncs
    }

    /// Makes the next write fail.
    pub fn fail_next_write(&self) {
        self.disk.lock().failing_writes += 1;
    }

    /// Makes reads of part of a file fail with `EIO`, also after a crash. As on a real disk,
    /// overwriting that part makes it readable again.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn fail_reads(&self, name: &str, positions: Range<u64>) -> io::Result<()> {
        let file = self.open(name)?;
        let mut disk = self.disk.lock();
        disk.file(file.node, file.generation)?.unreadable =
            positions.start as usize..positions.end as usize;
        Ok(())
    }

    /// Returns whether [`Self::fail_reads`] still affects a file.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn has_unreadable_bytes(&self, name: &str) -> io::Result<bool> {
        let opened = self.open(name)?;
        let mut disk = self.disk.lock();
        let file = disk.file(opened.node, opened.generation)?;
        Ok(file.is_unreadable(0..file.live.len()))
    }

    /// Clears injected sync and write failures, transient errors, and any lack of space or
    /// descriptors.
    pub fn clear_faults(&self) {
        let mut disk = self.disk.lock();
        disk.failing_syncs = 0;
        disk.failing_suffix = None;
        disk.failing_writes = 0;
        disk.failing_number = None;
        disk.full = false;
        disk.refused_opens = None;
        disk.passing = None;
    }

    /// Simulates a lack of file descriptors until [`Self::clear_faults`]. Opening or creating a
    /// file then fails repeatedly with `EMFILE` before it succeeds.
    ///
    /// The shortage is measured in attempts, because simulated time stands still while a thread
    /// waits. Each operation fails as many times as it would be retried in 2.5 s on a real disk.
    pub fn run_out_of_descriptors(&self) {
        self.disk.lock().refused_opens = Some(0);
    }

    /// Injects `error` into the attempts whose numbers are in `failing`. Attempts are numbered from
    /// 0, starting with the next one. Only operations that can fail with this error are counted.
    pub fn fail_attempts(&self, error: PassingError, failing: Range<u64>) {
        self.disk.lock().passing = Some(Passing {
            error,
            failing,
            attempts: 0,
        });
    }

    /// Returns the number of attempts since [`Self::fail_attempts`]. Only operations that can fail
    /// with the injected error are counted.
    pub fn attempts(&self) -> u64 {
        let disk = self.disk.lock();
        disk.passing.as_ref().map_or(0, |passing| passing.attempts)
    }

    /// Makes every hard link fail with `EPERM`, as on a file system that has none.
    pub fn refuse_hard_links(&self) {
        self.disk.lock().has_hard_links = false;
    }

    /// Sets whether the disk is full. While it is, writes cannot grow a file.
    pub fn set_full(&self, full: bool) {
        self.disk.lock().full = full;
    }

    /// Sets the space that the disk reports. It does not limit writes.
    pub fn set_space(&self, space: Space) {
        self.disk.lock().space = Some(space);
    }

    /// Schedules a power loss after this many more writes, syncs or directory changes. Reads and
    /// changes then fail until `crash` or `kill`.
    pub fn cut_power_after(&self, changes: u64) {
        self.disk.lock().fuse = Some(changes);
    }

    /// Returns whether the scheduled power loss has happened.
    pub fn is_without_power(&self) -> bool {
        self.disk.lock().fuse == Some(0)
    }

    /// Returns the number of syncs so far, for tests of group commit.
    pub fn sync_count(&self) -> u64 {
        self.disk.lock().syncs
    }

    /// Returns the number of operations so far that changed a file or a directory.
    pub fn change_count(&self) -> u64 {
        self.disk.lock().changes
    }
}

impl Dir for SimDir {
    type File = SimFile;
    type Lock = SimLock;

    fn path(&self) -> String {
        format!("/{}", self.path.join("/"))
    }

    fn subdirectory(&self, name: &str) -> Self {
        let mut path = self.path.clone();
        path.push(name.to_owned());
        Self {
            disk: Arc::clone(&self.disk),
            path,
        }
    }

    fn create(&self) -> io::Result<bool> {
        let mut disk = self.disk.lock();
        let mut created = false;
        for depth in 0..self.path.len() {
            if disk.find(&self.path[..=depth]).is_err() {
                disk.change()?;
                let node = disk.add(Node::Dir(DirNode::default()));
                let name = self.path[depth].clone();
                let parent = disk.dir(&self.path[..depth])?;
                parent.live.insert(name.clone(), node);
                parent.pending.push(NameChange::Link(name, node));
                created = true;
            }
        }
        Ok(created)
    }

    fn exists(&self) -> io::Result<bool> {
        let mut disk = self.disk.lock();
        disk.attempt(Operation::Other)?;
        Ok(disk.find(&self.path).is_ok())
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut disk = self.disk.lock();
        disk.attempt(Operation::Other)?;
        let names = disk.dir(&self.path)?.live.clone();
        let is_dir = |node: &u64| matches!(disk.nodes.get(node), Some(Node::Dir(_)));
        Ok(names
            .iter()
            .map(|(name, node)| Entry {
                name: name.clone(),
                is_dir: is_dir(node),
            })
            .collect())
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let mut disk = self.disk.lock();
        disk.open_allowed()?;
        let node = *disk
            .dir(&self.path)?
            .live
            .get(name)
            .ok_or_else(|| not_found(name))?;
        let generation = disk.generation;
        disk.file(node, generation)?;
        Ok(SimFile {
            disk: Arc::clone(&self.disk),
            node,
            generation,
            has_failed_sync: Arc::default(),
        })
    }

    fn create_file(&self, name: &str) -> io::Result<SimFile> {
        match self.open(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            existing => return existing.and_then(|file| file.set_len(0).map(|()| file)),
        }
        let mut disk = self.disk.lock();
        disk.dir(&self.path)?;
        disk.write_allowed(true)?;
        let node = disk.add(Node::File(FileNode::default()));
        let generation = disk.generation;
        let dir = disk.dir(&self.path)?;
        dir.live.insert(name.to_owned(), node);
        dir.pending.push(NameChange::Link(name.to_owned(), node));
        Ok(SimFile {
            disk: Arc::clone(&self.disk),
            node,
            generation,
            has_failed_sync: Arc::default(),
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        let dir = disk.dir(&self.path)?;
        dir.live.remove(name).ok_or_else(|| not_found(name))?;
        dir.pending.push(NameChange::Unlink(name.to_owned()));
        Ok(())
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        let dir = disk.dir(&self.path)?;
        let node = dir.live.remove(from).ok_or_else(|| not_found(from))?;
        dir.live.insert(to.to_owned(), node);
        dir.pending
            .push(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        let mut disk = self.disk.lock();
        if !disk.has_hard_links {
            return Err(Errno::PERM.into());
        }
        disk.add_name((&self.path, name), (&to.path, as_name))
    }

    fn move_to(&self, name: &str, to: &Self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.add_name((&self.path, name), (&to.path, name))?;
        let dir = disk.dir(&self.path)?;
        dir.live.remove(name);
        dir.pending.push(NameChange::Unlink(name.to_owned()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.attempt(Operation::Other)?;
        disk.sync_allowed()?;
        let dir = disk.dir(&self.path)?;
        dir.durable = dir.live.clone();
        dir.pending.clear();
        Ok(())
    }

    fn sync_parent(&self) -> io::Result<()> {
        let Some((_, parent)) = self.path.split_last() else {
            return Ok(());
        };
        Self {
            disk: Arc::clone(&self.disk),
            path: parent.to_vec(),
        }
        .sync()
    }

    fn lock(&self, name: &str) -> io::Result<Option<SimLock>> {
        let path = format!("{}/{name}", self.path());
        let mut disk = self.disk.lock();
        disk.dir(&self.path)?;
        if !disk.locks.insert(path.clone()) {
            return Ok(None);
        }
        Ok(Some(SimLock {
            disk: Arc::clone(&self.disk),
            generation: disk.generation,
            path,
        }))
    }

    fn space(&self) -> io::Result<Space> {
        let space = self.disk.lock().space;
        space.ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    fn boot_id(&self) -> io::Result<String> {
        Ok(format!("boot-{}", self.disk.lock().boot))
    }
}

impl DirFile for SimFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let mut disk = self.disk.lock();
        if disk.fuse == Some(0) {
            return Err(power_is_off());
        }
        disk.attempt(Operation::Read)?;
        let file = disk.file(self.node, self.generation)?;
        let at = (at as usize).min(file.live.len());
        let count = buf.len().min(file.live.len() - at);
        if file.is_unreadable(at..at + count) {
            return Err(Errno::IO.into());
        }
        buf[..count].copy_from_slice(&file.live[at..at + count]);
        Ok(count)
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let at = at as usize;
        let grows = disk.file(self.node, self.generation)?.live.len() < at + buf.len();
        disk.write_allowed(grows)?;
        let file = disk.file(self.node, self.generation)?;
        if file.is_unreadable(at..at + buf.len()) {
            file.unreadable = 0..0;
        }
        write_into(&mut file.live, at, buf);
        file.pending.push(FileChange::Write {
            at,
            bytes: buf.to_vec(),
        });
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let mut disk = self.disk.lock();
        disk.attempt(Operation::Other)?;
        Ok(disk.file(self.node, self.generation)?.live.len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        let file = disk.file(self.node, self.generation)?;
        file.live.resize(len as usize, 0);
        file.pending.push(FileChange::SetLen(len as usize));
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.file(self.node, self.generation)?;
        disk.attempt(Operation::Other)?;
        if disk.has_failing_suffix(self.node) {
            disk.failing_suffix = None;
            disk.failing_syncs += 1;
        }
        if disk.fuse == Some(0) {
            return Err(power_is_off());
        }
        if self.has_failed_sync.load(Ordering::Relaxed) {
            return Err(input_output_error());
        }
        let synced = disk.sync_allowed();
        self.has_failed_sync
            .store(synced.is_err(), Ordering::Relaxed);
        let file = disk.file(self.node, self.generation)?;
        for change in file.pending.drain(..) {
            match change {
                FileChange::SetLen(len) => file.durable.resize(len, 0),
                FileChange::Write { .. } if synced.is_err() => {}
                FileChange::Write { at, bytes } => write_into(&mut file.durable, at, &bytes),
            }
        }
        file.durable.resize(file.live.len(), 0);
        synced
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        if disk.file(self.node, self.generation)?.live.len() < len as usize {
            disk.write_allowed(true)?;
        }
        Ok(())
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        Ok(None)
    }
}
