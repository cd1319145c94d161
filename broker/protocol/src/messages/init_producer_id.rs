//! InitProducerId (22): assigns a producer id and epoch (KIP-98, KIP-360).

use crate::message::message;

message! {
    /// An InitProducerId request.
    InitProducerIdRequest (InitProducerId) {
        /// The transactional id; null for a producer that is only idempotent.
        transactional_id: Option<String> [0..],
        /// The transaction timeout, in milliseconds.
        transaction_timeout_ms: i32 [0..],
        /// The producer's current id, if it asks for its epoch to be bumped; otherwise −1.
        producer_id: i64 [3..] = -1,
        /// The current producer epoch; −1 for none.
        producer_epoch: i16 [3..] = -1,
    }

    /// An InitProducerId response.
    InitProducerIdResponse (InitProducerId) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The producer id; −1 on error.
        producer_id: i64 [0..] = -1,
        /// The producer epoch.
        producer_epoch: i16 [0..],
    }
}
