//! The disk of the chaos build: the real file system, plus a journal of unsynced changes and
//! injected faults. Only built with the `chaos` feature, where it is exported in place of
//! [`RealDir`].
//!
//! Invariant: data in the page cache survives a killed process. Only [`cut_power`] discards it, and
//! never anything that a completed sync covered. As on Linux, no sync covers the bytes on which
//! an earlier sync failed, unless they are written again.
//!
//! `KUORUM_CHAOS_DIR` names the process's chaos directory. If it is unset, this is the plain disk.
//! The directory holds the `journal`, `removed` files that may have to be restored, the active
//! `faults` (see [`Fault`]) and `boot-id`.

mod lost;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use kuorum_protocol::Timestamp;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::disk::dir::{Dir, DirFile, Entry, RealDir, RealFile, RealLock};

/// The environment variable that names the directory where a process keeps its journal of file
/// system changes and reads the disk faults to inject.
pub const CHAOS_DIR: &str = "KUORUM_CHAOS_DIR";

const JOURNAL: &str = "journal";
const REMOVED: &str = "removed";
const FAULTS: &str = "faults";
const BOOT_ID: &str = "boot-id";
/// The unit that a disk writes atomically.
const SECTOR: u64 = 512;

/// A journal entry: a change, recorded before it is made, or a sync, recorded after it completes.
/// Files and directories are identified by inode, since names change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Line {
    Made {
        path: PathBuf,
        parent: u64,
    },
    Created {
        dir: u64,
        name: String,
    },
    Removed {
        dir: u64,
        name: String,
        kept: String,
    },
    Renamed {
        dir: u64,
        from: String,
        to: String,
        node: u64,
        replaced: Option<String>,
    },
    Written {
        node: u64,
        at: u64,
        len: u64,
        before: u64,
        saved: Option<String>,
    },
    Resized {
        node: u64,
        before: u64,
        saved: Option<(u64, String)>,
    },
    /// A completed sync of the file or directory with inode `node`. It made durable all changes to
    /// that inode that are recorded in the journal's first `lines` lines.
    Synced {
        node: u64,
        lines: u64,
    },
    /// The bytes `from..until` of a file, which a failed sync left only in the page cache.
    Lost {
        node: u64,
        from: u64,
        until: u64,
        /// A hard link to the file, which also keeps its inode number from being reused.
        kept: String,
        /// What the disk still holds there. Empty if the bytes were appended.
        old: Vec<u8>,
    },
}

impl Line {
    /// Returns the inode of the file or directory that this entry affects.
    fn node(&self) -> u64 {
        match self {
            Self::Made { parent, .. } => *parent,
            Self::Created { dir, .. } | Self::Removed { dir, .. } | Self::Renamed { dir, .. } => {
                *dir
            }
            Self::Written { node, .. }
            | Self::Resized { node, .. }
            | Self::Synced { node, .. }
            | Self::Lost { node, .. } => *node,
        }
    }

    fn kept(&self) -> Option<&str> {
        match self {
            Self::Removed { kept, .. } | Self::Lost { kept, .. } => Some(kept),
            Self::Renamed { replaced, .. } => replaced.as_deref(),
            Self::Written { saved, .. } => saved.as_deref(),
            Self::Resized { saved, .. } => saved.as_ref().map(|(_, name)| name.as_str()),
            Self::Made { .. } | Self::Created { .. } | Self::Synced { .. } => None,
        }
    }
}

/// An injected failure or delay, active while its line is in the `faults` file.
///
/// The format is `OPERATION PATH EFFECT`. The operation is `read`, `write`, `sync` or `any`. PATH
/// is a substring of the file's path, or `*` for every file. The effect is `eio`, `enospc`, `short`
/// (write half, then fail) or `delay=MILLISECONDS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    operation: String,
    path: String,
    effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    InputOutput,
    NoSpace,
    Short,
    Delay(Duration),
}

