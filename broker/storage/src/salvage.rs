//! Salvage: keeps the records that a replica truncates after an unclean election, or that it had
//! acknowledged with `acks=1` before they were replicated, until an operator decides what to do
//! with them.
//!
//! Segments are hard-linked where possible, because truncation must not wait for gigabytes to be
//! copied. The rest is copied within size and time bounds.
//!
//! Invariant: a salvage item (the records kept from one truncation) is created atomically, before
//! the truncation. It holds whole, unmodified batches, and its metadata is in a separate file. The
//! batches are contiguous, except in an item marked with [`ACKNOWLEDGED_ALONE`].
//!
//! ```text
//! <log directory>/salvage/<id>/item                      metadata: magic, version, JSON, CRC
//!                             /00000000000000150000.log  the batches, as ordinary log segments
//!                        <id>.<n>-unreadable              an unreadable item, renamed to free its name
//! ```

mod contents;
#[cfg(test)]
mod tests;

use std::io;

use kuorum_protocol::crc::crc32c;
use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::checkpoint::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::checkpoint::{TEMPORARY, write_atomically};
use crate::disk::dir::{Dir, DirFile};
use crate::disk::space::check_room_to_copy;
use crate::segment::scan::{BatchHeader, Scan, Step};
use crate::segment::{LOG, Segment, SegmentError, file_name};

pub use contents::{Contents, Mark, Skipped, Summary, Visit};

/// The subdirectory of a log directory that holds salvaged items. An item is a copy of records that
/// was saved before a truncation removed them.
pub const SALVAGE: &str = "salvage";
/// The `cause` of a salvage item (a saved copy of truncated records) contains this text if a
/// deposed leader had acknowledged the records with `acks=1`. Such an item omits the batches of
/// idempotent producers: those producers retry their batches, so replaying the item would duplicate
/// them.
pub const ACKNOWLEDGED_ALONE: &str = "acknowledged with acks=1";
/// The name of an item's metadata file.
const ITEM: &str = "item";
const MAGIC: &str = "kuorum salvage";
const VERSION: u16 = 1;
/// The suffix added to an unreadable directory of saved records, when its name is needed for a new
/// one.
const UNREADABLE: &str = "-unreadable";
/// When records are saved before a truncation, this many bytes are copied and synced between two
/// checks of the time limit.
const CHUNK: usize = 4 * 1024 * 1024;

/// The name under which a range of truncated records is saved:
/// `{topic_id}-{partition}-{unclean_epoch}-{first_offset}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemId {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The leader epoch of the unclean election.
    pub unclean_epoch: LeaderEpoch,
    /// The offset of the first salvaged record.
    pub first_offset: Offset,
}

impl std::fmt::Display for ItemId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}-{}-{}-{}",
            self.topic_id, self.partition, self.unclean_epoch, self.first_offset
        )
    }
}

impl std::str::FromStr for ItemId {
    type Err = NotAnId;

    fn from_str(text: &str) -> Result<Self, NotAnId> {
        let parse = || {
            let mut reason = text.rsplitn(4, '-');
            let first_offset = Offset(reason.next()?.parse().ok()?);
            let unclean_epoch = LeaderEpoch(reason.next()?.parse().ok()?);
            let partition = reason.next()?.parse().ok()?;
            let topic_id = TopicId(reason.next()?.parse().ok()?);
            Some(Self {
                topic_id,
                partition,
                unclean_epoch,
                first_offset,
            })
        };
        // Accept only the canonical form, since the id is also a directory name.
        let id = parse().filter(|id| id.to_string() == text);
        id.ok_or(NotAnId)
    }
}

/// The error for a string that is not a valid name for a saved range of truncated records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not the id of a salvaged item: TOPIC_ID-PARTITION-EPOCH-OFFSET")]
pub struct NotAnId;

