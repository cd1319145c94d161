//! CreateTopics (19): creates topics.

use uuid::Uuid;

use crate::message::message;

message! {
    /// A CreateTopics request.
    CreateTopicsRequest (CreateTopics) {
        /// The topics.
        topics: Vec<CreatableTopic> [2..],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [2..] = 60_000,
        /// Whether to validate the request without applying it.
        validate_only: bool [2..],
    }

    /// One topic to create.
    CreatableTopic {
        /// The topic name.
        name: String [2..],
        /// The number of partitions; −1 for the default or if `assignments` is given (KIP-464).
        num_partitions: i32 [2..],
        /// The replication factor; −1 for the default or if `assignments` is given.
        replication_factor: i16 [2..],
        /// The manual replica assignments; empty to let the cluster choose.
        assignments: Vec<CreatableReplicaAssignment> [2..],
        /// The config overrides.
        configs: Vec<CreatableTopicConfig> [2..],
    }

    /// The replica assignment of one partition.
    CreatableReplicaAssignment {
        /// The partition index.
        partition_index: i32 [2..],
        /// The ids of the brokers that will hold the replicas. The first is the preferred leader.
        broker_ids: Vec<i32> [2..],
    }

    /// One config.
    CreatableTopicConfig {
        /// The config name.
        name: String [2..],
        /// The config value.
        value: Option<String> [2..],
    }

    /// A CreateTopics response.
    CreateTopicsResponse (CreateTopics) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [2..],
        /// The results for each topic.
        topics: Vec<CreatableTopicResult> [2..],
    }

    /// The result for one topic.
    CreatableTopicResult {
        /// The topic name.
        name: String [2..],
        /// The topic id (KIP-516).
        topic_id: Uuid [7..],
        /// The error code, or 0.
        error_code: i16 [2..],
        /// The error message.
        error_message: Option<String> [2..],
        /// The error code that explains why the topic's configs are not returned, or 0 (KIP-525).
        topic_config_error_code: i16 [5..] tag 0,
        /// The number of partitions; −1 if not returned.
        num_partitions: i32 [5..] = -1,
        /// The replication factor; −1 if not returned.
        replication_factor: i16 [5..] = -1,
        /// The topic's configs; null if not returned.
        configs: Option<Vec<CreatableTopicConfigs>> [5..],
    }

    /// One effective config.
    CreatableTopicConfigs {
        /// The config name.
        name: String [5..],
        /// The config value.
        value: Option<String> [5..],
        /// Whether the config is read-only.
        read_only: bool [5..],
        /// The config source, as in DescribeConfigs.
        config_source: i8 [5..] = -1,
        /// Whether the config is sensitive, which hides its value.
        is_sensitive: bool [5..],
    }
}
