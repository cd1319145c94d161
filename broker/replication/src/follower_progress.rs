//! The leader's record of one follower's progress, derived from its fetch requests.
//!
//! Invariant: only fetches in the current leader epoch count. A new leader epoch or a new
//! incarnation of the follower resets the progress.

use std::time::Duration;

use kuorum_protocol::{BrokerEpoch, Monotonic, Offset};

/// One follower's position in the leader's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    broker_epoch: BrokerEpoch,
    /// The follower's log end offset. With `Flushed` durability this covers only flushed records.
    /// `None` until the follower fetches in this leader epoch.
    log_end: Option<Offset>,
    /// The follower's log start offset. `None` until it fetches in this epoch.
    log_start: Option<Offset>,
    last_caught_up: Option<Monotonic>,
    last_fetch: Option<LastFetch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastFetch {
    at: Monotonic,
    /// The leader's log end when the follower's last fetch was handled, taken before reading any
    /// records.
    leader_end: Offset,
    kept_up: bool,
}

impl FollowerProgress {
    /// Creates the progress of a follower that has not fetched in this leader epoch. For an ISR
    /// member, `in_sync_since` is the time at which it is assumed to have last been caught up. For
    /// other followers it is `None`.
    #[must_use]
    pub fn not_fetched_yet(in_sync_since: Option<Monotonic>) -> Self {
        Self {
            broker_epoch: BrokerEpoch::UNKNOWN,
            log_end: None,
            log_start: None,
            last_caught_up: in_sync_since,
            last_fetch: None,
        }
    }