/// Describes a salvaged item: a range of records that was copied out of a log just before a
/// truncation removed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The topic's name when the records were salvaged.
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The leader epoch of the unclean election that made these records diverge. If there was no
    /// unclean election, the leader epoch in which they were truncated.
    pub unclean_epoch: LeaderEpoch,
    /// The offset of the first saved record. The first saved batch may contain earlier records,
    /// which are ignored.
    pub first_offset: Offset,
    /// The offset after the last saved record.
    pub end_offset: Offset,
    /// The total size of the saved batches.
    pub bytes: u64,
    /// Whether this item holds all the truncated records from `first_offset` on. If false, the size
    /// or time limit was reached, and the item holds only the records that had been copied by then.
    /// Later segments that could still be hard-linked are saved as separate items.
    pub complete: bool,
    /// The leader epochs of the records, with their start offsets.
    pub epochs: LeaderEpochs,
    /// A human-readable reason for the truncation.
    pub cause: String,
    /// The time at which the records were saved.
    pub created_at: Timestamp,
    /// The item's files, in offset order.
    pub parts: Vec<Part>,
}

/// One file of an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The file name, which is the base offset of its first batch.
    pub name: String,
    /// The number of bytes, from the start of the file, that hold the saved batches.
    pub bytes: u64,
}

impl Item {
    /// Returns the item's id.
    pub fn id(&self) -> ItemId {
        ItemId {
            topic_id: self.topic_id,
            partition: self.partition,
            unclean_epoch: self.unclean_epoch,
            first_offset: self.first_offset,
        }
    }

    /// Whether these records were saved only because a leader had acknowledged them with `acks=1`.
    /// See [`ACKNOWLEDGED_ALONE`].
    pub fn is_acknowledged_alone(&self) -> bool {
        self.cause.contains(ACKNOWLEDGED_ALONE)
    }

    /// Compares this saved copy with the log's records in `first..end`, and returns the offset up
    /// to which the copy already holds the same records. Returns `first` if it holds none of them.
    /// `epochs` are the log's leader epochs. Two records are the same if they have the same offset
    /// and leader epoch.
    fn holds_until(&self, first: Offset, end: Offset, epochs: &LeaderEpochs) -> Offset {
        let until = self.end_offset.min(end);
        let has_all = self.complete && !self.is_acknowledged_alone();
        if !has_all || self.first_offset > first || until <= first {
            return first;
        }
        let held = self.epochs.within(first, until);
        let asked = epochs.within(first, until);
        let all = held.entries().iter().chain(asked.entries());
        let of_one_only =
            |entry: &&EpochEntry| held.entries().contains(entry) != asked.entries().contains(entry);
        let parted = all.filter(of_one_only).map(|entry| entry.start).min();
        parted.unwrap_or(until)
    }

    /// Returns whether the records saved here are a prefix of those saved in `other`, which must
    /// have the same id.
    fn is_beginning_of(&self, other: &Self) -> bool {
        let (first, end) = (self.first_offset, self.end_offset);
        other.end_offset >= end
            && other.bytes >= self.bytes
            && other.epochs.within(first, end) == self.epochs
    }

    fn to_text(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("an item can always be serialized");
        let crc = crc32c(json.as_bytes());
        format!("{MAGIC} {VERSION}\n{json}\n{crc:08x}\n").into_bytes()
    }

    fn from_text(bytes: &[u8]) -> Result<Self, BadItem> {
        let text = std::str::from_utf8(bytes).map_err(|_| BadItem::Damaged)?;
        let mut lines = text.lines();
        let version: u16 = lines
            .next()
            .and_then(|line| line.strip_prefix(MAGIC)?.trim().parse().ok())
            .ok_or(BadItem::Damaged)?;
        if version > VERSION {
            return Err(BadItem::Newer { version });
        }
        let json = lines.next().ok_or(BadItem::Damaged)?;
        let crc = lines
            .next()
            .and_then(|line| u32::from_str_radix(line, 16).ok());
        if crc != Some(crc32c(json.as_bytes())) {
            return Err(BadItem::Damaged);
        }
        serde_json::from_str(json).map_err(|_| BadItem::Damaged)
    }
}

