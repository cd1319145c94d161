//! The openraft type configuration: node, entry and response types.
//!
//! Only the `quorum` module and its RPC handlers should depend on openraft.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_metadata::record::RecordBatch;
use kuorum_protocol::DirectoryId;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The types of the controllers' Raft.
    pub TypeConfig:
        D = Arc<RecordBatch>,
        R = Outcome,
        NodeId = ControllerId,
        Node = Voter,

);

/// A controller's number, chosen by the operator.
pub type ControllerId = u64;

pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Payload = alias::PayloadOf<TypeConfig>;
pub(crate) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Membership = alias::MembershipOf<TypeConfig>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Bytes>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type MetricsReceiver = alias::WatchReceiverOf<TypeConfig, Metrics>;

/// A member of the quorum: where it listens, and which directory holds its vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// The quorum listener: host:port.
    pub address: String,
    /// The id of the directory that holds the member's vote and log. A controller that comes back
    /// with a different directory has lost both, and so must not be treated as the same voter.
    pub directory_id: DirectoryId,
}

/// The result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The entry's offset in the metadata log.
    pub offset: i64,
    /// Whether the log entry was ignored, because its records were created by a controller that had
    /// already been replaced as the active one.
    pub skipped: bool,
}
