//! AlterShareGroupOffsets (91): sets the start offsets of an empty share group.

use uuid::Uuid;

use crate::message::message;

message! {
    /// An AlterShareGroupOffsets request.
    AlterShareGroupOffsetsRequest (AlterShareGroupOffsets) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<AlterShareGroupOffsetsRequestTopic> [0..],
    }

    /// One topic.
    AlterShareGroupOffsetsRequestTopic {
        /// The topic name.
        topic_name: String [0..],
        /// The partitions.
        partitions: Vec<AlterShareGroupOffsetsRequestPartition> [0..],
    }

    /// One partition.
    AlterShareGroupOffsetsRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset below which every record is finished; −1 if it is not set.
        start_offset: i64 [0..],
    }

    /// An AlterShareGroupOffsets response.
    AlterShareGroupOffsetsResponse (AlterShareGroupOffsets) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The results for each topic.
        responses: Vec<AlterShareGroupOffsetsResponseTopic> [0..],
    }

    /// The result for one topic.
    AlterShareGroupOffsetsResponseTopic {
        /// The topic name.
        topic_name: String [0..],
        /// The topic id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<AlterShareGroupOffsetsResponsePartition> [0..],
    }

    /// The result for one partition.
    AlterShareGroupOffsetsResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
