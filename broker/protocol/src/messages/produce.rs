//! Produce (0): appends record batches to partitions. Versions 0–2 are never decoded. They are
//! still advertised, because some old clients enable compression only if version 0 is listed.

use bytes::Bytes;
use uuid::Uuid;

use crate::message::message;

message! {
    /// A Produce request.
    ProduceRequest (Produce) {
        /// The producer's transactional id (KIP-98).
        transactional_id: Option<String> [3..],
        /// The required acknowledgements: 0 for none (no response is sent), 1 for the leader, −1
        /// for the full ISR.
        acks: i16 [3..],
        /// How long to wait for the acknowledgements, in milliseconds.
        timeout_ms: i32 [3..],
        /// The topics.
        topic_data: Vec<TopicProduceData> [3..],
    }

    /// The data for one topic.
    TopicProduceData {
        /// The topic name.
        name: String [..=12],
        /// The topic id (KIP-516).
        topic_id: Uuid [13..],
        /// The partitions.
        partition_data: Vec<PartitionProduceData> [3..],
    }

    /// The data for one partition.
    PartitionProduceData {
        /// The partition index.
        index: i32 [3..],
        /// One record batch. It shares the buffer of the received request and is not copied.
        records: Option<Bytes> [3..],
    }

    /// A Produce response.
    ProduceResponse (Produce) {
        /// The results for each topic.
        responses: Vec<TopicProduceResponse> [3..],
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [3..],
        /// The endpoints of the leaders named in `current_leader` (KIP-951).
        node_endpoints: Vec<NodeEndpoint> [10..] tag 0,
    }

    /// The results for one topic.
    TopicProduceResponse {
        /// The topic name.
        name: String [..=12],
        /// The topic id.
        topic_id: Uuid [13..],
        /// The results for each partition.
        partition_responses: Vec<PartitionProduceResponse> [3..],
    }

    /// The result for one partition.
    PartitionProduceResponse {
        /// The partition index.
        index: i32 [3..],
        /// The error code, or 0.
        error_code: i16 [3..],
        /// The offset of the first record.
        base_offset: i64 [3..],
        /// The log append time, in epoch milliseconds; −1 if the topic uses CreateTime.
        log_append_time_ms: i64 [3..] = -1,
        /// The log start offset.
        log_start_offset: i64 [5..] = -1,
        /// The records that caused the batch to be rejected (KIP-467).
        record_errors: Vec<BatchIndexAndErrorMessage> [8..],
        /// The error message.
        error_message: Option<String> [8..],
        /// The current leader, if it is not this broker (KIP-951).
        current_leader: LeaderIdAndEpoch [10..] tag 0,
    }

    /// A record that caused its batch to be rejected.
    BatchIndexAndErrorMessage {
        /// The record's index in the batch.
        batch_index: i32 [8..],
        /// Why the record is invalid.
        batch_index_error_message: Option<String> [8..],
    }

    /// A leader.
    LeaderIdAndEpoch {
        /// The leader's broker id; −1 if there is none.
        leader_id: i32 [10..] = -1,
        /// The leader epoch; −1 if unknown.
        leader_epoch: i32 [10..] = -1,
    }

    /// A broker's endpoint.
    NodeEndpoint {
        /// The broker id.
        node_id: i32 [10..],
        /// The broker's host.
        host: String [10..],
        /// The broker's port.
        port: i32 [10..],
        /// The broker's rack.
        rack: Option<String> [10..],
    }
}
