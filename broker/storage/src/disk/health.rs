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
    is_copy: bool,
}

impl DirHealth {
    /// Creates the health state of a subdirectory that holds only a temporary copy of records.
    /// Logging its failure is left to the caller, because the enclosing log directory stays online.
    pub(crate) fn of_copy() -> Self {
        Self {
            is_copy: true,
            ..Self::default()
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

    /// Takes the directory offline permanently. Only the first failure is kept and logged.
    pub fn fail(&self, failure: &StorageFailure) {
        let mut known = self.failure.lock();
        if known.is_none() {
            if !self.is_copy {
                tracing::error!(target: LOGGER, %failure, "a log directory is offline");
            }
            *known = Some(failure.clone());
            self.failed.store(true, Ordering::Release);
        }
    }
}
