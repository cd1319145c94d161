//! Validation and canonicalization of config values.
//!
//! Invariant: the typed config structs can parse every value accepted here.

use std::collections::BTreeSet;

use super::error::ConfigError;
use super::key::{ConfigKey, Kind};

/// The maximum number of bytes of a refused value that an error message quotes. The reason comes
/// after the value, so a longer quote could cause the reason to be cut off.
const MAX_QUOTED_BYTES: usize = 200;

/// Returns the stored form of a value: trimmed and in its type's canonical spelling. Accepts the
/// same spellings as Kafka.
pub(super) fn canonical(key: &ConfigKey, value: &str) -> Result<String, ConfigError> {
    let refuse = |why: String| {
        let (quoted, rest) = value.split_at(value.floor_char_boundary(MAX_QUOTED_BYTES));
        let ellipsis = if rest.is_empty() { "" } else { "…" };
        ConfigError::new(
            key.name,
            format!(
                "Invalid value {quoted}{ellipsis} for configuration {}: {why}",
                key.name
            ),
        )
    };
    let canonical = normalize(key.kind, value.trim()).map_err(refuse)?;
    match (key.only_default, key.default_value()) {
        (Some(why), Some(default)) if canonical != default => {
            Err(refuse(format!("only {default:?} is accepted: {why}")))
        }
        _ => Ok(canonical),
    }
}

fn normalize(kind: Kind, value: &str) -> Result<String, String> {
    match kind {
        Kind::Boolean => ["true", "false"]
            .into_iter()
            .find(|word| value.eq_ignore_ascii_case(word))
            .map(str::to_owned)
            .ok_or_else(|| "Expected value to be either true or false".to_owned()),
        Kind::Short { min } => integer(value, min, i64::from(i16::MAX), "SHORT"),
        Kind::Int { min } => integer(value, min, i64::from(i32::MAX), "INT"),
        Kind::Level { min, max, or } => level(value, min, max, or),
        Kind::Long { min } => integer(value, min, i64::MAX, "LONG"),
        Kind::Double { min, max } => match value.parse::<f64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(format!("{number:?}")),
            Ok(_) => Err(format!("Value must be between {min} and {max}")),
            Err(_) => Err("Not a number of type DOUBLE".to_owned()),
        },
        Kind::Text | Kind::Password => Ok(value.to_owned()),
        Kind::List => Ok(items(value).collect::<Vec<_>>().join(",")),
        Kind::Choice(words) => match words.contains(&value) {
            true => Ok(value.to_owned()),
            false => Err(format!("String must be one of: {}", words.join(", "))),
        },
        Kind::ListOf(words) => match items(value).find(|item| !words.contains(item)) {
            None => Ok(deduplicate(value)),
            Some(_) => Err(format!("Each item must be one of: {}", words.join(", "))),
        },
        Kind::Replicas if value == "*" => Ok(value.to_owned()),
        Kind::Replicas => match items(value).find(|item| !is_replica(item)) {
            None => Ok(deduplicate(value)),
            Some(item) => Err(format!(
                "{item} is not a replica: the value is either * or a list of partition:broker"
            )),
        },
    }
}

fn deduplicate(value: &str) -> String {
    let mut seen = BTreeSet::new();
    let items = items(value).filter(|item| seen.insert(*item));
    items.collect::<Vec<_>>().join(",")
}

/// Whether an item has the form of `partition:broker`.
fn is_replica(item: &str) -> bool {
    let is_number =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<i32>().is_ok();
    item.split_once(':')
        .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

/// The items of a list, without the space around them.
pub fn items(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn level(value: &str, min: i64, max: i64, or: Option<i64>) -> Result<String, String> {
    match value.parse::<i32>().map(i64::from) {
        Err(_) => Err("Not a number of type INT".to_owned()),
        Ok(number) if (min..=max).contains(&number) || Some(number) == or => Ok(number.to_string()),
        Ok(_) => Err(match or {
            Some(or) => format!("Value must be between {min} and {max}, or {or}"),
            None => format!("Value must be between {min} and {max}"),
        }),
    }
}

fn integer(value: &str, min: i64, max: i64, name: &str) -> Result<String, String> {
    match value.parse::<i64>() {
        Ok(number) if number > max => Err(format!("Not a number of type {name}")),
        Ok(number) if number < min => Err(format!("Value must be at least {min}")),
        Ok(number) => Ok(number.to_string()),
        Err(_) => Err(format!("Not a number of type {name}")),
    }
}
