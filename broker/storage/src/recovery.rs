//! Log recovery: rebuilds a log's state from its directory after a restart.
//!
//! Data known to be flushed is not read again and is never truncated silently. Later data is
//! scanned, and the log ends at the last valid batch. Trailing zeros are preallocated space, not
//! damage. The scan also checks that offsets are contiguous and that leader epochs do not decrease,
//! because a batch's CRC covers neither field. Damage that is known to end before the log does
//! becomes a hole, which is repaired from another replica.
//!
//! Invariant: before bytes that may include valid batches are truncated, they are saved in a
//! separate file. The log start is the offset recorded before segments were deleted, and is not
//! inferred from the segments that remain. The files of a sound closed segment are not changed.

use std::io;
use std::ops::Range;

use kuorum_protocol::{Offset, Timestamp};

use crate::checkpoint::epochs_file::{EPOCHS, EpochsFile};
use crate::checkpoint::flushed::Flushed;
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::checkpoint::mark::{FLOOR, Mark, Marked, START, Start};
use crate::checkpoint::{TEMPORARY, compacted, write_atomically};
use crate::config::LogConfig;
use crate::disk::dir::{Dir, DirFile, Entry};
use crate::error::{LogError, StorageFailure};
use crate::flush::unsynced::{Names, Unsynced, sync_initial_files};
use crate::log::CheckpointedState;
use crate::log::deleted::parse_deleted_name;
use crate::log::producers::{Producers, remove_snapshots};
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::list::{Segments, remove_files};
use crate::segment::scan::{Scan, Step};
use crate::segment::{
    CLEANED, INDEX, LOG, SNAPSHOT, SUSPECT, SWAP, Segment, TIME_INDEX, file_name, parse_name,
};

mod aborted;
mod claims;
mod cross_checks;
mod epochs;
mod superseded;
mod tail;
mod walk;

pub(crate) use aborted::segment_of;
use claims::Claims;
pub(crate) use epochs::write_epoch;

/// Suffixes of files left by interrupted operations, including Kafka's.
const LEFTOVERS: [&str; 4] = [TEMPORARY, ".deleted", CLEANED, SWAP];

/// Corrupt or missing data in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The first offset that is affected.
    pub at: Offset,
    /// A description of the problem.
    pub reason: String,
}

/// The outcome of recovering a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Bytes of log files that were read.
    pub scanned_bytes: u64,
    /// Bytes that were truncated, not counting trailing zeros.
    pub truncated_bytes: u64,
    /// Set if the log ended in an incomplete write to its unflushed part, as is normal after a
    /// crash. No data known to be flushed is lost.
    pub torn: Option<Damage>,
    /// Set if the end of the log should have survived the restart, but is damaged or missing. The
    /// log may then end before records that the replica had acknowledged. Also set if damage may
    /// hide where a leader epoch begins.
    pub corruption: Option<Damage>,
    /// The first range within the log that is damaged or missing, and awaits a repair.
    pub range: Option<Damage>,
    /// Set if the log was truncated to this offset after its checkpoints were written. Checkpointed
    /// offsets above it refer to removed records and must be ignored.
    pub cut_back_to: Option<Offset>,
    /// The names of the files that contradicted the batches, and were rebuilt from them.
    pub rebuilt: Vec<String>,
}

impl Recovery {
    /// Returns the high watermark to use after recovery. Normally that is `checkpointed`. If the
    /// log was truncated to a lower offset after the checkpoint was written, returns that lower
    /// offset.
    #[must_use]
    pub fn high_watermark(&self, checkpointed: Offset) -> Offset {
        self.cut_back_to
            .map_or(checkpointed, |floor| floor.min(checkpointed))
    }
}

/// The recovered state from which `Log::open` builds a log.
#[derive(Debug)]
pub(crate) struct Opened<D: Dir> {
    pub(crate) segments: Segments<D>,
    pub(crate) start: Start,
    pub(crate) flushed: Flushed,
    pub(crate) unsynced: Unsynced<D>,
    pub(crate) epochs: EpochsFile,
    pub(crate) producers: Producers,
    pub(crate) aborted: AbortedIndex<D>,
    pub(crate) recovery: Recovery,
}

/// Recovers the log in `dir`.
pub(crate) fn recover<D: Dir>(
    dir: &D,
    config: &LogConfig,
    known: &CheckpointedState,
    now: Timestamp,
) -> Result<Opened<D>, LogError> {
    Recoverer::run(dir, config, known, now).map_err(|cause| match cause.downcast() {
        Ok(newer) => newer,
        Err(cause) => StorageFailure::new(dir.path(), "open", cause).into(),
    })
}

