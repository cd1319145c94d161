//! The leader's record of one follower's progress, derived from the follower's fetches or, while it
//! streams, from its progress reports.
//!
//! Invariant: only fetches in the current leader epoch count. A new leader epoch or a new
//! incarnation of the follower resets the progress.

use std::time::Duration;

use kuorum_protocol::{BrokerEpoch, Monotonic, Offset};

use crate::leader::FollowerFetch;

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
    last_fetch: Option<Monotonic>,
    target: Option<Target>,
    kept_up: bool,
}

/// An offset for the follower to reach: the leader's log end at the time `at` of an earlier fetch.
/// Once the follower reaches this offset, it counts as having been caught up at `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Target {
    at: Monotonic,
    leader_end: Offset,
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
            target: None,
            kept_up: false,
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
        self.last_fetch
    }

    /// Returns whether the follower's latest fetch showed that it has all the records that the
    /// leader had at the time of an earlier fetch.
    #[must_use]
    pub fn kept_up(&self) -> bool {
        self.kept_up
    }

    /// Returns the last time the follower was caught up.
    #[must_use]
    pub fn last_caught_up(&self) -> Option<Monotonic> {
        self.last_caught_up
    }

    /// Records a fetch, or a streaming follower's progress report. Either one confirms that the
    /// follower has all offsets before `fetch.from`.
    pub(crate) fn on_fetch(&mut self, now: Monotonic, fetch: &FollowerFetch) {
        let (from, leader_end) = (fetch.from, fetch.leader_end);
        if fetch.broker_epoch > self.broker_epoch {
            self.restart(fetch.broker_epoch);
        }
        // Progress reports (which have a `cursor`) and fetches use different connections, so an old
        // report can arrive after a newer fetch. Ignore a report that predates the follower's
        // restart, or that would lower its recorded progress.
        let is_old = fetch.broker_epoch < self.broker_epoch || Some(from) < self.log_end;
        if fetch.cursor.is_some() && is_old {
            return;
        }
        let caught_up = self.caught_up_at(now, from, leader_end);
        self.kept_up = from >= self.target.map_or(leader_end, |target| target.leader_end);
        self.last_caught_up = self.last_caught_up.max(caught_up);
        self.log_end = Some(from);
        self.last_fetch = Some(now);
        if !self.is_target_in_flight(fetch) {
            self.target = Some(Target {
                at: now,
                leader_end,
            });
        }
    }

    /// Returns whether the leader has streamed all records up to the offset in `self.target`, but
    /// the follower has not yet reported them as stored. The caller then leaves `self.target`
    /// unchanged. A streaming follower is always a round trip behind a busy leader, so it would
    /// never reach a target that was reset to the leader's log end at every progress report.
    #[cfg_attr(feature = "mutations", without(StreamingFollowersLeave => false))]
    fn is_target_in_flight(&self, fetch: &FollowerFetch) -> bool {
        let (Some(target), Some(cursor)) = (self.target, fetch.cursor) else {
            return false;
        };
        fetch.from < target.leader_end && target.leader_end <= cursor
    }

    /// Returns when a follower that fetches at offset `from` was last caught up: `now` if `from` has
    /// reached the leader's current log end, or the target's time if `from` has reached the target.
    #[cfg_attr(feature = "mutations", without(
        IdleFollowersLeave if self.log_end == Some(from) => None
    ))]
    fn caught_up_at(&self, now: Monotonic, from: Offset, leader_end: Offset) -> Option<Monotonic> {
        if from >= leader_end {
            return Some(now);
        }
        let reached = self.target.filter(|target| from >= target.leader_end);
        reached.map(|target| target.at)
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
            target: None,
            kept_up: false,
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

    fn fetch(broker_epoch: i64, from: i64, leader_end: i64) -> FollowerFetch {
        FollowerFetch {
            broker: kuorum_protocol::BrokerId(2),
            broker_epoch: BrokerEpoch(broker_epoch),
            from: Offset(from),
            leader_end: Offset(leader_end),
            cursor: None,
        }
    }

    fn report(from: i64, cursor: i64, leader_end: i64) -> FollowerFetch {
        FollowerFetch {
            cursor: Some(Offset(cursor)),
            ..fetch(7, from, leader_end)
        }
    }

    /// The leader appends ten records a second, and the follower reports every second.
    #[test]
    fn a_streaming_follower_is_caught_up_while_it_stores_all_that_the_leader_had() {
        // Columns: the case's name; a function from the leader's log end to the offsets up to which
        // the follower has stored and has been sent records; whether the follower counts as caught
        // up.
        type Row = (&'static str, fn(i64) -> (i64, i64), bool);
        let rows: [Row; 5] = [
            ("three seconds away", |end| (end - 30, end), true),
            ("forty seconds away", |end| (end - 400, end), false),
            ("sent everything, stores nothing", |end| (0, end), false),
            ("at half the speed", |end| (end / 2, end), false),
            ("a steady backlog", |end| (end - 50, end - 20), false),
        ];
        for (name, position, expected) in rows {
            let mut progress = FollowerProgress::not_fetched_yet(Some(at(100)));
            for second in 100..200 {
                let leader_end = 10 * second as i64;
                let (from, cursor) = position(leader_end);
                progress.on_fetch(at(second), &report(from, cursor, leader_end));
            }
            let found = progress.is_caught_up(at(200), Offset(2_000), LAG);
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_report_that_a_fetch_has_overtaken_is_ignored() {
        let mut progress = FollowerProgress::not_fetched_yet(None);
        progress.on_fetch(at(1), &fetch(7, 10, 10));
        progress.on_fetch(at(2), &report(8, 10, 10));
        assert_eq!(progress.log_end(), Some(Offset(10)));
        progress.on_fetch(at(3), &fetch(7, 8, 10));
        assert_eq!(progress.log_end(), Some(Offset(8)));
        progress.on_fetch(at(4), &fetch(9, 5, 10));
        progress.on_fetch(at(5), &report(10, 10, 10));
        assert_eq!(progress.log_end(), Some(Offset(5)), "it has restarted");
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
                progress.on_fetch(at(*second), &fetch(7, *from, *leader_end));
            }
            let is = progress.is_caught_up(at(*second), Offset(*end), LAG);
            assert_eq!(is, *expected, "{story}");
        }
    }

    #[test]
    fn a_new_incarnation_starts_over() {
        let mut progress = FollowerProgress::not_fetched_yet(Some(at(0)));
        progress.on_fetch(at(1), &fetch(7, 10, 10));
        assert_eq!(progress.last_caught_up(), Some(at(1)));
        progress.on_fetch(at(2), &fetch(9, 0, 10));
        assert_eq!(progress.last_caught_up(), None);
        assert_eq!(progress.log_end(), Some(Offset(0)));
    }

    #[test]
    fn the_benefit_of_the_doubt_survives_the_first_word() {
        let mut progress = FollowerProgress::not_fetched_yet(Some(at(5)));
        progress.on_fetch(at(6), &fetch(7, 3, 10));
        assert!(progress.is_caught_up(at(35), Offset(10), LAG));
        assert!(!progress.is_caught_up(at(36), Offset(10), LAG));
    }
}
