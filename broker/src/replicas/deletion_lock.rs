//! Makes DeleteRecords and retention wait while a restore point reads its records.
//!
//! Both sides continue without the lock after a short wait. If records that the point needs are
//! then deleted, its read fails and it is attempted again.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};
use tokio::time::timeout;

const MAX_DELETION_WAIT: Duration = Duration::from_secs(5);
const MAX_POINT_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct DeletionLock(Arc<RwLock<()>>);

impl DeletionLock {
    /// Waits for a point, for `max_wait` at most. Hold the result until the log starts have moved.
    pub async fn permit(&self, max_wait: Duration) -> Option<RwLockReadGuard<'_, ()>> {
        timeout(max_wait.min(MAX_DELETION_WAIT), self.0.read())
            .await
            .ok()
    }

    /// Waits for the running deletions, and delays further ones until the result is dropped.
    pub async fn exclude(&self) -> Option<OwnedRwLockWriteGuard<()>> {
        timeout(MAX_POINT_WAIT, Arc::clone(&self.0).write_owned())
            .await
            .ok()
    }
}
