//! Idempotent producer state (KIP-98): each producer's latest batches, used to detect retries and
//! reject sequence gaps. Does no I/O.
//!
//! Invariant: the state is derived from the log, so followers, recovery and truncation reach the
//! same state by replaying the same batches. A batch is applied only after it is appended, and
//! truncation reloads the state rather than patching it. Producers expire by local append time,
//! never by record timestamps.

mod older;
pub(crate) mod transactions;

use std::collections::{BTreeMap, VecDeque};

use kuorum_protocol::crc::{crc32c, crc32c_concat};
use kuorum_protocol::record::{BatchView, EndMarker, TransactionEnd, forgets_producers};
use kuorum_protocol::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::error::AppendError;
use crate::producer_state::older::OlderBatches;
use crate::producer_state::transactions::{EndedTransaction, Transactions};

/// The number of batches kept per producer, which matches how many it may have in flight.
pub const REMEMBERED_BATCHES: usize = 5;

const MAGIC: &[u8; 4] = b"KUPS";
/// The producer snapshot format version. Older versions are still read. Version 4 lacks the list of
/// aborted transaction index files. Version 3 also lacks coordinator epochs and ended transactions.
/// In version 2, the checksum does not cover the version number. Version 1 lacks append times.
const VERSION: u16 = 5;
/// The version that adds the checksums of the aborted transaction index files.
const CHECKSUMS_VERSION: u16 = 6;

/// The coordinator epoch of a producer that has no transaction marker yet.
const NO_COORDINATOR: i32 = -1;

/// One batch of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducedBatch {
    /// Sequence of its first record.
    pub first_sequence: Sequence,
    /// Sequence of its last record; lower than the first if it wrapped.
    pub last_sequence: Sequence,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// The batch's highest timestamp.
    pub timestamp: Timestamp,
}

/// The state of one producer.
#[derive(Clone, Debug)]
pub struct Producer {
    /// The producer's current epoch.
    pub epoch: ProducerEpoch,
    /// Whether a transaction marker has been written in this epoch.
    pub marked: bool,
    /// The coordinator epoch of the last marker, or −1 if there is none.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's last batch or marker.
    pub last_timestamp: Timestamp,
    /// The local time at which the producer's last batch or marker was appended, from which
    /// expiration counts. Later than the true time if the state was rebuilt from the log, but never
    /// earlier.
    pub last_append: Timestamp,
    /// The first offset of the producer's open transaction in this partition.
    pub open_transaction: Option<Offset>,
    /// The producer's last batches, oldest first.
    pub batches: VecDeque<ProducedBatch>,
    older: OlderBatches,
}

/// The comparison ignores the fields `last_append` and `older`. Both depend on the broker's
/// local time, so they differ between replicas.
impl PartialEq for Producer {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            epoch,
            marked,
            coordinator_epoch,
            last_timestamp,
            last_append: _,
            open_transaction,
            batches,
            older: _,
        } = self;
        *epoch == other.epoch
            && *marked == other.marked
            && *coordinator_epoch == other.coordinator_epoch
            && *last_timestamp == other.last_timestamp
            && *open_transaction == other.open_transaction
            && *batches == other.batches
    }
}

impl Eq for Producer {}

impl Producer {
    fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            marked: false,
            coordinator_epoch: NO_COORDINATOR,
            last_timestamp: Timestamp::NONE,
            last_append: Timestamp::NONE,
            open_transaction: None,
            batches: VecDeque::new(),
            older: OlderBatches::default(),
        }
    }

    /// Returns the sequence of the producer's last record in this epoch.
    pub fn last_sequence(&self) -> Option<Sequence> {
        self.batches.back().map(|batch| batch.last_sequence)
    }

    /// If `batch` is a retry of one of the producer's cached batches, returns that cached batch.
    fn original_of(&self, batch: &BatchView<'_>) -> Option<&ProducedBatch> {
        let sequences = (batch.base_sequence(), batch.last_sequence());
        let older = self.older.candidates(batch, self.last_sequence()?);
        let mut remembered = self.batches.iter().chain(older);
        remembered
            .find(|it| (it.first_sequence, it.last_sequence) == sequences)
            .filter(|it| !batch.is_transactional() || self.is_in_open_transaction(it))
    }

    #[cfg_attr(feature = "mutations", without(DuplicatesOutliveTransaction => true))]
    fn is_in_open_transaction(&self, batch: &ProducedBatch) -> bool {
        self.open_transaction
            .is_some_and(|first| first <= batch.first_offset)
    }
}

