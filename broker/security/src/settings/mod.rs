//! Parses security properties, named as in Kafka's Java client or in librdkafka, into this crate's
//! option structs.

mod add_scram;
mod client;
mod keys;
mod listener;
mod providers;
mod tls;

use std::str::FromStr;

pub use add_scram::parse_add_scram;
pub use client::client_security;
pub use keys::{check_key, is_secret_key, is_security_key};
pub use listener::{listener_security, oauth_options};
pub use providers::{Provider, substitute};
pub use tls::tls_options;

use crate::ConfigError;

/// Returns a setting's value as it was given.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the trimmed value of the setting `key`, or `None` if it is unset or empty.
fn text(get: Lookup<'_>, key: &str) -> Option<String> {
    get(key)
        .map(|value| value.trim().to_owned())
        .filter(|value| !value.is_empty())
}

fn parsed<T: FromStr<Err = String>>(get: Lookup<'_>, key: &str) -> Result<Option<T>, ConfigError> {
    text(get, key)
        .map(|value| value.parse().map_err(|e| ConfigError::new(key, e)))
        .transpose()
}

fn list(get: Lookup<'_>, key: &str) -> Vec<String> {
    let value = get(key).unwrap_or_default();
    value
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Reads the setting `key`, whose value must be one of `words`, ignoring case. Returns the value
/// paired with that word.
fn choice<T: Copy>(
    get: Lookup<'_>,
    key: &str,
    words: &[(&str, T)],
) -> Result<Option<T>, ConfigError> {
    let Some(value) = text(get, key) else {
        return Ok(None);
    };
    match words
        .iter()
        .find(|(word, _)| word.eq_ignore_ascii_case(&value))
    {
        Some((_, meaning)) => Ok(Some(*meaning)),
        None => {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            Err(ConfigError::new(
                key,
                format!("expected one of {}, not {value:?}", words.join(", ")),
            ))
        }
    }
}
