//! OffsetFetch (9): returns the committed offsets of groups.

use uuid::Uuid;

use crate::message::message;

message! {
    /// An OffsetFetch request.
    OffsetFetchRequest (OffsetFetch) {
        /// The group id.
        group_id: String [..=7],
        /// The partitions; null for all.
        topics: Option<Vec<OffsetFetchRequestTopic>> [..=7] null [2..],
        /// The groups whose offsets to fetch. From version 8 one request can name several
        /// (KIP-709).
        groups: Vec<OffsetFetchRequestGroup> [8..],
        /// Whether pending transactional offset commits must complete before offsets are returned
        /// (KIP-447).
        require_stable: bool [7..],
    }

    /// One topic.
    OffsetFetchRequestTopic {
        /// The topic name.
        name: String [..=7],
        /// The partition indexes.
        partition_indexes: Vec<i32> [..=7],
    }

    /// One group.
    OffsetFetchRequestGroup {
        /// The group id.
        group_id: String [8..],
        /// The id of the requesting member (KIP-848).
        member_id: Option<String> [9..],
        /// The member epoch.
        member_epoch: i32 [9..] = -1,
        /// The partitions; null for all.
        topics: Option<Vec<OffsetFetchRequestTopics>> [8..],
    }

    /// One topic of a group.
    OffsetFetchRequestTopics {
        /// The topic name.
        name: String [8..=9],
        /// The topic id (KIP-848).
        topic_id: Uuid [10..],
        /// The partition indexes.
        partition_indexes: Vec<i32> [8..],
    }

    /// An OffsetFetch response.
    OffsetFetchResponse (OffsetFetch) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [3..],
        /// The results for each topic.
        topics: Vec<OffsetFetchResponseTopic> [..=7],
        /// The error code, or 0.
        error_code: i16 [2..=7],
        /// The results for each group.
        groups: Vec<OffsetFetchResponseGroup> [8..],
    }

    /// The result for one topic.
    OffsetFetchResponseTopic {
        /// The topic name.
        name: String [..=7],
        /// The topic's partitions.
        partitions: Vec<OffsetFetchResponsePartition> [..=7],
    }

    /// The result for one partition.
    OffsetFetchResponsePartition {
        /// The partition index.
        partition_index: i32 [..=7],
        /// The offset of the next record to read; −1 if nothing is committed.
        committed_offset: i64 [..=7],
        /// The leader epoch of the record before the committed offset.
        committed_leader_epoch: i32 [5..=7] = -1,
        /// The application's metadata for this offset.
        metadata: Option<String> [..=7],
        /// The error code, or 0.
        error_code: i16 [..=7],
    }

    /// The result for one group.
    OffsetFetchResponseGroup {
        /// The group id.
        group_id: String [8..],
        /// The results for each topic.
        topics: Vec<OffsetFetchResponseTopics> [8..],
        /// The error code, or 0.
        error_code: i16 [8..],
    }

    /// One topic of a group.
    OffsetFetchResponseTopics {
        /// The topic name.
        name: String [8..=9],
        /// The topic id (KIP-848).
        topic_id: Uuid [10..],
        /// The topic's partitions.
        partitions: Vec<OffsetFetchResponsePartitions> [8..],
    }

    /// One partition of a group.
    OffsetFetchResponsePartitions {
        /// The partition index.
        partition_index: i32 [8..],
        /// The offset of the next record to read; −1 if nothing is committed.
        committed_offset: i64 [8..],
        /// The leader epoch of the record before the committed offset.
        committed_leader_epoch: i32 [8..] = -1,
        /// The application's metadata for this offset.
        metadata: Option<String> [8..],
        /// The error code, or 0.
        error_code: i16 [8..],
    }
}
