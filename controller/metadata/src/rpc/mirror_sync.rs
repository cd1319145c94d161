//! The brokers' routes with which a controller commits a mirror's group offsets and verifies its
//! records. Both need this cluster's id.

use kuorum_protocol::{Offset, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

/// POST, [`CopyOffsets`] → an array with one [`CopyResult`] per group, in the request's order.
/// NON_EMPTY_GROUP means that the group has members and other offsets.
pub const PATH_COPY_OFFSETS: &str = "/internal/v1/groups/copy-offsets";
/// POST, [`ReadBatches`] → record batches as they are stored, starting with the one that contains the
/// offset. Returns 409 unless the broker leads the partition and the offset is committed.
pub const PATH_READ_BATCHES: &str = "/internal/v1/batches";

/// A group's committed offset on a mirror's source cluster. The source's leader epoch is left out,
/// because consumers would compare it with this cluster's leader epochs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffset {
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The metadata string that was committed with the offset. Applications keep state in it, such
    /// as the stream time of Kafka Streams.
    pub metadata: String,
    /// When the controller last saw this offset change at the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    pub group: String,
    pub offsets: Vec<GroupOffset>,
    /// Whether the offsets are a share group's start offsets, rather than a consumer group's
    /// committed offsets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_share: bool,
}

/// Offsets from a mirror's source, for groups that the broker coordinates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOffsets {
    pub groups: Vec<GroupOffsets>,
    /// Only check that the offsets could be committed.
    pub dry_run: bool,
    /// Whether the sender can read [`CopyResult::Kept`], which 0.3.0 cannot.
    #[serde(default)]
    pub reports_kept: bool,
    /// If set, the offsets come from the archive instead, and are for this restored topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<TopicId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CopyResult {
    /// A Kafka error code, or 0 if the group has the source's offsets.
    Code(i16),
    /// The group keeps offsets that it committed here. It has diverged if the source's are higher,
    /// or have changed since.
    Kept { diverged: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBatches {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
}
