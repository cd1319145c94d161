//! What a restart finds in a log's directory, and what it makes of it.
//! Law: what was known flushed is not read again, and is never cut away silently. Above it the log
//! ends where sound batches end. Zeros are the end of a file, not damage. Offsets follow each other
//! exactly and epochs never go back, because no CRC covers them. Bytes that are cut although sound
//! ones may lie among them are set aside first. Where a log begins is what was noted before
//! anything below was deleted, and never what is left of it.

use std::io;

use kuorum_protocol::{Offset, Timestamp};

use crate::aborted_index::AbortedIndex;
use crate::checkpoint::{TEMPORARY, write_atomically};
use crate::compaction::{CLEANED, SWAP};
use crate::config::LogConfig;
use crate::dir::{Dir, DirFile, Entry};
use crate::epochs_file::{EPOCHS, EpochsFile};
use crate::error::{LogError, StorageFailure};
use crate::flushed::Flushed;
use crate::leader_epochs::LeaderEpochs;
use crate::log::Known;
use crate::log::producers::{Producers, remove_snapshots};
use crate::mark::{FLOOR, Mark, Marked, START, Start};
use crate::scan::{Scan, Step};
use crate::segment::{INDEX, LOG, SNAPSHOT, Segment, TIME_INDEX, file_name, parse_name};
use crate::segments::{Segments, remove_files};
use crate::unsynced::{Names, Unsynced};

mod aborted;
mod claims;
mod epochs;
mod walk;

use claims::Claims;
pub(crate) use epochs::write_epoch;

/// Endings of files that an unfinished operation left; Kafka's among them.
const LEFTOVERS: [&str; 4] = [TEMPORARY, ".deleted", CLEANED, SWAP];

/// Bytes that are not what was written, or are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The first offset that is lost; the log now ends there.
    pub at: Offset,
    /// What is wrong.
    pub reason: String,
}

/// What opening a log found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Bytes of log files that were read.
    pub scanned_bytes: u64,
    /// Bytes that were cut away, not counting zeros at the end.
    pub truncated_bytes: u64,
    /// Set if the unflushed end was torn: nothing that was claimed is lost.
    pub torn: Option<Damage>,
    /// Set if data that had been claimed is damaged or missing: the replica is not intact.
    pub corruption: Option<Damage>,
    /// The log was cut back to here after its checkpoints were written: what they claim beyond is
    /// of a history that is no more, and says nothing of what lies there now.
    pub cut_back_to: Option<Offset>,
}

impl Recovery {
    /// What is left of a checkpointed high watermark.
    #[must_use]
    pub fn high_watermark(&self, checkpointed: Offset) -> Offset {
        self.cut_back_to
            .map_or(checkpointed, |floor| floor.min(checkpointed))
    }
}

/// What `Log::open` makes a log of.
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

/// Opens what is there.
pub(crate) fn recover<D: Dir>(
    dir: &D,
    config: &LogConfig,
    known: &Known,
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
    known: &'a Known,
    now: Timestamp,
    claims: Claims,
    /// Where the log's own mark says that it begins, if there is a sound one.
    marked_start: Option<Offset>,
    epochs: LeaderEpochs,
    /// The same as their file tells them, which knows every batch below the recovery point. None if
    /// it tells nothing that fits.
    epochs_on_file: LeaderEpochs,
    epochs_lost: bool,
    /// Whether a flipped bit has been looked for already.
    doubted: bool,
    names_dirty: bool,
    recovery: Recovery,
}

