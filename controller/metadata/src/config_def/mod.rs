//! Config key definitions. One table drives validation, descriptions, help text and "did you mean"
//! suggestions.
//!
//! Invariant: validated configs are typed, and keys missing from the table are rejected.

pub mod group;
mod keys;
mod properties;
mod roles;
mod topic;
mod value;

pub use keys::{KEYS, broker_keys, topic_keys};
pub use properties::RawConfig;
pub use roles::{
    BrokerConfig, CLIENT, ControllerConfig, INTERNAL, ListenAddress, LogFormat, Voter,
};
pub use topic::{CleanupPolicy, CompressionType, Durability, TimestampType, TopicConfig};
pub(crate) use value::items;

/// Reads the text of a `.properties` file, all of whose lines must be well-formed.
pub fn parse_properties(text: &str) -> Result<RawConfig, ConfigErrors> {
    let raw = RawConfig::parse(text);
    match raw.malformed() {
        [] => Ok(raw),
        errors => Err(ConfigErrors(errors.to_vec())),
    }
}

/// Parses the raw bytes of a `.properties` file. Fails only on an unsupported encoding: malformed
/// lines are reported when the file is loaded, together with its other problems.
pub fn read_properties(file: &[u8]) -> Result<RawConfig, ConfigError> {
    RawConfig::read(file)
}

/// All problems found in a config file. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl std::fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let [only] = &self.0[..] {
            return write!(f, "{only}");
        }
        write!(f, "{} problems:", self.0.len())?;
        self.0.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}

/// What is wrong with a configuration, in one sentence that says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ConfigError {
    /// The key it is about, if it is about one.
    pub key: Option<String>,
    /// What is wrong.
    pub message: String,
}

impl ConfigError {
    pub(crate) fn new(key: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            key: Some(key.into()),
            message: message.into(),
        }
    }
}

/// Where a key can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// An override of one topic.
    Topic,
    /// An override of one group.
    Group,
    /// A cluster-wide value. The active controller records the value from its config file, and it
    /// can be changed dynamically.
    Cluster,
    /// A static broker config.
    Broker,
    /// A broker config that can also be changed dynamically, for one broker or all. The dynamic
    /// value overrides the file.
    BrokerLive,
    /// A static controller config.
    Controller,
    /// A static config of both brokers and controllers.
    Process,
}

/// The type and valid range of a config value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Boolean,
    /// 16 bits.
    Short {
        min: i64,
    },
    /// 32 bits.
    Int {
        min: i64,
    },
    /// A 32-bit integer from `min` to `max`. `or` is an extra allowed value that selects the
    /// codec's default level.
    Level {
        min: i64,
        max: i64,
        or: Option<i64>,
    },
    /// 64 bits.
    Long {
        min: i64,
    },
    Double {
        min: f64,
        max: f64,
    },
    Text,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Words separated by commas.
    List,
    /// A comma-separated list whose items must be among these words.
    ListOf(&'static [&'static str]),
    /// Replicas as `partition:broker`, separated by commas, or `*` for all.
    Replicas,
}

impl Kind {
    /// Returns the config type code used by DescribeConfigs (KIP-569).
    pub fn wire_type(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::Text | Self::Choice(_) => 2,
            Self::Int { .. } | Self::Level { .. } => 3,
            Self::Short { .. } => 4,
            Self::Long { .. } => 5,
            Self::Double { .. } => 6,
            Self::List | Self::ListOf(_) | Self::Replicas => 7,
        }
    }

    /// The type's name as Kafka writes it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Text | Self::Choice(_) => "string",
            Self::Int { .. } | Self::Level { .. } => "int",
            Self::Short { .. } => "short",
            Self::Long { .. } => "long",
            Self::Double { .. } => "double",
            Self::List | Self::ListOf(_) | Self::Replicas => "list",
        }
    }

    /// Whether values can be appended and subtracted.
    pub fn is_list(self) -> bool {
        matches!(self, Self::List | Self::ListOf(_) | Self::Replicas)
    }
}

/// The default of a config key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyDefault {
    /// This value.
    Is(&'static str),
    /// No default value. The code falls back to another setting.
    Null,
    /// No default. The config file must set the key.
    Required,
}

/// The cluster-wide name of a topic key, with the factor that converts its value to the topic key's
/// unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    /// 1, or the milliseconds of a minute or an hour.
    pub factor: i64,
}

/// The definition of one config key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConfigKey {
    pub name: &'static str,
    pub scope: Scope,
    pub kind: Kind,
    pub default: KeyDefault,
    /// For a topic key, the cluster-wide keys it falls back to, highest precedence first.
    pub synonyms: &'static [Synonym],
    /// If only the default value is accepted, the reason why.
    pub only_default: Option<&'static str>,
    pub doc: &'static str,
}