impl Fault {
    /// Parses one line. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let (operation, path, effect) = (words.next()?, words.next()?, words.next()?);
        let effect = match effect {
            "eio" => Effect::InputOutput,
            "enospc" => Effect::NoSpace,
            "short" => Effect::Short,
            other => Effect::Delay(Duration::from_millis(
                other.strip_prefix("delay=")?.parse().ok()?,
            )),
        };
        let known =
            matches!(operation, "read" | "write" | "sync" | "any") && words.next().is_none();
        known.then(|| Self {
            operation: operation.to_owned(),
            path: path.to_owned(),
            effect,
        })
    }

    fn hits(&self, operation: &str, path: &Path) -> bool {
        (self.operation == "any" || self.operation == operation)
            && (self.path == "*" || path.to_string_lossy().contains(&self.path))
    }
}

/// The state of one process's disk fault injection: the journal of its file system changes, and the
/// faults to inject. Both are stored in the directory named by `KUORUM_CHAOS_DIR`.
#[derive(Debug)]
struct ChaosState {
    home: PathBuf,
    journal: Mutex<Journal>,
    /// Files and directories whose last sync failed, with the thread that was told. Threads that
    /// sync one file at once use a descriptor each, so each gets the error.
    unsynced: Mutex<HashSet<(u64, ThreadId)>>,
}

#[derive(Debug)]
struct Journal {
    file: File,
    lines: u64,
    kept: u64,
    /// The files with overwritten bytes, by inode and line number. A sync deletes those that it
    /// covers, or a file that is rewritten in place would leave one for each write.
    saved: BTreeMap<(u64, u64), String>,
}

impl ChaosState {
    /// Opens or creates the chaos directory `home`, dropping journal entries that are already
    /// durable.
    fn open(home: &Path) -> io::Result<Self> {
        let removed = home.join(REMOVED);
        fs::create_dir_all(&removed)?;
        let lines = read_journal(home)?;
        let mut pending = pending_lines(&lines);
        pending.extend(lost::remaining(&lines));
        pending.sort_by_key(|(number, _)| *number);
        let wanted: BTreeSet<&str> = pending.iter().filter_map(|(_, line)| line.kept()).collect();
        let mut kept = 0;
        for entry in fs::read_dir(&removed)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            kept = kept.max(name.parse().unwrap_or(0));
            if !wanted.contains(name.as_str()) {
                remove(&entry.path())?;
            }
        }
        let temporary = home.join("journal.tmp");
        let mut text = Vec::new();
        for (_, line) in &pending {
            serde_json::to_writer(&mut text, line)?;
            text.push(b'\n');
        }
        fs::write(&temporary, text)?;
        fs::rename(&temporary, home.join(JOURNAL))?;
        let file = OpenOptions::new().append(true).open(home.join(JOURNAL))?;
        Ok(Self {
            home: home.to_owned(),
            journal: Mutex::new(Journal {
                file,
                lines: pending.len() as u64,
                kept,
                saved: BTreeMap::new(),
            }),
            unsynced: Mutex::default(),
        })
    }

    fn configured_fault(&self, operation: &str, path: &Path) -> Option<Effect> {
        let text = fs::read_to_string(self.home.join(FAULTS)).ok()?;
        let mut faults = text.lines().filter_map(Fault::parse);
        let hit = faults.find(|fault| fault.hits(operation, path));
        hit.map(|fault| fault.effect)
    }

    fn is_disturbed(&self, operation: &str, path: &Path) -> bool {
        self.configured_fault(operation, path).is_some()
    }

    /// Applies the fault, if any, that the `faults` file specifies for an operation.
    fn fault(&self, operation: &str, path: &Path) -> io::Result<Option<Effect>> {
        match self.configured_fault(operation, path) {
            Some(Effect::InputOutput) => Err(io::Error::from_raw_os_error(5)),
            Some(Effect::NoSpace) => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "no space left on device",
            )),
            Some(Effect::Delay(delay)) => {
                thread::sleep(delay);
                Ok(None)
            }
            other => Ok(other),
        }
    }

    /// Journals a change, then makes it. A crash in between leaves an entry for a change that never
    /// happened, which is harmless to undo.
    fn change<R>(
        &self,
        line: impl FnOnce(&mut Journal) -> io::Result<Line>,
        make: impl FnOnce() -> io::Result<R>,
    ) -> io::Result<R> {
        let mut journal = self.journal.lock();
        let line = line(&mut journal)?;
        journal.append_line(&line)?;
        make()
    }

    /// Hard-links a file that is about to be removed or replaced, so that it can be restored.
    fn keep(&self, journal: &mut Journal, path: &Path) -> io::Result<String> {
        let name = journal.next_name();
        fs::hard_link(path, self.home.join(REMOVED).join(&name))?;
        Ok(name)
    }

    /// Saves the bytes of inode `node` that the journal's next line overwrites.
    fn save(&self, journal: &mut Journal, node: u64, bytes: &[u8]) -> io::Result<String> {
        let name = journal.next_name();
        fs::write(self.home.join(REMOVED).join(&name), bytes)?;
        journal.saved.insert((node, journal.lines), name.clone());
        Ok(name)
    }

    /// Runs a sync and journals that earlier changes are durable. An injected failure is reported
    /// only once, as on Linux: the next sync succeeds although nothing has become durable.
    fn synced(
        &self,
        path: &Path,
        node: u64,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if let Err(error) = self.fault("sync", path) {
            let mut unsynced = self.unsynced.lock();
            let key = (node, thread::current().id());
            return match unsynced.remove(&key) {
                true => Ok(()),
                false => {
                    unsynced.insert(key);
                    lost::record(self, path, node)?;
                    Err(error)
                }
            };
        }
        let lines = self.journal.lock().lines;
        sync()?;
        let mut journal = self.journal.lock();
        journal.append_line(&Line::Synced { node, lines })?;
        while let Some((&key, name)) = journal.saved.range((node, 0)..(node, lines)).next() {
            fs::remove_file(self.home.join(REMOVED).join(name))?;
            journal.saved.remove(&key);
        }
        Ok(())
    }
}

