//! ElectLeaders (43): triggers preferred or unclean leader elections (KIP-183, KIP-460).

use crate::message::message;

message! {
    /// An ElectLeaders request.
    ElectLeadersRequest (ElectLeaders) {
        /// The election type: 0 for preferred, 1 for unclean.
        election_type: i8 [1..],
        /// The partitions, by topic; null for all.
        topic_partitions: Option<Vec<TopicPartitions>> [0..],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [0..] = 60_000,
    }

    /// One topic.
    TopicPartitions {
        /// The topic name.
        topic: String [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// An ElectLeaders response.
    ElectLeadersResponse (ElectLeaders) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The top-level error code, or 0.
        error_code: i16 [1..],
        /// The results for each topic.
        replica_election_results: Vec<ReplicaElectionResult> [0..],
    }

    /// The result for one topic.
    ReplicaElectionResult {
        /// The topic name.
        topic: String [0..],
        /// The results for each partition.
        partition_result: Vec<PartitionResult> [0..],
    }

    /// The result for one partition.
    PartitionResult {
        /// The partition index.
        partition_id: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
