//! The Kuorum broker: stores partitions on disk and serves them over the Kafka protocol.
//!
//! The controllers make cluster-wide decisions, and the `partition` module makes per-partition
//! ones. The rest of this crate carries them out. Request handlers are thin and typed.
//!
//! Invariant: no synchronous lock is held across an await, and every task has an owner.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod authorizer;
pub mod config;
pub mod context;
pub mod loggers;

mod connection_limit;
pub mod coordinators;
pub mod disk_threads;
pub mod disk_watch;
pub mod dispatch;
pub mod fetch_memory;
pub mod fetch_session;
pub mod follower_session;
pub mod group_watch;
pub mod handlers;
pub mod parked_fetch;

pub mod alter_partition;
pub mod assign_directories;
pub mod event_reporter;
pub mod log_cleaner;
pub mod log_maintenance;
pub mod partition;
pub mod peers;
pub mod producer_ids;
pub mod replica_fetcher;
pub mod replica_manager;
pub mod replica_set;
pub mod salvage;
pub mod throttle;
pub mod topic_settings;
pub mod transaction_watch;
pub mod transactions;

pub mod cluster;
pub mod control_runtime;
mod watchdog;

pub mod broker;

pub mod http;
pub mod metrics;

#[cfg(test)]
mod testing;
