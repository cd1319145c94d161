//! Decides which wall clock a broker trusts, and maintains the expiry time. The expiry time is the
//! current time as retention and other expiry checks see it.
//!
//! Invariant: if the wall clock jumps forward, the expiry time follows only after the controllers
//! have confirmed the new time for [`JUMP_DELAY`]. Until then, the expiry time keeps running as if
//! the jump had not happened.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::rpc::presence::ExpiryTime;
use kuorum_protocol::time::WallOrigin;
use kuorum_protocol::{Monotonic, Now};

/// How long an operator has to correct clocks that have jumped ahead, before data expires by the
/// new time.
pub const JUMP_DELAY: Duration = Duration::from_secs(6 * 3600);

/// Returns a wall clock that agrees with a majority of the controllers, if there is one. `voters`
/// is the total number of controllers. This machine's clock, `own`, is tried first, and then each
/// controller's clock.
///
/// If the cluster has only one controller, only `own` is tried. Otherwise an error in that
/// controller's clock would spread to every broker.
#[must_use]
pub fn confirmed(
    own: WallOrigin,
    controllers: &BTreeMap<u64, WallOrigin>,
    voters: usize,
) -> Option<WallOrigin> {
    let others = controllers.values().copied().filter(|_| voters > 1);
    std::iter::once(own).chain(others).find(|candidate| {
        let near = controllers.values().filter(|it| it.is_near(*candidate));
        near.count() > voters / 2
    })
}

/// The clock by which a broker applies retention, compacts, and expires groups' offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryClock {
    origin: WallOrigin,
    /// A pending forward jump: the later wall clock that the controllers have confirmed, and the
    /// monotonic time at which this clock may switch to it.
    next: Option<(WallOrigin, Monotonic)>,
}

impl ExpiryClock {
    /// Creates an expiry clock that shows the same time as the wall clock described by `origin`.
    #[must_use]
    pub fn new(origin: WallOrigin) -> Self {
        Self { origin, next: None }
    }

    /// Returns the expiry clock for a broker that has just started. The broker cannot know whether
    /// the clocks jumped before it started. So it takes the earliest of the times on its own
    /// machine, the controllers and the other brokers.
    ///
    /// If it takes another broker's time, it also takes that broker's deadline for switching to the
    /// later time. Otherwise, brokers that restart in turn could pass the earlier time to each
    /// other forever.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(RestartTrustsOwnClock => Self::new(own)))]
    pub fn at_start(
        own: WallOrigin,
        controllers: &BTreeMap<u64, WallOrigin>,
        brokers: &[Self],
    ) -> Self {
        let machines = controllers.values().copied().chain([own]).map(Self::new);
        let earliest = machines.chain(brokers.iter().copied());
        earliest
            .min_by_key(|clock| clock.origin)
            .unwrap_or(Self::new(own))
    }

