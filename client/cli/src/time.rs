//! Parses and formats times: a Unix timestamp in any common unit, `2026-01-31T12:00:00Z`, or an age
//! such as `10m`. Times without a zone are in UTC.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use kuorum_admin_api::moment::{self, MILLISECONDS, SECONDS};

use crate::failure::Failure;

/// Parses a time into milliseconds since 1970.
pub(crate) fn parse(text: &str, now_ms: i64) -> Result<i64, Failure> {
    let text = text.trim();
    let moment = since_1970(text).or_else(|| ago(text, now_ms));
    let hint = match text.strip_prefix('-') {
        Some(span) if ago(span, now_ms).is_some() => format!("; {span} is that long ago"),
        _ => String::new(),
    };
    moment.or_else(|| date_and_time(text)).ok_or_else(|| {
        Failure::usage(format!(
            "{text:?} is not a time: give seconds or milliseconds since 1970, 2026-01-31T12:00:00Z, or 10m for ten minutes ago{hint}"
        ))
    })
}

/// Parses a Unix timestamp, inferring the unit from its magnitude.
fn since_1970(text: &str) -> Option<i64> {
    if let Some((seconds, fraction)) = text.split_once('.') {
        let seconds: i64 = seconds.parse().ok()?;
        let is_seconds = (SECONDS..MILLISECONDS).contains(&seconds);
        return is_seconds.then_some(seconds * 1_000 + thousandths(fraction)?);
    }
    let number: i64 = text.parse().ok()?;
    // Negative timestamps have special meanings in the Kafka protocol, such as earliest and latest.
    (number >= 0).then(|| moment::milliseconds(number))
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
    now_ms.checked_sub(milliseconds(text)?)
}

/// Reads a span of time, in milliseconds: `90s`, `10m`, `2h`, `7d`.
pub(crate) fn length(text: &str) -> Result<u64, String> {
    let length = milliseconds(text.trim()).map(i64::unsigned_abs);
    length.ok_or_else(|| "give 90s, 10m, 2h or 7d".to_owned())
}

fn milliseconds(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit_ms: i64 = match unit {
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    let number: u32 = number.parse().ok()?;
    i64::from(number).checked_mul(unit_ms)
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
        let now = 1_000_000_000_000;
        let rows = [
            ("0", Some(0)),
            ("5000", Some(5_000)),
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
            assert_eq!(rfc3339(parse(text, 0).unwrap()), text);
        }
    }
}