    /// Returns the follower's newest known broker epoch, or −1 if it has not fetched. The epoch
    /// comes from its fetches, or from its registration if it has restarted since.
    #[must_use]
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch
    }

    /// Returns the follower's log end, if it has reported one in this epoch.
    #[must_use]
    pub fn log_end(&self) -> Option<Offset> {
        self.log_end
    }

    /// Returns the follower's log start offset, if it has reported one in this epoch.
    #[must_use]
    pub fn log_start(&self) -> Option<Offset> {
        self.log_start
    }

    pub(crate) fn begins_at(&mut self, start: Offset) {
        self.log_start = Some(start);
    }

    /// Returns the time of the follower's last fetch.
    #[must_use]
    pub fn last_fetch(&self) -> Option<Monotonic> {
        self.last_fetch.map(|fetch| fetch.at)
    }

    /// Returns whether the follower's last fetch offset had reached the log end that the leader had
    /// at the follower's previous fetch.
    #[must_use]
    pub fn kept_up(&self) -> bool {
        self.last_fetch.is_some_and(|fetch| fetch.kept_up)
    }

    /// Returns the last time the follower was caught up.
    #[must_use]
    pub fn last_caught_up(&self) -> Option<Monotonic> {
        self.last_caught_up
    }

    /// Records a fetch at offset `from`, which confirms that the follower has all earlier offsets.
    /// `leader_end` must be the leader's log end as sampled before reading records for this fetch.
    /// A later sample would let concurrent appends make the follower appear to lag.
    pub(crate) fn on_fetch(
        &mut self,
        now: Monotonic,
        broker_epoch: BrokerEpoch,
        from: Offset,
        leader_end: Offset,
    ) {
        if broker_epoch != self.broker_epoch && broker_epoch > self.broker_epoch {
            self.restart(broker_epoch);
        }
        let caught_up = self.caught_up_at(now, from, leader_end);
        let kept_up = from >= self.last_fetch.map_or(leader_end, |last| last.leader_end);
        self.last_caught_up = self.last_caught_up.max(caught_up);
        self.log_end = Some(from);
        self.last_fetch = Some(LastFetch {
            at: now,
            leader_end,
            kept_up,
        });
    }

    /// Returns when a follower that fetches at offset `from` was last caught up. Returns `now` if
    /// `from` has reached the leader's current log end. Returns the time of the follower's previous
    /// fetch if `from` has reached the log end that the leader had at that time. Returns `None` in
    /// all other cases.
    #[cfg_attr(feature = "mutations", without(
        IdleFollowersLeave if self.log_end == Some(from) => None
    ))]
    fn caught_up_at(&self, now: Monotonic, from: Offset, leader_end: Offset) -> Option<Monotonic> {
        if from >= leader_end {
            return Some(now);
        }
        match self.last_fetch {
            Some(last) if from >= last.leader_end => Some(last.at),
            _ => None,
        }
    }

    /// Resets the follower's progress after its broker has restarted, because it may have lost
    /// records that it reported having before the restart.
    #[cfg_attr(feature = "mutations", without(
        JoinIgnoresBrokerEpoch => self.broker_epoch = broker_epoch
    ))]
    pub(crate) fn restart(&mut self, broker_epoch: BrokerEpoch) {
        let first_heard = self.broker_epoch == BrokerEpoch::UNKNOWN;
        *self = Self {
            broker_epoch,
            log_end: None,
            log_start: None,
            last_caught_up: self.last_caught_up.filter(|_| first_heard),
            last_fetch: None,
        };
    }

    /// Returns whether the follower is at the leader's log end, or was caught up at most `lag` ago.
    #[must_use]
    pub fn is_caught_up(&self, now: Monotonic, leader_end: Offset, lag: Duration) -> bool {
        self.is_at_log_end(leader_end) || self.last_caught_up.is_some_and(|at| now.since(at) <= lag)
    }

    /// Returns whether the follower is at the leader's log end, however old its last fetch is. An
    /// idle partition thus keeps its ISR (KAFKA-7152).
    #[cfg_attr(feature = "mutations", without(IdleFollowersLeave => false))]
    fn is_at_log_end(&self, leader_end: Offset) -> bool {
        self.log_end == Some(leader_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    /// Checks whether a follower counts as caught up. Each row holds a name, the follower's fetches
    /// as (time in seconds, fetch offset, leader's log end), the check as (time in seconds,
    /// leader's log end), and the expected result.
    #[test]
    fn caught_up_rows() {
        type Row = (&'static str, &'static [(u64, i64, i64)], (u64, i64), bool);
        let rows: &[Row] = &[
            ("never fetched", &[], (1, 10), false),
            ("at the end, long idle", &[(1, 10, 10)], (1000, 10), true),
            ("at the end, then silent", &[(1, 10, 10)], (32, 11), false),
            (
                "at the end, silent not too long",
                &[(1, 10, 10)],
                (31, 11),
                true,
            ),
            (
                "behind from the start",
                &[(1, 3, 10), (40, 5, 10)],
                (41, 10),
                false,
            ),
            (
                "always one round behind a busy leader",
                &[(1, 0, 10), (21, 10, 20), (41, 20, 30), (61, 30, 40)],
                (62, 50),
                true,
            ),
            (
                "fetches often and never reaches what was there",
                &[(1, 0, 100), (21, 10, 200), (41, 20, 300), (61, 30, 400)],
                (62, 500),
                false,
            ),
        ];
        for (story, fetches, (second, end), expected) in rows {
            let mut progress = FollowerProgress::not_fetched_yet(None);
            for (second, from, leader_end) in *fetches {
                progress.on_fetch(
                    at(*second),
                    BrokerEpoch(7),
                    Offset(*from),
                    Offset(*leader_end),
                );
            }
            let is = progress.is_caught_up(at(*second), Offset(*end), LAG);
            assert_eq!(is, *expected, "{story}");
        }
    }

    #[test]
    fn a_new_incarnation_starts_over() {
        let mut progress = FollowerProgress::not_fetched_yet(Some(at(0)));
        progress.on_fetch(at(1), BrokerEpoch(7), Offset(10), Offset(10));
        assert_eq!(progress.last_caught_up(), Some(at(1)));
        progress.on_fetch(at(2), BrokerEpoch(9), Offset(0), Offset(10));
        assert_eq!(progress.last_caught_up(), None);
        assert_eq!(progress.log_end(), Some(Offset(0)));
    }

    #[test]
    fn the_benefit_of_the_doubt_survives_the_first_word() {
        let mut progress = FollowerProgress::not_fetched_yet(Some(at(5)));
        progress.on_fetch(at(6), BrokerEpoch(7), Offset(3), Offset(10));
        assert!(progress.is_caught_up(at(35), Offset(10), LAG));
        assert!(!progress.is_caught_up(at(36), Offset(10), LAG));
    }
}
