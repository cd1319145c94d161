//! Cuts large decisions into log entries of bounded size, and puts them together again.
//!
//! Invariant: a decision that was cut into parts takes effect whole, at the offset of its last
//! part, or not at all.

use std::io;

use kuorum_protocol::ControllerEpoch;
use kuorum_protocol::error_code::ErrorCode;

use crate::image::{KUORUM_VERSION, MetadataImage, OPERATIONS_LEVEL};
use crate::record::{MetadataRecord, RecordBatch, finish_entry};
use crate::refusal::Refusal;

/// The size of an entry's records as JSON. Only a single larger record exceeds it. A follower must
/// be able to receive and sync an entry within one Raft heartbeat interval.
pub const ENTRY_BYTES: usize = 64 * 1024;
/// Larger informational records are left out. Only the stored reply to a huge command gets there.
const MAX_INFORMATIONAL_BYTES: usize = 1024 * 1024;
/// Below [`OPERATIONS_LEVEL`], partition changes beyond this size take effect in several steps.
const STEPWISE_BYTES: usize = 1024 * 1024;
/// Below [`OPERATIONS_LEVEL`], other decisions beyond this size are refused. The log cannot read
/// back an entry of 16 MiB.
const MAX_UNCUT_BYTES: usize = 8 * 1024 * 1024;

/// Records that take effect together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub records: Vec<MetadataRecord>,
    /// The size of the records as JSON.
    pub bytes: usize,
    /// The number of records in each part. Empty if the records go into one entry.
    parts: Vec<usize>,
}

impl Step {
    /// The number of log entries that the records take.
    pub fn entry_count(&self) -> usize {
        self.parts.len().max(1)
    }

    /// Whether `next` fits into the same log entry.
    pub fn has_room_for(&self, next: &Self) -> bool {
        self.bytes + next.bytes <= ENTRY_BYTES
    }

    /// Adds `next` to an empty step, or to one that [has room](Self::has_room_for) for it.
    pub fn append(&mut self, next: Self) {
        self.records.extend(next.records);
        self.bytes += next.bytes;
        self.parts = next.parts;
    }

    /// Returns the records of each log entry.
    pub fn entries(&self) -> Vec<Vec<MetadataRecord>> {
        if self.parts.is_empty() {
            let mut records = self.records.clone();
            finish_entry(&mut records);
            return vec![records];
        }
        let (mut records, count) = (self.records.iter().cloned(), self.parts.len());
        let part = |(index, length): (usize, &usize)| {
            let marker = std::iter::once(MetadataRecord::Part { index, count });
            marker.chain(records.by_ref().take(*length)).collect()
        };
        self.parts.iter().enumerate().map(part).collect()
    }
}

/// Returns the steps in which a decision is written. From [`OPERATIONS_LEVEL`] on, there is one.
///
/// Older controllers cannot read parts, but a broker must be fenced however many partitions it has.
/// So at lower levels, a large decision that consists mostly of partition changes becomes several
/// steps. Each change is valid alone, and the next controller reconciles any that were not written.
///
/// # Errors
/// If the level is lower, and the decision can neither be divided nor fit into one entry.
pub fn steps(
    image: &MetadataImage,
    mut records: Vec<MetadataRecord>,
) -> Result<Vec<Step>, Refusal> {
    records.retain(|it| !it.is_informational() || size(it) <= MAX_INFORMATIONAL_BYTES);
    let add = |sum: usize, record| Some(sum + size(record)).filter(|sum| *sum <= ENTRY_BYTES);
    let step = |records, bytes, parts| Step {
        records,
        bytes,
        parts,
    };
    if let Some(bytes) = records.iter().try_fold(0, add) {
        return Ok(vec![step(records, bytes, Vec::new())]);
    }
    // This decision shares no entry with another, so its records can get their final order now.
    finish_entry(&mut records);
    let sizes: Vec<usize> = records.iter().map(size).collect();
    let bytes = sizes.iter().sum();
    let runs = runs(&sizes);
    if image.feature(KUORUM_VERSION) >= OPERATIONS_LEVEL {
        let parts = runs.iter().map(|(length, _)| *length).collect();
        return Ok(vec![step(records, bytes, parts)]);
    }
    let is_divisible = |record: &MetadataRecord| {
        matches!(record, MetadataRecord::PartitionChange(_)) || record.is_informational()
    };
    let others = records.iter().zip(&sizes);
    let others = others.filter(|(record, _)| !is_divisible(record));
    if bytes > STEPWISE_BYTES && others.map(|(_, size)| size).sum::<usize>() <= ENTRY_BYTES {
        let mut rest = records.into_iter();
        let next = |(length, bytes)| step(rest.by_ref().take(length).collect(), bytes, Vec::new());
        return Ok(runs.into_iter().map(next).collect());
    }
    if bytes > MAX_UNCUT_BYTES {
        return Err(Refusal::new(
            ErrorCode::PolicyViolation,
            format!(
                "this change takes {bytes} bytes, and at most {MAX_UNCUT_BYTES} are possible below \
                 {KUORUM_VERSION} {OPERATIONS_LEVEL}; split the request, or run `kuorum features upgrade`"
            ),
        ));
    }
    Ok(vec![step(records, bytes, Vec::new())])
}

