//! The shells of share groups: delivery on partition leaders, and the state that they store.

pub mod state_client;
pub mod state_messages;
pub mod states;