    /// Handles a wall-clock time that the controllers have just [`confirmed`]. An earlier or nearly
    /// equal time is adopted immediately, and a later time only after `JUMP_DELAY`.
    #[cfg_attr(feature = "mutations", without(
        ClockJumpExpiresAtOnce => *self = Self::new(confirmed)
    ))]
    pub fn on_confirmed(&mut self, confirmed: WallOrigin, now: Monotonic) {
        // A second forward jump of the clock does not restart the `JUMP_DELAY` wait. If it did, the
        // expiry clock would never catch up on a machine that is suspended every few hours.
        if let Some((next, _)) = self.next.take_if(|(_, due)| *due <= now) {
            self.origin = next;
        }
        if confirmed < self.origin || confirmed.is_near(self.origin) {
            *self = Self::new(confirmed);
        } else {
            let (next, _) = self.next.get_or_insert((confirmed, now + JUMP_DELAY));
            *next = confirmed.min(*next);
        }
    }

    /// Returns what this expiry clock showed at monotonic time zero.
    #[must_use]
    pub fn origin(&self) -> WallOrigin {
        self.origin
    }

    /// Returns the time left until this clock jumps forward to a confirmed time, or `None` if no
    /// jump is pending.
    #[must_use]
    pub fn remaining(&self, now: Monotonic) -> Option<Duration> {
        self.next.map(|(_, due)| due.since(now))
    }

    /// Converts this clock into a report for another broker. The report contains no monotonic
    /// times, because they mean nothing in another process.
    #[must_use]
    pub fn to_report(&self, now: Monotonic) -> ExpiryTime {
        let millis_until = |due: Monotonic| due.since(now).as_millis() as u64;
        ExpiryTime {
            time: self.origin.at(now),
            next: (self.next).map(|(next, due)| (next.at(now), millis_until(due))),
        }
    }

    /// Rebuilds another broker's expiry clock from its `report` (see [`Self::to_report`]).
    /// `monotonic` is the local time at which the report was requested.
    #[must_use]
    pub fn from_report(report: ExpiryTime, monotonic: Monotonic) -> Self {
        let origin = |wall| WallOrigin::of(Now { monotonic, wall });
        let due = |millis| monotonic + Duration::from_millis(millis);
        Self {
            origin: origin(report.time),
            next: (report.next).map(|(next, millis)| (origin(next), due(millis))),
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::Timestamp;

    use super::*;

    /// Returns a clock that is this many seconds ahead.
    fn at(seconds: i64) -> WallOrigin {
        WallOrigin::of(Now {
            monotonic: Monotonic::default(),
            wall: Timestamp(seconds * 1000),
        })
    }

    fn hours(hours: u64) -> Monotonic {
        Monotonic(Duration::from_secs(hours * 3600))
    }

    #[test]
    fn one_wrong_clock_is_never_confirmed() {
        for (case, own, controllers, voters, expected) in [
            ("small differences", 5, vec![0, 9, 20], 3, Some(5)),
            ("a combined node", 900, vec![900, 0, 1], 3, Some(0)),
            ("behind", 0, vec![900, 901], 3, Some(900)),
            ("one controller", 0, vec![900, 1, 2], 3, Some(0)),
            ("no majority", 900, vec![900, 0], 3, None),
            ("a sole controller differs", 0, vec![900], 1, None),
            ("a sole controller agrees", 900, vec![901], 1, Some(900)),
            ("no known voters", 0, vec![], 0, None),
        ] {
            let clocks = (1..).zip(controllers.into_iter().map(at)).collect();
            let found = confirmed(at(own), &clocks, voters);
            assert_eq!(found, expected.map(at), "{case}");
        }
    }

    #[test]
    fn a_later_time_is_taken_after_six_hours() {
        // A step is `(hour, confirmed, expected)`. At `hour`, the controllers confirm a clock that
        // is `confirmed` seconds ahead. The expiry clock should then be `expected` seconds ahead.
        type Step = (u64, i64, i64);
        let rows: [(_, &[Step]); 7] = [
            ("drift", &[(1, 50, 50), (2, 100, 100), (3, 70, 70)]),
            ("a jump", &[(1, 900, 0), (6, 900, 0), (7, 905, 905)]),
            ("back", &[(1, -900, -900), (2, 0, -900), (8, 0, 0)]),
            (
                "a correction ends the wait",
                &[(1, 900, 0), (2, 0, 0), (8, 900, 0), (14, 900, 900)],
            ),
            (
                "a further jump waits too",
                &[(1, 900, 0), (6, 9000, 0), (7, 9000, 900), (13, 9000, 9000)],
            ),
            (
                "a partial correction",
                &[(1, 9000, 0), (2, 900, 0), (7, 9000, 900)],
            ),
            ("corrected at the deadline", &[(1, 900, 0), (9, 0, 0)]),
        ];
        for (case, steps) in rows {
            let mut clock = ExpiryClock::new(at(0));
            for &(hour, confirmed, expected) in steps {
                clock.on_confirmed(at(confirmed), hours(hour));
                assert_eq!(clock.origin(), at(expected), "{case}, hour {hour}");
            }
        }
    }

    #[test]
    fn a_starting_broker_takes_the_earliest_clock() {
        for (case, own, controllers, brokers, expected) in [
            ("most controllers", 0, vec![900, 900, 0], vec![], 0),
            ("its own node too", 900, vec![900, 900, 0], vec![], 0),
            ("the sole controller's node", 900, vec![900], vec![0], 0),
            ("all nodes", 900, vec![900], vec![900], 900),
        ] {
            let controllers = (1..).zip(controllers.into_iter().map(at)).collect();
            let brokers = Vec::from_iter(brokers.into_iter().map(at).map(ExpiryClock::new));
            let mut clock = ExpiryClock::at_start(at(own), &controllers, &brokers);
            clock.on_confirmed(at(900), hours(0));
            assert_eq!(clock.origin(), at(expected), "{case}");
        }
    }

    #[test]
    fn a_restart_does_not_prolong_the_wait() {
        let mut other = ExpiryClock::new(at(0));
        other.on_confirmed(at(900), hours(0));
        // The new process starts five hours later, and its monotonic clock starts at zero.
        let (kept, ahead) = (at(5 * 3600), at(5 * 3600 + 900));
        let other = ExpiryClock::from_report(other.to_report(hours(5)), hours(0));
        let mut clock = ExpiryClock::at_start(ahead, &[(1, ahead)].into(), &[other]);
        for (hour, expected) in [(0, kept), (1, ahead)] {
            clock.on_confirmed(ahead, hours(hour));
            assert_eq!(clock.origin(), expected);
        }
    }
}
