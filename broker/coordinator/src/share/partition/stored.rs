//! Loading a share-partition, and collecting its changes into state writes.
//!
//! Invariant: at most one write is in flight, and each has all changes since the one before.

use std::collections::BTreeMap;

use kuorum_protocol::{LeaderEpoch, Now, Offset};

use super::SharePartition;
use super::span::{DeliveryLimit, Lock, Span, State};
use super::truncation::{epochs_to_store, valid_end};
use super::types::{Incidents, LogPosition, Ticket};
use super::window::Window;
use crate::share::settings::ShareSettings;
use crate::share::state::{
    Cause, DeliveryState, Holder, StateRange, StateUpdate, StateVersion, StoredState,
};

#[derive(Debug)]
pub(super) struct Writes {
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    version: StateVersion,
    epoch_starts: Vec<(LeaderEpoch, Offset)>,
    /// The ranges for the next write. They may overlap.
    changed: Vec<(Offset, Offset)>,
    /// Whether the next write replaces the whole state.
    replace: bool,
    issued: Ticket,
    committed: Ticket,
    /// Covers what loading decided, such as the start offset. Every fetch waits for it.
    pub loaded: Ticket,
}

impl Writes {
    pub fn mark_changed(&mut self, first: Offset, last: Offset) {
        match self.changed.last_mut() {
            Some(previous) if previous.1.plus(1) == first => previous.1 = last,
            _ => self.changed.push((first, last)),
        }
    }

    /// Returns the ticket that covers all changes so far.
    pub fn ticket(&self) -> Ticket {
        if self.has_changes() {
            self.next_ticket()
        } else {
            self.issued
        }
    }

    pub fn next_ticket(&self) -> Ticket {
        Ticket(self.issued.0 + 1)
    }

    fn has_changes(&self) -> bool {
        self.replace || !self.changed.is_empty()
    }
}

impl SharePartition {
    /// Continues from the stored state, without what it says about records that were truncated.
    pub fn load(stored: &StoredState, log: LogPosition, settings: ShareSettings, now: Now) -> Self {
        let valid_end = valid_end(stored, &log);
        let latest_epoch = log
            .epoch_starts
            .last()
            .map_or(LeaderEpoch::UNKNOWN, |entry| entry.0);
        let is_new = stored.start_offset < Offset::ZERO;
        let start = if is_new {
            log.initial_offset
        } else {
            stored.start_offset.min(valid_end)
        };
        let replace = start != stored.start_offset
            || stored
                .ranges
                .last()
                .is_some_and(|range| range.last >= valid_end)
            || log
                .epoch_starts
                .iter()
                .all(|entry| entry.0 != stored.data_epoch);
        let mut partition = Self {
            settings,
            window: Window::default(),
            writes: Writes {
                state_epoch: stored.state_epoch,
                leader_epoch: log.leader_epoch,
                version: stored.version,
                epoch_starts: log.epoch_starts,
                changed: Vec::new(),
                replace,
                issued: Ticket(0),
                committed: Ticket(0),
                loaded: Ticket(0),
            },
            log_start: Offset::ZERO,
            latest_epoch,
            data_epoch: if replace {
                latest_epoch
            } else {
                stored.data_epoch
            },
            recheck_from: None,
            letters_from: Offset::ZERO,
            member_limits: BTreeMap::new(),
            retry_polls: 0,
            incidents: Incidents::default(),
        };
        partition
            .window
            .set_limit(DeliveryLimit::new(&partition.settings));
        partition.window.extend_to(start);
        for range in &stored.ranges {
            let first = range.first.max(partition.window.end());
            let last = range.last.min(valid_end.plus(-1));
            if first <= last {
                partition.load_gap(first);
                partition.load_range(Span::new(first, last), range, now);
            }
        }
        partition.discard_letters_if_disabled();
        partition.writes.loaded = partition.writes.ticket();
        partition
    }

    /// Returns the next state write, unless nothing has changed or a write is in flight.
    pub fn take_write(&mut self) -> Option<StateUpdate> {
        if self.writes.issued > self.writes.committed || !self.writes.has_changes() {
            return None;
        }
        self.writes.issued = self.writes.next_ticket();
        let start_offset = self.window.start();
        let replace = std::mem::take(&mut self.writes.replace);
        let mut changed = std::mem::take(&mut self.writes.changed);
        if replace {
            changed = vec![(start_offset, self.window.end().plus(-1))];
        }
        changed.sort_unstable();
        let mut ranges = Vec::new();
        let mut next = start_offset;
        for (first, last) in changed {
            self.describe(first.max(next), last, &mut ranges);
            next = next.max(last.plus(1));
        }
        Some(StateUpdate {
            state_epoch: self.writes.state_epoch,
            leader_epoch: self.writes.leader_epoch,
            version: self.writes.version,
            data_epoch: self.data_epoch,
            epoch_starts: epochs_to_store(&self.writes.epoch_starts, self.data_epoch),
            start_offset,
            ranges,
            replace,
        })
    }

