//! Copies a node's directory, sorts its files into kinds, and damages them.
//!
//! A kind is derived from the file's name, so a new kind of file needs no change here.

use std::collections::BTreeMap;
use std::io;

use kuorum_checks::faults::{Damage, Damaged};
use kuorum_protocol::record::BatchView;
use kuorum_storage::{Dir, DirFile, SimDir};
use kuorum_transport::Clock;

/// When a node's files are copied, this placeholder replaces the content of a file that cannot be
/// read.
const UNREADABLE: &[u8] = b"unreadable";
const BLOCK_BYTES: u64 = 4096;

/// A copy of a directory tree: each file's contents, by relative path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files(BTreeMap<String, Vec<u8>>);

/// Damage to one kind of file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileFault {
    pub(super) on_broker: bool,
    pub(super) kind: String,
    pub(super) damage: Damage,
    pub(super) while_running: bool,
}

/// The damage to one file.
#[derive(Debug)]
pub(super) struct Edit {
    pub(super) path: String,
    before: Vec<u8>,
    after: Damaged,
}

impl Files {
    pub(super) fn read(dir: &SimDir) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        for entry in dir.list()? {
            if entry.is_dir {
                let inner = Self::read(&dir.subdirectory(&entry.name))?.0.into_iter();
                files.extend(inner.map(|(path, bytes)| (format!("{}/{path}", entry.name), bytes)));
            } else if dir.has_unreadable_bytes(&entry.name)? {
                files.insert(entry.name, UNREADABLE.to_vec());
            } else if let Some(bytes) = dir.read_file(&entry.name)? {
                files.insert(entry.name, bytes);
            }
        }
        Ok(Self(files))
    }

    pub(super) fn write(&self, dir: &SimDir) -> io::Result<()> {
        self.0
            .iter()
            .try_for_each(|(path, bytes)| write(dir, path, bytes))
    }

    /// Returns the files that are in `self` but not in `newer`.
    pub(super) fn missing_from(&self, newer: &Self) -> Self {
        let mut missing = self.0.clone();
        missing.retain(|path, _| !newer.0.contains_key(path));
        Self(missing)
    }

    /// Returns the paths of each kind of file.
    pub(super) fn kinds(&self) -> BTreeMap<String, Vec<&str>> {
        let mut series: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for path in self.0.keys() {
            let (parent, name) = split(path);
            let pattern = name
                .replace(|it: char| it.is_ascii_digit(), "")
                .replace("..", ".");
            let has_offset = name.starts_with(|it: char| it.is_ascii_digit());
            series
                .entry((parent, pattern, has_offset))
                .or_default()
                .push(path);
        }
        let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for ((_, pattern, has_offset), paths) in series {
            for (index, path) in paths.iter().enumerate() {
                // Recovery treats the two ends of a log differently from its middle.
                let position = match index {
                    _ if !has_offset => "",
                    _ if index + 1 == paths.len() => "newest",
                    0 if pattern == ".log" => "oldest",
                    _ => "closed",
                };
                kinds
                    .entry(format!("{position}{pattern}"))
                    .or_default()
                    .push(*path);
            }
        }
        kinds
    }

    /// Plans the damage to one of `paths` in each directory, so that one case covers every topic.
    pub(super) fn plan(
        &self,
        paths: &[&str],
        damage: Damage,
        earlier: &[Self],
        random: &Clock,
    ) -> Vec<Edit> {
        let edit = |path: &&str| {
            let before = self.0[*path].clone();
            let earlier = earlier.iter().filter_map(|copy| copy.0.get(*path));
            let after = damage.apply(&before, earlier, random.random() as usize)?;
            Some(Edit {
                path: (*path).to_owned(),
                before,
                after,
            })
        };
        let directories = paths.chunk_by(|a, b| split(a).0 == split(b).0);
        directories
            .filter_map(|paths| {
                paths
                    .iter()
                    .filter_map(edit)
                    .max_by_key(|_| random.random())
            })
            .collect()
    }

    /// Plans damage at one of the bytes that were overwritten since `earlier`. A random position in
    /// a ring would most likely be unused.
    pub(super) fn plan_in_overwritten(
        &self,
        path: &str,
        damage: Damage,
        earlier: &Self,
        random: &Clock,
    ) -> Option<Edit> {
        let (before, older) = (self.0.get(path)?, earlier.0.get(path)?);
        let overwritten = (0..before.len()).filter(|at| before.get(*at) != older.get(*at));
        let at = overwritten.max_by_key(|_| random.random())?;
        Some(Edit {
            path: path.to_owned(),
            before: before.clone(),
            after: damage.apply(before, [older].into_iter(), at)?,
        })
    }
}

