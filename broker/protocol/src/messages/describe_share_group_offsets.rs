//! DescribeShareGroupOffsets (90): returns the start offsets and lag of share groups.

use uuid::Uuid;

use crate::message::message;

message! {
    /// A DescribeShareGroupOffsets request.
    DescribeShareGroupOffsetsRequest (DescribeShareGroupOffsets) {
        /// The groups.
        groups: Vec<DescribeShareGroupOffsetsRequestGroup> [0..],
    }

    /// One group.
    DescribeShareGroupOffsetsRequestGroup {
        /// The group id.
        group_id: String [0..],
        /// The topics; null for all.
        topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>> [0..],
    }

    /// One topic.
    DescribeShareGroupOffsetsRequestTopic {
        /// The topic name.
        topic_name: String [0..],
        /// The partitions.
        partitions: Vec<i32> [0..],
    }

    /// A DescribeShareGroupOffsets response.
    DescribeShareGroupOffsetsResponse (DescribeShareGroupOffsets) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The groups.
        groups: Vec<DescribeShareGroupOffsetsResponseGroup> [0..],
    }

    /// The result for one group.
    DescribeShareGroupOffsetsResponseGroup {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<DescribeShareGroupOffsetsResponseTopic> [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }

    /// The result for one topic.
    DescribeShareGroupOffsetsResponseTopic {
        /// The topic name.
        topic_name: String [0..],
        /// The topic id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition> [0..],
    }

    /// The result for one partition.
    DescribeShareGroupOffsetsResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset below which every record is finished; −1 if it is not set.
        start_offset: i64 [0..],
        /// The partition's leader epoch.
        leader_epoch: i32 [0..],
        /// The number of unfinished offsets; −1 if unknown (KIP-1226).
        lag: i64 [1..] = -1,
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
