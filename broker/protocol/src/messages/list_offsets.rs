//! ListOffsets (2): looks up the start or end offset of a log, or an offset by timestamp.

use crate::message::message;

/// The `timestamp` that requests the latest offset: the high watermark, or the last stable offset
/// for `read_committed`.
pub const LATEST: i64 = -1;
/// The `timestamp` that requests the log start offset.
pub const EARLIEST: i64 = -2;
/// The `timestamp` that requests the record with the highest timestamp (KIP-734).
pub const MAX_TIMESTAMP: i64 = -3;
/// The `timestamp` that requests the earliest offset on local disk (KIP-405).
pub const EARLIEST_LOCAL: i64 = -4;
/// The `timestamp` that requests the latest offset in remote storage (KIP-1005).
pub const LATEST_TIERED: i64 = -5;
/// The `timestamp` that requests the earliest offset not yet in remote storage (KIP-1023).
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

message! {
    /// A ListOffsets request.
    ListOffsetsRequest (ListOffsets) {
        /// The follower's id; −1 for a consumer.
        replica_id: i32 [1..] = -1,
        /// The isolation level: 0 reads up to the high watermark, 1 up to the last stable offset.
        isolation_level: i8 [2..],
        /// The topics.
        topics: Vec<ListOffsetsTopic> [1..],
        /// How long to wait for remote storage, in milliseconds (KIP-1075).
        timeout_ms: i32 [10..],
    }

    /// The lookups for one topic.
    ListOffsetsTopic {
        /// The topic name.
        name: String [1..],
        /// The partitions.
        partitions: Vec<ListOffsetsPartition> [1..],
    }

    /// The lookup for one partition.
    ListOffsetsPartition {
        /// The partition index.
        partition_index: i32 [1..],
        /// The leader epoch the client knows; −1 for none (KIP-320).
        current_leader_epoch: i32 [4..] = -1,
        /// The timestamp to look up, in epoch milliseconds, or a special value such as `LATEST`.
        timestamp: i64 [1..],
    }

    /// A ListOffsets response.
    ListOffsetsResponse (ListOffsets) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [2..],
        /// The results for each topic.
        topics: Vec<ListOffsetsTopicResponse> [1..],
    }

    /// The results for one topic.
    ListOffsetsTopicResponse {
        /// The topic name.
        name: String [1..],
        /// The results for each partition.
        partitions: Vec<ListOffsetsPartitionResponse> [1..],
    }

    /// The result for one partition.
    ListOffsetsPartitionResponse {
        /// The partition index.
        partition_index: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The timestamp of the record found; −1 for none.
        timestamp: i64 [1..] = -1,
        /// The offset found; −1 for none.
        offset: i64 [1..] = -1,
        /// The leader epoch at that offset; −1 if unknown.
        leader_epoch: i32 [4..] = -1,
    }
}
