//! Whether a log directory is online.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::error::StorageFailure;

/// The log target. Operators set log levels by this name, so it does not follow the module's path.
const LOGGER: &str = "kuorum_storage::log_dirs";

/// Whether a log directory is online. Shared by every log in it.
#[derive(Debug, Default)]
pub struct DirHealth {
    failure: Mutex<Option<StorageFailure>>,
    failed: AtomicBool,
}

impl DirHealth {
    /// Creates a `DirHealth` that is already in the failed state. A log that has failed on its own
    /// uses this to keep reporting `failure`, even though its log directory stays online.
    pub(crate) fn failed(failure: StorageFailure) -> Self {
        Self {
            failure: Mutex::new(Some(failure)),
            failed: AtomicBool::new(true),
        }
    }

    /// Checks that the directory is online.
    ///
    /// # Errors
    ///
    /// The failure that took the directory offline.
    pub fn check(&self) -> Result<(), StorageFailure> {
        if !self.failed.load(Ordering::Acquire) {
            return Ok(());
        }
        self.failure.lock().clone().map_or(Ok(()), Err)
    }

    /// Takes the directory offline permanently, unless the failure is transient. Only the first
    /// failure is kept and logged as an error.
    pub fn fail(&self, failure: &StorageFailure) {
        if failure.is_transient() {
            tracing::warn!(target: LOGGER, %failure, "a transient I/O error occurred; the log directory stays online");
            return;
        }
        let mut known = self.failure.lock();
        if known.is_none() {
            tracing::error!(target: LOGGER, %failure, "a log directory is offline");
            *known = Some(failure.clone());
            self.failed.store(true, Ordering::Release);
        }
    }
}
