//! Validates a config file against the tables and builds the typed config of a broker or controller.
//!
//! A process uses the keys of its own role, ignores those of the other role, and rejects unknown
//! keys.

use std::collections::BTreeMap;

use super::broker::BrokerConfig;
use super::controller::ControllerConfig;
use super::error::{ConfigError, ConfigErrors};
use super::key::{ConfigKey, KeyDefault, Scope};
use super::keys::{did_you_mean, file_key, file_keys, unknown_key};
use super::properties::RawConfig;
use super::values::Values;

const BROKER: &[Scope] = &[
    Scope::Cluster,
    Scope::Process,
    Scope::Broker,
    Scope::BrokerLive,
];
const CONTROLLER: &[Scope] = &[Scope::Cluster, Scope::Process, Scope::Controller];

impl BrokerConfig {
    /// Validates a raw config and converts it to typed values.
    pub fn load(raw: &RawConfig) -> Result<Self, ConfigErrors> {
        let mut values = validate(raw, BROKER);
        let config = Self::read(&mut values);
        config.check(&mut values);
        values.finish(config)
    }

    /// Returns the cluster-wide values set in this file. They take effect only when set in the
    /// active controller's file.
    pub fn cluster_values(&self) -> BTreeMap<String, String> {
        cluster_values(&self.given)
    }
}

impl ControllerConfig {
    /// Validates a raw config and converts it to typed values.
    pub fn load(raw: &RawConfig) -> Result<Self, ConfigErrors> {
        let mut values = validate(raw, CONTROLLER);
        let config = Self::read(&mut values);
        config.check(&mut values);
        values.finish(config)
    }

    /// Returns the values this controller records in the metadata log when it becomes active.
    pub fn recorded_values(&self) -> BTreeMap<String, String> {
        cluster_values(&self.given)
    }
}

fn cluster_values(given: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut values = given.clone();
    values.retain(|name, _| file_key(name).is_some_and(|key| key.scope == Scope::Cluster));
    values
}

/// Checks each key of a file by itself. Keys outside `scopes` are ignored.
fn validate(raw: &RawConfig, scopes: &[Scope]) -> Values {
    let mut values = Values {
        problems: raw.malformed().to_vec(),
        ..Values::default()
    };
    for (name, value) in raw.iter() {
        match file_key(name) {
            None => values.reject(name, unknown_key(name, did_you_mean(name))),
            Some(key) if scopes.contains(&key.scope) => match file_value(key, value) {
                Ok(value) => drop(values.given.insert(name.to_owned(), value)),
                Err(error) => values.problems.push(error),
            },
            Some(_) => {}
        }
    }
    for key in file_keys().filter(|key| scopes.contains(&key.scope)) {
        let given = values.given.get(key.name).map(String::as_str);
        if let Some(value) = given.or(key.default_value()) {
            values.effective.insert(key.name.into(), value.to_owned());
        } else if key.default == KeyDefault::Required {
            let message = format!("missing key {}: {}", key.name, key.doc);
            values.require(false, &[key.name], message);
        }
    }
    values
}

/// The canonical form of a value in a file. Only optional strings and lists may be empty.
fn file_value(key: &ConfigKey, value: &str) -> Result<String, ConfigError> {
    let (name, canonical) = (key.name, key.canonical(value));
    let advice = match key.default {
        _ if !value.trim().is_empty() => return canonical,
        KeyDefault::Required => key.doc.to_owned(),
        _ if canonical.is_ok() => return canonical,
        KeyDefault::Is(default) => format!("set one, or remove the line to use {default}"),
        KeyDefault::Null => "set one, or remove the line".to_owned(),
    };
    let message = format!("{name} has no value: {advice}");
    Err(ConfigError::new(name, message))
}
