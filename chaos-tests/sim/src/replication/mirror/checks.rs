//! The properties of a mirror. They compare its committed records and its metadata with everything
//! that the source ever wrote.
//!
//! The replication world's own checkers verify that a mirror never truncates, and that it accepts a
//! local producer whose id the source also used.

use std::collections::BTreeMap;

use kuorum_metadata::mirror::{MirrorOpened, MirrorStop, StopReason, SwitchKind};
use kuorum_protocol::record::{BatchView, EndMarker, RawRecords};
use kuorum_protocol::{Offset, ProducerId};

use super::source::{BatchId, Content, OpenTransactions, Removal, SourcePartition};
use crate::checkers::Violation;

/// Where a batch's CRC begins. The fields before it are its offset, length, leader epoch and format.
const CRC_OFFSET: usize = 17;

pub(super) type Checked = Result<(), Violation>;

pub(super) fn ensure(holds: bool, checker: &'static str, what: impl FnOnce() -> String) -> Checked {
    match holds {
        true => Ok(()),
        false => Err(Violation {
            checker,
            what: what(),
        }),
    }
}

/// The committed part of one mirrored partition.
#[derive(Clone, Debug, Default)]
pub(super) struct VisibleCopy {
    /// The state before each batch, by its offset.
    earlier: Vec<(Offset, Self)>,
    /// The offset after the last copied batch or gap.
    pub(super) end: Offset,
    /// The offset after the first copied batch.
    first_end: Option<Offset>,
    /// The last copied batch.
    last: Option<BatchId>,
    /// The keys whose last record here is not a tombstone, with its offset.
    keys: BTreeMap<u8, Offset>,
    own_retention: bool,
    open: OpenTransactions,
    /// A replica has restarted its log at this offset, and so knows no transaction before it.
    pub(super) restarted_at: Offset,
}

impl VisibleCopy {
    pub(super) fn new(own_retention: bool) -> Self {
        Self {
            own_retention,
            ..Self::default()
        }
    }

    /// Whether the copy deletes `offset` because the source has.
    fn deletes(&self, offset: Offset, source: &SourcePartition) -> bool {
        !self.own_retention && offset < source.deleted_below
    }

    /// `copies-are-exact`: the batch has the offsets and bytes of one that the source wrote.
    pub(super) fn add(&mut self, batch: &BatchView<'_>, source: &SourcePartition) -> Checked {
        let base = batch.base_offset();
        let mut earlier = std::mem::take(&mut self.earlier);
        earlier.push((base, self.clone()));
        self.earlier = earlier;
        let is_same = |form: &[u8]| form[CRC_OFFSET..] == batch.as_bytes()[CRC_OFFSET..];
        // Two markers can have the same bytes. Prefer the one that follows the last copied batch.
        let ids = (0..source.history.len()).filter(|id| {
            let written = &source.history[*id];
            written.base == base && written.forms.iter().any(|form| is_same(form))
        });
        let Some(id) = ids.max_by_key(|id| self.leads_to(Some(*id), source)) else {
            // The mirror's own markers end its transactions when it skips deleted records.
            let is_own = EndMarker::of(batch).is_some_and(|it| !it.committed)
                && self.deletes(base, source)
                && self.open.remove(&batch.producer_id()).is_some();
            return ensure(is_own, "copies-are-exact", || {
                format!("the source never had the batch at offset {base}")
            });
        };
        let written = &source.history[id];
        self.continues_with(written.parent, source)?;
        self.first_end.get_or_insert(batch.next_offset());
        self.last = Some(id);
        written.content.track(base, &mut self.open);
        for record in RawRecords::new(batch.payload(), batch.record_count()).flatten() {
            match (record.key, record.value) {
                (Some(&[key]), Some(_)) => {
                    self.keys.insert(key, base.plus(record.offset_delta.into()))
                }
                (Some(&[key]), None) => self.keys.remove(&key),
                _ => continue,
            };
        }
        Ok(())
    }

