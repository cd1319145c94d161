//! A snapshot of the simulated cluster: the controllers' decisions and the state of every replica.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use kuorum_metadata::MinIsr;
use kuorum_metadata::image::PartitionImage;
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};

use super::{Ledger, PartitionNumber};

/// The result of salvaging a range before its truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAside {
    Kept {
        first: Offset,
        end: Offset,
        complete: bool,
    },
    /// The replica saved only those truncated records that it may have acknowledged with `acks=1`.
    Alone {
        first: Offset,
        end: Offset,
    },
    /// An earlier process salvaged the range, but died before truncating it.
    KeptBefore {
        first: Offset,
        end: Offset,
    },
    OutOfBounds,
    /// Salvaging failed with a disk error.
    Failed,
}

/// A salvaged range of records.
#[derive(Clone, Debug)]
pub struct Salvaged {
    pub broker: BrokerId,
    pub first: Offset,
    pub end: Offset,
    pub records: Vec<(Offset, Logged)>,
    /// Whether these truncated records were saved only because the broker had acknowledged writes
    /// with `acks=1`.
    pub acknowledged_alone: bool,
}

/// A record as a log holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Logged {
    pub epoch: LeaderEpoch,
    pub value: u64,
}

/// A snapshot of the cluster.
#[derive(Debug)]
pub struct State<'a> {
    pub partitions: Vec<PartitionState<'a>>,
}

/// A snapshot of one partition.
#[derive(Debug)]
pub struct PartitionState<'a> {
    pub number: PartitionNumber,
    /// The partition in the controllers' metadata.
    pub decided: Arc<PartitionImage>,
    pub min_isr: MinIsr,
    /// DeleteRecords removed the records below this offset, so they are not checked.
    pub deleted_below: Offset,
    /// The committed records.
    pub committed: &'a Ledger,
    pub replicas: Vec<ReplicaState>,
    /// Brokers that have a log of the partition but are not among its replicas.
    pub strays: Vec<BrokerId>,
    /// The partition's salvaged items. Only in the final snapshot.
    pub salvaged: Vec<Salvaged>,
}

/// A snapshot of one replica. If its broker is down, this describes the disk.
#[derive(Clone, Debug)]
pub struct ReplicaState {
    pub broker: BrokerId,
    pub alive: bool,
    /// Whether it has lost data that the controllers believe it has.
    pub lost: bool,
    pub log_start: Offset,
    pub log_end: Offset,
    /// Records below this offset are as durable as `acks.durability` requires.
    pub durable_end: Offset,
    pub high_watermark: Offset,
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The damaged ranges for which the replica does not claim to know the epochs.
    pub unknown_epochs: Vec<Range<Offset>>,
    pub leading: Option<Leading>,
    /// Every record from `log_start` on. Only in the final snapshot.
    pub records: Vec<(Offset, Logged)>,
}

/// A leader's own view of its epoch and ISR.
#[derive(Clone, Debug)]
pub struct Leading {
    pub leader_epoch: LeaderEpoch,
    pub maximal: BTreeSet<BrokerId>,
    pub pending: bool,
    pub isr: BTreeSet<BrokerId>,
    pub partition_epoch: kuorum_protocol::PartitionEpoch,
}

impl ReplicaState {
    /// Resets the replica to an empty log.
    pub fn forget_all(&mut self) {
        self.log_start = Offset::ZERO;
        self.log_end = Offset::ZERO;
        self.durable_end = Offset::ZERO;
        self.high_watermark = Offset::ZERO;
        self.epochs.clear();
        self.unknown_epochs.clear();
    }

    /// The epoch of the record at `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        epoch_at(&self.epochs, offset)
    }
}

/// Returns the epoch of the record at `offset`, given each epoch's start offset.
pub(super) fn epoch_at(epochs: &[(LeaderEpoch, Offset)], offset: Offset) -> Option<LeaderEpoch> {
    let mut known = epochs.iter().rev();
    known
        .find(|(_, start)| *start <= offset)
        .map(|(epoch, _)| *epoch)
}
