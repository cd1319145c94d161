//! Finds the prefix that a log has in common with a mirror's source, so that it can follow again.
//!
//! Invariant: every offset of the prefix that both sides still have was compared, record by record,
//! with one leader of the source. Neither topic ids nor leader epochs count as proof.

use std::ops::Range;

use kuorum_metadata::mirror::{CommonPrefix, RejoinKind, RejoinStep, StopReason};
use kuorum_metadata::rpc::mirror::MirrorChange;
use kuorum_protocol::record::batches;
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};

use super::compare::compare;
use super::{MirrorStep, MirrorTicket, MirrorView};

/// The comparison of one partition, under one of our leader epochs.
#[derive(Clone, Debug)]
pub struct Rejoin {
    leader_epoch: LeaderEpoch,
    kind: RejoinKind,
    began: Timestamp,
    scan: Option<Scan>,
    /// What to tell the controllers, if that needs no further comparison.
    outcome: Option<MirrorChange>,
}

/// What one leader of the source has shown so far.
#[derive(Clone, Debug)]
struct Scan {
    source_epoch: LeaderEpoch,
    source: Range<Offset>,
    /// The offsets that are still to be compared.
    left: Range<Offset>,
    difference: Option<Offset>,
    has_same_record: bool,
    /// The source's first batch that reaches the end of the prefix: its leader epoch and its end. An
    /// earlier batch would not do, because its epoch may end within a gap that the prefix includes.
    last_batch: Option<(LeaderEpoch, Offset)>,
}

impl Rejoin {
    #[must_use]
    pub fn new(leader_epoch: LeaderEpoch, kind: RejoinKind, now: Timestamp) -> Self {
        Self {
            leader_epoch,
            kind,
            began: now,
            scan: None,
            outcome: None,
        }
    }

    /// Notes what is left of the log after its truncation, or why it could not be truncated.
    pub fn on_truncated(&mut self, left: Result<CommonPrefix, String>) {
        let joined = |prefix| MirrorChange::Rejoin(RejoinStep::Joined(prefix));
        self.outcome = Some(left.map_or_else(diverged, joined));
    }

    /// Returns the next request for the source's leader of `source_epoch`, or for the controllers.
    #[must_use]
    pub fn next_step(&self, source_epoch: LeaderEpoch, log: &MirrorView) -> MirrorStep {
        if let Some(outcome) = &self.outcome {
            return MirrorStep::Report(outcome.clone());
        }
        let ticket = |offset| MirrorTicket {
            leader_epoch: self.leader_epoch,
            source_epoch,
            offset,
            rereads: true,
        };
        // Retention may have deleted the next records to compare.
        let scan = self.scan.as_ref().filter(|scan| {
            scan.source_epoch == source_epoch
                && (scan.left.is_empty() || scan.left.start >= log.log_start)
        });
        match scan {
            None => MirrorStep::Offsets {
                ticket: ticket(log.log_start),
            },
            Some(scan) if !scan.left.is_empty() => MirrorStep::Fetch {
                offset: scan.left.start,
                ticket: ticket(scan.left.start),
            },
            // The result holds for the other replicas in sync only once they have this log.
            Some(_) if log.unreplicated_bytes > 0 => MirrorStep::Wait,
            Some(scan) => MirrorStep::Report(self.conclude(scan, log)),
        }
    }

    /// Begins the comparison with the answer to [`MirrorStep::Offsets`].
    pub fn on_offsets(&mut self, ticket: &MirrorTicket, source: Range<Offset>, log: &MirrorView) {
        if ticket.leader_epoch != self.leader_epoch {
            return;
        }
        let end = match self.kind {
            RejoinKind::FromStart => Offset::ZERO,
            _ => source.end.min(log.log_end),
        };
        self.scan = Some(Scan {
            source_epoch: ticket.source_epoch,
            left: source.start.max(log.log_start)..end,
            source,
            difference: None,
            has_same_record: false,
            last_batch: None,
        });
    }

    /// Begins again, because the source has deleted the next records to compare.
    pub fn on_out_of_range(&mut self, ticket: &MirrorTicket) {
        if self.position(ticket).is_some() {
            self.scan = None;
        }
    }

