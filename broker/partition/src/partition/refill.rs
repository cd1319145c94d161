//! Downloads a restored replica's older records from the archive into its local log. This is called
//! a refill.
//!
//! Invariant: the replica keeps serving and replicating during a refill. The partition stops
//! reading from the archive only after every replica has reported that its local log begins at the
//! log start offset.

use std::ops::Range;

use kuorum_metadata::archive::RemoteLog;
use kuorum_protocol::Offset;
use kuorum_storage::log::Prefix;
use kuorum_storage::{Dir, LogConfig, LogError};

use super::{Effects, Partition, Role};

/// The archived records that a replica must download because they precede its first local segment.
#[derive(Clone, Debug)]
pub struct Refill {
    pub offsets: Range<Offset>,
    pub remote: RemoteLog,
    pub config: LogConfig,
}

impl Refill {
    /// Estimates the size of the download. The replica already has the newest archived records, so
    /// the archived size is scaled by the fraction of offsets that the replica lacks.
    #[must_use]
    pub fn estimated_bytes(&self) -> u64 {
        let count = |end: Offset| u128::from(end.0.abs_diff(self.remote.start.0));
        let bytes = u128::from(self.remote.bytes) * count(self.offsets.end);
        (bytes / count(self.remote.end)) as u64
    }
}

impl<D: Dir, T> Partition<D, T> {
    /// Returns the older records that this replica must download from the archive, if any. A topic
    /// with `remote.storage.enable` needs none, because its old records may stay only in the
    /// archive.
    #[must_use]
    pub fn plan_refill(&self) -> Option<Refill> {
        let remote = self.remote_log().filter(|log| log.has_remote_records())?;
        let offsets = remote.start..self.log.first_segment_offset();
        let is_sound = !matches!(self.role, Role::Failed(_))
            && !self.is_loading()
            && !self.is_restoring()
            && self.log.damaged_at().is_none();
        let is_due = is_sound && !self.wants_tiering() && !offsets.is_empty();
        (is_due && offsets.end <= remote.end).then(|| Refill {
            offsets,
            remote: remote.clone(),
            config: self.log.config().clone(),
        })
    }

    /// Prepends the records downloaded from the archive (`prefix`) to the log. Returns `false` if
    /// they no longer span the gap before the log's first segment. Blocks on the disk.
    ///
    /// # Errors
    /// `Storage`. An error in the log's own files fails the replica. After an error in the
    /// downloaded files, the replica keeps serving.
    pub fn finish_refill(
        &mut self,
        prefix: Prefix<D>,
        fx: &mut Effects<T>,
    ) -> Result<bool, LogError> {
        let Some(refill) = self.plan_refill() else {
            return Ok(false);
        };
        let prepended = self.log.prepend(prefix, refill.offsets.start);
        if let Some(failure) = self.log.failure() {
            self.fail(&failure, fx);
        }
        prepended
    }
}
