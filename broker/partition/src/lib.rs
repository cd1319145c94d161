//! A broker's replicas. [`Partition`] joins one log to its replication rules, and
//! [`replica_set::ReplicaSet`] keeps all replicas consistent with the disks and the metadata.
//!
//! The code is synchronous. Callers pass in the time and carry out the returned effects, so the
//! broker and the simulation run the same code.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

mod partition;
pub mod replica_set;
pub mod topic_settings;

pub use partition::*;

/// This crate logs under the broker's name, so that the level of `kuorum_broker` applies to it.
const LOGGER: &str = "kuorum_broker::replica_set";