/// Groups consecutive records into entries, and returns each entry's record count and size.
fn runs(sizes: &[usize]) -> Vec<(usize, usize)> {
    let mut runs: Vec<(usize, usize)> = Vec::new();
    for size in sizes {
        match runs.last_mut() {
            Some((length, bytes)) if *bytes + size <= ENTRY_BYTES => {
                *length += 1;
                *bytes += size;
            }
            _ => runs.push((1, *size)),
        }
    }
    runs
}

/// The size of a record as JSON, with the comma that follows it.
fn size(record: &MetadataRecord) -> usize {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(1);
    serde_json::to_writer(&mut counter, record).expect("records serialize to JSON");
    counter.0
}

/// Holds the parts of a decision until its last one is committed.
#[derive(Clone, Debug, Default)]
pub struct Assembler {
    held: Option<Held>,
}

#[derive(Clone, Debug)]
struct Held {
    first_offset: i64,
    parts: usize,
    records: Vec<MetadataRecord>,
}

/// What to do with a committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Assembled {
    /// The entry is not a part. Apply it as it is.
    Single,
    /// More parts follow. Apply nothing yet.
    Held,
    /// The entry was the last part. Apply this batch in its place.
    Whole {
        first_offset: i64,
        batch: RecordBatch,
    },
    /// The part came from a deposed controller, or an earlier part is missing. Apply nothing.
    Discarded,
}

impl Assembler {
    /// Whether a decision has begun and is not complete yet.
    pub fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Takes the next committed entry. `current` is the controller epoch of the image.
    pub fn push(
        &mut self,
        current: ControllerEpoch,
        offset: i64,
        batch: &RecordBatch,
    ) -> Assembled {
        let [MetadataRecord::Part { index, count }, records @ ..] = &batch.records[..] else {
            // Parts are written without other decisions between them, so the rest will never come.
            if batch.controller_epoch >= current {
                self.held = None;
            }
            return Assembled::Single;
        };
        if batch.controller_epoch != current {
            return Assembled::Discarded;
        }
        let mut held = match self.held.take() {
            _ if *index == 0 => Held {
                first_offset: offset,
                parts: 0,
                records: Vec::new(),
            },
            Some(held) if continues(&held, *index) => held,
            _ => return Assembled::Discarded,
        };
        held.records.extend_from_slice(records);
        held.parts += 1;
        if !is_last(*index, *count) {
            self.held = Some(held);
            return Assembled::Held;
        }
        Assembled::Whole {
            first_offset: held.first_offset,
            batch: RecordBatch {
                controller_epoch: current,
                decided_at: batch.decided_at,
                records: held.records,
            },
        }
    }
}

/// A part can be missing if its controller lost and regained Raft leadership while it was writing.
#[cfg_attr(feature = "mutations", without(MissingPartsGoUnnoticed => true))]
fn continues(held: &Held, index: usize) -> bool {
    held.parts == index
}

#[cfg_attr(feature = "mutations", without(PartsApplyAlone => true))]
fn is_last(index: usize, count: usize) -> bool {
    index + 1 >= count
}
