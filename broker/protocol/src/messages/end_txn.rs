//! EndTxn (26): commits or aborts a transaction (KIP-98). Since version 5 the producer goes on with
//! the epoch in the answer (KIP-890).

use crate::message::message;

message! {
    /// The transaction and its end.
    EndTxnRequest (EndTxn) {
        /// The transactional id.
        transactional_id: String [0..],
        /// Its producer.
        producer_id: i64 [0..],
        /// The producer's incarnation.
        producer_epoch: i16 [0..],
        /// Whether it counts, or is given up.
        committed: bool [0..],
    }

    /// Whether that is decided.
    EndTxnResponse (EndTxn) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error, or 0.
        error_code: i16 [0..],
        /// The producer that the next transaction has.
        producer_id: i64 [5..] = -1,
        /// Its incarnation.
        producer_epoch: i16 [5..] = -1,
    }
}
