//! The subcommands of `harness`.

pub mod chaos;
pub mod conformance;
pub mod demo;
pub mod faults;
pub mod handover;
pub mod kill_a_broker;
pub mod many_replicas;
pub mod power_cut;
pub mod soak;
pub mod tour;
