//! Client configuration, with Kafka's setting names and defaults.
//!
//! Invariant: conflicting settings are rejected before any request is sent, and a default never
//! overrides an explicit value.

pub(crate) mod security;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use kuorum_protocol::record::Codec;
use thiserror::Error;

pub use self::security::{BearerToken, SecuritySettings};

/// An invalid configuration.
///
/// ```
/// use kuorum_client::{ConfigError, ProducerConfig};
///
/// let error = ProducerConfig::default().with("linger.sm", "5").unwrap_err();
/// assert!(matches!(error, ConfigError::Unknown { suggestion: Some("linger.ms"), .. }));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// There is no such setting.
    #[error("there is no setting {name}{}", .suggestion.map(|s| format!("; did you mean {s}?")).unwrap_or_default())]
    Unknown {
        /// The name given.
        name: String,
        /// A known setting with a similar name.
        suggestion: Option<&'static str>,
    },
    /// The value is not valid for the setting.
    #[error("{name} cannot be {value:?}: {expected} is expected")]
    Invalid {
        /// The setting.
        name: &'static str,
        /// The value given.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// Two settings contradict each other.
    #[error("{0}")]
    Conflict(&'static str),
    /// Several errors, displayed one per line.
    #[error("{}", .0.iter().map(Self::to_string).collect::<Vec<_>>().join("\n"))]
    Several(Vec<ConfigError>),
    /// A TLS or SASL setting is unknown, missing, invalid or not supported.
    #[error("{name}: {reason}")]
    Security {
        /// The setting.
        name: String,
        /// What is wrong with it. It never quotes a secret.
        reason: String,
    },
}

impl ConfigError {
    /// Combines `errors` into one error, or returns `Ok` if there are none.
    fn of_all(errors: impl IntoIterator<Item = Self>) -> Result<(), Self> {
        let mut errors: Vec<Self> = errors.into_iter().collect();
        match errors.len() {
            0 => Ok(()),
            1 => Err(errors.remove(0)),
            _ => Err(Self::Several(errors)),
        }
    }

    /// Returns a `Conflict` error for each rule that is broken. A rule is a pair of a flag, which
    /// is `true` if the rule is broken, and the error message.
    pub(crate) fn check(rules: &[(bool, &'static str)]) -> Result<(), Self> {
        let broken = rules.iter().filter(|(is_broken, _)| *is_broken);
        Self::of_all(broken.map(|(_, why)| Self::Conflict(why)))
    }
}

/// How many replicas must have a record before it is acknowledged.
///
/// ```
/// use kuorum_client::{Acks, ProducerConfig};
///
/// let config = ProducerConfig::default().with("acks", "1")?;
/// assert_eq!(config.own.acks, Acks::Leader);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// No acknowledgement (`acks=0`). The producer does not learn the offsets.
    None,
    /// The leader only (`acks=1`).
    Leader,
    /// All in-sync replicas (`acks=all`).
    #[default]
    All,
}

impl Acks {
    /// Returns the value of the `acks` field in a produce request.
    pub fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Which records a consumer sees.
///
/// ```
/// use kuorum_client::{ConsumerConfig, IsolationLevel};
///
/// let config = ConsumerConfig::default().with("isolation.level", "read_committed")?;
/// assert_eq!(config.own.isolation_level, IsolationLevel::ReadCommitted);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records below the high watermark, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Records below the last stable offset, except those of aborted transactions.
    ReadCommitted,
}

/// What a consumer does when its position is not in the log.
///
/// ```
/// use kuorum_client::{ConsumerConfig, OffsetReset};
///
/// let config = ConsumerConfig::default().with("auto.offset.reset", "earliest")?;
/// assert_eq!(config.own.auto_offset_reset, OffsetReset::Earliest);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// Resets to the beginning of the log.
    Earliest,
    /// Resets to the end of the log.
    #[default]
    Latest,
    /// Returns an error to the application.
    None,
}

/// The rebalance protocol of a consumer group.
///
/// ```
/// use kuorum_client::{ConsumerConfig, GroupProtocol};
///
/// let config = ConsumerConfig::default()
///     .with("group.protocol", "consumer")?
///     .with("group.remote.assignor", "range")?;
/// assert_eq!(config.own.group_protocol, GroupProtocol::Consumer);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// All members rejoin for each rebalance, and the group leader computes the assignment.
    #[default]
    Classic,
    /// The coordinator computes the assignment, and only partitions that move are paused (KIP-848).
    Consumer,
}

