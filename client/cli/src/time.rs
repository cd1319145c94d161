//! Parses and formats times: a Unix timestamp in any common unit, `2026-01-31T12:00:00Z`, or an age
//! such as `10m`. Times without a zone are in UTC.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use kuorum_admin_api::moment::{self, MILLISECONDS, SECONDS};

use crate::failure::Failure;

/// The units of durations, each with its length in milliseconds. Kuorum's web page accepts these
/// units too.
const UNITS: [(&str, u128); 8] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("day", 86_400_000),
    ("days", 86_400_000),
];

/// Parses a time into milliseconds since 1970, and refuses a time that is implausibly early or
/// late.
pub(crate) fn parse(text: &str, now_ms: i64) -> Result<i64, Failure> {
    let text = text.trim();
    let moment = match text.parse() {
        // Reject negative numbers, because negative timestamps have special meanings in the Kafka
        // protocol, such as earliest and latest.
        Ok(number @ 0..) => moment::plausible(number, now_ms),
        _ => match with_fraction(text)
            .or_else(|| ago(text, now_ms))
            .or_else(|| date_and_time(text))
        {
            Some(time) if time - now_ms > moment::MAX_AHEAD => {
                Err(format!("{} is more than a year ahead", rfc3339(time)))
            }
            Some(time) => Ok(time),
            None => Err(format!("{text:?} is not a time")),
        },
    };
    let hint = match text.strip_prefix('-') {
        Some(span) if ago(span, now_ms).is_some() => format!("; {span} is that long ago"),
        _ => String::new(),
    };
    moment.map_err(|why| {
        Failure::usage(format!(
            "{why}: give seconds or milliseconds since 1970, 2026-01-31T12:00:00Z, or 10m for ten minutes ago{hint}"
        ))
    })
}

/// Parses a Unix timestamp in seconds that has a fraction, such as `1700000000.25`. Returns the
/// timestamp in milliseconds.
fn with_fraction(text: &str) -> Option<i64> {
    let (seconds, fraction) = text.split_once('.')?;
    let seconds: i64 = seconds
        .parse()
        .ok()
        .filter(|seconds| (SECONDS..MILLISECONDS).contains(seconds))?;
    Some(seconds * 1_000 + thousandths(fraction)?)
}

/// Converts the digits after a decimal point to thousandths.
fn thousandths(digits: &str) -> Option<i64> {
    let is_valid = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then(|| format!("{digits:0<3}")[..3].parse().ok())?
}

/// Formats milliseconds since 1970 as `2026-01-31T12:00:00Z`.
pub(crate) fn rfc3339(ms: i64) -> String {
    format!("{}Z", to_the_second(ms))
}

/// Formats a timestamp as `2026-01-31T12:00:00.000Z`, or as `-` if it is unknown.
pub(crate) fn text(ms: i64) -> String {
    if ms < 0 {
        return "-".to_owned();
    }
    format!("{}.{:03}Z", to_the_second(ms), ms % 1000)
}

/// Formats a duration as `43 s`, or as `120 ms` if it is less than a second.
pub(crate) fn span(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..600_000 => format!("{} s", ms / 1_000),
        600_000..172_800_000 => format!("{} min", ms / 60_000),
        _ => format!("{} days", ms / 86_400_000),
    }
}

fn to_the_second(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) => time.strftime("%Y-%m-%dT%H:%M:%S").to_string(),
        // Fall back to Unix seconds, because a producer may set a timestamp beyond the year 9999.
        Err(_) => ms.div_euclid(1_000).to_string(),
    }
}

fn ago(text: &str, now_ms: i64) -> Option<i64> {
    Some(now_ms.saturating_sub(milliseconds(text)?).max(0))
}

/// Reads a span of time, in milliseconds: `90s`, `10m`, `1.5 h`, `1 d 12 h`.
pub(crate) fn length(text: &str) -> Result<u64, String> {
    let length = milliseconds(text.trim()).map(i64::unsigned_abs);
    length.ok_or_else(|| "give 90s, 10m, 2h, 7d or 1 h 30 min".to_owned())
}

/// Parses a duration such as `1 h 30 min` into milliseconds. The units must go from largest to
/// smallest. Fractions of a millisecond are rounded up.
fn milliseconds(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let (mut rest, mut sum, mut previous) = (text.as_str(), 0_u128, u128::MAX);
    loop {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, after) = after.split_at(
            after
                .find(|letter: char| !letter.is_alphabetic())
                .unwrap_or(after.len()),
        );
        let (_, factor) = UNITS
            .into_iter()
            .find(|(name, factor)| *name == unit && *factor < previous)?;
        let (whole, fraction) = number
            .trim_end()
            .split_once('.')
            .unwrap_or((number.trim_end(), "0"));
        // Accept a comma only as a thousands separator. Otherwise `1,5 d` would be read as 15 days.
        let is_grouped = |(first, others): (&str, &str)| {
            (1..=3).contains(&first.len())
                && !first.starts_with('0')
                && others.split(',').all(|group| group.len() == 3)
        };
        let digits = whole.replace(',', "") + fraction;
        let is_number = !whole.is_empty()
            && !fraction.is_empty()
            && digits.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number || !whole.split_once(',').is_none_or(is_grouped) {
            return None;
        }
        let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        sum = sum.checked_add(
            digits
                .parse::<u128>()
                .ok()?
                .checked_mul(factor)?
                .div_ceil(scale),
        )?;
        (rest, previous) = (after.trim_start(), factor);
        if rest.is_empty() {
            return sum.try_into().ok();
        }
    }
}

