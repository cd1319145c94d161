//! AddPartitionsToTxn (24): registers partitions with a transaction (KIP-98), or verifies that they
//! are registered (KIP-890).

use crate::message::message;

message! {
    /// An AddPartitionsToTxn request.
    AddPartitionsToTxnRequest (AddPartitionsToTxn) {
        /// The transactions to add partitions to, or to verify. Only brokers use this field (v4+);
        /// producers send a single transaction in the fields of the older versions.
        transactions: Vec<AddPartitionsToTxnTransaction> [4..],
        /// The transactional id.
        v3_and_below_transactional_id: String [..=3],
        /// The producer id.
        v3_and_below_producer_id: i64 [..=3],
        /// The producer epoch.
        v3_and_below_producer_epoch: i16 [..=3],
        /// The partitions.
        v3_and_below_topics: Vec<AddPartitionsToTxnTopic> [..=3],
    }

    /// The partitions of one transaction.
    AddPartitionsToTxnTransaction {
        /// The transactional id.
        transactional_id: String [4..],
        /// The producer id.
        producer_id: i64 [4..],
        /// The producer epoch.
        producer_epoch: i16 [4..],
        /// Whether to only verify that the partitions are already in the transaction.
        verify_only: bool [4..],
        /// The partitions.
        topics: Vec<AddPartitionsToTxnTopic> [4..],
    }

    /// One topic.
    AddPartitionsToTxnTopic {
        /// The topic name.
        name: String [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// An AddPartitionsToTxn response.
    AddPartitionsToTxnResponse (AddPartitionsToTxn) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The top-level error code, or 0.
        error_code: i16 [4..],
        /// The results for each transaction.
        results_by_transaction: Vec<AddPartitionsToTxnResult> [4..],
        /// The results for each topic.
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult> [..=3],
    }

    /// The result for one transaction.
    AddPartitionsToTxnResult {
        /// The transactional id.
        transactional_id: String [4..],
        /// The results for each topic.
        topic_results: Vec<AddPartitionsToTxnTopicResult> [4..],
    }

    /// The result for one topic.
    AddPartitionsToTxnTopicResult {
        /// The topic name.
        name: String [0..],
        /// The results for each partition.
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult> [0..],
    }

    /// The result for one partition.
    AddPartitionsToTxnPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        partition_error_code: i16 [0..],
    }
}