/// How the leader of a consumer group assigns partitions.
///
/// ```
/// use kuorum_client::{AssignmentStrategy, ConsumerConfig};
///
/// let mut config = ConsumerConfig::default();
/// config.set("partition.assignment.strategy", "cooperative-sticky")?;
/// assert_eq!(config.own.partition_assignment_strategy, [AssignmentStrategy::CooperativeSticky]);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AssignmentStrategy {
    /// Each member gets a contiguous range of each topic's partitions. All members stop consuming
    /// during a rebalance.
    Range,
    /// Members keep their partitions as far as balance allows, and keep consuming during a
    /// rebalance.
    CooperativeSticky,
}

impl AssignmentStrategy {
    /// Returns the strategy's name in the Kafka protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Returns whether members keep their partitions during a rebalance.
    pub fn is_cooperative(self) -> bool {
        self == Self::CooperativeSticky
    }

    /// Parses a strategy from its protocol name or its Java class name.
    fn named(text: &str) -> Option<Self> {
        match text.rsplit('.').next()? {
            "range" | "RangeAssignor" => Some(Self::Range),
            "cooperative-sticky" | "CooperativeStickyAssignor" => Some(Self::CooperativeSticky),
            _ => None,
        }
    }
}

/// A value that can be read from a properties file.
trait Value: Sized {
    const EXPECTED: &'static str;
    fn parse(text: &str) -> Option<Self>;
    fn show(&self) -> String;
}

