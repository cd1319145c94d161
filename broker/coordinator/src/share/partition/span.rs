//! The states of unfinished records, and the transitions between them.
//!
//! A transition that returns `None` finishes the records.

use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{Monotonic, Offset};

use super::types::{AcquiredRange, Ticket};
use crate::share::settings::{OnFailure, Ordering, ShareSettings};
use crate::share::state::Cause;

/// Consecutive unfinished offsets in the same state. Both ends are included.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub first: Offset,
    pub last: Offset,
    pub state: State,
    /// The deliveries that count towards the limit.
    pub attempts: i16,
    /// All deliveries, as reported to clients.
    pub deliveries: i16,
    /// The range that this span was split from. Unordered groups redeliver it as a unit.
    pub origin: (Offset, Offset),
    /// The log no longer has the records. They remain for their lock or their dead letter.
    pub removed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    BackingOff(Monotonic),
    Acquired(Lock),
    /// The letter waits for the ticket, so that a record with a letter is never delivered again.
    LetterDue(Cause, Ticket),
    Blocked(Cause),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub member: Arc<str>,
    pub until: Monotonic,
    /// False once the holder's session is lost. It must then fetch the record again.
    pub connected: bool,
}

/// The settings that decide what follows a failed delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailurePolicy {
    delivery_limit: i16,
    backoff: Duration,
    backoff_max: Duration,
    blocks: bool,
    writes_letters: bool,
    next_write: Ticket,
}

impl FailurePolicy {
    pub fn new(settings: &ShareSettings, next_write: Ticket) -> Self {
        Self {
            delivery_limit: settings.delivery_limit,
            backoff: settings.retry_backoff,
            backoff_max: settings.retry_backoff_max,
            blocks: settings.ordering == Ordering::Key && settings.on_failure == OnFailure::Block,
            writes_letters: settings.dead_letter_topic.is_some(),
            next_write,
        }
    }

    fn backoff_after(self, attempts: i16) -> Duration {
        let factor = 1_u32 << (attempts.clamp(1, 32) - 1);
        self.backoff.saturating_mul(factor).min(self.backoff_max)
    }
}

impl Span {
    /// Returns available records that have never been delivered.
    pub fn new(first: Offset, last: Offset) -> Self {
        Self {
            first,
            last,
            state: State::Available,
            attempts: 0,
            deliveries: 0,
            origin: (first, last),
            removed: false,
        }
    }

    pub fn count(&self) -> i64 {
        self.last.0 - self.first.0 + 1
    }

    pub fn lock(&self) -> Option<&Lock> {
        match &self.state {
            State::Acquired(lock) => Some(lock),
            _ => None,
        }
    }

    pub fn is_letter_due(&self) -> bool {
        matches!(self.state, State::LetterDue(..))
    }

    /// Whether `member` may acknowledge the records.
    pub fn is_held_by(&self, member: &str) -> bool {
        self.lock()
            .is_some_and(|lock| lock.connected && &*lock.member == member)
    }

    /// Whether `member`, and nobody else, may fetch the records again.
    pub fn is_reserved_for(&self, member: &str) -> bool {
        !self.removed
            && self
                .lock()
                .is_some_and(|lock| !lock.connected && &*lock.member == member)
    }

    /// Locks the records and adds them to `ranges`, extending the last range if possible.
    pub fn acquire(mut self, lock: &Lock, ranges: &mut Vec<AcquiredRange>) -> Self {
        if self.state == State::Available {
            self.attempts = self.attempts.saturating_add(1);
        }
        self.deliveries = self.deliveries.saturating_add(1);
        match ranges.last_mut() {
            Some(range)
                if range.last.plus(1) == self.first && range.delivery_count == self.deliveries =>
            {
                range.last = self.last;
            }
            _ => ranges.push(AcquiredRange {
                first: self.first,
                last: self.last,
                delivery_count: self.deliveries,
            }),
        }
        self.with(State::Acquired(lock.clone()))
    }

    /// Ends a delivery that counts as an attempt.
    pub fn release(self, policy: FailurePolicy, at: Monotonic) -> Option<Self> {
        if self.attempts >= policy.delivery_limit {
            return self.fail(Cause::DeliveryLimit, policy);
        }
        let backoff = policy.backoff_after(self.attempts);
        let state = if backoff.is_zero() {
            State::Available
        } else {
            State::BackingOff(at + backoff)
        };
        (!self.removed).then(|| self.with(state))
    }

    /// Ends a delivery without counting it as an attempt.
    pub fn release_uncounted(mut self) -> Option<Self> {
        self.attempts -= 1;
        (!self.removed).then(|| self.with(State::Available))
    }

    pub fn fail(self, cause: Cause, policy: FailurePolicy) -> Option<Self> {
        if policy.blocks && !self.removed {
            Some(self.with(State::Blocked(cause)))
        } else {
            self.skip(cause, policy)
        }
    }

    pub fn skip(self, cause: Cause, policy: FailurePolicy) -> Option<Self> {
        policy
            .writes_letters
            .then(|| self.with(State::LetterDue(cause, policy.next_write)))
    }

    /// A worker may still be processing a removed record, and a due letter is still owed.
    #[cfg_attr(feature = "mutations", without(ShareRemovalFreesKey if self.lock().is_some() => None))]
    pub fn after_removal(mut self) -> Option<Self> {
        self.removed = true;
        (self.lock().is_some() || self.is_letter_due()).then_some(self)
    }

    pub fn with(mut self, state: State) -> Self {
        self.state = state;
        self
    }
}
