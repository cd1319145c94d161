//! The side effects that a partition requests from its caller.
//!
//! Invariant: a partition never performs these itself. The caller carries out every effect after
//! releasing the lock.

use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_replication::IsrProposal;
use kuorum_storage::salvage::SalvageOutcome;
use kuorum_storage::{AppendError, StorageFailure};
use tokio::sync::oneshot;

use super::error::ProduceError;
use super::growth::Growth;

/// The sender through which a produce request that waits for replication is told its result.
pub type ProduceToken = oneshot::Sender<Result<(), ProduceError>>;

/// The accumulated effects of one or more partition operations.
#[must_use]
#[derive(Debug)]
pub struct Effects<T = ProduceToken> {
    /// The produce requests that have finished waiting for replication, each with its result, in
    /// offset order.
    pub completed: Vec<(T, Result<(), ProduceError>)>,
    /// An ISR proposal to send to the controllers. The reply goes to `Partition::isr_decided`.
    pub propose_isr: Option<IsrProposal>,
    /// The high watermark advanced, so consumers have new records.
    pub high_watermark_advanced: bool,
    /// A flush is needed; call `begin_flush`.
    pub log_dirty: bool,
    /// Commit the journal, and call `journal_committed` once this frame is durable.
    pub journal_frame: Option<u64>,
    /// The log should be flushed in the background. No request is waiting for this flush.
    pub write_behind: bool,
    /// Records were appended, so followers can fetch them.
    pub appended: bool,
    /// The bytes that have become readable. Only `Partition::count_growth` sets this.
    pub growth: Growth,
    /// Waiting DeleteRecords requests should be rechecked: a follower's log start or the set of
    /// live replicas may have changed.
    pub deletions_advanced: bool,
    /// The follower may have a new request to send to the leader (see `next_step`), so the
    /// partition's fetcher should be woken.
    pub fetcher_ready: bool,
    /// The replica must load from the archive; call `plan_load`.
    pub needs_load: bool,
    /// The role, leader or leader epoch changed, so all waiting fetches must be rechecked.
    pub role_changed: bool,
    /// The ISR, a replica's status, the leader's isolation or the log start may have changed within
    /// the same leader epoch.
    pub replicas_changed: bool,
    /// A truncation to report as an event.
    pub truncated: Option<Truncation>,
    /// The results of copying records aside for recovery (salvage) before a truncation or deletion
    /// removed them.
    pub set_aside: Vec<SalvageOutcome>,
    /// An error to log: the leader's records did not fit this log and were not appended. The
    /// follower checks for divergence again.
    pub mismatch: Option<AppendError>,
    /// The disk failed, so the directory must be taken offline.
    pub storage_failed: Option<StorageFailure>,
}

/// A truncation of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// The log end before the truncation.
    pub from: Offset,
    /// The log end after the truncation.
    pub to: Offset,
    /// The log's latest epoch before the truncation.
    pub epoch: Option<LeaderEpoch>,
    /// The epoch of the leader that caused the truncation.
    pub leader_epoch: LeaderEpoch,
    /// Whether the truncated records were written before the partition's last unclean leader
    /// election. If so, some of them may have been committed.
    pub unclean: bool,
    /// Whether committed records were truncated although there was no unclean leader election. That
    /// can happen only if a disk has lost or changed data.
    pub unexplained: bool,
    /// Whether the records were salvaged (copied aside) only because this replica had acknowledged
    /// them with `acks=1`.
    pub acknowledged_alone: bool,
}

impl<T> Default for Effects<T> {
    fn default() -> Self {
        Self {
            completed: Vec::new(),
            propose_isr: None,
            high_watermark_advanced: false,
            log_dirty: false,
            journal_frame: None,
            write_behind: false,
            appended: false,
            growth: Growth::default(),
            deletions_advanced: false,
            fetcher_ready: false,
            needs_load: false,
            role_changed: false,
            replicas_changed: false,
            truncated: None,
            set_aside: Vec::new(),
            mismatch: None,
            storage_failed: None,
        }
    }
}
