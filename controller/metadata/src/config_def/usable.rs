//! Finds values that are valid for their setting's type, but that Kuorum cannot use.
//!
//! Such a value is refused at runtime. In a file it causes only a warning, so that an upgrade does
//! not keep a node from starting.

use std::collections::BTreeMap;

use kuorum_protocol::wire::MAX_STRING_BYTES;

use super::address::ConnectionOverrides;
use super::error::ConfigError;
use super::value::items;
use crate::mirror::Patterns;

/// Checks a value of the setting `name`, in its canonical form.
pub fn check_usable(name: &str, value: &str) -> Result<(), ConfigError> {
    let checked = match name {
        _ if value.len() > MAX_STRING_BYTES => Err(format!(
            "the value has {} bytes, and Kafka's protocol can carry at most {MAX_STRING_BYTES}",
            value.len()
        )),
        "topic.floor.exempt" => items(value).collect::<Patterns>().check_cost(),
        "max.connections.per.ip.overrides" => value.parse::<ConnectionOverrides>().map(drop),
        _ => Ok(()),
    };
    checked.map_err(|why| ConfigError::new(name, format!("{name}: {why}")))
}

/// Returns a problem for each unusable value that a file gives.
pub(super) fn warnings(given: &BTreeMap<String, String>) -> Vec<ConfigError> {
    given
        .iter()
        .filter_map(|(name, value)| check_usable(name, value).err())
        .collect()
}
