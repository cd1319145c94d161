//! ListTransactions (66): lists the transactional ids that a broker coordinates (KIP-664).

use crate::message::message;

message! {
    /// A ListTransactions request.
    ListTransactionsRequest (ListTransactions) {
        /// Lists only the transactions that are in one of these states; empty to list all.
        state_filters: Vec<String> [0..],
        /// Lists only the transactions that have one of these producer ids; empty to list all.
        producer_id_filters: Vec<i64> [0..],
        /// Lists only the transactions that have been open for longer than this many milliseconds;
        /// −1 to list all (KIP-994).
        duration_filter: i64 [1..] = -1,
        /// Lists only the transactional ids that match this regular expression; null or empty to
        /// list all (KIP-1152).
        transactional_id_pattern: Option<String> [2..],
    }

    /// A ListTransactions response.
    ListTransactionsResponse (ListTransactions) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The state filters in the request that this broker does not recognize.
        unknown_state_filters: Vec<String> [0..],
        /// The matching transactional ids.
        transaction_states: Vec<TransactionState> [0..],
    }

    /// One transactional id.
    TransactionState {
        /// The transactional id.
        transactional_id: String [0..],
        /// The producer id.
        producer_id: i64 [0..],
        /// The state of the latest transaction.
        transaction_state: String [0..],
    }
}
