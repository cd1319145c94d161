//! A store in a directory that all nodes share.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use kuorum_protocol::Timestamp;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use walkdir::WalkDir;

use super::failure;
use crate::error::{Cause, ErrorKind};
use crate::key::created_at;

pub fn open(root: &Path) -> Result<Arc<dyn ObjectStore>, Cause> {
    let files =
        LocalFileSystem::new_with_prefix(root).map_err(|error| failure::classify(&error))?;
    Ok(Arc::new(
        files.with_fsync(true).with_automatic_cleanup(true),
    ))
}

/// Runs before each request. If the volume is not mounted, a write would otherwise create the
/// directory on the local disk, and a listing would be empty.
pub async fn check(root: &Path) -> Result<(), Cause> {
    let detail = match tokio::fs::metadata(root).await {
        Ok(found) if found.is_dir() => return Ok(()),
        Ok(_) => format!("{} is not a directory", root.display()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            format!(
                "the directory {} does not exist; create or mount it",
                root.display()
            )
        }
        Err(error) => return Err(failure::classify(&error)),
    };
    Err(ErrorKind::NoBucket.because(detail))
}

/// An upload writes to `KEY#NUMBER` and renames that when it is complete. Listings omit such files.
pub fn remove_unfinished(root: &Path, before: Timestamp) -> object_store::Result<u64> {
    let mut removed = 0;
    for entry in WalkDir::new(root).into_iter().flatten() {
        let name = entry.file_name().to_string_lossy();
        let began = name.split_once('#').and_then(|(key, _)| created_at(key));
        if began.is_some_and(|began| began < before) {
            fs::remove_file(entry.path()).map_err(|error| object_store::Error::Generic {
                store: "directory",
                source: error.into(),
            })?;
            removed += 1;
        }
    }
    Ok(removed)
}
