//! ShareFetch (78): acquires records for a member of a share group, and acknowledges those that it
//! acquired earlier (KIP-932).

use bytes::Bytes;
use uuid::Uuid;

use crate::message::message;

message! {
    /// A ShareFetch request.
    ShareFetchRequest (ShareFetch) {
        /// The group id.
        group_id: Option<String> [1..],
        /// The member id, which the member generates.
        member_id: Option<String> [1..],
        /// Numbers the requests of a share session. A ShareFetch with 0 opens the session, and −1
        /// closes it.
        share_session_epoch: i32 [1..],
        /// How long to wait for `min_bytes`, in milliseconds.
        max_wait_ms: i32 [1..],
        /// The minimum number of bytes to accumulate before responding.
        min_bytes: i32 [1..],
        /// The maximum response size. The first batch is returned even if it is larger.
        max_bytes: i32 [1..] = i32::MAX,
        /// The maximum number of records to acquire.
        max_records: i32 [1..],
        /// The preferred number of records in an acquired range.
        batch_size: i32 [1..],
        /// 0 may exceed `max_records` to end at a batch boundary; 1 may not (KIP-1206).
        share_acquire_mode: i8 [2..],
        /// Whether any acknowledgement renews a lock (KIP-1222).
        is_renew_ack: bool [2..],
        /// The topics.
        topics: Vec<FetchTopic> [1..],
        /// The partitions to remove from the share session.
        forgotten_topics_data: Vec<ForgottenTopic> [1..],
    }

    /// One topic.
    FetchTopic {
        /// The topic id.
        topic_id: Uuid [1..],
        /// The partitions.
        partitions: Vec<FetchPartition> [1..],
    }

    /// One partition.
    FetchPartition {
        /// The partition index.
        partition_index: i32 [1..],
        /// The acknowledgements, in ascending offset order.
        acknowledgement_batches: Vec<AcknowledgementBatch> [1..],
    }

    /// The acknowledgements of consecutive offsets.
    AcknowledgementBatch {
        /// The first offset.
        first_offset: i64 [1..],
        /// The last offset, inclusive.
        last_offset: i64 [1..],
        /// One type for the whole range, or one for each offset: 0 gap, 1 accept, 2 release, 3
        /// reject, 4 renew.
        acknowledge_types: Vec<i8> [1..],
    }

    /// The partitions of one topic to remove from the share session.
    ForgottenTopic {
        /// The topic id.
        topic_id: Uuid [1..],
        /// The partitions.
        partitions: Vec<i32> [1..],
    }

    /// A ShareFetch response.
    ShareFetchResponse (ShareFetch) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// How long acquired or renewed records stay locked, in milliseconds.
        acquisition_lock_timeout_ms: i32 [1..],
        /// The results for each topic.
        responses: Vec<ShareFetchableTopicResponse> [1..],
        /// The endpoints of the leaders named in `current_leader`.
        node_endpoints: Vec<NodeEndpoint> [1..],
    }

    /// The result for one topic.
    ShareFetchableTopicResponse {
        /// The topic id.
        topic_id: Uuid [1..],
        /// The partitions.
        partitions: Vec<PartitionData> [1..],
    }

    /// The result for one partition.
    PartitionData {
        /// The partition index.
        partition_index: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// The error code of this partition's acknowledgements, or 0.
        acknowledge_error_code: i16 [1..],
        /// The error message of this partition's acknowledgements.
        acknowledge_error_message: Option<String> [1..],
        /// The current leader, if it is not this broker.
        current_leader: LeaderIdAndEpoch [1..],
        /// The record batches. They may also hold records that were not acquired.
        records: Bytes [1..],
        /// The ranges that the member now holds, in ascending order.
        acquired_records: Vec<AcquiredRecords> [1..],
    }

    /// A leader.
    LeaderIdAndEpoch {
        /// The leader's broker id.
        leader_id: i32 [1..],
        /// The partition's leader epoch.
        leader_epoch: i32 [1..],
    }

    /// Consecutive acquired offsets with the same delivery count.
    AcquiredRecords {
        /// The first offset.
        first_offset: i64 [1..],
        /// The last offset, inclusive.
        last_offset: i64 [1..],
        /// How many times the records have been delivered.
        delivery_count: i16 [1..],
    }

    /// A broker's endpoint.
    NodeEndpoint {
        /// The broker id.
        node_id: i32 [1..],
        /// The broker's host.
        host: String [1..],
        /// The broker's port.
        port: i32 [1..],
        /// The broker's rack.
        rack: Option<String> [1..],
    }
}