impl Journal {
    fn append_line(&mut self, line: &Line) -> io::Result<()> {
        let mut text = serde_json::to_vec(line)?;
        text.push(b'\n');
        self.file.write_all(&text)?;
        self.lines += 1;
        Ok(())
    }

    fn next_name(&mut self) -> String {
        self.kept += 1;
        self.kept.to_string()
    }
}

fn read_journal(home: &Path) -> io::Result<Vec<Line>> {
    let file = match File::open(home.join(JOURNAL)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut lines = Vec::new();
    for text in BufReader::new(file).lines() {
        // A crash may have left the journal's last line incomplete. It is safe to ignore, because a
        // file system change is only made after its line has been written.
        match serde_json::from_str(&text?) {
            Ok(line) => lines.push(line),
            Err(_) => break,
        }
    }
    Ok(lines)
}

/// Returns the file and directory changes in the journal `lines` that no later sync has made
/// durable, and that a simulated power loss may therefore undo. Each comes with its line number in
/// the journal.
fn pending_lines(lines: &[Line]) -> Vec<(u64, Line)> {
    let mut durable: HashMap<u64, u64> = HashMap::new();
    for line in lines {
        if let Line::Synced { node, lines } = line {
            let until = durable.entry(*node).or_default();
            *until = (*until).max(*lines);
        }
    }
    let numbered = lines.iter().zip(0..);
    numbered
        .filter(|(line, number)| {
            !matches!(line, Line::Synced { .. } | Line::Lost { .. })
                && *number >= durable.get(&line.node()).copied().unwrap_or(0)
        })
        .map(|(line, number)| (number, line.clone()))
        .collect()
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    }
}

/// A real directory whose changes are recorded in a journal, so that a simulated power loss can
/// undo those that were not synced.
#[derive(Clone, Debug)]
pub struct ChaosDir {
    real: RealDir,
    chaos: Option<Arc<ChaosState>>,
}

