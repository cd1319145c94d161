//! The argument of `--add-scram`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::providers::{NOT_REPLACED, has_variable};
use crate::credential::{DEFAULT_ITERATIONS, random_salt};
use crate::stray::{self, is_invisible};
use crate::{ConfigError, ScramCredential, ScramMechanism, Secret};

const FIELDS: [&str; 5] = ["name", "password", "salt", "saltedpassword", "iterations"];
const SYNTAX: &str = "expected SCRAM-SHA-256=[name=NAME,password=PASSWORD] or the same with \
    SCRAM-SHA-512; other fields are salt, saltedpassword and iterations; put a value that has a \
    comma in double quotes";

/// Reads `SCRAM-SHA-512=[name=…,password=…]`. Returns the user and the derived credential.
pub fn parse_add_scram(
    text: &str,
) -> Result<(String, ScramMechanism, ScramCredential), ConfigError> {
    parse(text).map_err(|reason| ConfigError::new("--add-scram", reason))
}

/// Returns a warning if the name or the password seems to have a stray character.
pub fn add_scram_warning(text: &str) -> Option<String> {
    let (_, fields) = split(text)?;
    let name = fields.get("name")?;
    ["name", "password"].into_iter().find_map(|key| {
        let problem = stray::describe(fields.get(key)?)?;
        Some(format!("the {key} of user {name:?} {problem}"))
    })
}

fn parse(text: &str) -> Result<(String, ScramMechanism, ScramCredential), String> {
    let (mechanism, fields) = split(text).ok_or(SYNTAX)?;
    if let Some((key, _)) = fields.iter().find(|(_, value)| has_variable(value)) {
        return Err(format!("{key}: {NOT_REPLACED}"));
    }

    let name = fields
        .get("name")
        .filter(|name| !name.is_empty())
        .ok_or("name is required")?;
    let bytes = |key: &str| {
        let decoded = fields
            .get(key)
            .map(|value| BASE64_STANDARD.decode(value).map(Secret::new));
        decoded
            .transpose()
            .map_err(|_| format!("{key} must be base64"))
    };
    let iterations = fields
        .get("iterations")
        .map_or(Ok(DEFAULT_ITERATIONS), |n| n.trim().parse());
    let iterations = iterations.map_err(|_| "iterations must be a number")?;
    let credential = match (
        fields.get("password"),
        bytes("saltedpassword")?,
        bytes("salt")?,
    ) {
        (Some(password), None, salt) => {
            let salt = salt.unwrap_or_else(|| random_salt().into());
            ScramCredential::from_password(
                mechanism,
                &(*password).into(),
                salt.expose(),
                iterations,
            )
        }
        (None, Some(salted), Some(salt)) => ScramCredential::from_salted_password(
            mechanism,
            salt.expose(),
            salted.expose(),
            iterations,
        ),
        _ => return Err("give either password, or saltedpassword with salt".to_owned()),
    };
    Ok((
        (*name).to_owned(),
        mechanism,
        credential.map_err(|error| error.to_string())?,
    ))
}

fn split(text: &str) -> Option<(ScramMechanism, BTreeMap<&str, &str>)> {
    let (mechanism, body) = text.split_once('=')?;
    let mut rest = trim(body).strip_prefix('[')?.strip_suffix(']')?;
    let mut fields = BTreeMap::new();
    while !trim(rest).is_empty() {
        let (key, tail) = rest.split_once('=')?;
        let key = trim(key);
        let mut value;
        if let Some(quoted) = tail.trim_start_matches(is_invisible).strip_prefix('"') {
            (value, rest) = split_quoted(quoted)?;
        } else {
            (value, rest) = tail.split_once(',').unwrap_or((tail, ""));
            if key != "password" {
                value = trim(value);
            }
        }
        if !FIELDS.contains(&key) || fields.insert(key, value).is_some() {
            return None;
        }
    }
    Some((ScramMechanism::from_name(trim(mechanism))?, fields))
}

/// Splits `text` into a quoted value and the fields after it. A value may contain quotes, so the
/// closing one is the first that is followed by a comma or by nothing.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    text.match_indices('"').find_map(|(quote, _)| {
        let rest = match text[quote + 1..].trim_start_matches(is_invisible) {
            "" => "",
            rest => rest.strip_prefix(',')?,
        };
        Some((&text[..quote], rest))
    })
}

fn trim(text: &str) -> &str {
    text.trim_matches(is_invisible)
}
