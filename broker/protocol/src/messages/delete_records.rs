//! DeleteRecords (21): deletes old records by advancing the log start offset.

use crate::message::message;

message! {
    /// A DeleteRecords request.
    DeleteRecordsRequest (DeleteRecords) {
        /// The topics.
        topics: Vec<DeleteRecordsTopic> [0..],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [0..],
    }

    /// One topic.
    DeleteRecordsTopic {
        /// The topic name.
        name: String [0..],
        /// The partitions.
        partitions: Vec<DeleteRecordsPartition> [0..],
    }

    /// One partition.
    DeleteRecordsPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The new log start offset; −1 for the high watermark.
        offset: i64 [0..],
    }

    /// A DeleteRecords response.
    DeleteRecordsResponse (DeleteRecords) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<DeleteRecordsTopicResult> [0..],
    }

    /// The result for one topic.
    DeleteRecordsTopicResult {
        /// The topic name.
        name: String [0..],
        /// The results for each partition.
        partitions: Vec<DeleteRecordsPartitionResult> [0..],
    }

    /// The result for one partition.
    DeleteRecordsPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The lowest log start offset among the live replicas.
        low_watermark: i64 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
