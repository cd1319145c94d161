//! How a leader commits changes to the archived part of its partitions.

use kuorum_protocol::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use crate::archive::RemoteLog;

/// On controllers: POST, [`AlterArchivesRequest`] → [`AlterArchivesReply`]. It may be repeated.
pub const PATH_ALTER_ARCHIVES: &str = "/rpc/v1/archives/alter";

/// The most partitions in one [`AlterArchivesRequest`].
pub const MAX_ALTERED_PARTITIONS: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterArchivesRequest {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub partitions: Vec<AlterArchive>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterArchive {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub leader_epoch: LeaderEpoch,
    pub change: ArchiveChange,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveChange {
    /// Replaces the remote log whose version is one lower.
    Commit(RemoteLog),
    /// Raises the start. The version stays, so that an upload in progress can still commit.
    AdvanceStart(Offset),
    /// The leader has loaded its pending restore.
    Restored,
    /// Forgets the remote log of this version.
    Remove { version: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterArchivesReply {
    /// One Kafka error code per partition, in the request's order. 0 means that the change is
    /// committed.
    pub errors: Vec<i16>,
    /// The metadata includes the changes from this offset on.
    pub metadata_offset: i64,
}