    /// Forgets the batches from `end` on.
    pub(super) fn truncate(&mut self, end: Offset) {
        let (mut earlier, end) = (std::mem::take(&mut self.earlier), end.min(self.end));
        while let Some((_, state)) = earlier.pop_if(|(base, _)| *base >= end) {
            *self = state;
        }
        (self.earlier, self.end) = (earlier, end);
    }

    fn leads_to(&self, batch: Option<BatchId>, source: &SourcePartition) -> bool {
        let mut ancestors = source.ancestors(batch);
        self.last.is_none_or(|last| ancestors.any(|id| id == last))
    }

    /// Checks that the copy may go on after `batch`.
    ///
    /// `one-history`: it never continues past records that the source has lost, unless the source
    /// has deleted all that replaced them, which no client can detect.
    ///
    /// `nothing-is-skipped`: it lacks only what was deleted before it began, what it would have
    /// deleted too, and what compaction removed.
    /// A missed tombstone or marker must not concern records that it has.
    fn continues_with(&self, batch: Option<BatchId>, source: &SourcePartition) -> Checked {
        if !self.leads_to(batch, source) {
            // The empty batches after the last copied one stand for no lost record.
            let end = self.last.map_or(self.end, |last| source.history[last].next);
            return ensure(source.deleted_below >= end, "one-history", || {
                format!("the copy goes on at offset {end}, after records that the source has lost")
            });
        }
        for id in source
            .ancestors(batch)
            .take_while(|id| Some(*id) != self.last)
        {
            let skipped = &source.history[id];
            let is_harmless = match (skipped.removed, &skipped.content) {
                (Some(Removal::Expired), Content::Tombstone(key)) => self
                    .keys
                    .get(key)
                    .is_none_or(|it| self.deletes(*it, source)),
                (_, Content::Marker(id, _)) if self.open.contains_key(id) => {
                    self.deletes(skipped.base, source)
                        && self.last_written_by(*id, source) < Some(self.restarted_at)
                }
                (None, _) if self.deletes(skipped.next.plus(-1), source) => true,
                (Some(_), _) => true,
                (None, _) => self.last.is_none() && skipped.next <= source.deleted_below,
            };
            ensure(is_harmless, "nothing-is-skipped", || {
                let (base, content, removed) = (skipped.base, &skipped.content, skipped.removed);
                format!("the copy lacks {content:?} at offset {base}; compaction: {removed:?}")
            })?;
        }
        Ok(())
    }

    /// `stops-or-follows`: once nothing fails, a partition that is not stopped has all of the source.
    pub(super) fn is_complete(&self, source: &SourcePartition) -> Checked {
        let (end, source_end) = (self.end, source.log.end);
        ensure(end == source_end, "stops-or-follows", || {
            format!("the copy ends at {end} and the source at {source_end}")
        })?;
        self.continues_with(source.head, source)
    }

    /// `start-follows`: a complete copy starts where the source does. With its own retention it
    /// keeps its first batch instead.
    pub(super) fn starts_at(&self, start: Option<Offset>, source: &SourcePartition) -> Checked {
        let holds = start.is_some_and(|start| match (self.own_retention, self.first_end) {
            (true, Some(first_end)) => start < first_end,
            (true, None) => true,
            (false, _) => start == source.log.start,
        });
        ensure(holds, "start-follows", || {
            format!(
                "the copy starts at {start:?} and the source at {}",
                source.log.start
            )
        })
    }

