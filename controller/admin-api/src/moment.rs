//! Infers the unit of a Unix timestamp from its magnitude: `date +%s` prints seconds, Kafka uses
//! milliseconds, and other tools use microseconds or nanoseconds.
//!
//! Invariant: the command line and the HTTP API both use this rule.

/// The smallest timestamp that is interpreted as seconds since 1970, which is a date in early 1973.
/// Smaller values are interpreted as milliseconds.
///
/// For dates from 1973 to 5138, the values in seconds, milliseconds, microseconds and nanoseconds
/// fall into ranges that do not overlap. A timestamp's unit can therefore be inferred from its
/// size.
pub const SECONDS: i64 = 100_000_000;
/// The start of the range of timestamps that are interpreted as milliseconds: the same instant in
/// 1973 as `SECONDS`.
pub const MILLISECONDS: i64 = SECONDS * 1_000;
const MICROSECONDS: i64 = MILLISECONDS * 1_000;
const NANOSECONDS: i64 = MICROSECONDS * 1_000;

/// Converts a Unix timestamp to milliseconds. Its unit (seconds, milliseconds, microseconds or
/// nanoseconds) is inferred from its magnitude.
#[must_use]
pub const fn milliseconds(since_1970: i64) -> i64 {
    match since_1970 {
        SECONDS..MILLISECONDS => since_1970 * 1_000,
        MICROSECONDS..NANOSECONDS => since_1970 / 1_000,
        NANOSECONDS.. => since_1970 / 1_000_000,
        _ => since_1970,
    }
}

/// The start of the year 2000, in epoch milliseconds. An earlier time is treated as a mistake: the
/// user probably typed a duration, or a date without dashes.
const EARLIEST: i64 = 946_684_800_000;
/// The maximum distance that a time may lie in the future: 366 days, in milliseconds.
pub const MAX_AHEAD: i64 = 366 * 86_400_000;

/// Converts a Unix timestamp like [`milliseconds`], but rejects an implausible time. Use this where
/// the time decides which records are read again, skipped or deleted.
///
/// # Errors
/// If the time is before the year 2000, or more than a year after `now`. A time of 0 is accepted.
pub fn plausible(since_1970: i64, now: i64) -> Result<i64, String> {
    let time = milliseconds(since_1970);
    if time == 0 || (EARLIEST..=now.saturating_add(MAX_AHEAD)).contains(&time) {
        return Ok(time);
    }
    // Dividing by the mean length of a year is exact enough for an error message.
    let year = 1970 + time / 31_556_952_000;
    Err(format!(
        "as a Unix timestamp, {since_1970} is in the year {year}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_without_dashes_and_durations_are_no_timestamps() {
        let now = 1_798_761_600_000;
        for number in [
            3600,
            20_261_229,
            2_026_122_900,
            202_612_290_000,
            20_261_229_000_000,
            -1,
        ] {
            assert!(plausible(number, now).is_err(), "{number}");
        }
        assert_eq!(
            [0, now / 1_000].map(|number| plausible(number, now)),
            [Ok(0), Ok(now)]
        );
    }

    #[test]
    fn the_size_tells_the_unit() {
        let new_year = 1_767_225_600_000;
        for (number, expected) in [
            (0, 0),
            (5_000, 5_000),
            (new_year / 1_000, new_year),
            (new_year, new_year),
            (new_year * 1_000, new_year),
            (new_year * 1_000_000, new_year),
        ] {
            assert_eq!(milliseconds(number), expected, "{number}");
        }
    }
}
