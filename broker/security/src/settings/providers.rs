//! Kafka's `${provider:[path:]key}` variables.

use std::path::Path;

pub(super) const NOT_REPLACED: &str =
    "a ${…} variable is not replaced here, and would become the secret; give the value itself";

/// A file or environment variable that the config file refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum External<'a> {
    File(&'a Path),
    /// An environment variable.
    Env(&'a str),
}

/// Resolves a config provider variable, given the provider's name, the path and the key. Returns
/// `None` if no such provider is configured.
pub type Provider<'a> = &'a dyn Fn(&str, Option<&str>, &str) -> Result<Option<String>, String>;

/// Replaces each `${provider:[path:]key}` variable in `value`. The substituted text is not searched
/// for further variables. As in Kafka, a variable whose provider is not configured is left
/// unchanged.
///
/// Use this only on values from local files. Applied to a value from a request, it would let a peer
/// read the node's files.
pub fn substitute(value: &str, provider: Provider<'_>) -> Result<String, String> {
    let mut result = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${")
        && let Some((variable, after)) = after.split_once('}')
    {
        let replacement = match variable.split_once(':') {
            Some((name, reference)) => match reference.split_once(':') {
                Some((path, key)) => provider(name, Some(path), key)?,
                None => provider(name, None, reference)?,
            },
            None => None,
        };
        result.push_str(before);
        result.push_str(&replacement.unwrap_or_else(|| format!("${{{variable}}}")));
        rest = after;
    }
    Ok(result + rest)
}

/// Whether `text` contains a `${provider:…}` variable. For Kafka's own providers, one without its
/// closing brace counts too.
pub fn has_variable(text: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || "._- ".contains(c);
    let mut variables = text.split("${").skip(1).filter_map(|it| it.split_once(':'));
    variables.any(|(name, rest)| {
        ["env", "file", "directory"].contains(&name)
            || (name.chars().all(is_name) && rest.contains('}'))
    })
}

/// Refuses a password that consists of a variable. One that merely contains such text passes,
/// because a generated password may.
pub fn check_not_variable(password: &str) -> Result<(), &'static str> {
    let password = password.trim();
    match password.starts_with("${") && password.ends_with('}') && has_variable(password) {
        true => Err(NOT_REPLACED),
        false => Ok(()),
    }
}
