//! A node's settings while they are merged and translated, and their validation.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use kuorum_broker::config::read_external;
use kuorum_metadata::config_def::{
    BrokerConfig, ControllerConfig, RawConfig, StartupNote, resolve_providers,
};
use kuorum_metadata::health::HealthCode;

/// The replication settings of the internal topics that must be 1 for consumer groups and
/// transactions to work in a cluster with a single broker.
pub(crate) const ONE_REPLICA: [&str; 3] = [
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
];

pub(super) const ROLES: &str = "process.roles";
pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

pub(super) type Configs = (Option<BrokerConfig>, Option<ControllerConfig>);

/// The roles that `process.roles` names.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roles {
    pub broker: bool,
    pub controller: bool,
}

/// The node's settings before validation, while those from the file, the environment and `--set`
/// are merged and translated from Kafka's form.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub raw: RawConfig,
    /// For each config key that came from a variable or a mounted file, the name of that source, so
    /// that error messages can mention it.
    pub origins: BTreeMap<String, String>,
    /// The settings and variables that have no effect.
    pub ignored: Vec<String>,
    pub choices: Vec<String>,
    pub warnings: Vec<String>,
    pub notes: Vec<StartupNote>,
    /// Errors that are reported together with those of the validation.
    pub problems: Vec<String>,
}

impl Draft {
    /// Returns the value of a key, unless it is empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.raw
            .get(key)
            .map(str::trim)
            .filter(|value| !value.is_empty())
    }

    /// Sets a key if it is missing. An empty value is left unchanged, so that config validation
    /// reports it.
    pub fn set_default(&mut self, key: &str, value: impl Into<String>) {
        if self.raw.get(key).is_none() {
            self.raw.set(key, value);
        }
    }

    /// Removes a key that has no effect.
    pub fn ignore(&mut self, key: &str) {
        self.raw.remove(key);
        self.ignored.push(key.to_owned());
    }

    /// Resolves references such as `${env:NAME}`, but only in the values that this module itself
    /// reads while it translates Kafka's settings.
    pub fn resolve_references(&mut self, address_keys: &[&str]) -> Result<()> {
        let is_read = |key: &str| {
            let others = [
                ROLES,
                "node.id",
                "broker.id",
                "log.dir",
                "log.dirs",
                "metadata.log.dir",
            ];
            others.contains(&key) || address_keys.contains(&key)
        };
        for (key, value) in resolve_providers(&self.raw, &read_external, is_read)?.iter() {
            self.raw.set(key, value);
        }
        Ok(())
    }

    pub fn take_roles(&mut self, is_unconfigured: bool) -> Result<Roles> {
        let text = self.raw.remove(ROLES);
        let text = text.as_ref().map_or("", |text| text.expose().trim());
        let mut roles = Roles {
            broker: is_unconfigured,
            controller: is_unconfigured,
        };
        for role in items(text) {
            match role {
                "broker" => roles.broker = true,
                "controller" => roles.controller = true,
                _ => bail!(
                    "{ROLES}: `{role}` is neither broker nor controller; write them without quotes"
                ),
            }
        }
        ensure!(
            roles.broker || roles.controller,
            "missing key {ROLES}: set it to `broker`, `controller` or `broker,controller`"
        );
        Ok(roles)
    }

    pub fn default_to_one_replica(&mut self) {
        let unset = ONE_REPLICA
            .into_iter()
            .filter(|key| self.get(key).is_none());
        let unset: Vec<_> = unset.collect();
        for key in &unset {
            self.set_default(key, "1");
        }
        if !unset.is_empty() {
            let keys = unset.join(", ");
            self.warnings.push(format!(
                "this node is the whole cluster, so these settings default to 1: {keys}"
            ));
        }
    }

    /// Loads the configuration of each role, and reports the problems of both at once.
    pub fn validate(&self, roles: Roles) -> Result<Configs> {
        let mut of_controller = self.raw.clone();
        if let Some(file) = self.get("audit.log.file").filter(|_| roles.broker) {
            // Give the controller its own audit log file. The broker and the controller each rotate
            // their file, so they cannot share one.
            of_controller.set("audit.log.file", format!("{file}.controller"));
        }
        let broker = roles
            .broker
            .then(|| BrokerConfig::load_with(&self.raw, &read_external));
        let controller = roles
            .controller
            .then(|| ControllerConfig::load_with(&of_controller, &read_external));
        let errors = match (broker.transpose(), controller.transpose()) {
            (Ok(broker), Ok(controller)) if self.problems.is_empty() => {
                return Ok((broker, controller));
            }
            (broker, controller) => [broker.err(), controller.err()],
        };
        let mut problems = self.problems.clone();
        for error in errors.into_iter().flatten().flat_map(|errors| errors.0) {
            let problem = self.with_origin(&error.key.unwrap_or_default(), error.message);
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        bail!(join_problems(&problems))
    }

    /// Adds to a message about `key` where that was set.
    pub fn with_origin(&self, key: &str, message: String) -> String {
        match self.origins.get(key) {
            Some(origin) => format!("{message} (set by {origin})"),
            None => message,
        }
    }

    /// Adds a warning that is also a health note.
    pub fn note(&mut self, code: HealthCode, meaning: String) {
        self.warnings.push(meaning.clone());
        self.notes.push(StartupNote { code, meaning });
    }
}

pub(super) fn join_problems(problems: &[String]) -> String {
    match problems {
        [only] => only.clone(),
        _ => format!("{} problems:\n  {}", problems.len(), problems.join("\n  ")),
    }
}

/// Returns the items of a comma-separated list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}
