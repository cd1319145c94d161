//! Builds the broker's and the controller's configuration from a config file, environment variables
//! and `--set` options.
//!
//! The input may be written for Apache Kafka or for one of its container images. This module
//! translates it and fills in defaults. The config loaders in `config_def` then validate it.

mod addresses;
mod kafka;
mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use kuorum_broker::config::read_external;
use kuorum_metadata::config_def::{
    BrokerConfig, ConfigError, ControllerConfig, RawConfig, read_properties, resolve_providers,
};
use kuorum_storage::META_PROPERTIES;

pub use addresses::Host;
pub(crate) use addresses::dialable;

/// The directory inside the first log directory that holds the controller's data by default.
pub const METADATA_DIRECTORY: &str = "__cluster_metadata";

/// The replication settings of the internal topics that must be 1 for consumer groups and
/// transactions to work in a cluster with a single broker.
pub(crate) const ONE_REPLICA: [&str; 3] = [
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
];

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// Where settings come from. Later fields override earlier ones.
#[derive(Default)]
pub struct Sources {
    /// A `.properties` file.
    pub file: Option<PathBuf>,
    /// The environment variables.
    pub variables: BTreeMap<String, String>,
    /// Settings as `KEY=VALUE`.
    pub overrides: Vec<String>,
}

impl std::fmt::Debug for Sources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Leave the values of the environment variables and `--set` overrides out of the output,
        // because they may hold passwords.
        let mut fields = f.debug_struct("Sources");
        fields.field("file", &self.file).finish_non_exhaustive()
    }
}

/// The validated settings of a node.
#[derive(Debug)]
pub struct Settings {
    pub node_id: i32,
    pub broker: Option<BrokerConfig>,
    pub controller: Option<ControllerConfig>,
    /// The cluster id that the environment names.
    pub cluster_id: Option<String>,
    /// Whether to generate a cluster id for formatting empty directories, if the operator has not
    /// given one.
    pub generates_cluster_id: bool,
    /// Whether the settings name no controller besides this node.
    pub is_alone: bool,
    /// Whether this controller lists only itself as a bootstrap server, and so creates a new quorum
    /// with itself as the only voter.
    pub is_standalone: bool,
    /// A file with the users that a new cluster starts with.
    pub users_file: Option<PathBuf>,
    /// What the operator should know about the settings, such as those that have no effect.
    pub warnings: Vec<String>,
}

/// The roles that `process.roles` names.
#[derive(Clone, Copy, Debug)]
struct Roles {
    broker: bool,
    controller: bool,
}

/// The node's settings before validation, while those from the file, the environment and `--set`
/// are merged and translated from Kafka's form.
#[derive(Debug, Default)]
struct Draft {
    raw: RawConfig,
    /// For each config key that came from an environment variable, the name of that variable, so
    /// that error messages can mention it.
    origins: BTreeMap<String, String>,
    /// The settings and variables that have no effect.
    ignored: Vec<String>,
    warnings: Vec<String>,
}

impl Settings {
    /// Reads, translates and validates the settings.
    pub fn load(sources: &Sources, host: &Host) -> Result<Self> {
        let mut draft = Draft::default();
        if let Some(path) = &sources.file {
            let file = std::fs::read(path).with_context(|| {
                format!("cannot read the configuration file {}", path.display())
            })?;
            draft.raw = read_properties(&file).with_context(|| path.display().to_string())?;
        }
        let options = variables::apply(&sources.variables, host, &mut draft)?;
        for setting in &sources.overrides {
            let (key, value) = setting.split_once('=').context("--set takes KEY=VALUE")?;
            draft.raw.set(key.trim(), value);
            draft.origins.remove(key.trim());
        }
        draft.resolve_references()?;
        // A node defaults to a single-node cluster only if it has no config file. An empty or
        // truncated file must not make it start a new cluster by accident.
        let is_unconfigured = sources.file.is_none()
            && [ROLES, VOTERS, BOOTSTRAP_SERVERS]
                .iter()
                .all(|key| draft.get(key).is_none());
        let roles = draft.take_roles(is_unconfigured)?;
        kafka::translate(&mut draft)?;
        if is_unconfigured {
            draft.set_default("node.id", "1");
        }
        draft.default_directories(options.is_bitnami);
        let quorum = addresses::complete(&mut draft, roles, is_unconfigured, host)?;
        // Default the internal topics to one replica on a single node. Bitnami's image sets these
        // values in its own config file, so examples written for that image do not set them.
        if quorum.is_alone && roles.broker && (is_unconfigured || options.is_bitnami) {
            draft.default_to_one_replica();
        }
        let (broker, controller) = draft.validate(roles)?;
        if let Some(broker) = &broker {
            addresses::check_advertised(broker, &mut draft.warnings)?;
        }
        let node_id = draft.get("node.id").and_then(|id| id.parse().ok());
        let node_id = node_id.context("node.id is not a number")?;
        if !draft.ignored.is_empty() {
            let names = draft.ignored.join(", ");
            draft
                .warnings
                .push(format!("these settings have no effect in Kuorum: {names}"));
        }
        Ok(Self {
            node_id,
            broker,
            controller,
            cluster_id: options.cluster_id,
            // A single node without a config file may generate its cluster id, because no other
            // node needs to know it. Kafka's container images also start without being given an id.
            generates_cluster_id: quorum.is_alone && roles.broker && sources.file.is_none(),
            is_alone: quorum.is_alone,
            is_standalone: quorum.is_standalone,
            users_file: options.users_file,
            warnings: draft.warnings,
        })
    }

