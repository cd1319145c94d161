//! Waits for sled's file lock, which can outlive a closed database.
//!
//! sled's background threads keep its log file open until they finish, and so does a child process
//! between `fork` and `exec`. sled tries the lock only once, so reopening at once could fail.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns once nobody holds the lock of the database in `path`, or fails after [`TIMEOUT`].
pub(crate) fn wait_until_released(path: &Path, mut sleep: impl FnMut(Duration)) -> io::Result<()> {
    let log = match File::open(path.join("db")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let mut waited = Duration::ZERO;
    loop {
        match log.try_lock() {
            // Unlock explicitly: closing the file would not release the lock if a child process has
            // inherited the descriptor.
            Ok(()) => return log.unlock(),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if waited >= TIMEOUT => {
                // Start the message with the same words as sled's own error, because applications
                // may match on that text.
                return Err(io::Error::other(format!(
                    "could not acquire lock on {}: it is already open, in this process or another",
                    path.display()
                )));
            }
            Err(TryLockError::WouldBlock) => sleep(POLL_INTERVAL),
        }
        waited += POLL_INTERVAL;
    }
}
