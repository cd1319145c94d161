//! Typed, validated broker and controller configuration.
//!
//! A process uses the keys of its own role, ignores those of the other role, and rejects unknown
//! keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use kuorum_protocol::BrokerId;

use super::value::items;
use super::{
    ConfigError, ConfigErrors, ConfigKey, KeyDefault, RawConfig, Scope, did_you_mean, file_key,
    unknown_key,
};
use crate::control::heartbeats::{Timings, UNTOLD_SESSION, default_session};
use crate::record::Listener;

/// The listener clients use.
pub const CLIENT: &str = "CLIENT";
/// The listener brokers use among themselves.
pub const INTERNAL: &str = "INTERNAL";
const PLAINTEXT: &str = "PLAINTEXT";

/// Which process a file is read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Broker,
    Controller,
}

/// A file's values, checked, defaults filled in.
///
/// Validation continues after an error so that all problems are reported at once. A rejected key
/// reads as a placeholder, which never leaves this module because [`Self::finish`] fails.
#[derive(Debug, Default)]
struct Validated {
    /// The effective values of the role's own keys.
    values: BTreeMap<&'static str, String>,
    /// The role's keys and the cluster-wide keys that the file sets explicitly. Used to describe
    /// configs.
    given: BTreeMap<String, String>,
    problems: Vec<ConfigError>,
}

/// Checks each key of a file by itself.
fn validate(raw: &RawConfig, role: Role) -> Validated {
    let mut checked = Validated {
        problems: raw.malformed().to_vec(),
        ..Validated::default()
    };
    for (name, value) in raw.iter() {
        match file_key(name) {
            None => checked.reject(name, unknown_key(name, did_you_mean(name))),
            Some(key) if concerns(key, role) => match file_value(key, value) {
                Ok(value) => drop(checked.given.insert(name.to_owned(), value)),
                Err(error) => checked.problems.push(error),
            },
            Some(_) => {}
        }
    }
    for key in super::KEYS.iter().filter(|key| concerns(key, role)) {
        let given = checked.given.get(key.name).map(String::as_str);
        if let Some(value) = given.or(key.default_value()) {
            checked.values.insert(key.name, value.to_owned());
        } else if key.default == KeyDefault::Required && checked.is_valid(key.name) {
            checked.reject(key.name, format!("missing key {}: {}", key.name, key.doc));
        }
    }
    checked
}

/// The canonical form of a value in a file. Only optional texts and lists may be empty.
fn file_value(key: &ConfigKey, value: &str) -> Result<String, ConfigError> {
    let (name, canonical) = (key.name, key.canonical(value));
    let advice = match key.default {
        _ if !value.trim().is_empty() => return canonical,
        KeyDefault::Required => key.doc.to_owned(),
        _ if canonical.is_ok() => return canonical,
        KeyDefault::Is(default) => format!("set one, or remove the line to use {default}"),
        KeyDefault::Null => "set one, or remove the line".to_owned(),
    };
    Err(ConfigError::new(
        name,
        format!("{name} has no value: {advice}"),
    ))
}

fn concerns(key: &ConfigKey, role: Role) -> bool {
    match key.scope {
        Scope::Topic | Scope::Group => false,
        Scope::Cluster | Scope::Process => true,
        Scope::Broker | Scope::BrokerLive => role == Role::Broker,
        Scope::Controller => role == Role::Controller,
    }
}

impl Validated {
    fn reject(&mut self, name: &str, message: impl Into<String>) {
        self.problems.push(ConfigError::new(name, message));
    }

    fn is_valid(&self, name: &str) -> bool {
        let mut keys = self.problems.iter().map(|problem| problem.key.as_deref());
        !keys.any(|key| key == Some(name))
    }

    /// Rejects the first of `names` unless `holds` is true. Skipped if one of the keys is already
    /// rejected, because the condition was then computed from a placeholder.
    fn require(&mut self, holds: bool, names: &[&str], message: impl Into<String>) {
        if !holds && names.iter().all(|name| self.is_valid(name)) {
            self.reject(names[0], message);
        }
    }

    fn require_below(&mut self, low: (&str, Duration), high: (&str, Duration)) {
        let message = format!("{} must be below {}", low.0, high.0);
        self.require(low.1 < high.1, &[low.0, high.0], message);
    }

    /// Returns `config`, or all errors if any key was rejected.
    fn finish<T>(self, config: T) -> Result<T, ConfigErrors> {
        match self.problems.is_empty() {
            true => Ok(config),
            false => Err(ConfigErrors(self.problems)),
        }
    }

