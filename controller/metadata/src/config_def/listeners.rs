//! A broker's listeners.

use super::address::ListenAddress;
use super::key::ConfigKey;
use super::key::Kind::List;
use super::table::keys;
use super::value::items;
use super::values::Values;
use crate::record::Listener;

/// The listener clients use.
pub const CLIENT: &str = "CLIENT";
/// The listener brokers use among themselves.
pub const INTERNAL: &str = "INTERNAL";
const PLAINTEXT: &str = "PLAINTEXT";

pub(super) const KEYS: &[ConfigKey] = keys! { Broker;
    "listeners", List, Required, "Where to listen: `CLIENT://host:port` for clients, `INTERNAL://host:port` for brokers.";
    "advertised.listeners", List, Null, "The addresses that clients and other nodes connect to. Defaults to `listeners`.";
};

pub(super) fn find(
    values: &mut Values,
    listeners: &[(String, ListenAddress)],
    name: &str,
) -> ListenAddress {
    let found = listeners.iter().find(|(listener, _)| listener == name);
    let message = format!("listeners has no {name}; write {name}://host:port");
    values.require(found.is_some(), &["listeners"], message);
    found
        .map(|(_, address)| address.clone())
        .unwrap_or_default()
}

/// Parses a comma-separated list of `NAME://host:port`. Kafka's usual name `PLAINTEXT` is an alias
/// for `CLIENT`.
pub(super) fn listeners(values: &mut Values, key: &'static str) -> Vec<(String, ListenAddress)> {
    let mut listeners: Vec<(String, ListenAddress)> = Vec::new();
    let text = values.text(key).to_owned();
    for item in items(&text) {
        let parsed = item
            .split_once("://")
            .and_then(|(name, address)| Some((name, ListenAddress::parse(address)?)));
        let Some((name, address)) = parsed else {
            values.reject(key, format!("{key}: `{item}` is not NAME://host:port"));
            continue;
        };
        let name = if name == PLAINTEXT { CLIENT } else { name };
        if name != CLIENT && name != INTERNAL {
            let only = format!("only {CLIENT} and {INTERNAL}");
            values.reject(key, format!("{key}: there is no listener {name}, {only}"));
        } else if listeners.iter().any(|(known, _)| known == name) {
            values.reject(key, format!("{key} names {name} twice"));
        } else {
            listeners.push((name.to_owned(), address));
        }
    }
    listeners
}

pub(super) fn advertised(values: &mut Values, bound: &[(String, ListenAddress)]) -> Vec<Listener> {
    let key = "advertised.listeners";
    let mut told = listeners(values, key);
    let is_complete = values.is_valid(key);
    for (name, address) in bound {
        if !told.iter().any(|(known, _)| known == name) {
            told.push((name.clone(), address.clone()));
        }
    }
    for (name, address) in &told {
        if address.is_unspecified() && is_complete {
            let why = "which nobody can connect to";
            let message = format!("{name} would be advertised as {address}, {why}; set {key}");
            values.reject(key, message);
        }
    }
    let told = told.into_iter().map(|(name, address)| Listener {
        name,
        host: address.host,
        port: address.port,
        security_protocol: PLAINTEXT.to_owned(),
    });
    told.collect()
}
