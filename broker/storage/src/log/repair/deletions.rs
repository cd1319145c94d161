//! Keeps a repair of a compacted log from reviving deleted keys and aborted records.
//!
//! Replicas compact independently, so either may have removed a tombstone or transaction marker
//! that the other still needs:
//!
//! - If this log removed one after the range, the records that it applied to are not copied.
//! - If the source removed one within the range, this log first removes the earlier records that the
//!   source has removed.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_protocol::record::{BatchView, RawRecord, Retained, retain, without_records};
use kuorum_protocol::record::{for_each_record, is_filler};
use kuorum_protocol::{Offset, ProducerId, Timestamp};

use super::peer::{Aborted, Offsets, Outline, Peer};
use super::rewrite::Rewrite;
use super::{Peers, RepairError, Replica, Result, locked};

/// The records that must be left out when a range is copied.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// The keys, in Base64, whose later tombstones this log has removed.
    keys: HashSet<String>,
    /// The transactions whose marker or index entry this log has removed.
    transactions: Aborted,
    /// Whether the source may have removed a transaction marker within the range.
    pub(super) may_lack_markers: bool,
}

impl Deletions {
    pub(super) fn apply(&self, batch: &BatchView<'_>, horizon: Timestamp) -> Retained {
        if self.transactions.includes(batch) && !batch.is_control() {
            return Retained::Nothing;
        }
        if self.keys.is_empty() {
            return Retained::Unchanged;
        }
        let is_deleted = |key| self.keys.contains(&key);
        thin_out(batch, horizon, |_, record| {
            let key = record.key.map(|key| BASE64_STANDARD.encode(key));
            !key.is_some_and(is_deleted)
        })
    }
}

/// What the source's compaction has left of one of this log's segments.
#[derive(Debug, Default)]
pub(super) struct Survivors {
    records: Offsets,
    emptied: HashSet<Offset>,
}

impl Survivors {
    fn add(&mut self, outline: Outline) {
        for range in outline.records.0 {
            self.records.push(range);
        }
        self.emptied.extend(outline.emptied);
    }

    fn keeps_header(&self, batch: &BatchView<'_>) -> bool {
        let mut offsets = (batch.base_offset().0..batch.next_offset().0).map(Offset);
        self.emptied.contains(&batch.base_offset()) || offsets.any(|it| self.records.contains(it))
    }

    pub(super) fn apply(&self, batch: &BatchView<'_>, horizon: Timestamp) -> Retained {
        if batch.is_control() || is_filler(batch) {
            return Retained::Unchanged;
        }
        if !self.keeps_header(batch) {
            return Retained::Nothing;
        }
        match thin_out(batch, horizon, |offset, _| self.records.contains(offset)) {
            Retained::Nothing => Retained::Rewritten(without_records(batch)),
            retained => retained,
        }
    }
}

/// Removes the records that `keeps` rejects. Unlike in a compaction, a batch that loses none gets
/// no delete horizon.
fn thin_out(
    batch: &BatchView<'_>,
    horizon: Timestamp,
    keeps: impl Fn(Offset, &RawRecord<'_>) -> bool,
) -> Retained {
    let mut keeps_all = true;
    let looked = for_each_record(batch, |offset, record| keeps_all &= keeps(offset, record));
    if batch.is_control() || keeps_all || looked.is_err() {
        return Retained::Unchanged;
    }
    retain(batch, horizon, keeps).unwrap_or(Retained::Unchanged)
}

/// Prepares the log for copying `range` from `peer`, and returns what to leave out. Fails if damage
/// at the source may hide a deletion, unless this `is_last_resort`.
pub(super) async fn reconcile<R: Replica, P: Peers>(
    replica: &R,
    peer: &Peer<'_, P>,
    range: Range<Offset>,
    is_last_resort: bool,
) -> Result<Deletions> {
    let (end, incomplete_from) = locked(replica, |log| {
        (log.end_offset(), log.producers().incomplete_from)
    })?;
    let indexed_to = incomplete_from.unwrap_or(end);
    let mut deletions = Deletions::default();
    let mut last_markers: HashMap<ProducerId, Offset> = HashMap::new();
    let mut at = range.start;
    while at < range.end {
        let outline = peer.outline(at..range.end).await?;
        let page = std::mem::replace(&mut at, outline.next)..outline.next;
        deletions.may_lack_markers |= !outline.records.covers(&page);
        last_markers.extend(outline.markers.iter().map(|(offset, id)| (*id, *offset)));
        let indexed = Aborted::of(replica, &page)?;
        for aborted in outline.aborted.0 {
            if aborted.1.end < indexed_to && !indexed.0.contains(&aborted) {
                if aborted.1.start >= peer.holdings.stable {
                    return Err(RepairError::NoSource);
                }
                deletions.transactions.0.push(aborted);
            }
        }
    }
    let mut unknown = peer.holdings.missing.clone();
    unknown.retain(|_| !is_last_resort);
    unknown.push(peer.holdings.stable..end);
    let mut ended = HashSet::new();
    while at < end {
        let outline = peer.outline(at..end).await?;
        let page = std::mem::replace(&mut at, outline.next)..outline.next;
        let own = own_survivors(replica, page.clone())?.records;
        let clip = |it: &Range<Offset>| it.start.max(page.start)..it.end.min(page.end);
        if !unknown.iter().all(|it| own.covers(&clip(it))) {
            return Err(RepairError::NoSource);
        }
        let removed = outline.tombstones.into_iter();
        let removed = removed.filter(|(offset, _)| !own.contains(*offset));
        deletions.keys.extend(removed.map(|(_, key)| key));
        for (marker, id) in outline.markers {
            if ended.insert(id) && !own.contains(marker) {
                let first = last_markers.get(&id).copied().unwrap_or(Offset::ZERO);
                deletions.transactions.0.push((id, first..marker));
            }
        }
    }
    if deletions.may_lack_markers {
        if !peer.holdings.is_whole_to(range.start) {
            return Err(RepairError::NoSource);
        }
        catch_up(replica, peer, range.start).await?;
    }
    Ok(deletions)
}

fn own_survivors(replica: &impl Replica, mut range: Range<Offset>) -> Result<Survivors> {
    let mut survivors = Survivors::default();
    while !range.is_empty() {
        let outline = Outline::of(replica, range.clone())?;
        range.start = outline.next;
        survivors.add(outline);
    }
    Ok(survivors)
}

/// Removes the records below `end` that `peer` has removed. Works oldest first, so that no record
/// outlives its tombstone if this is interrupted.
async fn catch_up<R: Replica, P: Peers>(
    replica: &R,
    peer: &Peer<'_, P>,
    end: Offset,
) -> Result<()> {
    let mut at = locked(replica, |log| log.start_offset())?;
    while at < end {
        let plan = locked(replica, |log| log.plan_rewrite(at))??;
        let until = plan.source.next.min(end);
        let own = own_survivors(replica, at..until)?;
        let mut theirs = Survivors::default();
        theirs.records.push(plan.source.base..at);
        while at < until {
            let outline = peer.outline(at..until).await?;
            at = outline.next;
            theirs.add(outline);
        }
        theirs.records.push(until..plan.source.next);
        let is_kept = |it: &Offset| theirs.emptied.contains(it) || theirs.records.contains(*it);
        let is_caught_up = own.records.0.iter().all(|it| theirs.records.covers(it))
            && own.emptied.iter().all(is_kept);
        if !is_caught_up {
            let rewrite = Rewrite::new(replica, &plan, plan.source.base)?;
            rewrite.keeping_only(theirs).install()?;
        }
    }
    Ok(())
}
