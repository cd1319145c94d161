//! A moment as a number, whose size tells its unit: `date +%s` counts seconds, Kafka milliseconds,
//! others micro- and nanoseconds.
//! Law: one rule for the command line and for HTTP.

/// The first moment of 1973, about, in each unit. Each range reaches to the year 5138; what is less
/// is milliseconds.
pub const SECONDS: i64 = 100_000_000;
/// The same in milliseconds.
pub const MILLISECONDS: i64 = SECONDS * 1_000;
const MICROSECONDS: i64 = MILLISECONDS * 1_000;
const NANOSECONDS: i64 = MICROSECONDS * 1_000;

/// The milliseconds since 1970 that are meant.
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
