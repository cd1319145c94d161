//! AddOffsetsToTxn (25): tells a transaction's coordinator that a group's offsets will be committed
//! in it (KIP-98).

use crate::message::message;

message! {
    /// The transaction and the group.
    AddOffsetsToTxnRequest (AddOffsetsToTxn) {
        /// The transactional id.
        transactional_id: String [0..],
        /// Its producer.
        producer_id: i64 [0..],
        /// The producer's incarnation.
        producer_epoch: i16 [0..],
        /// The group.
        group_id: String [0..],
    }

    /// Whether it may go on.
    AddOffsetsToTxnResponse (AddOffsetsToTxn) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error, or 0.
        error_code: i16 [0..],
    }
}