impl ChaosDir {
    /// Returns a handle to `path`, journaled in this process's chaos directory if it has one.
    ///
    /// # Panics
    /// If the chaos directory cannot be opened, since a test without the journal would prove
    /// nothing.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        static STATE: OnceLock<Option<Arc<ChaosState>>> = OnceLock::new();
        let chaos = STATE.get_or_init(|| {
            let home = PathBuf::from(std::env::var_os(CHAOS_DIR)?);
            Some(Arc::new(ChaosState::open(&home).expect(
                "the directory that KUORUM_CHAOS_DIR names can be written",
            )))
        });
        Self {
            real: RealDir::new(path),
            chaos: chaos.clone(),
        }
    }

    /// Returns a handle to `path`, journaled in the chaos directory `home`, which is opened as by a
    /// newly started process.
    ///
    /// # Errors
    /// If the chaos directory cannot be opened.
    pub fn watched(path: impl Into<PathBuf>, home: &Path) -> io::Result<Self> {
        Ok(Self {
            real: RealDir::new(path),
            chaos: Some(Arc::new(ChaosState::open(home)?)),
        })
    }

    /// Returns the path.
    pub fn as_path(&self) -> &Path {
        self.real.as_path()
    }

    fn node(&self) -> io::Result<u64> {
        Ok(fs::metadata(self.as_path())?.ino())
    }

    fn file(&self, name: &str, real: RealFile) -> io::Result<ChaosFile> {
        let path = self.as_path().join(name);
        Ok(ChaosFile {
            node: fs::metadata(&path)?.ino(),
            path,
            real,
            chaos: self.chaos.clone(),
        })
    }
}

impl Dir for ChaosDir {
    type File = ChaosFile;
    type Lock = RealLock;

    fn path(&self) -> String {
        self.real.path()
    }

    fn subdirectory(&self, name: &str) -> Self {
        Self {
            real: self.real.subdirectory(name),
            chaos: self.chaos.clone(),
        }
    }

    fn create(&self) -> io::Result<bool> {
        let Some(chaos) = &self.chaos else {
            return self.real.create();
        };
        let missing: Vec<&Path> = self
            .as_path()
            .ancestors()
            .take_while(|path| !path.as_os_str().is_empty() && !path.is_dir())
            .collect();
        for path in missing.iter().rev() {
            chaos.change(
                |_| {
                    let parent = path
                        .parent()
                        .filter(|parent| !parent.as_os_str().is_empty());
                    Ok(Line::Made {
                        path: path.to_path_buf(),
                        parent: fs::metadata(parent.unwrap_or(Path::new(".")))?.ino(),
                    })
                },
                || fs::create_dir(path),
            )?;
        }
        Ok(!missing.is_empty())
    }

    fn exists(&self) -> io::Result<bool> {
        self.real.exists()
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        self.real.list()
    }

    fn open(&self, name: &str) -> io::Result<ChaosFile> {
        self.file(name, self.real.open(name)?)
    }

    fn create_file(&self, name: &str) -> io::Result<ChaosFile> {
        let path = self.as_path().join(name);
        if let Some(chaos) = &self.chaos {
            chaos.fault("write", &path)?;
            // If the file exists, truncate it instead of creating it, so that the journal records a
            // change to its contents rather than a new directory entry.
            match self.open(name) {
                Ok(file) => {
                    file.set_len(0)?;
                    return Ok(file);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            let dir = self.node()?;
            let name_of_line = name.to_owned();
            let real = chaos.change(
                |_| {
                    Ok(Line::Created {
                        dir,
                        name: name_of_line,
                    })
                },
                || self.real.create_file(name),
            )?;
            return self.file(name, real);
        }
        self.file(name, self.real.create_file(name)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.remove(name);
        };
        let path = self.as_path().join(name);
        if !path.exists() {
            return self.real.remove(name);
        }
        let dir = self.node()?;
        chaos.change(
            |journal| {
                let kept = chaos.keep(journal, &path)?;
                Ok(Line::Removed {
                    dir,
                    name: name.to_owned(),
                    kept,
                })
            },
            || self.real.remove(name),
        )
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.remove_all(name);
        };
        let dir = self.node()?;
        let path = self.as_path().join(name);
        let mut journal = chaos.journal.lock();
        let kept = journal.next_name();
        journal.append_line(&Line::Removed {
            dir,
            name: name.to_owned(),
            kept: kept.clone(),
        })?;
        // A removed directory must be kept so that a simulated power loss can restore it.
        // Directories cannot be hard-linked, so move it aside instead.
        fs::rename(path, chaos.home.join(REMOVED).join(kept))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.rename(from, to);
        };
        let source = self.as_path().join(from);
        let node = fs::metadata(&source)?.ino();
        let target = self.as_path().join(to);
        let dir = self.node()?;
        chaos.change(
            |journal| {
                let replaced = match target.is_file() {
                    true => Some(chaos.keep(journal, &target)?),
                    false => None,
                };
                Ok(Line::Renamed {
                    dir,
                    from: from.to_owned(),
                    to: to.to_owned(),
                    node,
                    replaced,
                })
            },
            || self.real.rename(from, to),
        )
    }