    fn text(&self, name: &'static str) -> &str {
        match self.values.get(name) {
            Some(value) => value.trim(),
            None => {
                assert!(!self.is_valid(name), "{name} is optional or not the role's");
                ""
            }
        }
    }

    fn optional(&self, name: &'static str) -> Option<&str> {
        self.values
            .get(name)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }

    fn number<T: TryFrom<i64>>(&self, name: &'static str) -> T {
        let number: i64 = match self.text(name) {
            "" => 0,
            text => text.parse().expect("checked to be a whole number"),
        };
        T::try_from(number)
            .ok()
            .expect("the key's range fits the field")
    }

    /// Reads a number and drops its fractional part.
    fn rate(&self, name: &'static str) -> u64 {
        let rate: f64 = self.text(name).parse().expect("checked to be a number");
        rate as u64
    }

    fn millis(&self, name: &'static str) -> Duration {
        Duration::from_millis(self.number(name))
    }

    fn optional_millis(&self, name: &'static str) -> Option<Duration> {
        self.optional(name).map(|_| self.millis(name))
    }

    /// Reads a duration and checks that it lies between the values of the keys `min` and `max`.
    fn between(&mut self, name: &'static str, min: &'static str, max: &'static str) -> Duration {
        let value = self.millis(name);
        self.require(
            (self.millis(min)..=self.millis(max)).contains(&value),
            &[name, min, max],
            format!("{name} must lie between {min} and {max}"),
        );
        value
    }

    fn flag(&self, name: &'static str) -> bool {
        self.text(name) == "true"
    }

    fn address(&mut self, name: &'static str) -> ListenAddress {
        let address = ListenAddress::parse(self.text(name));
        let message = format!("{name} must be host:port, not `{}`", self.text(name));
        self.require(address.is_some(), &[name], message);
        address.unwrap_or_default()
    }

    fn voters(&mut self) -> Vec<Voter> {
        let name = "controller.quorum.voters";
        let mut voters: Vec<Voter> = Vec::new();
        let text = self.text(name).to_owned();
        for item in items(&text) {
            let voter = item.split_once('@').and_then(|(id, address)| {
                let id = id.trim().parse().ok()?;
                let address = ListenAddress::parse(address)?;
                Some(Voter { id, address })
            });
            match voter {
                None => self.reject(name, format!("{name}: `{item}` is not id@host:port")),
                Some(voter) if voters.iter().any(|known| known.id == voter.id) => {
                    self.reject(name, format!("{name} names controller {} twice", voter.id));
                }
                Some(voter) => voters.push(voter),
            }
        }
        self.require(!voters.is_empty(), &[name], format!("{name} is empty"));
        voters
    }

    fn log_format(&self) -> LogFormat {
        match self.text("log.format") {
            "json" => LogFormat::Json,
            _ => LogFormat::Text,
        }
    }
}

/// A host and port to listen on or connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenAddress {
    pub host: String,
    pub port: u16,
}

impl ListenAddress {
    /// Parses `host:port`. An IPv6 host is enclosed in brackets.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        Some(Self {
            host: Some(host).filter(|host| !host.is_empty())?.to_owned(),
            port: port.parse().ok()?,
        })
    }

    /// Whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost"
            || self
                .host
                .parse::<std::net::IpAddr>()
                .is_ok_and(|address| address.is_loopback())
    }

    /// Whether this is a wildcard address such as `0.0.0.0`, which cannot be advertised.
    pub fn is_unspecified(&self) -> bool {
        self.host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_unspecified())
    }
}

