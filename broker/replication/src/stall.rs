//! Distinguishes a leader whose records reach no follower from a leader whose followers are merely
//! overloaded.

use std::time::Duration;

use kuorum_protocol::Monotonic;

/// The reason why all of a leader's in-sync followers are lagging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LagCause {
    /// Records have waited for `replica.lag.time.max.ms`, and no follower's offset has advanced.
    Stall,
    /// A follower is still receiving records, but too slowly to catch up.
    Overload,
    /// Neither a stall nor an overload is evident yet. A follower can begin to lag before records
    /// have waited for `replica.lag.time.max.ms`.
    Unknown,
}

/// The latest progress of a leader's in-sync followers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StallWatch {
    progressed_at: Monotonic,
    was_lagging: bool,
}

impl StallWatch {
    /// Starts timing how long records wait for the followers. The wait begins with a new leader, or
    /// with an append to a fully replicated log.
    pub(crate) fn waiting_since(now: Monotonic) -> Self {
        Self {
            progressed_at: now,
            was_lagging: false,
        }
    }

    /// Notes that a follower's offset has advanced, and whether it still lags.
    pub(crate) fn advanced(&mut self, is_lagging: bool, now: Monotonic) {
        (self.progressed_at, self.was_lagging) = (now, is_lagging);
    }

    #[cfg_attr(feature = "mutations", without(SlowFollowersDepose => LagCause::Stall))]
    pub(crate) fn cause(&self, lag_time: Duration, now: Monotonic) -> LagCause {
        if now.since(self.progressed_at) >= lag_time {
            LagCause::Stall
        } else if self.was_lagging {
            LagCause::Overload
        } else {
            LagCause::Unknown
        }
    }
}
