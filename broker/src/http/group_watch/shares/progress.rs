//! Computes a share group's progress from its stored state and its leaders' answers.
//!
//! Invariant: a figure that depends on a missing answer is unknown, never 0.

use kuorum_admin_api::{BlockedRecord, GroupPartition, ShareProgress, ShareSummary};
use kuorum_coordinator::share::settings::ShareSettings;
use kuorum_coordinator::share::state::{Cause, DeliveryState, StoredState};
use kuorum_protocol::{Offset, PartitionIndex, Timestamp};

use super::live::Live;
use crate::http::group_watch::leaders::PartitionOffsets;

/// Maximum number of blocked records listed for a partition.
const MAX_LISTED: usize = 100;

/// A stored state, reduced to what a report needs.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub start: Option<Offset>,
    /// Whether it has locks, blocked keys or letters, which a leader must load to report on.
    pub is_active: bool,
    finished: i64,
    /// The offset after the last finished one.
    finished_end: i64,
    progress: ShareProgress,
}

impl Stored {
    pub fn new(state: &StoredState, settings: &ShareSettings) -> Self {
        let mut stored = Self {
            start: Some(state.start_offset).filter(|it| it.0 >= 0),
            ..Self::default()
        };
        let progress = &mut stored.progress;
        for range in &state.ranges {
            let count = range.last.0 - range.first.0 + 1;
            let retrying = range.is_retrying(settings);
            stored.is_active |=
                retrying || (range.state != DeliveryState::Available && !range.state.is_finished());
            match range.state {
                DeliveryState::Available | DeliveryState::Acquired if !retrying => {}
                DeliveryState::Acknowledged | DeliveryState::Archived => {
                    stored.finished += count;
                    stored.finished_end = range.last.0 + 1;
                }
                DeliveryState::Archiving => progress.pending_dead_letters += count.unsigned_abs(),
                DeliveryState::Available | DeliveryState::Acquired | DeliveryState::Blocked => {
                    progress.retrying_keys += if retrying { count.unsigned_abs() } else { 0 };
                    progress.blocked_keys += count.unsigned_abs();
                    let offsets =
                        (range.first.0..=range.last.0).take(MAX_LISTED - progress.blocked.len());
                    progress.blocked.extend(offsets.map(|offset| BlockedRecord {
                        offset,
                        deliveries: range.delivery_count,
                        rejected: range.cause == Some(Cause::Rejected),
                        retrying,
                        key: None,
                    }));
                }
            }
        }
        stored
    }

    /// Returns the number of unfinished offsets in the log.
    fn lag(&self, log: PartitionOffsets) -> Option<i64> {
        let Some(start) = self.start else {
            // The group may yet start anywhere.
            return (log.start == log.end).then_some(0);
        };
        if start.0.max(self.finished_end) > log.end.0 {
            return None;
        }
        Some((log.end.0 - start.0 - self.finished).min(log.end.0 - log.start.0))
    }
}

pub(super) fn partition(
    topic: &str,
    partition: PartitionIndex,
    stored: Option<Stored>,
    log: Option<PartitionOffsets>,
    live: Option<Live>,
    retention_ms: Option<i64>,
    now: Timestamp,
) -> GroupPartition {
    let start = stored.as_ref().and_then(|it| it.start);
    let lag = stored.as_ref().zip(log).and_then(|(it, log)| it.lag(log));
    let since = log.and_then(|it| it.unread_since).filter(|_| lag > Some(0));
    let age = since.map(|since| now.millis_since(since).max(0));
    let waiting_since = since.and(log).and_then(PartitionOffsets::waiting_since);
    let wait = waiting_since.map(|since| now.millis_since(since).max(0));
    let share = stored.map(|Stored { mut progress, .. }| {
        let failed = progress.blocked_keys + progress.pending_dead_letters;
        let in_flight = live.as_ref().map(|it| it.in_flight);
        let waiting = |(lag, held): (i64, u64)| lag.unsigned_abs().saturating_sub(held + failed);
        let mut live = live.unwrap_or_default();
        for record in &mut progress.blocked {
            record.key = live.blocked_keys.remove(&record.offset);
        }
        ShareProgress {
            expired_locks: live.expired_locks,
            discarded: live.discarded,
            waiting: lag.zip(in_flight).map(waiting),
            in_flight,
            dead_letter_error: live
                .letter_error
                .filter(|_| progress.pending_dead_letters > 0),
            delivery_error: live.delivery_error,
            full_window: live.full_window,
            retention_left_ms: retention_ms
                .zip(age)
                .map(|(limit, age)| (limit - age).max(0)),
            ..progress
        }
    });
    GroupPartition {
        topic: topic.to_owned(),
        partition,
        committed_offset: start.map(|it| it.0),
        log_start_offset: log.map(|it| it.start.0),
        end_offset: log.map(|it| it.end.0),
        lag,
        lag_ms: if lag == Some(0) { Some(0) } else { wait },
        past_end: start.zip(log).is_some_and(|(start, log)| start > log.end),
        share,
        ..GroupPartition::default()
    }
}

