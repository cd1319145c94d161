//! DescribeTransactions (65): returns the state of transactional ids (KIP-664).

use crate::message::message;

message! {
    /// A DescribeTransactions request.
    DescribeTransactionsRequest (DescribeTransactions) {
        /// The transactional ids.
        transactional_ids: Vec<String> [0..],
    }

    /// A DescribeTransactions response.
    DescribeTransactionsResponse (DescribeTransactions) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The state of each transactional id.
        transaction_states: Vec<TransactionState> [0..],
    }

    /// One transactional id.
    TransactionState {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The transactional id.
        transactional_id: String [0..],
        /// The state of the latest transaction.
        transaction_state: String [0..],
        /// The transaction timeout, in milliseconds.
        transaction_timeout_ms: i32 [0..],
        /// When the transaction began, in epoch milliseconds; −1 if none is open.
        transaction_start_time_ms: i64 [0..],
        /// The producer id.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The partitions in the transaction, by topic.
        topics: Vec<TopicData> [0..],
    }

    /// One topic.
    TopicData {
        /// The topic name.
        topic: String [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }
}
