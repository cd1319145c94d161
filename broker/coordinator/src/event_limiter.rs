//! Rate limiting of recurring cluster events, such as rebalances. The cluster retains only a
//! limited number of events, so a noisy source would push out the others.
//!
//! Invariant: the last event before the limit takes effect announces that further ones are
//! suppressed. Otherwise the problem would seem to have stopped.

use std::collections::VecDeque;
use std::time::Duration;

use kuorum_protocol::Timestamp;

/// Maximum events per hour for one group or transactional id.
const EVENTS: usize = 10;
const HOUR_MS: i64 = 60 * 60 * 1_000;

/// Limits how many cluster events one group or transactional id reports. The queue holds the
/// timestamps of the last [`EVENTS`] events that it let through.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventLimiter(VecDeque<Timestamp>);

/// The rate limiter's verdict on whether to report a cluster event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventDecision {
    Event,
    /// Record this event, but suppress the following events for the given duration.
    LastFor(Duration),
    Nothing,
}

impl EventLimiter {
    /// Counts an event that occurs at `now`, and returns whether to record or suppress it.
    pub fn take(&mut self, now: Timestamp) -> EventDecision {
        let is_recent = |at: &Timestamp| (0..HOUR_MS).contains(&now.millis_since(*at));
        self.0.retain(is_recent);
        if self.0.len() == EVENTS {
            return EventDecision::Nothing;
        }
        self.0.push_back(now);
        match self.0.front().filter(|_| self.0.len() == EVENTS) {
            None => EventDecision::Event,
            Some(oldest) => {
                let silence = HOUR_MS - now.millis_since(*oldest);
                EventDecision::LastFor(Duration::from_millis(silence.unsigned_abs()))
            }
        }
    }
}

impl EventDecision {
    /// Returns the message of the cluster event, built by calling `why`, or `None` if the event is
    /// suppressed.
    #[must_use]
    pub fn event(self, why: impl FnOnce() -> String) -> Option<String> {
        match self {
            Self::Event => Some(why()),
            Self::LastFor(silence) => {
                let minutes = silence.as_secs().div_ceil(60);
                let why = why();
                Some(format!(
                    "{why}; further events are suppressed for {minutes} min"
                ))
            }
            Self::Nothing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_never_rests_is_worth_ten_events_an_hour() {
        let mut limiter = EventLimiter::default();
        let mut events = |minutes: std::ops::Range<i64>| {
            let taken = minutes.map(|at| limiter.take(Timestamp(at * 60_000)));
            taken
                .filter(|decision| *decision != EventDecision::Nothing)
                .count()
        };
        assert_eq!(events(0..60), 10);
        assert_eq!(events(60..120), 10);
        assert_eq!(events(300..305), 5);
        assert_eq!(events(0..3), 3, "the clock was set back");
    }
}