    /// Returns the offset from which to read the log for comparison with the answer to `ticket`.
    #[must_use]
    pub fn position(&self, ticket: &MirrorTicket) -> Option<Offset> {
        let scan = self.scan.as_ref().filter(|scan| !scan.left.is_empty())?;
        let is_current = ticket.leader_epoch == self.leader_epoch
            && ticket.source_epoch == scan.source_epoch
            && ticket.offset <= scan.left.start;
        is_current.then_some(scan.left.start)
    }

    /// Compares batches from [`Self::position`] on.
    pub fn on_records(&mut self, ours: &[u8], theirs: &[u8], log: &MirrorView) {
        let Some(scan) = &mut self.scan else {
            return;
        };
        let found = match compare(ours, theirs, scan.left.clone()) {
            Ok(found) => found,
            Err(unreadable) => {
                let detail = format!("the records at offset {} cannot be read", unreadable.0);
                self.outcome = Some(diverged(detail));
                return;
            }
        };
        // A record that we compacted away is needed again if the record that superseded it is
        // truncated.
        let may_lack = log.delete_retention_ms.is_some() && self.kind == RejoinKind::Resume;
        let lacking = found.only_at_source.filter(|_| !may_lack);
        let differences = [scan.difference, found.different, found.only_here, lacking];
        scan.difference = differences.into_iter().flatten().min();
        scan.has_same_record |= found.last_same.is_some();
        let same_until = scan.difference.unwrap_or(found.until);
        for batch in batches(theirs).map_while(Result::ok) {
            if scan.last_batch.is_none_or(|(_, end)| end < same_until) {
                scan.last_batch = Some((batch.leader_epoch(), batch.next_offset()));
            }
        }
        // After a gap from compaction, a later record can still show that the history is shared.
        let is_decided =
            found.different.is_some() || (scan.difference.is_some() && scan.has_same_record);
        scan.left.start = if is_decided {
            scan.left.end
        } else {
            found.until
        };
    }

    /// The comparison shows that no tombstone or marker has expired only for records that the source
    /// still has. If it has deleted some, the copy counts as late, so that its gaps are checked.
    fn complete_as_of(&self, scan: &Scan, log: &MirrorView) -> Timestamp {
        match log.delete_retention_ms {
            Some(retention) if scan.source.start > Offset::ZERO => {
                Timestamp((self.began.0.saturating_sub(retention) - 1).max(0))
            }
            _ => self.began,
        }
    }

    fn conclude(&self, scan: &Scan, log: &MirrorView) -> MirrorChange {
        let end = match self.kind {
            RejoinKind::FromStart => Offset::ZERO,
            _ => scan.common_end(log),
        };
        let prefix = CommonPrefix {
            start: log.log_start.min(end),
            end,
            source_epoch: scan.last_batch.map_or(LeaderEpoch::UNKNOWN, |it| it.0),
            compared_at: self.complete_as_of(scan, log),
        };
        if end == log.log_end {
            return MirrorChange::Rejoin(RejoinStep::Joined(prefix));
        }
        let may_truncate = match self.kind {
            RejoinKind::Resume => false,
            RejoinKind::FailBack => scan.has_same_record,
            RejoinKind::Recopy | RejoinKind::FromStart => true,
        };
        if may_truncate || log.log_start == log.log_end {
            return MirrorChange::Rejoin(RejoinStep::Truncate(prefix));
        }
        let what = match scan.has_same_record {
            true => format!(
                "differs from the source at offset {}",
                end.max(log.log_start)
            ),
            false => "does not begin with a record that the source has".to_owned(),
        };
        diverged(format!(
            "the log {what}; it reaches from {} to {}, and the source from {} to {}",
            log.log_start, log.log_end, scan.source.start, scan.source.end
        ))
    }
}

impl Scan {
    /// Records that the source has deleted count as common only if a later record is.
    #[cfg_attr(feature = "mutations", without(
        MirrorRejoinsUncompared if self.has_same_record => self.left.end
    ))]
    fn common_end(&self, log: &MirrorView) -> Offset {
        let end = self.difference.unwrap_or(self.left.end);
        let is_proven = self.has_same_record || self.source.start <= log.log_start;
        match is_proven && end > log.log_start {
            true => end,
            false => Offset::ZERO,
        }
    }
}

fn diverged(detail: String) -> MirrorChange {
    MirrorChange::Stop {
        reason: StopReason::Diverged,
        detail,
    }
}
