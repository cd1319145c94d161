//! Copies the journal's entries into their segments after a crash.
//!
//! Invariant: replay creates no file, never replaces a valid batch with another, and can be
//! repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Instant;

use kuorum_protocol::TopicId;
use kuorum_protocol::record::BatchView;

use super::files::{Files, open_existing};
use super::format::{BLOCK, Entry, Header};
use super::{JOURNAL, MAX_COMMITS, Renamed};
use crate::disk::dir::{Dir, DirFile};
use crate::parallel::in_parallel;
use crate::partition_metadata::topic_id_of;
use crate::segment::scan::{Scan, Step};
use crate::segment::{LOG, file_name};

/// Fewer segments than this are not worth another thread.
const SEGMENTS_PER_THREAD: usize = 32;

/// Durably applies every valid entry. Returns why others may be missing, if they may. Adds the
/// logs that have entries but are not in `dir` to `absent`.
#[cfg_attr(feature = "mutations", without(JournalNotReplayed => Ok(None)))]
pub(super) fn replay<D: Dir>(
    dir: &D,
    files: &Files<D>,
    kept: &Renamed,
    absent: &mut BTreeSet<(String, TopicId)>,
) -> io::Result<Option<&'static str>> {
    let header = match files.header() {
        None => return Ok(Some("both copies of its header are damaged or missing")),
        Some(header) if !header.has_ring() => return Ok(None),
        Some(header) => header,
    };
    // The time is only logged, so simulations stay deterministic.
    let began = Instant::now();
    let ring = read_ring(dir, header)?;
    let (segments, has_gap) = live_entries(&ring, header);
    let threads = (segments.len() / SEGMENTS_PER_THREAD).min(2 * MAX_COMMITS);
    let mut damage = files.ring_damage(header)?;
    damage = damage.or(has_gap.then_some("a durable frame is damaged"));
    for Entry { log, topic_id, .. } in segments.iter().map(|entries| entries[0]) {
        if !dir.subdirectory(log).exists()? {
            absent.insert((log.to_owned(), topic_id));
        }
    }
    let results = in_parallel(threads, &segments, |entries| {
        // A deleted topic can be restored until its files are removed.
        let log = (entries[0].log.to_owned(), entries[0].topic_id);
        let renamed = kept.get(&log).filter(|_| absent.contains(&log));
        restore(&dir.subdirectory(renamed.unwrap_or(&log.0)), entries)
    });
    for result in results {
        damage = damage.or((!result?).then_some("a log has other records than were journaled"));
    }
    let bytes: usize = segments.iter().flatten().map(|it| it.bytes.len()).sum();
    let (segments, millis) = (segments.len(), began.elapsed().as_millis());
    tracing::info!(
        dir = dir.path(),
        bytes,
        segments,
        millis,
        absent_logs = absent.len(),
        "replayed the journal"
    );
    Ok(damage)
}

/// Reads the whole ring, beginning at its tail. What is missing reads as zeros.
fn read_ring<D: Dir>(dir: &D, header: &Header) -> io::Result<Vec<u8>> {
    let Some(file) = open_existing(dir, JOURNAL)? else {
        return Ok(Vec::new());
    };
    let mut ring = vec![0; header.layout.capacity as usize];
    for (at, part) in header.layout.locate(header.tail, ring.len()) {
        file.read_full_at(&mut ring[part], at)?;
    }
    Ok(ring)
}

/// Returns the entries of each segment that is not released, and whether a frame that was durable
/// is invalid. Any other invalid frame is a write that the crash interrupted.
pub(super) fn live_entries<'a>(ring: &'a [u8], header: &Header) -> (Vec<Vec<Entry<'a>>>, bool) {
    let mut segments = BTreeMap::<u64, Vec<Entry<'a>>>::new();
    let (mut at, mut valid_until, mut durable) = (0, header.tail, header.durable);
    while at < ring.len() {
        let position = header.tail + at as u64;
        let Some(frame) = header.layout.frame(&ring[at..], position) else {
            at += BLOCK;
            continue;
        };
        at += frame.bytes;
        durable = durable.max(frame.durable);
        if position == valid_until {
            valid_until += frame.bytes as u64;
        }
        for entry in frame.entries {
            segments.entry(entry.segment_id).or_default().push(entry);
        }
    }
    for id in &header.released {
        segments.remove(id);
    }
    (segments.into_values().collect(), valid_until < durable)
}

/// Writes and syncs the entries of one segment. Returns `false` if it is not the file that they
/// were written to.
fn restore<D: Dir>(log: &D, entries: &[Entry<'_>]) -> io::Result<bool> {
    let first = entries[0];
    // Retention and topic deletion remove segments without releasing them.
    let Some(file) = open_existing(log, &file_name(first.base, LOG))? else {
        return Ok(true);
    };
    if topic_id_of(log)?.is_some_and(|id| id != first.topic_id) {
        return Ok(false);
    }
    let runs = || entries.chunk_by(|a, b| a.end() == b.position);
    for run in runs() {
        if has_other_batch(&file, run)? {
            return Ok(false);
        }
    }
    for run in runs() {
        // The bytes before this run were never flushed, so the run was not acknowledged either.
        if run[0].position > file.len()? {
            break;
        }
        let parts: Vec<_> = run.iter().map(|entry| entry.bytes).collect();
        write_again(&file, &parts.concat(), run[0].position)?;
    }
    file.sync_data()?;
    Ok(true)
}

/// Writes even the bytes that seem present, since a failed sync leaves them only in the cache.
#[cfg_attr(feature = "mutations", without(JournalTrustsCache if file.len()? > at => Ok(())))]
fn write_again(file: &impl DirFile, bytes: &[u8], at: u64) -> io::Result<()> {
    file.evict_range(at, bytes.len() as u64);
    file.write_at(bytes, at)
}

/// Returns whether `file` has a different valid batch where one of the adjacent entries begins.
fn has_other_batch(file: &impl DirFile, run: &[Entry<'_>]) -> io::Result<bool> {
    let (start, length) = (run[0].position, file.len()?);
    let present = file.read_up_to((run[run.len() - 1].end() - start) as usize, start)?;
    for entry in run.iter().take_while(|entry| entry.position < length) {
        let here = present.get((entry.position - start) as usize..);
        if here.is_some_and(|here| here.starts_with(entry.bytes)) {
            continue;
        }
        let mut scan = Scan::new(file, entry.position, length);
        scan.expect_only(entry.bytes.len() as u64);
        // Compare CRCs, because a torn write can zero the offset of an otherwise valid batch.
        if let (Step::Batch(found), Ok(own)) = (scan.next_batch()?, BatchView::parse(entry.bytes))
            && found.crc() != own.crc()
        {
            return Ok(true);
        }
    }
    Ok(false)
}