    /// `switch-is-reported`: the report names the copy's end and every transaction that was open.
    ///
    /// `promotion-loses-nothing`: after a promotion the copy is complete, and nothing was aborted.
    /// If both sides have deleted all records, the copy may lack the source's later markers.
    pub(super) fn was_opened(
        &self,
        opened: &MirrorOpened,
        kind: SwitchKind,
        source: &SourcePartition,
    ) -> Checked {
        let aborted = opened.aborted.iter();
        let aborted: OpenTransactions = aborted
            .map(|it| (it.producer_id, it.first_offset))
            .collect();
        // A replica that restarts at its leader's log start knows only the records from there on.
        let is_exact = opened.end_offset == self.end
            && aborted.keys().all(|id| self.open.contains_key(id))
            && self.open.iter().all(|(id, first)| match aborted.get(id) {
                Some(reported) => reported == first || *first < source.deleted_below,
                None => self.last_written_by(*id, source) < Some(source.deleted_below),
            });
        ensure(is_exact, "switch-is-reported", || {
            let (end, open) = (self.end, &self.open);
            format!("the copy ends at {end} with {open:?} open, but the report is {opened:?}")
        })?;
        if kind == SwitchKind::Failover {
            return Ok(());
        }
        let checker = "promotion-loses-nothing";
        // As in Kafka, a transaction whose records are all deleted no longer holds the last stable
        // offset back, so it does not block a promotion either.
        let is_empty = source.log.start >= self.end && (!self.own_retention || self.last.is_none());
        let batches = source.ancestors(source.head).map(|id| &source.history[id]);
        let mut lacking = batches.take_while(|it| it.next > self.end);
        if is_empty && lacking.all(|it| matches!(it.content, Content::Marker(..))) {
            return Ok(());
        }
        ensure(aborted.is_empty(), checker, || {
            format!("it aborted {aborted:?}")
        })?;
        self.is_complete(source).map_err(|violation| Violation {
            checker,
            ..violation
        })
    }

    /// `switch-takes-no-offset`: unless a transaction was open, an opened log ends with its copy.
    pub(super) fn takes_no_offset(&self, log_end: Offset) -> Checked {
        let holds = log_end == self.end || !self.open.is_empty();
        ensure(holds, "switch-takes-no-offset", || {
            format!("the copy ends at {} and the log at {log_end}", self.end)
        })
    }

    /// The offset of a transactional producer's last record in the copy.
    fn last_written_by(&self, producer: ProducerId, source: &SourcePartition) -> Option<Offset> {
        let mut batches = source.ancestors(self.last).map(|id| &source.history[id]);
        let last = batches.find(|it| it.content == Content::Transactional(producer));
        last.map(|it| it.base)
    }

    /// `stops-for-a-cause`: the reason that a mirror gives for stopping really occurred.
    pub(super) fn was_stopped(
        &self,
        stop: &MirrorStop,
        source: &SourcePartition,
        was_recreated: bool,
    ) -> Checked {
        let has_happened = match stop.reason {
            // These answer an operator's command.
            StopReason::Comparing | StopReason::Diverged => true,
            StopReason::SourceRecreated => was_recreated,
            // Only Fetch uses the topic id, so other requests may reach a recreated topic.
            StopReason::SourceLostRecords => source.has_lost_records || was_recreated,
            StopReason::SourceRanAhead if self.own_retention => {
                source.log.start > self.end || was_recreated
            }
            // Too few offsets were skipped to abort the open transactions in them.
            StopReason::SourceRanAhead => {
                source.log.start > self.end && source.had_two_transactions(self.end)
            }
            StopReason::TombstonesExpired => {
                source.has_compacted()
                    && offset_in(&stop.detail).is_some_and(|it| source.has_removed(it))
            }
            _ => false,
        };
        ensure(has_happened, "stops-for-a-cause", || {
            format!("{}: {}", stop.reason, stop.detail)
        })
    }

    /// `offsets-stay-within`: no group's offset passes the end of the copy.
    pub(super) fn holds_offset(&self, offset: Offset) -> Checked {
        ensure(offset <= self.end, "offsets-stay-within", || {
            format!(
                "a group gets offset {offset}, and the copy ends at {}",
                self.end
            )
        })
    }
}

/// Returns the offset that a stop's detail names.
fn offset_in(detail: &str) -> Option<Offset> {
    let (_, rest) = detail.split_once("offset ")?;
    rest.split_once(',')?.0.parse().ok().map(Offset)
}
