//! What was counted in salvaged items, remembered so that a start need not read them all: a sled
//! index.
//! Law: worth nothing. It is rebuilt from the files whenever it does not fit them; a damaged one is
//! set aside with one log line, and an error in it is never anybody else's.

use std::fs;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use kuorum_sled::{Changes, Database};
use kuorum_storage::salvage::{Item, ItemId, Summary};
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

/// Its directory, inside a salvage directory.
pub const DIRECTORY: &str = ".catalogue";
/// One that was set aside, beside it.
const DAMAGED: &str = ".catalogue-damaged";
/// The largest value: sled rewrites a whole page of them at a time.
const VALUE_BYTES: usize = 32 * 1024;
const SEGMENT_BYTES: usize = 8 * 1024 * 1024;
const CACHE_BYTES: u64 = 4 * 1024 * 1024;
const VERSION: u16 = 2;

/// The index.
#[derive(Debug)]
pub struct Catalogue {
    db: Database,
}

/// What is remembered of an item.
#[derive(Debug, Serialize, Deserialize)]
struct Row {
    version: u16,
    /// Of the item it was counted in: another one of the same name is counted again.
    item: Item,
    summary: Summary,
}

impl Catalogue {
    /// Opens the index in `path`. One that is damaged is set aside, and an empty one takes its
    /// place; `None` if not even that works, and then everything is counted at every start.
    pub fn open(path: &Path) -> Option<Self> {
        let trouble = match open_carefully(path) {
            Ok(catalogue) => return Some(catalogue),
            Err(trouble) => trouble,
        };
        let aside = path.with_file_name(DAMAGED);
        let emptied = if_there(fs::remove_dir_all(&aside));
        let emptied = emptied.and_then(|()| if_there(fs::rename(path, &aside)));
        let again = emptied
            .map_err(|error| error.to_string())
            .and_then(|()| open_carefully(path));
        match again {
            Ok(catalogue) => {
                warn!(cause = trouble, aside = %aside.display(),
                      "the catalogue of salvaged items was damaged; it is set aside and made again from the files");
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

    /// What was counted in an item.
    pub fn get(&self, item: &Item) -> Option<Summary> {
        let mut json = Vec::new();
        for (_, part) in self.db.scan_prefix(prefix(&item.id())).ok()? {
            json.extend_from_slice(&part);
        }
        let row: Row = serde_json::from_slice(&json).ok()?;
        (row.version == VERSION && row.item == *item).then_some(row.summary)
    }

    /// Remembers what was counted in an item.
    pub fn put(&self, item: &Item, summary: &Summary) {
        let row = Row {
            version: VERSION,
            item: item.clone(),
            summary: summary.clone(),
        };
        let json = serde_json::to_vec(&row).expect("a summary holds nothing JSON cannot say");
        let id = item.id();
        let mut changes = self.removals(&id);
        for (at, part) in json.chunks(VALUE_BYTES).enumerate() {
            let mut key = prefix(&id);
            key.extend_from_slice(&(at as u32).to_be_bytes());
            changes.insert(key, Some(part.to_vec()));
        }
        self.change(changes);
    }

    /// Forgets an item.
    pub fn forget(&self, id: &ItemId) {
        self.change(self.removals(id));
    }

    /// Forgets every item whose name is not there any more.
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
                "the catalogue of salvaged items took no note of a change"
            );
        }
    }
}

/// Rows of one item: its name, a zero, and the part's number.
fn prefix(id: &ItemId) -> Vec<u8> {
    let mut key = id.to_string().into_bytes();
    key.push(0);
    key
}

fn open_carefully(path: &Path) -> Result<Catalogue, String> {
    // What is damaged may also make it panic.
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

/// What is not there needs no change.
fn if_there(changed: io::Result<()>) -> io::Result<()> {
    match changed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        changed => changed,
    }
}