pub(super) fn totals(partitions: &[GroupPartition], ordered: bool) -> ShareSummary {
    let known = || partitions.iter().filter_map(|at| at.share.as_ref());
    ShareSummary {
        ordered,
        in_flight: known().filter_map(|it| it.in_flight).sum(),
        blocked_keys: known().map(|it| it.blocked_keys).sum(),
        pending_dead_letters: known().map(|it| it.pending_dead_letters).sum(),
    }
}

/// Explains why the group needs an operator, if it does.
pub(super) fn stuck(partitions: &[GroupPartition]) -> Option<String> {
    let known = || partitions.iter().filter_map(|at| at.share.as_ref());
    let mut reasons = Vec::new();
    match known().map(|it| it.blocked_keys).sum::<u64>() {
        0 => {}
        1 => reasons.push("1 key is blocked".to_owned()),
        keys => reasons.push(format!("{keys} keys are blocked")),
    }
    if let retrying @ 1.. = known().map(|share| share.retrying_keys).sum::<u64>() {
        reasons.push(format!(
            "{retrying} of them will be retried without an operator"
        ));
    }
    if known().any(|it| it.dead_letter_error.is_some()) {
        reasons.push("its dead letters cannot be written".to_owned());
    }
    reasons.extend(known().find_map(|it| it.delivery_error.clone()));
    (!reasons.is_empty()).then(|| reasons.join(", and "))
}

#[cfg(test)]
mod tests {
    use kuorum_coordinator::share::state::StateRange;

    use super::*;

    #[test]
    fn blocked_keys_are_known_even_if_the_lag_is_not() {
        let mut state = StoredState::new(Offset(10));
        for (first, last, delivery) in [
            (10, 159, DeliveryState::Blocked),
            (160, 169, DeliveryState::Acknowledged),
            (175, 176, DeliveryState::Archiving),
        ] {
            state
                .ranges
                .push(StateRange::new(Offset(first), Offset(last), delivery, 1));
        }
        // Each row is the log's offsets, the records in flight, and the expected lag, waiting
        // records and time before retention.
        for (log, held, expected) in [
            (Some(0..200), Some(3), (Some(180), Some(25), Some(400))),
            (Some(0..200), None, (Some(180), None, Some(400))),
            (Some(200..200), Some(0), (Some(0), Some(0), None)),
            // An unclean election has cut off finished records.
            (Some(0..165), Some(0), (None, None, None)),
            (None, None, (None, None, None)),
        ] {
            let log = log.map(|offsets| PartitionOffsets {
                start: Offset(offsets.start),
                end: Offset(offsets.end),
                unread: None,
                unread_since: Some(Timestamp(900)),
                at_time: None,
                may_have_markers: false,
                absent_at: Some(Timestamp(990)),
            });
            let live = held.map(|in_flight| Live {
                in_flight,
                ..Live::default()
            });
            let at = partition(
                "t",
                0,
                Some(Stored::new(&state, &ShareSettings::default())),
                log,
                live,
                Some(500),
                Timestamp(1_000),
            );
            let share = at.share.clone().unwrap();
            assert_eq!(
                (at.lag, share.waiting, share.retention_left_ms),
                expected,
                "{log:?}"
            );
            assert_eq!(
                at.lag_ms,
                at.lag.map(|lag| lag.min(10)),
                "it arrived 10 ms ago"
            );
            assert_eq!(share.blocked.len(), MAX_LISTED);
            assert_eq!(stuck(&[at]).as_deref(), Some("150 keys are blocked"));
        }
    }
}
