//! Control batches: the markers with which a broker ends a transaction in a log (KIP-98).
//! Law: a marker occupies one offset, is never compressed, and carries no sequence.

use bytes::Bytes;

use super::batch::BatchView;
use super::compression::Codec;
use super::record::{RawRecords, Record};
use super::writer::BatchBuilder;
use crate::ids::{ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// What a control record says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlType {
    /// The transaction was given up.
    Abort,
    /// The transaction counts.
    Commit,
    /// Something newer than this code.
    Unknown(i16),
}

impl ControlType {
    /// The type that the key of a control record names. `None` if the key is too short to name one.
    pub fn of_key(key: &[u8]) -> Option<Self> {
        let kind: [u8; 2] = key.get(2..4)?.try_into().ok()?;
        Some(match i16::from_be_bytes(kind) {
            0 => Self::Abort,
            1 => Self::Commit,
            other => Self::Unknown(other),
        })
    }

    /// The type of a record that was read from a control batch.
    pub fn of_record(record: &Record) -> Option<Self> {
        Self::of_key(record.key.as_deref()?)
    }

    fn id(self) -> i16 {
        match self {
            Self::Abort => 0,
            Self::Commit => 1,
            Self::Unknown(id) => id,
        }
    }
}

/// What the marker says that ended a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// Whether what the transaction wrote counts.
    pub committed: bool,
    /// The epoch of the coordinator that said so.
    pub coordinator_epoch: i32,
}

impl EndMarker {
    /// Reads it off a whole batch; `None` if that ends no transaction, or cannot be read.
    pub fn of(batch: &BatchView<'_>) -> Option<Self> {
        if !batch.is_control() {
            return None;
        }
        let marker = RawRecords::new(batch.payload(), batch.record_count()).next()?;
        let marker = marker.ok()?;
        let committed = match ControlType::of_key(marker.key?)? {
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

/// How a coordinator ends the transaction of a producer, in each of its partitions
/// (WriteTxnMarkers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionEnd {
    pub producer_id: ProducerId,
    /// What is older than this is fenced.
    pub producer_epoch: ProducerEpoch,
    /// Whether what the transaction wrote counts.
    pub committed: bool,
    /// Which leader of the coordinator's partition says so.
    pub coordinator_epoch: i32,
    /// From 2 on every transaction ends with an epoch of its own (KIP-890), so that an end that
    /// comes late is known as one.
    pub transaction_version: i8,
}

impl TransactionEnd {
    /// Whether this is the end of what a producer does in that epoch. The next transaction may ask
    /// for something before the marker of this one is everywhere; where each has an epoch of its
    /// own, that one does not end with it.
    #[must_use]
    pub fn ends(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        let is_next = self.transaction_version >= 2 && epoch >= self.producer_epoch;
        id == self.producer_id && !is_next
    }
}

impl TransactionEnd {
    /// The marker that says so, with base offset 0.
    pub fn marker(&self, timestamp: Timestamp) -> Bytes {
        let kind = match self.committed {
            true => ControlType::Commit,
            false => ControlType::Abort,
        };
        let (id, epoch) = (self.producer_id, self.producer_epoch);
        end_marker(kind, id, epoch, self.coordinator_epoch, timestamp)
    }
}

/// The batch that ends the transaction of a producer in one partition, with base offset 0.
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