    /// Returns the settings that are not built-in defaults. The values of secrets are empty.
    pub fn given(&self) -> BTreeMap<&str, &str> {
        let controller = self.controller.iter().flat_map(|config| &config.given);
        let broker = self.broker.iter().flat_map(|config| &config.given);
        let given = controller.chain(broker);
        given
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect()
    }
}

impl Draft {
    /// Returns the value of a key, unless it is empty.
    fn get(&self, key: &str) -> Option<&str> {
        self.raw
            .get(key)
            .map(str::trim)
            .filter(|value| !value.is_empty())
    }

    /// Sets a key if it is missing. An empty value is left unchanged, so that config validation
    /// reports it.
    fn set_default(&mut self, key: &str, value: impl Into<String>) {
        if self.raw.get(key).is_none() {
            self.raw.set(key, value);
        }
    }

    /// Removes a key that has no effect.
    fn ignore(&mut self, key: &str) {
        self.raw.remove(key);
        self.ignored.push(key.to_owned());
    }

    /// Resolves references such as `${env:NAME}`, but only in the values that this module itself
    /// reads while it translates Kafka's settings.
    fn resolve_references(&mut self) -> Result<()> {
        let is_read = |key: &str| {
            let others = [
                ROLES,
                "node.id",
                "broker.id",
                "log.dir",
                "log.dirs",
                "metadata.log.dir",
            ];
            others.contains(&key) || addresses::KEYS.contains(&key)
        };
        for (key, value) in resolve_providers(&self.raw, &read_external, is_read)?.iter() {
            self.raw.set(key, value);
        }
        Ok(())
    }

    fn take_roles(&mut self, is_unconfigured: bool) -> Result<Roles> {
        let text = self.raw.remove(ROLES);
        let text = text.as_ref().map_or("", |text| text.expose().trim());
        ensure!(
            !text.is_empty() || self.get("zookeeper.connect").is_none(),
            "zookeeper.connect: Kuorum does not use ZooKeeper; set {ROLES}, node.id and {VOTERS}, as for Kafka in \
             KRaft mode"
        );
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

    fn default_directories(&mut self, is_bitnami: bool) {
        // Default to the data directory of Bitnami's or Apache's Kafka image, because that is where
        // users of those images mount their volume.
        let default = match is_bitnami {
            true => "/bitnami/kafka/data",
            false => "/var/lib/kafka/data",
        };
        self.set_default("log.dirs", default);
        let all = self.get("log.dirs").unwrap_or(default).to_owned();
        let mut log_dirs = items(&all).map(Path::new);
        // Kafka lets the metadata log share a log directory, but here the broker and the controller
        // each lock their own directory. Give the controller a subdirectory instead.
        let parent = match self.get("metadata.log.dir") {
            Some(given) => log_dirs.find(|dir| *dir == Path::new(given)),
            // Keep the metadata where it already is, so that log.dirs can be reordered.
            None => log_dirs
                .find(|dir| dir.join(METADATA_DIRECTORY).join(META_PROPERTIES).exists())
                .or_else(|| items(&all).map(Path::new).next()),
        };
        if let Some(path) = parent.map(|parent| parent.join(METADATA_DIRECTORY)) {
            self.raw.set("metadata.log.dir", path.to_string_lossy());
        }
    }

    fn default_to_one_replica(&mut self) {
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
    fn validate(&self, roles: Roles) -> Result<(Option<BrokerConfig>, Option<ControllerConfig>)> {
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
            (Ok(broker), Ok(controller)) => return Ok((broker, controller)),
            (broker, controller) => [broker.err(), controller.err()],
        };
        let mut problems = Vec::new();
        for error in errors.into_iter().flatten().flat_map(|errors| errors.0) {
            let problem = self.describe(error);
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        bail!(join_problems(&problems))
    }

    fn describe(&self, error: ConfigError) -> String {
        match error.key.and_then(|key| self.origins.get(&key)) {
            Some(variable) => format!("{} (set by {variable})", error.message),
            None => error.message,
        }
    }
}

fn join_problems(problems: &[String]) -> String {
    match problems {
        [only] => only.clone(),
        _ => format!("{} problems:\n  {}", problems.len(), problems.join("\n  ")),
    }
}

/// Returns the items of a comma-separated list.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}
