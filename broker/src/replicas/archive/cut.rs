//! Records where the partitions that this broker leads start and end for a restore point.
//!
//! Invariant: a partition's chunks are recorded before its end. So they hold no record of a
//! transaction that is open at the end, and nothing beyond it has been used to compact them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kuorum_metadata::archive::RemoteLog;
use kuorum_metadata::image::configs::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use kuorum_partition::replica_set::Key;
use kuorum_partition::{ArchiveHold, Partition};
use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_storage::AnyDir;
use tokio::sync::OwnedRwLockWriteGuard;

use super::Archive;
use crate::replicas::disk_threads::run_blocking;

/// One partition's part of a point.
#[derive(Debug)]
pub(super) struct PartitionCut {
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    pub remote: Option<RemoteLog>,
    /// The high watermark, or why it cannot be used.
    pub end: Result<Offset, &'static str>,
    pub is_final: bool,
    /// Changes when the log is truncated or rewritten.
    pub history: u64,
    _hold: ArchiveHold,
}

impl PartitionCut {
    /// Records the start and the chunks, if the replica leads.
    pub fn begin(partition: &mut Partition<AnyDir>) -> Option<Self> {
        let leader_epoch = partition.leader()?.leader_epoch();
        let remote = partition.remote_log();
        let archived_start = remote.map_or(Offset::ZERO, |it| it.start);
        let start = partition.log_start().max(archived_start);
        Some(Self {
            leader_epoch,
            start,
            remote: remote.filter(|it| it.end > start).cloned(),
            end: Err(LEADER_CHANGED),
            is_final: false,
            history: partition.log().history(),
            _hold: partition.hold_archive(),
        })
    }

    /// Records the end.
    pub fn finish(&mut self, partition: &Partition<AnyDir>) {
        let archived_end = self.remote.as_ref().map_or(self.start, |it| it.end);
        let leader = partition.leader();
        self.end = match leader.filter(|it| it.leader_epoch() == self.leader_epoch) {
            None => Err(LEADER_CHANGED),
            Some(_) if partition.is_restoring() => Err("it is being restored"),
            Some(leader) if !leader.knows_high_watermark() => {
                Err("too few replicas have confirmed its new leader's high watermark")
            }
            Some(_)
                if partition.awaits_archive_rewind()
                    || partition.high_watermark() < archived_end =>
            {
                Err("its log does not agree with its chunks yet")
            }
            Some(_) => Ok(partition.high_watermark()),
        };
        self.is_final = partition.is_final();
    }
}

pub(super) const LEADER_CHANGED: &str = "its leader changed or is not serving yet";

/// This broker's part of a point. Deletions of records wait while it exists.
#[derive(Debug)]
pub struct Cut {
    pub(super) archive: Arc<Archive>,
    /// The topics that are not archived.
    pub excluded: BTreeSet<String>,
    pub(super) partitions: HashMap<Key, PartitionCut>,
    /// The replicas that could not be examined, because their disk was hung.
    pub(super) hung: BTreeSet<Key>,
    _no_deletions: Option<OwnedRwLockWriteGuard<()>>,
}

impl Cut {
    /// Records the log starts. They precede the groups' offsets, because an application may delete
    /// its input as soon as it has committed an offset.
    pub async fn begin(archive: Arc<Archive>, excluded: BTreeSet<String>) -> Self {
        let mut cut = Self {
            _no_deletions: archive.replicas.deletion_lock.exclude().await,
            archive,
            excluded,
            partitions: HashMap::new(),
            hung: BTreeSet::new(),
        };
        run_blocking(|| cut.visit(|_| true, |_, _| {}));
        cut
    }

    /// Records the ends of the partitions that hold groups' offsets, or those of all others.
    /// Share groups' states count as offsets, so the point has the letter of each finished record.
    pub fn record_ends(&mut self, of_offsets: bool) {
        let is_wanted =
            |topic: &str| matches!(topic, CONSUMER_OFFSETS | SHARE_GROUP_STATE) == of_offsets;
        run_blocking(|| self.visit(is_wanted, PartitionCut::finish));
    }

    /// Calls `act` under the lock of each wanted partition that has been led during this cut.
    fn visit(
        &mut self,
        is_wanted: impl Fn(&str) -> bool,
        act: impl Fn(&mut PartitionCut, &Partition<AnyDir>),
    ) {
        for hosted in self.archive.replicas.all() {
            if !is_wanted(&hosted.topic) || self.excluded.contains(&*hosted.topic) {
                continue;
            }
            if hosted.hangs() {
                self.hung.insert(hosted.key());
                continue;
            }
            let mut partition = hosted.state.lock();
            if let Some(cut) = self.partitions.get_mut(&hosted.key()) {
                act(cut, &partition);
            } else if let Some(mut cut) = PartitionCut::begin(&mut partition) {
                act(&mut cut, &partition);
                self.partitions.insert(hosted.key(), cut);
            }
        }
    }
}
