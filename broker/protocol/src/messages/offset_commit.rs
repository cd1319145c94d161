//! OffsetCommit (8): commits a group's offsets.

use uuid::Uuid;

use crate::message::message;

message! {
    /// An OffsetCommit request.
    OffsetCommitRequest (OffsetCommit) {
        /// The group id.
        group_id: String [0..],
        /// The member's generation or member epoch (KIP-848); −1 for a non-member.
        generation_id_or_member_epoch: i32 [1..] = -1,
        /// The member id.
        member_id: String [1..],
        /// The instance id of a static member (KIP-345).
        group_instance_id: Option<String> [7..],
        /// How long to keep the offsets, in milliseconds; −1 to use the broker's retention setting.
        retention_time_ms: i64 [2..=4] = -1,
        /// The offsets.
        topics: Vec<OffsetCommitRequestTopic> [0..],
    }

    /// The offsets of one topic.
    OffsetCommitRequestTopic {
        /// The topic name.
        name: String [..=9],
        /// The topic id (KIP-848).
        topic_id: Uuid [10..],
        /// The topic's partitions.
        partitions: Vec<OffsetCommitRequestPartition> [0..],
    }

    /// One offset.
    OffsetCommitRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset of the next record to read.
        committed_offset: i64 [0..],
        /// The leader epoch of the record before the committed offset.
        committed_leader_epoch: i32 [6..] = -1,
        /// The application's metadata for this offset.
        committed_metadata: Option<String> [0..],
    }

    /// An OffsetCommit response.
    OffsetCommitResponse (OffsetCommit) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [3..],
        /// The results for each topic.
        topics: Vec<OffsetCommitResponseTopic> [0..],
    }

    /// The result for one topic.
    OffsetCommitResponseTopic {
        /// The topic name.
        name: String [..=9],
        /// The topic id (KIP-848).
        topic_id: Uuid [10..],
        /// The topic's partitions.
        partitions: Vec<OffsetCommitResponsePartition> [0..],
    }

    /// The result for one partition.
    OffsetCommitResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
