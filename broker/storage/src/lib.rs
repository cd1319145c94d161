//! On-disk storage of a partition's log: segments, indexes, leader epochs, producer state, group
//! commit and recovery.
//!
//! The crate is synchronous, with no async runtime and no clock. All I/O goes through [`Dir`].
//!
//! Invariant: data is only durable after a flush that began after it was written. An I/O error,
//! unless transient, permanently fails the log and its log directory.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

mod aborted_index;
pub mod any_dir;
#[cfg(feature = "chaos")]
pub mod chaos_dir;
pub mod checkpoint;
pub mod compaction;
pub mod config;
pub mod dir;
mod entry_file;
mod epochs_file;
pub mod error;
mod file_range;
pub mod flush;
mod flushed;
pub mod leader_epochs;
pub mod log;
pub mod log_dirs;
mod mark;
pub mod meta_properties;
mod offset_index;
pub mod open_files;
pub mod producer_state;
pub mod pulse;
pub mod read_plan;
mod reclaim;
pub mod recovery;
mod retention;
pub mod salvage;
mod scan;
mod segment;
mod segments;
pub mod sim_dir;
#[cfg(test)]
mod testing;
mod time_index;
mod transactions;
mod unsynced;

pub use any_dir::{AnyDir, AnyFile, AnyLock};
#[cfg(feature = "chaos")]
pub use chaos_dir::ChaosDir as RealDir;
pub use checkpoint::write_atomically;
pub use compaction::{
    Compacted, Compaction, CompactionError, Dirt, Horizon, HorizonScan, Rewriting,
};
pub use config::{LogConfig, TimestampType};
#[cfg(not(feature = "chaos"))]
pub use dir::RealDir;
pub use dir::{Dir, DirFile, Entry};
pub use error::{AppendError, LogError, ReadError, StorageFailure};
pub use file_range::FileRange;
pub use flush::{DueFlush, FlushHandle, FlushJob, Flushable, Flusher, Flushes};
pub use leader_epochs::{EpochEntry, LeaderEpochs};
pub use log::{AppendInfo, Backlog, BacklogScan, Known, Log, RecoveryPoint, SegmentInfo};
pub use log_dirs::{DirHealth, FoundLog, LogDirs, LogDirsError, PutAside, Stray};
pub use meta_properties::MetaProperties;
pub use open_files::OpenFiles;
pub use producer_state::ProducerStates;
pub use pulse::Pulse;
pub use read_plan::{FoundRecords, ReadPlan, Unconfirmed};
pub use recovery::{Damage, Recovery};
pub use retention::{Deletion, DeletionReason};
pub use sim_dir::SimDir;
pub use transactions::EndedTransaction;
