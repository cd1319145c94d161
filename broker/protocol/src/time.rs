//! Types for the current time. Callers pass these values to code that does no I/O and never reads a
//! clock itself.
//!
//! Invariant: deadlines and session timeouts use the `monotonic` time. The `wall` clock time is
//! only stored, or compared with record timestamps.

use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A reading of the monotonic clock: time since the process (or the simulation) began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub Duration);

/// Milliseconds since 1970, as records carry them.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The wire value for "no timestamp".
    pub const NONE: Self = Self(-1);

    /// Returns `None` if the timestamp is negative. As in Kafka, any negative value means "no
    /// timestamp" and must not be used in comparisons or arithmetic.
    #[must_use]
    pub fn known(self) -> Option<Self> {
        (self.0 >= 0).then_some(self)
    }

    /// Guesses the unit that a producer used by mistake, if the value is implausible as epoch
    /// milliseconds. A date before March 1973 suggests seconds, and one after the year 5000
    /// suggests microseconds or nanoseconds. Returns `None` for other values.
    #[must_use]
    pub fn wrong_unit(self) -> Option<&'static str> {
        match self.0 {
            0..100_000_000_000 => Some("seconds"),
            100_000_000_000_000..100_000_000_000_000_000 => Some("microseconds"),
            100_000_000_000_000_000.. => Some("nanoseconds"),
            _ => None,
        }
    }

    /// Returns the milliseconds since `earlier`; negative if `earlier` is in fact later.
    #[must_use]
    pub fn millis_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time, for deadlines and sessions.
    pub monotonic: Monotonic,
    /// The wall-clock time, for record timestamps.
    pub wall: Timestamp,
}

/// Two wall clocks count as agreeing if they differ by at most this many milliseconds.
pub const MAX_SKEW_MS: u64 = 60_000;

/// Describes a wall clock by the time that it showed at monotonic time zero. This value changes
/// only when the clock is set or drifts. Two clocks can therefore be compared even if they were
/// read at different moments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallOrigin(pub i64);

impl WallOrigin {
    /// Computes the origin of a wall clock from one `reading` of that clock.
    #[must_use]
    pub fn of(reading: Now) -> Self {
        let elapsed = reading.monotonic.0.as_millis() as i64;
        Self(reading.wall.0.saturating_sub(elapsed))
    }

    /// Returns what this clock shows at `monotonic`.
    #[must_use]
    pub fn at(self, monotonic: Monotonic) -> Timestamp {
        Timestamp(self.0.saturating_add(monotonic.0.as_millis() as i64))
    }

    /// Whether the two clocks agree within a minute.
    #[must_use]
    pub fn is_near(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= MAX_SKEW_MS
    }

    /// Returns how many seconds this clock is ahead of `other`, or `None` if they agree within a
    /// minute.
    #[must_use]
    pub fn skew_seconds(self, other: Self) -> Option<i64> {
        (!self.is_near(other)).then(|| self.0.saturating_sub(other.0) / 1000)
    }
}

impl Monotonic {
    /// Returns the time elapsed since `earlier`; zero if `earlier` is in fact later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Monotonic {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(rhs))
    }
}

impl Sub<Duration> for Monotonic {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0.saturating_sub(rhs))
    }
}

impl Add<Duration> for Now {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self {
            monotonic: self.monotonic + rhs,
            wall: Timestamp(self.wall.0 + rhs.as_millis() as i64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_timestamp_says() {
        const SECONDS: i64 = 1_767_225_600;
        let rows = [
            (i64::MIN, None, None),
            (-1, None, None),
            (0, Some(0), Some("seconds")),
            (SECONDS, Some(SECONDS), Some("seconds")),
            (SECONDS * 1_000, Some(SECONDS * 1_000), None),
            (
                SECONDS * 1_000_000,
                Some(SECONDS * 1_000_000),
                Some("microseconds"),
            ),
            (
                SECONDS * 1_000_000_000,
                Some(SECONDS * 1_000_000_000),
                Some("nanoseconds"),
            ),
        ];
        for (millis, known, unit) in rows {
            let time = Timestamp(millis);
            assert_eq!(time.known(), known.map(Timestamp), "{millis}");
            assert_eq!(time.wrong_unit(), unit, "{millis}");
        }
    }
}
