//! Read-only access to a salvaged item, which is a saved copy of the batches that a replica
//! truncated after an unclean election. This module counts its records and iterates over them.
//!
//! A batch is counted if it is valid and has the leader epoch that the item's metadata lists.
//! Control batches and the batches of aborted or unfinished transactions are not.
//!
//! Invariant: a record's index, which is its position among the counted records, never changes.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kuorum_protocol::record::{
    BatchView, Codec, ControlType, DecompressLimit, Record, RecordsReader,
};
use kuorum_protocol::{LeaderEpoch, Offset, ProducerId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Item, ItemId};
use crate::disk::dir::{Dir, DirFile};
use crate::segment::scan::{BatchHeader, Scan, Step};

/// The minimum distance in bytes between two entries ([`Mark`]) of the sparse index that is used to
/// find a record among the batches that were saved before a truncation.
const STRIDE: u64 = 256 * 1024;
/// The approximate maximum number of entries in the sparse index of one saved range of records.
const MARKS: u64 = 1_000;

/// A summary of an item's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The number of records, excluding transaction markers and the records of aborted or
    /// unfinished transactions.
    pub records: u64,
    /// The lowest base timestamp among the batches whose records are included in `records`.
    pub first_timestamp: Option<Timestamp>,
    /// The highest timestamp.
    pub last_timestamp: Option<Timestamp>,
    /// The aborted and unfinished transactions, whose records are skipped.
    pub skipped: Vec<Skipped>,
    /// A sparse index into the saved batches, in ascending order. It lets a reader start near a
    /// given record instead of at the beginning.
    pub marks: Vec<Mark>,
    /// For each file of saved batches, the number of bytes before its first corruption, or its
    /// whole length if it has none.
    pub sound: Vec<u64>,
    /// The location and cause of the first corruption found. The rest of that file is skipped.
    pub damage: Option<String>,
}

/// A transaction whose records are skipped, because it was aborted or because the salvaged batches
/// do not include its commit or abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    pub producer_id: ProducerId,
    /// The offset of the transaction's first batch among the saved batches.
    pub from: Offset,
    /// The offset of the transaction's abort marker, or `None` if the saved batches include no
    /// marker for it.
    pub until: Option<Offset>,
}

/// A sparse index entry: a batch's file and position, and the index of its first record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub index: u64,
    pub part: usize,
    pub position: u64,
}

/// One of the records that were saved before a truncation, with its position in the sequence of
/// saved records and its batch's compression codec and leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visit {
    pub index: u64,
    pub record: Record,
    pub codec: Codec,
    pub leader_epoch: LeaderEpoch,
}

/// Read access to the files of a salvaged item: the batches that were saved before a truncation.
#[derive(Clone, Debug)]
pub struct Contents<D: Dir> {
    dir: D,
    item: Item,
}

impl<D: Dir> Contents<D> {
    /// Refers to the files of `item` in the salvage directory `dir`.
    pub fn of(dir: &D, item: Item) -> Self {
        Self {
            dir: dir.subdirectory(&item.id().to_string()),
            item,
        }
    }

    /// Returns the item's metadata.
    pub fn item(&self) -> &Item {
        &self.item
    }

    /// Returns the item's id.
    pub fn id(&self) -> ItemId {
        self.item.id()
    }

