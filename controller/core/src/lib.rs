//! The controller without its admin API: the Raft quorum that replicates the metadata log, the
//! active controller, its background work and the routes that other nodes call.
//!
//! The decision logic is in `kuorum_rules` and does no I/O. This crate connects that logic to the
//! clock, disk and network.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod active;
pub mod activity;
pub mod archive;
pub mod broker_client;
pub mod coordinator_topics;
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
