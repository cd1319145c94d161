//! Salvage: copies records to a separate directory before a replica truncates them, so that an
//! operator can recover them. Records are salvaged after an unclean leader election, or if the
//! replica had acknowledged them with `acks=1`.
//!
//! Invariant: the copy is limited in size and in duration. If it fails, the failure is reported and
//! the truncation still happens.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, Monotonic, Now, Offset};
use kuorum_storage::salvage::{ACKNOWLEDGED_ALONE, Bounds, Cause, SalvageOutcome};
use kuorum_storage::{Dir, Log, LogError};

use super::Identity;

/// The words in a salvaged item's cause which say that no unclean election explains it.
pub const LACKS_COMMITTED: &str = "lacks committed records";
/// Marks, in its cause, an item that a mirror's rejoin salvaged. Such an item has no size limit and
/// never expires, because it may be the only copy of acknowledged records.
pub const REPLACED_BY_MIRROR: &str = "a mirror's recopy or fail-back";

/// A monotonic clock that can be read during a long operation.
#[derive(Clone)]
pub struct Stopwatch(Arc<dyn Fn() -> Monotonic + Send + Sync>);

impl Stopwatch {
    /// Creates a stopwatch that calls `read` for the time.
    pub fn new(read: impl Fn() -> Monotonic + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }
}

impl fmt::Debug for Stopwatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stopwatch")
    }
}

/// Why records are being salvaged, that is, copied aside before the replica loses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SalvageReason {
    /// The log is truncated where it diverges from the leader's.
    Cut,
    /// Committed records are truncated without an unclean election. A disk has lost or changed
    /// data, here or on the leader.
    Unexplained,
    /// This replica's log ends at or before the log start offset of a leader that was elected
    /// uncleanly. The two logs do not overlap, so it is unknown which of this replica's records the
    /// leader ever had.
    Outrun,
    /// A reassignment removed the replica before its log was compared with the leader's. Other
    /// replicas may have some of the records.
    Leaves,
    /// A mirror copies the partition again from where it differs from the source.
    Rejoin,
    /// As leader, this replica acknowledged records below `end` with `acks=1`, and the new leader
    /// lacks those records.
    AcknowledgedAlone { end: Offset },
}

/// The records that a replica is about to lose.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    /// The first offset to be lost.
    pub(super) first: Offset,
    /// The leader epoch of the unclean election that causes these records to be lost. If no unclean
    /// election explains the loss, the current leader epoch.
    pub(super) unclean_epoch: LeaderEpoch,
    pub(super) why: SalvageReason,
}

/// A topic's settings for salvage, which copies records aside before an unclean election truncates
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SalvagePolicy {
    /// `salvage.enable`.
    pub enable: bool,
    /// `salvage.retention.bytes`, which also caps the size of each saved copy of truncated records.
    /// `None` means no limit.
    pub item_bytes: Option<u64>,
}

impl Default for SalvagePolicy {
    fn default() -> Self {
        Self {
            enable: true,
            item_bytes: None,
        }
    }
}

/// Copies records aside before a replica loses them, within limits on size and time.
#[derive(Clone, Debug)]
pub struct Salvager<D> {
    /// The salvage directory beside the log.
    pub dir: D,
    /// The maximum size of one saved copy of truncated records, in bytes.
    pub item_bytes: u64,
    /// The time limit for copying, measured from the start of the operation that triggered it.
    pub copy_max: Duration,
    pub stopwatch: Stopwatch,
}

impl<D: Dir> Salvager<D> {
    /// Whether an operation that started at `began` is still within the time limit for copying
    /// records.
    pub(super) fn has_time(&self, began: Now) -> bool {
        (self.stopwatch.0)().since(began.monotonic) < self.copy_max
    }

    /// Copies the records that `log` is about to lose into the salvage directory.
    ///
    /// # Errors
    /// As [`Log::set_aside`].
    pub(super) fn set_aside(
        &self,
        log: &mut Log<D>,
        identity: &Identity,
        policy: SalvagePolicy,
        loss: Loss,
        now: Now,
    ) -> Result<Vec<SalvageOutcome>, LogError> {
        let unclean_epoch = loss.unclean_epoch;
        let election = format!("unclean election of leader epoch {unclean_epoch}");
        let words = match loss.why {
            SalvageReason::Cut => election,
            SalvageReason::Rejoin => format!(
                "{REPLACED_BY_MIRROR} in leader epoch {unclean_epoch}; the source may have \
                 some of these records too"
            ),
            SalvageReason::Unexplained => format!(
                "the leader of epoch {unclean_epoch} {LACKS_COMMITTED}, or has others in their place: \
                 its disk or this broker's is damaged or a snapshot. First check whether the records are in the topic"
            ),
            SalvageReason::AcknowledgedAlone { .. } => format!(
                "{ACKNOWLEDGED_ALONE}, and not replicated before leader epoch {unclean_epoch}; \
                 producers may have sent some of these records again"
            ),
            SalvageReason::Outrun => format!(
                "{election}; the new leader has deleted all up to the end of this log, so some of it may have \
                 been deleted by request"
            ),
            SalvageReason::Leaves => format!(
                "{election}; the replica was moved away before its history was compared, so some of it may not be lost"
            ),
        };
        let cause = Cause {
            topic: &identity.topic,
            topic_id: identity.topic_id,
            partition: identity.index,
            unclean_epoch,
            reason: &words,
            now: now.wall,
        };
        let in_time = || self.has_time(now);
        let bounds = Bounds {
            item_bytes: match loss.why {
                SalvageReason::Rejoin => u64::MAX,
                _ => policy.item_bytes.unwrap_or(u64::MAX).min(self.item_bytes),
            },
            in_time: &in_time,
        };
        match loss.why {
            SalvageReason::AcknowledgedAlone { end } => {
                log.salvage_non_idempotent(loss.first..end, &cause, &self.dir, bounds)
            }
            _ => log.salvage(loss.first, &cause, &self.dir, bounds),
        }
    }
}
