//! The argument of `--add-scram`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::providers::{NOT_REPLACED, has_variable};
use crate::credential::{DEFAULT_ITERATIONS, random_salt};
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

fn parse(text: &str) -> Result<(String, ScramMechanism, ScramCredential), String> {
    let (mechanism, body) = text.split_once('=').ok_or(SYNTAX)?;
    let mechanism = ScramMechanism::from_name(mechanism.trim()).ok_or(SYNTAX)?;
    let body = body
        .trim()
        .strip_prefix('[')
        .and_then(|body| body.strip_suffix(']'));
    let fields = body.and_then(fields).ok_or(SYNTAX)?;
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

fn fields(mut rest: &str) -> Option<BTreeMap<&str, &str>> {
    let mut fields = BTreeMap::new();
    while !rest.is_empty() {
        let (key, tail) = rest.split_once('=')?;
        let value;
        (value, rest) = match tail.strip_prefix('"') {
            Some(quoted) => quoted
                .split_once("\",")
                .or_else(|| Some((quoted.strip_suffix('"')?, "")))?,
            None => tail.split_once(',').unwrap_or((tail, "")),
        };
        if !FIELDS.contains(&key.trim()) || fields.insert(key.trim(), value).is_some() {
            return None;
        }
    }
    Some(fields)
}
