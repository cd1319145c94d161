//! UnregisterBroker (64): removes the registration of a decommissioned broker.

use crate::message::message;

message! {
    /// An UnregisterBroker request.
    UnregisterBrokerRequest (UnregisterBroker) {
        /// The broker id.
        broker_id: i32 [0..],
    }

    /// An UnregisterBroker response.
    UnregisterBrokerResponse (UnregisterBroker) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
