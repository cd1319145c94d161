//! A replica's copy of its partition's [`RemoteLog`]. If the controllers are lost, a recovery finds
//! the records that only the archive holds through these copies. Nothing else reads them.

use std::io;

use kuorum_metadata::archive::RemoteLog;
use kuorum_storage::{Dir, write_atomically};

const FILE: &str = "remote-log-checkpoint";

/// Makes the copy in a log's directory durable, unless it is up to date. A log that was never
/// tiered gets none.
///
/// # Errors
/// Any I/O error.
pub fn save(dir: &impl Dir, log: &RemoteLog) -> io::Result<()> {
    let bytes = log.encode();
    match dir.read_file(FILE)? {
        None if !log.tiered => Ok(()),
        Some(saved) if saved == bytes => Ok(()),
        _ => write_atomically(dir, FILE, &bytes),
    }
}

/// Returns `None` if the copy is missing or damaged.
pub(crate) fn read(dir: &impl Dir) -> Option<RemoteLog> {
    RemoteLog::decode(&dir.read_file(FILE).ok()??)
}
