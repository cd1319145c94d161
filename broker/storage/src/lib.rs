//! On-disk storage of a partition's log: segments, indexes, leader epochs, producer state, group
//! commit and recovery.
//!
//! The crate is synchronous, with no async runtime and no clock. All I/O goes through [`Dir`].
//!
//! Invariant: data is only durable after a flush that began after it was written. An I/O error that
//! reaches a log takes its log directory offline. [`AnyDir`] first waits out any lack of file
//! descriptors, memory or space.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod checkpoint;
pub mod compaction;
pub mod config;
mod disk;
pub mod error;
pub mod flush;
pub mod journal;
pub mod log;
pub mod log_dirs;
mod meta_properties;
pub mod parallel;
mod partition_metadata;
pub mod producer_state;
pub mod recovery;
mod retention;
pub mod salvage;
mod segment;
#[cfg(test)]
mod testing;

pub use checkpoint::leader_epochs::{EpochEntry, LeaderEpochs};
pub use checkpoint::write_atomically;
pub use compaction::{
    Compacted, Compaction, CompactionError, DirtyBytes, HorizonScan, Pace, Rewriting,
};
pub use config::{LogConfig, TimestampType};
pub use disk::activity::DiskActivity;
pub use disk::any_dir::{AnyDir, AnyFile, AnyLock};
#[cfg(feature = "chaos")]
pub use disk::chaos_dir;
#[cfg(feature = "chaos")]
pub use disk::chaos_dir::ChaosDir as RealDir;
#[cfg(not(feature = "chaos"))]
pub use disk::dir::RealDir;
pub use disk::dir::{Dir, DirFile, Entry};
pub use disk::file_range::FileRange;
pub use disk::health::DirHealth;
pub use disk::open_files::OpenFiles;
pub use disk::shortage::ShortageWaitGuard;
pub use disk::sim_dir::{PassingError, SimDir};
pub use disk::space::{Space, SpaceGauge, SpaceLevel};
pub use error::{AppendError, LogError, ReadError, StorageFailure};
pub use flush::{DueFlush, FlushHandle, FlushJob, Flushable, Flusher, Flushes};
pub use log::read_plan::{ReadPlan, UnvalidatedRead};
pub use log::repair;
pub use log::{
    AppendInfo, Backlog, BacklogScan, CheckpointedState, FileJob, Log, ProducerScan, RecoveryPoint,
    ScannedProducers, SegmentInfo, Split, SplitTail, Verification, Verified,
};
pub use log_dirs::kafka::{KafkaDirectory, check_not_kafka};
pub use log_dirs::{FoundLog, LogDirs, LogDirsError, PendingDeletion, RestorableLog, Stray};
pub use meta_properties::{META_PROPERTIES, MetaProperties, id_to_text};
pub use producer_state::ProducerStates;
pub use producer_state::transactions::EndedTransaction;
pub use recovery::{Damage, Recovery};
pub use retention::{Deletion, DeletionReason};
pub use segment::extent::FoundRecords;
pub use segment::horizon::Horizon;
pub use segment::times::TimeCheck;
