//! The seeded simulation: production types on simulated disks, with a simulated network and clock.
//!
//! Each world ([`replication`], [`groups`], [`shares`], [`transactions`], [`clocks`]) runs on one
//! thread. Nothing reads a real clock or real randomness, so a seed replays exactly.

pub mod checkers;
pub mod clocks;
mod coordinator;
pub mod groups;
mod queue;
mod random;
pub mod replication;
mod runner;
pub mod shares;
pub mod transactions;

pub use runner::{Options, Outcome};
