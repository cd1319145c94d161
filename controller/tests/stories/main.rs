//! Integration tests that run controllers in one process, on loopback.

#![allow(clippy::unwrap_used)] // A panic during setup fails the test.

mod access;
mod admin;
mod balancer;
mod config_files;
mod elections;
mod events;
mod failover;
mod groups;
mod large_decisions;
mod quorum;
mod racks;
mod reassignments;
mod rpc;
mod salvage;
mod security;
mod support;
mod transactions;
mod voters;
