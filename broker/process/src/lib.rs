//! What a broker or controller needs as a process: its allocator, log, signals, file descriptors,
//! resource usage and the supervisor of its tasks.
//!
//! The modules log under the targets `kuorum_transport::…`, because operators' log filters use
//! those names.

pub mod allocator;
pub mod descriptors;
pub mod logging;
pub mod program;
pub mod supervisor;
pub mod usage;

pub use supervisor::{Ended, Essential, Supervisor};
