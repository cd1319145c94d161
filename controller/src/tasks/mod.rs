//! Background tasks of the active controller.

pub mod balancer;
pub(crate) mod probe;
pub mod salvage_replay;
pub mod ticker;
