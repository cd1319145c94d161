//! Dates and times in ISO 8601, with as many decimal places as Protobuf's JSON has.

use std::fmt::{self, Display, Formatter};

use jiff::SignedDuration;
use jiff::civil::Date;

pub(crate) const SECOND_NANOS: i64 = 1_000_000_000;
const DAY_SECONDS: i64 = 86_400;

/// Converts days since 1970, within the years 1 to 9999.
pub(crate) fn date(days: i64) -> Option<Date> {
    let since = SignedDuration::from_secs(days.checked_mul(DAY_SECONDS)?);
    let date = Date::constant(1970, 1, 1).checked_add(since).ok()?;
    (date.year() > 0).then_some(date)
}

/// A time of day.
#[derive(Debug)]
pub(crate) struct Time {
    seconds: i64,
    nanos: i64,
}

impl Time {
    pub(crate) fn new(seconds: i64, nanos: i64) -> Option<Self> {
        let is_valid = (0..DAY_SECONDS).contains(&seconds) && (0..SECOND_NANOS).contains(&nanos);
        is_valid.then_some(Self { seconds, nanos })
    }
}

impl Display for Time {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (minutes, second) = (self.seconds / 60, self.seconds % 60);
        let fraction = Fraction(self.nanos);
        write!(
            f,
            "{:02}:{:02}:{second:02}{fraction}",
            minutes / 60,
            minutes % 60
        )
    }
}

/// A date, a time and the suffix for the time zone.
#[derive(Debug)]
pub(crate) struct Timestamp(Date, Time, &'static str);

impl Timestamp {
    pub(crate) fn new(seconds: i64, nanos: i64, zone: &'static str) -> Option<Self> {
        let date = date(seconds.div_euclid(DAY_SECONDS))?;
        let time = Time::new(seconds.rem_euclid(DAY_SECONDS), nanos)?;
        Some(Self(date, time, zone))
    }
}

impl Display for Timestamp {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}T{}{}", self.0, self.1, self.2)
    }
}

/// Nanoseconds as 0, 3, 6 or 9 decimal places.
#[derive(Debug)]
pub(crate) struct Fraction(pub(crate) i64);

impl Display for Fraction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            nanos if nanos % 1_000_000 == 0 => write!(f, ".{:03}", nanos / 1_000_000),
            nanos if nanos % 1000 == 0 => write!(f, ".{:06}", nanos / 1000),
            nanos => write!(f, ".{nanos:09}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_agree_with_jiff() {
        for seconds in (-62_135_596_800..253_400_000_000).step_by(9_999_991) {
            let expected = jiff::Timestamp::from_second(seconds).unwrap();
            let found = Timestamp::new(seconds, 0, "Z").unwrap();
            assert_eq!(found.to_string(), expected.to_string());
        }
    }
}
