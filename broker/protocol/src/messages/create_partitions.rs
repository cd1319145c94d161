//! CreatePartitions (37): adds partitions to topics.

use crate::message::message;

message! {
    /// A CreatePartitions request.
    CreatePartitionsRequest (CreatePartitions) {
        /// The topics.
        topics: Vec<CreatePartitionsTopic> [0..],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
    }

    /// One topic.
    CreatePartitionsTopic {
        /// The topic name.
        name: String [0..],
        /// The new total number of partitions.
        count: i32 [0..],
        /// The replica assignments of the new partitions; null to let the cluster choose.
        assignments: Option<Vec<CreatePartitionsAssignment>> [0..],
    }

    /// The replica assignment of one new partition.
    CreatePartitionsAssignment {
        /// The ids of the brokers that will hold the replicas. The first is the preferred leader.
        broker_ids: Vec<i32> [0..],
    }

    /// A CreatePartitions response.
    CreatePartitionsResponse (CreatePartitions) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each topic. Clients expect a result for every topic in the request.
        results: Vec<CreatePartitionsTopicResult> [0..],
    }

    /// The result for one topic.
    CreatePartitionsTopicResult {
        /// The topic name.
        name: String [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
