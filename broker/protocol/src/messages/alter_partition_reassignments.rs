//! AlterPartitionReassignments (45): starts or cancels partition reassignments (KIP-455).

use crate::message::message;

message! {
    /// An AlterPartitionReassignments request.
    AlterPartitionReassignmentsRequest (AlterPartitionReassignments) {
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [0..] = 60_000,
        /// Whether a partition may end with more or fewer replicas than before (KIP-860).
        allow_replication_factor_change: bool [1..] = true,
        /// The topics.
        topics: Vec<ReassignableTopic> [0..],
    }

    /// One topic.
    ReassignableTopic {
        /// The topic name.
        name: String [0..],
        /// The partitions.
        partitions: Vec<ReassignablePartition> [0..],
    }

    /// One partition.
    ReassignablePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The target replicas; null to cancel a reassignment.
        replicas: Option<Vec<i32>> [0..],
    }

    /// An AlterPartitionReassignments response.
    AlterPartitionReassignmentsResponse (AlterPartitionReassignments) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The value of `allow_replication_factor_change` in the request.
        allow_replication_factor_change: bool [1..] = true,
        /// The top-level error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The results for each topic.
        responses: Vec<ReassignableTopicResponse> [0..],
    }

    /// The result for one topic.
    ReassignableTopicResponse {
        /// The topic name.
        name: String [0..],
        /// The results for each partition.
        partitions: Vec<ReassignablePartitionResponse> [0..],
    }

    /// The result for one partition.
    ReassignablePartitionResponse {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