impl std::fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// One controller of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Its `node.id`.
    pub id: u64,
    /// Its `controller.listener`.
    pub address: ListenAddress,
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// A broker's configuration. Topic defaults are not included: they come from the metadata image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    pub node_id: BrokerId,
    pub voters: Vec<Voter>,
    /// Where Kafka clients connect.
    pub client_listener: ListenAddress,
    /// Where other brokers connect.
    pub internal_listener: ListenAddress,
    /// The advertised addresses of the CLIENT and INTERNAL listeners.
    pub advertised_listeners: Vec<Listener>,
    pub http_listener: ListenAddress,
    pub log_dirs: Vec<PathBuf>,
    pub rack: Option<String>,
    /// `replica.selector.class` is set: consumers may read from followers.
    pub follower_reads: bool,
    pub log_format: LogFormat,
    /// The longest session timeout to expect. The controllers determine the actual timeout.
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub auto_create_topics_enable: bool,
    pub replica_lag_time_max: Duration,
    pub replica_fetch_min_bytes: i32,
    pub replica_fetch_max_bytes: i32,
    pub replica_fetch_response_max_bytes: i32,
    pub replica_fetch_wait_max: Duration,
    pub replica_fetch_backoff: Duration,
    pub high_watermark_checkpoint_interval: Duration,
    pub fetch_max_bytes: i32,
    pub fetch_memory_max_bytes: usize,
    pub fetch_session_slots: usize,
    pub socket_request_max_bytes: usize,
    pub max_connections: usize,
    pub connections_max_idle: Duration,
    pub controlled_shutdown_enable: bool,
    pub controlled_shutdown_timeout: Duration,
    pub log_retention_check_interval: Duration,
    /// Limit on the total size of salvaged data.
    pub salvage_max_bytes: u64,
    /// How long a truncation waits for the truncated records to be copied.
    pub salvage_copy_max: Duration,
    pub producer_id_expiration: Duration,
    pub log_cleaner_backoff: Duration,
    pub log_cleaner_dedupe_buffer_bytes: usize,
    pub log_cleaner_io_max_bytes_per_second: u64,
    pub group_initial_rebalance_delay: Duration,
    pub group_min_session_timeout: Duration,
    pub group_max_session_timeout: Duration,
    pub group_max_size: usize,
    /// Whether groups may speak the protocol of KIP-848.
    pub group_consumer_enable: bool,
    pub group_consumer_session_timeout: Duration,
    pub group_consumer_heartbeat_interval: Duration,
    /// The limits of one group's own session timeout.
    pub group_consumer_session_timeouts: RangeInclusive<Duration>,
    /// The limits of one group's own heartbeat interval.
    pub group_consumer_heartbeat_intervals: RangeInclusive<Duration>,
    pub group_consumer_max_size: usize,
    /// Assignor names. The first is the default for members that request none.
    pub group_consumer_assignors: Vec<String>,
    pub group_consumer_migration_policy: String,
    pub offset_metadata_max_bytes: usize,
    pub offsets_retention: Duration,
    pub offsets_retention_check_interval: Duration,
    pub transaction_max_timeout: Duration,
    pub transactional_id_expiration: Duration,
    /// Whether the first batch of an older client's transaction is verified.
    pub transaction_partition_verification_enable: bool,
    pub transaction_abort_interval: Duration,
    pub transactional_id_expiry_interval: Duration,
    /// The values set explicitly in the config file, for DescribeConfigs.
    pub given: BTreeMap<String, String>,
}

