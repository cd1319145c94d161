//! Encodes numbers as record batches and decodes them again.

use bytes::Bytes;
use kuorum_protocol::record::record::RawRecords;
use kuorum_protocol::record::{BatchBuilder, Codec, batches};
use kuorum_protocol::{
    BrokerId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicId,
};
use kuorum_storage::salvage::{self, SALVAGE};
use kuorum_storage::{Dir, Log, SimDir};

use crate::checkers::{Logged, NOT_SEEN, Salvaged};

/// The producer id and base sequence of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Idempotence {
    pub(super) producer_id: ProducerId,
    pub(super) sequence: Sequence,
}

/// A batch whose records' values are `values`.
pub(super) fn batch(values: &[u64], now: Timestamp, idempotence: Option<Idempotence>) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None);
    if let Some(Idempotence {
        producer_id,
        sequence,
    }) = idempotence
    {
        builder = builder.producer(producer_id, ProducerEpoch(0), sequence);
    }
    for value in values {
        builder = builder.push(now, None, Some(&value.to_be_bytes()), &[]);
    }
    builder.build()
}

/// Decodes whole batches into records with their offsets. Gaps, tombstones and markers, which occur
/// in a mirror's log, get the value [`NOT_SEEN`].
///
/// # Errors
/// If a batch is corrupt.
pub(super) fn records(bytes: &[u8]) -> Result<Vec<(Offset, Logged)>, String> {
    let mut found = Vec::new();
    for batch in batches(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        if !batch.crc_is_valid() {
            return Err(format!("the batch at {} is damaged", batch.base_offset()));
        }
        let (first, epoch, value) = (found.len(), batch.leader_epoch(), NOT_SEEN);
        let offsets = batch.base_offset().0..batch.next_offset().0;
        found.extend(offsets.map(|offset| (Offset(offset), Logged { epoch, value })));
        for record in RawRecords::new(batch.payload(), batch.record_count()) {
            let record = record.map_err(|error| error.to_string())?;
            if let Some(value) = record.value.and_then(|value| value.try_into().ok()) {
                found[first + record.offset_delta as usize].1.value = u64::from_be_bytes(value);
            }
        }
    }
    Ok(found)
}

/// Reads the records of a log in `[from, until)`.
///
/// # Errors
/// If the log cannot be read.
pub(super) fn read_log(
    log: &Log<SimDir>,
    from: Offset,
    until: Offset,
) -> Result<Vec<(Offset, Logged)>, String> {
    let mut found = records(&read_batches(log, from, until)?)?;
    found.retain(|(offset, _)| *offset >= from);
    Ok(found)
}

/// Reads the batches that cover `[from, until)`, across segments.
///
/// # Errors
/// If the log cannot be read.
pub(super) fn read_batches(
    log: &Log<SimDir>,
    from: Offset,
    until: Offset,
) -> Result<Vec<u8>, String> {
    let mut found = Vec::new();
    let mut next = from;
    while next < until {
        let bytes = log
            .read(next, until, usize::MAX, true)
            .map_err(|error| error.to_string())?;
        match batches(&bytes).map_while(Result::ok).last() {
            Some(last) if last.next_offset() > next => next = last.next_offset(),
            _ => return Err(format!("nothing was read at {next}")),
        }
        found.extend_from_slice(&bytes);
    }
    Ok(found)
}

/// Reads all records directly from a log's files. A log in a failed directory rejects reads, but
/// may still acknowledge records that it had flushed.
///
/// # Errors
/// If a file cannot be read.
pub(super) fn read_files(dir: &SimDir) -> Result<Vec<(Offset, Logged)>, String> {
    records(&batches_in_files(dir, Offset::ZERO, Offset(i64::MAX))?)
}

/// Like [`read_batches`], but directly from the files, and so also below the log start.
///
/// # Errors
/// If a file cannot be read.
pub(super) fn batches_in_files(
    dir: &SimDir,
    from: Offset,
    until: Offset,
) -> Result<Vec<u8>, String> {
    let mut found = Vec::new();
    for entry in dir.list().map_err(|error| error.to_string())? {
        if entry.name.ends_with(".log") {
            let bytes = dir.read_file(&entry.name);
            let bytes = bytes.map_err(|error| error.to_string())?;
            for batch in batches(&bytes.unwrap_or_default()).map_while(Result::ok) {
                if from < batch.next_offset() && batch.next_offset() <= until {
                    found.extend_from_slice(batch.as_bytes());
                }
            }
        }
    }
    Ok(found)
}

/// Reads a partition's salvaged items from a broker's disk.
///
/// # Errors
/// If an item cannot be read.
pub(super) fn salvaged(
    broker: BrokerId,
    disk: &SimDir,
    topic_id: TopicId,
    partition: PartitionIndex,
) -> Result<Vec<Salvaged>, String> {
    let dir = disk.subdirectory(SALVAGE);
    let items = salvage::items(&dir).map_err(|error| error.to_string())?;
    let mut found = Vec::new();
    for item in items {
        if item.topic_id != topic_id || item.partition != partition {
            continue;
        }
        let within = dir.subdirectory(&item.id().to_string());
        let mut held = Vec::new();
        for part in &item.parts {
            let bytes = within
                .read_file(&part.name)
                .map_err(|error| error.to_string())?
                .and_then(|bytes| Some(bytes.get(..part.bytes as usize)?.to_vec()))
                .ok_or_else(|| format!("{} of {} is not there", part.name, item.id()))?;
            let range = item.first_offset..item.end_offset;
            let of_it = records(&bytes)?.into_iter();
            held.extend(of_it.filter(|(offset, _)| range.contains(offset)));
        }
        found.push(Salvaged {
            broker,
            first: item.first_offset,
            end: item.end_offset,
            records: held,
            acknowledged_alone: item.is_acknowledged_alone(),
        });
    }
    Ok(found)
}
