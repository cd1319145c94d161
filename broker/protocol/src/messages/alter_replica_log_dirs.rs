//! AlterReplicaLogDirs (34): moves replicas between the log directories of a broker (KIP-113).

use crate::message::message;

message! {
    /// An AlterReplicaLogDirs request.
    AlterReplicaLogDirsRequest (AlterReplicaLogDirs) {
        /// The target log directories.
        dirs: Vec<AlterReplicaLogDir> [0..],
    }

    /// One directory.
    AlterReplicaLogDir {
        /// The directory's path, as listed in the broker's `log.dirs`.
        path: String [0..],
        /// The topics.
        topics: Vec<AlterReplicaLogDirTopic> [0..],
    }

    /// One topic.
    AlterReplicaLogDirTopic {
        /// The topic name.
        name: String [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// An AlterReplicaLogDirs response.
    AlterReplicaLogDirsResponse (AlterReplicaLogDirs) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        results: Vec<AlterReplicaLogDirTopicResult> [0..],
    }

    /// The result for one topic.
    AlterReplicaLogDirTopicResult {
        /// The topic name.
        topic_name: String [0..],
        /// The results for each partition.
        partitions: Vec<AlterReplicaLogDirPartitionResult> [0..],
    }

    /// The result for one partition.
    AlterReplicaLogDirPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
