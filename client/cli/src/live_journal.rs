//! Warns that segment files on this machine may lack records that are only in a broker's journal.

use std::collections::BTreeSet;
use std::fs;
use std::path::{self, Path, PathBuf};

use crate::output::note;

/// Prints one note for each log directory of `segments` whose journal may hold records.
pub(crate) fn warn(segments: &[PathBuf]) {
    for directory in directories(segments) {
        note(&format!(
            "{} is in use or was not shut down cleanly. After a power cut or a disk failure, and \
             in a disk snapshot, its journal may hold acknowledged records that these files lack. \
             Starting the broker writes them to the files.",
            directory.display()
        ));
    }
}

fn directories(segments: &[PathBuf]) -> BTreeSet<PathBuf> {
    // A partition's directory may be a symbolic link out of its log directory, or be given by one.
    let paths = segments
        .iter()
        .flat_map(|it| [path::absolute(it), fs::canonicalize(it)]);
    let mut directories: BTreeSet<_> = paths
        .filter_map(|it| fs::canonicalize(it.ok()?.parent()?.parent()?).ok())
        .collect();
    directories.retain(|it| is_live(it));
    directories
}

/// `meta.properties` has version 2 for as long as the journal may hold entries.
fn is_live(directory: &Path) -> bool {
    let text = fs::read_to_string(directory.join("meta.properties"));
    text.is_ok_and(|text| text.lines().any(|line| line.trim() == "version=2"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_log_directory_is_named_once_and_only_while_its_journal_is_live() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for partition in ["data/t-0", "elsewhere"] {
            fs::create_dir_all(at(partition)).unwrap();
            fs::write(at(partition).join("0.log"), "").unwrap();
        }
        symlink(at("elsewhere"), at("data/t-1")).unwrap();
        symlink(at("data/t-0"), at("link")).unwrap();
        let segments = ["data/t-0/0.log", "data/t-1/0.log", "link/0.log"].map(at);
        for (meta, expected) in [("version=1\n", 0), ("version=2\n", 1)] {
            fs::write(at("data/meta.properties"), meta).unwrap();
            for given in segments.chunks(1).chain([&segments[..]]) {
                assert_eq!(directories(given).len(), expected, "{given:?}");
            }
        }
    }
}
