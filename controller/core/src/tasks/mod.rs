//! Background tasks of the active controller.

pub mod advertised_addresses;
pub mod balancer;
pub mod config_files;
pub mod disk_space;
pub mod probe;
pub mod reductions;
pub mod salvage_replay;
pub mod ticker;
pub mod tls_probes;
