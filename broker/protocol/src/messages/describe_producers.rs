//! DescribeProducers (61): lists the producers of partitions and their open transactions (KIP-664).

use crate::message::message;

message! {
    /// A DescribeProducers request.
    DescribeProducersRequest (DescribeProducers) {
        /// The topics.
        topics: Vec<TopicRequest> [0..],
    }

    /// One topic.
    TopicRequest {
        /// The topic name.
        name: String [0..],
        /// The partition indexes.
        partition_indexes: Vec<i32> [0..],
    }

    /// A DescribeProducers response.
    DescribeProducersResponse (DescribeProducers) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<TopicResponse> [0..],
    }

    /// The result for one topic.
    TopicResponse {
        /// The topic name.
        name: String [0..],
        /// The results for each partition.
        partitions: Vec<PartitionResponse> [0..],
    }

    /// The result for one partition.
    PartitionResponse {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The partition's idempotent producers.
        active_producers: Vec<ProducerState> [0..],
    }

    /// The state of one producer in a partition.
    ProducerState {
        /// The producer id.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i32 [0..],
        /// The sequence number of the producer's last record; −1 if there is none.
        last_sequence: i32 [0..] = -1,
        /// The timestamp of the producer's last batch, in epoch milliseconds; −1 if there is none.
        last_timestamp: i64 [0..] = -1,
        /// The coordinator epoch in the producer's last transaction marker.
        coordinator_epoch: i32 [0..],
        /// The first offset of the producer's open transaction; −1 if none is open.
        current_txn_start_offset: i64 [0..] = -1,
    }
}
