//! ListPartitionReassignments (46): lists the reassignments in progress (KIP-455).

use crate::message::message;

message! {
    /// A ListPartitionReassignments request.
    ListPartitionReassignmentsRequest (ListPartitionReassignments) {
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [0..] = 60_000,
        /// The partitions, by topic; null for all.
        topics: Option<Vec<ListPartitionReassignmentsTopics>> [0..],
    }

    /// One topic.
    ListPartitionReassignmentsTopics {
        /// The topic name.
        name: String [0..],
        /// The partition indexes.
        partition_indexes: Vec<i32> [0..],
    }

    /// A ListPartitionReassignments response.
    ListPartitionReassignmentsResponse (ListPartitionReassignments) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The top-level error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The ongoing reassignments, by topic.
        topics: Vec<OngoingTopicReassignment> [0..],
    }

    /// One topic.
    OngoingTopicReassignment {
        /// The topic name.
        name: String [0..],
        /// The partitions.
        partitions: Vec<OngoingPartitionReassignment> [0..],
    }

    /// One partition.
    OngoingPartitionReassignment {
        /// The partition index.
        partition_index: i32 [0..],
        /// The current replicas.
        replicas: Vec<i32> [0..],
        /// The replicas being added.
        adding_replicas: Vec<i32> [0..],
        /// The replicas being removed.
        removing_replicas: Vec<i32> [0..],
    }
}