/// Parses a date such as `2026-01-31`, optionally with a time, a fraction of a second and a zone.
fn date_and_time(text: &str) -> Option<i64> {
    // Jiff does not accept a space before the offset, which `date` and Git print.
    let text = text
        .replace(" +", "+")
        .replace(" -", "-")
        .replace(" Z", "Z");
    // Add leading zeros, because Jiff does not accept a month, day or hour with one digit.
    let mut padded = String::new();
    let end = text.find(['.', ',', '+']).unwrap_or(text.len());
    for (index, part) in text[..end]
        .split_inclusive(['-', ':', 'T', 't', ' '])
        .enumerate()
    {
        if index < 6 && part.bytes().take_while(u8::is_ascii_digit).count() == 1 {
            padded.push('0');
        }
        padded.push_str(part);
    }
    let text = padded + &text[end..];
    let in_utc = || {
        Offset::UTC
            .to_timestamp(text.parse::<DateTime>().ok()?)
            .ok()
    };
    let has_offset = text
        .get(10..)
        .is_some_and(|time| time.contains(['+', '-', '[']));
    let time = text
        .parse::<Timestamp>()
        .ok()
        .or_else(|| in_utc().filter(|_| !has_offset))?;
    Some(time.as_millisecond()).filter(|ms| *ms >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans() {
        for (ms, expected) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (43_210, "43 s"),
            (600_000, "10 min"),
            (604_800_000, "7 days"),
        ] {
            assert_eq!(span(ms), expected);
        }
    }

    #[test]
    fn durations_are_read_as_the_web_page_reads_them() {
        let cases = include_str!("../../../chaos-tests/page/durations.json");
        for (text, expected) in serde_json::from_str::<Vec<(String, Option<u64>)>>(cases).unwrap() {
            assert_eq!(length(&text).ok(), expected, "{text:?}");
        }
    }

    #[test]
    fn moments_as_text() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_825_601_007, "2000-02-29T12:00:01.007Z"),
            (1_767_225_599_999, "2025-12-31T23:59:59.999Z"),
            (1_767_225_600_000, "2026-01-01T00:00:00.000Z"),
            (-1, "-"),
        ] {
            assert_eq!(text(ms), expected);
        }
    }

    #[test]
    fn moments() {
        let now = 1_798_761_600_000;
        let rows = [
            ("0", Some(0)),
            ("3600", None),
            ("20261229", None),
            ("20261229000000", None),
            ("2062-12-29", None),
            ("1 h 30 min", Some(now - 5_400_000)),
            ("1767225600", Some(1_767_225_600_000)),
            ("1767225600.25", Some(1_767_225_600_250)),
            ("1767225600.1234567", Some(1_767_225_600_123)),
            ("1767225600000", Some(1_767_225_600_000)),
            ("1767225600000000", Some(1_767_225_600_000)),
            ("1767225600000000000", Some(1_767_225_600_000)),
            ("1767225600.", None),
            ("17.5", None),
            ("10m", Some(now - 600_000)),
            ("2d", Some(now - 172_800_000)),
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2000-02-29T12:00:01Z", Some(951_825_601_000)),
            ("2026-01-01T00:00:00Z", Some(1_767_225_600_000)),
            ("2026-01-01", Some(1_767_225_600_000)),
            ("2026-01-01T00:00:00.250Z", Some(1_767_225_600_250)),
            ("2026-01-01 00:00", Some(1_767_225_600_000)),
            ("2026-01-01 01:00:00+01:00", Some(1_767_225_600_000)),
            (
                "2025-12-31T18:30:00,123456789-0530",
                Some(1_767_225_600_123),
            ),
            ("2026-01-01T01:00+01", Some(1_767_225_600_000)),
            ("2026-01-01T00:00:00+1", None),
            ("2026-1-1 0:00", Some(1_767_225_600_000)),
            ("2026-01-01 01:00:00 +0100", Some(1_767_225_600_000)),
            ("2026-01-01T", None),
            ("2026-01-+1", None),
            ("01/02/2026", None),
            ("2026-13-01T00:00:00Z", None),
            ("2026-02-29T00:00:00Z", None),
            ("2026-04-31T00:00:00Z", None),
            ("9223372036854775807-01-01T00:00:00Z", None),
            ("yesterday", None),
            ("", None),
            ("m", None),
            ("-5m", None),
            ("-2", None),
        ];
        for (text, expected) in rows {
            assert_eq!(parse(text, now).ok(), expected, "{text}");
        }
    }

    #[test]
    fn a_moment_is_written_as_it_is_read() {
        for text in [
            "1970-01-01T00:00:00Z",
            "1999-12-31T23:59:59Z",
            "2000-02-29T12:00:00Z",
            "2024-02-29T00:00:01Z",
            "2026-03-01T07:08:09Z",
            "2100-03-01T00:00:00Z",
        ] {
            assert_eq!(rfc3339(date_and_time(text).unwrap()), text);
        }
    }
}
