//! Infers the unit of a Unix timestamp from its magnitude: `date +%s` prints seconds, Kafka uses
//! milliseconds, and other tools use microseconds or nanoseconds.
//!
//! Invariant: the command line and the HTTP API both use this rule.

/// The smallest value that is read as seconds: a time in early 1973. Each unit's range extends from
/// then to the year 5138. Smaller values are read as milliseconds.
pub const SECONDS: i64 = 100_000_000;
/// The lower bound of the milliseconds range: `SECONDS` in milliseconds.
pub const MILLISECONDS: i64 = SECONDS * 1_000;
const MICROSECONDS: i64 = MILLISECONDS * 1_000;
const NANOSECONDS: i64 = MICROSECONDS * 1_000;

/// Converts a Unix timestamp in any of these units to milliseconds.
#[must_use]
pub const fn milliseconds(since_1970: i64) -> i64 {
    match since_1970 {
        SECONDS..MILLISECONDS => since_1970 * 1_000,
        MICROSECONDS..NANOSECONDS => since_1970 / 1_000,
        NANOSECONDS.. => since_1970 / 1_000_000,
        _ => since_1970,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
