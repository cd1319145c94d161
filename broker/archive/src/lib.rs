//! The archive's object formats, and access to the store that holds them.
//!
//! A *chunk* holds a range of one partition, and a *manifest* lists a partition's chunks. A *tail*
//! holds one broker's batches that no chunk has yet. A restore *point* holds the metadata, and
//! refers to manifests and tails. Decision record 0043 describes the formats.
//!
//! Invariant: objects are immutable, and their bytes are used only after a checksum has matched.

mod batches;
mod checksum;
mod chunk;
mod envelope;
mod error;
mod key;
mod manifest;
mod monitoring;
mod point;
mod store;
mod tail;
#[cfg(test)]
mod tests;
mod verify;

pub use batches::EpochStart;
pub use checksum::Section;
pub use chunk::{Aborted, Block, ChunkIndex, ChunkRef, ChunkWriter};
pub use error::{ArchiveError, ErrorKind, Result};
pub use key::{Name, created_at};
pub use manifest::{Entry, Manifest, PageRef, Summary, Walk, manifest_copies};
pub use point::{Point, PointId, PointPartition, PointReason, PointRef, PointSummary, PointTopic};
pub use store::{Fault, Listed, Memory, Operation, Stats, Store};
pub use tail::TailWriter;
pub use verify::Observer;