impl<D: Dir> Recoverer<'_, D> {
    fn run(dir: &D, config: &LogConfig, known: &Known, now: Timestamp) -> io::Result<Opened<D>> {
        dir.create()?;
        let entries = tidy(dir)?;
        let floor = match read_mark(dir, &FLOOR)? {
            Marked::Absent => None,
            _ if known.clean => {
                FLOOR.remove(dir)?;
                None
            }
            Marked::At(floor) => Some(floor),
            // Then everything is read again.
            _ => Some(Offset::ZERO),
        };
        let marked_start = match read_mark(dir, &START)? {
            Marked::At(start) => Some(start),
            Marked::Damaged => {
                // There was one. The checkpoint is as old or older: at worst a log that is whole is
                // copied anew.
                START.write(dir, known.log_start)?;
                Some(known.log_start)
            }
            Marked::Absent | Marked::Newer { .. } => None,
        };
        let epochs = dir
            .read_file(EPOCHS)?
            .and_then(|bytes| LeaderEpochs::from_text(&String::from_utf8(bytes).ok()?));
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
            doubted: false,
            names_dirty: false,
            recovery: Recovery {
                cut_back_to: floor,
                ..Recovery::default()
            },
        };
        recoverer.open(&entries)
    }

    fn open(&mut self, entries: &[Entry]) -> io::Result<Opened<D>> {
        let mut list = self.open_segments(entries)?;
        let end = list.last().map(|segment| segment.next);
        let found = self.recovery.corruption.take();
        self.recovery.corruption = found.or_else(|| self.claims.lost(end));
        if self.recovery.corruption.is_some() {
            self.recovery.torn = None;
        }
        let is_anew = end.is_none_or(|end| end < self.claims.start);
        if is_anew {
            list = vec![self.begin_anew(list)?];
        }
        let segments = Segments::new(list);
        let end = segments.active().next;
        self.epochs.truncate_from_end(end);
        // Their removal must be durable before the log grows past them again.
        self.names_dirty |= remove_snapshots(self.dir, |at| at > end)?;
        self.make_durable(&segments)?;
        let (mut producers, read_bytes) = Producers::load(self.dir, &segments, end, self.now)?;
        self.recovery.scanned_bytes += read_bytes;
        let opened = aborted::open(self.dir, entries, &segments, &mut producers, self.now)?;
        let (aborted, read_bytes) = opened;
        self.recovery.scanned_bytes += read_bytes;
        // Without a mark (a log of an older version) what is left is all that is known.
        let start = self.claims.start.max(segments.first().base).min(end);
        if self.marked_start.is_none() {
            // It is durable with the first flush: until then nothing is deleted.
            START.create(self.dir, start)?;
        }
        // Whether an earlier process got as far as syncing them is not known.
        let names = match self.known.clean && !is_anew && self.marked_start.is_some() {
            true => Names::None,
            false => Names::Directory,
        };
        let is_written = self.epochs == self.epochs_on_file;
        let epochs = std::mem::take(&mut self.epochs);
        let mut epochs = EpochsFile::new(epochs, is_written, self.claims.recovery_point);
        epochs.truncate_from_start(start);
        let told = self.known.recovery_point.max(self.known.high_watermark);
        Ok(Opened {
            segments,
            start: Start {
                at: start,
                marked: self.marked_start.unwrap_or(start),
            },
            flushed: Flushed::new(end, told, self.recovery.cut_back_to),
            unsynced: Unsynced::new(names),
            epochs,
            producers,
            aborted,
            recovery: std::mem::take(&mut self.recovery),
        })
    }

    /// Nothing that may be read is left, or nothing was there: the log begins at its start, with
    /// the producers that are known.
    fn begin_anew(&mut self, left: Vec<Segment<D>>) -> io::Result<Segment<D>> {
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

    /// What was found may only be in the page cache: the log claims it from now on, so it is
    /// flushed first.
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
            }
        }
        if self.epochs == self.epochs_on_file {
            self.dir.sync()?;
        } else {
            write_atomically(self.dir, EPOCHS, self.epochs.to_text().as_bytes())?;
            self.epochs_on_file = self.epochs.clone();
        }
        self.names_dirty = false;
        self.dir.sync_parent()
    }

    /// Opens the segments in order, until one does not follow the one before.
    fn open_segments(&mut self, entries: &[Entry]) -> io::Result<Vec<Segment<D>>> {
        let log_start = self.claims.start;
        // What lies between a mark and a start that was only raised since still has to tell of its
        // producers.
        let deleted_below = self.marked_start.unwrap_or(log_start);
        let mut bases = self.drop_below_start(&bases(entries), deleted_below)?;
        if self.marked_start.is_some()
            && let Some(first) = bases.first().filter(|first| **first > log_start)
        {
            let reason = format!("the log starts at {log_start}, and its first segment at {first}");
            tracing::error!(
                dir = self.dir.path(),
                offset = log_start.0,
                reason,
                "a segment is missing"
            );
            self.set_segments_aside(&bases)?;
            let at = log_start;
            self.recovery.corruption = Some(Damage { at, reason });
            return Ok(Vec::new());
        }
        if let Some(list) = self.walk_and_mend(&bases)? {
            if self.epochs_cover(&list, log_start)? {
                return Ok(list);
            }
            bases = list.iter().map(|segment| segment.base).collect();
        }
        tracing::warn!(
            dir = self.dir.path(),
            epochs = ?self.epochs.entries(),
            "the leader epochs do not fit the log and are learnt from its batches again"
        );
        self.epochs_on_file = LeaderEpochs::new();
        self.epochs = LeaderEpochs::new();
        self.epochs_lost = true;
        let list = self.walk_and_mend(&bases)?;
        Ok(list.expect("there is no file any more that batches could differ from"))
    }

    /// Segments that lie below `start` altogether were deleted once already.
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

/// A file of ours that a newer program wrote: whoever opens the log is told of it, not of a disk.
pub(crate) fn newer<D: Dir>(dir: &D, file: &str, version: u16, known: u16) -> io::Error {
    let file = format!("{}/{file}", dir.path());
    io::Error::other(LogError::NewerVersion {
        file,
        version,
        known,
    })
}

/// Removes what unfinished operations left, and indexes without a log.
fn tidy<D: Dir>(dir: &D) -> io::Result<Vec<Entry>> {
    finish_swaps(dir)?;
    let entries = dir.list()?;
    let logs = bases(&entries);
    let (gone, kept): (Vec<_>, _) = entries.into_iter().partition(|entry| {
        let leftover = LEFTOVERS.iter().any(|ending| entry.name.ends_with(ending));
        let orphan = matches!(parse_name(&entry.name), Some((base, INDEX | TIME_INDEX))
            if logs.binary_search(&base).is_err());
        !entry.is_dir && (leftover || orphan)
    });
    for entry in gone {
        dir.remove(&entry.name)?;
    }
    Ok(kept)
}

/// A compacted segment was whole before it got its ending: it takes the place of the segments that
/// it was made of.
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

/// The base offsets of the segments there are, rising.
fn bases(entries: &[Entry]) -> Vec<Offset> {
    let base = |entry: &Entry| match parse_name(&entry.name) {
        Some((base, LOG)) if !entry.is_dir => Some(base),
        _ => None,
    };
    let mut bases: Vec<Offset> = entries.iter().filter_map(base).collect();
    bases.sort();
    bases
}
