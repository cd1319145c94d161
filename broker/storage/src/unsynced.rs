//! What a power cut may still take of a log, besides the records in its active segment.
//! Law: whatever a flush has taken may be lost until that flush has come back.

use std::io;
use std::sync::Arc;

use crate::dir::{Dir, DirFile};
use crate::log_dirs::PARTITION_METADATA;
use crate::mark::START;

/// The names that may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Names {
    None,
    /// Those of files in the log's directory.
    Files,
    /// The directory's own too, and what the files say that tell whose log it is and where it
    /// begins.
    Directory,
}

/// What one flush makes durable.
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
    /// Makes it durable: bytes first, then the names that lead to them.
    pub(crate) fn sync(&self, dir: &D) -> io::Result<()> {
        for file in &self.files {
            file.sync_data()?;
        }
        if self.names == Names::Directory {
            for name in [PARTITION_METADATA, START.name] {
                match dir.open(name) {
                    Ok(file) => file.sync_data()?,
                    // The controllers' log is of no topic.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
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

#[derive(Debug)]
pub(crate) struct Unsynced<D: Dir> {
    /// For the next flush.
    next: Dirty<D>,
    /// What the flush under way has taken.
    taken: Option<Dirty<D>>,
    /// Bytes appended since the last flush began.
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

    /// Files besides the active segment's, in whose directory others come with them.
    pub(crate) fn add_files(&mut self, files: impl IntoIterator<Item = Arc<D::File>>) {
        self.next.files.extend(files);
        self.add_names();
    }

    /// A file that may have been added since the last flush.
    pub(crate) fn add_again(&mut self, file: Arc<D::File>) {
        let files = &mut self.next.files;
        if !files.iter().any(|known| Arc::ptr_eq(known, &file)) {
            files.push(file);
        }
    }

    /// A file was made or renamed.
    pub(crate) fn add_names(&mut self) {
        self.next.names = self.next.names.max(Names::Files);
    }

    /// The files are removed.
    pub(crate) fn forget_files(&mut self) {
        self.put_back();
        self.next.files.clear();
    }

    #[cfg(test)]
    pub(crate) fn files(&self) -> &[Arc<D::File>] {
        &self.next.files
    }

    /// Whether a flush has to make it durable that there is a log.
    pub(crate) fn is_log_new(&self) -> bool {
        self.next.names == Names::Directory
    }

    /// Whether it is durable that there is a log.
    pub(crate) fn is_named(&self) -> bool {
        let taken = self.taken.as_ref();
        !self.is_log_new() && taken.is_none_or(|taken| taken.names != Names::Directory)
    }

    /// Whether a flush is under way.
    pub(crate) fn is_taken(&self) -> bool {
        self.taken.is_some()
    }

    /// For a flush, which covers the active segment's file too.
    pub(crate) fn take(&mut self, active: Arc<D::File>) -> Dirty<D> {
        self.bytes = 0;
        let taken = self.taken.insert(std::mem::take(&mut self.next));
        let mut files = taken.files.clone();
        files.push(active);
        Dirty { files, ..*taken }
    }

    /// The flush has ended. What it did not do was put back.
    pub(crate) fn finish(&mut self) {
        self.taken = None;
    }

    /// Makes all of it durable now, also what a flush under way has taken: that may never end.
    pub(crate) fn sync(&mut self, dir: &D) -> io::Result<()> {
        self.put_back();
        self.next.sync(dir)?;
        self.next = Dirty::default();
        Ok(())
    }

    /// The next flush covers what the one under way has taken.
    pub(crate) fn put_back(&mut self) {
        if let Some(taken) = &mut self.taken {
            let taken = std::mem::take(taken);
            self.next.files.extend(taken.files);
            self.next.names = self.next.names.max(taken.names);
        }
    }
}
