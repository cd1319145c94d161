//! TxnOffsetCommit (28): commits a group's offsets as part of a transaction (KIP-98, KIP-447).

use uuid::Uuid;

use crate::message::message;

message! {
    /// A TxnOffsetCommit request.
    TxnOffsetCommitRequest (TxnOffsetCommit) {
        /// The transactional id.
        transactional_id: String [0..],
        /// The group id.
        group_id: String [0..],
        /// The producer id.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The member's generation or member epoch; −1 for a non-member.
        generation_id: i32 [3..] = -1,
        /// The member id; empty for a non-member.
        member_id: String [3..],
        /// The instance id of a static member.
        group_instance_id: Option<String> [3..],
        /// The topics.
        topics: Vec<TxnOffsetCommitRequestTopic> [0..],
    }

    /// The offsets of one topic.
    TxnOffsetCommitRequestTopic {
        /// The topic name.
        name: String [..=5],
        /// The topic id (KIP-1319).
        topic_id: Uuid [6..],
        /// The partitions.
        partitions: Vec<TxnOffsetCommitRequestPartition> [0..],
    }

    /// One offset.
    TxnOffsetCommitRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset of the next record to read.
        committed_offset: i64 [0..],
        /// The leader epoch of the record before the committed offset.
        committed_leader_epoch: i32 [2..] = -1,
        /// The application's metadata for this offset.
        committed_metadata: Option<String> [0..],
    }

    /// A TxnOffsetCommit response.
    TxnOffsetCommitResponse (TxnOffsetCommit) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<TxnOffsetCommitResponseTopic> [0..],
    }

    /// The result for one topic.
    TxnOffsetCommitResponseTopic {
        /// The topic name.
        name: String [..=5],
        /// The topic id (KIP-1319).
        topic_id: Uuid [6..],
        /// The results for each partition.
        partitions: Vec<TxnOffsetCommitResponsePartition> [0..],
    }

    /// The result for one partition.
    TxnOffsetCommitResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