    fn link(&self, name: &str, to: &Self, as_name: &str) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.link(name, &to.real, as_name);
        };
        let dir = to.node()?;
        chaos.change(
            |_| {
                Ok(Line::Created {
                    dir,
                    name: as_name.to_owned(),
                })
            },
            || self.real.link(name, &to.real, as_name),
        )
    }

    fn move_to(&self, name: &str, to: &Self) -> io::Result<()> {
        match self.chaos {
            // Move the file in two steps: link it into `to`, and then remove it here. The
            // simulation of a power loss can only undo steps that change a single directory.
            Some(_) => self.link(name, to, name).and_then(|()| self.remove(name)),
            None => self.real.move_to(name, &to.real),
        }
    }

    fn sync(&self) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.sync();
        };
        chaos.synced(self.as_path(), self.node()?, || self.real.sync())
    }

    fn sync_parent(&self) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.sync_parent();
        };
        let Some(parent) = self.as_path().parent() else {
            return Ok(());
        };
        let parent = match parent.as_os_str().is_empty() {
            true => Path::new("."),
            false => parent,
        };
        let node = fs::metadata(parent)?.ino();
        chaos.synced(parent, node, || self.real.sync_parent())
    }

    fn lock(&self, name: &str) -> io::Result<Option<RealLock>> {
        self.real.lock(name)
    }

    fn space(&self) -> io::Result<crate::Space> {
        self.real.space()
    }

    fn boot_id(&self) -> io::Result<String> {
        let other = self
            .chaos
            .as_ref()
            .and_then(|chaos| fs::read_to_string(chaos.home.join(BOOT_ID)).ok());
        match other {
            Some(id) => Ok(id.trim().to_owned()),
            None => self.real.boot_id(),
        }
    }
}

/// A real file whose changes are recorded in a journal, so that a simulated power loss can undo
/// those that were not synced.
#[derive(Debug)]
pub struct ChaosFile {
    real: RealFile,
    node: u64,
    /// The path at which the file was opened, which is matched against the paths in the `faults`
    /// file.
    path: PathBuf,
    chaos: Option<Arc<ChaosState>>,
}

impl ChaosFile {
    /// Saves up to `len` bytes from `at`, so that they can be restored. Returns `None` if there are
    /// none.
    fn save(
        &self,
        chaos: &ChaosState,
        journal: &mut Journal,
        at: u64,
        len: u64,
    ) -> io::Result<Option<String>> {
        let mut bytes = vec![0; len as usize];
        let read = self.real.read_full_at(&mut bytes, at)?;
        match read {
            0 => Ok(None),
            _ => chaos.save(journal, self.node, &bytes[..read]).map(Some),
        }
    }
}

impl DirFile for ChaosFile {
    fn can_send(&self) -> bool {
        self.real.can_send()
    }

    fn send_at(&self, to: BorrowedFd<'_>, len: usize, at: u64) -> io::Result<usize> {
        self.real.send_at(to, len, at)
    }

    fn evict_range(&self, at: u64, len: u64) {
        self.real.evict_range(at, len);
    }

    fn retire(&self) {
        self.real.retire();
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if let Some(chaos) = &self.chaos {
            chaos.fault("read", &self.path)?;
        }
        self.real.read_at(buf, at)
    }