/// Why the metadata file that describes a saved range of truncated records cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BadItem {
    /// The metadata file is corrupt.
    #[error("its description is damaged")]
    Damaged,
    /// A newer version of Kuorum wrote the metadata file.
    #[error(
        "its description has version {version}, but only versions up to {VERSION} are supported"
    )]
    Newer {
        /// The item's format version.
        version: u16,
    },
}

/// Identifies the partition whose records are being saved before a truncation, and the unclean
/// leader election that caused the truncation.
#[derive(Clone, Copy, Debug)]
pub struct Cause<'a> {
    pub topic: &'a str,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The leader epoch of the unclean election.
    pub unclean_epoch: LeaderEpoch,
    /// A human-readable reason.
    pub reason: &'a str,
    pub now: Timestamp,
}

/// Limits on how many bytes are saved before a truncation, and on how long saving them may take.
#[derive(Clone, Copy)]
pub struct Bounds<'a> {
    /// The maximum item size in bytes.
    pub item_bytes: u64,
    /// Returns whether there is still time to copy records. It is called after each copied chunk.
    /// Segments that are saved by hard-linking them are not subject to the time limit.
    pub in_time: &'a dyn Fn() -> bool,
}

impl std::fmt::Debug for Bounds<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bounds")
            .field("item_bytes", &self.item_bytes)
            .finish_non_exhaustive()
    }
}

/// The outcome of salvaging one item.
#[derive(Debug)]
pub enum SalvageOutcome {
    /// A new copy of the records was saved.
    Kept(Item),
    /// The records were already saved, by a process that exited before it could truncate.
    AlreadyKept(Item),
    /// No records could be saved within the size and time limits.
    OutOfBounds,
    /// Saving failed with an I/O error. The truncation proceeds anyway.
    Failed(io::Error),
}

/// The part of a log that is about to be truncated.
pub(crate) struct Source<'a, D: Dir> {
    pub(crate) dir: &'a D,
    pub(crate) segments: &'a [Segment<D>],
    pub(crate) epochs: &'a LeaderEpochs,
    pub(crate) first: Offset,
    pub(crate) end: Offset,
    /// Whether records may be copied. If false, only whole segments are saved, as hard links.
    pub(crate) may_copy: bool,
    /// Whether to omit the batches of idempotent producers. If so, every segment is copied instead
    /// of hard-linked.
    pub(crate) omits_idempotent: bool,
}

/// Returns whether the batch has a producer id. Transactional batches and transaction markers have
/// one too.
pub(crate) fn is_idempotent(batch: &BatchView<'_>) -> bool {
    batch.producer_id() != ProducerId::NONE
}

/// Saves the records of `source` as a salvaged item in the directory `into`, skipping any prefix
/// that existing items already hold. If the size or time limit forces part of a segment to be
/// skipped, the whole segments after it become separate items.
pub(crate) fn salvage<D: Dir>(
    source: &Source<'_, D>,
    cause: &Cause<'_>,
    into: &D,
    bounds: Bounds<'_>,
) -> Vec<SalvageOutcome> {
    let mut all = Vec::new();
    let (mut left, mut next) = (bounds, Some(source.first));
    while let Some(first) = next.take() {
        let rest = Source {
            first,
            may_copy: all.is_empty(),
            ..*source
        };
        let aside = try_salvage(&rest, cause, into, left, &mut next);
        let aside = aside.unwrap_or_else(SalvageOutcome::Failed);
        if let SalvageOutcome::Kept(item) = &aside {
            left.item_bytes -= item.bytes;
        }
        all.push(aside);
    }
    all
}

