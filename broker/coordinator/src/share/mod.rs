//! Share groups (KIP-932): what is delivered to whom, and the state that is stored about it.

pub mod partition;
pub mod records;
pub mod settings;
pub mod shard;
pub mod state;
