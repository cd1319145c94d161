//! Tracks which files and directory entries of a log have not been synced, and could still be lost
//! in a power failure. The active segment's records are tracked elsewhere.
//!
//! Invariant: a file that has been handed to a flush still counts as unsynced until that flush
//! completes.

use std::io;
use std::sync::Arc;

use crate::checkpoint::PARTITION_METADATA;
use crate::checkpoint::mark::START;
use crate::disk::dir::{Dir, DirFile};
use crate::disk::rewrite::rewrite;

/// Which directory entries are not yet durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Names {
    None,
    /// The directory entries of the files in the log's directory need a sync.
    Files,
    /// The log is new. Besides its files' entries, the log directory's own entry in its parent
    /// needs a sync, and so do the contents of `partition.metadata` and `log-start`.
    Directory,
}

/// The files and directory entries that one flush syncs.
#[derive(Debug)]
pub(crate) struct Dirty<D: Dir> {
    files: Vec<Arc<D::File>>,
    names: Names,
}

impl<D: Dir> Default for Dirty<D> {
    fn default() -> Self {
        Self {
            files: Vec::new(),
            names: Names::None,
        }
    }
}

impl<D: Dir> Dirty<D> {
    /// Syncs the file contents first, then the directory entries.
    pub(crate) fn sync(&self, dir: &D) -> io::Result<()> {
        for file in &self.files {
            file.sync_data()?;
        }
        if self.names == Names::Directory {
            sync_initial_files(dir)?;
        }
        if self.names >= Names::Files {
            dir.sync()?;
        }
        if self.names == Names::Directory {
            dir.sync_parent()?;
        }
        Ok(())
    }
}

/// Syncs the files that a new log writes without a sync.
pub(crate) fn sync_initial_files<D: Dir>(dir: &D) -> io::Result<()> {
    for name in [PARTITION_METADATA, START.name] {
        match dir.open(name) {
            Ok(file) => rewrite(&file, 0)?,
            // The file may be missing: the cluster metadata log belongs to no topic, so it
            // has no `partition.metadata` file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) struct Unsynced<D: Dir> {
    /// The files and directory entries that the next flush must sync.
    next: Dirty<D>,
    /// The files and directory entries that the flush in progress is syncing.
    taken: Option<Dirty<D>>,
    /// Bytes appended since the last flush began, or the journal last made some durable.
    pub(crate) bytes: u64,
}

impl<D: Dir> Unsynced<D> {
    pub(crate) fn new(names: Names) -> Self {
        let files = Vec::new();
        Self {
            next: Dirty { files, names },
            taken: None,
            bytes: 0,
        }
    }

    /// Makes the next flush sync `files` and the log's directory. The active segment's log file
    /// need not be added, because every flush syncs it.
    pub(crate) fn add_files(&mut self, files: impl IntoIterator<Item = Arc<D::File>>) {
        self.next.files.extend(files);
        self.add_names();
    }

    /// Adds a file to the next flush unless it is already included.
    pub(crate) fn add_again(&mut self, file: Arc<D::File>) {
        let files = &mut self.next.files;
        if !files.iter().any(|known| Arc::ptr_eq(known, &file)) {
            files.push(file);
        }
    }

    /// Notes that a file was created or renamed, so that the next flush syncs the directory.
    pub(crate) fn add_names(&mut self) {
        self.next.names = self.next.names.max(Names::Files);
    }

    /// Drops all tracked files, after they have been deleted.
    pub(crate) fn forget_files(&mut self) {
        self.put_back();
        self.next.files.clear();
    }

    #[cfg(test)]
    pub(crate) fn files(&self) -> &[Arc<D::File>] {
        &self.next.files
    }

    /// Returns whether the log is new, so that the next flush must also sync its directory's entry
    /// in the parent directory.
    pub(crate) fn is_log_new(&self) -> bool {
        self.next.names == Names::Directory
    }

    /// Returns whether the log's directory and initial files are synced, so that the log would
    /// still exist after a power loss.
    pub(crate) fn is_named(&self) -> bool {
        let taken = self.taken.as_ref();
        !self.is_log_new() && taken.is_none_or(|taken| taken.names != Names::Directory)
    }

    /// Returns whether nothing but the active segment's records needs a sync.
    #[cfg_attr(feature = "mutations", without(JournalTakesUnnamed => true))]
    pub(crate) fn has_only_records(&self) -> bool {
        let mut all = self.taken.iter().chain([&self.next]);
        all.all(|dirty| dirty.files.is_empty() && dirty.names == Names::None)
    }

    /// Returns whether a flush is in progress.
    pub(crate) fn is_taken(&self) -> bool {
        self.taken.is_some()
    }

    /// Starts a flush by returning the files and directory entries that it must sync, including the
    /// active segment's file.
    pub(crate) fn take(&mut self, active: Arc<D::File>) -> Dirty<D> {
        self.bytes = 0;
        let taken = self.taken.insert(std::mem::take(&mut self.next));
        let mut files = taken.files.clone();
        files.push(active);
        Dirty { files, ..*taken }
    }

    /// Ends the flush in progress, which has succeeded.
    pub(crate) fn finish(&mut self) {
        self.taken = None;
    }

    /// Syncs all unsynced files and directory entries now. This includes those that a flush in
    /// progress is already syncing, because that flush may never finish.
    pub(crate) fn sync(&mut self, dir: &D) -> io::Result<()> {
        self.put_back();
        self.next.sync(dir)?;
        self.next = Dirty::default();
        Ok(())
    }

    /// Makes the next flush also sync the files and directory entries that were handed to the flush
    /// in progress.
    fn put_back(&mut self) {
        if let Some(taken) = &mut self.taken {
            let taken = std::mem::take(taken);
            self.next.files.extend(taken.files);
            self.next.names = self.next.names.max(taken.names);
        }
    }
}
