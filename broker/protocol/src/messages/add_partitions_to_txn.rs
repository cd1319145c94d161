//! AddPartitionsToTxn (24): tells a transaction's coordinator which partitions the transaction
//! writes to (KIP-98), or asks whether it knows of them (KIP-890).

use crate::message::message;

message! {
    /// The partitions of one transaction, or of several at once.
    AddPartitionsToTxnRequest (AddPartitionsToTxn) {
        /// The transactions; only brokers ask so.
        transactions: Vec<AddPartitionsToTxnTransaction> [4..],
        /// The transactional id.
        v3_and_below_transactional_id: String [..=3],
        /// Its producer.
        v3_and_below_producer_id: i64 [..=3],
        /// The producer's incarnation.
        v3_and_below_producer_epoch: i16 [..=3],
        /// The partitions.
        v3_and_below_topics: Vec<AddPartitionsToTxnTopic> [..=3],
    }

    /// The partitions of one transaction.
    AddPartitionsToTxnTransaction {
        /// The transactional id.
        transactional_id: String [4..],
        /// Its producer.
        producer_id: i64 [4..],
        /// The producer's incarnation.
        producer_epoch: i16 [4..],
        /// Only asks whether the transaction has them already.
        verify_only: bool [4..],
        /// The partitions.
        topics: Vec<AddPartitionsToTxnTopic> [4..],
    }

    /// One topic.
    AddPartitionsToTxnTopic {
        /// Its name.
        name: String [0..],
        /// Its partitions.
        partitions: Vec<i32> [0..],
    }

    /// What became of them.
    AddPartitionsToTxnResponse (AddPartitionsToTxn) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error of the whole answer, or 0.
        error_code: i16 [4..],
        /// By transaction.
        results_by_transaction: Vec<AddPartitionsToTxnResult> [4..],
        /// By topic.
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult> [..=3],
    }

    /// One transaction.
    AddPartitionsToTxnResult {
        /// The transactional id.
        transactional_id: String [4..],
        /// By topic.
        topic_results: Vec<AddPartitionsToTxnTopicResult> [4..],
    }

    /// One topic.
    AddPartitionsToTxnTopicResult {
        /// Its name.
        name: String [0..],
        /// By partition.
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult> [0..],
    }

    /// One partition.
    AddPartitionsToTxnPartitionResult {
        /// Its number.
        partition_index: i32 [0..],
        /// The error, or 0.
        partition_error_code: i16 [0..],
    }
}