    /// While a read fault is being injected for this file, fails with `WouldBlock`, as if the data
    /// were not in the page cache.
    fn read_at_once(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        match &self.chaos {
            Some(chaos) if chaos.is_disturbed("read", &self.path) => {
                Err(io::ErrorKind::WouldBlock.into())
            }
            _ => self.real.read_at_once(buf, at),
        }
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.write_at(buf, at);
        };
        let short = chaos.fault("write", &self.path)? == Some(Effect::Short);
        let bytes = match short {
            true => &buf[..buf.len() / 2],
            false => buf,
        };
        chaos.change(
            |journal| {
                let before = self.real.len()?;
                Ok(Line::Written {
                    node: self.node,
                    at,
                    len: bytes.len() as u64,
                    before,
                    saved: match at < before {
                        true => self.save(chaos, journal, at, bytes.len() as u64)?,
                        false => None,
                    },
                })
            },
            || self.real.write_at(bytes, at),
        )?;
        match short {
            true => Err(io::Error::from_raw_os_error(5)),
            false => Ok(()),
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.set_len(len);
        };
        chaos.fault("write", &self.path)?;
        chaos.change(
            |journal| {
                let before = self.real.len()?;
                let cut = before.saturating_sub(len);
                Ok(Line::Resized {
                    node: self.node,
                    before,
                    saved: self.save(chaos, journal, len, cut)?.map(|name| (len, name)),
                })
            },
            || self.real.set_len(len),
        )
    }

    fn sync_data(&self) -> io::Result<()> {
        let Some(chaos) = &self.chaos else {
            return self.real.sync_data();
        };
        chaos.synced(&self.path, self.node, || self.real.sync_data())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if let Some(chaos) = &self.chaos {
            chaos.fault("write", &self.path)?;
        }
        self.real.allocate(len)
    }

    fn modified(&self) -> io::Result<Option<Timestamp>> {
        self.real.modified()
    }
}

/// A summary of what a simulated power loss discarded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PowerCut {
    /// The number of file and directory changes that were not durable.
    pub pending: usize,
    /// The number of unsynced changes that the simulated power loss undid.
    pub undone: usize,
    /// The number of bytes removed from the ends of files.
    pub bytes_lost: u64,
    /// The number of torn writes.
    pub torn: usize,
}

/// Simulates a power loss by undoing some of the unsynced changes of each file and directory,
/// chosen by `seed`. With `everything`, undoes all of them. The process must have been killed
/// first.
///
/// # Errors
/// When the files cannot be changed.
pub fn cut_power(home: &Path, seed: u64, everything: bool) -> io::Result<PowerCut> {
    let lines = read_journal(home)?;
    let pending = pending_lines(&lines);
    let mut random = StdRng::seed_from_u64(seed);
    // For each file or directory, choose how many of its unsynced changes survive the simulated
    // power loss.
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for (_, line) in &pending {
        *counts.entry(line.node()).or_default() += 1;
    }
    let survive: BTreeMap<u64, usize> = counts
        .iter()
        .map(|(node, count)| {
            let style: u32 = random.random_range(0..4);
            let survive = match style {
                _ if everything => 0,
                0 => 0,
                1 => *count,
                _ => random.random_range(0..=*count),
            };
            (*node, survive)
        })
        .collect();
    let mut cut = PowerCut {
        pending: pending.len(),
        ..PowerCut::default()
    };
    let root = home.parent().unwrap_or(home);
    let files = open_all(root, &pending)?;
    let mut left = counts.clone();
    let mut sectors = Vec::new();
    for (_, line) in pending.iter().rev() {
        let node = line.node();
        let index = left.get_mut(&node).expect("every node was counted");
        *index -= 1;
        if *index < survive[&node] {
            continue;
        }
        let file = files.get(&node);
        if let (
            Line::Written {
                at, len, before, ..
            },
            Some(file),
        ) = (line, file)
        {
            // Writes reach a disk in any order. Any overwrite may survive, whole or torn. Of the
            // lost appends, the oldest and the newest may be torn.
            let is_overwrite = at + len <= *before;
            let is_outermost = *index == survive[&node] || *index + 1 == counts[&node];
            if !everything && (is_overwrite || is_outermost) && random.random_bool(0.5) {
                let is_whole = is_overwrite && random.random_bool(0.5);
                cut.torn += usize::from(!is_whole);
                let all = read_sectors(file, *at, *len)?.into_iter();
                let written = all.filter(|_| is_whole || random.random_bool(0.5));
                sectors.extend(written.map(|sector| (file, sector)));
            }
        }
        cut.undone += 1;
        undo(home, root, line, file, &mut cut)?;
    }
    for (file, (at, bytes)) in sectors.into_iter().rev() {
        file.write_all_at(&bytes, at)?;
    }
    drop(files);
    cut.bytes_lost += lost::erase(home, &lines)?;
    remove(&home.join(REMOVED))?;
    fs::create_dir(home.join(REMOVED))?;
    fs::write(home.join(JOURNAL), b"")?;
    fs::write(
        home.join(BOOT_ID),
        format!("{:016x}", random.random::<u64>()),
    )?;
    Ok(cut)
}

