//! Cluster metadata: the log records, the image they build, and the controller logic that changes
//! it.
//!
//! Invariant: this crate performs no I/O and reads no clock. The controller logic consists of
//! functions that take a metadata image and return the records to append.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations as _;

pub mod acl;
pub mod archive;
pub mod backup;
pub mod command;
pub mod config_def;
pub mod control;
pub mod delta;
pub mod events;
pub mod image;
pub mod log_state;
pub mod mirror;
pub mod mirror_offsets;
pub mod ownership;
pub mod parts;
pub mod quota;
pub mod record;
mod refusal;
pub mod restore;
pub mod retention_change;
pub mod rpc;
pub mod snapshot;
mod timings;
pub mod usage;

pub use kuorum_mutations as mutation;

pub use delta::MetadataDelta;
pub use events::{Event, EventId, History};
pub use image::{Applied, BrokerImage, MetadataImage, PartitionImage, TopicImage};
pub use log_state::{LogState, LogStates};
pub use record::{MetadataRecord, RecordBatch};
pub use refusal::Refusal;