    /// Reports that the write in flight is committed.
    pub fn written(&mut self) {
        debug_assert!(
            self.writes.issued > self.writes.committed,
            "no write is in flight"
        );
        self.writes.committed = self.writes.issued;
        self.writes.version = self.writes.version.next();
    }

    /// Returns the highest ticket whose responses may be sent.
    pub fn committed(&self) -> Ticket {
        self.writes.committed
    }

    /// Returns the version of the stored state after the last committed write.
    pub fn version(&self) -> StateVersion {
        self.writes.version
    }

    /// Offsets in no stored range may never have been delivered (KAFKA-18494).
    #[cfg_attr(feature = "mutations", without(ShareSkipsStoredGaps => ()))]
    fn load_gap(&mut self, end: Offset) {
        let first = self.window.end();
        if first < end {
            self.window.push(Span::new(first, end.plus(-1)));
        }
    }

    fn load_range(&mut self, mut span: Span, range: &StateRange, now: Now) {
        let first = span.first;
        let cause = range.cause.unwrap_or(Cause::DeliveryLimit);
        let holder = self.holder_of(range);
        span.attempts = range.delivery_count.max(0);
        span.deliveries = span.attempts;
        span.state = match (range.state, holder) {
            (DeliveryState::Acknowledged | DeliveryState::Archived, _) => {
                self.window.extend_to(span.last.plus(1));
                return;
            }
            (DeliveryState::Available, _) => State::Available,
            (DeliveryState::Archiving, _) => State::LetterDue(cause, Ticket(0)),
            (DeliveryState::Blocked, _) => State::Blocked(cause),
            // Brokers share no clock, so the lock starts again.
            (DeliveryState::Acquired, Some(holder)) => State::Acquired(Lock {
                connected: false,
                inherited: true,
                ..self.new_lock(&holder.member, now)
            }),
            (DeliveryState::Acquired, None) => {
                self.writes.mark_changed(first, span.last);
                State::Available
            }
        };
        self.window.push(span);
        if let Some(holder) = holder {
            self.window.set_key(first, holder.key_hash);
        }
    }

    #[cfg_attr(feature = "mutations", without(ShareForgetsHolders => None))]
    fn holder_of<'a>(&self, range: &'a StateRange) -> Option<&'a Holder> {
        range.holder.as_ref().filter(|_| self.is_ordered())
    }

    /// Appends the stored form of the offsets from `first` to `last`.
    fn describe(&self, first: Offset, last: Offset, ranges: &mut Vec<StateRange>) {
        // All finished ranges look alike, so that the coordinator can merge them.
        let finished = |first, last| StateRange::new(first, last, DeliveryState::Acknowledged, 0);
        let mut next = first;
        for span in self.window.overlapping(first, last) {
            if next < span.first {
                ranges.push(finished(next, span.first.plus(-1)));
            }
            ranges.push(self.stored_range(span, span.first.max(first), span.last.min(last)));
            next = span.last.plus(1);
        }
        if next <= last {
            ranges.push(finished(next, last));
        }
    }

    fn stored_range(&self, span: &Span, first: Offset, last: Offset) -> StateRange {
        let range = |state| StateRange::new(first, last, state, span.attempts);
        match &span.state {
            State::Available | State::BackingOff(_) => range(DeliveryState::Available),
            State::LetterDue(cause, _) => StateRange {
                cause: Some(*cause),
                ..range(DeliveryState::Archiving)
            },
            State::Blocked(cause) => StateRange {
                cause: Some(*cause),
                ..range(DeliveryState::Blocked)
            },
            State::Acquired(lock) => match self.window.keys().hash(first) {
                Some(key_hash) => StateRange {
                    holder: Some(Holder {
                        member: lock.member.clone(),
                        key_hash,
                    }),
                    ..range(DeliveryState::Acquired)
                },
                // As in Kafka, an unordered group stores a delivery only once it has ended.
                None => StateRange::new(first, last, DeliveryState::Available, span.attempts - 1),
            },
        }
    }
}
