//! Cluster membership: registration, the metadata log and the controller client.
//!
//! This module follows the metadata log and reports the broker's state. It makes no decisions about
//! partitions.

pub mod carrier;
pub mod controller_client;
pub mod lifecycle;
pub mod metadata_cache;
pub mod metadata_follower;

pub use controller_client::{ControllerClient, ControllerError};
pub use lifecycle::Membership;
pub use metadata_cache::MetadataCache;

#[cfg(test)]
mod tests;
