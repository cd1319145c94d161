//! A sled database that survives a power cut.
//!
//! Invariant: a write is atomic, and durable once it is synced. sled's log never refers to a blob
//! file that is not durable.
//!
//! sled 0.34 does not sync its log's metadata, its configuration, any directory, or the blob files
//! that hold pages larger than a quarter of a segment (docs/adr/0023-sled-is-synced-from-outside.md).

mod files;
mod lock;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::ops::RangeBounds;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};
use sled::IVec;

use self::files::Blobs;

/// The keys of one write, each with its new value or `None` to remove it.
pub type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// An open database. Every method may block on the disk. After a write or sync has failed, every
/// method returns an error, because the data in memory may never reach the disk.
#[derive(Debug)]
pub struct Database {
    /// Reads take this lock too, because sled may split and merge pages during a read.
    state: Mutex<State>,
    /// sled's log file, used for syncing. It is kept open instead of being reopened for each sync,
    /// because the kernel reports a failed write only on file descriptors that were open when it
    /// failed.
    log: File,
}

#[derive(Debug)]
struct State {
    db: sled::Db,
    blobs: Blobs,
    /// True while a write is in progress and sled is being kept from writing its log to disk. It
    /// stays true if the write fails or panics.
    holds_log: bool,
    failure: Option<sled::Error>,
}

impl Database {
    /// Opens the database in a directory, which is created if it is missing. Waits up to five
    /// seconds for a previous user to release it.
    ///
    /// # Errors
    /// If the database is still open elsewhere, or cannot be read or synced.
    pub fn open(path: &Path, config: sled::Config) -> sled::Result<Self> {
        files::create_directory(path)?;
        lock::wait_until_released(path, std::thread::sleep)?;
        files::remove_unfinished_snapshots(path)?;
        files::drop_cached_pages(path)?;
        // Disable sled's own flusher, which would write the log without syncing the blobs first.
        let db = config.path(path).flush_every_ms(None).open()?;
        let log = File::open(path.join("db"))?;
        let blobs = Blobs::open(path.join("blobs"))?;
        db.flush()?;
        log.sync_data()?;
        files::sync(&path.join("conf"))?;
        files::sync(path)?;
        let state = State {
            db,
            blobs,
            holds_log: false,
            failure: None,
        };
        Ok(Self {
            state: Mutex::new(state),
            log,
        })
    }

    /// The value of a key.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> sled::Result<Option<IVec>> {
        self.lock()?.db.get(key)
    }

    /// The first `limit` keys of a range, with their values.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn range(
        &self,
        keys: impl RangeBounds<Vec<u8>>,
        limit: usize,
    ) -> sled::Result<Vec<(IVec, IVec)>> {
        let state = self.lock()?;
        state.db.range(keys).take(limit).collect()
    }

    /// All keys that begin with `prefix`, with their values.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn scan_prefix(&self, prefix: impl AsRef<[u8]>) -> sled::Result<Vec<(IVec, IVec)>> {
        let state = self.lock()?;
        state.db.scan_prefix(prefix).collect()
    }

    /// Applies the changes and makes them durable.
    ///
    /// # Errors
    /// If the disk fails. In that case, either all of the changes are kept or none of them.
    pub fn write(&self, changes: Changes) -> sled::Result<()> {
        self.apply(changes)?;
        self.sync()
    }

    /// The first half of [`write`](Self::write): reads see the changes from now on.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub fn apply(&self, changes: Changes) -> sled::Result<()> {
        let mut state = self.lock()?;
        let applied = state.apply(changes);
        applied.inspect_err(|error| state.failure = Some(error.clone()))
    }

    /// The second half of [`write`](Self::write): makes all applied changes durable. Other writes
    /// may be applied meanwhile.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub fn sync(&self) -> sled::Result<()> {
        if let Err(error) = self.log.sync_data() {
            self.state.lock().failure.get_or_insert(error.into());
        }
        // Check whether a concurrent sync has failed, because the kernel reports a failed write to
        // only one of two concurrent syncs. `lock` returns an error if either of them has recorded
        // a failure.
        self.lock().map(drop)
    }

    fn lock(&self) -> sled::Result<MutexGuard<'_, State>> {
        let state = self.state.lock();
        match &state.failure {
            Some(sled::Error::Io(error)) => {
                let message = format!("{error}; restart the program to use the database again");
                Err(io::Error::new(error.kind(), message).into())
            }
            Some(error) => Err(error.clone()),
            None if state.holds_log => Err(io::Error::other("an earlier write panicked").into()),
            None => Ok(state),
        }
    }
}

impl State {
    fn apply(&mut self, changes: Changes) -> sled::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        // Flush sled's pending page changes first; even reads can cause such changes. The code
        // below temporarily stops sled from writing its log, and during that time sled could not
        // load a page whose changes are still waiting to be written.
        self.flush()?;

        // Keep sled from writing its log during this write, by reserving space in the log and
        // leaving the reservation open. sled does not write a log buffer that has an open
        // reservation, and its crash recovery stops at the gap that this leaves. So a power cut
        // before the reservation is released loses this write completely, and does not affect
        // earlier writes.
        let log = &self.db.context.pagecache.log;
        let barrier = log.reserve(sled::LogKind::Free, 0, &(), &sled::pin())?;
        let barrier = ManuallyDrop::new(barrier);
        self.holds_log = true;
        let mut batch = sled::Batch::default();
        let mut keys = Vec::with_capacity(changes.len());
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&*key, value),
                None => batch.remove(&*key),
            }
            keys.push(key);
        }
        self.db.apply_batch(batch)?;
        // sled splits or merges a changed page at its next access, which can write new blob files.
        // Touch each key now, so that those files are synced below, before the log can reach the
        // disk.
        for key in keys {
            self.db.contains_key(key)?;
        }
        self.blobs.sync_new()?;
        self.holds_log = false;
        ManuallyDrop::into_inner(barrier).abort()?;
        self.db.flush().map(drop)
    }

    fn flush(&mut self) -> sled::Result<()> {
        self.blobs.sync_new()?;
        self.db.flush().map(drop)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // Dropping the database makes sled flush its log, unless sled itself has failed. If that
        // flush is unsafe, leak the database instead. The flush is unsafe if an unfinished write
        // still holds a log reservation, which would block the flush for ever, or if the log refers
        // to blob files that are not synced.
        let flushes = self.db.context.global_error().is_ok();
        let is_unsynced = |error: io::Error| error.kind() != io::ErrorKind::NotFound;
        if flushes && (self.holds_log || self.blobs.sync_new().is_err_and(is_unsynced)) {
            std::mem::forget(self.db.clone());
        }
    }
}
