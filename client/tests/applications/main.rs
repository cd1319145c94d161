//! Whole applications as real processes on real clusters. They need the broker, the controller and
//! the examples to be built: `make test` and `make client-stories` do that.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[cfg(feature = "sqlite")]
mod bank;
mod cluster;
mod demos;
#[cfg(feature = "sqlite")]
mod kills;
mod outage;
#[path = "../../examples/support/mod.rs"]
mod support;
mod topic_changes;
