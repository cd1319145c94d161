//! The controller process: the Raft quorum that replicates the metadata log, and the APIs for
//! brokers and operators.
//!
//! The decision logic is in `kuorum_metadata` and does no I/O. This crate connects it to the clock,
//! disk and network.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod active;
pub mod activity;
pub mod admin;
pub mod archive;
pub mod broker_client;
pub mod controller;
mod coordinator_topics;
pub mod events;
pub mod feed;
pub mod foreign_brokers;
pub mod mirrors;
mod point_contents;
pub mod quorum;
pub mod rpc;
pub mod setup;
pub mod tasks;
pub mod tls;

pub use setup::{format, identity, initial_users, recover};
pub use tasks::{balancer, salvage_replay as replay, ticker};
