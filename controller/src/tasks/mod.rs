//! Background tasks of the active controller.

pub mod balancer;
pub(crate) mod config_files;
pub(crate) mod disk_space;
pub(crate) mod probe;
pub mod salvage_replay;
pub mod ticker;
pub(crate) mod tls_probes;
