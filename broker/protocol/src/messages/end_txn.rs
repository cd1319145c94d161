//! EndTxn (26): commits or aborts a transaction (KIP-98). Since version 5 the producer continues
//! with the epoch in the response (KIP-890).

use crate::message::message;

message! {
    /// An EndTxn request.
    EndTxnRequest (EndTxn) {
        /// The transactional id.
        transactional_id: String [0..],
        /// The producer id.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// True to commit, false to abort.
        committed: bool [0..],
    }

    /// An EndTxn response.
    EndTxnResponse (EndTxn) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The producer id for the next transaction.
        producer_id: i64 [5..] = -1,
        /// The producer epoch for the next transaction.
        producer_epoch: i16 [5..] = -1,
    }
}
