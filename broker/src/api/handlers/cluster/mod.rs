//! Handlers for cluster metadata and admin requests.
//!
//! Invariant: a read uses one metadata image, and metadata changes go only through `forward`.

pub mod api_versions;
pub mod metadata;

pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_log_dirs;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod list_config_resources;
pub mod list_partition_reassignments;

pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod config_changes;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_topics;
pub mod elect_leaders;
mod group_config_checks;
pub mod incremental_alter_configs;
pub mod raft_voters;
pub mod unregister_broker;
pub mod update_features;

pub mod acls;
pub mod authentication;
pub mod client_quotas;

mod new_topics;
pub(crate) mod view;

#[cfg(test)]
mod tests;
