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
