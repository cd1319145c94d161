//! The controller's shell: a quorum of processes that agrees on the metadata log, and what brokers
//! and operators ask of it.
//! Law: decisions are pure and live in `kuorum_metadata`; here they meet time, disk and network.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod controller;
pub mod identity;

mod probe;
pub mod quorum;

pub mod active;
mod coordinator_topics;
pub mod events;
pub mod feed;
pub mod foreign_brokers;
pub mod office_metrics;
pub mod replay;
pub mod ticker;

pub mod admin;
pub mod fleet;
pub mod rpc;