struct Recoverer<'a, D: Dir> {
    dir: &'a D,
    config: &'a LogConfig,
    known: &'a CheckpointedState,
    now: Timestamp,
    claims: Claims,
    /// The start offset in the log's own `log-start` file, if there is one.
    marked_start: Option<Offset>,
    epochs: LeaderEpochs,
    /// The leader epochs as stored in their file, which covers every batch below the recovery
    /// point. Empty if the file is unusable.
    epochs_on_file: LeaderEpochs,
    epochs_lost: bool,
    /// The holes whose leader epochs could not be recovered. Adjacent ones are joined.
    unknown_epochs: Vec<Range<Offset>>,
    /// Whether recovery has already searched for a batch whose leader epoch was corrupted by a
    /// single flipped bit.
    searched_for_flip: bool,
    /// The log end at a clean shutdown, if two files agree on it.
    closed_at: Option<Offset>,
    names_dirty: bool,
    recovery: Recovery,
}

impl<D: Dir> Recoverer<'_, D> {
    fn run(
        dir: &D,
        config: &LogConfig,
        known: &CheckpointedState,
        now: Timestamp,
    ) -> io::Result<Opened<D>> {
        dir.create()?;
        let entries = remove_leftovers(dir)?;
        let floor = match read_mark(dir, &FLOOR)? {
            Marked::Absent => None,
            _ if known.clean => {
                FLOOR.remove(dir)?;
                None
            }
            Marked::At(floor) => Some(floor),
            // The file that records the last truncation is unreadable, so no offset is known to be
            // flushed. Zero makes recovery scan the whole log.
            _ => Some(Offset::ZERO),
        };
        let marked_start = match read_mark(dir, &START)? {
            Marked::At(start) => Some(start),
            Marked::Unreadable if known.recovery_point > Offset::ZERO => {
                // The `log-start` file is unreadable, so fall back to the checkpointed log start.
                // That value may be too low, and recovery would then report deleted records as
                // lost. So raise it to the first segment's base offset, as `check_start` does.
                let first = bases(&entries).first().copied();
                let start = known.log_start.max(first.unwrap_or_default());
                START.write(dir, start)?;
                Some(start)
            }
            Marked::Damaged | Marked::Unreadable => {
                // The `log-start` file is damaged, so use the checkpointed log start offset, which
                // may be lower than the true one. At worst, recovery then wrongly concludes that
                // segments are missing, and the replica fetches an intact log from the leader
                // again.
                START.write(dir, known.log_start)?;
                Some(known.log_start)
            }
            Marked::Absent | Marked::Newer { .. } => None,
        };
        let epochs_file = dir.read_file(EPOCHS)?;
        let epochs = epochs_file
            .as_deref()
            .and_then(|bytes| LeaderEpochs::from_text(str::from_utf8(bytes).ok()?));
        let mut rebuilt = Vec::new();
        if epochs_file.is_some() && epochs.is_none() {
            // A log without batches has no epochs to write over the damaged file.
            dir.remove(EPOCHS)?;
            rebuilt.push(EPOCHS.to_owned());
        }
        let mut recoverer = Recoverer {
            dir,
            config,
            known,
            now,
            claims: Claims::new(known, marked_start, floor),
            marked_start,
            epochs_lost: epochs.is_none(),
            epochs_on_file: epochs.clone().unwrap_or_default(),
            epochs: epochs.unwrap_or_default(),
            unknown_epochs: Vec::new(),
            searched_for_flip: false,
            closed_at: None,
            names_dirty: false,
            recovery: Recovery {
                cut_back_to: floor,
                rebuilt,
                ..Recovery::default()
            },
        };
        recoverer.open(&entries)
    }

    fn open(&mut self, entries: &[Entry]) -> io::Result<Opened<D>> {
        let mut list = self.open_segments(entries)?;
        self.note_holes(&mut list, entries)?;
        compacted::mark_stale(self.dir, &mut list)?;
        if self.known.clean {
            compacted::mark_overwritten(self.dir, &mut list, self.claims.recovery_point)?;
        }
        self.learn_epochs_in_holes(&list)?;
        if !self.unknown_epochs.is_empty() && self.dir.read_file(EPOCHS)?.is_some() {
            // The next recovery would trust the file once a checkpoint has passed the damage.
            self.dir.remove(EPOCHS)?;
            self.names_dirty = true;
        }
        let end = list.last().map(|segment| segment.next);
        let found = self.recovery.corruption.take();
        self.recovery.corruption = found.or_else(|| self.claims.lost(end));
        if self.recovery.corruption.is_some() {
            self.recovery.torn = None;
        }
        let is_anew = end.is_none_or(|end| end < self.claims.start);
        if is_anew {
            list = vec![self.create_empty_segment(list)?];
        }
        let segments = Segments::new(list);
        let end = segments.active().next;
        self.epochs.truncate_from_end(end);
        // Remove producer snapshots beyond the log end. The removal must be durable before the log
        // grows past their offsets again, so mark the directory for a sync.
        self.names_dirty |= remove_snapshots(self.dir, |at| at > end)?;
        self.make_durable(&segments)?;
        let (mut producers, read_bytes) = Producers::load(self.dir, &segments, end, self.now)?;
        self.recovery.scanned_bytes += read_bytes;
        let aborted = self.open_aborted(entries, &segments, &mut producers)?;
        // A log from an older version has no `log-start` file and its checkpoint may be stale, so
        // raise the start to the first segment's base offset if that is higher.
        let start = self.claims.start.max(segments.first().base).min(end);
        if self.marked_start.is_none() {
            // The new `log-start` file needs no sync here. It becomes durable with the first flush,
            // and no segment is deleted before then.
            START.create(self.dir, start)?;
        }
        // Unless it shut down cleanly, the previous process may not have synced the directory
        // entries.
        let names = match self.known.clean && !is_anew && self.marked_start.is_some() {
            true => Names::None,
            false => Names::Directory,
        };
        let unknown = std::mem::take(&mut self.unknown_epochs);
        let is_written = self.epochs == self.epochs_on_file && unknown.is_empty();
        let epochs = std::mem::take(&mut self.epochs);
        let mut epochs = EpochsFile::new(epochs, unknown, is_written, self.claims.recovery_point);
        epochs.truncate_from_start(start);
        let claimed = self.known.recovery_point.max(self.known.high_watermark);
        Ok(Opened {
            segments,
            start: Start {
                at: start,
                marked: self.marked_start.unwrap_or(start),
            },
            flushed: Flushed::new(end, claimed, self.recovery.cut_back_to),
            unsynced: Unsynced::new(names),
            epochs,
            producers,
            aborted,
            recovery: std::mem::take(&mut self.recovery),
        })
    }

    /// Creates an empty segment at the log start when no readable records remain, preserving the
    /// known producer state.
    fn create_empty_segment(&mut self, left: Vec<Segment<D>>) -> io::Result<Segment<D>> {
        let start = self.claims.start;
        if let Some(end) = left.last().map(|segment| segment.next) {
            let mut left = Segments::new(left);
            let (producers, _) = Producers::load(self.dir, &left, end, self.now)?;
            let snapshot = file_name(start, SNAPSHOT);
            write_atomically(self.dir, &snapshot, &producers.states.to_snapshot(&[]))?;
            left.remove_from(self.dir, Offset(i64::MIN))?;
            self.names_dirty = true;
        }
        self.names_dirty |= remove_snapshots(self.dir, |at| at != start)?;
        self.epochs = LeaderEpochs::new();
        if self.marked_start.is_some_and(|marked| marked < start) {
            START.write(self.dir, start)?;
            self.marked_start = Some(start);
        }
        Segment::create(self.dir, start, self.now)
    }

    /// Flushes the recovered data, which may exist only in the page cache but is reported as
    /// durable from now on.
    fn make_durable(&mut self, segments: &Segments<D>) -> io::Result<()> {
        let end = segments.active().next;
        if end <= self.claims.recovery_point {
            if std::mem::take(&mut self.names_dirty) {
                self.dir.sync()?;
            }
            return Ok(());
        }
        for segment in segments.from(self.claims.recovery_point) {
            if segment.next > self.claims.recovery_point {
                segment.log.sync_data()?;
                self.rewrite_tail(segment)?;
            }
        }
        if self.claims.flushed == Offset::ZERO {
            // The log may never have been flushed, and without its topic id it would be ignored.
            sync_initial_files(self.dir)?;
        }
        if self.epochs == self.epochs_on_file || !self.unknown_epochs.is_empty() {
            self.dir.sync()?;
        } else {
            write_atomically(self.dir, EPOCHS, self.epochs.to_text().as_bytes())?;
            self.epochs_on_file = self.epochs.clone();
        }
        self.names_dirty = false;
        self.dir.sync_parent()
    }

    /// Opens the segments in order.
    fn open_segments(&mut self, entries: &[Entry]) -> io::Result<Vec<Segment<D>>> {
        let log_start = self.claims.start;
        // Delete only the segments below the offset in the `log-start` file. The checkpointed log
        // start may be higher, but the segments in between are still needed to rebuild the producer
        // state.
        let deleted_below = self.marked_start.unwrap_or(log_start);
        // First drop the superseded segments, whose offsets compaction has merged into an earlier
        // segment. `drop_below_start` assumes that each segment ends where the next begins. A
        // superseded segment would make the merged segment look too short, and the merged segment
        // could be deleted by mistake.
        let current = self.drop_superseded(&bases(entries))?;
        let mut bases = self.drop_below_start(&current, deleted_below)?;
        let names = entries.iter().filter_map(|entry| parse_name(&entry.name));
        let snapshot = names.filter(|it| it.1 == SNAPSHOT).map(|it| it.0).max();
        self.closed_at = snapshot.filter(|end| {
            self.known.clean
                && !self.epochs_lost
                && *end == self.claims.recovery_point
                && *end > log_start
        });
        if let Some(list) = self.walk_and_repair(&bases)? {
            if self.epochs_cover(&list, log_start)? && self.epochs_match(&list)? {
                return Ok(list);
            }
            bases = list.iter().map(|segment| segment.base).collect();
        }
        tracing::warn!(
            dir = self.dir.path(),
            epochs = ?self.epochs.entries(),
            "the leader epoch checkpoint does not match the log; rebuilding it from the batches"
        );
        self.recovery.rebuilt.push(EPOCHS.to_owned());
        self.epochs_on_file = LeaderEpochs::new();
        self.epochs = LeaderEpochs::new();
        self.epochs_lost = true;
        let list = self.walk_and_repair(&bases)?;
        Ok(list.expect("without an epochs file, no batch can contradict it"))
    }

    /// Removes the segments entirely below `start`, left over from an earlier deletion. Returns the
    /// remaining base offsets.
    fn drop_below_start(&mut self, bases: &[Offset], start: Offset) -> io::Result<Vec<Offset>> {
        let below = bases.windows(2).take_while(|pair| pair[1] <= start).count();
        for base in &bases[..below] {
            remove_files(self.dir, *base)?;
            self.names_dirty = true;
        }
        Ok(bases[below..].to_vec())
    }
}

