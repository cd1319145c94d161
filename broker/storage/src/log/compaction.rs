//! The log's part in compaction: choosing segments and swapping in the compacted result.

use std::io;
use std::sync::Arc;

use kuorum_protocol::{Offset, Timestamp};

use super::Log;
use super::deleted::keep_linked;
use super::producers::remove_snapshots;
use crate::checkpoint::compacted;
use crate::compaction::plan::{Candidate, DirtyBytes, Plan, plan};
use crate::compaction::transactions::TransactionOutcomes;
use crate::compaction::{Compacted, Compaction, HorizonScan, Rewriting, Source, discard};
use crate::disk::dir::{Dir, DirFile};
use crate::error::{LogError, ignore_missing};
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::horizon::Horizon;
use crate::segment::list::{remove_files, remove_if_present};
use crate::segment::{CLEANED, INDEX, LOG, SWAP, Segment, TIME_INDEX, file_name};

const COMPACT: &str = "compact";

/// On a full disk, a log is compacted once its dirty ratio reaches 1 divided by this number.
const DIRTY_SHARE_WHEN_FULL: u32 = 20;
/// On a full disk, the active segment is rolled for compaction only if it has at least this many
/// bytes. A smaller segment would free too little space.
const MIN_ROLLED_WHEN_FULL: u64 = 1024 * 1024;

impl<D: Dir> Log<D> {
    /// Returns the offset up to which the log is compacted.
    pub fn cleaned(&self) -> Offset {
        self.cleaned
    }

    /// Returns the purge offset: compaction has removed no tombstone or transaction marker at or
    /// above this offset. The records below it are committed.
    pub fn purged(&self) -> Offset {
        self.purged.min(self.end_offset())
    }

    /// Notes that this log is copying batches from another log, in which compaction may have
    /// removed tombstones and transaction markers below `offset`.
    pub fn inherit_purged(&mut self, offset: Offset) {
        self.purged = self.purged.max(offset);
    }

    /// Returns how many bytes of the segments that can be compacted now have not been compacted
    /// before. Returns `None` if the topic is not compacted.
    pub fn dirty_bytes(&self, until: Offset, now: Timestamp) -> Option<DirtyBytes> {
        self.config
            .compact
            .then(|| self.plan(until, now).dirty_bytes)
    }

    fn plan(&self, until: Offset, now: Timestamp) -> Plan {
        let segments = self.segments.iter();
        let candidates: Vec<_> = segments
            .map(|segment| Candidate {
                end: segment.next,
                size: segment.size,
                first: segment.first_time(),
                newest: segment.newest(),
                has_expired: segment.horizon.has_passed(now),
            })
            .collect();
        let until = until.min(self.flushed.end);
        let mut plan = plan(&candidates, &self.config, self.cleaned, until, now);
        // Nothing is appended to a full disk, so the log would never reach
        // `min.cleanable.dirty.ratio`. Use a lower threshold there.
        let share = plan.dirty_bytes.ratio() * f64::from(DIRTY_SHARE_WHEN_FULL);
        plan.is_due |= share >= 1.0 && self.is_disk_full();
        plan
    }

    /// Rolls the active segment so that its records can be compacted, and returns whether it did.
    /// Compaction skips the active segment, and a log without appends would never roll it.
    ///
    /// The segment is rolled in any of these cases:
    /// - Its first record is older than `max.compaction.lag.ms`.
    /// - It holds expired tombstones.
    /// - It is large, and the disk is full.
    ///
    /// # Errors
    /// `Storage`.
    pub fn roll_for_compaction(&mut self, now: Timestamp) -> Result<bool, LogError> {
        if !self.config.compact {
            return Ok(false);
        }
        self.usable()?;
        let active = self.segments.active();
        let is_large = || {
            let share = self.size_bytes() / u64::from(DIRTY_SHARE_WHEN_FULL);
            active.size >= share.max(MIN_ROLLED_WHEN_FULL)
        };
        let is_due = active.first_time().is_some_and(|first| {
            now.millis_since(first) > self.config.max_compaction_lag_ms
                || active.horizon.has_passed(now)
                || (self.is_disk_full() && is_large())
        });
        if is_due {
            let base = active.next;
            self.wall = now;
            self.roll(base).map_err(|cause| self.fail("roll", cause))?;
        }
        Ok(is_due)
    }

