//! OffsetDelete (47): deletes a group's committed offsets.

use crate::message::message;

message! {
    /// An OffsetDelete request.
    OffsetDeleteRequest (OffsetDelete) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<OffsetDeleteRequestTopic> [0..],
    }

    /// One topic.
    OffsetDeleteRequestTopic {
        /// The topic name.
        name: String [0..],
        /// The topic's partitions.
        partitions: Vec<OffsetDeleteRequestPartition> [0..],
    }

    /// One partition.
    OffsetDeleteRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
    }

    /// An OffsetDelete response.
    OffsetDeleteResponse (OffsetDelete) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<OffsetDeleteResponseTopic> [0..],
    }

    /// The result for one topic.
    OffsetDeleteResponseTopic {
        /// The topic name.
        name: String [0..],
        /// The topic's partitions.
        partitions: Vec<OffsetDeleteResponsePartition> [0..],
    }

    /// The result for one partition.
    OffsetDeleteResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