/// Saves one contiguous range of the records that are about to be truncated. If the size or time
/// limit forces some records to be skipped, sets `next` to the later offset from which saving can
/// continue, as a separate range.
fn try_salvage<D: Dir>(
    source: &Source<'_, D>,
    cause: &Cause<'_>,
    into: &D,
    bounds: Bounds<'_>,
    next: &mut Option<Offset>,
) -> io::Result<SalvageOutcome> {
    let earlier = of_partition(into, cause.topic_id, cause.partition)?;
    let held_from = |first: Offset| {
        let ends = earlier.iter().map(|item| {
            let until = item.holds_until(first, source.end, source.epochs);
            (until, item)
        });
        let longest = ends.max_by_key(|(until, _)| *until);
        longest.filter(|(until, _)| *until > first)
    };
    let mut first = source.first;
    while let Some((until, holder)) = held_from(first) {
        if until == source.end {
            return Ok(SalvageOutcome::AlreadyKept(holder.clone()));
        }
        first = until;
    }
    let mut item = Item {
        topic: cause.topic.to_owned(),
        topic_id: cause.topic_id,
        partition: cause.partition,
        unclean_epoch: cause.unclean_epoch,
        first_offset: first,
        end_offset: first,
        bytes: 0,
        complete: true,
        epochs: LeaderEpochs::new(),
        cause: cause.reason.to_owned(),
        created_at: cause.now,
        parts: Vec::new(),
    };
    let unfinished = format!("{}{TEMPORARY}", item.id());
    if into.create()? {
        into.sync_parent()?;
    }
    let dir = into.subdirectory(&unfinished);
    if dir.exists()? {
        into.remove_all(&unfinished)?;
    }
    dir.create()?;
    let kept = fill(source, &dir, &mut item, bounds).and_then(|after_a_gap| {
        item.epochs = source.epochs.within(first, item.end_offset);
        write_atomically(&dir, ITEM, &item.to_text())?;
        *next = after_a_gap;
        Ok(())
    });
    if kept.is_err() || item.parts.is_empty() {
        // If this fails, the next startup removes the leftovers.
        let _ = into.remove_all(&unfinished);
        return kept.map(|()| SalvageOutcome::OutOfBounds);
    }
    let existing = earlier.iter().find(|earlier| earlier.id() == item.id());
    publish(into, &unfinished, &item, existing)?;
    Ok(SalvageOutcome::Kept(item))
}

/// Durably renames a completely written directory of saved records to its final name. If that name
/// is taken, the existing directory is replaced only if its records are a prefix of the new ones.
fn publish<D: Dir>(
    into: &D,
    unfinished: &str,
    item: &Item,
    existing: Option<&Item>,
) -> io::Result<()> {
    let name = item.id().to_string();
    if existing.is_some_and(|existing| !existing.is_beginning_of(item)) {
        into.remove_all(unfinished)?;
        return Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            format!("the item {name} has other records"),
        ));
    }
    let there = into.subdirectory(&name);
    if existing.is_none() && there.read_file(ITEM)?.is_some() {
        keep_unreadable(into, &name)?;
    } else if there.exists()? {
        into.remove_all(&name)?;
    }
    into.rename(unfinished, &name)?;
    into.sync()
}

/// Renames an unreadable directory of saved records, so that its name can be reused. Kuorum never
/// removes the renamed directory.
fn keep_unreadable<D: Dir>(dir: &D, name: &str) -> io::Result<()> {
    let mut number = 0;
    let kept = loop {
        let kept = format!("{name}.{number}{UNREADABLE}");
        if !dir.subdirectory(&kept).exists()? {
            break kept;
        }
        number += 1;
    };
    dir.rename(name, &kept)?;
    tracing::warn!(
        dir = dir.path(),
        item = name,
        kept,
        "a salvaged item that cannot be read is renamed, because other records need its name"
    );
    Ok(())
}