macro_rules! number_values {
    ($($type:ty),+) => {$(
        impl Value for $type {
            const EXPECTED: &'static str = "a whole number";
            fn parse(text: &str) -> Option<Self> {
                text.parse().ok()
            }
            fn show(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

number_values!(i32, usize);

/// Durations are written in milliseconds.
impl Value for Duration {
    const EXPECTED: &'static str = "a number of milliseconds";
    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self::from_millis)
    }
    fn show(&self) -> String {
        self.as_millis().to_string()
    }
}

impl Value for bool {
    const EXPECTED: &'static str = "true or false";
    fn parse(text: &str) -> Option<Self> {
        // Ignore case, because Python and other languages write `True`.
        text.to_ascii_lowercase().parse().ok()
    }
    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for String {
    const EXPECTED: &'static str = "text";
    fn parse(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }
    fn show(&self) -> String {
        self.clone()
    }
}

impl Value for Vec<AssignmentStrategy> {
    const EXPECTED: &'static str = "range, cooperative-sticky or both";
    fn parse(text: &str) -> Option<Self> {
        let names = text.split(',').map(str::trim);
        names.map(AssignmentStrategy::named).collect()
    }
    fn show(&self) -> String {
        let names: Vec<&str> = self.iter().map(|strategy| strategy.name()).collect();
        names.join(",")
    }
}

/// A list of `host:port`, separated by commas or spaces. As in Kafka's clients, a listener name
/// prefix is ignored.
impl Value for Vec<String> {
    const EXPECTED: &'static str =
        "host:port, separated by commas (for TLS or SASL, set security.protocol)";
    fn parse(text: &str) -> Option<Self> {
        let words = text.split(|letter: char| letter == ',' || letter.is_whitespace());
        let list: Option<Self> = words.filter(|word| !word.is_empty()).map(address).collect();
        list.filter(|list| !list.is_empty())
    }
    fn show(&self) -> String {
        self.join(",")
    }
}

/// Extracts `host:port` from `PLAINTEXT://host:port`. Rejects prefixes such as `SSL://` rather than
/// silently using plaintext.
fn address(text: &str) -> Option<String> {
    let address = match text.split_once("://") {
        None => text,
        Some((listener, address)) => {
            let listener = listener.to_ascii_uppercase();
            let others = ["SSL", "SASL", "TLS", "HTTP"];
            let is_other = others.iter().any(|other| listener.starts_with(other));
            (!is_other).then_some(address.trim_end_matches('/'))?
        }
    };
    let (host, port) = address.rsplit_once(':')?;
    let is_sound = !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok();
    is_sound.then(|| address.to_owned())
}

impl<T: Value> Value for Option<T> {
    const EXPECTED: &'static str = T::EXPECTED;
    fn parse(text: &str) -> Option<Self> {
        T::parse(text).map(Some)
    }
    fn show(&self) -> String {
        self.as_ref().map(Value::show).unwrap_or_default()
    }
}

macro_rules! word_values {
    ($($type:ty, $expected:literal: $($word:literal => $value:expr),+;)+) => {$(
        impl Value for $type {
            const EXPECTED: &'static str = $expected;
            fn parse(text: &str) -> Option<Self> {
                $(if text.eq_ignore_ascii_case($word) { return Some($value); })+
                None
            }
            fn show(&self) -> String {
                $(if *self == $value { return $word.to_owned(); })+
                String::new()
            }
        }
    )+};
}

word_values! {
    Acks, "all, 1 or 0": "all" => Self::All, "-1" => Self::All, "1" => Self::Leader, "0" => Self::None;
    IsolationLevel, "read_uncommitted or read_committed":
        "read_uncommitted" => Self::ReadUncommitted, "read_committed" => Self::ReadCommitted;
    OffsetReset, "earliest, latest or none":
        "earliest" => Self::Earliest, "latest" => Self::Latest, "none" => Self::None;
    GroupProtocol, "classic or consumer": "classic" => Self::Classic, "consumer" => Self::Consumer;
    Codec, "none, gzip, snappy, lz4 or zstd": "none" => Self::None, "gzip" => Self::Gzip,
        "snappy" => Self::Snappy, "lz4" => Self::Lz4, "zstd" => Self::Zstd;
}

macro_rules! settings {
    ($(#[$doc:meta])* $struct:ident
     { $($(#[$field_doc:meta])* $field:ident: $type:ty = $name:literal, $default:expr;)+ }
     $($(#[$extra_doc:meta])* + $extra:ident: $extra_type:ty;)?) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $struct {
            $(
                #[doc = concat!("`", $name, "`: ")]
                $(#[$field_doc])*
                pub $field: $type,
            )+
            $(
                $(#[$extra_doc])*
                pub $extra: $extra_type,
            )?
        }

        impl Default for $struct {
            fn default() -> Self {
                Self { $($field: $default,)+ $($extra: Default::default(),)? }
            }
        }

        impl $struct {
            /// The names of all settings, except those of TLS and SASL.
            pub const NAMES: &'static [&'static str] = &[$($name),+];

            /// Sets a setting by name. Returns `Ok(false)` if this struct has no such setting.
            fn try_set(&mut self, name: &str, value: &str) -> Result<bool, ConfigError> {
                match name {
                    $($name => {
                        self.$field = <$type as Value>::parse(value.trim()).ok_or_else(|| {
                            ConfigError::Invalid {
                                name: $name,
                                value: value.to_owned(),
                                expected: <$type as Value>::EXPECTED,
                            }
                        })?;
                    })+
                    _ => return Ok(false),
                }
                Ok(true)
            }

            /// Returns the settings in [`NAMES`](Self::NAMES), formatted as in a properties file.
            pub fn to_properties(&self) -> BTreeMap<&'static str, String> {
                BTreeMap::from([$(($name, Value::show(&self.$field))),+])
            }
        }
    };
}

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

settings! {
    /// Settings shared by producers and consumers.
    ///
    /// ```
    /// use kuorum_client::{ClientConfig, ProducerConfig};
    ///
    /// let client = ClientConfig { client_id: "billing".to_owned(), ..Default::default() };
    /// let config = ProducerConfig { client, ..Default::default() };
    /// assert_eq!(config.client.to_properties()["client.id"], "billing");
    /// ```
    ClientConfig {
        /// the brokers that the client contacts first. It discovers the other brokers through them.
        bootstrap_servers: Vec<String> = "bootstrap.servers", vec!["localhost:9092".to_owned()];
        /// the client name sent with every request.
        client_id: String = "client.id", "kuorum".to_owned();
        /// the age at which cached metadata is refreshed.
        metadata_max_age: Duration = "metadata.max.age.ms", ms(300_000);
        /// the maximum size of a response in bytes. Keep it above `fetch.max.bytes` and the largest
        /// batch.
        receive_message_max_bytes: usize = "receive.message.max.bytes", 2_147_483_647;
        /// how long to wait for a response before the request fails.
        request_timeout: Duration = "request.timeout.ms", ms(30_000);
        /// the initial backoff before retrying a failed request.
        retry_backoff: Duration = "retry.backoff.ms", ms(100);
        /// the maximum backoff before retrying a failed request.
        retry_backoff_max: Duration = "retry.backoff.max.ms", ms(1_000);
        /// the initial backoff before reconnecting.
        reconnect_backoff: Duration = "reconnect.backoff.ms", ms(50);
        /// the maximum backoff before reconnecting.
        reconnect_backoff_max: Duration = "reconnect.backoff.max.ms", ms(1_000);
        /// the timeout for establishing a connection.
        connection_setup_timeout: Duration = "socket.connection.setup.timeout.ms", ms(10_000);
        /// whether using an unknown topic may create it. `None` means true for producers and false
        /// for consumers.
        allow_auto_create_topics: Option<bool> = "allow.auto.create.topics", None;
    }
    /// `security.protocol`, `ssl.*` and `sasl.*`.
    + security: SecuritySettings;
}

impl ClientConfig {
    /// Changes one setting.
    ///
    /// # Errors
    /// If the setting is unknown or the value is invalid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        match self.try_set_any(name, value)? {
            true => Ok(()),
            false => Err(unknown(name, &[])),
        }
    }

    /// Like `try_set`, but includes the security settings.
    fn try_set_any(&mut self, name: &str, value: &str) -> Result<bool, ConfigError> {
        if SecuritySettings::accepts(name) {
            return self.security.set(name, value).map(|()| true);
        }
        if name == BOOTSTRAP {
            // Strip an address prefix such as `SSL://` if it matches `security.protocol`. The
            // parser below would reject it.
            let prefix = format!("{}://", self.security.protocol());
            let words = value.split(|letter: char| letter == ',' || letter.is_whitespace());
            let bare = words.map(|word| match word.split_at_checked(prefix.len()) {
                Some((head, rest)) if head.eq_ignore_ascii_case(&prefix) => {
                    rest.trim_end_matches('/')
                }
                _ => word,
            });
            if let Some(servers) = <Vec<String>>::parse(&bare.collect::<Vec<_>>().join(",")) {
                self.bootstrap_servers = servers;
                return Ok(true);
            }
        }
        self.try_set(name, value)
    }
}

const BOOTSTRAP: &str = "bootstrap.servers";

/// Builds the error for an unknown setting name, and suggests a known name with a similar spelling.
/// `own` lists the settings specific to the producer or consumer, which are searched in addition to
/// those that all clients share.
fn unknown(name: &str, own: &[&'static str]) -> ConfigError {
    let names = ClientConfig::NAMES
        .iter()
        .chain(own)
        .chain(&["security.protocol"]);
    let suggestion = names
        .map(|known| (strsim::levenshtein(known, name), *known))
        .min()
        .filter(|(distance, _)| *distance <= 3)
        .map(|(_, known)| known);
    ConfigError::Unknown {
        name: name.to_owned(),
        suggestion,
    }
}

settings! {
    /// Settings that apply only to producers.
    ///
    /// ```
    /// use kuorum_client::config::ProducerSettings;
    ///
    /// let own = ProducerSettings { batch_size: 65_536, ..Default::default() };
    /// assert_eq!(own.to_properties()["batch.size"], "65536");
    /// ```
    ProducerSettings {
        /// how many replicas must have a record before it is acknowledged.
        acks: Acks = "acks", Acks::All;
        /// whether the broker deduplicates retries, so that no record is written twice or out of
        /// order. `None` enables it unless other settings rule it out.
        enable_idempotence: Option<bool> = "enable.idempotence", None;
        /// the maximum number of in-flight requests per connection.
        max_in_flight: i32 = "max.in.flight.requests.per.connection", 5;
        /// the maximum number of retries per batch.
        retries: i32 = "retries", i32::MAX;
        /// how long a record may take from `send` to its acknowledgement, retries included.
        delivery_timeout: Duration = "delivery.timeout.ms", ms(120_000);
        /// the size in bytes at which a batch is full.
        batch_size: usize = "batch.size", 16_384;
        /// how long a batch waits for more records.
        linger: Duration = "linger.ms", ms(5);
        /// the memory in bytes available for unacknowledged records.
        buffer_memory: usize = "buffer.memory", 33_554_432;
        /// how long `send` may wait for buffer memory or topic metadata.
        max_block: Duration = "max.block.ms", ms(60_000);
        /// the maximum size of a request in bytes.
        max_request_size: usize = "max.request.size", 1_048_576;
        /// how batches are compressed.
        compression_type: Codec = "compression.type", Codec::None;
        /// the identity of a [`TransactionalProducer`](crate::TransactionalProducer). It must be
        /// unique per instance and stable across restarts.
        transactional_id: Option<String> = "transactional.id", None;
        /// how long a transaction may stay open before the coordinator aborts it and fences its
        /// producer.
        transaction_timeout: Duration = "transaction.timeout.ms", ms(60_000);
    }
}

settings! {
    /// Settings that apply only to consumers.
    ///
    /// ```
    /// use kuorum_client::config::ConsumerSettings;
    ///
    /// let own = ConsumerSettings { max_poll_records: 50, ..Default::default() };
    /// assert_eq!(own.to_properties()["max.poll.records"], "50");
    /// ```
    ConsumerSettings {
        /// how many bytes the broker waits for before it responds to a fetch.
        fetch_min_bytes: i32 = "fetch.min.bytes", 1;
        /// how long the broker may wait for `fetch.min.bytes`.
        fetch_max_wait: Duration = "fetch.max.wait.ms", ms(500);
        /// the soft limit on the size of a fetch response in bytes.
        fetch_max_bytes: i32 = "fetch.max.bytes", 52_428_800;
        /// the soft limit on the bytes per partition in a fetch response.
        max_partition_fetch_bytes: i32 = "max.partition.fetch.bytes", 1_048_576;
        /// the maximum number of records that one `poll` returns.
        max_poll_records: usize = "max.poll.records", 500;
        /// what to do when a position is not in the log.
        auto_offset_reset: OffsetReset = "auto.offset.reset", OffsetReset::Latest;
        /// whether records of open and aborted transactions are returned.
        isolation_level: IsolationLevel = "isolation.level", IsolationLevel::ReadUncommitted;
        /// the rack that this consumer runs in. If the brokers allow it, the consumer fetches from
        /// a replica in the same rack.
        client_rack: Option<String> = "client.rack", None;
        /// whether to verify the CRC of every batch.
        check_crcs: bool = "check.crcs", true;
        /// the consumer group. This and the following settings apply to a
        /// [`GroupConsumer`](crate::GroupConsumer).
        group_id: Option<String> = "group.id", None;
        /// the id of a static member, which keeps its partitions if it rejoins within
        /// `session.timeout.ms`.
        group_instance_id: Option<String> = "group.instance.id", None;
        /// the rebalance protocol. With `consumer`, the brokers choose the assignor and the
        /// timings, so changing `partition.assignment.strategy`, `session.timeout.ms` or
        /// `heartbeat.interval.ms` is an error.
        group_protocol: GroupProtocol = "group.protocol", GroupProtocol::Classic;
        /// the coordinator's assignor with `group.protocol=consumer`, such as `uniform` or `range`.
        /// `None` selects the first of the brokers' `group.consumer.assignors`.
        group_remote_assignor: Option<String> = "group.remote.assignor", None;
        /// the supported assignment strategies, in order of preference. Members keep consuming
        /// during a rebalance only if all of them are cooperative.
        partition_assignment_strategy: Vec<AssignmentStrategy> = "partition.assignment.strategy",
            vec![AssignmentStrategy::Range, AssignmentStrategy::CooperativeSticky];
        /// how long a member may go without a heartbeat before it loses its partitions.
        session_timeout: Duration = "session.timeout.ms", ms(45_000);
        /// how often a member sends a heartbeat.
        heartbeat_interval: Duration = "heartbeat.interval.ms", ms(3_000);
        /// how long the application may go without polling before the member leaves the group.
        max_poll_interval: Duration = "max.poll.interval.ms", ms(300_000);
        /// whether positions are committed automatically.
        enable_auto_commit: bool = "enable.auto.commit", true;
        /// how often positions are committed automatically.
        auto_commit_interval: Duration = "auto.commit.interval.ms", ms(5_000);
    }
}

macro_rules! whole {
    ($(#[$doc:meta])* $struct:ident($own:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $struct {
            /// Settings shared by producers and consumers.
            pub client: ClientConfig,
            /// Settings specific to this kind of client.
            pub own: $own,
        }

        impl $struct {
            /// Creates the default configuration for the cluster at `bootstrap_servers`, a
            /// comma-separated list of `host:port`.
            ///
            /// # Errors
            /// If `bootstrap_servers` is not a list of addresses.
            pub fn new(bootstrap_servers: &str) -> Result<Self, ConfigError> {
                Self::default().with("bootstrap.servers", bootstrap_servers)
            }

            /// Returns the configuration with one setting changed.
            ///
            /// # Errors
            /// If the setting is unknown or the value is invalid.
            pub fn with(mut self, name: &str, value: &str) -> Result<Self, ConfigError> {
                self.set(name, value)?;
                Ok(self)
            }

            /// Returns the configuration with several settings changed.
            ///
            /// # Errors
            /// If any setting is unknown or invalid. The error lists all of them.
            pub fn with_all(
                mut self,
                settings: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
            ) -> Result<Self, ConfigError> {
                let mut settings: Vec<_> = settings.into_iter().collect();
                // Apply `security.protocol` first, because it decides which prefixes, such as
                // `SSL://`, are allowed in `bootstrap.servers`.
                settings.sort_by_key(|(name, _)| name.as_ref() != "security.protocol");
                let errors = settings
                    .iter()
                    .filter_map(|(name, value)| self.set(name.as_ref(), value.as_ref()).err());
                ConfigError::of_all(errors)?;
                Ok(self)
            }

            /// Changes one setting.
            ///
            /// # Errors
            /// As [`with`](Self::with).
            pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
                if self.client.try_set_any(name, value)? || self.own.try_set(name, value)? {
                    return Ok(());
                }
                Err(unknown(name, <$own>::NAMES))
            }
        }
    };
}

whole! {
    /// All settings of a producer.
    ///
    /// ```
    /// use kuorum_client::ProducerConfig;
    ///
    /// let config = ProducerConfig::new("localhost:9092")?.with("compression.type", "zstd")?;
    /// assert!(config.validate()?.enabled);
    /// # Ok::<(), kuorum_client::ConfigError>(())
    /// ```
    ProducerConfig(ProducerSettings)
}
whole! {
    /// All settings of a consumer.
    ///
    /// ```
    /// use kuorum_client::ConsumerConfig;
    ///
    /// let config = ConsumerConfig::new("localhost:9092")?.with("group.id", "billing")?;
    /// assert_eq!(config.own.group_id.as_deref(), Some("billing"));
    /// # Ok::<(), kuorum_client::ConfigError>(())
    /// ```
    ConsumerConfig(ConsumerSettings)
}

/// Whether a producer is idempotent, as resolved from all of its settings.
///
/// ```
/// use kuorum_client::ProducerConfig;
///
/// let idempotence = ProducerConfig::default().with("acks", "1")?.validate()?;
/// assert!(!idempotence.enabled);
/// assert_eq!(idempotence.ruled_out_by, Some("acks is not all"));
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idempotence {
    /// Whether idempotence is enabled.
    pub enabled: bool,
    /// The reason why idempotence is off although it is the default: another setting is
    /// incompatible with it. The producer logs this reason as a warning.
    pub ruled_out_by: Option<&'static str>,
}

impl ProducerConfig {
    /// Checks the settings for conflicts and resolves whether idempotence is enabled.
    ///
    /// # Errors
    /// If explicit settings conflict, or a value is out of range.
    pub fn validate(&self) -> Result<Idempotence, ConfigError> {
        let own = &self.own;
        let ruled_out_by = match own {
            ProducerSettings {
                acks: Acks::None | Acks::Leader,
                ..
            } => Some("acks is not all"),
            ProducerSettings { retries: 0, .. } => Some("retries is 0"),
            _ => None,
        };
        let enabled = own.enable_idempotence.unwrap_or(ruled_out_by.is_none());
        ConfigError::check(&[
            (
                own.max_in_flight < 1,
                "max.in.flight.requests.per.connection must be at least 1",
            ),
            (
                own.batch_size > own.buffer_memory,
                "batch.size must not exceed buffer.memory",
            ),
            (
                own.delivery_timeout < own.linger + self.client.request_timeout,
                "delivery.timeout.ms must be at least linger.ms plus request.timeout.ms",
            ),
            (
                matches!(own.compression_type, Codec::Unknown(_)),
                "compression.type must be one of the known codecs",
            ),
            (
                own.transactional_id.as_deref() == Some(""),
                "transactional.id must not be empty",
            ),
            (
                enabled && ruled_out_by.is_some(),
                "enable.idempotence needs acks=all and retries above 0",
            ),
            (
                own.transactional_id.is_some() && !enabled,
                "transactional.id needs enable.idempotence, acks=all and retries above 0",
            ),
            (
                enabled && own.max_in_flight > 5,
                "max.in.flight.requests.per.connection above 5 needs enable.idempotence=false",
            ),
        ])?;
        self.client.security.validate()?;
        let ruled_out_by = ruled_out_by.filter(|_| own.enable_idempotence.is_none());
        Ok(Idempotence {
            enabled,
            ruled_out_by,
        })
    }
}

impl fmt::Display for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.show())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_kafkas() {
        let producer = ProducerConfig::default().own.to_properties();
        let consumer = ConsumerConfig::default().own.to_properties();
        let client = ClientConfig::default().to_properties();
        let rows = [
            (&producer, "acks", "all"),
            (&producer, "batch.size", "16384"),
            (&producer, "buffer.memory", "33554432"),
            (&producer, "delivery.timeout.ms", "120000"),
            (&producer, "linger.ms", "5"),
            (&producer, "max.block.ms", "60000"),
            (&producer, "max.in.flight.requests.per.connection", "5"),
            (&producer, "max.request.size", "1048576"),
            (&producer, "retries", "2147483647"),
            (&producer, "compression.type", "none"),
            (&producer, "transaction.timeout.ms", "60000"),
            (&client, "retry.backoff.ms", "100"),
            (&client, "retry.backoff.max.ms", "1000"),
            (&client, "request.timeout.ms", "30000"),
            (&client, "metadata.max.age.ms", "300000"),
            (&consumer, "auto.offset.reset", "latest"),
            (&consumer, "isolation.level", "read_uncommitted"),
            (&consumer, "fetch.max.bytes", "52428800"),
            (&consumer, "max.poll.records", "500"),
            (&consumer, "group.protocol", "classic"),
            (&consumer, "enable.auto.commit", "true"),
            (&consumer, "auto.commit.interval.ms", "5000"),
            (&consumer, "session.timeout.ms", "45000"),
            (&consumer, "heartbeat.interval.ms", "3000"),
            (&consumer, "max.poll.interval.ms", "300000"),
            (
                &consumer,
                "partition.assignment.strategy",
                "range,cooperative-sticky",
            ),
        ];
        for (settings, name, value) in rows {
            assert_eq!(settings[name], value, "{name}");
        }
    }

    #[test]
    fn names_and_values_are_checked() {
        let set = |name: &str, value: &str| ProducerConfig::default().with(name, value);
        assert_eq!(set("acks", "-1").unwrap().own.acks, Acks::All);
        assert_eq!(set("linger.ms", " 20 ").unwrap().own.linger, ms(20));
        for (text, expected) in [("False", Some(false)), ("TRUE", Some(true)), ("no", None)] {
            let found = ConsumerConfig::default().with("enable.auto.commit", text);
            let found = found.ok().map(|config| config.own.enable_auto_commit);
            assert_eq!(found, expected, "{text}");
        }
        let unknown = set("linger.sm", "5").unwrap_err().to_string();
        assert_eq!(
            unknown,
            "there is no setting linger.sm; did you mean linger.ms?"
        );
        let invalid = set("acks", "2").unwrap_err().to_string();
        assert_eq!(invalid, "acks cannot be \"2\": all, 1 or 0 is expected");
    }

    #[test]
    fn all_problems_are_reported_at_once() {
        let keys_of = |error: ConfigError, keys: &[&str]| {
            let text = error.to_string();
            assert_eq!(text.lines().count(), keys.len(), "{text}");
            let mut lines = text.lines().zip(keys);
            assert!(lines.all(|(line, key)| line.contains(key)), "{text}");
        };
        let wrong = [("acks", "2"), ("retries", "3"), ("linger.sm", "5")];
        let refused = ProducerConfig::default().with_all(wrong).unwrap_err();
        keys_of(refused, &["acks", "linger.sm"]);
        let conflicting = [("buffer.memory", "1"), ("delivery.timeout.ms", "1")];
        let config = ProducerConfig::default().with_all(conflicting).unwrap();
        let refused = config.validate().unwrap_err();
        keys_of(refused, &["buffer.memory", "delivery.timeout.ms"]);
    }

    #[test]
    fn strategies_are_taken_by_both_of_their_names() {
        use AssignmentStrategy::{CooperativeSticky, Range};
        let name = "partition.assignment.strategy";
        let set = |value| ConsumerConfig::default().with(name, value);
        for (text, expected) in [
            ("range", vec![Range]),
            (
                "org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
                vec![CooperativeSticky],
            ),
            ("cooperative-sticky, range", vec![CooperativeSticky, Range]),
        ] {
            let found = set(text).unwrap().own.partition_assignment_strategy;
            assert_eq!(found, expected, "{text}");
        }
        for text in ["", "range,", "roundrobin"] {
            assert!(set(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses_are_taken_as_they_are_written_elsewhere() {
        let rows: [(&str, &[&str]); 9] = [
            ("a:1", &["a:1"]),
            ("a:1, b:2", &["a:1", "b:2"]),
            (" a:1 b:2,\tc:3, ", &["a:1", "b:2", "c:3"]),
            ("PLAINTEXT://a:1", &["a:1"]),
            ("plaintext://a:1, PLAINTEXT://b:2/", &["a:1", "b:2"]),
            ("CLIENT://127.0.0.1:9092", &["127.0.0.1:9092"]),
            ("PLAINTEXT_HOST://[::1]:9092", &["[::1]:9092"]),
            ("[::1]:9092", &["[::1]:9092"]),
            ("a:1,a:1", &["a:1", "a:1"]),
        ];
        for (text, expected) in rows {
            let config = ProducerConfig::new(text).expect(text);
            assert_eq!(config.client.bootstrap_servers, expected, "{text}");
        }
        for text in [
            "",
            ",",
            "host",
            "host:",
            ":9092",
            "a:1,b",
            "a:99999",
            "SSL://a:1",
            "SASL_PLAINTEXT://a:1",
            "http://a:1",
            "PLAINTEXT://",
            "PLAINTEXT://a",
            "a/b:1",
        ] {
            assert!(ProducerConfig::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn idempotence_is_the_default_unless_ruled_out() {
        type Weighed = Result<Option<(bool, Option<&'static str>)>, ()>;
        type Settings<'a> = &'a [(&'a str, &'a str)];
        let on: Weighed = Ok(Some((true, None)));
        let rows: [(Settings<'_>, Weighed); 16] = [
            (&[], on),
            (&[("enable.idempotence", "true")], on),
            (&[("enable.idempotence", "false")], Ok(Some((false, None)))),
            (&[("acks", "1")], Ok(Some((false, Some("acks is not all"))))),
            (&[("acks", "0")], Ok(Some((false, Some("acks is not all"))))),
            (&[("retries", "0")], Ok(Some((false, Some("retries is 0"))))),
            (&[("acks", "1"), ("enable.idempotence", "true")], Err(())),
            (&[("retries", "0"), ("enable.idempotence", "true")], Err(())),
            (&[("max.in.flight.requests.per.connection", "6")], Err(())),
            (
                &[
                    ("max.in.flight.requests.per.connection", "6"),
                    ("enable.idempotence", "false"),
                ],
                Ok(Some((false, None))),
            ),
            (&[("max.in.flight.requests.per.connection", "1")], on),
            (&[("transactional.id", "t")], on),
            (&[("transactional.id", "")], Err(())),
            (&[("transactional.id", "t"), ("acks", "1")], Err(())),
            (
                &[("transactional.id", "t"), ("enable.idempotence", "false")],
                Err(()),
            ),
            (&[("delivery.timeout.ms", "30000")], Err(())),
        ];
        for (settings, expected) in rows {
            let mut config = ProducerConfig::default();
            for (name, value) in settings {
                config.set(name, value).unwrap();
            }
            let found = config
                .validate()
                .map(|found| Some((found.enabled, found.ruled_out_by)))
                .map_err(|_| ());
            assert_eq!(found, expected, "{settings:?}");
        }
    }
}
