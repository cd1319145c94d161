//! AddOffsetsToTxn (25): registers a group with a transaction, so that the group's offsets can be
//! committed in it (KIP-98).

use crate::message::message;

message! {
    /// An AddOffsetsToTxn request.
    AddOffsetsToTxnRequest (AddOffsetsToTxn) {
        /// The transactional id.
        transactional_id: String [0..],
        /// The producer id.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The group id.
        group_id: String [0..],
    }

    /// An AddOffsetsToTxn response.
    AddOffsetsToTxnResponse (AddOffsetsToTxn) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