impl BrokerConfig {
    /// Validates a raw config and converts it to typed values.
    pub fn load(raw: &RawConfig) -> Result<Self, ConfigErrors> {
        let mut values = validate(raw, Role::Broker);
        let listeners = listeners(&mut values, "listeners");
        let is_complete = values.is_valid("listeners");
        let [client_listener, internal_listener] = [CLIENT, INTERNAL].map(|name| {
            let found = listeners.iter().find(|(listener, _)| listener == name);
            if found.is_none() && is_complete {
                let message = format!("listeners has no {name}; write {name}://host:port");
                values.reject("listeners", message);
            }
            found
                .map(|(_, address)| address.clone())
                .unwrap_or_default()
        });
        let heartbeat_interval = values.millis("broker.heartbeat.interval.ms");
        let session_timeout = values
            .optional_millis("broker.session.timeout.ms")
            .unwrap_or_else(|| default_session(heartbeat_interval).max(UNTOLD_SESSION));
        values.require_below(
            ("broker.heartbeat.interval.ms", heartbeat_interval),
            ("broker.session.timeout.ms", session_timeout),
        );
        let log_dirs: Vec<PathBuf> = items(values.text("log.dirs")).map(PathBuf::from).collect();
        let distinct: BTreeSet<&PathBuf> = log_dirs.iter().collect();
        values.require(
            !log_dirs.is_empty() && distinct.len() == log_dirs.len(),
            &["log.dirs"],
            "log.dirs must name at least one directory, and none twice",
        );
        // Brackets would make the first directory a relative path that nobody meant.
        values.require(
            !values.text("log.dirs").starts_with('['),
            &["log.dirs"],
            "log.dirs takes directories separated by commas, without brackets",
        );
        let (min, max) = (
            "group.min.session.timeout.ms",
            "group.max.session.timeout.ms",
        );
        values.require(
            values.millis(min) <= values.millis(max),
            &[min, max],
            format!("{min} must not be above {max}"),
        );
        let config = Self {
            node_id: BrokerId(values.number("node.id")),
            voters: values.voters(),
            client_listener,
            internal_listener,
            advertised_listeners: advertised(&mut values, &listeners),
            http_listener: values.address("http.listener"),
            log_dirs,
            follower_reads: values.optional("replica.selector.class").is_some(),
            rack: values.optional("broker.rack").map(str::to_owned),
            log_format: values.log_format(),
            session_timeout,
            heartbeat_interval,
            auto_create_topics_enable: values.flag("auto.create.topics.enable"),
            replica_lag_time_max: values.millis("replica.lag.time.max.ms"),
            replica_fetch_min_bytes: values.number("replica.fetch.min.bytes"),
            replica_fetch_max_bytes: values.number("replica.fetch.max.bytes"),
            replica_fetch_response_max_bytes: values.number("replica.fetch.response.max.bytes"),
            replica_fetch_wait_max: values.millis("replica.fetch.wait.max.ms"),
            replica_fetch_backoff: values.millis("replica.fetch.backoff.ms"),
            high_watermark_checkpoint_interval: values
                .millis("replica.high.watermark.checkpoint.interval.ms"),
            fetch_max_bytes: values.number("fetch.max.bytes"),
            fetch_memory_max_bytes: values.number("fetch.memory.max.bytes"),
            fetch_session_slots: values.number("max.incremental.fetch.session.cache.slots"),
            socket_request_max_bytes: values.number("socket.request.max.bytes"),
            max_connections: values.number("max.connections"),
            connections_max_idle: values.millis("connections.max.idle.ms"),
            controlled_shutdown_enable: values.flag("controlled.shutdown.enable"),
            controlled_shutdown_timeout: values.millis("controlled.shutdown.timeout.ms"),
            log_retention_check_interval: values.millis("log.retention.check.interval.ms"),
            salvage_max_bytes: values.number("salvage.max.bytes"),
            salvage_copy_max: values.millis("salvage.copy.max.ms"),
            producer_id_expiration: values.millis("producer.id.expiration.ms"),
            transaction_partition_verification_enable: values
                .flag("transaction.partition.verification.enable"),
            log_cleaner_backoff: values.millis("log.cleaner.backoff.ms"),
            log_cleaner_dedupe_buffer_bytes: values.number("log.cleaner.dedupe.buffer.size"),
            log_cleaner_io_max_bytes_per_second: values.rate("log.cleaner.io.max.bytes.per.second"),
            group_initial_rebalance_delay: values.millis("group.initial.rebalance.delay.ms"),
            group_min_session_timeout: values.millis("group.min.session.timeout.ms"),
            group_max_session_timeout: values.millis("group.max.session.timeout.ms"),
            group_max_size: values.number("group.max.size"),
            group_consumer_enable: values
                .text("group.coordinator.rebalance.protocols")
                .contains("consumer"),
            group_consumer_session_timeout: values.between(
                "group.consumer.session.timeout.ms",
                "group.consumer.min.session.timeout.ms",
                "group.consumer.max.session.timeout.ms",
            ),
            group_consumer_heartbeat_interval: values.between(
                "group.consumer.heartbeat.interval.ms",
                "group.consumer.min.heartbeat.interval.ms",
                "group.consumer.max.heartbeat.interval.ms",
            ),
            group_consumer_session_timeouts: values.millis("group.consumer.min.session.timeout.ms")
                ..=values.millis("group.consumer.max.session.timeout.ms"),
            group_consumer_heartbeat_intervals: values
                .millis("group.consumer.min.heartbeat.interval.ms")
                ..=values.millis("group.consumer.max.heartbeat.interval.ms"),
            group_consumer_max_size: values.number("group.consumer.max.size"),
            group_consumer_assignors: items(values.text("group.consumer.assignors"))
                .map(str::to_owned)
                .collect(),
            group_consumer_migration_policy: values
                .text("group.consumer.migration.policy")
                .to_owned(),
            offset_metadata_max_bytes: values.number("offset.metadata.max.bytes"),
            offsets_retention: Duration::from_secs(
                60 * values.number::<u64>("offsets.retention.minutes"),
            ),
            offsets_retention_check_interval: values.millis("offsets.retention.check.interval.ms"),
            transaction_max_timeout: values.millis("transaction.max.timeout.ms"),
            transactional_id_expiration: values.millis("transactional.id.expiration.ms"),
            transaction_abort_interval: values
                .millis("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            transactional_id_expiry_interval: values
                .millis("transaction.remove.expired.transaction.cleanup.interval.ms"),
            given: values.given.clone(),
        };
        values.finish(config)
    }

    /// Returns the cluster-wide values set in this file. They take effect only when set in the
    /// active controller's file.
    pub fn cluster_values(&self) -> BTreeMap<String, String> {
        cluster_values(&self.given)
    }
}

/// A controller's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerConfig {
    pub node_id: u64,
    pub voters: Vec<Voter>,
    /// Where controllers and brokers connect.
    pub controller_listener: ListenAddress,
    /// The HTTP admin API.
    pub admin_listener: ListenAddress,
    pub admin_allow_unauthenticated: bool,
    pub metadata_log_dir: PathBuf,
    pub log_format: LogFormat,
    pub session_timeout: Option<Duration>,
    pub disconnect_grace: Duration,
    pub quorum_heartbeat_interval: Duration,
    pub quorum_election_timeout_min: Duration,
    pub quorum_election_timeout_max: Duration,
    pub quorum_install_snapshot_timeout: Duration,
    pub max_records_between_snapshots: u64,
    pub records_kept_after_snapshot: u64,
    pub max_events: usize,
    pub auto_leader_rebalance_enable: bool,
    pub leader_imbalance_check_interval: Duration,
    /// The values set explicitly in the config file, used to describe configs.
    pub given: BTreeMap<String, String>,
}

