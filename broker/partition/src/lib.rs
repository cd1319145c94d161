//! A broker's partition replicas. [`Partition`] combines one replica's log with its leader or
//! follower logic, and [`replica_set::ReplicaSet`] keeps all replicas consistent with the disks and
//! the cluster metadata.
//!
//! The code is synchronous. Callers pass in the current time and carry out the side effects that it
//! returns, so the broker and the simulation tests can run the same code.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod archive_note;
mod partition;
pub mod replica_set;
pub mod topic_settings;

pub use partition::*;

/// This crate logs under the broker's name, so that the level of `kuorum_broker` applies to it.
const LOGGER: &str = "kuorum_broker::replica_set";
