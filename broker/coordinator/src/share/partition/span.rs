//! The states of unfinished records, and the transitions between them.
//!
//! A transition that returns `None` finishes the records.

use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{Monotonic, Offset};

use super::types::{AcquiredRange, Isolation, Ticket};
use crate::share::settings::ShareSettings;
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
    /// The maximum size of a poll that includes one of these records. Set after a delivery of the
    /// records has ended without an acknowledgement.
    pub max_poll: Option<u32>,
    /// The member whose lock on these records expired. That member may still accept the records
    /// until they are delivered again.
    pub late_holder: Option<Arc<str>>,
    /// Whether the latest delivery went to the member that already had the lock. That member may
    /// now have two copies of the records.
    pub repeated: bool,
}

/// The ways in which a delivery can end when the records are neither accepted nor rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The worker released the records explicitly, which shows that they did not crash the worker.
    Released,
    Closed,
    /// The lock expired, or the connection was lost.
    Lost,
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
    /// Whether the lock was granted before this share-partition was loaded. If such a lock expires,
    /// the worker is not at fault, so the delivery does not count as an attempt.
    pub inherited: bool,
}

/// The settings that decide what follows a failed delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailurePolicy {
    limit: DeliveryLimit,
    backoff: Duration,
    backoff_max: Duration,
    writes_letters: bool,
    next_write: Ticket,
}

/// The maximum number of delivery attempts of a record, and whether a record that has used them all
/// blocks the later records with its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DeliveryLimit {
    attempts: i16,
    blocks: bool,
}

impl DeliveryLimit {
    pub fn new(settings: &ShareSettings) -> Self {
        Self {
            attempts: settings.delivery_limit,
            blocks: settings.blocks(),
        }
    }

    /// Whether the current or next delivery of `span` is its last allowed attempt. A record on its
    /// last attempt is delivered alone in a poll, so that a record that crashes its worker cannot
    /// make another record fail (KAFKA-19903).
    pub fn is_last_delivery(self, span: &Span) -> bool {
        span.ended_attempts() >= self.attempts - 1
    }

    /// Whether the records of `span` have reached the delivery limit but are still being
    /// redelivered. This happens when workers keep releasing them.
    pub fn is_retrying(self, span: &Span) -> bool {
        let is_parked = matches!(span.state, State::Blocked(_) | State::LetterDue(..));
        self.blocks && !is_parked && span.ended_attempts() >= self.attempts
    }

    /// If the records of `span` have failed and block the later records with their key, returns the
    /// cause of the failure.
    pub fn blocking_cause(self, span: &Span) -> Option<Cause> {
        match span.state {
            State::Blocked(cause) => Some(cause),
            _ => self.is_retrying(span).then_some(Cause::DeliveryLimit),
        }
    }
}

impl FailurePolicy {
    pub fn new(settings: &ShareSettings, next_write: Ticket) -> Self {
        Self {
            limit: DeliveryLimit::new(settings),
            backoff: settings.retry_backoff,
            backoff_max: settings.retry_backoff_max,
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
            max_poll: None,
            late_holder: None,
            repeated: false,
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

    fn ended_attempts(&self) -> i16 {
        self.attempts - i16::from(self.lock().is_some())
    }

    pub fn is_letter_due(&self) -> bool {
        matches!(self.state, State::LetterDue(..))
    }

    /// Whether `member` may acknowledge the records.
    pub fn is_held_by(&self, member: &str) -> bool {
        self.lock()
            .is_some_and(|lock| lock.connected && &*lock.member == member)
    }

    /// A record's last delivery attempt must reach the application in a poll with no other records.
    /// Returns whether a fetch with this `isolation` meets that requirement for these records.
    pub fn is_isolated_by(&self, isolation: Isolation) -> bool {
        isolation == Isolation::Poll
            || (isolation == Isolation::Response && self.max_poll.is_none())
    }

    /// Whether `member` may accept the records although the member's lock on them has expired.
    pub fn awaits_late_accept(&self, member: &str) -> bool {
        self.late_holder.as_deref() == Some(member) && !self.is_letter_due()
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
        self.late_holder = None;
        self.repeated = self.lock().is_some();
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
    pub fn release(self, ending: Ending, policy: FailurePolicy, at: Monotonic) -> Option<Self> {
        let is_at_limit = self.attempts >= policy.limit.attempts;
        let backoff = match ending {
            // A record that a worker has released is retried even after it reaches the delivery
            // limit. If the workers' database is down, for example, they release every record. The
            // queue must then resume by itself when the outage ends.
            Ending::Released if is_at_limit && policy.limit.blocks && !self.removed => {
                match policy.backoff.is_zero() {
                    true => policy.backoff_max,
                    false => policy.backoff_after(self.attempts),
                }
            }
            _ if is_at_limit => return self.fail(Cause::DeliveryLimit, policy),
            Ending::Closed => Duration::ZERO,
            Ending::Released | Ending::Lost => policy.backoff_after(self.attempts),
        };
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
        if policy.limit.blocks && !self.removed {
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

    /// Handles the removal of these records from the log. They stay tracked while a worker has them
    /// locked, or until they are dead-lettered.
    #[cfg_attr(feature = "mutations", without(ShareRemovalFreesKey if self.lock().is_some() => None))]
    pub fn after_removal(mut self, policy: FailurePolicy) -> Option<Self> {
        self.removed = true;
        if let Some(cause) = policy
            .limit
            .blocking_cause(&self)
            .filter(|_| self.lock().is_none())
        {
            return self.skip(cause, policy);
        }
        (self.lock().is_some() || self.is_letter_due()).then_some(self)
    }

    pub fn with(mut self, state: State) -> Self {
        self.state = state;
        self
    }
}