/// Whether `sequence` comes after `other`. Sequence numbers wrap from `i32::MAX` to zero, so
/// "after" means ahead by less than half of that range.
pub fn is_after(sequence: Sequence, other: Sequence) -> bool {
    (1..i32::MAX / 2).contains(&(sequence.0.wrapping_sub(other.0) & i32::MAX))
}

/// The result of checking a valid batch against the producer state.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceCheck {
    /// The batch is new and should be appended.
    New,
    /// The batch is a retry of this earlier batch.
    Duplicate(ProducedBatch),
}

/// The state of all idempotent producers of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerStates {
    producers: BTreeMap<ProducerId, Producer>,
    transactions: Transactions,
    /// The first offset that a replay had to skip because the log is damaged there.
    pub(crate) incomplete_from: Option<Offset>,
}

impl ProducerStates {
    /// Creates an empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the state of one producer.
    pub fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.producers.get(&id)
    }

    /// Iterates over the producers in id order.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &Producer)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    /// Returns the number of producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Returns whether there are no producers.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns the first offset and producer of each open transaction, in offset order.
    pub fn open_transactions(&self) -> impl Iterator<Item = (Offset, ProducerId, &Producer)> {
        let open = self.transactions.open();
        open.filter_map(|(first, id)| Some((first, id, self.producers.get(&id)?)))
    }

    /// Returns the lowest first offset among transactions that are open, or whose marker is not
    /// below `high_watermark` and so may be missing from a replica.
    pub fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        self.transactions.first_unstable(high_watermark)
    }

    /// Stops tracking the completed transactions whose markers are below `offset`. Those markers
    /// must be both replicated and flushed.
    pub(crate) fn settle(&mut self, offset: Offset) {
        self.transactions.settle(offset);
    }

    /// Returns the ended transactions whose markers are not yet known to be both replicated and
    /// flushed, in marker order.
    pub(crate) fn ended(&self) -> impl ExactSizeIterator<Item = &EndedTransaction> {
        self.transactions.ended()
    }

    /// Validates a batch from a client or a group coordinator before it is assigned offsets. Group
    /// coordinator batches have no sequence.
    ///
    /// A transactional batch counts as a duplicate only if the original is in the open transaction.
    /// If the batch repeats a sequence of an ended transaction, it is refused, because it can be
    /// either of two things. It may hold new records, since librdkafka reuses the sequences of
    /// unacknowledged batches after an abort. Or it may be a delayed batch of the ended
    /// transaction, which must not be appended.
    ///
    /// # Errors
    /// `OutOfOrderSequence`, `ReusedSequence`, `InvalidProducerEpoch`, `InvalidTransactionState`,
    /// `AwaitsRepair`.
    pub fn check(&self, batch: &BatchView<'_>) -> Result<SequenceCheck, AppendError> {
        if self.incomplete_from.is_some() && batch.producer_id() != ProducerId::NONE {
            return Err(AppendError::AwaitsRepair);
        }
        let Some(producer) = self.known(batch) else {
            return Ok(SequenceCheck::New);
        };
        let first = batch.base_sequence();
        let epoch = batch.producer_epoch();
        if epoch < producer.epoch {
            return Err(AppendError::InvalidProducerEpoch {
                current: producer.epoch,
                found: epoch,
            });
        }
        if batch.is_control() {
            return Ok(SequenceCheck::New);
        }
        let expected = match producer.last_sequence() {
            _ if first == Sequence::NONE => None,
            _ if epoch > producer.epoch => Some(Sequence(0)),
            Some(last) => {
                if let Some(original) = producer.original_of(batch) {
                    return Ok(SequenceCheck::Duplicate(*original));
                }
                if batch.is_transactional() && is_after(last.plus(1), first) {
                    return Err(AppendError::ReusedSequence { found: first });
                }
                Some(last.plus(1))
            }
            // In this epoch, only a transaction marker is known for the producer. Its batches may
            // have been deleted, so its last sequence is unknown and any sequence is accepted.
            None if producer.marked => None,
            None => Some(Sequence(0)),
        };
        if let Some(expected) = expected.filter(|expected| *expected != first) {
            return Err(AppendError::OutOfOrderSequence {
                expected,
                found: first,
            });
        }
        if producer.open_transaction.is_some() && !batch.is_transactional() {
            return Err(AppendError::InvalidTransactionState);
        }
        Ok(SequenceCheck::New)
    }

    /// Validates a coordinator's request to end a transaction. Returns `false` if the marker is
    /// already in the log. The coordinator retries if a response is lost. The retry may arrive
    /// after the producer's next transaction has begun, and must not end that new transaction.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `CoordinatorFenced`, `AwaitsRepair`.
    pub fn check_end(&self, end: &TransactionEnd) -> Result<bool, AppendError> {
        if self.incomplete_from.is_some() {
            return Err(AppendError::AwaitsRepair);
        }
        let Some(producer) = self.producers.get(&end.producer_id) else {
            return Ok(true);
        };
        // From transaction version 2 on, ending a transaction bumps the producer epoch, so the
        // epoch identifies the marker. In earlier versions the epoch stays the same, so the markers
        // of consecutive transactions are indistinguishable.
        let has_own_epoch = end.transaction_version >= 2;
        let is_same_epoch = end.producer_epoch == producer.epoch;
        let is_open = producer.open_transaction.is_some();
        // Without an epoch of its own, a marker is always written. It may end a transaction that
        // has no records here, or bring the epoch that fences an earlier coordinator.
        let is_here = is_same_epoch && producer.marked && has_own_epoch;
        if end.producer_epoch < producer.epoch
            || (has_own_epoch && is_same_epoch && is_open && !is_here)
        {
            return Err(AppendError::InvalidProducerEpoch {
                current: producer.epoch,
                found: end.producer_epoch,
            });
        }
        if end.coordinator_epoch < producer.coordinator_epoch {
            return Err(AppendError::CoordinatorFenced {
                current: producer.coordinator_epoch,
                found: end.coordinator_epoch,
            });
        }
        Ok(!is_here)
    }

    fn known(&self, batch: &BatchView<'_>) -> Option<&Producer> {
        if batch.producer_id() == ProducerId::NONE {
            return None;
        }
        self.producers.get(&batch.producer_id())
    }

    /// Returns the transaction that `batch` ends, if it is a marker.
    pub(crate) fn ended_by(&self, batch: &BatchView<'_>) -> Option<EndedTransaction> {
        let marker = EndMarker::of(batch)?;
        let producer = self.known(batch)?;
        let transaction = (batch.producer_id(), producer.open_transaction?);
        let ending = (batch.base_offset(), marker.committed);
        Some(self.transactions.ending(transaction, ending.0, ending.1))
    }

    /// Updates the producer state with a batch that is already in the log. The batch is not
    /// validated, because followers and recovery must never reject a batch (KAFKA-6003). A control
    /// batch must be passed whole, but for other batches the header is enough. `appended` is the
    /// wall-clock time of the append, or the current time if that is unknown.
    pub fn apply(&mut self, batch: &BatchView<'_>, appended: Timestamp) {
        if forgets_producers(batch) {
            // The leader aborts every transaction first. Should one be open anyway, it must keep its
            // producer, or no marker could end it.
            self.producers.retain(|_, it| it.open_transaction.is_some());
            return;
        }
        let id = batch.producer_id();
        let marker = EndMarker::of(batch);
        if id == ProducerId::NONE || (batch.is_control() && marker.is_none()) {
            return;
        }
        if let Some(ended) = self.ended_by(batch) {
            self.transactions.end(ended);
        }
        let epoch = batch.producer_epoch();
        let producer = self
            .producers
            .entry(id)
            .or_insert_with(|| Producer::new(epoch));
        if producer.epoch != epoch {
            producer.epoch = epoch;
            producer.marked = false;
            producer.batches.clear();
            producer.older = OlderBatches::default();
        }
        producer.last_timestamp = batch.max_timestamp();
        producer.last_append = appended;
        if let Some(marker) = marker {
            producer.open_transaction = None;
            producer.marked = true;
            producer.coordinator_epoch = marker.coordinator_epoch;
            return;
        }
        if batch.is_transactional() && producer.open_transaction.is_none() {
            producer.open_transaction = Some(batch.base_offset());
            self.transactions.begin(id, batch.base_offset());
        }
        let older = &mut producer.older;
        older.on_append(batch.leader_epoch(), &producer.batches, appended);
        if producer.batches.len() == REMEMBERED_BATCHES {
            producer.batches.pop_front();
        }
        producer.batches.push_back(ProducedBatch {
            first_sequence: batch.base_sequence(),
            last_sequence: batch.last_sequence(),
            first_offset: batch.base_offset(),
            last_offset: batch.last_offset(),
            timestamp: batch.max_timestamp(),
        });
    }

    /// Removes producers that have appended nothing for `expiration_ms`, unless they have an open
    /// transaction.
    pub fn expire(&mut self, wall: Timestamp, expiration_ms: i64) {
        self.producers.retain(|_, producer| {
            producer.older.expire(producer.last_append, wall);
            producer.open_transaction.is_some()
                || wall.0.saturating_sub(producer.last_append.0) < expiration_ms
        });
    }

    /// Encodes a `.snapshot` file. It also lists the existing aborted transaction `indexes`, so
    /// that recovery notices a missing one.
    pub fn to_snapshot(&self, indexes: &[Offset]) -> Vec<u8> {
        self.encode(indexes, &[])
    }

    /// Like [`Self::to_snapshot`]. `checksums` is empty, or has one value for each index.
    pub(crate) fn encode(&self, indexes: &[Offset], checksums: &[u32]) -> Vec<u8> {
        let mut body = Vec::new();
        body.extend_from_slice(&(self.producers.len() as u32).to_be_bytes());
        for (id, producer) in &self.producers {
            body.extend_from_slice(&id.0.to_be_bytes());
            body.extend_from_slice(&producer.epoch.0.to_be_bytes());
            body.push(producer.marked.into());
            body.extend_from_slice(&producer.coordinator_epoch.to_be_bytes());
            body.extend_from_slice(&producer.last_timestamp.0.to_be_bytes());
            body.extend_from_slice(&producer.last_append.0.to_be_bytes());
            let open = producer.open_transaction.unwrap_or(Offset::UNKNOWN);
            body.extend_from_slice(&open.0.to_be_bytes());
            body.push(producer.batches.len() as u8);
            for batch in &producer.batches {
                body.extend_from_slice(&batch.first_sequence.0.to_be_bytes());
                body.extend_from_slice(&batch.last_sequence.0.to_be_bytes());
                body.extend_from_slice(&batch.first_offset.0.to_be_bytes());
                body.extend_from_slice(&batch.last_offset.0.to_be_bytes());
                body.extend_from_slice(&batch.timestamp.0.to_be_bytes());
            }
        }
        body.extend_from_slice(&(self.ended().len() as u32).to_be_bytes());
        for ended in self.ended() {
            body.extend_from_slice(&ended.producer_id.0.to_be_bytes());
            body.extend_from_slice(&ended.first.0.to_be_bytes());
            body.extend_from_slice(&ended.marker.0.to_be_bytes());
            body.extend_from_slice(&ended.stable.0.to_be_bytes());
            body.push(ended.committed.into());
        }
        body.extend_from_slice(&(indexes.len() as u32).to_be_bytes());
        for index in indexes {
            body.extend_from_slice(&index.0.to_be_bytes());
        }
        body.extend(checksums.iter().flat_map(|sum| sum.to_be_bytes()));
        let version = match checksums {
            [] => VERSION,
            _ => CHECKSUMS_VERSION,
        };
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&version.to_be_bytes());
        bytes.extend_from_slice(&checksum(version, &body).to_be_bytes());
        bytes.extend_from_slice(&body);
        bytes
    }

    /// Decodes a `.snapshot` file. Returns the producer state, and the base offsets of the aborted
    /// transaction index files that the snapshot lists. If the file's format version stores no
    /// append times, `now` is used for them.
    ///
    /// # Errors
    ///
    /// If a newer version wrote the file, or it is damaged.
    pub fn from_snapshot(bytes: &[u8], now: Timestamp) -> Result<(Self, Vec<Offset>), BadSnapshot> {
        Self::decode(bytes, now).map(|(states, indexes, _)| (states, indexes))
    }

    /// Like [`Self::from_snapshot`], and also returns the indexes' checksums, if it has them.
    pub(crate) fn decode(
        bytes: &[u8],
        now: Timestamp,
    ) -> Result<(Self, Vec<Offset>, Vec<u32>), BadSnapshot> {
        let mut input = Input(bytes);
        if input.take::<4>()? != *MAGIC {
            return Err(BadSnapshot::Damaged);
        }
        let version = u16::from_be_bytes(input.take()?);
        if u32::from_be_bytes(input.take()?) != checksum(version, input.0) {
            return Err(BadSnapshot::Damaged);
        }
        if version > CHECKSUMS_VERSION {
            return Err(BadSnapshot::Newer {
                version,
                known: CHECKSUMS_VERSION,
            });
        }
        let mut states = Self::new();
        for _ in 0..u32::from_be_bytes(input.take()?) {
            let id = ProducerId(i64::from_be_bytes(input.take()?));
            let mut producer = Producer::new(ProducerEpoch(i16::from_be_bytes(input.take()?)));
            producer.marked = u8::from_be_bytes(input.take()?) != 0;
            if version >= 4 {
                producer.coordinator_epoch = i32::from_be_bytes(input.take()?);
            }
            producer.last_timestamp = Timestamp(i64::from_be_bytes(input.take()?));
            producer.last_append = match version {
                0 | 1 => now,
                _ => Timestamp(i64::from_be_bytes(input.take()?)),
            };
            let open = Offset(i64::from_be_bytes(input.take()?));
            producer.open_transaction = (open != Offset::UNKNOWN).then_some(open);
            for _ in 0..u8::from_be_bytes(input.take()?) {
                producer.batches.push_back(ProducedBatch {
                    first_sequence: Sequence(i32::from_be_bytes(input.take()?)),
                    last_sequence: Sequence(i32::from_be_bytes(input.take()?)),
                    first_offset: Offset(i64::from_be_bytes(input.take()?)),
                    last_offset: Offset(i64::from_be_bytes(input.take()?)),
                    timestamp: Timestamp(i64::from_be_bytes(input.take()?)),
                });
            }
            if let Some(first) = producer.open_transaction {
                states.transactions.begin(id, first);
            }
            states.producers.insert(id, producer);
        }
        let ended = match version {
            0..=3 => 0,
            _ => u32::from_be_bytes(input.take()?),
        };
        for _ in 0..ended {
            states.transactions.end(EndedTransaction {
                producer_id: ProducerId(i64::from_be_bytes(input.take()?)),
                first: Offset(i64::from_be_bytes(input.take()?)),
                marker: Offset(i64::from_be_bytes(input.take()?)),
                stable: Offset(i64::from_be_bytes(input.take()?)),
                committed: u8::from_be_bytes(input.take()?) != 0,
            });
        }
        let indexes = match version {
            0..=4 => 0,
            _ => u32::from_be_bytes(input.take()?),
        };
        let index = |_| Ok(Offset(i64::from_be_bytes(input.take()?)));
        let indexes: Vec<_> = (0..indexes).map(index).collect::<Result<_, _>>()?;
        let checked = indexes.iter().filter(|_| version >= CHECKSUMS_VERSION);
        let checksums = checked.map(|_| input.take().map(u32::from_be_bytes));
        let checksums = checksums.collect::<Result<_, _>>()?;
        if input.0.is_empty() {
            Ok((states, indexes, checksums))
        } else {
            Err(BadSnapshot::Damaged)
        }
    }
}

/// Computes a snapshot's checksum. From version 3 on it covers the version, so that a corrupt
/// version is not mistaken for a newer one.
fn checksum(version: u16, body: &[u8]) -> u32 {
    match version {
        0..=2 => crc32c(body),
        _ => crc32c_concat(&version.to_be_bytes(), body),
    }
}

/// Why a `.snapshot` file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadSnapshot {
    /// The file is corrupt.
    Damaged,
    /// A newer version of Kuorum wrote the file.
    Newer {
        /// The file's format version.
        version: u16,
        /// The newest supported version.
        known: u16,
    },
}

struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], BadSnapshot> {
        let (taken, rest) = self
            .0
            .split_first_chunk::<N>()
            .ok_or(BadSnapshot::Damaged)?;
        self.0 = rest;
        Ok(*taken)
    }
}

#[cfg(test)]
mod tests;
