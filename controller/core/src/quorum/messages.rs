//! The Raft messages whose JSON form openraft does not define.
//!
//! Invariant: every release reads and writes the same form, so that a quorum works during an
//! upgrade. Releases up to 0.5.0 serialize the types of openraft 0.9, which these types mirror.

use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote};

/// The response to an AppendEntries request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has all entries of the request on its disk.
    Success,
    /// The follower lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// Describes a snapshot, in its file and in each of its chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    pub last_log_id: Option<LogId>,
    pub last_membership: StoredMembership,
    /// Tells a receiver which chunks belong together.
    pub snapshot_id: String,
}

impl SnapshotHeader {
    /// `size` is part of the id, because releases may encode the same state differently.
    pub(super) fn new(meta: &SnapshotMeta, size: usize) -> Self {
        let last = meta.last_log_id.map(|id| id.to_string());
        Self {
            last_log_id: meta.last_log_id,
            last_membership: meta.last_membership.clone(),
            snapshot_id: format!("{}-{size}", last.as_deref().unwrap_or("empty")),
        }
    }
}

impl From<SnapshotHeader> for SnapshotMeta {
    fn from(header: SnapshotHeader) -> Self {
        Self {
            last_log_id: header.last_log_id,
            last_membership: header.last_membership,
        }
    }
}

/// A request that carries a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    pub vote: Vote,
    pub meta: SnapshotHeader,
    pub offset: usize,
    pub data: Vec<u8>,
    /// Whether this is the last chunk.
    pub done: bool,
}

/// Why a member did not handle a Raft request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RaftError {
    #[serde(rename = "APIError")]
    Chunk(ChunkError),
    /// The member takes no part in Raft. The value is for diagnosis only.
    Fatal(serde_json::Value),
}

impl RaftError {
    pub(super) fn stopped() -> Self {
        Self::Fatal("Stopped".into())
    }
}

/// Why a member refused a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkError {
    /// The member lacks the preceding chunks, so the sender must start again.
    SnapshotMismatch {
        expect: ChunkPosition,
        got: ChunkPosition,
    },
}

/// An offset in the snapshot with the given id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkPosition {
    pub id: String,
    pub offset: usize,
}