    /// Plans a scan of the next segment that may hold tombstones with an unknown delete horizon, as
    /// happens after a restart.
    pub fn plan_horizon_scan(&self) -> Option<HorizonScan<D>> {
        if !self.config.compact || self.usable().is_err() || self.damaged_at().is_some() {
            return None;
        }
        let segment = self.segments.iter().find(|it| it.needs_horizon_scan)?;
        Some(HorizonScan {
            base: segment.base,
            size: segment.size,
            log: Arc::clone(&segment.log),
            history: self.history,
        })
    }

    /// Returns `false` if the segment may have changed since `scan` was planned.
    pub fn is_scan_current(&self, scan: &HorizonScan<D>) -> bool {
        self.usable().is_ok()
            && scan.history == self.history
            && scan.base >= self.segments.first().base
    }

    /// Notes when a segment's tombstones expire, as found by `scan`. Returns `false` if the
    /// segment may have changed during the scan.
    pub fn finish_horizon_scan(&mut self, scan: &HorizonScan<D>, horizon: Horizon) -> bool {
        let is_current = self.is_scan_current(scan);
        if is_current {
            let segment = self.segments.holding_mut(scan.base);
            segment.horizon.merge(horizon);
            segment.needs_horizon_scan = false;
        }
        is_current
    }

    /// Plans a compaction round if there is dirty data or an expired tombstone. Excludes unflushed
    /// records and those at or above `until`.
    pub fn plan_compaction(&self, until: Offset, now: Timestamp) -> Option<Compaction<D>> {
        if !self.config.compact || self.usable().is_err() || self.damaged_at().is_some() {
            return None;
        }
        let plan = self.plan(until, now);
        let mut sources: Vec<_> = self.segments.iter().take(plan.count).collect();
        let has_expired = sources.iter().any(|it| it.horizon.has_passed(now));
        // If expired tombstones in already compacted segments are the only reason to compact,
        // rewrite just those segments instead of the whole log.
        let is_expiry_only = has_expired && !plan.is_due && !plan.has_expired_dirty;
        if is_expiry_only {
            sources.retain(|it| it.horizon.has_passed(now));
        } else if plan.dirty_bytes.bytes == 0 {
            return None;
        }
        let end = self.segments.get(plan.count).base;
        Some(Compaction {
            dir: self.dir.clone(),
            config: self.config.clone(),
            history: self.history,
            epochs: self.epochs.known().clone(),
            outcomes: TransactionOutcomes::new(&self.producers.states),
            aborted: self.aborted.extents(self.segments.first().base, end),
            sources: sources.into_iter().map(Source::of).collect(),
            cleaned: self.cleaned,
            now,
            horizons_from: now,
            dirty: plan.dirty_bytes.ratio(),
            is_due: plan.is_due,
            has_expired,
            is_expiry_only,
            may_remove_tombstones: true,
        })
    }

    /// Plans the [jobs](Self::next_job) that replace the source segments with the compacted one.
    /// Returns `false` if the log has been truncated in the meantime or a source was deleted. The
    /// job then discards the compacted segment.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_install_compacted(&mut self, compacted: Compacted<D>) -> Result<bool, LogError> {
        self.finish_jobs()?;
        let position = self.segments.position_of(&compacted.bases);
        let is_valid = compacted.history == self.history && self.damaged_at().is_none();
        let Some(position) = position.filter(|_| is_valid) else {
            self.defer_cleanup(COMPACT, move |dir| {
                compacted.segment.log.retire();
                discard(dir, compacted.segment.base);
                Ok(())
            });
            return Ok(false);
        };
        let (count, end) = (compacted.bases.len(), compacted.segment.next);
        let sources = self.segments.iter().skip(position).take(count);
        let sources: Vec<_> = sources.flat_map(Segment::files).collect();
        let mut aborted = self.aborted.share_below(end);
        let is_delayed = self.delay_deletion();
        let (removes_markers, purged) = (!compacted.removed_markers.is_empty(), compacted.purged);
        let (is_listed, start) = (self.config.index_checksums, self.start.at);
        let release = self.plan_release(compacted.segment.base..=compacted.bases[count - 1]);
        self.defer(COMPACT, move |dir| {
            release()?;
            for base in compacted.bases.iter().filter(|_| is_delayed) {
                // Link the file instead of renaming it, because the swap below still needs the old
                // name.
                keep_linked(dir, *base);
            }
            // Reads use the old files until the job is applied, after they have lost their names.
            for file in sources {
                file.retire();
            }
            let segment = compacted.swap(dir, &mut aborted)?;
            if is_listed {
                compacted::add(dir, &segment, start)?;
            }
            Ok(move |log: &mut Self| {
                let replaced = (
                    log.segments.replace(position, count, [segment]),
                    log.aborted.replace_below(end, aborted),
                );
                if removes_markers {
                    log.producers.indexes_changed(&log.aborted);
                }
                log.purged = log.purged.max(purged);
                // Invalidate reads planned against the old files.
                log.history += 1;
                // Closing a deleted file frees its blocks, which can wait for the disk.
                log.defer_cleanup(COMPACT, move |_| {
                    drop(replaced);
                    Ok(())
                });
            })
        });
        Ok(true)
    }

    /// Like [`Self::begin_install_compacted`], but also runs the jobs.
    ///
    /// # Errors
    /// `Storage`.
    pub fn install_compacted(&mut self, compacted: Compacted<D>) -> Result<bool, LogError> {
        let is_valid = self.begin_install_compacted(compacted)?;
        self.finish_jobs()?;
        Ok(is_valid)
    }

    /// Advances the offset up to which the log is compacted, once all the segments that a
    /// compaction wrote have been installed. Returns `false` if the log has been truncated in the
    /// meantime.
    pub fn finish_compaction(&mut self, round: &Rewriting<D>) -> bool {
        let is_whole = round.history() == self.history;
        if is_whole {
            self.cleaned = round.until();
        }
        is_whole
    }
}