fn read_mark<D: Dir>(dir: &D, mark: &Mark) -> io::Result<Marked> {
    match mark.read(dir)? {
        Marked::Newer { version, known } => Err(newer(dir, mark.name, version, known)),
        found => Ok(found),
    }
}

/// Builds the error for a file written by a newer version, which the caller of `Log::open` sees as
/// `NewerVersion` rather than a disk failure.
pub(crate) fn newer<D: Dir>(dir: &D, file: &str, version: u16, known: u16) -> io::Error {
    let file = format!("{}/{file}", dir.path());
    io::Error::other(LogError::NewerVersion {
        file,
        version,
        known,
    })
}

/// Removes files left by interrupted operations, and indexes without a log file.
fn remove_leftovers<D: Dir>(dir: &D) -> io::Result<Vec<Entry>> {
    finish_swaps(dir)?;
    let entries = dir.list()?;
    let logs = bases(&entries);
    let (gone, kept): (Vec<_>, _) = entries.into_iter().partition(|entry| {
        let leftover = LEFTOVERS.iter().any(|ending| entry.name.ends_with(ending))
            && parse_deleted_name(&entry.name).is_none();
        let orphan = matches!(parse_name(&entry.name), Some((base, INDEX | TIME_INDEX | SUSPECT))
            if logs.binary_search(&base).is_err());
        !entry.is_dir && (leftover || orphan)
    });
    for entry in gone {
        dir.remove(&entry.name)?;
    }
    Ok(kept)
}