impl ConfigKey {
    /// The default as text, if there is one.
    pub fn default_value(&self) -> Option<&'static str> {
        match self.default {
            KeyDefault::Is(value) => Some(value),
            KeyDefault::Null | KeyDefault::Required => None,
        }
    }

    /// Whether it can be changed while the cluster runs.
    pub fn is_dynamic(&self) -> bool {
        matches!(
            self.scope,
            Scope::Topic | Scope::Group | Scope::Cluster | Scope::BrokerLive
        )
    }

    /// Whether a dynamic per-broker value can override the cluster-wide one.
    pub fn is_per_broker(&self) -> bool {
        self.scope == Scope::BrokerLive
            || matches!(
                self.name,
                "leader.replication.throttled.rate"
                    | "follower.replication.throttled.rate"
                    | "replica.alter.log.dirs.io.max.bytes.per.second"
            )
    }

    /// Checks a value against type and range.
    pub fn check(&self, value: &str) -> Result<(), ConfigError> {
        self.canonical(value).map(drop)
    }

    /// Validates a value and returns its canonical stored form: `True` becomes `true`, `007`
    /// becomes `7`.
    pub fn canonical(&self, value: &str) -> Result<String, ConfigError> {
        value::canonical(self, value)
    }
}

/// Returns the definition of a topic key.
pub fn topic_key(name: &str) -> Option<&'static ConfigKey> {
    topic_keys().find(|key| key.name == name)
}

/// Returns the definition of a key used in config files or as a cluster default.
pub fn file_key(name: &str) -> Option<&'static ConfigKey> {
    KEYS.iter()
        .find(|key| key.scope != Scope::Topic && key.name == name)
}

/// Returns the definition of a key that can be set dynamically for the whole cluster. A topic key
/// name resolves to its highest-precedence synonym.
pub fn cluster_key(name: &str) -> Option<&'static ConfigKey> {
    let is_cluster =
        |key: &&'static ConfigKey| matches!(key.scope, Scope::Cluster | Scope::BrokerLive);
    file_key(name).filter(is_cluster).or_else(|| {
        let synonym = topic_key(name)?.synonyms.first()?;
        file_key(synonym.name).filter(is_cluster)
    })
}

/// Suggests a config file key for an unknown name.
pub fn did_you_mean(name: &str) -> Option<&'static str> {
    if let Some(synonym) = topic_key(name).and_then(|key| key.synonyms.first()) {
        return Some(synonym.name);
    }
    nearest(
        name,
        KEYS.iter()
            .filter(|key| key.scope != Scope::Topic)
            .map(|key| key.name),
    )
}

/// Suggests a topic key for an unknown name.
pub fn did_you_mean_topic_key(name: &str) -> Option<&'static str> {
    let behind = topic_keys().find(|key| key.synonyms.iter().any(|synonym| synonym.name == name));
    behind
        .map(|key| key.name)
        .or_else(|| nearest(name, topic_keys().map(|key| key.name)))
}

/// Key prefixes of Kafka features that Kuorum lacks, with the reason. They are rejected because
/// silently ignoring them would mislead.
const NOT_HERE: &[(&str, &str)] = &[
    ("ssl.", "connections are not encrypted here"),
    ("sasl.", "nobody authenticates here"),
    ("principal.builder.class", "nobody authenticates here"),
    ("authorizer.class.name", "there are no access rules here"),
    (
        "listener.name.",
        "a listener has no settings of its own here",
    ),
    (
        "listener.security.protocol.map",
        "every listener is PLAINTEXT here",
    ),
];

/// Returns the error message for an unknown key.
pub fn unknown_key(name: &str, suggestion: Option<&str>) -> String {
    let not_here = NOT_HERE.iter().find(|(prefix, _)| name.starts_with(prefix));
    let more = match (not_here, suggestion) {
        (Some((_, why)), _) => format!(": {why}"),
        (None, Some(known)) => format!("; did you mean {known}?"),
        (None, None) => String::new(),
    };
    format!("unknown configuration key {name}{more}")
}

/// Returns the entry of `names` closest to `name` by edit distance, or `None` if none is close.
pub fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let length = name.chars().count();
    // For short names, more than half of the characters must match.
    let tolerated = (length / 4).clamp(2, 6).min(length.saturating_sub(1) / 2);
    names
        .filter(|known| known.chars().count().abs_diff(length) <= tolerated)
        .map(|known| (edit_distance(name, known), known))
        .filter(|(distance, _)| *distance <= tolerated)
        .min()
        .map(|(_, known)| known)
}

/// How many letters must be inserted, deleted or replaced to turn one word into the other.
fn edit_distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    // Distances from the prefix of `from` read so far to each prefix of `to`. Real names are short,
    // so overlong input is truncated.
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (read, letter) in from.chars().take(256).enumerate() {
        let mut diagonal = row[0];
        row[0] = read + 1;
        for column in 0..to.len() {
            let replaced = diagonal + usize::from(letter != to[column]);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[to.len()]
}
