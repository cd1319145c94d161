//! Checks that a lagging mirror has missed no tombstone or marker that the source compacted away.
//!
//! Compaction removes a tombstone or marker only after the records that it applies to. The proof
//! therefore has two steps. The leader lists the tombstones and markers that the source still has,
//! and then checks that the source still has every copied record. If so, nothing that was removed
//! before the listing applies to a copied record, and gaps are harmless as long as every listed
//! offset arrives. Without the list, every fetch would need a comparison of its own.
//!
//! Invariant: a proof holds for one leader of the source, because each replica compacts by itself.

use std::ops::Range;

use kuorum_protocol::record::{BatchError, batches};
use kuorum_protocol::{LeaderEpoch, Offset};

use super::compare::{Unreadable, compare, end_of, entries};
use super::stop::Stop;

/// Listing ends once it has this many offsets. The gaps after that point get another proof.
const MAX_LISTED: usize = 1 << 18;

#[derive(Clone, Debug)]
pub(super) struct Recheck {
    pub(super) source_epoch: LeaderEpoch,
    phase: Phase,
    /// The offsets of the source's tombstones and markers, from the copy's end to `listed_until`.
    listed: Vec<Offset>,
    listed_until: Offset,
}

#[derive(Clone, Debug)]
enum Phase {
    /// `end` is the source's high watermark in its first answer.
    Listing {
        end: Option<Offset>,
    },
    /// `open` has the first offsets of the copy's open transactions that the source has not shown yet.
    Comparing {
        next: Offset,
        open: Vec<Offset>,
    },
    Passed,
}

/// The source's answer to a fetch that is not appended, and what it is compared with.
#[derive(Clone, Copy, Debug)]
pub struct Reread<'a> {
    pub theirs: &'a [u8],
    pub source_start: Offset,
    pub source_end: Offset,
    /// Our batches from the same offset or from our log start, if there are any.
    pub ours: &'a [u8],
    /// The first offsets of our open transactions.
    pub open: &'a [Offset],
}

impl Recheck {
    pub(super) fn new(source_epoch: LeaderEpoch, from: Offset) -> Self {
        Self {
            source_epoch,
            phase: Phase::Listing { end: None },
            listed: Vec::new(),
            listed_until: from,
        }
    }

    /// Returns the offset to fetch from, until the proof is complete.
    pub(super) fn cursor(&self) -> Option<Offset> {
        match self.phase {
            Phase::Listing { .. } => Some(self.listed_until),
            Phase::Comparing { next, .. } => Some(next),
            Phase::Passed => None,
        }
    }

    /// Whether the copy has passed all that the proof covers.
    pub(super) fn is_exhausted(&self, log_end: Offset) -> bool {
        self.listed_until <= log_end
    }

    /// Handles the answer to a fetch from [`Self::cursor`]. `kept` are the offsets that the copy
    /// keeps. Returns why it must stop, if the proof has failed.
    pub(super) fn on_reread(
        &mut self,
        read: &Reread<'_>,
        kept: Range<Offset>,
    ) -> Result<Option<Stop>, Unreadable> {
        match &mut self.phase {
            Phase::Listing { end } => {
                let end = *end.get_or_insert(read.source_end);
                if self.list(read.theirs, end)? {
                    let (next, open) = (kept.start, read.open.to_vec());
                    self.phase = Phase::Comparing { next, open };
                }
            }
            Phase::Comparing { next, open } => {
                let found = compare(read.ours, read.theirs, kept.start.max(*next)..kept.end)?;
                if let from @ Some(_) = found.different {
                    return Ok(Some(Stop::LostRecords {
                        from,
                        end: kept.end,
                    }));
                }
                if let Some(offset) = found.vanished {
                    return Ok(Some(Stop::Vanished { offset }));
                }
                for batch in batches(read.theirs).map_while(Result::ok) {
                    open.retain(|it| *it != batch.base_offset() || !batch.is_transactional());
                }
                *next = found.until;
            }
            Phase::Passed => {}
        }
        let Phase::Comparing { next, open } = &self.phase else {
            return Ok(None);
        };
        let vanished = match *next < kept.end {
            true => Some(*next).filter(|next| *next < read.source_start),
            false => open.first().copied(),
        };
        if vanished.is_none() && *next >= kept.end {
            self.phase = Phase::Passed;
        }
        Ok(vanished.map(|offset| Stop::Vanished { offset }))
    }

    /// Adds the tombstones and markers in `records` to the list. Returns whether it is complete.
    fn list(&mut self, records: &[u8], end: Offset) -> Result<bool, Unreadable> {
        let from = self.listed_until;
        let until = end_of(records).map_or(from, |it| it.max(from));
        self.listed.extend(expiring(records, from..until)?);
        self.listed_until = until;
        // The copy will stop at a batch in an old format.
        let is_old = matches!(batches(records).next(), Some(Err(BatchError::BadMagic(_))));
        Ok(until >= end || is_old || self.listed.len() >= MAX_LISTED)
    }

    /// Whether `records`, whose gaps all lie within `gaps`, may be appended.
    pub(super) fn allows(&self, records: &[u8], gaps: Range<Offset>) -> bool {
        let index = |offset: Offset| self.listed.partition_point(|it| *it < offset);
        let expected = &self.listed[index(gaps.start)..index(gaps.end)];
        self.cursor().is_none()
            && gaps.end <= self.listed_until
            && (expected.is_empty() || expiring(records, gaps).is_ok_and(|it| it == expected))
    }
}

/// Returns the offsets of the tombstones and markers in `range`.
fn expiring(records: &[u8], range: Range<Offset>) -> Result<Vec<Offset>, Unreadable> {
    let mut offsets = Vec::new();
    for entry in entries(records, range) {
        let entry = entry?;
        offsets.extend(entry.expires().then_some(entry.record.offset));
    }
    Ok(offsets)
}