impl Edit {
    /// Changes the file in place, so that a process that has it open sees the damage.
    pub(super) fn apply(&self, root: &SimDir) -> io::Result<()> {
        let (path, length) = (&self.path, self.before.len());
        match &self.after {
            Damaged::Contents(bytes) => {
                let same = bytes
                    .iter()
                    .zip(&self.before)
                    .take_while(|(a, b)| a == b)
                    .count();
                tracing::info!(
                    "{path}: {length} bytes become {}, the first {same} unchanged",
                    bytes.len()
                );
                write(root, path, bytes)
            }
            Damaged::Missing => {
                tracing::info!("{path}: deleted");
                let (dir, name) = locate(root, path)?;
                dir.remove(name)?;
                dir.sync()
            }
            Damaged::Unreadable => {
                tracing::info!("{path}: the first block cannot be read");
                let (dir, name) = locate(root, path)?;
                dir.fail_reads(name, 0..BLOCK_BYTES.min(length as u64))
            }
        }
    }

    /// Whether the file is exactly as the damage left it.
    pub(super) fn is_applied(&self, files: &Files) -> bool {
        match &self.after {
            Damaged::Contents(bytes) => files.0.get(&self.path) == Some(bytes),
            Damaged::Missing => !files.0.contains_key(&self.path),
            Damaged::Unreadable => self.remains(files),
        }
    }

    /// Whether the damage is to a segment of `topic`, and only to batches before offset `start`.
    pub(super) fn is_before(&self, topic: &str, start: i64) -> bool {
        let mut kept = 0;
        while let Ok(batch) = BatchView::parse(&self.before[kept..])
            && batch.next_offset().0 <= start
        {
            kept += batch.size();
        }
        self.path.starts_with(topic)
            && self.path.ends_with(".log")
            && matches!(&self.after, Damaged::Contents(it) if it.get(kept..) == self.before.get(kept..))
    }

    /// Whether the file still holds the wrong bytes. Missing bytes do not count: whether they were
    /// needed shows when the replicas are read and compared.
    pub(super) fn remains(&self, files: &Files) -> bool {
        match (&self.after, files.0.get(&self.path)) {
            (Damaged::Contents(wrong), Some(now)) => {
                !self.before.starts_with(wrong) && now.starts_with(wrong)
            }
            (Damaged::Unreadable, Some(now)) => now == UNREADABLE,
            _ => false,
        }
    }
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Returns a file's directory, which it creates if necessary, and its name.
fn locate<'a>(dir: &SimDir, path: &'a str) -> io::Result<(SimDir, &'a str)> {
    if dir.create()? {
        dir.sync_parent()?;
    }
    match path.split_once('/') {
        Some((first, rest)) => locate(&dir.subdirectory(first), rest),
        None => Ok((dir.clone(), path)),
    }
}

fn write(root: &SimDir, path: &str, bytes: &[u8]) -> io::Result<()> {
    let (dir, name) = locate(root, path)?;
    let file = dir.create_file(name)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    dir.sync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_file_gets_a_kind() {
        let rows = [
            ("a-0/00.log", "oldest.log"),
            ("a-0/05.log", "closed.log"),
            ("a-0/09.log", "newest.log"),
            ("b-0/00.log", "newest.log"),
            ("a-0/00.unheard-of", "closed.unheard-of"),
            ("a-0/05.unheard-of", "newest.unheard-of"),
            ("quorum-id", "quorum-id"),
        ];
        let files = Files(rows.map(|(path, _)| (path.to_owned(), Vec::new())).into());
        for (path, kind) in rows {
            assert!(files.kinds()[kind].contains(&path), "{path}");
        }
    }
}