/// Saves the segments of `source`, which are about to be truncated, into `dir`, oldest first. Each
/// segment is hard-linked or copied, and its file is added to `item`.
///
/// Stops at the first segment that cannot be saved in full. If the segment after it fits within the
/// size limit, returns that segment's base offset, so that the caller can start a separate item
/// there.
fn fill<D: Dir>(
    source: &Source<'_, D>,
    dir: &D,
    item: &mut Item,
    bounds: Bounds<'_>,
) -> io::Result<Option<Offset>> {
    let first = item.first_offset;
    let is_lost = |segment: &&Segment<D>| segment.next > first && segment.size > 0;
    let segments = source.segments.iter().filter(is_lost);
    let mut segments = segments.take_while(|segment| segment.base < source.end);
    while let Some(segment) = segments.next() {
        let remaining_bytes = bounds.item_bytes.saturating_sub(item.bytes);
        let is_whole = segment.base >= first && segment.size <= remaining_bytes;
        let linked = match is_whole && !source.omits_idempotent {
            true => link(source.dir, segment, dir)?,
            false => None,
        };
        let kept = match linked {
            Some(part) => Some((part, segment.next)),
            None if !source.may_copy || (item.bytes > 0 && !(bounds.in_time)()) => None,
            None => copy(source, segment, first, dir, remaining_bytes, bounds.in_time)?,
        };
        if let Some((part, end)) = kept {
            item.bytes += part.bytes;
            item.end_offset = end;
            match part.bytes {
                0 => dir.remove(&part.name)?,
                _ => item.parts.push(part),
            }
        }
        if item.end_offset < segment.next.min(source.end) {
            item.complete = false;
            let remaining_bytes = bounds.item_bytes - item.bytes;
            let behind = segments
                .next()
                .filter(|behind| behind.size <= remaining_bytes && !source.omits_idempotent);
            return Ok(behind.map(|behind| behind.base));
        }
    }
    Ok(None)
}

/// Hard-links a whole segment into `dir`. Returns `None` if the file system cannot.
fn link<D: Dir>(from: &D, segment: &Segment<D>, dir: &D) -> io::Result<Option<Part>> {
    let name = file_name(segment.base, LOG);
    match from.link(&name, dir, &name) {
        Ok(()) => Ok(Some(Part {
            name,
            bytes: segment.size,
        })),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Err(error),
        Err(error) => {
            tracing::debug!(%error, dir = dir.path(), "could not hard-link a segment; copying it instead");
            Ok(None)
        }
    }
}

/// Copies whole batches, starting with the one that contains `first`. Returns the new file and its
/// end offset, or `None` if no batch fits. The file is empty if all batches were omitted.
fn copy<D: Dir>(
    source: &Source<'_, D>,
    segment: &Segment<D>,
    first: Offset,
    dir: &D,
    remaining_bytes: u64,
    in_time: &dyn Fn() -> bool,
) -> io::Result<Option<(Part, Offset)>> {
    let is_omitted = |batch: &BatchView<'_>| source.omits_idempotent && is_idempotent(batch);
    let fits = |begin: &BatchHeader| begin.size <= remaining_bytes || is_omitted(&begin.view());
    let Some(begin) = find_batch(segment, first)?.filter(fits) else {
        return Ok(None);
    };
    let name = file_name(begin.view().base_offset(), LOG);
    let file = dir.create_file(&name)?;
    let mut scan = Scan::new(&*segment.log, begin.position, segment.size);
    let (mut bytes, mut until, mut chunk) = (0, first, Vec::new());
    let save = |chunk: &[u8], end: u64| {
        check_room_to_copy(dir)?;
        file.write_at(chunk, end - chunk.len() as u64)?;
        file.sync_data()
    };
    while until < source.end
        && let Step::Batch(batch) = scan.next_batch()?
    {
        if is_omitted(&batch) {
            until = batch.next_offset();
            continue;
        }
        if bytes + batch.size() as u64 > remaining_bytes {
            break;
        }
        if chunk.len() >= CHUNK {
            save(&chunk, bytes)?;
            chunk.clear();
            if !in_time() {
                break;
            }
        }
        chunk.extend_from_slice(batch.as_bytes());
        bytes += batch.size() as u64;
        until = batch.next_offset();
    }
    save(&chunk, bytes)?;
    Ok((until > first).then_some((Part { name, bytes }, until)))
}