impl ControllerConfig {
    /// Validates a raw config and converts it to typed values.
    pub fn load(raw: &RawConfig) -> Result<Self, ConfigErrors> {
        let mut values = validate(raw, Role::Controller);
        let config = Self {
            node_id: values.number("node.id"),
            voters: values.voters(),
            controller_listener: values.address("controller.listener"),
            admin_listener: values.address("admin.listener"),
            admin_allow_unauthenticated: values.flag("admin.allow.unauthenticated"),
            metadata_log_dir: PathBuf::from(values.text("metadata.log.dir")),
            log_format: values.log_format(),
            session_timeout: values.optional_millis("broker.session.timeout.ms"),
            disconnect_grace: values.millis("broker.disconnect.grace.ms"),
            quorum_heartbeat_interval: values.millis("quorum.heartbeat.interval.ms"),
            quorum_election_timeout_min: values.millis("quorum.election.timeout.min.ms"),
            quorum_election_timeout_max: values.millis("quorum.election.timeout.max.ms"),
            quorum_install_snapshot_timeout: values.millis("quorum.install.snapshot.timeout.ms"),
            max_records_between_snapshots: values
                .number("metadata.log.max.records.between.snapshots"),
            records_kept_after_snapshot: values.number("metadata.log.kept.after.snapshot"),
            max_events: values.number("metadata.events.max.count"),
            auto_leader_rebalance_enable: values.flag("auto.leader.rebalance.enable"),
            leader_imbalance_check_interval: Duration::from_secs(
                values.number("leader.imbalance.check.interval.seconds"),
            ),
            given: values.given.clone(),
        };
        config.check(&mut values);
        values.finish(config)
    }

    fn check(&self, values: &mut Validated) {
        let id = self.node_id;
        values.require(
            self.voters.iter().any(|voter| voter.id == id),
            &["controller.quorum.voters", "node.id"],
            format!("node.id {id} is not among controller.quorum.voters"),
        );
        let heartbeat = (
            "quorum.heartbeat.interval.ms",
            self.quorum_heartbeat_interval,
        );
        let min = (
            "quorum.election.timeout.min.ms",
            self.quorum_election_timeout_min,
        );
        let max = (
            "quorum.election.timeout.max.ms",
            self.quorum_election_timeout_max,
        );
        values.require_below(heartbeat, min);
        values.require_below(min, max);
        values.require(
            self.admin_listener.is_loopback() || self.admin_allow_unauthenticated,
            &["admin.listener", "admin.allow.unauthenticated"],
            format!(
                "admin.listener {} can be reached from other machines and nobody would have to \
                 authenticate; use a loopback address, or set admin.allow.unauthenticated=true",
                self.admin_listener
            ),
        );
    }

    /// Returns the values this controller records in the metadata log when it becomes active.
    pub fn recorded_values(&self) -> BTreeMap<String, String> {
        cluster_values(&self.given)
    }

    /// Returns the broker liveness timeouts.
    pub fn timings(&self) -> Timings {
        Timings {
            session_timeout: self.session_timeout,
            disconnect_grace: self.disconnect_grace,
        }
    }
}

fn cluster_values(given: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    given
        .iter()
        .filter(|(name, _)| file_key(name).is_some_and(|key| key.scope == Scope::Cluster))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Parses a comma-separated list of `NAME://host:port`. Kafka's usual name `PLAINTEXT` is an alias
/// for `CLIENT`.
fn listeners(values: &mut Validated, key: &'static str) -> Vec<(String, ListenAddress)> {
    let mut listeners: Vec<(String, ListenAddress)> = Vec::new();
    let text = values.optional(key).unwrap_or_default().to_owned();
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

fn advertised(values: &mut Validated, bound: &[(String, ListenAddress)]) -> Vec<Listener> {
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
