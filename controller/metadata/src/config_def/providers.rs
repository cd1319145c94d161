//! Config providers (KIP-297): `${file:PATH:KEY}`, `${directory:PATH:FILE}` and `${env:NAME}`.
//!
//! Invariant: these references are resolved only in a local config file, never in values that
//! arrive in a request. Otherwise a client could use them to read the node's files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use kuorum_protocol::text;
pub use kuorum_security::settings::External;
use kuorum_security::{Secret, SecretBytes, settings};

use super::error::{ConfigError, ConfigErrors};
use super::properties::RawConfig;

/// A callback that reads an [`External`]: a file or environment variable that the config file
/// refers to. The caller supplies it, because this crate does no IO.
pub type ReadExternal<'a> = &'a dyn Fn(External<'_>) -> io::Result<Vec<u8>>;

/// The prefix of the keys that declare providers.
pub(super) const PREFIX: &str = "config.providers.";

/// Returns the settings of a client's config file with config provider references such as
/// `${env:NAME}` resolved. Only the keys for which `is_used` returns true are included.
pub fn resolve_providers(
    raw: &RawConfig,
    read: ReadExternal<'_>,
    is_used: impl Fn(&str) -> bool,
) -> Result<RawConfig, ConfigErrors> {
    let mut problems = raw.malformed().to_vec();
    let providers = Providers::new(raw, read, &mut problems);
    let mut resolved = RawConfig::default();
    for (key, value) in raw.iter().filter(|(key, _)| is_used(key)) {
        match providers.substitute(key, value) {
            Ok(value) => resolved.set(key, value.expose().as_str()),
            Err(problem) => problems.push(problem),
        }
    }
    match problems.is_empty() {
        true => Ok(resolved),
        false => Err(ConfigErrors(problems)),
    }
}

#[derive(Clone, Copy, Debug)]
enum Provider {
    File,
    Directory,
    Env,
}

/// The providers by name.
pub(super) struct Providers<'a> {
    names: BTreeMap<&'a str, Provider>,
    read: ReadExternal<'a>,
}

impl<'a> Providers<'a> {
    /// Creates the set of config providers: `file`, `directory` and `env`, plus any aliases for
    /// them that the config file `raw` declares.
    pub fn new(
        raw: &'a RawConfig,
        read: ReadExternal<'a>,
        problems: &mut Vec<ConfigError>,
    ) -> Self {
        let mut names = BTreeMap::from([
            ("file", Provider::File),
            ("directory", Provider::Directory),
            ("env", Provider::Env),
        ]);
        for (key, class) in raw.iter() {
            let name = key.strip_prefix(PREFIX);
            let Some(name) = name.and_then(|name| name.strip_suffix(".class")) else {
                continue;
            };
            let provider = match class
                .trim()
                .strip_prefix("org.apache.kafka.common.config.provider.")
            {
                Some("FileConfigProvider") => Provider::File,
                Some("DirectoryConfigProvider") => Provider::Directory,
                Some("EnvVarConfigProvider") => Provider::Env,
                _ => {
                    let message = format!(
                        "{key}: Java classes cannot be loaded; use Kafka's FileConfigProvider, \
                         DirectoryConfigProvider or EnvVarConfigProvider"
                    );
                    problems.push(ConfigError::new(key, message));
                    continue;
                }
            };
            names.insert(name, provider);
        }
        Self { names, read }
    }

    /// Replaces each config provider reference, such as `${env:NAME}`, in the value of `key` with
    /// the text that it refers to.
    pub fn substitute(&self, key: &str, value: &str) -> Result<Secret, ConfigError> {
        let lookup = |name: &str, path: Option<&str>, item: &str| self.lookup(name, path, item);
        self.check_resolvable(key, value)
            .and_then(|()| settings::substitute(value, &lookup))
            .map(Secret::new)
            .map_err(|why| ConfigError::new(key, format!("{key}: {why}")))
    }

    /// Refuses a secret with a reference that no provider resolves. Kafka keeps such a reference
    /// as the password, so anyone who has seen the config file's template can log in.
    fn check_resolvable(&self, key: &str, value: &str) -> Result<(), String> {
        let remove =
            |name: &str, _: Option<&str>, _: &str| Ok(self.names.get(name).map(|_| String::new()));
        let rest = Secret::new(settings::substitute(value, &remove)?);
        if !settings::is_secret_key(key) || !settings::has_variable(rest.expose()) {
            return Ok(());
        }
        let names = Vec::from_iter(self.names.keys().copied()).join(", ");
        Err(format!(
            "a ${{provider:…}} variable is unresolved, and would become the secret; check its \
             braces, and use one of the providers {names}. If the secret really contains this \
             text, supply it through a provider"
        ))
    }

    fn lookup(&self, name: &str, path: Option<&str>, item: &str) -> Result<Option<String>, String> {
        let value = match (self.names.get(name), path) {
            (None, _) => return Ok(None),
            (Some(Provider::Env), _) => self.text(External::Env(item)),
            (Some(Provider::Directory), Some(path)) => {
                self.text(External::File(&Path::new(path).join(item)))
            }
            (Some(Provider::File), Some(path)) => {
                let file = Secret::new(self.text(External::File(Path::new(path)))?);
                let properties = RawConfig::parse(file.expose());
                let value = properties.get(item).map(str::to_owned);
                value.ok_or_else(|| format!("{path} has no readable key {item}"))
            }
            (Some(_), None) => Err(format!("write ${{{name}:PATH:KEY}}")),
        };
        value.map(Some)
    }

    /// Reads a file or an environment variable as text, and strips its final line break.
    pub fn text(&self, external: External<'_>) -> Result<String, String> {
        let name = match external {
            External::File(path) => path.display().to_string(),
            External::Env(name) => format!("the environment variable {name}"),
        };
        let cannot_read = |error: &dyn std::fmt::Display| format!("cannot read {name}: {error}");
        let bytes = SecretBytes::new((self.read)(external).map_err(|error| cannot_read(&error))?);
        let bytes = text::strip_bom(bytes.expose()).map_err(|error| cannot_read(&error))?;
        let text = String::from_utf8_lossy(bytes);
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}