/// Returns the batch that contains `offset`. If no batch does, returns the segment's first batch
/// after `offset`.
pub(crate) fn find_batch<D: Dir>(
    segment: &Segment<D>,
    offset: Offset,
) -> io::Result<Option<BatchHeader>> {
    segment.find(offset).map_err(|error| match error {
        SegmentError::Io(error) => error,
        SegmentError::Corrupt(offset) => {
            let damaged = format!("the log is damaged at offset {offset}");
            io::Error::new(io::ErrorKind::InvalidData, damaged)
        }
    })
}

/// Lists the saved ranges of truncated records in the salvage directory `dir`, ordered by id.
/// Unreadable ones are logged and skipped.
///
/// # Errors
///
/// If the directory cannot be read.
pub fn items<D: Dir>(dir: &D) -> io::Result<Vec<Item>> {
    find(dir, |_| true)
}

pub(crate) fn of_partition<D: Dir>(
    dir: &D,
    topic_id: TopicId,
    partition: PartitionIndex,
) -> io::Result<Vec<Item>> {
    find(dir, |id| {
        id.topic_id == topic_id && id.partition == partition
    })
}

fn find<D: Dir>(dir: &D, wanted: impl Fn(&ItemId) -> bool) -> io::Result<Vec<Item>> {
    if !dir.exists()? {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for entry in dir.list()?.into_iter().filter(|entry| entry.is_dir) {
        let Some(id) = entry.name.parse().ok().filter(&wanted) else {
            continue;
        };
        // Skip a directory that has no metadata file. It is being deleted, and that file is removed
        // first.
        let Some(bytes) = dir.subdirectory(&entry.name).read_file(ITEM)? else {
            continue;
        };
        match Item::from_text(&bytes) {
            Ok(item) if item.id() == id => found.push(item),
            other => {
                let error = other.err().unwrap_or(BadItem::Damaged);
                tracing::warn!(dir = dir.path(), item = entry.name, %error, "skipping an unreadable salvaged item");
            }
        }
    }
    found.sort_by_key(Item::id);
    Ok(found)
}

/// Removes the directories of saved records that a crash left partly written or partly deleted.
/// Called before any log is opened.
///
/// # Errors
///
/// If the disk fails.
pub fn remove_leftovers<D: Dir>(dir: &D) -> io::Result<()> {
    if !dir.exists()? {
        return Ok(());
    }
    for entry in dir.list()?.into_iter().filter(|entry| entry.is_dir) {
        let unfinished = entry.name.strip_suffix(TEMPORARY);
        let is_ours = unfinished.unwrap_or(&entry.name).parse::<ItemId>().is_ok();
        let within = dir.subdirectory(&entry.name);
        if is_ours && (unfinished.is_some() || within.read_file(ITEM)?.is_none()) {
            dir.remove_all(&entry.name)?;
        }
    }
    Ok(())
}

/// Deletes one saved range of truncated records. Returns `false` if it does not exist.
///
/// # Errors
///
/// If the disk fails. The next startup removes any leftovers.
pub fn remove<D: Dir>(dir: &D, id: &ItemId) -> io::Result<bool> {
    let name = id.to_string();
    let inside = dir.subdirectory(&name);
    if !inside.exists()? {
        return Ok(false);
    }
    // Remove the metadata file first, so that a partly deleted directory is not mistaken for a
    // complete copy of saved records.
    match inside.remove(ITEM) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => inside.sync()?,
    }
    dir.remove_all(&name)?;
    dir.sync()?;
    Ok(true)
}