/// Reads up to `len` bytes from `at`, and returns each sector's part with its position.
fn read_sectors(file: &File, mut at: u64, len: u64) -> io::Result<Vec<(u64, Vec<u8>)>> {
    let end = (at + len).min(file.metadata()?.len());
    let mut sectors = Vec::new();
    while at < end {
        let until = (at + 1).next_multiple_of(SECTOR).min(end);
        let mut bytes = vec![0; (until - at) as usize];
        file.read_exact_at(&mut bytes, at)?;
        sectors.push((at, bytes));
        at = until;
    }
    Ok(sectors)
}

/// Opens the files under `root` that have an unsynced write or resize in `pending`, and returns
/// them by inode number. Call it before undoing any directory change, which could remove their
/// paths.
fn open_all(root: &Path, pending: &[(u64, Line)]) -> io::Result<HashMap<u64, File>> {
    let wanted: BTreeSet<u64> = pending
        .iter()
        .filter(|(_, line)| matches!(line, Line::Written { .. } | Line::Resized { .. }))
        .map(|(_, line)| line.node())
        .collect();
    let mut files = HashMap::new();
    walk(root, &mut |path, node, is_dir| {
        if !is_dir && wanted.contains(&node) {
            files.insert(node, OpenOptions::new().read(true).write(true).open(path)?);
        }
        Ok(())
    })?;
    Ok(files)
}

fn walk(path: &Path, visit: &mut impl FnMut(&Path, u64, bool) -> io::Result<()>) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    visit(path, metadata.ino(), metadata.is_dir())?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            walk(&entry?.path(), visit)?;
        }
    }
    Ok(())
}

/// Searches under `root` for the directory whose inode number is `node`, and returns its current
/// path. Returns `None` if it no longer exists.
fn directory(root: &Path, node: u64) -> io::Result<Option<PathBuf>> {
    let mut found = None;
    walk(root, &mut |path, inode, is_dir| {
        if is_dir && inode == node {
            found = Some(path.to_owned());
        }
        Ok(())
    })?;
    Ok(found)
}

fn undo(
    home: &Path,
    root: &Path,
    line: &Line,
    file: Option<&File>,
    cut: &mut PowerCut,
) -> io::Result<()> {
    let kept = |name: &String| home.join(REMOVED).join(name);
    match line {
        Line::Made { path, .. } if path.is_dir() => fs::remove_dir_all(path),
        Line::Created { dir, name } => match directory(root, *dir)? {
            Some(dir) if dir.join(name).exists() => fs::remove_file(dir.join(name)),
            _ => Ok(()),
        },
        Line::Removed {
            dir,
            name,
            kept: backup,
        } => match directory(root, *dir)? {
            Some(dir) if !dir.join(name).exists() && kept(backup).exists() => {
                fs::rename(kept(backup), dir.join(name))
            }
            _ => Ok(()),
        },
        Line::Renamed {
            dir,
            from,
            to,
            node,
            replaced,
        } => {
            let Some(dir) = directory(root, *dir)? else {
                return Ok(());
            };
            let moved = fs::metadata(dir.join(to)).is_ok_and(|there| there.ino() == *node);
            if moved {
                fs::rename(dir.join(to), dir.join(from))?;
                if let Some(backup) = replaced {
                    fs::rename(kept(backup), dir.join(to))?;
                }
            }
            Ok(())
        }
        Line::Written {
            at, before, saved, ..
        } => {
            let Some(file) = file else { return Ok(()) };
            let after = file.metadata()?.len();
            if let Some(backup) = saved {
                file.write_all_at(&fs::read(kept(backup))?, *at)?;
            }
            if after > *before {
                file.set_len(*before)?;
                cut.bytes_lost += after - before;
            }
            Ok(())
        }
        Line::Resized { before, saved, .. } => {
            let Some(file) = file else { return Ok(()) };
            file.set_len(*before)?;
            if let Some((at, backup)) = saved {
                file.write_all_at(&fs::read(kept(backup))?, *at)?;
            }
            Ok(())
        }
        Line::Made { .. } | Line::Synced { .. } | Line::Lost { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests;
