//! Control batches: the markers that a broker writes to a log to end a transaction (KIP-98).
//!
//! Invariant: a marker occupies one offset, is never compressed, and has no sequence number.

use bytes::Bytes;

use super::batch::BatchView;
use super::compression::Codec;
use super::record::{RawRecords, Record};
use super::writer::BatchBuilder;
use crate::ids::{ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// The type of a control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlType {
    /// The transaction was aborted.
    Abort,
    /// The transaction was committed.
    Commit,
    /// A type that this version does not recognize.
    Unknown(i16),
}

impl ControlType {
    /// Parses the type from a control record's key. Returns `None` if the key is too short.
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let kind: [u8; 2] = key.get(2..4)?.try_into().ok()?;
        Some(match i16::from_be_bytes(kind) {
            0 => Self::Abort,
            1 => Self::Commit,
            other => Self::Unknown(other),
        })
    }

    /// The type of a record that was read from a control batch.
    pub fn from_record(record: &Record) -> Option<Self> {
        Self::from_key(record.key.as_deref()?)
    }

    fn id(self) -> i16 {
        match self {
            Self::Abort => 0,
            Self::Commit => 1,
            Self::Unknown(id) => id,
        }
    }
}

/// The contents of a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// True for a commit, false for an abort.
    pub committed: bool,
    /// The epoch of the coordinator that ended the transaction.
    pub coordinator_epoch: i32,
}

impl EndMarker {
    /// Parses the marker in a complete batch. Returns `None` if the batch is not a transaction
    /// marker or is malformed.
    pub fn of(batch: &BatchView<'_>) -> Option<Self> {
        if !batch.is_control() {
            return None;
        }
        let marker = RawRecords::new(batch.payload(), batch.record_count()).next()?;
        let marker = marker.ok()?;
        let committed = match ControlType::from_key(marker.key?)? {
            ControlType::Abort => false,
            ControlType::Commit => true,
            ControlType::Unknown(_) => return None,
        };
        let epoch: [u8; 4] = marker.value?.get(2..6)?.try_into().ok()?;
        Some(Self {
            committed,
            coordinator_epoch: i32::from_be_bytes(epoch),
        })
    }
}

/// The outcome of a producer's transaction, which the coordinator sends to each of the
/// transaction's partitions (WriteTxnMarkers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionEnd {
    pub producer_id: ProducerId,
    /// The producer epoch that the marker carries. Once the marker is written, the partition
    /// rejects this producer's older epochs.
    pub producer_epoch: ProducerEpoch,
    /// True for a commit, false for an abort.
    pub committed: bool,
    /// The coordinator's epoch: the leader epoch of its `__transaction_state` partition.
    pub coordinator_epoch: i32,
    /// The `transaction.version` level that the transaction used. From level 2 the producer epoch
    /// is bumped at the end of every transaction (KIP-890), so a late marker cannot be mistaken for
    /// the end of the next one.
    pub transaction_version: i8,
}

impl TransactionEnd {
    /// Whether this marker ends the transaction that producer `id` has open with producer epoch
    /// `epoch`.
    ///
    /// A producer may start its next transaction before the marker has reached every partition.
    /// From transaction version 2, the marker carries the bumped epoch that the next transaction
    /// uses. So if `epoch` is at least the marker's epoch, the open transaction is a later
    /// transaction, and this method returns false.
    #[must_use]
    pub fn ends(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        let is_next = self.transaction_version >= 2 && epoch >= self.producer_epoch;
        id == self.producer_id && !is_next
    }
}

impl TransactionEnd {
    /// Builds the marker batch, with base offset 0.
    pub fn marker(&self, timestamp: Timestamp) -> Bytes {
        let kind = match self.committed {
            true => ControlType::Commit,
            false => ControlType::Abort,
        };
        let (id, epoch) = (self.producer_id, self.producer_epoch);
        end_marker(kind, id, epoch, self.coordinator_epoch, timestamp)
    }
}

/// Builds the control batch that ends a producer's transaction in one partition, with base offset
/// 0.
pub fn end_marker(
    kind: ControlType,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    coordinator_epoch: i32,
    timestamp: Timestamp,
) -> Bytes {
    let mut key = [0; 4];
    key[2..].copy_from_slice(&kind.id().to_be_bytes());
    let mut value = [0; 6];
    value[2..].copy_from_slice(&coordinator_epoch.to_be_bytes());
    BatchBuilder::new(Codec::None)
        .producer(producer_id, producer_epoch, Sequence::NONE)
        .transactional()
        .control()
        .push(timestamp, Some(&key), Some(&value), &[])
        .build()
}
