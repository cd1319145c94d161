//! An index that caches a summary of each salvaged item, so that startup need not read every item.
//! An item is a saved copy of records that were truncated after an unclean election. The index is
//! stored in sled, an embedded database.
//!
//! Invariant: the index is only a cache, and its errors never reach callers. Entries that do not
//! match the files are rebuilt from them. A damaged index is moved aside with a warning.

use std::fs;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use kuorum_sled::{Changes, Database};
use kuorum_storage::salvage::{Item, ItemId, Summary};
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

/// The index's directory name, inside a salvage directory.
pub const DIRECTORY: &str = ".catalogue";
/// The name that a damaged index is moved to.
const DAMAGED: &str = ".catalogue-damaged";
/// The maximum size of one value in the sled database; larger data is split over several keys.
/// Values are kept small because sled rewrites a whole page of them at a time.
const VALUE_BYTES: usize = 32 * 1024;
const SEGMENT_BYTES: usize = 8 * 1024 * 1024;
const CACHE_BYTES: u64 = 4 * 1024 * 1024;
const VERSION: u16 = 2;

/// The cache of salvaged item summaries.
#[derive(Debug)]
pub struct Catalogue {
    db: Database,
}

/// The cached entry for an item.
#[derive(Debug, Serialize, Deserialize)]
struct Row {
    version: u16,
    /// The metadata of the salvaged item (a saved copy of truncated records) that this cache entry
    /// summarizes. If the item on disk now has different metadata, the entry is outdated and is
    /// computed again.
    item: Item,
    summary: Summary,
}

impl Catalogue {
    /// Opens the index in `path`. A damaged index is replaced with an empty one. If that fails too,
    /// returns `None`, and every start then has to summarize all items again.
    pub fn open(path: &Path) -> Option<Self> {
        let trouble = match open_or_rebuild(path) {
            Ok(catalogue) => return Some(catalogue),
            Err(trouble) => trouble,
        };
        let aside = path.with_file_name(DAMAGED);
        let emptied = if_exists(fs::remove_dir_all(&aside));
        let emptied = emptied.and_then(|()| if_exists(fs::rename(path, &aside)));
        let again = emptied
            .map_err(|error| error.to_string())
            .and_then(|()| open_or_rebuild(path));
        match again {
            Ok(catalogue) => {
                warn!(cause = trouble, aside = %aside.display(),
                      "the catalogue of salvaged items was damaged; it is moved aside and rebuilt from the files");
                Some(catalogue)
            }
            Err(error) => {
                warn!(
                    cause = error,
                    "there is no catalogue of salvaged items; they are counted at every start"
                );
                None
            }
        }
    }

    /// Returns the cached summary of an item.
    pub fn get(&self, item: &Item) -> Option<Summary> {
        let mut json = Vec::new();
        for (_, part) in self.db.scan_prefix(prefix(&item.id())).ok()? {
            json.extend_from_slice(&part);
        }
        let row: Row = serde_json::from_slice(&json).ok()?;
        (row.version == VERSION && row.item == *item).then_some(row.summary)
    }

    /// Caches the summary of an item.
    pub fn put(&self, item: &Item, summary: &Summary) {
        let row = Row {
            version: VERSION,
            item: item.clone(),
            summary: summary.clone(),
        };
        let json = serde_json::to_vec(&row).expect("a summary is always valid JSON");
        let id = item.id();
        let mut changes = self.removals(&id);
        for (at, part) in json.chunks(VALUE_BYTES).enumerate() {
            let mut key = prefix(&id);
            key.extend_from_slice(&(at as u32).to_be_bytes());
            changes.insert(key, Some(part.to_vec()));
        }
        self.change(changes);
    }

    /// Removes an item's entry.
    pub fn forget(&self, id: &ItemId) {
        self.change(self.removals(id));
    }

    /// Removes the cached summaries of saved records that no longer exist. `is_there` is given the
    /// name under which the records were saved, and returns whether they still exist.
    pub fn keep_only(&self, is_there: impl Fn(&str) -> bool) {
        let mut changes = Changes::new();
        for (key, _) in self.db.range(.., usize::MAX).unwrap_or_default() {
            let name = key.split(|byte| *byte == 0).next().unwrap_or_default();
            if !std::str::from_utf8(name).is_ok_and(&is_there) {
                changes.insert(key.to_vec(), None);
            }
        }
        if !changes.is_empty() {
            self.change(changes);
        }
    }

    fn removals(&self, id: &ItemId) -> Changes {
        let rows = self.db.scan_prefix(prefix(id)).unwrap_or_default();
        rows.iter().map(|(key, _)| (key.to_vec(), None)).collect()
    }

    fn change(&self, changes: Changes) {
        if let Err(error) = self.db.write(changes) {
            debug!(
                %error,
                "the catalogue of salvaged items could not be updated"
            );
        }
    }
}

/// Returns the prefix of the database keys under which the summary for `id` is stored: the id as
/// text and a zero byte. A summary may be split over several keys, so a part number follows the
/// prefix.
fn prefix(id: &ItemId) -> Vec<u8> {
    let mut key = id.to_string().into_bytes();
    key.push(0);
    key
}

fn open_or_rebuild(path: &Path) -> Result<Catalogue, String> {
    // A damaged database can make sled panic.
    let opened = panic::catch_unwind(AssertUnwindSafe(|| {
        let config = sled::Config::new()
            .segment_size(SEGMENT_BYTES)
            .cache_capacity(CACHE_BYTES);
        let db = Database::open(path, config)?;
        db.range(.., usize::MAX)?;
        Ok::<_, sled::Error>(db)
    }));
    match opened {
        Ok(Ok(db)) => Ok(Catalogue { db }),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("it cannot be read".to_owned()),
    }
}

/// Treats `NotFound` as success.
fn if_exists(changed: io::Result<()>) -> io::Result<()> {
    match changed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        changed => changed,
    }
}
