//! Removes records from a batch, for log compaction and ordered share groups, and builds batches
//! without records.
//!
//! Invariant: retained records keep their offsets and timestamps, and the batch keeps its offset
//! range.

use std::borrow::Cow;

use super::batch::{
    BatchMut, BatchView, HEADER_SIZE, HeaderFields, attributes, update_record_count,
    update_record_fields, write_header,
};
use super::compression::{Codec, DecompressLimit, compress, decompress};
use super::record::{RawRecord, RawRecords, RecordError};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// The result of filtering a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retained {
    /// The batch needs no change.
    Unchanged,
    /// The batch was rewritten to these bytes.
    Rewritten(Vec<u8>),
    /// No record was retained.
    Nothing,
}

/// Returns the uncompressed records of a batch.
fn payload<'a>(batch: &BatchView<'a>) -> Result<Cow<'a, [u8]>, RecordError> {
    Ok(match batch.compression() {
        Codec::None => Cow::Borrowed(batch.payload()),
        codec => {
            let payload = decompress(codec, batch.payload(), DecompressLimit::CONSUMED)?;
            Cow::Owned(payload.into())
        }
    })
}

/// Calls the callback `look` with the offset and contents of each record in `batch`.
///
/// # Errors
///
/// If the records cannot be read.
pub fn for_each_record(
    batch: &BatchView<'_>,
    mut look: impl FnMut(Offset, &RawRecord<'_>),
) -> Result<(), RecordError> {
    for record in RawRecords::new(&payload(batch)?, batch.record_count()) {
        let record = record?;
        look(
            batch.base_offset().plus(record.offset_delta.into()),
            &record,
        );
    }
    Ok(())
}

/// Retains the records for which `keep` returns true. If a tombstone or transaction marker is
/// retained and the batch has no delete horizon yet, `horizon` becomes its delete horizon: the time
/// after which compaction may remove those records (KIP-534).
///
/// # Errors
/// If the records cannot be read.
pub fn retain(
    batch: &BatchView<'_>,
    horizon: Timestamp,
    mut keep: impl FnMut(Offset, &RawRecord<'_>) -> bool,
) -> Result<Retained, RecordError> {
    let payload = payload(batch)?;
    let mut kept = Vec::new();
    let mut has_tombstone = batch.is_control();
    for record in RawRecords::new(&payload, batch.record_count()) {
        let record = record?;
        let offset = batch.base_offset().plus(record.offset_delta.into());
        if keep(offset, &record) {
            has_tombstone |= record.value.is_none();
            kept.push(record);
        }
    }
    if kept.is_empty() {
        return Ok(Retained::Nothing);
    }
    let sets_delete_horizon = has_tombstone && !batch.has_delete_horizon();
    if kept.len() == batch.record_count() as usize && !sets_delete_horizon {
        return Ok(Retained::Unchanged);
    }
    let before = batch.base_timestamp();
    let base = match sets_delete_horizon {
        true => horizon,
        false => before,
    };
    let mut records = Vec::new();
    let mut latest = Timestamp::NONE;
    for record in &kept {
        let time = before.0.wrapping_add(record.timestamp_delta);
        latest = latest.max(Timestamp(time));
        record.write(time.wrapping_sub(base.0), &mut records);
    }
    if batch.compression() != Codec::None {
        records = compress(batch.compression(), &records)?;
    }
    let mut bytes = batch.as_bytes()[..HEADER_SIZE].to_vec();
    bytes.extend_from_slice(&records);
    let latest = match batch.is_log_append_time() {
        true => batch.max_timestamp(),
        false => latest,
    };
    let count = i32::try_from(kept.len()).expect("the record count cannot grow");
    update_record_fields(&mut bytes, count, (base, latest), sets_delete_horizon);
    Ok(Retained::Rewritten(bytes))
}

/// A decompressed batch, from which records can be selected without parsing the others again.
#[derive(Clone, Debug)]
pub struct IndexedBatch {
    header: [u8; HEADER_SIZE],
    base_offset: Offset,
    payload: Box<[u8]>,
    /// Each record's offset delta, and its position in `payload`.
    index: Box<[(i32, u32)]>,
}

impl IndexedBatch {
    /// Decompresses and indexes `batch`. Verify its CRC first: [`select`](Self::select) computes a
    /// new one, which would hide damage from the client.
    ///
    /// # Errors
    /// If the records cannot be read, or their offsets do not ascend.
    pub fn new(batch: &BatchView<'_>) -> Result<Self, RecordError> {
        let payload: Box<[u8]> = payload(batch)?.into();
        let mut index: Vec<(i32, u32)> = Vec::new();
        let mut records = RawRecords::new(&payload, batch.record_count());
        let mut position = 0;
        while let Some(record) = records.next() {
            let delta = record?.offset_delta;
            if delta <= index.last().map_or(-1, |(previous, _)| *previous) {
                return Err(RecordError::Malformed {
                    index: index.len() as i32,
                    reason: "its offset is out of order",
                });
            }
            index.push((delta, position));
            position = u32::try_from(payload.len() - records.remaining_bytes())
                .expect("a payload is smaller than 2 GiB");
        }
        let mut header = [0; HEADER_SIZE];
        header.copy_from_slice(&batch.as_bytes()[..HEADER_SIZE]);
        Ok(Self {
            header,
            base_offset: batch.base_offset(),
            payload,
            index: index.into(),
        })
    }

    /// Returns the memory that the batch uses, in bytes.
    pub fn size(&self) -> usize {
        size_of::<Self>() + self.payload.len() + size_of_val(&*self.index)
    }

    /// Iterates over the records and their offsets.
    pub fn records(&self) -> impl Iterator<Item = (Offset, RawRecord<'_>)> {
        self.index.iter().map(|&(delta, position)| {
            let record = RawRecord::read(&mut &self.payload[position as usize..]);
            let offset = self.base_offset.plus(delta.into());
            (offset, record.expect("`new` has read every record"))
        })
    }

    /// Returns the encoded record at `offset`, if the batch has one.
    pub fn encoded(&self, offset: Offset) -> Option<&[u8]> {
        let delta = i32::try_from(offset.0.checked_sub(self.base_offset.0)?).ok()?;
        let at = self
            .index
            .binary_search_by_key(&delta, |entry| entry.0)
            .ok()?;
        let next = self.index.get(at + 1);
        let end = next.map_or(self.payload.len(), |entry| entry.1 as usize);
        Some(&self.payload[self.index[at].1 as usize..end])
    }

    /// Appends to `out` an uncompressed batch with only the records at `offsets`, which must
    /// ascend. Returns how many of them exist, and appends nothing if none does.
    pub fn select(&self, offsets: impl IntoIterator<Item = Offset>, out: &mut Vec<u8>) -> usize {
        let start = out.len();
        out.extend_from_slice(&self.header);
        let mut count: i32 = 0;
        for record in offsets.into_iter().filter_map(|at| self.encoded(at)) {
            out.extend_from_slice(record);
            count += 1;
        }
        match count {
            0 => out.truncate(start),
            _ => update_record_count(&mut out[start..], count),
        }
        count as usize
    }
}

/// Returns the batch without its records. Compaction keeps such an empty batch because its header
/// still holds the producer's last epoch and sequence number.
pub fn without_records(batch: &BatchView<'_>) -> Vec<u8> {
    let mut bytes = batch.as_bytes()[..HEADER_SIZE].to_vec();
    let times = (Timestamp::NONE, batch.max_timestamp());
    update_record_fields(&mut bytes, 0, times, false);
    bytes
}

/// Builds an empty batch that covers the offsets `base..next`. It replaces removed batches, so that
/// the log has no gaps.
///
/// # Panics
/// If the range is empty or larger than a batch can cover.
pub fn filler(base: Offset, next: Offset, epoch: LeaderEpoch) -> Vec<u8> {
    let delta = i32::try_from(next.0 - base.0 - 1).expect("the offset range fits in one batch");
    assert!(delta >= 0, "the offset range is not empty");
    let mut bytes = empty_batch(0, delta);
    let mut batch = BatchMut::parse(&mut bytes).expect("the batch was just encoded");
    batch.set_base_offset(base);
    batch.set_leader_epoch(epoch);
    bytes
}

fn empty_batch(attributes: i16, last_offset_delta: i32) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_SIZE];
    write_header(
        &mut bytes,
        &HeaderFields {
            attributes,
            last_offset_delta,
            base_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: Sequence::NONE,
            record_count: 0,
        },
    );
    bytes
}

/// Whether a batch is only a placeholder for offsets that compaction removed. It has no records and
/// no producer state, so [`filler`] can build an equivalent batch for any part of its offset range.
pub fn is_filler(batch: &BatchView<'_>) -> bool {
    is_anonymous_and_empty(batch) && !batch.is_control()
}

/// Builds the control batch after which the producer ids of earlier batches mean nothing, because
/// those were copied from another cluster. It has base offset 0 and takes one offset.
///
/// It has no record, so consumers see it as a gap. A control record of a new type would reach the
/// application in clients that do not skip control batches, such as kafka-go.
pub fn forget_producers() -> Vec<u8> {
    empty_batch(attributes::CONTROL, 0)
}

/// Whether a batch is a [`forget_producers`] batch. A transaction marker that compaction has emptied
/// differs from it by having a producer.
pub fn forgets_producers(batch: &BatchView<'_>) -> bool {
    batch.is_control() && is_anonymous_and_empty(batch)
}

fn is_anonymous_and_empty(batch: &BatchView<'_>) -> bool {
    batch.record_count() == 0 && batch.producer_id() == ProducerId::NONE
}