/// Installs a new segment: durably renames its files from the temporary `suffix` to their final
/// names, and reopens them. The new segment also replaces the later segments whose base offsets are
/// in `others`.
///
/// If the log file of a replaced segment must be kept, `kept` has that segment's base offset and
/// the file's new name.
pub(super) fn swap_files<D: Dir>(
    dir: &D,
    segment: Segment<D>,
    suffix: &str,
    others: &[Offset],
    kept: Option<(Offset, &str)>,
) -> io::Result<Segment<D>> {
    let base = segment.base;
    let name = |extension, ending: &str| format!("{}{ending}", file_name(base, extension));
    compacted::forget(dir, base..segment.next)?;
    // Remove the old indexes first, so that a crash cannot leave them beside the new log file.
    // Recovery would report that mismatch as damage, whereas it simply rebuilds missing indexes.
    remove_if_present(dir, base, &[INDEX, TIME_INDEX])?;
    dir.sync()?;
    let mut from = suffix;
    if !others.is_empty() || kept.is_some() {
        // The replacement takes several steps. First rename the new segment to the `.swap` suffix,
        // so that recovery completes the replacement after a crash. Then remove the old segments in
        // `others` before giving the new segment its final name, or two segments would hold the
        // same offsets.
        dir.rename(&name(LOG, suffix), &name(LOG, SWAP))?;
        dir.sync()?;
        if let Some((old, kept_as)) = kept {
            ignore_missing(dir.rename(&file_name(old, LOG), kept_as))?;
        }
        for other in others {
            remove_files(dir, *other)?;
        }
        dir.sync()?;
        from = SWAP;
    }
    dir.rename(&name(LOG, from), &name(LOG, ""))?;
    // Make the swap durable now. If a power loss undid it but kept a later swap that dropped a
    // tombstone, the deleted key would reappear.
    dir.sync()?;
    for extension in [INDEX, TIME_INDEX] {
        dir.rename(&name(extension, suffix), &name(extension, ""))?;
    }
    segment.renamed(dir)
}

impl<D: Dir> Compacted<D> {
    /// Durably replaces the sources' files with this segment's, and reopens those.
    fn swap(self, dir: &D, aborted: &mut AbortedIndex<D>) -> io::Result<Segment<D>> {
        self.forget_markers(dir, aborted)?;
        swap_files(dir, self.segment, CLEANED, &self.bases[1..], None)
    }

    /// Deletes the removed transaction markers from the aborted transaction index, because a
    /// consumer would otherwise wait for an abort marker that never comes. Also deletes the
    /// producer snapshots up to the last of these markers. Replaying the log from such a snapshot
    /// would never see the markers, and would leave their transactions open.
    fn forget_markers(&self, dir: &D, aborted: &mut AbortedIndex<D>) -> io::Result<()> {
        let Some(last) = self.removed_markers.last() else {
            return Ok(());
        };
        remove_snapshots(dir, |at| at <= *last)?;
        aborted.forget(dir, &self.removed_markers)?;
        dir.sync()
    }
}
