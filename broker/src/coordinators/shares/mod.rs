//! The shells of share groups: delivery on partition leaders, and the state that they store.

mod cache;
pub mod dead_letters;
pub mod failures;
pub mod groups;
mod incidents;
pub mod led_partition;
pub(crate) mod letter_owner;
pub mod partitions;
mod reader;
mod resources;
pub mod state_client;
pub mod state_messages;
pub mod states;
