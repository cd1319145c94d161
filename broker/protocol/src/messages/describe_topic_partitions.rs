//! DescribeTopicPartitions (75): returns paginated partition metadata (KIP-966).

use uuid::Uuid;

use crate::message::message;

message! {
    /// A DescribeTopicPartitions request.
    DescribeTopicPartitionsRequest (DescribeTopicPartitions) {
        /// The topics; empty for all.
        topics: Vec<TopicRequest> [0..],
        /// The maximum number of partitions in the response.
        response_partition_limit: i32 [0..] = 2000,
        /// The first partition to return; null for the first page.
        cursor: Option<Cursor> [0..],
    }

    /// One requested topic.
    TopicRequest {
        /// The topic name.
        name: String [0..],
    }

    /// A position in the list of all requested partitions, sorted by topic name and partition
    /// index. It marks where a page of results starts.
    Cursor {
        /// The topic's name.
        topic_name: String [0..],
        /// The partition's number.
        partition_index: i32 [0..],
    }

    /// A DescribeTopicPartitions response.
    DescribeTopicPartitionsResponse (DescribeTopicPartitions) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The topics, sorted by name.
        topics: Vec<DescribeTopicPartitionsResponseTopic> [0..],
        /// The cursor for the next page; null on the last page.
        next_cursor: Option<CursorResponse> [0..],
    }

    /// One topic.
    DescribeTopicPartitionsResponseTopic {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The topic name.
        name: Option<String> [0..],
        /// The topic id.
        topic_id: Uuid [0..],
        /// Whether the topic is internal.
        is_internal: bool [0..],
        /// The topic's partitions.
        partitions: Vec<DescribeTopicPartitionsResponsePartition> [0..],
        /// The client's authorized operations on the topic, as a bit set.
        topic_authorized_operations: i32 [0..] = i32::MIN,
    }

    /// One partition.
    DescribeTopicPartitionsResponsePartition {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The leader's broker id, or −1.
        leader_id: i32 [0..],
        /// The leader's epoch.
        leader_epoch: i32 [0..] = -1,
        /// The replicas, with the preferred leader first.
        replica_nodes: Vec<i32> [0..],
        /// The in-sync replicas.
        isr_nodes: Vec<i32> [0..],
        /// The eligible leader replicas (ELR, KIP-966): replicas outside the ISR that still have
        /// all committed records, and so can safely become leader. Null if they are not tracked.
        eligible_leader_replicas: Option<Vec<i32>> [0..],
        /// Replicas that were eligible leader replicas (ELR, KIP-966) until an unclean shutdown, in
        /// which they may have lost records. Null if they are not tracked.
        last_known_elr: Option<Vec<i32>> [0..],
        /// The offline replicas.
        offline_replicas: Vec<i32> [0..],
    }

    /// A position in the list of all requested partitions, sorted by topic name and partition
    /// index. It marks where a page of results starts.
    CursorResponse {
        /// The topic's name.
        topic_name: String [0..],
        /// The partition's number.
        partition_index: i32 [0..],
    }
}
