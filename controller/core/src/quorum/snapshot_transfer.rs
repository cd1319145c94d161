//! Splits a snapshot into chunks for a lagging member, and joins them there. Free of I/O.
//!
//! Invariant: a snapshot is installed only if all of its bytes came from one leader, in order.

use super::messages::{ChunkError, ChunkPosition, SnapshotChunk, SnapshotHeader};
use super::types::{Snapshot, Vote};

/// The most bytes of a snapshot that one request carries.
pub(super) const CHUNK_BYTES: usize = 1024 * 1024;

/// How far a transfer to one member has come. After a failed request, it resumes from there.
#[derive(Clone, Debug, Default)]
pub(super) struct Outgoing {
    id: String,
    acknowledged: usize,
}

impl Outgoing {
    /// Returns the first chunk of `snapshot` that the member has not acknowledged.
    pub fn next_chunk(&mut self, vote: Vote, snapshot: &Snapshot) -> SnapshotChunk {
        let data = &snapshot.snapshot;
        let meta = SnapshotHeader::new(&snapshot.meta, data.len());
        if self.id != meta.snapshot_id {
            (self.id, self.acknowledged) = (meta.snapshot_id.clone(), 0);
        }
        let end = data.len().min(self.acknowledged + CHUNK_BYTES);
        SnapshotChunk {
            vote,
            meta,
            offset: self.acknowledged,
            data: data[self.acknowledged..end].to_vec(),
            done: end == data.len(),
        }
    }

    pub fn acknowledge(&mut self, chunk: &SnapshotChunk) {
        self.acknowledged = chunk.offset + chunk.data.len();
    }
}

/// The chunks that this member has received of one snapshot.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// The sender's vote, and the snapshot's id.
    source: Option<(Vote, String)>,
    data: Vec<u8>,
}

impl Incoming {
    /// Adds a chunk, and returns the snapshot if the chunk is its last. A chunk may be repeated.
    pub fn push(&mut self, chunk: SnapshotChunk) -> Result<Option<Snapshot>, ChunkError> {
        let id = &chunk.meta.snapshot_id;
        let source = Some((chunk.vote, id.clone()));
        let received = match source == self.source {
            true => self.data.len(),
            false => 0,
        };
        if chunk.offset > received {
            let position = |offset| ChunkPosition {
                id: id.clone(),
                offset,
            };
            return Err(ChunkError::SnapshotMismatch {
                expect: position(0),
                got: position(chunk.offset),
            });
        }
        self.source = source;
        self.data.truncate(chunk.offset);
        self.data.extend(chunk.data);
        Ok(chunk.done.then(|| Snapshot {
            meta: chunk.meta.into(),
            snapshot: std::mem::take(self).data.into(),
        }))
    }
}