/// Completes interrupted compaction swaps. A segment only gets the swap suffix once it is complete,
/// so it can replace its source segments.
fn finish_swaps<D: Dir>(dir: &D) -> io::Result<()> {
    let entries = dir.list()?;
    for entry in &entries {
        let swapped = entry.name.strip_suffix(SWAP).and_then(parse_name);
        let Some((base, LOG)) = swapped else {
            continue;
        };
        let file = dir.open(&entry.name)?;
        let mut scan = Scan::new(&file, 0, file.len()?);
        let mut next = base;
        while let Step::Batch(header) = scan.next_header()? {
            next = header.view().next_offset();
        }
        let replaced = bases(&entries).into_iter();
        for other in replaced.filter(|other| *other > base && *other < next) {
            remove_files(dir, other)?;
        }
        dir.sync()?;
        dir.rename(&entry.name, &file_name(base, LOG))?;
        dir.sync()?;
    }
    Ok(())
}

/// Returns the base offsets of the existing segments in ascending order.
fn bases(entries: &[Entry]) -> Vec<Offset> {
    let base = |entry: &Entry| match parse_name(&entry.name) {
        Some((base, LOG)) if !entry.is_dir => Some(base),
        _ => None,
    };
    let mut bases: Vec<Offset> = entries.iter().filter_map(base).collect();
    bases.sort();
    bases
}
