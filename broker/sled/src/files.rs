//! Syncs those files and directories of a sled database that sled itself never syncs to disk.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use rustix::fs::{Advice, fadvise};

/// The directory in which sled stores blobs, which are pages too large for its log. Each blob file
/// is written once, and is named after its position in the log.
#[derive(Debug)]
pub(crate) struct Blobs {
    path: PathBuf,
    directory: File,
    /// The position in sled's log up to which all blob files have been synced. A blob file's name
    /// is its position in that log.
    synced: Option<u64>,
}

impl Blobs {
    /// Opens the directory and syncs all its files, because a killed process or an older release
    /// may have left them unsynced.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let mut blobs = Self {
            directory: File::open(&path)?,
            path,
            synced: None,
        };
        blobs.sync_listed()?;
        Ok(blobs)
    }

    /// Syncs the files that were written since the last call. Costs one `fstat` if there are none.
    pub(crate) fn sync_new(&mut self) -> io::Result<()> {
        match self.directory.metadata()?.modified()? == UNIX_EPOCH {
            true => Ok(()),
            false => self.sync_listed(),
        }
    }

    fn sync_listed(&mut self) -> io::Result<()> {
        let mut newest = self.synced;
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let position = entry.file_name().to_str().and_then(|it| it.parse().ok());
            if position > self.synced {
                newest = newest.max(position);
                // Ignore a missing file: sled removes a file once its page is replaced.
                ignore(ErrorKind::NotFound, sync(&entry.path()))?;
            }
        }
        if newest != self.synced || newest.is_none() {
            sync(&self.path)?;
        }
        self.synced = newest;
        // New blob files are detected by a change in the directory's modification time. Set that
        // time to 1970, so that any new file changes it, even on a file system with coarse
        // timestamps. A failure is harmless: the directory is then listed on every sync.
        self.directory.set_modified(UNIX_EPOCH).ok();
        Ok(())
    }
}

/// Syncs a file or a directory.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()?;
    #[cfg(test)]
    crate::tests::on_sync(path);
    Ok(())
}

/// Creates a directory with its parents, and makes their names durable.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    // sled sets the permissions of its files itself, so restrict the directory's permissions to
    // keep other users out.
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    // Sync every ancestor directory, because any of them may have just been created. Ignore errors
    // from an ancestor that this process may not read or sync, since the process cannot have
    // created such a directory.
    for parent in fs::canonicalize(path)?.ancestors().skip(1) {
        let synced = ignore(ErrorKind::PermissionDenied, sync(parent));
        let synced = ignore(ErrorKind::ReadOnlyFilesystem, synced);
        ignore(ErrorKind::InvalidInput, synced)?;
    }
    Ok(())
}

/// Removes snapshots that a killed process left half-written, which sled would mistake for the
/// newest one.
pub(crate) fn remove_unfinished_snapshots(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(".generating") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Makes later reads of the files in `path` come from the disk. After a failed sync, Linux keeps
/// pages that it will never write. Without them, sled recovers as it does after a power cut.
pub(crate) fn drop_cached_pages(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() && entry.file_name() == "blobs" {
            drop_cached_pages(&entry.path())?;
        } else if kind.is_file() {
            let file = File::open(entry.path())?;
            // Only clean pages can be dropped.
            file.sync_data()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

fn ignore(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == kind => Ok(()),
        result => result,
    }
}
