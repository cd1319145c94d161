//! DescribeLogDirs (35): lists a broker's log directories and their replicas (KIP-113).

use crate::message::message;

message! {
    /// A DescribeLogDirs request.
    DescribeLogDirsRequest (DescribeLogDirs) {
        /// The partitions, by topic; null for all.
        topics: Option<Vec<DescribableLogDirTopic>> [1..],
    }

    /// One topic.
    DescribableLogDirTopic {
        /// The topic name.
        topic: String [1..],
        /// The partition indexes.
        partitions: Vec<i32> [1..],
    }

    /// A DescribeLogDirs response.
    DescribeLogDirsResponse (DescribeLogDirs) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [3..],
        /// The results for each directory.
        results: Vec<DescribeLogDirsResult> [1..],
    }

    /// The result for one directory.
    DescribeLogDirsResult {
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The directory's path.
        log_dir: String [1..],
        /// The results for each topic.
        topics: Vec<DescribeLogDirsTopic> [1..],
        /// The size of the volume, in bytes; −1 if unknown (KIP-827).
        total_bytes: i64 [4..] = -1,
        /// The free space on the volume, in bytes; −1 if unknown.
        usable_bytes: i64 [4..] = -1,
        /// Whether the directory is closed to new replicas (KIP-1066).
        is_cordoned: bool [5..],
    }

    /// One topic.
    DescribeLogDirsTopic {
        /// The topic name.
        name: String [1..],
        /// The results for each partition.
        partitions: Vec<DescribeLogDirsPartition> [1..],
    }

    /// One partition.
    DescribeLogDirsPartition {
        /// The partition index.
        partition_index: i32 [1..],
        /// The total size of the log's segments, in bytes.
        partition_size: i64 [1..],
        /// How many offsets this log is behind. The replica's current log is measured against the
        /// partition's high watermark. A future log (a copy being built here to move the replica to
        /// this directory) is measured against the end of the current log.
        offset_lag: i64 [1..],
        /// Whether this is a future log, which will replace the log in another directory.
        is_future_key: bool [1..],
    }
}
