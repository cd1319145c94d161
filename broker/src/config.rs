//! The broker's configuration, from its config file and its formatted log directories.
//!
//! It is read once, at startup. Topic configs are not here: their effective values come from the
//! metadata image.

use std::ops::Deref;
use std::path::Path;

use anyhow::Context as _;
use kuorum_coordinator::assignor::Assignor;
use kuorum_coordinator::{ConsumerSettings, MigrationPolicy, Settings, transaction};
use kuorum_metadata::config_def;
pub use kuorum_transport::read_external;

pub use kuorum_metadata::config_def::{CLIENT, INTERNAL};

/// The values from the broker's config file, plus the cluster id from its log directories.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    values: config_def::BrokerConfig,
    /// From `meta.properties`.
    pub cluster_id: String,
}

impl BrokerConfig {
    /// Combines the config file's values with the cluster id.
    pub fn new(values: config_def::BrokerConfig, cluster_id: String) -> Self {
        Self { values, cluster_id }
    }

    /// Returns the group coordinator's settings.
    pub fn groups(&self) -> Settings {
        Settings {
            initial_rebalance_delay: self.group_initial_rebalance_delay,
            min_session_timeout: self.group_min_session_timeout,
            max_session_timeout: self.group_max_session_timeout,
            max_size: self.group_max_size,
            offsets_retention: self.offsets_retention,
            expiry_interval: self.offsets_retention_check_interval,
            consumer: ConsumerSettings {
                session_timeout: self.group_consumer_session_timeout,
                heartbeat_interval: self.group_consumer_heartbeat_interval,
                session_timeouts: self.group_consumer_session_timeouts.clone(),
                heartbeat_intervals: self.group_consumer_heartbeat_intervals.clone(),
                max_size: self.group_consumer_max_size,
                assignors: self
                    .group_consumer_assignors
                    .iter()
                    .filter_map(|name| Assignor::find(name))
                    .collect(),
                migration_policy: MigrationPolicy::find(&self.group_consumer_migration_policy)
                    .unwrap_or_default(),
                // This value is only a placeholder. Whether a KIP-848 group may have classic
                // members depends on the cluster's feature level, which the group coordinator reads
                // from the metadata before each request.
                mixed_groups: false,
            },
        }
    }

    /// Returns the transaction coordinator's settings.
    pub fn transactions(&self) -> transaction::Settings {
        transaction::Settings {
            max_timeout: self.transaction_max_timeout,
            expiration: self.transactional_id_expiration,
            abort_interval: self.transaction_abort_interval,
            expiry_interval: self.transactional_id_expiry_interval,
        }
    }

    /// Returns the maximum size of a Fetch response, in bytes.
    pub fn fetch_max(&self) -> usize {
        usize::try_from(self.values.fetch_max_bytes).unwrap_or(0)
    }
}

impl Deref for BrokerConfig {
    type Target = config_def::BrokerConfig;

    fn deref(&self) -> &Self::Target {
        &self.values
    }
}

/// Reads and validates a config file. The error has a line for each problem.
pub fn load(path: &Path) -> anyhow::Result<config_def::BrokerConfig> {
    let file = std::fs::read(path)
        .with_context(|| format!("cannot read the configuration file {}", path.display()))?;
    let raw = config_def::read_properties(&file)
        .with_context(|| format!("cannot parse {}", path.display()))?;
    config_def::BrokerConfig::load_with(&raw, &read_external)
        .with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The coordinator crate has its own default settings, because it cannot depend on the broker's
    /// table of settings. The two sets of defaults must be equal.
    #[test]
    fn coordinator_defaults_match_the_table() {
        let raw = config_def::RawConfig::parse(
            "node.id=1\ncontroller.quorum.voters=1@h:1\nlisteners=CLIENT://h:2,INTERNAL://h:3\n\
             http.listener=h:4\nlog.dirs=/a",
        );
        let values = config_def::BrokerConfig::load(&raw).expect("a valid config");
        let config = BrokerConfig::new(values, String::new());
        let mut groups = config.groups();
        groups.consumer.mixed_groups = true;
        assert_eq!(groups, Settings::default());
        assert_eq!(config.transactions(), transaction::Settings::default());
    }
}