    /// Reads all the saved batches and summarizes them, which includes counting their records.
    ///
    /// # Errors
    ///
    /// If the disk fails or a file is missing.
    pub fn summarise(&self) -> io::Result<Summary> {
        let mut summary = Summary::default();
        let checked = self.check()?;
        let stride = STRIDE.max(self.item.bytes / MARKS);
        let mut since_mark = stride;
        self.walk(&checked, Mark::default(), |at, count, header, _| {
            if since_mark >= stride {
                since_mark = 0;
                summary.marks.push(at);
            }
            since_mark += header.size;
            summary.records = at.index + count;
            let batch = header.view();
            let earliest = [summary.first_timestamp, batch.base_timestamp().known()];
            summary.first_timestamp = earliest.into_iter().flatten().min();
            let last = batch.max_timestamp().known();
            summary.last_timestamp = summary.last_timestamp.max(last);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Summary {
            skipped: checked.skipped,
            sound: checked.sound,
            damage: checked.damage,
            ..summary
        })
    }

    /// Scans the files of saved batches, and returns a summary with each file's valid length, any
    /// corruption, and the aborted or unfinished transactions, whose records must be skipped. Does
    /// not count records.
    fn check(&self) -> io::Result<Summary> {
        let mut summary = Summary::default();
        let mut open: HashMap<ProducerId, Offset> = HashMap::new();
        for part in &self.item.parts {
            let file = self.dir.open(&part.name)?;
            let length = file.len()?.min(part.bytes);
            let mut scan = Scan::new(&file, 0, length);
            let mut sound = 0;
            let reason = loop {
                let batch = match scan.next_batch()? {
                    Step::Batch(batch) => batch,
                    Step::Bad(reason) => break Some(reason),
                    Step::End if length < part.bytes => {
                        break Some("the file is shorter than it was");
                    }
                    Step::End => break None,
                };
                let at = batch.base_offset().max(self.item.first_offset);
                if self.item.epochs.epoch_at(at) != Some(batch.leader_epoch()) {
                    break Some("a batch does not match the item's leader epochs");
                }
                sound += batch.size() as u64;
                let (producer_id, offset) = (batch.producer_id(), batch.base_offset());
                if batch.is_control() {
                    if let Some((from, true)) = ended(&batch, &mut open) {
                        summary.skipped.push(Skipped {
                            producer_id,
                            from,
                            until: Some(offset),
                        });
                    }
                } else if batch.is_transactional() {
                    open.entry(producer_id).or_insert(offset);
                }
            };
            if let Some(reason) = reason {
                let damage = || format!("{} at {sound}: {reason}", part.name);
                summary.damage.get_or_insert_with(damage);
            }
            summary.sound.push(sound);
        }
        let endless = open.into_iter().map(|(producer_id, from)| Skipped {
            producer_id,
            from,
            until: None,
        });
        summary.skipped.extend(endless);
        summary
            .skipped
            .sort_by_key(|skipped| (skipped.from, skipped.producer_id));
        Ok(summary)
    }

    /// Iterates over the batches from `from` on, skipping those without readable records. Calls
    /// `each` with a batch's location, record count, header and file, and stops if it returns
    /// `Break`.
    fn walk(
        &self,
        summary: &Summary,
        from: Mark,
        mut each: impl FnMut(Mark, u64, &BatchHeader, &D::File) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let mut at = from;
        for (part, sound) in self.item.parts.iter().zip(&summary.sound).skip(from.part) {
            let file = self.dir.open(&part.name)?;
            let mut scan = Scan::new(&file, at.position, *sound);
            loop {
                let header = match scan.next_header()? {
                    Step::Batch(header) => header,
                    Step::Bad(reason) => return Err(invalid(reason)),
                    Step::End => break,
                };
                at.position = header.position;
                let count = self.counted(&file, &header, &summary.skipped)?;
                if count > 0 && each(at, count, &header, &file)?.is_break() {
                    return Ok(());
                }
                at.index += count;
            }
            (at.part, at.position) = (at.part + 1, 0);
        }
        Ok(())
    }

    /// Returns how many of a saved batch's records are shown to readers. That excludes control
    /// batches, the transactions in `skipped`, and records below the first offset of the saved
    /// range.
    fn counted(
        &self,
        file: &D::File,
        header: &BatchHeader,
        skipped: &[Skipped],
    ) -> io::Result<u64> {
        let batch = header.view();
        if batch.is_control()
            || batch.next_offset() <= self.item.first_offset
            || is_skipped(&batch, skipped)
        {
            return Ok(0);
        }
        if batch.base_offset() >= self.item.first_offset {
            return Ok(u64::from(batch.record_count().unsigned_abs()));
        }
        // The saved range starts in the middle of this batch, because `DeleteRecords` had moved the
        // log start offset there. Decode the batch to count only the records from that offset on.
        Ok(self.records(file, header)?.len() as u64)
    }

    /// Decodes a batch's records, leaving out those below the salvaged item's first offset.
    fn records(&self, file: &D::File, header: &BatchHeader) -> io::Result<Vec<Record>> {
        let mut bytes = vec![0; header.size as usize];
        file.read_full_at(&mut bytes, header.position)?;
        if !BatchView::parse(&bytes).is_ok_and(|batch| batch.crc_is_valid()) {
            return Err(invalid("its CRC does not match its bytes"));
        }
        let records = RecordsReader::new(&Bytes::from(bytes), DecompressLimit::PRODUCED);
        let records = records.and_then(|records| records.collect::<Result<Vec<_>, _>>());
        let mut records = records.map_err(|error| invalid(&error.to_string()))?;
        records.retain(|record| record.offset >= self.item.first_offset);
        Ok(records)
    }

    /// Calls `visit` for each record from the one numbered `index` on, and stops if it returns
    /// `Break`. Transaction markers and aborted or unfinished transactions are skipped.
    ///
    /// # Errors
    /// If the disk fails or the files have changed since `summary` was computed.
    pub fn visit(
        &self,
        summary: &Summary,
        index: u64,
        mut visit: impl FnMut(Visit) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let after = summary.marks.partition_point(|mark| mark.index <= index);
        let Some(mark) = after.checked_sub(1).map(|at| summary.marks[at]) else {
            return Ok(());
        };
        self.walk(summary, mark, |at, count, header, file| {
            if at.index + count <= index {
                return Ok(ControlFlow::Continue(()));
            }
            let (codec, leader_epoch) = (header.view().compression(), header.view().leader_epoch());
            let numbered = (at.index..).zip(self.records(file, header)?);
            let mut wanted = numbered.skip_while(|(at, _)| *at < index);
            Ok(wanted.try_for_each(|(index, record)| {
                visit(Visit {
                    index,
                    record,
                    codec,
                    leader_epoch,
                })
            }))
        })
    }

    /// Reads at most `max_bytes` of raw batches, starting at byte `from` of the concatenated files.
    ///
    /// # Errors
    /// If the disk fails or a file is missing.
    pub fn raw(&self, from: u64, max_bytes: usize) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        let mut begin = 0;
        for part in &self.item.parts {
            let end = begin + part.bytes;
            let at = from + bytes.len() as u64;
            if at < end && bytes.len() < max_bytes {
                let wanted = (end - at).min((max_bytes - bytes.len()) as u64) as usize;
                let mut chunk = vec![0; wanted];
                let read = self
                    .dir
                    .open(&part.name)?
                    .read_full_at(&mut chunk, at - begin)?;
                chunk.truncate(read);
                bytes.extend_from_slice(&chunk);
                if read < wanted {
                    break;
                }
            }
            begin = end;
        }
        Ok(bytes.into())
    }
}

/// Handles a commit or abort marker by removing its producer's transaction from `open`. Returns
/// that transaction's first offset and whether it was aborted.
fn ended(batch: &BatchView<'_>, open: &mut HashMap<ProducerId, Offset>) -> Option<(Offset, bool)> {
    let marker = RecordsReader::copying(batch, DecompressLimit::PRODUCED)
        .ok()?
        .next()?
        .ok()?;
    let abort = match ControlType::from_record(&marker)? {
        ControlType::Abort => true,
        ControlType::Commit => false,
        ControlType::Unknown(_) => return None,
    };
    Some((open.remove(&batch.producer_id())?, abort))
}

fn is_skipped(batch: &BatchView<'_>, skipped: &[Skipped]) -> bool {
    batch.is_transactional()
        && skipped.iter().any(|skipped| {
            skipped.producer_id == batch.producer_id()
                && skipped.from <= batch.base_offset()
                && skipped
                    .until
                    .is_none_or(|until| batch.base_offset() < until)
        })
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a batch: {reason}"))
}
